//! Keeps a workload away from places where it failed recently (`state::avoided`), while it is being
//! placed. Those places are marked, so that `obstacles` and every search see them, and the marks
//! are removed again.
//!
//! Waiting for other places makes sense only if there are any. So a gang that would fit nowhere
//! else, even once all attempts have ended, avoids nothing: it takes the nodes where it failed
//! least often first. In a cluster with one node it is retried on that node, and with three nodes a
//! gang of two tries every pair. It never waits longer than a place is avoided.
//!
//! Nodes that a scheduler refused stay avoided even then: another try would only start a part of the gang again.

use protocol::ids::ClusterName;
use protocol::workload::{Framework, GroupNeed};

use super::clusters::{ModelOrder, TargetCluster, TargetClusters};
use super::fit::{BestFit, Fit, NodeFilter, fit};
use super::free_capacity::{AVOIDED, NodeClass, ReservationId, failed_mark};
use super::obstacles::obstacle_to_cluster;
use super::price::affordable_gangs;
use crate::requirements::Requirements;
use crate::state::{Avoided, AvoidedPlaces};

/// Accepts every node that is not avoided.
pub(crate) struct NotAvoided;

impl NodeFilter for NotAvoided {
    fn allows(&self, class: &NodeClass) -> bool {
        class.reserved_for() != Some(AVOIDED)
    }
}

/// The nodes that one workload avoids in a cluster while it is being placed.
#[derive(Debug, Default)]
pub(crate) struct AvoidanceMarks {
    /// Set if the whole cluster is avoided.
    pub(crate) cluster: Option<Avoided>,
    nodes: Vec<MarkedNode>,
}

/// A node that is avoided, or taken last.
#[derive(Debug)]
struct MarkedNode {
    row: u32,
    /// Its reservation before it was marked.
    before: Option<ReservationId>,
    avoided: Avoided,
}

impl TargetCluster<'_> {
    /// Marks what a workload avoids here.
    pub(crate) fn avoid(&mut self, avoids: &AvoidedPlaces) {
        let name = &self.cluster.info.name;
        self.marks.cluster = avoids.clusters.get(name).copied();
        let Some(nodes) = avoids.nodes.get(name) else { return };
        let rows = self.node_rows();
        for (row, avoided) in nodes.iter().filter_map(|(name, avoided)| Some((*rows.get(name)?, *avoided))) {
            let before = self.free_capacity.reserved_for(row);
            self.free_capacity.reserve_for(row, Some(AVOIDED));
            self.healthy().reserve_for(row, Some(AVOIDED));
            self.marks.nodes.push(MarkedNode { row, before, avoided });
        }
    }

    /// Allows the avoided nodes after all, but as the last ones. Refused nodes stay avoided.
    pub(crate) fn avoid_less(&mut self) {
        self.marks.cluster = None;
        for MarkedNode { row, before, avoided } in std::mem::take(&mut self.marks.nodes) {
            if avoided.is_refusal {
                self.marks.nodes.push(MarkedNode { row, before, avoided });
                continue;
            }
            self.healthy().reserve_for(row, None);
            match before {
                Some(reservation) => self.free_capacity.reserve_for(row, Some(reservation)),
                None => {
                    self.free_capacity.reserve_for(row, Some(failed_mark(avoided.failures)));
                    self.marks.nodes.push(MarkedNode { row, before: None, avoided });
                }
            }
        }
    }

    /// Removes the marks. Avoided nodes that were reserved for the workload itself, under `own`,
    /// are not reserved any more.
    pub(crate) fn avoid_nothing(&mut self, own: Option<ReservationId>) {
        self.marks.cluster = None;
        for MarkedNode { row, before, .. } in std::mem::take(&mut self.marks.nodes) {
            self.free_capacity.unmark(row, before.filter(|reservation| Some(*reservation) != own));
            self.healthy().reserve_for(row, None);
        }
    }

    /// Returns how many members would fit on avoided nodes for which `is_usable` is true, and when
    /// the first of those may be used again.
    pub(crate) fn fit_on_avoided(&self, need: &GroupNeed, is_usable: impl Fn(u32) -> bool) -> (u64, Option<Avoided>) {
        let is_avoided = |row: u32| self.free_capacity.reserved_for(row) == Some(AVOIDED);
        let marked = self.marks.nodes.iter().filter(|marked| is_avoided(marked.row) && is_usable(marked.row));
        let (mut sum, mut first): (u64, Option<Avoided>) = (0, None);
        for MarkedNode { row, avoided, .. } in marked {
            let members = need.spread.most(self.free_capacity.on_node(*row).members(&need.each));
            if members > 0 {
                sum = sum.saturating_add(members);
                first = Some(first.map_or(*avoided, |first| first.min(*avoided)));
            }
        }
        (sum, first)
    }
}

/// Returns whether a gang would fit somewhere on what it does not avoid, once all attempts have
/// ended. `companion` is the only cluster where it may run, if there is one.
pub(crate) fn fits_elsewhere(
    targets: &mut TargetClusters<'_>,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
    companion: Option<&ClusterName>,
) -> bool {
    let possible = targets.iter_mut().filter(|(name, _)| companion.is_none_or(|cluster| cluster == *name));
    let possible = possible.map(|(_, target)| target);
    let mut open = possible.filter(|target| obstacle_to_cluster(target, requirements, framework, gang).is_none());
    open.any(|target| {
        affordable_gangs(target, requirements.spec, gang).iter().any(|gang| {
            let shapes = target.shapes(gang, ModelOrder::InOrder, requirements.workload);
            fit(target.healthy(), &NotAvoided, &shapes, &BestFit) != Fit::No
        })
    })
}
