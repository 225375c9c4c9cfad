//! The nodes that are reserved for the first waiting gang of each pool (`reserve`), and who else may use them:
//! workloads that end before the gang can start, and preemptible ones on condition that they end for it. No workload
//! starts where it would have to end before it can finish or save. That goes for the nodes of `earmarks` too.
//!
//! Reservations are part of the planner's memory, and hold from the beginning of a plan.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use itertools::Itertools;
use protocol::ids::{PoolName, Uid, UnixMs};

use super::PlanContext;
use super::estimates::{longest_duration, time_to_progress};
use crate::lifecycle::Phase;
use crate::placement::clusters::{TargetCluster, TargetClusters};
use crate::placement::fit::NodeFilter;
use crate::placement::free_capacity::{AVOIDED, NodeClass, ReservationId};
use crate::state::Workload;
use crate::state::planner_memory::{Earmark, Reservation, Reservations};
use crate::state::reasons::Obstacle;

/// The IDs of earmarks. Those of pools are lower, and other marks higher. Each divides the classes of nodes further, so
/// only the earmarks that end first get one.
const EARMARKS: Range<ReservationId> = 1 << 14..(1 << 14) + 256;

/// A reservation during a plan.
pub(super) struct ActiveReservation<'a> {
    pub(super) holder: &'a Workload,
    pub(super) stored: Cow<'a, Reservation>,
    /// The index of its cluster.
    pub(super) cluster: usize,
    pub(super) rows: Vec<u32>,
    /// Workloads that end by then may use the nodes. `None` if no estimate allows that.
    pub(super) backfill_until: Option<UnixMs>,
    /// When the gang is expected to preempt, if that is sooner.
    pub(super) preempts_at: Option<UnixMs>,
}

impl ActiveReservation<'_> {
    /// Returns when its backfills are expected to be stopped.
    fn stops_at(&self) -> Option<UnixMs> {
        self.preempts_at.or(self.backfill_until)
    }

    fn limit_backfill(&mut self, until: UnixMs) {
        if self.stops_at().is_none_or(|at| until < at) {
            self.backfill_until = self.backfill_until.min(Some(until));
            self.preempts_at = Some(until);
        }
    }

    /// Returns true if it would stop a backfill that has saved or finished only at this time, or never.
    fn is_closed_until(&self, progress_at: Option<UnixMs>) -> bool {
        progress_at.is_none_or(|progress_at| self.stops_at().is_some_and(|at| progress_at > at))
    }
}

/// The reservations of a plan.
pub(super) struct ActiveReservations<'a> {
    /// Sorted. A reservation's ID is the index of its pool, so nodes keep their marks from plan to plan.
    pools: Vec<&'a PoolName>,
    all: BTreeMap<ReservationId, ActiveReservation<'a>>,
    /// The earmarks, as far as no reservation has their nodes.
    earmarked: BTreeMap<ReservationId, ActiveReservation<'a>>,
    /// False if none allows backfill by estimate.
    has_estimates: bool,
}

/// The reserved nodes that a workload may use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReservationAccess {
    /// The nodes of the listed pools. The nodes of earmarks are open, unless they are listed.
    Only(BTreeSet<ReservationId>),
    AllBut(BTreeSet<ReservationId>),
}

impl ReservationAccess {
    pub(super) const NONE: Self = Self::Only(BTreeSet::new());
    pub(super) const ALL: Self = Self::AllBut(BTreeSet::new());

    /// Returns true if it names a pool's reservation as allowed.
    pub(super) fn lists(&self, id: ReservationId) -> bool {
        id < EARMARKS.start && self.allows_node(Some(id))
    }

    /// Returns true if an ID is that of an earmark whose nodes may be used.
    pub(super) fn is_open_earmark(&self, id: ReservationId) -> bool {
        EARMARKS.contains(&id) && self.allows_node(Some(id))
    }

    /// Takes the closed earmarks out of an access that lists pools.
    pub(super) fn without(mut self, closed: &BTreeSet<ReservationId>) -> Self {
        if let Self::Only(listed) = &mut self {
            listed.extend(closed.range(EARMARKS));
        }
        self
    }

