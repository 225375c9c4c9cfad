//! `tidewater cancel`: ends workloads and keeps their records.

use protocol::api::WorkloadObject;
use protocol::ids::WorkloadName;
use protocol::workload::IndexSet;
use tidewater_client::Cancellation;
use tidewater_client::Reply;

use super::selection::Selection;
use super::tasks::parse_indexes;
use super::{each, key};
use crate::args::Global;
use crate::render::Out;
use crate::render::workload::is_terminal;
use crate::server::{PATIENCE_TO_CHANGE, connect};

/// Arguments of `tidewater cancel`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
The workload gets SIGTERM, and is killed at the end of its grace period; `get` shows Draining until it is gone.")]
pub struct Args {
    /// Workloads to cancel
    #[arg(value_name = "NAME", required_unless_present = "Selection", conflicts_with = "Selection")]
    names: Vec<WorkloadName>,
    #[command(flatten)]
    selection: Selection,
    /// Kill it without a grace period; work that it has not saved is lost
    #[arg(long)]
    now: bool,
    /// Say why; the workload's status and timeline show it
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Cancel only these tasks of an array, such as 7 or 1,3,10-19
    #[arg(long, value_name = "INDEXES", value_parser = parse_indexes)]
    index: Option<IndexSet>,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    let names = args.selection.names(&args.names, &client, global, out, |object| !is_terminal(object)).await?;
    let how = Cancellation { indexes: args.index, is_immediate: args.now, reason: args.reason };
    let cancel = async |name: &WorkloadName| client.cancel_with(&key(name, global), &how).await.map(Some);
    each(
        "workload",
        &names,
        out,
        cancel,
        |reply| if how.indexes.is_some() { "tasks cancelled" } else { outcome(reply) },
    )
    .await
}

/// Returns the result for a workload, which may have ended by itself before.
fn outcome(workload: Option<&Reply<WorkloadObject>>) -> &'static str {
    match workload.and_then(|workload| workload.json()["status"]["phase"].as_str()) {
        Some("Succeeded") => "had already succeeded",
        Some("Failed") => "had already failed",
        _ => "cancelled",
    }
}
