//! Reservations of nodes for waiting gangs, as in EASY backfill (Lifka, "The ANL/IBM SP Scheduling
//! System", JSSPP 1995), here for many clusters and pools.
//!
//! The first gang of each pool that fits its quota and finds too little free capacity gets the
//! nodes where running attempts make room for it earliest (`earliest_start`). Other workloads may
//! use them only if they end before the gang can start, or if they can be preempted for it
//! (`backfill`).
//!
//! This bounds the wait. A backfill rests on an estimate, which may be wrong. So nobody is
//! backfilled by estimate after the time at which the gang was first expected to start, or if that
//! time is unknown. From then on the reservation moves only to nodes with fewer attempts to wait
//! for: their number falls with every end and never grows. Reservations are part of the planner's
//! memory, and hold from the beginning of a plan. Once a gang has started, the next one of its pool
//! gets its own.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use protocol::ids::{ClusterName, PoolName, Uid, UnixMs, WorkloadKey};
use protocol::workload::GroupNeed;

use super::backfill::ledger_without_backfills;
use super::earliest_start::{EarliestStart, ExpectedEnds, earliest_start, earliest_start_on_reserved};
use super::estimates::longest_duration;
use super::request::PlacementRequest;
use super::{PlanContext, SchedulingPass};
use crate::lifecycle::Phase;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::evaluation::{FeasibleCluster, InfeasibleCluster};
use crate::placement::fit::NodeFilter;
use crate::placement::free_capacity::{AVOIDED, NodeClass, ReservationId};
use crate::placement::placer::Placer;
use crate::placement::price::affordable_gangs;
use crate::quota::admission::{AdmissionRequest, Ledger, ReservedQuota};
use crate::state::planner_memory::{Reservation, Reservations};
use crate::state::reasons::{Obstacle, QuotaBound, ReservationHolder, Reserved, Shortfall, WaitCause};
use crate::state::usage::needs;
use crate::state::{QueueKey, State, Workload};

/// The most reservations that a plan restores and makes. Gangs that start as soon as ending attempts
/// are gone get theirs in any case.
const MAX_RESERVATIONS: usize = 32;
/// The most attempts whose ends a plan looks at, for restored and for new reservations each. It may
/// exceed this by one cluster. A thousand attempts take about a millisecond.
const MAX_ENDS: usize = 20_000;

/// A reservation during a plan.
#[derive(Debug)]
struct ActiveReservation {
    key: WorkloadKey,
    uid: Uid,
    /// Workloads that end by then may use the nodes. `None` if no estimate allows that.
    backfill_until: Option<UnixMs>,
    /// `None` once the gang is placed, or has lost its reservation.
    reservation: Option<Reservation>,
    /// Whether the gang waits only for attempts that are ending, or that end for it: then no
    /// preemptible workload may use its nodes on condition any more.
    is_due: bool,
}

/// The reservations of a plan. The index of one is its [`ReservationId`].
#[derive(Default)]
pub(super) struct ActiveReservations<'a> {
    all: Vec<ActiveReservation>,
    /// Pools that have a reservation, or had one in this plan.
    pools: BTreeSet<PoolName>,
    /// How many attempts have been looked at.
    looked_at: usize,
    ends: ExpectedEnds<'a>,
    /// Gangs whose victims have just ended. The frame may still show that capacity as used.
    awaiting_frame: BTreeSet<&'a WorkloadKey>,
}

/// The reserved nodes that a workload may use.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ReservationAccess {
    reservations: BTreeSet<ReservationId>,
    /// The earliest start of a gang whose nodes it may use because it ends in time.
    pub(super) until: Option<UnixMs>,
}

impl ReservationAccess {
    /// Returns whether a node may be used that has this reservation, or none.
    pub(super) fn allows_node(&self, reservation: Option<ReservationId>) -> bool {
        reservation.is_none_or(|id| self.reservations.contains(&id))
    }

    /// Returns whether this allows more reservations than `other`.
    pub(super) fn is_wider_than(&self, other: &ReservationAccess) -> bool {
        self.reservations.len() > other.reservations.len()
    }
}

impl NodeFilter for ReservationAccess {
    fn allows(&self, class: &NodeClass) -> bool {
        self.allows_node(class.reserved_for())
    }
}

