//! `tidewater resume`: lists workloads that are in doubt after a restore, and resumes them.

use protocol::api::{InDoubtWorkload, WorkloadObject};
use protocol::ids::{WorkloadKey, WorkloadName};
use tidewater_client::Reply;

use super::{each, key};
use crate::args::Global;
use crate::exit::Failure;
use crate::render::workload::{is_terminal, phase_of};
use crate::render::{Out, progress, restored};
use crate::server::{PATIENCE_TO_CHANGE, PATIENCE_TO_READ, connect};

/// Arguments of `tidewater resume`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without names, lists the workloads in doubt, and attempts that run but are missing in the backup. A workload that ended after the \
backup was taken runs again if it is resumed: cancel it instead.")]
pub struct Args {
    /// Workloads that did not run since the backup, or that may run again
    #[arg(value_name = "NAME", conflicts_with = "all")]
    names: Vec<WorkloadName>,
    /// Resume all workloads in doubt without an attempt that may still run; --namespace restricts
    /// them
    #[arg(long)]
    all: bool,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    if !args.names.is_empty() {
        let client = connect(global, PATIENCE_TO_CHANGE)?;
        for name in &args.names {
            // A request that fails here fails again below, where it does not stop the others.
            if let Some(ended) = client.get(&key(name, global)).await.ok().filter(is_terminal) {
                let phase = phase_of(&ended);
                let text = format!(
                    "{name} has ended ({phase}), so nothing was resumed: `tidewater rerun {name}` runs it again"
                );
                return Err(Failure::Workload(text).into());
            }
        }
        let resume = async |name: &WorkloadName| client.resume(&key(name, global)).await.map(Some);
        return each("workload", &args.names, out, resume, outcome).await;
    }
    let client = connect(global, if args.all { PATIENCE_TO_CHANGE } else { PATIENCE_TO_READ })?;
    let open = progress::with_spinner("waiting for the server", client.restored()).await?;
    if !args.all {
        return out.object(&open, || restored::left_open(&open, out));
    }
    let meant = |doubt: &&InDoubtWorkload| {
        doubt.cluster.is_none() && global.namespace.as_ref().is_none_or(|meant| *meant == doubt.workload.namespace)
    };
    let keys: Vec<WorkloadKey> = open.in_doubt.iter().filter(meant).map(|doubt| doubt.workload.clone()).collect();
    if keys.is_empty() {
        out.note("there are no workloads in doubt that can be resumed");
    }
    let resume = async |key: &WorkloadKey| client.resume(key).await.map(Some);
    each("workload", &keys, out, resume, outcome).await
}

/// Returns the result for a workload. Users of Kubernetes may expect this command to end a suspension.
fn outcome(workload: Option<&Reply<WorkloadObject>>) -> &'static str {
    match workload.is_some_and(|workload| workload.json()["spec"]["hold"] == true) {
        true => "is still on hold: use `tidewater release`",
        false => "resumed",
    }
}
