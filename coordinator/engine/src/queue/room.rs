//! An upper bound on the gangs that fit into some view of the fleet's capacity. It is worked out once for a family of
//! classes, and then rejects a gang in a few comparisons. Only the gang's main group counts, and reservations and pod
//! rules are ignored.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::resources::Resources;
use protocol::workload::Spread;

use super::fleet_usage::is_usable;
use super::survey::Survey;
use crate::placement::clusters::{ModelOrder, TargetClusters};
use crate::placement::fit::GroupShape;
use crate::placement::free_capacity::{FreeCapacity, NodeClass};
use crate::placement::free_resources::FreeResources;
use crate::placement::obstacles::unmet_requirement;
use crate::placement::profiles::ProfileRanks;
use crate::placement::requirements::Requirements;
use crate::state::{EquivalenceClass, Family, QueueKey, State};

/// How many nodes a plan matches against selectors for its bounds. After that, all nodes count.
const MAX_MATCHED: u64 = 30_000;

/// A view of the fleet's capacity.
#[derive(Clone, Copy)]
pub(super) enum View<'v, 'a> {
    /// Once every attempt has ended.
    Healthy,
    /// Now.
    Free,
    /// In the surveyed clusters, once the attempts are gone that are ending.
    Outlook(&'v BTreeMap<usize, Survey<'a>>),
    /// The same without all that pools have borrowed.
    Reclaimable(&'v BTreeMap<usize, Survey<'a>>),
}

impl View<'_, '_> {
    fn index(self) -> usize {
        match self {
            View::Healthy => 0,
            View::Free => 1,
            View::Outlook(_) => 2,
            View::Reclaimable(_) => 3,
        }
    }
}

/// The nodes of one cluster and GPU model that have room for a member.
struct Segment {
    cluster: usize,
    spread: Spread,
    /// How many members they hold if these need no cpu or memory.
    members: u64,
    /// The most that is free on any of them, and the sum.
    largest: Resources,
    total: Resources,
    /// What is free, and on how many nodes.
    nodes: Vec<(FreeResources, u64)>,
}

impl Segment {
    fn may_hold(&self, each: &Resources, count: u64) -> bool {
        let mut found = 0u64;
        let suffices = |(free, nodes): &(FreeResources, u64)| {
            found = found.saturating_add(self.spread.most(free.members(each)).saturating_mul(*nodes));
            found >= count
        };
        count <= self.members
            && each.fits_in(&self.largest)
            && each.times(count).fits_in(&self.total)
            && self.nodes.iter().rev().any(suffices)
    }
}

/// The room for one family in one view.
#[derive(Default)]
pub(super) struct Room(Vec<Segment>);

impl Room {
    /// Returns the indices of the clusters that may hold a gang. One may be repeated.
    pub(super) fn clusters(&self, class: &EquivalenceClass) -> impl Iterator<Item = usize> + use<'_> {
        let (each, count) = class.main;
        self.0.iter().filter(move |segment| segment.may_hold(&each, count.into())).map(|segment| segment.cluster)
    }

    pub(super) fn may_hold(&self, class: &EquivalenceClass) -> bool {
        self.clusters(class).next().is_some()
    }

    fn add_cluster(&mut self, cluster: usize, shape: &GroupShape, capacity: &FreeCapacity, matched: &mut u64) {
        let mut add = |classes: &mut dyn Iterator<Item = (&NodeClass, u64)>| {
            let none = Resources::ZERO;
            let mut segment =
                Segment { cluster, spread: shape.spread, members: 0, largest: none, total: none, nodes: vec![] };
            for (class, mut nodes) in classes.filter(|(class, _)| shape.profiles.accept(class.profile)) {
                if shape.filters.is_some() && *matched < MAX_MATCHED {
                    *matched += nodes;
                    nodes = capacity.nodes(class).filter(|row| shape.admitted_by_filters(*row) > 0).count() as u64;
                }
                let free = class.free();
                let members = shape.spread.most(free.members(&shape.each)).saturating_mul(nodes);
                if members > 0 {
                    segment.members = segment.members.saturating_add(members);
                    segment.largest += free.all.saturating_sub(&segment.largest);
                    segment.total += free.all.times(nodes);
                    segment.nodes.push((free.clone(), nodes));
                }
            }
            self.0.extend((segment.members > 0).then_some(segment));
        };
        match shape.each.gpu_milli {
            0 => add(&mut capacity.classes()),
            least => shape.models().for_each(|model| add(&mut capacity.of_model(Some(model), least))),
        }
    }
}