/// Reserves nodes on which capacity is being freed for a gang: it can start there now.
pub(super) fn reservation_for_now(target: &TargetCluster<'_>, rows: &BTreeSet<u32>, now: UnixMs) -> Reservation {
    let nodes = rows.iter().filter_map(|row| Some(target.node(*row)?.name.clone())).collect();
    Reservation { start: Some(now), cluster: target.cluster.info.name.clone(), nodes }
}

/// Returns the rows of those reserved nodes that accept members now.
fn rows(reservation: &Reservation, target: &mut TargetCluster<'_>) -> Vec<u32> {
    let rows = target.node_rows();
    reservation.nodes.iter().filter_map(|name| rows.get(name).copied()).collect()
}

/// The needs of a gang that gets a reservation.
struct ReservationRequest<'r> {
    workload: &'r Workload,
    gang: &'r [GroupNeed],
    /// The clusters without enough free capacity; it could run later in those with
    /// `may_fit_later`. `None` if its quota is lent to others: then it may only keep its
    /// reservation until its start.
    infeasible: Option<&'r [InfeasibleCluster]>,
    /// The cluster in which it must run.
    companion: Option<&'r ClusterName>,
}

impl<'a> SchedulingPass<'a> {
    /// Reserves nodes for a gang that finds too little free capacity, and as much of its pool's
    /// quota.
    pub(super) fn reserve(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
        infeasible: Option<&[InfeasibleCluster]>,
    ) -> Option<Box<Reserved>> {
        let workload = request.workload;
        let companion = request.companion.as_ref().map(|(_, cluster)| cluster);
        let wanted = ReservationRequest { workload, gang, infeasible, companion };
        let before = self.memory.reservations.get(&workload.uid);
        let (reserved, until) = self.reservations.reserve(&mut self.placer, self.context, before, &wanted)?;
        let holder = workload.as_holder();
        // Its nodes may be due already, but not its quota: workloads that use that elsewhere are preempted
        // as soon as the gang can start. Once its victims have ended, that would be at once.
        let is_due = self.reservations.awaits_frame(workload);
        let quota = ReservedQuota { gang: needs(gang), holder, backfill_until: until, is_due };
        self.ledger.reserve(&workload.pool, quota);
        Some(Box::new(reserved))
    }
}

impl<'a> ActiveReservations<'a> {
    /// Restores the reservations of the last plan, before the first step: capacity that was freed
    /// for a gang must not go to whichever workload comes first, least of all to those that were
    /// preempted for it.
    ///
    /// A gang loses its reservation while it backs off after a failure, if a workload that was submitted
    /// later is ahead of it now, if its data was moved, if its nodes are gone or taken, or if its pool's
    /// quota would not hold it. Quota that others have borrowed does not count until the gang's expected
    /// start.
    pub(super) fn restore(
        placer: &mut Placer<'a>,
        context: PlanContext<'a>,
        ledger: &Ledger,
        remembered: &Reservations,
    ) -> Self {
        let PlanContext { state, now } = context;
        let mut active = Self::default();
        if !remembered.is_empty() {
            active.awaiting_frame = state.recent_preemptors(now);
        }
        for (uid, reservation) in remembered {
            let workload = state.by_uid.get(uid).and_then(|key| state.workload(key));
            let waits = |w: &&Workload| w.phase == Phase::Queued && w.not_before.is_none_or(|until| until <= now);
            let Some(workload) = workload.filter(waits) else { continue };
            let first = state.indices.usage.get(&workload.pool).and_then(|usage| usage.queue.keys().next());
            let is_outranked = first.is_some_and(|first| first.outranks(&QueueKey::of(workload)));
            // Required data may have moved since.
            let has_data = state.has_data(workload, &reservation.cluster);
            let is_over_quota = shortfall_without_backfills(state, ledger, workload)
                .is_some_and(|shortfall| reservation.is_late(now) || !is_lent(&shortfall));
            if is_outranked || !has_data || is_over_quota {
                continue;
            }
            let Some(target) = placer.targets.get_mut(&reservation.cluster) else { continue };
            let rows = rows(reservation, target);
            let is_taken = rows.iter().any(|row| target.free_capacity.reserved_for(*row).is_some());
            if is_taken || rows.len() < reservation.nodes.len() || active.all.len() >= MAX_RESERVATIONS {
                continue;
            }
            let id = active.all.len() as ReservationId;
            rows.iter().for_each(|row| target.free_capacity.reserve_for(*row, Some(id)));
            active.looked_at += live_attempts(state, &reservation.cluster);
            let start = if active.looked_at > MAX_ENDS {
                None
            } else {
                start_on_reserved(target, &mut active.ends, context, workload, &workload.spec.gang(), &rows, id)
            };
            active.pools.insert(workload.pool.clone());
            active.all.push(ActiveReservation {
                key: workload.key.clone(),
                uid: *uid,
                backfill_until: reservation.start.filter(|start| *start > now),
                reservation: Some(reservation.clone()),
                is_due: start.is_some_and(|start| start.waits_for == 0) || active.awaits_frame(workload),
            });
        }
        active.looked_at = 0;
        active
    }

