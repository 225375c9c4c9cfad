//! `tidewater cluster`: takes member clusters out of service and back. `tidewater clusters` lists
//! them.

mod drain;

use protocol::api::CordonRequest;
use protocol::ids::{ClusterName, NodeName};

use super::each;
use crate::args::Global;
use crate::render::{Out, progress};
use crate::server::{PATIENCE_TO_CHANGE, connect};

/// Arguments of `tidewater cluster`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tidewater cluster cordon eu-1 --reason 'ann: new switches on Friday'
  tidewater cluster drain eu-1 --dry-run                 show which workloads would end, and where they would go
  tidewater cluster drain eu-1                           move all workloads away, and show the progress
  tidewater cluster uncordon eu-1
  tidewater cluster unquarantine eu-1 gpu-7              use a repaired node again at once
A cluster is open, cordoned or drained, and each command sets one of these states.")]
pub struct Args {
    #[command(subcommand)]
    action: ClusterAction,
}

#[derive(Debug, clap::Subcommand)]
enum ClusterAction {
    /// Place nothing new in clusters; their workloads continue
    Cordon {
        /// Clusters to cordon
        #[arg(required = true, value_name = "NAME")]
        names: Vec<ClusterName>,
        /// Your name and the reason, shown to users whose workloads wait for the cluster
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Open clusters for placements again; removed ones may join again
    Uncordon {
        /// Clusters to open
        #[arg(required = true, value_name = "NAME")]
        names: Vec<ClusterName>,
    },
    /// Use quarantined nodes again, and forget their failures
    Unquarantine {
        /// The cluster
        name: ClusterName,
        /// Its nodes
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<NodeName>,
    },
    /// Cordon a cluster and move its workloads elsewhere
    Drain(drain::Args),
    /// Remove an empty cluster and reject its agent
    Remove(RemoveArgs),
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
The removal is rejected while the cluster has attempts: drain it first. With --lost-for-good YOU declare that an unreachable cluster \
never comes back and that none of its workloads still run; all of them are then started elsewhere, as after `tidewater forget`. \
Those that do still run will run twice. `tidewater cluster uncordon NAME` lets the cluster join again.")]
struct RemoveArgs {
    /// The cluster
    name: ClusterName,
    /// Your name and the reason, reported to the cluster's agent
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// The cluster is lost and never comes back; its workloads count as gone
    #[arg(long)]
    lost_for_good: bool,
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    match args.action {
        ClusterAction::Cordon { names, reason } => {
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let request = CordonRequest { reason };
            let cordon = async |name: &ClusterName| client.cordon(name, &request).await.map(Some);
            each("cluster", &names, out, cordon, |_| "cordoned").await
        }
        ClusterAction::Uncordon { names } => {
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let uncordon = async |name: &ClusterName| client.uncordon(name).await.map(Some);
            each("cluster", &names, out, uncordon, |_| "uncordoned").await
        }
        ClusterAction::Unquarantine { name, nodes } => {
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let lift = async |node: &NodeName| client.unquarantine(&name, node).await.map(Some);
            each("node", &nodes, out, lift, |_| "unquarantined").await
        }
        ClusterAction::Drain(args) => super::drain::run(args.name, args.options, global, out).await,
        ClusterAction::Remove(RemoveArgs { name, reason, lost_for_good }) => {
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let work = client.remove_cluster(&name, reason.as_deref(), lost_for_good);
            progress::with_spinner("waiting for the server", work).await?;
            out.print(&format!("cluster/{name} removed\n"))
        }
    }
}
