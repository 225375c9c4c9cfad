//! Reserves nodes and quota for the first waiting gang of a pool, as in EASY backfill (Lifka, "The ANL/IBM SP
//! Scheduling System", JSSPP 1995), here for many clusters and pools. It gets the nodes where running attempts make
//! room for it earliest (`earliest_start`).
//!
//! This bounds the wait. A backfill rests on an estimate, which may be wrong. So nobody is backfilled by estimate
//! after the time at which the gang was first expected to start, or if that time is unknown. From then on the
//! reservation moves only to nodes with fewer attempts to wait for: their number falls with every end and never grows.

use std::borrow::Cow;

use itertools::Itertools;
use protocol::ids::UnixMs;
use protocol::resources::Resources;
use protocol::workload::GroupNeed;

use super::SchedulingPass;
use super::earliest_start::{EarliestStart, earliest_start, earliest_start_on_reserved};
use super::order::Queued;
use super::request::PlacementRequest;
use super::reservations::ActiveReservation;
use super::room::View;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::price::affordable_gangs;
use crate::quota::admission::ReservedQuota;
use crate::state::planner_memory::Reservation;

impl<'a> SchedulingPass<'a> {
    /// Makes a gang the first of its pool, in place of any other.
    pub(super) fn reserve(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>, is_blocked: bool) {
        let workload = request.workload;
        if is_blocked {
            self.next.blocked.insert(workload.uid, self.memory.blocked_since(workload.uid).unwrap_or(self.context.now));
        }
        let cluster = self.reservations.of(workload).map(|active| active.cluster);
        if cluster.is_none() {
            self.reservations.release(&mut self.placer.targets, &workload.pool);
        }
        if (is_blocked || cluster.is_some()) && self.review.may_reserve(workload.uid, cluster) {
            self.choose_nodes(queued, request);
            self.reservations.open_earmark(&mut self.placer.targets, workload.uid, false);
        }
        let backfill_until = self.limit_backfill(queued, request, is_blocked);
        let gang = request.needs.clone();
        self.ledger.reserve(
            &workload.pool,
            ReservedQuota { gang, holder: workload.as_holder(), position: request.position, backfill_until },
        );
    }

    /// Returns by when backfills must end. A gang that may soon preempt does not wait for the expected ends.
    fn limit_backfill(
        &mut self,
        queued: Queued<'a>,
        request: &PlacementRequest<'a>,
        is_blocked: bool,
    ) -> Option<UnixMs> {
        let expected = self.reservations.of(request.workload)?.backfill_until;
        let earmark = self.earmarks.all.get(&request.workload.uid).map(|earmark| earmark.until);
        let preempts_at = earmark.unwrap_or_else(|| self.reclaims_from(queued.pool, request.entry));
        let may_preempt = preempts_at > self.context.now
            && expected.is_none_or(|expected| preempts_at < expected)
            && (earmark.is_some()
                || (is_blocked && (self.pools[queued.pool].gives_way || self.ledger.has_borrowers())));
        if !may_preempt {
            return expected;
        }
        self.reservations.limit_backfill(&request.class.pool, preempts_at);
        expected.and(Some(preempts_at))
    }

