//! An upper bound on the gangs that fit into some view of the fleet's capacity. It is worked out once for a family of
//! classes, and then rejects a gang in a few comparisons. Only the gang's main group counts, and pod
//! rules are ignored. A gang that requires a network domain has a bound for each.

mod kept;

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::resources::Resources;
use protocol::workload::Spread;

pub(super) use self::kept::KeptRoom;
use super::fleet_usage::is_usable;
use super::survey::Survey;
use crate::placement::clusters::{ModelOrder, TargetClusters};
use crate::placement::fit::GroupShape;
use crate::placement::free_capacity::{FreeCapacity, NodeClass, ReservationId};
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
#[derive(Debug, Clone, PartialEq, Eq)]
struct Area {
    cluster: usize,
    spread: Spread,
    /// How many members they hold if these need no cpu or memory.
    members: u64,
    /// The most that is free on any of them, and the sum.
    largest: Resources,
    total: Resources,
    nodes: Vec<EqualNodes>,
    has_reserved_nodes: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct EqualNodes {
    /// On each of them.
    free: FreeResources,
    reserved_for: Option<ReservationId>,
    count: u64,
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
            has_reserved_nodes: false,
        }
    }

    /// Adds nodes with this free on each. Returns the members that they hold.
    fn add(&mut self, each: &Resources, free: &FreeResources, reserved_for: Option<ReservationId>, nodes: u64) -> u64 {
        let members = self.spread.most(free.members(each)).saturating_mul(nodes);
        if members > 0 {
            self.members = self.members.saturating_add(members);
            self.largest += free.all.saturating_sub(&self.largest);
            self.has_reserved_nodes |= reserved_for.is_some();
            self.total += free.all.times(nodes);
            match self.nodes.last_mut() {
                Some(last) if last.free == *free && last.reserved_for == reserved_for => last.count += nodes,
                _ => self.nodes.push(EqualNodes { free: free.clone(), reserved_for, count: nodes }),
            }
        }
        members
    }

    fn may_hold(&self, each: &Resources, count: u64, is_closed: &impl Fn(ReservationId) -> bool) -> bool {
        let mut found = 0u64;
        let suffices = |nodes: &EqualNodes| {
            let members = self.spread.most(nodes.free.members(each));
            if members > 0 && !nodes.reserved_for.is_some_and(is_closed) {
                found = found.saturating_add(members.saturating_mul(nodes.count));
            }
            found >= count
        };
        count <= self.members
            && each.fits_in(&self.largest)
            && each.times(count).fits_in(&self.total)
            && self.nodes.iter().rev().any(suffices)
    }
}

/// The room for one family in one view, in the order of the clusters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Room(Vec<Arc<Area>>);

