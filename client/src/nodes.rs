//! Single nodes: their conditions, and taking them out of service.

use protocol::api::{CordonRequest, DrainRequest, FleetNode, List};
use protocol::ids::{ClusterName, NodeName};
use reqwest::Method;
use serde::Serialize;

use crate::{Client, ClientError, Pages, ROOT, Reply};

/// Selects nodes of the fleet. A node must have any of the chosen conditions; without one, all nodes match.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeQuery {
    /// Only nodes of this cluster.
    pub cluster: Option<ClusterName>,
    /// Nodes that are unhealthy or unreachable.
    pub unhealthy: bool,
    /// Quarantined nodes.
    pub quarantined: bool,
    /// Nodes that are cordoned or drained, in Tidewater or in Kubernetes.
    pub cordoned: bool,
}

impl Client {
    /// Returns nodes of the whole fleet, by cluster and name.
    pub async fn fleet_nodes(&self, query: &NodeQuery) -> Result<List<FleetNode>, ClientError> {
        let filters =
            [("unhealthy", query.unhealthy), ("quarantined", query.quarantined), ("cordoned", query.cordoned)];
        let filters = filters.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| (name, "true".to_owned()));
        let cluster = query.cluster.as_ref().map(|cluster| ("cluster", cluster.to_string()));
        Pages::new(self.clone(), &["nodes"], filters.chain(cluster).collect()).whole().await
    }

    /// Returns a node, with the progress of its drain.
    pub async fn node(&self, cluster: &ClusterName, node: &NodeName) -> Result<FleetNode, ClientError> {
        self.read(&[ROOT, &["clusters", cluster.as_str(), "nodes", node.as_str()]].concat(), &[]).await
    }

    /// Excludes a node from new placements.
    pub async fn cordon_node(
        &self,
        cluster: &ClusterName,
        node: &NodeName,
        request: &CordonRequest,
    ) -> Result<Reply<FleetNode>, ClientError> {
        self.change_node(cluster, node, "cordon", Some(request)).await
    }

    /// Cordons a node, and moves every workload with a member on it.
    pub async fn drain_node(
        &self,
        cluster: &ClusterName,
        node: &NodeName,
        request: &DrainRequest,
    ) -> Result<Reply<FleetNode>, ClientError> {
        self.change_node(cluster, node, "drain", Some(request)).await
    }

    /// Opens a node for placements again.
    pub async fn uncordon_node(&self, cluster: &ClusterName, node: &NodeName) -> Result<Reply<FleetNode>, ClientError> {
        self.change_node::<()>(cluster, node, "uncordon", None).await
    }

    async fn change_node<T: Serialize>(
        &self,
        cluster: &ClusterName,
        node: &NodeName,
        verb: &str,
        request: Option<&T>,
    ) -> Result<Reply<FleetNode>, ClientError> {
        let path = [ROOT, &["clusters", cluster.as_str(), "nodes", node.as_str(), verb]].concat();
        let body = request.map(|request| serde_json::to_vec(request).expect("a request has only text keys"));
        self.request(Method::POST, &path, &[], body.as_deref()).await?.read()
    }
}
