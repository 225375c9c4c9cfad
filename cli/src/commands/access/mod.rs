//! `tidewater access`: access bindings, and the certificates of the API and its users.

#[cfg(feature = "server")]
pub mod certificates;

use std::collections::BTreeSet;

use protocol::access::{BindingObject, Subject};
use protocol::ids::BindingName;

use super::config::{Files, apply, apply_all, delete_all};
use crate::args::Global;
use crate::manifest::config::read_bindings;
use crate::render::Out;
use crate::render::table::{Table, cell};
use crate::server::{PATIENCE_TO_CHANGE, connect};
use crate::server_feature::{server_args, server_run};

/// Arguments of `tidewater access`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without a command, this lists the bindings. A binding:
  apiVersion: tidewater.dev/v1
  kind: AccessBinding
  metadata: {name: team-a}
  spec:
    role: submitter         # viewer, submitter, operator or admin
    subjects: [{kind: Group, name: team-a}]
    namespaces: [team-a]    # leave out for all
    pools: [research]       # with the pools below it; leave out for all")]
pub struct Args {
    #[command(subcommand)]
    action: Option<AccessAction>,
}

#[derive(Debug, clap::Subcommand)]
enum AccessAction {
    /// Create or update bindings from manifests
    Apply(Files),
    /// Delete bindings
    Delete {
        /// Bindings to delete
        #[arg(required = true, value_name = "NAME")]
        names: Vec<BindingName>,
    },
    /// Create a CA, the API's certificate, an access file and kubeconfigs; run it again to renew them
    Init(server_args!(certificates::InitArgs)),
    /// Print a kubeconfig with a client certificate
    Certificate(server_args!(certificates::CertificateArgs)),
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    match args.action {
        None => {
            let bindings = connect(global, PATIENCE_TO_CHANGE)?.config::<BindingObject>().await?;
            out.object(&bindings, || list(&bindings.items, out))
        }
        Some(AccessAction::Apply(files)) => {
            let (bindings, client) = (read_bindings(&files.file)?, connect(global, PATIENCE_TO_CHANGE)?);
            apply_all(&bindings, out, async |binding| apply(&client, "accessbinding", binding).await).await
        }
        Some(AccessAction::Delete { names }) => delete_all::<BindingObject>(&names, "accessbinding", global, out).await,
        Some(AccessAction::Init(args)) => server_run!(args => certificates::init(args, out)),
        Some(AccessAction::Certificate(args)) => server_run!(args => certificates::issue(args, out)),
    }
}

fn list(bindings: &[BindingObject], out: &Out) -> String {
    fn scope(names: Option<&BTreeSet<impl ToString>>) -> String {
        names.map_or_else(|| "all".into(), |names| names.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
    let mut table = Table::new(&["NAME", "ROLE", "SUBJECTS", "NAMESPACES", "POOLS"]);
    for BindingObject { metadata, spec, .. } in bindings {
        let subjects: Vec<_> = spec.subjects.iter().map(|Subject { kind, name }| format!("{kind:?}/{name}")).collect();
        let (namespaces, pools) = (scope(spec.namespaces.as_ref()), scope(spec.pools.as_ref()));
        table.row(vec![cell(&metadata.name), cell(spec.role), cell(subjects.join(",")), cell(namespaces), cell(pools)]);
    }
    if table.is_empty() { "There are no bindings.\n".into() } else { table.text(out) }
}
