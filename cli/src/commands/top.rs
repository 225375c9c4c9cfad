//! `tidewater top`: shows who holds idle GPUs, or how the GPUs of one workload have worked.

use protocol::ids::WorkloadName;

use super::key;
use crate::args::Global;
use crate::render::{Out, gpus, progress};
use crate::server::{PATIENCE_TO_READ, connect};

/// Arguments of `tidewater top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
A GPU is idle below 5% of activity. A dash is a value that was not measured. All namespaces are listed unless --namespace \
names one.")]
pub struct Args {
    /// Show each GPU of this workload over time
    name: Option<WorkloadName>,
    /// Show this attempt, from 1 [default: the last one]
    #[arg(long, value_name = "N", requires = "name", value_parser = clap::value_parser!(u32).range(1..))]
    attempt: Option<u32>,
    /// List only workloads with idle GPUs
    #[arg(long, conflicts_with = "name")]
    idle: bool,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let client = connect(global, PATIENCE_TO_READ)?;
    let waiting = "waiting for the server";
    if let Some(name) = &args.name {
        let history = progress::with_spinner(waiting, client.gpus(&key(name, global), args.attempt)).await?;
        return out.object(&history, || gpus::history(&history, out));
    }
    let mut holders = progress::with_spinner(waiting, client.gpu_holders()).await?;
    holders.retain(|holder| global.namespace.as_ref().is_none_or(|only| *only == holder.workload.namespace));
    holders.retain(|holder| !args.idle || holder.idle_gpus > Some(0.0));
    out.object(&holders, || match holders.is_empty() {
        true if args.idle => "no GPU is measured to be idle\n".into(),
        true => "no workload holds GPUs\n".into(),
        false => gpus::holders(&holders, out),
    })
}