    /// Returns the index of a workload's reservation, if it has one.
    pub(super) fn index_of(&self, uid: Uid) -> Option<usize> {
        self.all.iter().position(|active| active.uid == uid && active.reservation.is_some())
    }

    /// Returns whether a workload has a reservation.
    pub(super) fn has(&self, uid: Uid) -> bool {
        self.index_of(uid).is_some()
    }

    /// Returns whether the victims of a gang have just ended.
    pub(super) fn awaits_frame(&self, gang: &Workload) -> bool {
        self.awaiting_frame.contains(&gang.key)
    }

    /// Returns whether a gang has a reservation, and waits only for attempts that are ending.
    pub(super) fn is_due(&self, gang: &WorkloadKey) -> bool {
        self.all.iter().any(|active| active.key == *gang && active.reservation.is_some() && active.is_due)
    }

    /// Returns the queue keys of a pool's workloads that have a reservation.
    pub(super) fn queued<'s>(&'s self, state: &'s State, pool: &'s PoolName) -> impl Iterator<Item = QueueKey> + 's {
        let keys = self.all.iter().filter(|active| active.reservation.is_some()).map(|active| &active.key);
        let is_queued = |w: &&Workload| w.phase == Phase::Queued && w.pool == *pool;
        keys.filter_map(|key| state.workload(key)).filter(is_queued).map(QueueKey::of)
    }

    /// Releases a workload's reservation, if it has one.
    pub(super) fn release_of(&mut self, placer: &mut Placer<'_>, uid: Uid) {
        if let Some(index) = self.index_of(uid) {
            self.release(placer, index);
        }
    }

    fn release(&mut self, placer: &mut Placer<'_>, index: usize) {
        let Some(reservation) = self.all.get_mut(index).and_then(|active| active.reservation.take()) else { return };
        let Some(target) = placer.targets.get_mut(&reservation.cluster) else { return };
        for row in rows(&reservation, target) {
            if target.free_capacity.reserved_for(row) == Some(index as ReservationId) {
                target.free_capacity.reserve_for(row, None);
            }
        }
    }

    /// Returns when a workload would end if it started now, if that is known and could let it use
    /// reserved nodes.
    pub(super) fn expected_end(&self, context: PlanContext<'_>, workload: &Workload) -> Option<UnixMs> {
        if self.all.iter().all(|active| active.backfill_until.is_none()) {
            return None;
        }
        let duration = longest_duration(context.state, workload)?;
        Some(UnixMs(context.now.0.saturating_add(duration.value)))
    }

    /// Returns the reserved nodes that a workload with this expected end may use: its own, and
    /// those of gangs that start later.
    pub(super) fn access(&self, uid: Uid, end: Option<UnixMs>) -> ReservationAccess {
        let ends_in_time =
            |active: &ActiveReservation| end.zip(active.backfill_until).is_some_and(|(end, until)| end <= until);
        let all = || (0..).zip(&self.all);
        let allowed = all().filter(|(_, active)| active.uid == uid || ends_in_time(active)).map(|(id, _)| id).collect();
        let starts = all().filter(|(_, active)| ends_in_time(active)).filter_map(|(_, active)| active.backfill_until);
        ReservationAccess { reservations: allowed, until: starts.min() }
    }

    /// Returns the reserved nodes that a preemptible workload may use: those, and all of gangs that
    /// can't start yet.
    pub(super) fn backfill_access(&self, access: &ReservationAccess) -> ReservationAccess {
        let all = (0..).zip(&self.all);
        let open = all.filter(|(_, active)| active.reservation.is_some() && !active.is_due).map(|(id, _)| id);
        ReservationAccess {
            reservations: open.chain(access.reservations.iter().copied()).collect(),
            until: access.until,
        }
    }

    /// Returns the gangs whose reserved nodes a placement uses on condition that it is preempted
    /// for them.
    pub(super) fn preempted_for(
        &self,
        placer: &Placer<'_>,
        feasible: &FeasibleCluster,
        access: &ReservationAccess,
    ) -> Vec<ReservationHolder> {
        let Some(target) = placer.targets.get(&feasible.cluster) else { return vec![] };
        let rows = feasible.assignments.iter().flat_map(|assignment| assignment.nodes.keys());
        let used: BTreeSet<ReservationId> = rows.filter_map(|row| target.free_capacity.reserved_for(*row)).collect();
        let on_condition = used.iter().filter(|id| !access.reservations.contains(id));
        let holders = on_condition.filter_map(|id| self.all.get(usize::from(*id)));
        holders.map(|active| ReservationHolder { workload: active.key.clone(), uid: active.uid }).collect()
    }

    /// Reserves nodes for a gang that starts there as soon as ending attempts are gone.
    pub(super) fn hold(&mut self, placer: &mut Placer<'_>, workload: &Workload, reservation: Reservation) {
        let index = self.index_of(workload.uid);
        if let Some(index) = index {
            self.release(placer, index);
        }
        let Some(target) = placer.targets.get_mut(&reservation.cluster) else { return };
        let rows = rows(&reservation, target);
        let active = ActiveReservation {
            key: workload.key.clone(),
            uid: workload.uid,
            backfill_until: None,
            reservation: Some(reservation),
            is_due: true,
        };
        self.insert(target, workload, index, &rows, active);
    }

    /// Inserts a reservation of these rows, in place of the workload's earlier one if it had any.
    fn insert(
        &mut self,
        target: &mut TargetCluster<'_>,
        workload: &Workload,
        index: Option<usize>,
        rows: &[u32],
        active: ActiveReservation,
    ) {
        let id = index.unwrap_or(self.all.len());
        rows.iter().for_each(|row| target.free_capacity.reserve_for(*row, Some(id as ReservationId)));
        self.pools.insert(workload.pool.clone());
        match index {
            Some(index) => self.all[index] = active,
            None => self.all.push(active),
        }
    }

    /// Returns the obstacle of a cluster with reserved nodes that a workload may not use, if it has
    /// any.
    pub(super) fn obstacle(&self, target: &TargetCluster<'_>, access: &ReservationAccess) -> Option<Obstacle> {
        let first = self.all.get(usize::from(*denied(target, access).first()?))?;
        Some(Obstacle::BehindOthers { first: first.key.to_string(), until: first.backfill_until })
    }

    /// Returns the cause of a wait in which these clusters have reserved nodes that a workload may
    /// not use.
    pub(super) fn holders_ahead<'r>(
        &self,
        targets: impl Iterator<Item = &'r TargetCluster<'r>>,
        access: &ReservationAccess,
    ) -> WaitCause {
        let all: BTreeSet<ReservationId> = targets.flat_map(|target| denied(target, access)).collect();
        let first = all.first().and_then(|id| self.all.get(usize::from(*id)));
        match first {
            Some(first) => WaitCause::BehindOthers { ahead: all.len() as u64, first: first.key.to_string() },
            None => WaitCause::NoRoom,
        }
    }

    /// Reserves nodes for a gang if no other of its pool has a reservation, and it can start once
    /// attempts have ended. Returns the time by which backfilled workloads on these nodes must end.
    fn reserve(
        &mut self,
        placer: &mut Placer<'a>,
        context: PlanContext<'_>,
        before: Option<&Reservation>,
        wanted: &ReservationRequest<'_>,
    ) -> Option<(Reserved, Option<UnixMs>)> {
        let (workload, now) = (wanted.workload, context.now);
        let index = self.index_of(workload.uid);
        if index.is_none() && (self.all.len() >= MAX_RESERVATIONS || self.pools.contains(&workload.pool)) {
            return None;
        }
        if let Some(index) = index {
            self.release(placer, index);
        }
        let id = index.unwrap_or(self.all.len()) as ReservationId;
        let kept = before
            .filter(|reservation| is_still_possible(context.state, reservation, wanted))
            .and_then(|reservation| start_on(placer, &mut self.ends, context, reservation, wanted, id));
        let is_late = before.is_none_or(|reservation| reservation.is_late(now));
        let new = match wanted.infeasible {
            Some(infeasible) => self.earliest_start(placer, context, wanted, infeasible),
            None if is_late => return None,
            None => None,
        };
        let (cluster, start) = match (kept, new) {
            // By a late frame the gang seems to wait for other attempts on its nodes.
            (Some((cluster, kept)), _) if kept.waits_for > 0 && self.awaits_frame(workload) => {
                (cluster, EarliestStart::with_next_frame(kept.rows, now))
            }
            (Some(kept), Some(new)) => {
                let moves = match is_late {
                    true => new.1.waits_for < kept.1.waits_for,
                    false => new.1.rank() < kept.1.rank(),
                };
                if moves { new } else { kept }
            }
            (kept, new) => kept.or(new)?,
        };
        let target = placer.targets.get_mut(&cluster)?;
        let first_start = before.map_or(start.at, |reservation| reservation.start);
        let nodes = start.rows.iter().filter_map(|row| Some(target.node(*row)?.name.clone())).collect();
        let backfill_until = first_start.zip(start.at).map(|(first, at)| first.min(at)).filter(|until| *until > now);
        let active = ActiveReservation {
            key: workload.key.clone(),
            uid: workload.uid,
            backfill_until,
            reservation: Some(Reservation { start: first_start, cluster: cluster.clone(), nodes }),
            is_due: start.waits_for == 0,
        };
        self.insert(target, workload, index, &start.rows, active);
        let nodes = u32::try_from(start.rows.len()).unwrap_or(u32::MAX);
        Some((Reserved { cluster, nodes, at: start.at, last: start.last }, backfill_until))
    }

    /// Returns the cluster where a gang can start earliest.
    fn earliest_start(
        &mut self,
        placer: &mut Placer<'a>,
        context: PlanContext<'_>,
        wanted: &ReservationRequest<'_>,
        infeasible: &[InfeasibleCluster],
    ) -> Option<(ClusterName, EarliestStart)> {
        let mut possible: Vec<&InfeasibleCluster> = infeasible.iter().filter(|c| c.may_fit_later).collect();
        // The clusters where least is missing come first: a plan has no time to look at all of a
        // large fleet.
        possible.sort_by_key(|cluster| match &cluster.obstacle {
            Obstacle::NoRoom { needs, fits, .. } => needs.saturating_sub(*fits),
            _ => 0,
        });
        let mut best: Option<(ClusterName, EarliestStart)> = None;
        for InfeasibleCluster { cluster, .. } in possible {
            let live = live_attempts(context.state, cluster);
            if self.looked_at > 0 && self.looked_at + live > MAX_ENDS {
                break;
            }
            self.looked_at += live;
            let Some(target) = placer.targets.get_mut(cluster) else { continue };
            for gang in affordable_gangs(target, &wanted.workload.spec, wanted.gang) {
                let shapes = target.shapes(&gang, ModelOrder::InOrder, Some(wanted.workload));
                let start = earliest_start(target, &mut self.ends, &shapes, context, wanted.workload.uid);
                let Some(start) = start else { continue };
                if best.as_ref().is_none_or(|(_, earliest)| start.rank() < earliest.rank()) {
                    best = Some((cluster.clone(), start));
                }
            }
        }
        best
    }

    /// Returns the reservations that the next plan restores.
    pub(super) fn to_remember(&self) -> Reservations {
        let reserved = self.all.iter().filter_map(|active| Some((active.uid, active.reservation.clone()?)));
        reserved.collect::<BTreeMap<_, _>>()
    }
}