    /// Keeps, moves, makes or drops a gang's reservation of nodes.
    fn choose_nodes(&mut self, queued: Queued<'a>, request: &PlacementRequest<'a>) {
        let workload = request.workload;
        let now = self.context.now;
        let first_start = self.reservations.of(workload).map(|active| active.stored.start);
        let is_late = first_start.flatten() <= Some(now);
        // An entitlement may dip for a while, so the gang keeps its nodes until its expected start.
        if !self.is_owed(request) {
            if is_late {
                self.reservations.release(&mut self.placer.targets, &workload.pool);
            }
            return;
        }
        let gang = self
            .allowed_models(request, request.admission)
            .map_or(Cow::Borrowed(&*request.gang), |allowed| allowed.gang.into());
        let kept = self.start_on_reserved(request, &gang);
        if kept.is_none() && self.awaits_frame(request) {
            return;
        }
        self.reservations.release(&mut self.placer.targets, &workload.pool);
        self.reservations.open_earmark(&mut self.placer.targets, workload.uid, true);
        let (cluster, start) = match (kept, self.earliest_start(queued, request, &gang)) {
            (Some(kept), Some(new)) if is_late && new.1.waits_for < kept.1.waits_for => new,
            (Some(kept), Some(new)) if !is_late && new.1.rank() < kept.1.rank() => new,
            (Some(best), _) | (None, Some(best)) => best,
            (None, None) => return,
        };
        let target = self.placer.targets.at(cluster);
        let stored = Reservation {
            start: first_start.unwrap_or(start.at),
            cluster: target.cluster.info.name.clone(),
            nodes: start.rows.iter().filter_map(|row| Some(target.node(*row)?.name.clone())).collect(),
        };
        let backfill_until = stored.start.min(start.at).filter(|until| *until > now);
        let active = ActiveReservation {
            holder: workload,
            stored: Cow::Owned(stored),
            cluster,
            rows: start.rows,
            backfill_until,
            preempts_at: None,
        };
        self.reservations.insert(&mut self.placer.targets, active);
    }

    /// Returns true if capacity on a gang's reserved nodes is changing hands: it is neither free nor held by a live
    /// attempt, so the gang seems never to fit there.
    fn awaits_frame(&mut self, request: &PlacementRequest<'a>) -> bool {
        let Some(cluster) = self.reservations.of(request.workload).map(|active| active.cluster) else { return false };
        self.survey(cluster);
        let mut rows = self.reservations.of(request.workload).into_iter().flat_map(|active| &active.rows);
        request.permits(self.placer.targets.at(cluster))
            && self.review.surveys.get(&cluster).is_some_and(|survey| rows.any(|row| survey.is_unsettled(*row)))
    }

    /// Returns the cluster of a gang's reservation and its earliest start there, if it can still use those nodes.
    pub(super) fn start_on_reserved(
        &mut self,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
    ) -> Option<(usize, EarliestStart)> {
        let workload = request.workload;
        let active = self.reservations.of(workload)?;
        let id = self.reservations.id_of(&workload.pool);
        let target = Some(self.placer.targets.at_mut(active.cluster)).filter(|target| request.permits(target))?;
        self.review.charge_reservation(self.context.state, target);
        let start = affordable_gangs(target, &workload.spec, gang).into_iter().find_map(|gang| {
            let shapes = target.shapes(&gang, ModelOrder::InOrder, Some(workload));
            earliest_start_on_reserved(
                target,
                &mut self.review.ends,
                &shapes,
                self.context,
                workload.uid,
                &active.rows,
                id,
            )
        });
        Some((active.cluster, start?))
    }

    /// Returns the cluster under review where a gang can start earliest.
    fn earliest_start(
        &mut self,
        queued: Queued<'a>,
        request: &PlacementRequest<'a>,
        gang: &[GroupNeed],
    ) -> Option<(usize, EarliestStart)> {
        let workload = request.workload;
        let room = self.rooms.of((queued.class, queued.position), &mut self.placer.targets, View::Healthy, 0);
        let mut best: Option<(usize, EarliestStart)> = None;
        for cluster in room.clusters(queued.class).dedup() {
            let target = self.placer.targets.at_mut(cluster);
            if !self.review.covers(cluster)
                || !target.is_fresh()
                || !request.permits(target)
                || !has_unreserved_room(target, request)
            {
                continue;
            }
            self.review.charge_reservation(self.context.state, target);
            for gang in affordable_gangs(target, &workload.spec, gang) {
                let shapes = target.shapes(&gang, ModelOrder::InOrder, Some(workload));
                if let Some(start) = earliest_start(target, &mut self.review.ends, &shapes, self.context, workload.uid)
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
