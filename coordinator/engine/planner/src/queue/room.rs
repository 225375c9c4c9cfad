//! An upper bound on the gangs that fit into some view of the fleet's capacity. It is worked out once for a family of
//! classes, and then rejects a gang in a few comparisons. Only the gang's main group counts, and reservations and pod
//! rules are ignored. A gang that requires a network domain has a bound for each.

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
use crate::placement::profiles::ProfileRanks;
use crate::placement::topology::TopologyChoice;
use crate::requirements::Requirements;
use crate::requirements::unmet_requirement;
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

/// The nodes of one cluster, GPU model and required domain that have room for a member.
struct Area {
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

impl Area {
    fn new(cluster: usize, shape: &GroupShape) -> Self {
        Self {
            cluster,
            spread: shape.spread,
            members: 0,
            largest: Resources::ZERO,
            total: Resources::ZERO,
            nodes: vec![],
        }
    }

    /// Adds nodes with this free on each. Returns the members that they hold.
    fn add(&mut self, each: &Resources, free: &FreeResources, nodes: u64) -> u64 {
        let members = self.spread.most(free.members(each)).saturating_mul(nodes);
        if members > 0 {
            self.members = self.members.saturating_add(members);
            self.largest += free.all.saturating_sub(&self.largest);
            self.total += free.all.times(nodes);
            match self.nodes.last_mut() {
                Some((last, count)) if last == free => *count += nodes,
                _ => self.nodes.push((free.clone(), nodes)),
            }
        }
        members
    }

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
pub(super) struct Room(Vec<Area>);

impl Room {
    /// Returns the indices of the clusters that may hold a gang. One may be repeated.
    pub(super) fn clusters(&self, class: &EquivalenceClass) -> impl Iterator<Item = usize> + use<'_> {
        let (each, count) = class.main;
        self.0.iter().filter(move |area| area.may_hold(&each, count.into())).map(|area| area.cluster)
    }

    pub(super) fn may_hold(&self, class: &EquivalenceClass) -> bool {
        self.clusters(class).next().is_some()
    }

    fn add_cluster(&mut self, cluster: usize, shape: &GroupShape, capacity: &FreeCapacity, matched: &mut u64) {
        let required = shape.topology.as_deref().filter(|topology| topology.is_required());
        let mut add = |classes: &mut dyn Iterator<Item = (&NodeClass, u64)>| {
            let classes = classes.filter(|(class, _)| shape.profiles.accept(class.profile));
            if let Some(topology) = required {
                let rows = classes.flat_map(|(class, _)| capacity.nodes(class));
                return self.add_domains(cluster, shape, topology, rows.map(|row| (row, capacity.on_node(row))));
            }
            let mut area = Area::new(cluster, shape);
            for (class, mut nodes) in classes {
                if shape.filters.is_some() && *matched < MAX_MATCHED {
                    *matched += nodes;
                    nodes = capacity.nodes(class).filter(|row| shape.admitted_by_filters(*row) > 0).count() as u64;
                }
                area.add(&shape.each, class.free(), nodes);
            }
            self.0.extend((area.members > 0).then_some(area));
        };
        match shape.each.gpu_milli {
            0 => add(&mut capacity.classes()),
            least => shape.models().for_each(|model| add(&mut capacity.of_model(Some(model), least))),
        }
    }

    fn add_domains<'c>(
        &mut self,
        cluster: usize,
        shape: &GroupShape,
        topology: &TopologyChoice,
        nodes: impl Iterator<Item = (u32, &'c FreeResources)>,
    ) {
        // Each has the members in the domains of the topology's own segments.
        type ByDomain<T> = BTreeMap<Option<u32>, T>;
        let mut domains: ByDomain<(Area, ByDomain<u64>)> = BTreeMap::new();
        for (row, free) in nodes.filter(|(row, _)| topology.admits(*row)) {
            let domain = domains.entry(topology.whole().and_then(|level| level.of(row)));
            let (area, within) = domain.or_insert_with(|| (Area::new(cluster, shape), BTreeMap::new()));
            let members = area.add(&shape.each, free, 1);
            if let Some((_, level)) = topology.segment() {
                let sum = within.entry(level.of(row)).or_default();
                *sum = sum.saturating_add(members);
            }
        }
        for (mut area, within) in domains.into_values() {
            if let Some((size, _)) = topology.segment() {
                area.members = within.values().map(|members| members / size * size).fold(0, u64::saturating_add);
            }
            self.0.extend((area.members > 0).then_some(area));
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