/// Returns whether a gang exceeds its pool's entitlement only because of what others have borrowed
/// of it. It keeps its nodes until its expected start then. If the whole entitlement would not hold
/// the gang, it does not: the borrowers may need these very nodes, and both would wait forever.
pub(super) fn is_lent(shortfall: &Shortfall) -> bool {
    shortfall.bound == QuotaBound::Entitlement && shortfall.needs <= shortfall.most
}

/// Returns by how much a gang exceeds its pool's quota once workloads that were backfilled for it
/// are gone, if it does.
fn shortfall_without_backfills(state: &State, ledger: &Ledger, workload: &Workload) -> Option<Shortfall> {
    let (pools, pool) = (&state.pools, &workload.pool);
    let admission =
        AdmissionRequest { preemptible: workload.spec.preemptible, end: None, may_use_reserved_quota: false };
    let gang = needs(&workload.spec.gang());
    ledger.shortfall(pools, pool, &gang, admission)?;
    ledger_without_backfills(state, ledger, workload).shortfall(pools, pool, &gang, admission)
}

fn live_attempts(state: &State, cluster: &ClusterName) -> usize {
    state.indices.live.get(cluster).map_or(0, OrdMap::len)
}

/// Returns whether a gang may still use its reservation. It may have to run elsewhere by now: with
/// its companion, where its data is, or away from where it failed.
fn is_still_possible(state: &State, reservation: &Reservation, wanted: &ReservationRequest<'_>) -> bool {
    let is_avoided = |cluster: &InfeasibleCluster| {
        cluster.cluster == reservation.cluster && matches!(cluster.obstacle, Obstacle::Avoided(_))
    };
    wanted.companion.is_none_or(|cluster| reservation.cluster == *cluster)
        && state.has_data(wanted.workload, &reservation.cluster)
        && !wanted.infeasible.into_iter().flatten().any(is_avoided)
}

