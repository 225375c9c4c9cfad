//! The first phase of every plan: gangs whose `claims` have become free are bound there, whatever has become of the
//! entitlements. A claim is dropped if its gang or its nodes are gone.

use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::{PoolName, Uid, UnixMs};
use protocol::placement::members;
use protocol::workload::GroupNeed;

use super::PlanContext;
use super::candidates::Place;
use super::claims::ActiveClaim;
use super::cycle::Cycle;
use super::fleet_usage::is_usable;
use super::models::Allowed;
use super::order::Queued;
use super::request::PlacementRequest;
use super::reservations::ReservationAccess;
use super::step::Step;
use super::survey::expected_exit;
use crate::lifecycle::Phase;
use crate::placement::clusters::TargetCluster;
use crate::placement::evaluation::evaluate_on;
use crate::placement::fit::GroupAssignment;
use crate::placement::price::affordable_gangs;
use crate::quota::ledger::PoolAmounts;
use crate::quota::reclaim::Rights;
use crate::state::planner_memory::Claim;
use crate::state::recently_ended::SETTLING_MS;
use crate::state::usage::holds;
use crate::state::{Attempt, QueueKey, State, Workload};

/// How long other capacity must stay idle before a gang with victims starts there, in ms. That makes their preemption
/// needless, so it happens just in time to keep the promise that no GPU is idle for 5 s.
const UNWANTED_MS: u64 = 3_000;

/// The point of a plan at which gangs with claims may start elsewhere.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Moment {
    /// Only gangs without victims start. None becomes a backfill, because it is not yet known how soon that would be stopped.
    BeforeQueues,
    AfterQueues,
}

pub(super) struct Handovers<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
}

