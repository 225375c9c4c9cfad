//! Karpenter's NodeClaims, which tell when a cloud has accepted the termination of a node's machine.

use std::borrow::Cow;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Client;
use protocol::ids::UnixMs;
use serde::Deserialize;
use tokio::sync::mpsc::Sender;

use super::follow::{Encoding, Followed, Selection, UpdateOf, follow_if_available};
use super::objects::Metadata;

const NODE_CLAIMS: Selection<NodeClaimObject> = Selection {
    name: "nodeclaims",
    path: Cow::Borrowed("/apis/karpenter.sh/v1/nodeclaims"),
    fields: None,
    labels: None,
    optional: true,
    encoding: Encoding::Json,
};

/// The fields of a NodeClaim that tell of its termination.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct NodeClaimObject {
    metadata: Metadata,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    node_name: Option<String>,
    conditions: Option<Vec<Condition>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    last_transition_time: Option<Time>,
}

impl Followed for NodeClaimObject {
    /// The name of its node.
    type Key = String;
    /// When the cloud accepted the termination.
    type Summary = UnixMs;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<String> {
        self.status.node_name.clone()
    }

    fn summary(self) -> Option<UnixMs> {
        let mut conditions = self.status.conditions.into_iter().flatten();
        let terminating = conditions.find(|one| one.kind == "InstanceTerminating" && one.status == "True")?;
        terminating.last_transition_time?.0.as_millisecond().try_into().ok().map(UnixMs)
    }
}

/// Reports the nodes whose machines are being terminated, until the receiver is dropped.
pub(crate) async fn follow_terminations(client: Client, updates: Sender<UpdateOf<NodeClaimObject>>) {
    follow_if_available(client, || [NODE_CLAIMS], updates).await;
}
