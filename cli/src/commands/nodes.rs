//! `tidewater nodes`: lists the nodes of the fleet, and takes single ones out of service and back. `tidewater node` is
//! the role that runs on them.

use std::fmt;
use std::str::FromStr;

use anyhow::Context;
use protocol::api::{ClusterObject, CordonRequest, DrainRequest, Edit, FleetNode, NodeCondition, NodeConditionKind};
use protocol::ids::{ClusterName, NodeName};
use serde::Serialize;
use tidewater_client::{Client, ClientError, NodeQuery};

use super::drain::{self, Progress, Target};
use super::each;
use crate::args::Global;
use crate::exit::Failure;
use crate::render::{Out, nodes, progress};
use crate::server::{PATIENCE_TO_CHANGE, PATIENCE_TO_READ, connect};

/// Arguments of `tidewater nodes`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  tidewater nodes --unhealthy --quarantined              nodes with either condition, in all clusters
  tidewater nodes cordon eu-1/gpu-7 --reason 'fan noise'
  tidewater nodes drain eu-1/gpu-7                       move its workloads away, and show the progress
  tidewater nodes uncordon eu-1/gpu-7
These commands concern only Tidewater's workloads, and don't change the node in Kubernetes.")]
pub struct Args {
    #[command(subcommand)]
    action: Option<NodeAction>,
    /// List only the nodes of this cluster
    #[arg(long, value_name = "NAME")]
    cluster: Option<ClusterName>,
    /// List nodes that are not ready, unreachable, or have sick or ghost GPUs
    #[arg(long)]
    unhealthy: bool,
    /// List nodes that are quarantined because workloads failed there
    #[arg(long)]
    quarantined: bool,
    /// List nodes that are cordoned or drained, in Tidewater or in Kubernetes
    #[arg(long)]
    cordoned: bool,
}