    /// Returns whether a node may be used that has this reservation, or none.
    pub(super) fn allows_node(&self, reservation: Option<ReservationId>) -> bool {
        reservation.is_none_or(|id| match self {
            _ if id == AVOIDED => false,
            Self::Only(listed) => listed.contains(&id) != EARMARKS.contains(&id),
            Self::AllBut(denied) => !denied.contains(&id),
        })
    }
}

impl NodeFilter for ReservationAccess {
    fn allows(&self, class: &NodeClass) -> bool {
        self.allows_node(class.reserved_for())
    }
}

impl<'a> ActiveReservations<'a> {
    /// Restores the reservations of the last plan. A gang loses its own if it is not ready any more, if its data was
    /// moved, or if one of its nodes is gone.
    pub(super) fn restore(
        targets: &mut TargetClusters<'a>,
        context: PlanContext<'a>,
        remembered: &'a Reservations,
    ) -> Self {
        let PlanContext { state, now } = context;
        let mut active = Self {
            pools: state.pools.all().into_keys().collect(),
            all: BTreeMap::new(),
            earmarked: BTreeMap::new(),
            has_estimates: false,
        };
        let mut marks = vec![vec![]; targets.len()];
        for (uid, stored) in remembered {
            let is_ready = |gang: &&Workload| {
                gang.phase == Phase::Queued
                    && gang.not_before.is_none_or(|time| time <= now)
                    && !gang.is_dependent()
                    && state.has_data(gang, &stored.cluster)
            };
            let Some(holder) = state.workload_by_uid(*uid).filter(is_ready) else { continue };
            let Some(cluster) = targets.index_of(&stored.cluster) else { continue };
            let id = active.id_of(&holder.pool);
            let open = targets.at_mut(cluster).node_rows();
            let marks = &mut marks[cluster];
            marks.resize(targets.at(cluster).nodes().len(), None);
            // The memory of a release before 0.3.0 may name a node or a pool twice.
            let row = |name| open.get(name).copied().filter(|row| marks[*row as usize].is_none());
            let rows: Option<Vec<u32>> = stored.nodes.iter().map(row).collect();
            let Some(rows) = rows.filter(|_| !active.all.contains_key(&id)) else { continue };
            rows.iter().for_each(|row| marks[*row as usize] = Some(id));
            let backfill_until = stored.start.filter(|start| *start > now);
            active.has_estimates |= backfill_until.is_some();
            active.all.insert(
                id,
                ActiveReservation {
                    holder,
                    stored: Cow::Borrowed(stored),
                    cluster,
                    rows,
                    backfill_until,
                    preempts_at: None,
                },
            );
        }
        targets.values_mut().zip(marks).for_each(|(target, marks)| target.free_capacity.set_marks(&marks));
        active
    }