impl Room {
    /// Returns the indices of the clusters that may hold a gang. One may be repeated.
    pub(super) fn clusters(&self, class: &EquivalenceClass) -> impl Iterator<Item = usize> + use<'_> {
        let (each, count) = class.main;
        self.0.iter().filter(move |area| area.may_hold(&each, count.into(), &|_| false)).map(|area| area.cluster)
    }

    pub(super) fn may_hold(&self, class: &EquivalenceClass) -> bool {
        self.clusters(class).next().is_some()
    }

    /// Returns false if this many members don't fit without the nodes of the closed reservations.
    pub(super) fn may_hold_members(
        &self,
        each: &Resources,
        count: u32,
        is_closed: impl Fn(ReservationId) -> bool,
    ) -> bool {
        self.0.iter().any(|area| area.may_hold(each, count.into(), &is_closed))
    }

    pub(super) fn has_reserved_nodes(&self) -> bool {
        self.0.iter().any(|area| area.has_reserved_nodes)
    }

    /// Returns the room without the nodes of the closed reservations.
    pub(super) fn without(&self, mut is_closed: impl FnMut(ReservationId) -> bool) -> Self {
        let mut open = self.clone();
        for area in open.0.iter_mut().filter(|area| area.has_reserved_nodes) {
            Arc::make_mut(area).nodes.retain(|nodes| !nodes.reserved_for.is_some_and(&mut is_closed));
        }
        open
    }

    /// Returns the size of the largest group that may fit.
    pub(super) fn most_members(&self) -> u64 {
        self.0.iter().map(|area| area.members).max().unwrap_or(0)
    }

    fn distinct_nodes(&self) -> u64 {
        self.0.iter().map(|area| area.nodes.len() as u64).sum()
    }

    fn add_cluster(&mut self, cluster: usize, shape: &GroupShape, capacity: &FreeCapacity, matched: &mut u64) {
        let required = shape.topology.as_deref().filter(|topology| topology.is_required());
        let mut add = |classes: &mut dyn Iterator<Item = (&NodeClass, u64)>| {
            let classes = classes.filter(|(class, _)| shape.profiles.accept(class.profile));
            if let Some(topology) = required {
                let rows = classes.flat_map(|(class, _)| capacity.nodes(class));
                return self.add_domains(cluster, shape, topology, capacity, rows);
            }
            let mut area = Area::new(cluster, shape);
            for (class, mut nodes) in classes {
                if shape.filters.is_some() && *matched < MAX_MATCHED {
                    *matched += nodes;
                    nodes = capacity.nodes(class).filter(|row| shape.admitted_by_filters(*row) > 0).count() as u64;
                }
                area.add(&shape.each, class.free(), class.reserved_for(), nodes);
            }
            self.0.extend((area.members > 0).then(|| Arc::new(area)));
        };
        match shape.each.gpu_milli {
            0 => add(&mut capacity.classes()),
            least => shape.models().for_each(|model| add(&mut capacity.of_model(Some(model), least))),
        }
    }

    fn add_domains(
        &mut self,
        cluster: usize,
        shape: &GroupShape,
        topology: &TopologyChoice,
        capacity: &FreeCapacity,
        rows: impl Iterator<Item = u32>,
    ) {
        // Each has the members in the domains of the topology's own segments.
        type ByDomain<T> = BTreeMap<Option<u32>, T>;
        let mut domains: ByDomain<(Area, ByDomain<u64>)> = BTreeMap::new();
        for row in rows.filter(|row| topology.admits(*row)) {
            let domain = domains.entry(topology.whole().and_then(|level| level.of(row)));
            let (area, within) = domain.or_insert_with(|| (Area::new(cluster, shape), BTreeMap::new()));
            let members = area.add(&shape.each, capacity.on_node(row), capacity.reserved_for(row), 1);
            if let Some((_, level)) = topology.segment() {
                let sum = within.entry(level.of(row)).or_default();
                *sum = sum.saturating_add(members);
            }
        }
        for (mut area, within) in domains.into_values() {
            if let Some((size, _)) = topology.segment() {
                area.members = within.values().map(|members| members / size * size).fold(0, u64::saturating_add);
            }
            self.0.extend((area.members > 0).then(|| Arc::new(area)));
        }
    }
}

struct FamilyRooms {
    /// The indices of the clusters that it permits, each with the shape of a member there.
    shapes: Vec<(usize, GroupShape)>,
    /// By view, each with the version of the capacity from which it was made.
    rooms: [Option<(usize, Room)>; 4],
}

#[derive(Default)]
struct Families(BTreeMap<*const Family, FamilyRooms>);

impl Families {
    fn get_or_add(
        &mut self,
        state: &State,
        targets: &TargetClusters<'_>,
        class: &EquivalenceClass,
        position: QueueKey,
    ) -> &mut FamilyRooms {
        self.0.entry(Arc::as_ptr(&class.family)).or_insert_with(|| FamilyRooms {
            shapes: shapes(state, targets, class, position).unwrap_or_default(),
            rooms: Default::default(),
        })
    }
}

/// The rooms of all families during a plan.
pub(crate) struct Rooms<'a> {
    state: &'a State,
    families: Families,
    matched: u64,
    /// The number of nodes in all rooms that were made. Equal nodes count once.
    pub(super) visited_nodes: u64,
}

impl<'a> Rooms<'a> {
    pub(crate) fn new(state: &'a State) -> Self {
        Self { state, families: Families::default(), matched: 0, visited_nodes: 0 }
    }

    /// Returns the last bound on free capacity, if there is one. It still holds, because that only shrinks.
    pub(super) fn last_free(&self, class: &EquivalenceClass) -> Option<&Room> {
        self.last_free_with_version(class).map(|(_, room)| room)
    }

    pub(super) fn last_free_with_version(&self, class: &EquivalenceClass) -> Option<(usize, &Room)> {
        let (version, room) = self.families.0.get(&Arc::as_ptr(&class.family))?.rooms[View::Free.index()].as_ref()?;
        Some((*version, room))
    }

    /// Drops the bounds on free capacity, because a dropped claim may have added to it.
    pub(super) fn forget_free(&mut self) {
        self.families.0.values_mut().for_each(|family| family.rooms[View::Free.index()] = None);
    }

    /// Returns the room for the queued workload of this class and position. It is made anew for each `version`.
    pub(super) fn of(
        &mut self,
        (class, position): (&EquivalenceClass, QueueKey),
        targets: &mut TargetClusters<'_>,
        view: View<'_, '_>,
        version: usize,
    ) -> &Room {
        let FamilyRooms { shapes, rooms } = self.families.get_or_add(self.state, targets, class, position);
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
            self.visited_nodes += room.distinct_nodes();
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
