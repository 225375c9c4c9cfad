//! `tidewater kinds`: lists the kinds of jobs, and checks, applies and deletes definitions.

mod access;
mod check;

use protocol::ids::DefinitionName;
use protocol::kinds::{KindObject, RuntimeObject};

use super::config::{Files, apply, apply_all, delete_all};
use crate::args::Global;
use crate::manifest::config::{Definition, read_definitions};
use crate::render::kinds::Listing;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_CHANGE, PATIENCE_TO_READ, connect};

/// Arguments of `tidewater kinds`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tidewater kinds                       list the kinds, and the clusters that run each
  tidewater kinds -o yaml               show their definitions
  tidewater kinds check -f volcano.yaml --sample job.yaml | kubectl apply -f -
  tidewater kinds apply -f volcano.yaml
  tidewater kinds delete jobs.batch.volcano.sh")]
pub struct Args {
    #[command(subcommand)]
    action: Option<Action>,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Try a definition on a sample, and print what the agents need in their clusters; needs no server
    Check(check::Args),
    /// Add or update WorkloadKinds and ClusterTrainingRuntimes; workloads keep those that admitted them
    Apply(Files),
    /// Delete definitions; their workloads go on
    Delete {
        /// Definitions to delete
        #[arg(required = true, value_name = "NAME")]
        names: Vec<DefinitionName>,
        /// Delete training runtimes instead of kinds
        #[arg(long)]
        runtime: bool,
    },
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    match args.action {
        None => {
            let client = connect(global, PATIENCE_TO_READ)?;
            let all = async {
                tokio::try_join!(client.config::<KindObject>(), client.config::<RuntimeObject>(), client.clusters())
            };
            let (kinds, runtimes, clusters) = progress::with_spinner("waiting for the server", all).await?;
            let listing = Listing::new(kinds.items, runtimes.items, &clusters.items);
            out.object(&listing, || listing.text(out))
        }
        Some(Action::Check(args)) => check::run(args, global, out).await,
        Some(Action::Apply(files)) => {
            let objects = read_definitions(&files.file)?;
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let one = async |definition: &Definition| match definition {
                Definition::Kind(kind) => apply(&client, "kind", &**kind).await,
                Definition::Runtime(runtime) => apply(&client, "runtime", &**runtime).await,
            };
            apply_all(&objects, out, one).await
        }
        Some(Action::Delete { names, runtime: false }) => delete_all::<KindObject>(&names, "kind", global, out).await,
        Some(Action::Delete { names, runtime: true }) => {
            delete_all::<RuntimeObject>(&names, "runtime", global, out).await
        }
    }
}