impl<'a> Handovers<'_, 'a> {
    /// Binds the gangs whose claims are free, and withholds capacity for the others. Whether a claim still suits its gang
    /// is checked when the claim is free, or with `checks_all` in any case.
    pub(super) fn restore_claims(&mut self, checks_all: bool) {
        let whole = Vec::from_iter(self.cycle.memory.claims.iter().filter(|claim| claim.kept_until.is_none()));
        let mut waiting = vec![];
        let freed: Vec<PoolAmounts> = whole.iter().map(|claim| self.freed_quota(claim)).collect();
        freed.iter().for_each(|quota| self.cycle.ledger.withhold(quota));
        for (stored, quota) in whole.into_iter().zip(&freed) {
            self.cycle.ledger.put_back(quota);
            let Some(mut claim) = self.restore_claim(stored, checks_all) else { continue };
            self.cycle.ledger.withhold(quota);
            claim.withhold(self.cycle.placer.targets.at_mut(claim.cluster));
            waiting.push((claim, quota));
        }
        // Only now do they count fully against limits, which their own pools' victims may still fill.
        for (claim, quota) in waiting {
            self.cycle.ledger.put_back(quota);
            self.cycle.count_claim(claim);
        }
    }

    /// Returns the part of each limit that a claim needs, and that its victims no longer hold.
    fn freed_quota(&self, claim: &Claim) -> PoolAmounts {
        let state = self.cycle.context.state;
        let gang = claim
            .victims
            .first()
            .and_then(|_| state.workload_by_uid(claim.uid))
            .filter(|gang| gang.phase == Phase::Queued);
        let has_limit = |pool: &&PoolName| {
            state.pools.spec(pool).is_some_and(|spec| spec.resources.0.values().any(|quota| quota.limit.is_some()))
        };
        let freed = |limited: &PoolName| {
            let victims = claim.victims.iter().filter_map(|uid| state.workload_by_uid(*uid));
            let below = victims.filter(|victim| state.pools.with_ancestors(&victim.pool).any(|pool| pool == limited));
            let mut freed = holds(&claim.placement);
            freed.take_all(&holds(below.filter_map(Workload::live_attempt).flat_map(Attempt::ending)));
            (limited.clone(), freed)
        };
        gang.into_iter().flat_map(|gang| state.pools.with_ancestors(&gang.pool)).filter(has_limit).map(freed).collect()
    }

    /// Returns a claim if it still has to wait.
    fn restore_claim(&mut self, stored: &Arc<Claim>, checks_all: bool) -> Option<ActiveClaim<'a>> {
        let state = self.cycle.context.state;
        let gang = state
            .workload_by_uid(stored.uid)
            .filter(|gang| gang.next_attempt() == stored.attempt && !gang.spec.hold)?;
        // A Job that is being moved continues with its remaining work, for which the claim was not made.
        if gang.tasks.is_some()
            || (gang.job.is_some() && gang.gang_size() != protocol::placement::all_members(&stored.placement))
        {
            return None;
        }
        let cluster = self.cycle.placer.targets.index_of(&stored.cluster)?;
        let target =
            Some(self.cycle.placer.targets.at_mut(cluster)).filter(|target| is_usable(target) && target.is_fresh())?;
        let assignments = assignments(target, &stored.placement)?;
        if was_refused(state, stored) || self.stays_over_limit(gang, stored) {
            return None;
        }
        let is_free = is_free(self.cycle.placer.targets.at(cluster), &stored.placement, &assignments);
        if gang.phase == Phase::Queued && (is_free || checks_all) {
            let request = self.cycle.request_of(gang)?;
            let target = self.cycle.placer.targets.at(cluster);
            if !request.permits(target) || !suits(target, &request, &stored.placement) {
                return None;
            }
            if is_free && !self.cycle.is_cut_short() {
                // A limit or a pod rule may still wait for a victim on another node.
                let is_overdue = self.cycle.context.now.0.saturating_sub(stored.until.0) > SETTLING_MS
                    && stored
                        .last
                        .and_then(|uid| state.workload_by_uid(uid)?.live_attempt()?.ending().next())
                        .is_none();
                if self.bind_claim(&request, stored, cluster, assignments)
                    || (is_overdue && !self.awaits_limit(gang, stored))
                {
                    return None;
                }
            }
        } else if gang.phase != Phase::Queued
            && (gang.cancel_requested || !gang.live_attempt().is_some_and(Attempt::is_preempted))
        {
            // Only a workload that is being moved has a claim before it is queued.
            return None;
        }
        let mut stored = Arc::clone(stored);
        if !stored.unconfirmed.is_empty() {
            Arc::make_mut(&mut stored).unconfirmed = vec![];
        }
        Some(ActiveClaim::new(gang, stored, cluster))
    }

    /// Returns true if a claim exceeds a limit even without the attempts that are ending: the limit was lowered.
    fn stays_over_limit(&self, gang: &Workload, claim: &Claim) -> bool {
        let PlanContext { state, now } = self.cycle.context;
        let held = gang.holds(&claim.placement);
        self.cycle.ledger.over_limit(&gang.pool, &held).is_some()
            && Rights::new(state, &self.cycle.ledger, gang, false, now)
                .exceeded_limit(&held, &PoolAmounts::new())
                .is_some()
    }

    /// Returns true if a claim exceeds a limit only until attempts are gone that are ending, wherever they run.
    fn awaits_limit(&self, gang: &Workload, claim: &Claim) -> bool {
        let PlanContext { state, now } = self.cycle.context;
        let held = gang.holds(&claim.placement);
        let Some(limit) = self.cycle.ledger.over_limit(&gang.pool, &held) else { return false };
        let ending = self.cycle.usage.usable.iter().flat_map(|cluster| state.ending_in(cluster)).filter(
            |(workload, attempt)| {
                state.pools.with_ancestors(&workload.pool).any(|pool| *pool == limit.pool)
                    && expected_exit(workload, attempt, now).is_some()
            },
        );
        let freed = ending.map(|(workload, attempt)| workload.holds(attempt.ending()).of(&limit.resource)).sum();
        limit.held.saturating_sub(freed).saturating_add(limit.needs) <= limit.most
    }

    fn bind_claim(
        &mut self,
        request: &PlacementRequest<'a>,
        claim: &Claim,
        cluster: usize,
        assignments: Vec<GroupAssignment>,
    ) -> bool {
        let held = request.workload.holds(&claim.placement);
        let pool = &request.class.pool;
        if self
            .cycle
            .ledger
            .over_limit(pool, &held)
            .or_else(|| self.cycle.ledger.over_reservation(pool, &held, request.admission))
            .is_some()
        {
            return false;
        }
        let target = self.cycle.placer.targets.at_mut(cluster);
        let found =
            evaluate_on(target, &self.cycle.placer.waste_model, &request.requirements, &request.gang, assignments);
        let Some(best) = found else { return false };
        let evaluations = self.cycle.evaluate_clusters(request, &request.gang, &ReservationAccess::ALL);
        let allowed = Allowed { gang: request.gang.to_vec(), denied: vec![] };
        self.cycle
            .bind(request, Place { best, allowed, evaluations, bypassed: claim.bypassed.clone(), turn: claim.turn });
        true
    }

    /// Binds the gangs that fit now, although their claims are not free yet.
    pub(super) fn start_claimants_elsewhere(&mut self, moment: Moment) {
        let is_due = |claim: &ActiveClaim<'_>| {
            (claim.stored.victims.is_empty() || moment == Moment::AfterQueues)
                && claim.stored.unconfirmed.is_empty()
                && claim.stored.kept_until.is_none()
        };
        let due = self.cycle.claims.iter().filter(|claim| is_due(claim));
        let due: Vec<_> = due.map(|claim| (claim.gang, claim.withholds_gpus())).collect();
        for (gang, withholds_gpus) in due {
            let position = QueueKey::of(gang);
            let Some(entry) =
                self.cycle.context.state.queue_entry(&gang.pool, position).filter(|_| !self.cycle.is_cut_short())
            else {
                continue;
            };
            let Some(pool) = self.cycle.pool_index(&gang.pool) else { continue };
            let queued = Queued { pool, position, class: &entry.class };
            // The GPUs that its claim withholds could only help a gang that spans nodes.
            let may_combine = withholds_gpus && entry.class.total != entry.class.main.0;
            let may_fit = may_combine
                || (self.cycle.may_fit_now(queued, true)
                    && self.cycle.may_fit_on_open_nodes(queued, &entry.class.main.0));
            if !may_fit {
                continue;
            }
            let Ok(mut request) = self.cycle.request(entry) else { continue };
            if moment == Moment::BeforeQueues {
                request.backfill_access = request.access.clone();
            }
            let Some(claim) = self.cycle.take_claim(gang.uid) else { continue };
            // Its pool must stay within its entitlement until this plan's preemptions are applied.
            let admission = if self.cycle.decisions.preemptions.is_empty() {
                request.admission.borrowing()
            } else {
                request.admission
            };
            let started = self.avoiding(&request, |step| {
                let place = Place { turn: claim.stored.turn, ..step.cycle.find_place(&request, admission).ok()? };
                let may_start = claim.stored.victims.is_empty() || step.has_long_fitted(gang.uid);
                may_start.then(|| step.cycle.bind(&request, place))
            });
            if started.is_none() {
                self.cycle.return_claim(claim);
            }
        }
    }

    /// Notes that a gang fits elsewhere. Returns true once it has done so for [`UNWANTED_MS`].
    fn has_long_fitted(&mut self, gang: Uid) -> bool {
        let now = self.cycle.context.now;
        let since = self.cycle.memory.local.fits_since.get(&gang).copied().unwrap_or(now);
        let due = UnixMs(since.0.saturating_add(UNWANTED_MS));
        if due > now {
            self.cycle.next.local.fits_since.insert(gang, since);
            self.cycle.plan_again_at(due);
        }
        due <= now
    }
}

