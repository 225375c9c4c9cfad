//! Why a node can't be in the capacity table.

use agent_cluster::MAX_DEVICES;
use protocol::capacity::Sharing;
use protocol::ids::NodeName;

use super::DRIVER;
use super::amounts::BadAmount;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NodeError {
    #[error(transparent)]
    Name(#[from] protocol::ids::BadName),
    #[error(transparent)]
    Amount(#[from] BadAmount),
    #[error("status.allocatable.{resource}: {devices} GPUs; a node has at most {MAX_DEVICES}")]
    TooManyGpus { resource: String, devices: u64 },
    #[error("{0} devices of {DRIVER}; a node has at most {MAX_DEVICES}")]
    TooManyDevices(usize),
    #[error("label {key}: {text:?} is not a number of parts from 1 to {}", Sharing::MAX_PARTS)]
    Parts { key: String, text: String },
    /// The requests of one of its pods can't be read, for this reason.
    #[error("{0}")]
    Pod(String),
    #[error("node {node}: {cause}")]
    On { node: NodeName, cause: Box<NodeError> },
}

impl NodeError {
    /// Adds the node's name.
    pub(super) fn on(self, node: &NodeName) -> Self {
        Self::On { node: node.clone(), cause: Box::new(self) }
    }
}
