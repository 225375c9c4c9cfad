//! `tidewater hold` and `tidewater release`: keep workloads in the queue, and let them run again.

use protocol::ids::WorkloadName;

use super::{each, key};
use crate::args::Global;
use crate::render::Out;
use crate::server::{PATIENCE_TO_CHANGE, connect};

/// Arguments of both commands.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A running workload that is put on hold gets SIGTERM and its grace period, and starts again after its release. It keeps its position in the \
queue and its retries. Finished tasks of an array stay finished.")]
pub struct Args {
    /// Workloads or arrays
    #[arg(required = true, value_name = "NAME")]
    names: Vec<WorkloadName>,
}

/// Runs `tidewater hold`.
pub async fn hold(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    let hold = async |name: &WorkloadName| client.hold(&key(name, global)).await.map(Some);
    each("workload", &args.names, out, hold, |_| "held").await
}

/// Runs `tidewater release`.
pub async fn release(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_CHANGE)?;
    let release = async |name: &WorkloadName| client.release(&key(name, global)).await.map(Some);
    each("workload", &args.names, out, release, |_| "released").await
}