/// Returns the earliest start of a gang on the nodes of its earlier reservation, if it still fits
/// there. The nodes are not reserved afterwards.
fn start_on<'a>(
    placer: &mut Placer<'a>,
    ends: &mut ExpectedEnds<'a>,
    context: PlanContext<'_>,
    reservation: &Reservation,
    wanted: &ReservationRequest<'_>,
    id: ReservationId,
) -> Option<(ClusterName, EarliestStart)> {
    let target = placer.targets.get_mut(&reservation.cluster)?;
    let rows = rows(reservation, target);
    if rows.iter().any(|row| target.free_capacity.reserved_for(*row).is_some()) {
        return None;
    }
    rows.iter().for_each(|row| target.free_capacity.reserve_for(*row, Some(id)));
    let start = start_on_reserved(target, ends, context, wanted.workload, wanted.gang, &rows, id);
    rows.iter().for_each(|row| target.free_capacity.reserve_for(*row, None));
    start.map(|start| (reservation.cluster.clone(), start))
}

/// Returns the earliest start of a gang on nodes that are reserved for it, with models that it can
/// pay for.
///
/// If something ended there and no capacity frame shows that yet, the gang can start now: the next
/// frame will tell. Its nodes stay reserved until then.
fn start_on_reserved<'a>(
    target: &mut TargetCluster<'a>,
    ends: &mut ExpectedEnds<'a>,
    context: PlanContext<'_>,
    workload: &Workload,
    gang: &[GroupNeed],
    rows: &[u32],
    id: ReservationId,
) -> Option<EarliestStart> {
    let start = affordable_gangs(target, &workload.spec, gang).into_iter().find_map(|gang| {
        let shapes = target.shapes(&gang, ModelOrder::InOrder, Some(workload));
        earliest_start_on_reserved(target, ends, &shapes, context, workload.uid, rows, id)
    });
    start.or_else(|| {
        let is_reserved = |name: &_| rows.iter().any(|row| target.node(*row).is_some_and(|node| node.name == *name));
        let settles = context.state.may_free_capacity_on(&target.cluster.info.name, context.now, is_reserved);
        settles.then(|| EarliestStart::with_next_frame(rows.to_vec(), context.now))
    })
}

/// Returns the reservations in a cluster that a workload may not use.
fn denied(target: &TargetCluster<'_>, access: &ReservationAccess) -> BTreeSet<ReservationId> {
    let reserved = target.free_capacity.classes().filter_map(|(class, _)| class.reserved_for());
    reserved.filter(|id| *id != AVOIDED && !access.reservations.contains(id)).collect()
}