struct FamilyRooms {
    /// The indices of the clusters that it permits, each with the shape of a member there.
    shapes: Vec<(usize, GroupShape)>,
    /// By view, each with the version of the capacity from which it was made.
    rooms: [Option<(usize, Room)>; 4],
}

/// The rooms of all families during a plan.
pub(crate) struct Rooms<'a> {
    state: &'a State,
    families: BTreeMap<*const Family, FamilyRooms>,
    matched: u64,
}

impl<'a> Rooms<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self { state, families: BTreeMap::new(), matched: 0 }
    }

    /// Returns the last bound on free capacity, if there is one. It still holds, because that only shrinks.
    pub(super) fn last_free(&self, class: &EquivalenceClass) -> Option<&Room> {
        let (_, room) = self.families.get(&Arc::as_ptr(&class.family))?.rooms[View::Free.index()].as_ref()?;
        Some(room)
    }

    /// Returns the room for the queued workload of this class and position. It is made anew for each `version`.
    pub(super) fn of(
        &mut self,
        (class, position): (&EquivalenceClass, QueueKey),
        targets: &mut TargetClusters<'_>,
        view: View<'_, '_>,
        version: usize,
    ) -> &Room {
        let FamilyRooms { shapes, rooms } =
            self.families.entry(Arc::as_ptr(&class.family)).or_insert_with(|| FamilyRooms {
                shapes: shapes(self.state, targets, class, position).unwrap_or_default(),
                rooms: Default::default(),
            });
        let known = &mut rooms[view.index()];
        known.take_if(|(made_from, _)| *made_from != version);
        let (_, room) = known.get_or_insert_with(|| {
            let mut room = Room::default();
            for (cluster, shape) in &*shapes {
                let capacity = match view {
                    View::Healthy => Some(&*targets.at_mut(*cluster).healthy()),
                    View::Free => Some(targets.at(*cluster))
                        .filter(|target| target.is_fresh())
                        .map(|target| &target.free_capacity),
                    View::Outlook(surveys) => surveys.get(cluster).map(|survey| &survey.outlook),
                    View::Reclaimable(surveys) => surveys.get(cluster).and_then(|survey| survey.reclaimable.as_ref()),
                };
                if let Some(capacity) = capacity {
                    room.add_cluster(*cluster, shape, capacity, &mut self.matched);
                }
            }
            (version, room)
        });
        room
    }
}

/// Returns the clusters that a workload's family permits, or `None` if it has to wait whatever capacity there is.
fn shapes(
    state: &State,
    targets: &TargetClusters<'_>,
    class: &EquivalenceClass,
    position: QueueKey,
) -> Option<Vec<(usize, GroupShape)>> {
    let workload = state.workload(&state.queue_entry(&class.pool, position)?.key)?;
    let requirements = Requirements::of_workload(state, workload).ok()?;
    let companion = state.companion(workload).ok()?;
    let framework = class.family.framework?;
    let permitted = targets.values().enumerate().filter(|(_, target)| {
        let info = &target.cluster.info;
        is_usable(target)
            && companion.as_ref().is_none_or(|(_, cluster)| *cluster == info.name)
            && unmet_requirement(info, &requirements, framework).is_none()
    });
    let shapes = permitted.filter_map(|(index, target)| {
        let mut shape = target.shapes(class.family.member.as_slice(), ModelOrder::InOrder, None).pop()?;
        if class.family.has_rules {
            shape.profiles = ProfileRanks::default();
        }
        Some((index, shape))
    });
    Some(shapes.collect())
}