impl<'a> Step<'a> for Handovers<'_, 'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        self.cycle
    }
}

/// Returns true if a victim of a new claim runs on as before, so that its preemption was not applied.
fn was_refused(state: &State, claim: &Claim) -> bool {
    claim.unconfirmed.iter().any(|(victim, sized_by)| {
        let live = state.workload_by_uid(*victim).and_then(Workload::live_attempt);
        live.is_some_and(|attempt| attempt.stop.is_none() && attempt.sized_by() == *sized_by)
    })
}

/// Returns the rows of a placement, or `None` if a node accepts no members or has other GPUs now.
pub(super) fn assignments(
    target: &mut TargetCluster<'_>,
    placement: &[GroupPlacement],
) -> Option<Vec<GroupAssignment>> {
    let rows = target.node_rows();
    let assignment = |group: &GroupPlacement| {
        let has_model =
            |row: &&u32| group.sku.is_none() || target.node(**row).is_some_and(|node| node.sku == group.sku);
        let nodes =
            group.nodes.iter().map(|share| Some((*rows.get(&share.node).filter(has_model)?, share.members.into())));
        Some(GroupAssignment {
            sku: target.models().index_of(group.sku.as_ref()),
            nodes: nodes.collect::<Option<_>>()?,
        })
    };
    placement.iter().map(assignment).collect()
}

/// Returns false if a workload or a price has changed so that a placement is no longer right.
pub(super) fn suits(target: &TargetCluster<'_>, request: &PlacementRequest<'_>, placement: &[GroupPlacement]) -> bool {
    let is_same = |(need, group): (&GroupNeed, &GroupPlacement)| {
        (&need.name, need.each, need.count) == (&group.group, group.each, members(group))
            && group.sku.as_ref().is_none_or(|sku| need.accepts(sku))
    };
    let forms = affordable_gangs(target, &request.workload.spec, &request.gang);
    forms.iter().any(|gang| gang.len() == placement.len() && gang.iter().zip(placement).all(is_same))
}

/// Returns true if each group alone fits on its nodes.
fn is_free(target: &TargetCluster<'_>, placement: &[GroupPlacement], assignments: &[GroupAssignment]) -> bool {
    placement.iter().zip(assignments).all(|(group, assignment)| {
        assignment
            .nodes
            .iter()
            .all(|(row, members)| target.free_capacity.on_node(*row).members(&group.each) >= *members)
    })
}
