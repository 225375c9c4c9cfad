//! Member clusters: their capacity, and taking them out of service.

use protocol::api::{CapacityAnswer, ClusterObject, CordonRequest, DrainRequest, Edit, List, NodeStatus, Status};
use protocol::ids::{ClusterName, NodeName};
use reqwest::Method;
use serde::Serialize;

use crate::{Client, ClientError, ObjectOrStatus, Pages, ROOT, Reply};

const CLUSTERS: &str = "clusters";

/// A cluster after an operation, or a status if it has not joined.
pub type ClusterReply = Reply<ObjectOrStatus<ClusterObject>>;

/// The parameters of a request for free capacity. All are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CapacityQuery {
    /// Only this GPU model.
    pub sku: Option<protocol::sku::Sku>,
    /// Only clusters in this region.
    pub region: Option<protocol::ids::Region>,
    /// The number of nodes of a gang; the response has how many such gangs fit.
    pub gang: Option<u32>,
    /// The number of GPUs on each node of the gang.
    pub gpus_per_node: Option<u32>,
}

impl Client {
    /// Returns all member clusters.
    pub async fn clusters(&self) -> Result<List<ClusterObject>, ClientError> {
        Pages::new(self.clone(), &[ROOT, &["clusters"]].concat(), vec![]).whole().await
    }

    /// Returns the nodes of a cluster.
    pub async fn nodes(&self, cluster: &ClusterName) -> Result<List<NodeStatus>, ClientError> {
        let path = [ROOT, &["clusters", cluster.as_str(), "nodes"]].concat();
        let list: List<NodeStatus> = Pages::new(self.clone(), &path, vec![]).whole().await?;
        // Coordinators without support for pages truncate this list at the limit and don't say so.
        if self.chunk > 0 && list.items.len() as u64 == self.chunk {
            return self.read(&path, &[]).await;
        }
        Ok(list)
    }

    /// Returns free capacity, and how many gangs fit.
    pub async fn capacity(&self, query: &CapacityQuery) -> Result<CapacityAnswer, ClientError> {
        self.capacity_within(query, None).await
    }

    /// Does the same for gangs that each need one domain of a level of topology. Servers before 0.3.0 ignore the
    /// level, and leave it out of their answer.
    pub async fn capacity_within(
        &self,
        query: &CapacityQuery,
        level: Option<&str>,
    ) -> Result<CapacityAnswer, ClientError> {
        let query: Vec<(&str, String)> = [
            ("within", level.map(str::to_owned)),
            ("sku", query.sku.as_ref().map(ToString::to_string)),
            ("region", query.region.as_ref().map(ToString::to_string)),
            ("gang", query.gang.map(|n| n.to_string())),
            ("gpus-per-node", query.gpus_per_node.map(|n| n.to_string())),
        ]
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect();
        self.read(&["capacity"], &query).await
    }

    /// Simulates hypothetical changes.
    pub async fn whatif(&self, edits: &[Edit]) -> Result<protocol::api::Changes, ClientError> {
        let body = serde_json::to_vec(&serde_json::json!({ "edits": edits })).expect("edits have only text keys");
        self.request(Method::POST, &["whatif"], &[], Some(&body)).await?.read()
    }

    /// Returns a member cluster.
    pub async fn cluster(&self, cluster: &ClusterName) -> Result<ClusterObject, ClientError> {
        self.read(&[ROOT, &[CLUSTERS, cluster.as_str()]].concat(), &[]).await
    }

    /// Excludes a cluster from new placements.
    pub async fn cordon(&self, cluster: &ClusterName, request: &CordonRequest) -> Result<ClusterReply, ClientError> {
        self.send_operation(cluster, "cordon", Some(request)).await
    }

    /// Cordons a cluster and moves its workloads elsewhere.
    pub async fn drain(&self, cluster: &ClusterName, request: &DrainRequest) -> Result<ClusterReply, ClientError> {
        self.send_operation(cluster, "drain", Some(request)).await
    }

    /// Opens a cluster for placements again, or lets a removed one join again.
    pub async fn uncordon(&self, cluster: &ClusterName) -> Result<ClusterReply, ClientError> {
        self.send_operation::<()>(cluster, "uncordon", None).await
    }

    /// Ends the quarantine of a node.
    pub async fn unquarantine(&self, cluster: &ClusterName, node: &NodeName) -> Result<Reply<Status>, ClientError> {
        let path = [ROOT, &[CLUSTERS, cluster.as_str(), "nodes", node.as_str(), "unquarantine"]].concat();
        self.request(Method::POST, &path, &[], None).await?.read()
    }

    /// Removes a cluster. Its agent is rejected from then on.
    pub async fn remove_cluster(
        &self,
        cluster: &ClusterName,
        reason: Option<&str>,
        lost_for_good: bool,
    ) -> Result<(), ClientError> {
        let mut query = vec![];
        query.extend(reason.map(|reason| ("reason", reason.to_owned())));
        query.extend(lost_for_good.then(|| ("lostForGood", "true".to_owned())));
        let path = [ROOT, &[CLUSTERS, cluster.as_str()]].concat();
        self.request(Method::DELETE, &path, &query, None).await.map(|_| ())
    }

    /// Sends an operation. Returns the cluster, or a `Status` if there is none.
    async fn send_operation<T: Serialize>(
        &self,
        cluster: &ClusterName,
        verb: &str,
        request: Option<&T>,
    ) -> Result<ClusterReply, ClientError> {
        let path = [ROOT, &[CLUSTERS, cluster.as_str(), verb]].concat();
        let body = request.map(|request| serde_json::to_vec(request).expect("a request has only text keys"));
        self.request(Method::POST, &path, &[], body.as_deref()).await?.read()
    }
}
