//! Reserves nodes and quota for the first waiting gang of a pool, as in EASY backfill (Lifka, "The ANL/IBM SP
//! Scheduling System", JSSPP 1995), here for many clusters and pools. It gets the nodes where running attempts make
//! room for it earliest (`earliest_start`).
//!
//! This bounds the wait. A backfill rests on an estimate, which may be wrong. So nobody is backfilled by estimate
//! after the time at which the gang was first expected to start, or if that time is unknown. From then on the
//! reservation moves only to nodes with fewer attempts to wait for: their number falls with every end and never grows.

use std::borrow::Cow;

use itertools::Itertools;
use protocol::resources::Resources;
use protocol::workload::GroupNeed;

use super::cycle::Cycle;
use super::earliest_start::{EarliestStart, earliest_start, earliest_start_on_reserved};
use super::order::Queued;
use super::request::PlacementRequest;
use super::reservations::ActiveReservation;
use super::room::View;
use super::search::{Search, Surveys};
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::price::affordable_gangs;
use crate::state::Workload;
use crate::state::planner_memory::Reservation;

pub(super) struct Reserver<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
    pub(super) surveys: &'p mut Surveys<'a>,
}

impl<'a> Reserver<'_, 'a> {
    /// Makes a gang the first of its pool, in place of any other.
    pub(super) fn reserve(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>, is_blocked: bool) {
        let workload = request.workload;
        if is_blocked {
            self.cycle
                .next
                .blocked
                .insert(workload.uid, self.cycle.memory.blocked_since(workload.uid).unwrap_or(self.cycle.context.now));
        }
        let cluster = self.cycle.reservations.of(workload).map(|active| active.cluster);
        if cluster.is_none() {
            self.cycle.reservations.release(&mut self.cycle.placer.targets, &workload.pool);
        }
        if (is_blocked || cluster.is_some()) && self.surveys.covers(queued.class) {
            self.choose_nodes(queued, request);
            self.cycle.reservations.open_earmark(&mut self.cycle.placer.targets, workload.uid, false);
        }
        self.cycle.limit_backfill(queued.pool, request.entry, is_blocked);
        self.cycle.reserve_quota(queued.pool, request);
    }

    /// Keeps, moves, makes or drops a gang's reservation of nodes.
    fn choose_nodes(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) {
        let workload = request.workload;
        let now = self.cycle.context.now;
        let first_start = self.cycle.reservations.of(workload).map(|active| active.stored.start);
        let is_late = first_start.flatten() <= Some(now);
        // An entitlement may dip for a while, so the gang keeps its nodes until its expected start.
        if !self.cycle.is_owed(request) {
            if is_late && first_start.is_some() && !self.has_new_backfill(workload) {
                self.cycle.reservations.release(&mut self.cycle.placer.targets, &workload.pool);
            }
            return;
        }
        let gang = self
            .cycle
            .allowed_models(request, request.admission)
            .map_or(Cow::Borrowed(&*request.gang), |allowed| allowed.gang.into());
        let kept = self.start_on_reserved(request, &gang);
        if kept.is_none() && self.awaits_frame(request) {
            return;
        }
        self.cycle.reservations.release(&mut self.cycle.placer.targets, &workload.pool);
        self.cycle.reservations.open_earmark(&mut self.cycle.placer.targets, workload.uid, true);
        let (cluster, start) = match (kept, self.earliest_start(queued, request, &gang)) {
            (Some(kept), Some(new)) if is_late && new.1.waits_for < kept.1.waits_for => new,
            (Some(kept), Some(new)) if !is_late && new.1.rank() < kept.1.rank() => new,
            (Some(best), _) | (None, Some(best)) => best,
            (None, None) => return,
        };
        let target = self.cycle.placer.targets.at(cluster);
        let stored = Reservation {
            start: first_start.unwrap_or(start.at),
            cluster: target.cluster.info.name.clone(),
            nodes: start.rows.iter().filter_map(|row| Some(target.node(*row)?.name.clone())).collect(),
        };
        let backfill_until = stored.start.min(start.at).filter(|until| *until > now);
        if backfill_until != stored.start.filter(|start| *start > now) {
            self.cycle.next.local.reviewed.starts.insert(workload.uid, backfill_until);
        }
        let active = ActiveReservation {
            holder: workload,
            stored: Cow::Owned(stored),
            cluster,
            rows: start.rows,
            backfill_until,
            preempts_at: None,
        };
        self.cycle.reservations.insert(&mut self.cycle.placer.targets, active);
    }

    /// Returns true if a backfill uses a gang's quota, and has no attempt in the state yet.
    fn has_new_backfill(&self, gang: &Workload) -> bool {
        let cycle = &*self.cycle;
        let claims = cycle.claims.iter().map(|claim| (claim.gang.uid, &claim.stored.bypassed));
        let bindings = cycle.decisions.bindings.iter().map(|binding| (binding.uid, &binding.decision.bypassed));
        claims
            .chain(bindings)
            .filter(|(_, bypassed)| bypassed.iter().any(|holder| holder.uid == gang.uid))
            .filter_map(|(uid, _)| cycle.context.state.workload_by_uid(uid))
            .any(|backfill| backfill.pool == gang.pool)
    }

    /// Returns true if capacity on a gang's reserved nodes is changing hands: it is neither free nor held by a live
    /// attempt, so the gang seems never to fit there.
    fn awaits_frame(&mut self, request: &PlacementRequest<'a>) -> bool {
        let Some(cluster) = self.cycle.reservations.of(request.workload).map(|active| active.cluster) else {
            return false;
        };
        Search::new(self.cycle, self.surveys).survey(cluster);
        let mut rows = self.cycle.reservations.of(request.workload).into_iter().flat_map(|active| &active.rows);
        request.permits(self.cycle.placer.targets.at(cluster))
            && self.surveys.all.get(&cluster).is_some_and(|survey| rows.any(|row| survey.is_unsettled(*row)))
    }

    /// Returns the cluster of a gang's reservation and its earliest start there, if it can still use those nodes.
    pub(super) fn start_on_reserved(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
    ) -> Option<(usize, EarliestStart)> {
        let workload = request.workload;
        let active = self.cycle.reservations.of(workload)?;
        let id = self.cycle.reservations.id_of(&workload.pool);
        let target = Some(self.cycle.placer.targets.at_mut(active.cluster)).filter(|target| request.permits(target))?;
        self.cycle.work.nodes += target.nodes().len() as u64;
        let start = affordable_gangs(target, &workload.spec, gang).into_iter().find_map(|gang| {
            let shapes = target.shapes(&gang, ModelOrder::InOrder, Some(workload));
            earliest_start_on_reserved(
                target,
                &mut self.surveys.ends,
                &shapes,
                self.cycle.context,
                workload.uid,
                &active.rows,
                id,
            )
        });
        Some((active.cluster, start?))
    }

    /// Returns the cluster where a gang can start earliest.
    fn earliest_start(
        &mut self,
        queued: Queued<'a>,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
    ) -> Option<(usize, EarliestStart)> {
        let workload = request.workload;
        let room =
            self.cycle.rooms.of((queued.class, queued.position), &mut self.cycle.placer.targets, View::Healthy, 0);
        let mut best: Option<(usize, EarliestStart)> = None;
        for cluster in room.clusters(queued.class).dedup() {
            let target = self.cycle.placer.targets.at_mut(cluster);
            if !target.is_fresh() || !request.permits(target) || !has_unreserved_room(target, request) {
                continue;
            }
            self.cycle.work.nodes += target.nodes().len() as u64;
            for gang in affordable_gangs(target, &workload.spec, gang) {
                let shapes = target.shapes(&gang, ModelOrder::InOrder, Some(workload));
                if let Some(start) =
                    earliest_start(target, &mut self.surveys.ends, &shapes, self.cycle.context, workload.uid)
                    && best.as_ref().is_none_or(|(_, earliest)| start.rank() < earliest.rank())
                {
                    best = Some((cluster, start));
                }
            }
        }
        best
    }
}

/// Returns false if other gangs have reserved too much of a cluster. That is usual with many pools.
fn has_unreserved_room(target: &TargetCluster<'_>, request: &PlacementRequest<'_>) -> bool {
    let mut missing = request.class.total;
    (0u32..).zip(target.nodes()).filter(|(row, _)| target.free_capacity.reserved_for(*row).is_none()).any(
        |(_, node)| {
            missing = missing.saturating_sub(&node.total);
            missing == Resources::ZERO
        },
    )
}
