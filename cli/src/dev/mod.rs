//! `tidewater dev`: a federation in a single process on this machine. It has three coordinators,
//! the clusters of the fleet file, its own certificate authority, and the process runtime, which
//! really runs workloads.

mod data_dir;
pub mod federation;
pub mod fleet;
pub mod gpu_models;
mod gpus;
mod node_groups;
pub mod reload;
mod sign_in;
pub mod topology;

use std::path::PathBuf;

use anyhow::Context;

use crate::shutdown::ShutdownSignal;

pub use federation::{Federation, Settings};

/// Starts an embedded federation on this machine, for development and evaluation.
///
/// When it is ready, it has written DATA_DIR/kubeconfig and prints `ready: URL`. It stops on
/// SIGTERM or Ctrl-C and leaves no processes behind. Workloads that have not ended are started
/// again the next time, if the data directory is the same.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The data directory [default: tidewater/dev in $XDG_DATA_HOME or ~/.local/share]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The HTTP port of the first coordinator on 127.0.0.1; 0 chooses a free one
    #[arg(long, default_value_t = 7700)]
    pub port: u16,
    /// A file that declares clusters and nodes [default: three clusters in two regions]
    #[arg(long, value_name = "FILE")]
    pub fleet: Option<PathBuf>,
    /// The NVML library for measuring this machine's GPUs [default: the system's, if there is one]
    #[arg(long, value_name = "PATH")]
    pub nvml_lib: Option<PathBuf>,
    /// Require sign-in over HTTPS. The kubeconfig has an admin's credentials, and a built-in issuer lets
    /// anybody on this machine sign in as alice, bob or carol
    #[arg(long)]
    pub secure: bool,
}

/// Runs the command.
pub async fn run(args: Args) -> anyhow::Result<()> {
    let data_dir = match args.data_dir {
        Some(dir) => dir,
        None => data_dir::default_data_dir()
            .context("there is no home directory: choose a data directory with --data-dir")?,
    };
    let fleet = fleet::Fleet::load(args.fleet.as_deref())?;
    let prices = reload::follow(args.fleet, &fleet, None)?;
    let settings = Settings { data_dir, port: args.port, fleet, nvml_lib: args.nvml_lib, is_secure: args.secure };
    // Signals are handled from here on, so that one during the start also leads to an orderly
    // shutdown.
    let mut ended = ShutdownSignal::new()?;
    let federation = tokio::select! {
        federation = Federation::start(settings) => federation?,
        () = ended.wait() => return Ok(()),
    };
    for agent in federation.agents() {
        agent.follow_prices(prices[&agent.cluster.name].clone());
    }
    federation.print_ready();
    ended.wait().await;
    print_error_line!("stopping: ending all workloads");
    federation.stop().await
}
