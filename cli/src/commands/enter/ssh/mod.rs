//! `tidewater ssh`: lets OpenSSH, and the tools that are built on it, reach a running workload.
//!
//! The SSH server is this program, which `ssh` starts as its `ProxyCommand`. It turns each session into an `exec`, and each
//! forwarded connection into a `port-forward`. So the tunnel's access rules and audit log apply, nothing listens on a port,
//! and the image needs no `sshd`.

mod config;
mod server;
mod session;

use std::os::unix::process::CommandExt;
use std::process::Command;

use super::WorkloadArg;
use crate::args::Global;
use crate::exit::Failure;
use crate::render::Out;
use crate::render::workload::phase_of;
use crate::server::{PATIENCE_TO_READ, connect};

/// Arguments of `tidewater ssh`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
It needs OpenSSH on this machine, and only sh in the image. You need no key: only the workload's submitter and admins get in. After \
--config, a workload is the host NAME.tidewater or NAME.NAMESPACE.tidewater, and the user worker3 selects worker 3.

Examples:
  tidewater ssh train
  tidewater ssh train --worker 3 -- nvidia-smi
  tidewater ssh train -- -N -L 6006:localhost:6006
  tidewater ssh --config >> ~/.ssh/config
  rsync -a src/ train.tidewater:src/")]
pub struct Args {
    /// The workload, as NAME or NAMESPACE/NAME
    #[arg(value_name = "NAME", required_unless_present_any = ["config", "proxy"])]
    workload: Option<WorkloadArg>,
    /// The worker, from 0, as for `exec`
    #[arg(long, value_name = "N")]
    worker: Option<u32>,
    /// Print a block for ~/.ssh/config, for all workloads or for NAME
    #[arg(long, conflicts_with = "arguments")]
    config: bool,
    /// Serve SSH for this host on standard input and output
    #[arg(long, value_name = "HOST", hide = true, conflicts_with_all = ["workload", "config"])]
    proxy: Option<String>,
    /// Options of ssh, and a command
    #[arg(last = true, value_name = "ARGUMENT")]
    arguments: Vec<String>,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    if let Some(host) = &args.proxy {
        return proxy(host, global, out).await;
    }
    let key = args.workload.map(|workload| workload.key(global)).transpose()?;
    let host = config::host(key.as_ref());
    let options = config::options(global, args.worker)?;
    if args.config {
        // The file may end without a newline.
        return out.print(&format!("\nHost {host}\n  {}\n", options.join("\n  ")));
    }
    let options = options.iter().flat_map(|option| ["-o", option]);
    let error = Command::new("ssh").args(options).arg(host).args(args.arguments).exec();
    Err(Failure::input(format!("can't run ssh: {error}; install OpenSSH's client, or use `tidewater exec -it`")).into())
}

async fn proxy(host: &str, global: &Global, out: &Out) -> anyhow::Result<()> {
    let key = config::workload(host, global.namespace())?;
    let client = connect(global, PATIENCE_TO_READ)?;
    // With `ssh -N`, nothing else would tell the user.
    let workload = client.get(&key).await?;
    let phase = phase_of(&workload);
    if !matches!(phase, "Starting" | "Running" | "Draining") {
        return Err(Failure::Workload(format!("{key} is {phase}, and ssh only reaches a workload that runs")).into());
    }
    server::serve(&client, &key, out).await
}
