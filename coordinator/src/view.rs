//! What a read of a replica sees.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::capacity::Capacity;
use engine::plan::{Plan, PlannerMemory};
use engine::state::State;
use protocol::api::NodeStatus;
use protocol::ids::{ClusterName, NodeName, UnixMs};
use protocol::readings::NodeReadings;

use crate::handle::ReplicaStatus;

/// The data that a read can access.
pub struct View<'a> {
    /// The replicated state as of `state.applied`.
    pub state: &'a State,
    /// The capacity that agents have reported to this replica.
    pub capacity: &'a Capacity,
    /// The last plan if this replica leads, and the plan explains waits. Otherwise compute one with `engine::plan`.
    pub plan: Option<&'a Arc<Plan>>,
    /// The planner's memory. On a follower, the copy that the leader last wrote to the log.
    pub memory: &'a PlannerMemory,
    /// Nodes with their individual devices, if this replica has them.
    pub fleet: Option<&'a dyn NodeSource>,
    /// This replica's status in the coordinator cluster.
    pub status: &'a ReplicaStatus,
    /// The versions of the agents that are connected to this replica.
    pub agents: &'a BTreeMap<ClusterName, String>,
    /// The current time by this replica's clock.
    pub now: UnixMs,
}

/// A copy of a view, without the single devices. Work that takes longer than the core's thread may be
/// busy reads this on another thread. The copy shares its memory with the core's data until that changes.
#[derive(Debug, Clone)]
pub struct ViewCopy {
    /// The replicated state.
    pub state: State,
    /// The capacity.
    pub capacity: Capacity,
    plan: Option<Arc<Plan>>,
    memory: PlannerMemory,
    status: ReplicaStatus,
    agents: BTreeMap<ClusterName, String>,
    now: UnixMs,
}

impl View<'_> {
    /// Returns a copy that other threads can read.
    pub fn copy(&self) -> ViewCopy {
        ViewCopy {
            state: self.state.clone(),
            capacity: self.capacity.clone(),
            plan: self.plan.cloned(),
            memory: self.memory.clone(),
            status: self.status.clone(),
            agents: self.agents.clone(),
            now: self.now,
        }
    }
}

impl ViewCopy {
    /// Returns the view.
    pub fn view(&self) -> View<'_> {
        let Self { state, capacity, plan, memory, status, agents, now } = self;
        View { state, capacity, plan: plan.as_ref(), memory, fleet: None, status, agents, now: *now }
    }
}

/// The readings of held GPUs, by cluster.
pub type Readings = BTreeMap<ClusterName, Arc<[NodeReadings]>>;

/// A source of nodes with their individual devices. [`Capacity`] only has sums.
pub trait NodeSource {
    /// Returns all nodes of a cluster in row order. Empty if the cluster is unknown.
    fn nodes(&self, cluster: &ClusterName) -> Vec<NodeStatus>;

    /// Returns the first nodes, at most `limit`. Pages show no more, and a read must be short.
    fn first_nodes(&self, cluster: &ClusterName, limit: usize) -> Vec<NodeStatus> {
        let mut nodes = self.nodes(cluster);
        nodes.truncate(limit);
        nodes
    }

    /// Returns at most `limit` nodes that follow `after` by name, or the first ones without it, and
    /// the number of nodes that remain.
    fn nodes_after(&self, cluster: &ClusterName, after: Option<&NodeName>, limit: usize) -> (Vec<NodeStatus>, usize) {
        by_name(self.nodes(cluster), after, limit)
    }

    /// Returns the current readings of the GPUs that attempts hold.
    fn readings(&self) -> Readings {
        Readings::new()
    }

    /// Returns when the conditions of nodes were first seen. The latest ones may be missing.
    fn onsets(&self) -> Arc<crate::fleet::Onsets> {
        Arc::default()
    }
}

/// Returns at most `limit` of the nodes that follow `after` by name, and the number of nodes that
/// remain.
pub fn by_name(mut nodes: Vec<NodeStatus>, after: Option<&NodeName>, limit: usize) -> (Vec<NodeStatus>, usize) {
    nodes.retain(|node| after.is_none_or(|after| node.name > *after));
    nodes.sort_unstable_by(|a, b| a.name.cmp(&b.name));
    let more = nodes.len().saturating_sub(limit);
    nodes.truncate(limit);
    (nodes, more)
}