    /// Marks the nodes of earmarks that have no reservation.
    pub(super) fn mark_earmarks<'e>(
        &mut self,
        targets: &mut TargetClusters<'a>,
        earmarks: impl Iterator<Item = (&'a Workload, &'e Earmark)>,
    ) {
        let first = earmarks.k_smallest_by_key(EARMARKS.len(), |(gang, earmark)| (earmark.until, gang.uid));
        for (id, (holder, earmark)) in EARMARKS.zip(first) {
            let Some(cluster) = targets.index_of(&earmark.cluster) else { continue };
            let target = targets.at_mut(cluster);
            let open = target.node_rows();
            let mut rows: Vec<u32> = earmark.nodes.iter().filter_map(|node| open.get(node).copied()).collect();
            // A node has only one mark, so its reservation also has to tell when the earmark stops backfills.
            for row in rows.iter().filter(|row| target.free_capacity.on_node(**row).all.gpu_milli > 0) {
                let covering = target.free_capacity.reserved_for(*row).and_then(|id| self.all.get_mut(&id));
                if let Some(active) = covering {
                    active.limit_backfill(earmark.until);
                }
            }
            rows.retain(|row| target.free_capacity.reserved_for(*row).is_none());
            rows.iter().for_each(|row| target.free_capacity.reserve_for(*row, Some(id)));
            let stored = Cow::Owned(Reservation { start: None, cluster: earmark.cluster.clone(), nodes: vec![] });
            let preempts_at = Some(earmark.until);
            self.earmarked
                .insert(id, ActiveReservation { holder, stored, cluster, rows, backfill_until: None, preempts_at });
        }
    }

    /// Opens the nodes of a gang's earmark for the choice of its reservation, or marks those again that got none.
    pub(super) fn open_earmark(&self, targets: &mut TargetClusters<'_>, gang: Uid, is_open: bool) {
        for (id, active) in self.earmarked.iter().filter(|(_, active)| active.holder.uid == gang) {
            let [from, to] = if is_open { [Some(*id), None] } else { [None, Some(*id)] };
            replace_marks(targets, active, from, to);
        }
    }

    /// Removes the marks of a gang's earmark.
    pub(super) fn unmark_earmark(&mut self, targets: &mut TargetClusters<'_>, gang: Uid) {
        for (id, active) in self.earmarked.extract_if(.., |_, active| active.holder.uid == gang) {
            replace_marks(targets, &active, Some(id), None);
        }
    }

    pub(super) fn id_of(&self, pool: &PoolName) -> ReservationId {
        self.pools.partition_point(|other| *other < pool) as ReservationId
    }

    pub(super) fn in_pool(&self, pool: &PoolName) -> Option<&ActiveReservation<'a>> {
        self.all.get(&self.id_of(pool))
    }

    /// Returns the gang that has a pool's reservation.
    pub(super) fn holder_in(&self, pool: &PoolName) -> Option<&'a Workload> {
        self.in_pool(pool).map(|active| active.holder)
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &'a Workload> {
        self.all.values().map(|active| active.holder)
    }

    /// Returns a workload's reservation.
    pub(super) fn of(&self, workload: &Workload) -> Option<&ActiveReservation<'a>> {
        self.in_pool(&workload.pool).filter(|active| active.holder.uid == workload.uid)
    }

    /// Adds the reservation of a pool that has none.
    pub(super) fn insert(&mut self, targets: &mut TargetClusters<'_>, active: ActiveReservation<'a>) {
        let id = self.id_of(&active.holder.pool);
        self.has_estimates |= active.backfill_until.is_some();
        self.all.insert(id, active);
        self.mark(targets, id);
    }

    /// Notes when the holder of a pool's reservation preempts. Only workloads that end by then may use its nodes without
    /// a condition.
    pub(super) fn limit_backfill(&mut self, pool: &PoolName, until: UnixMs) {
        if let Some(active) = self.all.get_mut(&self.id_of(pool)) {
            active.limit_backfill(until);
        }
    }

    /// Notes that the holder of a pool's reservation is expected sooner than at first, or at an unknown time.
    pub(super) fn expect_start(&mut self, pool: &PoolName, start: Option<UnixMs>) {
        if let Some(active) = self.all.get_mut(&self.id_of(pool)) {
            active.backfill_until = active.backfill_until.min(start);
            active.preempts_at.take_if(|at| start.is_some_and(|start| start <= *at));
        }
    }

    /// Marks the nodes of a reservation.
    pub(super) fn mark(&self, targets: &mut TargetClusters<'_>, id: ReservationId) {
        let Some(active) = self.all.get(&id) else { return };
        let capacity = &mut targets.at_mut(active.cluster).free_capacity;
        active.rows.iter().for_each(|row| capacity.reserve_for(*row, Some(id)));
    }

    /// Removes a pool's reservation, if it has one.
    pub(super) fn release(
        &mut self,
        targets: &mut TargetClusters<'_>,
        pool: &PoolName,
    ) -> Option<ActiveReservation<'a>> {
        let id = self.id_of(pool);
        let active = self.all.remove(&id)?;
        replace_marks(targets, &active, Some(id), None);
        Some(active)
    }

    /// Returns when a workload would end if it started now, if that is known and could let it use reserved nodes.
    pub(super) fn expected_end(&self, context: PlanContext<'_>, workload: &Workload) -> Option<UnixMs> {
        let duration = self.has_estimates.then(|| longest_duration(context.state, workload))??;
        Some(UnixMs(context.now.0.saturating_add(duration.value)))
    }

    /// Returns access to the nodes of a pool, and to those of the gangs that start after `end`.
    pub(super) fn access(&self, pool: Option<&PoolName>, end: Option<UnixMs>) -> ReservationAccess {
        let later = end
            .into_iter()
            .flat_map(|end| self.all.iter().filter(move |(_, active)| Some(end) <= active.backfill_until));
        ReservationAccess::Only(later.map(|(id, _)| *id).chain(pool.map(|pool| self.id_of(pool))).collect())
    }

    /// Returns the reservations and earmarks whose gangs would stop a workload before it could finish or save.
    /// `is_free` tells on whose nodes it would be no backfill.
    pub(super) fn closed_to(
        &self,
        context: PlanContext<'_>,
        workload: &Workload,
        is_free: impl Fn(ReservationId, &Workload) -> bool,
    ) -> BTreeSet<ReservationId> {
        let time = LazyCell::new(|| time_to_progress(context.state, workload));
        let is_closed = |active: &ActiveReservation<'_>| active.is_closed_until(time.map(|ms| context.now.plus(ms)));
        let all = self.all.iter().chain(&self.earmarked).filter(|(id, active)| !is_free(**id, active.holder));
        all.filter(|(_, active)| is_closed(active)).map(|(id, _)| *id).collect()
    }

    /// Returns the gang that would stop a backfill on the nodes with a mark before `progress_at`.
    pub(super) fn closer(&self, id: ReservationId, progress_at: Option<UnixMs>) -> Option<&'a Workload> {
        let active = self.all.get(&id).or_else(|| self.earmarked.get(&id))?;
        active.is_closed_until(progress_at).then_some(active.holder)
    }

    /// Returns the number of reservations and marked earmarks.
    pub(super) fn len(&self) -> usize {
        self.all.len() + self.earmarked.len()
    }

    /// Returns the next time at which a gang is expected to start.
    pub(super) fn next_start(&self, now: UnixMs) -> Option<UnixMs> {
        self.all.values().filter_map(ActiveReservation::stops_at).filter(|at| *at > now).min()
    }

    /// Returns true if `wider` allows reserved nodes that `access` does not.
    pub(super) fn widens(&self, access: &ReservationAccess, wider: &ReservationAccess) -> bool {
        let mut all = self.all.keys().chain(self.earmarked.keys());
        all.any(|id| !access.allows_node(Some(*id)) && wider.allows_node(Some(*id)))
    }

    /// Returns the reservations and earmarks of the gangs that meet a condition.
    pub(super) fn ids_of(&self, condition: impl Fn(&Workload) -> bool) -> BTreeSet<ReservationId> {
        self.all
            .iter()
            .chain(&self.earmarked)
            .filter(|(_, active)| condition(active.holder))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns the holder of a node's reservation, unless `access` allows that.
    pub(super) fn holder_against(&self, id: Option<ReservationId>, access: &ReservationAccess) -> Option<&'a Workload> {
        self.all.get(&id?).filter(|_| !access.allows_node(id)).map(|active| active.holder)
    }

    /// Returns the reservations in a cluster that a workload may not use.
    pub(super) fn denied(
        &self,
        target: &TargetCluster<'_>,
        access: &ReservationAccess,
    ) -> impl Iterator<Item = &ActiveReservation<'a>> {
        let denied = self.all.iter().chain(&self.earmarked).filter(|(id, _)| !access.allows_node(Some(**id)));
        denied.map(|(_, active)| active).filter(|active| active.stored.cluster == target.cluster.info.name)
    }

    /// Returns the obstacle of a cluster that has such reservations.
    pub(super) fn obstacle(&self, target: &TargetCluster<'_>, access: &ReservationAccess) -> Option<Obstacle> {
        let first = self.denied(target, access).min_by_key(|active| active.holder.order)?;
        Some(Obstacle::BehindOthers { first: first.holder.key.to_string(), until: first.stops_at() })
    }

    /// Returns the reservations that the next plan restores.
    pub(super) fn to_remember(&self) -> Reservations {
        self.all.values().map(|active| (active.holder.uid, Reservation::clone(&active.stored))).collect()
    }
}

fn replace_marks(
    targets: &mut TargetClusters<'_>,
    active: &ActiveReservation<'_>,
    from: Option<ReservationId>,
    to: Option<ReservationId>,
) {
    let capacity = &mut targets.at_mut(active.cluster).free_capacity;
    for row in &active.rows {
        if capacity.reserved_for(*row) == from {
            capacity.reserve_for(*row, to);
        }
    }
}
