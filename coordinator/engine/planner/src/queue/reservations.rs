//! The nodes that are reserved for the first waiting gang of each pool (`reserve`), and who else may use them:
//! workloads that end before the gang can start, and preemptible ones on condition that they end for it.
//!
//! Reservations are part of the planner's memory, and hold from the beginning of a plan.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{PoolName, UnixMs};

use super::PlanContext;
use super::estimates::longest_duration;
use crate::lifecycle::Phase;
use crate::placement::clusters::{TargetCluster, TargetClusters};
use crate::placement::fit::NodeFilter;
use crate::placement::free_capacity::{AVOIDED, NodeClass, ReservationId};
use crate::state::Workload;
use crate::state::planner_memory::{Reservation, Reservations};
use crate::state::reasons::Obstacle;

/// A reservation during a plan.
pub(super) struct ActiveReservation<'a> {
    pub(super) holder: &'a Workload,
    pub(super) stored: Cow<'a, Reservation>,
    /// The index of its cluster.
    pub(super) cluster: usize,
    pub(super) rows: Vec<u32>,
    /// Workloads that end by then may use the nodes. `None` if no estimate allows that.
    pub(super) backfill_until: Option<UnixMs>,
}

/// The reservations of a plan.
pub(super) struct ActiveReservations<'a> {
    /// Sorted. A reservation's ID is the index of its pool, so nodes keep their marks from plan to plan.
    pools: Vec<&'a PoolName>,
    all: BTreeMap<ReservationId, ActiveReservation<'a>>,
    /// False if none allows backfill by estimate.
    has_estimates: bool,
}

/// The reserved nodes that a workload may use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ReservationAccess {
    Only(BTreeSet<ReservationId>),
    AllBut(ReservationId),
    All,
}

impl ReservationAccess {
    pub(super) const NONE: Self = Self::Only(BTreeSet::new());

    /// Returns whether a node may be used that has this reservation, or none.
    pub(super) fn allows_node(&self, reservation: Option<ReservationId>) -> bool {
        reservation.is_none_or(|id| match self {
            _ if id == AVOIDED => false,
            Self::Only(allowed) => allowed.contains(&id),
            Self::AllBut(denied) => id != *denied,
            Self::All => true,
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
        let mut active =
            Self { pools: state.pools.all().into_keys().collect(), all: BTreeMap::new(), has_estimates: false };
        let mut marks = vec![vec![]; targets.len()];
        for (uid, stored) in remembered {
            let is_ready = |gang: &&Workload| {
                gang.phase == Phase::Queued
                    && gang.not_before <= Some(now)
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
            active
                .all
                .insert(id, ActiveReservation { holder, stored: Cow::Borrowed(stored), cluster, rows, backfill_until });
        }
        targets.values_mut().zip(marks).for_each(|(target, marks)| target.free_capacity.set_marks(&marks));
        active
    }

    pub(super) fn id_of(&self, pool: &PoolName) -> ReservationId {
        self.pools.partition_point(|other| *other < pool) as ReservationId
    }

    /// Returns the gang that has a pool's reservation.
    pub(super) fn holder_in(&self, pool: &PoolName) -> Option<&'a Workload> {
        self.all.get(&self.id_of(pool)).map(|active| active.holder)
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &'a Workload> {
        self.all.values().map(|active| active.holder)
    }

    /// Returns a workload's reservation.
    pub(super) fn of(&self, workload: &Workload) -> Option<&ActiveReservation<'a>> {
        self.all.get(&self.id_of(&workload.pool)).filter(|active| active.holder.uid == workload.uid)
    }

    /// Adds the reservation of a pool that has none.
    pub(super) fn insert(&mut self, targets: &mut TargetClusters<'_>, active: ActiveReservation<'a>) {
        let id = self.id_of(&active.holder.pool);
        self.has_estimates |= active.backfill_until.is_some();
        self.all.insert(id, active);
        self.mark(targets, id);
    }

    /// Lets only workloads that end by this time use a pool's reservation without a condition.
    pub(super) fn limit_backfill(&mut self, pool: &PoolName, until: UnixMs) {
        if let Some(active) = self.all.get_mut(&self.id_of(pool)) {
            active.backfill_until = active.backfill_until.min(Some(until));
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
        let capacity = &mut targets.at_mut(active.cluster).free_capacity;
        for row in &active.rows {
            if capacity.reserved_for(*row) == Some(id) {
                capacity.reserve_for(*row, None);
            }
        }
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

    pub(super) fn deny_any(&self, access: &ReservationAccess) -> bool {
        self.all.keys().any(|id| !access.allows_node(Some(*id)))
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
        let denied = self.all.iter().filter(|(id, _)| !access.allows_node(Some(**id)));
        denied.map(|(_, active)| active).filter(|active| active.stored.cluster == target.cluster.info.name)
    }

    /// Returns the obstacle of a cluster that has such reservations.
    pub(super) fn obstacle(&self, target: &TargetCluster<'_>, access: &ReservationAccess) -> Option<Obstacle> {
        let first = self.denied(target, access).min_by_key(|active| active.holder.order)?;
        Some(Obstacle::BehindOthers { first: first.holder.key.to_string(), until: first.backfill_until })
    }

    /// Returns the reservations that the next plan restores.
    pub(super) fn to_remember(&self) -> Reservations {
        self.all.values().map(|active| (active.holder.uid, Reservation::clone(&active.stored))).collect()
    }
}
