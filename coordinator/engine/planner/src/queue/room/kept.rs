//! A family's room on healthy nodes, kept from plan to plan. Every plan needs that room for every queued family, but
//! starts and ends of attempts don't change it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Area, FamilyRooms, Room, Rooms, View};
use crate::placement::clusters::TargetClusters;
use crate::placement::fit::GroupShape;
use crate::placement::plan_cache::HealthVersion;
use crate::state::{EquivalenceClass, QueueKey};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::queue) struct KeptRoom {
    pub(in crate::queue) room: Room,
    /// By the index of the cluster. Filters depend on more than the nodes, so a cluster that needs them is not listed.
    sources: BTreeMap<usize, Source>,
}

/// The inputs from which the areas of one cluster were made.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Source {
    health: HealthVersion,
    shape: GroupShape,
}

impl KeptRoom {
    /// Returns the areas of a cluster, if they were made from the same inputs.
    fn areas(&self, cluster: usize, source: &Source) -> Option<&[Arc<Area>]> {
        if self.sources.get(&cluster) != Some(source) {
            return None;
        }
        let all = &self.room.0;
        let start = all.partition_point(|area| area.cluster < cluster);
        let end = all.partition_point(|area| area.cluster <= cluster);
        Some(&all[start..end])
    }
}

impl Rooms<'_> {
    /// Returns a family's room in [`View::Healthy`]. Only the clusters that have changed since `earlier` are visited.
    pub(in crate::queue) fn renew(
        &mut self,
        (class, position): (&EquivalenceClass, QueueKey),
        targets: &mut TargetClusters<'_>,
        earlier: &KeptRoom,
    ) -> KeptRoom {
        let FamilyRooms { shapes, rooms } = self.families.get_or_add(self.state, targets, class, position);
        let mut sources = BTreeMap::new();
        for (cluster, shape) in shapes.iter().filter(|(_, shape)| shape.filters.is_none()) {
            let health = targets.at(*cluster).health_version().clone();
            sources.insert(*cluster, Source { health, shape: shape.clone() });
        }
        let (_, room) = rooms[View::Healthy.index()].get_or_insert_with(|| {
            let mut room = Room::default();
            for (cluster, shape) in &*shapes {
                let mut compute = || {
                    let mut part = Room::default();
                    part.add_cluster(*cluster, shape, targets.at_mut(*cluster).healthy(), &mut self.matched);
                    part
                };
                if let Some(areas) = sources.get(cluster).and_then(|source| earlier.areas(*cluster, source)) {
                    debug_assert_eq!(areas, compute().0, "the kept room is outdated");
                    room.0.extend_from_slice(areas);
                } else {
                    let part = compute();
                    self.visited_nodes += part.distinct_nodes();
                    room.0.extend(part.0);
                }
            }
            (0, room)
        });
        KeptRoom { room: room.clone(), sources }
    }
}