#[derive(Debug, clap::Subcommand)]
enum NodeAction {
    /// Place nothing new on nodes; their workloads continue
    Cordon {
        /// Nodes to cordon
        #[arg(required = true, value_name = "CLUSTER/NODE")]
        names: Vec<NodePath>,
        /// Your name and the reason, shown to users whose workloads wait for the node
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Open nodes for placements again
    Uncordon {
        /// Nodes to open
        #[arg(required = true, value_name = "CLUSTER/NODE")]
        names: Vec<NodePath>,
    },
    /// Use quarantined nodes again, and forget their failures
    Unquarantine {
        /// Repaired nodes
        #[arg(required = true, value_name = "CLUSTER/NODE")]
        names: Vec<NodePath>,
    },
    /// Cordon a node and move its workloads elsewhere
    #[command(after_help = "\
Every workload with a member on the node is terminated as a whole, with its grace period. It keeps its queue position and retries, and \
starts elsewhere once it is known to be gone. Non-preemptible workloads are waited for and listed, unless --force is given. Ctrl-C stops \
the waiting, not the drain; `tidewater nodes cordon CLUSTER/NODE` stops the drain. Run `kubectl drain` afterwards to evict other pods.")]
    Drain {
        /// The node
        #[arg(value_name = "CLUSTER/NODE")]
        name: NodePath,
        #[command(flatten)]
        options: drain::Options,
    },
}

/// Runs the command.
pub async fn run(args: Args, global: &Global, out: &Out) -> anyhow::Result<()> {
    let Args { action, cluster, unhealthy, quarantined, cordoned } = args;
    let query = NodeQuery { cluster, unhealthy, quarantined, cordoned };
    match action {
        None => {
            let client = connect(global, PATIENCE_TO_READ)?;
            let list = progress::with_spinner("waiting for the server", client.fleet_nodes(&query)).await?;
            let clusters = progress::with_spinner("waiting for the server", client.clusters()).await?;
            out.object(&list, || nodes::list(&list.items, out))?;
            warn_of_missing_nodes(&clusters.items, &query, out);
            Ok(())
        }
        Some(_) if query != NodeQuery::default() => {
            Err(Failure::input("filters only apply to the list: leave them out, and name nodes as CLUSTER/NODE").into())
        }
        Some(NodeAction::Cordon { names, reason }) => {
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let request = CordonRequest { reason };
            let cordon =
                async |name: &NodePath| client.cordon_node(&name.cluster, &name.node, &request).await.map(Some);
            each("node", &names, out, cordon, |_| "cordoned").await
        }
        Some(NodeAction::Uncordon { names }) => {
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let uncordon = async |name: &NodePath| {
                let node = client.uncordon_node(&name.cluster, &name.node).await?;
                for condition in node.parse().into_iter().flat_map(|node| node.conditions) {
                    out.warn(&remaining(name, &condition));
                }
                Ok(Some(node))
            };
            each("node", &names, out, uncordon, |_| "uncordoned").await
        }
        Some(NodeAction::Unquarantine { names }) => {
            let client = connect(global, PATIENCE_TO_CHANGE)?;
            let lift = async |name: &NodePath| client.unquarantine(&name.cluster, &name.node).await.map(Some);
            each("node", &names, out, lift, |_| "unquarantined").await
        }
        Some(NodeAction::Drain { name, options }) => drain::run(name, options, global, out).await,
    }
}

/// Nodes are not in the log, so a coordinator that started after a cluster was lost can't list them as unhealthy.
fn warn_of_missing_nodes(clusters: &[ClusterObject], query: &NodeQuery, out: &Out) {
    for cluster in clusters.iter().filter(|cluster| cluster.status.age_ms.is_none()) {
        let name = cluster.metadata.name.as_str();
        if query.cluster.as_ref().is_none_or(|only| only.as_str() == name) {
            out.warn(&format!(
                "nodes of cluster {name} are missing, because its agent has not reported to this coordinator: see \
                 `tidewater clusters`"
            ));
        }
    }
}

/// Describes a condition that `uncordon` does not change.
fn remaining(name: &NodePath, condition: &NodeCondition) -> String {
    match condition.kind {
        NodeConditionKind::Unschedulable => {
            format!("{name} is still cordoned in Kubernetes: run `kubectl uncordon {}`", name.node)
        }
        NodeConditionKind::Quarantined => {
            format!("{name} is still quarantined: run `tidewater nodes unquarantine {name}`")
        }
        kind => format!("{name} is still {kind}: {}", condition.reason),
    }
}

/// A node's name in the fleet, `CLUSTER/NODE`.
#[derive(Debug, Clone)]
struct NodePath {
    cluster: ClusterName,
    node: NodeName,
}

impl FromStr for NodePath {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (cluster, node) = text.split_once('/').context("write CLUSTER/NODE, as `tidewater nodes` lists it")?;
        Ok(Self { cluster: cluster.parse()?, node: node.parse()? })
    }
}

impl fmt::Display for NodePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster, self.node)
    }
}

impl Target for NodePath {
    const KIND: &str = "node";
    const COMMAND: &str = "nodes";
    type Object = FleetNode;

    async fn start(&self, client: &Client, request: &DrainRequest) -> Result<impl Serialize, ClientError> {
        client.drain_node(&self.cluster, &self.node, request).await
    }

    async fn read(&self, client: &Client) -> Result<FleetNode, ClientError> {
        client.node(&self.cluster, &self.node).await
    }

    fn progress(node: &FleetNode) -> Progress<'_> {
        Progress {
            left: node.running,
            drain: node.cordon.as_ref().and_then(|cordon| cordon.drain.as_ref()),
            is_unreachable: node.conditions.iter().any(|condition| condition.kind == NodeConditionKind::Unreachable),
        }
    }

    fn edit(&self, request: &DrainRequest) -> Edit {
        Edit::DrainNode { cluster: self.cluster.clone(), node: self.node.clone(), waits: !request.force }
    }

    async fn non_preemptible(&self, client: &Client) -> Result<Vec<String>, ClientError> {
        Ok(self.read(client).await?.non_preemptible)
    }
}
