//! `tidewater kinds check`: reads a sample by a definition, as the coordinators would.

use protocol::ids::Namespace;
use protocol::kinds::KindSpec;
use protocol::workload::{DefaultRequests, SpecError};

use super::access;
use crate::args::Global;
use crate::exit::Failure;
use crate::manifest::config::{Definition, read_definitions};
use crate::manifest::{Entry, read_with};
use crate::render::{Out, workload};

/// Arguments of `tidewater kinds check`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The output is a manifest for each cluster that has the kind's operator: the agent's role for the kind, and the admission \
policy that confines it. Its comments show the gang of each sample. Compare them with the pods that the operator creates.")]
pub struct Args {
    /// The file with the WorkloadKind
    #[arg(long, short, value_name = "FILE")]
    file: String,
    /// A file with objects of the kind; may be repeated
    #[arg(long, value_name = "FILE", required = true)]
    sample: Vec<String>,
    /// The namespace of the agent in its cluster
    #[arg(long, value_name = "NAMESPACE", default_value = "tidewater")]
    agent_namespace: Namespace,
    /// The namespace of the node role
    #[arg(long, value_name = "NAMESPACE", default_value = "tidewater-nodes")]
    node_namespace: Namespace,
}

pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let [Definition::Kind(definition)] = &read_definitions(std::slice::from_ref(&args.file))?[..] else {
        return Err(Failure::input(format!("{}: expected exactly one WorkloadKind", args.file)).into());
    };
    let kind = &definition.spec;
    let mut samples = read_with(&args.sample, Some(kind), global).await?;
    samples.retain(|sample| sample.workload.spec.defined_kind() == Some(kind));
    if samples.is_empty() {
        let wanted = format!("apiVersion {} and kind {}", kind.api_version, kind.kind);
        return Err(Failure::input(format!("--sample: no object has the definition's {wanted}")).into());
    }
    let mut text = String::new();
    for sample in samples {
        text.extend(describe(kind, sample, out).lines().map(|line| format!("# {line}\n")));
    }
    for object in access::objects(kind, &args.agent_namespace, &args.node_namespace) {
        text += &format!("---\n{}", serde_saphyr::to_string(&object)?);
    }
    out.print(&text)
}

/// Describes the gang of a sample, and prints the warnings that its author would get.
fn describe(kind: &KindSpec, mut sample: Entry, out: &Out) -> String {
    let spec = &mut sample.workload.spec;
    let found = spec.manifest.iter_mut().flat_map(|one| one.complete_with(&spec.objects, DefaultRequests::default()));
    let warnings = found.map(|warning: SpecError| warning.to_string()).chain(sample.warnings.iter().cloned());
    let name = &sample.workload.metadata.name;
    warnings.for_each(|warning| out.warn(&format!("{name}: {warning}")));
    let plain = Out::plain();
    format!("The gang of {} {name}:\n{}", kind.kind, workload::gang(&sample.workload).indented(&plain))
}
