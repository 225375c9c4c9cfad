//! The filters of kube-scheduler that node classes don't cover. They are checked node by node, and only for groups
//! that they concern, so labels, ports and volumes split no classes.
//!
//! | Plugins of kube-scheduler 1.34 | Module |
//! |---|---|
//! | NodeUnschedulable, TaintToleration; NodeResourcesFit for cpu, memory, GPUs and pods | node classes |
//! | NodeAffinity, NodePorts, VolumeZone, NodeVolumeLimits; NodeResourcesFit for the rest | `node` |
//! | InterPodAffinity, PodTopologySpread | `domains`, `tally` |
//! | VolumeBinding, VolumeRestrictions, DynamicResources | both, from the agent's facts of each object |

mod cause;
mod cluster;
mod domains;
mod gang_search;
mod group_search;
mod node;
mod occupancy;
mod tally;

use std::sync::Arc;

use protocol::kubernetes::{ObjectFacts, ObjectUse, PodConstraints};
use protocol::resources::Resources;

pub(crate) use cluster::ClusterPods;
pub(super) use gang_search::fit;
pub(crate) use gang_search::{fits_on, placing_order};
pub(super) use group_search::{assign, excluded_nodes};
pub(crate) use node::{label_of, members_on_empty};
pub(super) use occupancy::{Occupancy, Present};

use super::free_capacity::FreeCapacity;
use crate::capacity::Nodes;
use crate::pods::{Members, Residents};

/// The filters of one group in one cluster.
#[derive(Debug)]
pub(crate) struct GroupFilters {
    nodes: Nodes,
    /// With the tolerations of its RuntimeClass.
    pub(super) constraints: Arc<PodConstraints>,
    /// `None` for a gang that is no workload yet. Only selectors and resources apply to that.
    pub(super) members: Option<Arc<Members>>,
    objects: Vec<(ObjectUse, Arc<ObjectFacts>)>,
    /// The counted resources that it needs.
    resources: Vec<String>,
    /// The members of live attempts, if they can be in its way on a node.
    residents: Option<Arc<Residents>>,
    rules: Vec<domains::DomainRule>,
}

impl GroupFilters {
    /// Returns true if pods on other nodes than its own can keep it waiting.
    pub(crate) fn spans_nodes(&self) -> bool {
        !self.rules.is_empty()
    }

    /// Returns how many members a node adds to the room of its network domain. Of the rules that span nodes, only
    /// the one that keeps members apart counts.
    pub(super) fn room_in_domain(&self, capacity: &FreeCapacity, row: u32, each: &Resources) -> u64 {
        let keeps_apart =
            |rule: &domains::DomainRule| rule.counts_self && matches!(rule.demand, domains::Demand::AntiAffinity(_));
        let room = self.room(row, capacity.on_node(row), each, capacity.occupancy()).unwrap_or(0);
        if self.rules.iter().any(keeps_apart) { room.min(1) } else { room }
    }
}

impl PartialEq for GroupFilters {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for GroupFilters {}
