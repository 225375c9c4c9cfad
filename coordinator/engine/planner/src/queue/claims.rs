//! Claims: exact placements that are kept for gangs while their capacity is being freed.
//!
//! Whatever is free of a claim is withheld from all others, the oldest claim first. So it makes no difference in which
//! order victims end and frames arrive. Once all of it is free, the gang is bound there, whatever has become of the
//! entitlements. A claim is dropped if its gang or its nodes are gone, or if its capacity is not coming after all.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::{PoolName, Uid, UnixMs};
use protocol::placement::members;
use protocol::resources::Span;
use protocol::workload::{GroupNeed, Preemptible};

use super::candidates::Place;
use super::fleet_usage::is_usable;
use super::models::Allowed;
use super::request::PlacementRequest;
use super::reservations::ReservationAccess;
use super::room::View;
use super::survey::expected_exit;
use super::{PlanContext, SchedulingPass};
use crate::lifecycle::Phase;
use crate::placement::clusters::{TargetCluster, TargetClusters};
use crate::placement::evaluation::evaluate_on;
use crate::placement::fit::GroupAssignment;
use crate::placement::free_capacity::FreeCapacity;
use crate::placement::free_resources::FreeResources;
use crate::placement::price::affordable_gangs;
use crate::pods::Members;
use crate::quota::ledger::PoolAmounts;
use crate::quota::reclaim::Rights;
use crate::state::planner_memory::Claim;
use crate::state::reasons::ReservationHolder;
use crate::state::recently_ended::SETTLING_MS;
use crate::state::usage::{holds, total};
use crate::state::{Attempt, QueueKey, State, Workload};

/// How long other capacity must stay idle before a gang with victims starts there, in ms. That makes their preemption
/// needless, so it happens just in time to keep the promise that no GPU is idle for 5 s.
const UNWANTED_MS: u64 = 3_000;

/// How long an owed gang waits before it takes over another pool's claim, in ms. Most victims exit sooner, and this fits
/// into the 5 s that the gang may take beyond their grace period.
pub(super) const OVERTAKE_AFTER_MS: u64 = 3_000;

/// Returns from when a claim is slow, so that other pools may overtake it. It never is once its victims' time is up.
pub(super) fn slow_from(gang: &Workload, claim: &Claim, now: UnixMs) -> Option<UnixMs> {
    let from = claim.made_at.plus(OVERTAKE_AFTER_MS);
    (gang.spec.preemptible == Preemptible::Yes && claim.turn.is_none() && claim.until > from.max(now)).then_some(from)
}

/// The conditions on which a gang starts.
pub(super) struct Terms {
    /// The length of its turn, if it has one.
    pub(super) turn: Option<Span>,
    /// The gangs for which it is preempted once they can start.
    pub(super) bypassed: Vec<ReservationHolder>,
}

impl Terms {
    pub(super) fn of(claim: &Claim) -> Self {
        Self { turn: claim.turn, bypassed: claim.bypassed.clone() }
    }
}

/// The free capacity of one node that is withheld for members of a claim.
struct Withheld {
    row: u32,
    pods: Option<Arc<Members>>,
    members: i64,
    free: FreeResources,
}

/// A claim during a plan.
pub(super) struct ActiveClaim<'a> {
    pub(super) gang: &'a Workload,
    pub(super) stored: Arc<Claim>,
    /// The index of its cluster.
    pub(super) cluster: usize,
    withheld: Vec<Withheld>,
}

impl ActiveClaim<'_> {
    fn withhold(&mut self, target: &mut TargetCluster<'_>) {
        let rows = target.node_rows();
        self.withheld.clear();
        for group in &self.stored.placement {
            let pods = target.members_of(self.gang, &group.group);
            for (row, members) in group.nodes.iter().filter_map(|share| Some((*rows.get(&share.node)?, share.members)))
            {
                let mut rest = target.free_capacity.on_node(row).clone();
                let free = rest.withhold(&group.each, members.into());
                target.free_capacity.set_for(pods.as_ref(), row, members.into(), rest);
                self.withheld.push(Withheld { row, pods: pods.clone(), members: members.into(), free });
            }
        }
    }

    /// Adds the withheld capacity to that of its cluster.
    pub(super) fn put_back(&self, capacity: &mut FreeCapacity) {
        for Withheld { row, pods, members, free } in &self.withheld {
            let mut all = capacity.on_node(*row).clone();
            all.put_back(free);
            capacity.set_for(pods.as_ref(), *row, -members, all);
        }
    }

    /// Returns true if it keeps GPUs idle.
    pub(super) fn withholds_gpus(&self) -> bool {
        self.withheld.iter().any(|withheld| withheld.free.all.gpu_milli > 0)
    }
}

/// The claims of a plan.
#[derive(Default)]
pub(super) struct ActiveClaims<'a> {
    /// By age.
    all: BTreeMap<usize, ActiveClaim<'a>>,
    ages: BTreeMap<Uid, usize>,
    /// How many were added or removed.
    pub(super) changes: usize,
}

impl<'a> ActiveClaims<'a> {
    pub(super) fn of(&self, gang: Uid) -> Option<&ActiveClaim<'a>> {
        self.all.get(self.ages.get(&gang)?)
    }

    /// Returns all, the oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &ActiveClaim<'a>> {
        self.all.values()
    }

    /// Notes whether the ending attempts free enough for a claim. Returns when it is dropped if they don't: the
    /// record of an end may be deleted before a frame shows it.
    pub(super) fn verify(&mut self, gang: Uid, is_covered: bool, now: UnixMs) -> Option<UnixMs> {
        let stored = &mut self.all.get_mut(self.ages.get(&gang)?)?.stored;
        if is_covered == stored.doubted_since.is_some() {
            Arc::make_mut(stored).doubted_since = (!is_covered).then_some(now);
        }
        stored.doubted_since.map(|since| UnixMs(since.0.saturating_add(SETTLING_MS)))
    }

    /// Shows the withheld capacity as free again, for explanations.
    pub(super) fn put_all_back(&self, targets: &mut TargetClusters<'_>) {
        self.iter().for_each(|claim| claim.put_back(&mut targets.at_mut(claim.cluster).free_capacity));
    }

    pub(super) fn to_remember(&self) -> Vec<Arc<Claim>> {
        self.iter().map(|claim| Arc::clone(&claim.stored)).collect()
    }
}

impl<'a> SchedulingPass<'a> {
    /// Binds the gangs whose claims are free, and withholds capacity for the others.
    pub(super) fn restore_claims(&mut self) {
        let whole = Vec::from_iter(self.memory.claims.iter().filter(|claim| claim.kept_until.is_none()));
        let mut waiting = vec![];
        let freed: Vec<PoolAmounts> = whole.iter().map(|claim| self.freed_quota(claim)).collect();
        freed.iter().for_each(|quota| self.ledger.withhold(quota));
        for (stored, quota) in whole.into_iter().zip(&freed) {
            self.ledger.put_back(quota);
            let Some(mut claim) = self.restore_claim(stored) else { continue };
            self.ledger.withhold(quota);
            claim.withhold(self.placer.targets.at_mut(claim.cluster));
            waiting.push((claim, quota));
        }
        // Only now do they count fully against limits, which their own pools' victims may still fill.
        for (claim, quota) in waiting {
            self.ledger.put_back(quota);
            self.count_claim(claim);
        }
        self.keep_nodes_of_failed_gangs();
        self.start_claimants_elsewhere(false);
        self.recover_failed_gangs();
        if self.claims.iter().any(|claim| self.review.covers(claim.cluster)) {
            self.survey_window();
        }
    }

    /// Returns the part of each limit that a claim needs, and that its victims no longer hold.
    fn freed_quota(&self, claim: &Claim) -> PoolAmounts {
        let state = self.context.state;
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
    fn restore_claim(&mut self, stored: &Arc<Claim>) -> Option<ActiveClaim<'a>> {
        let state = self.context.state;
        let gang = state
            .workload_by_uid(stored.uid)
            .filter(|gang| gang.next_attempt() == stored.attempt && !gang.spec.hold)?;
        // A Job that is being moved continues with its remaining work, for which the claim was not made.
        if gang.tasks.is_some()
            || (gang.job.is_some() && gang.gang_size() != protocol::placement::all_members(&stored.placement))
        {
            return None;
        }
        let cluster = self.placer.targets.index_of(&stored.cluster)?;
        let target =
            Some(self.placer.targets.at_mut(cluster)).filter(|target| is_usable(target) && target.is_fresh())?;
        let assignments = assignments(target, &stored.placement)?;
        if was_refused(state, stored) || self.stays_over_limit(gang, stored) {
            return None;
        }
        let is_free = is_free(self.placer.targets.at(cluster), &stored.placement, &assignments);
        if gang.phase == Phase::Queued && (is_free || self.review.covers(cluster)) {
            let request = self.request_of(gang)?;
            let target = self.placer.targets.at(cluster);
            if !request.permits(target) || !suits(target, &request, &stored.placement) {
                return None;
            }
            if is_free && !self.is_cut_short() {
                // A limit or a pod rule may still wait for a victim on another node.
                let is_overdue = self.context.now.0.saturating_sub(stored.until.0) > SETTLING_MS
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
        Some(ActiveClaim { gang, stored, cluster, withheld: vec![] })
    }

    /// Returns true if a claim exceeds a limit even without the attempts that are ending: the limit was lowered.
    fn stays_over_limit(&self, gang: &Workload, claim: &Claim) -> bool {
        let PlanContext { state, now } = self.context;
        let held = gang.holds(&claim.placement);
        self.ledger.over_limit(&gang.pool, &held).is_some()
            && Rights::new(state, &self.ledger, gang, false, now).exceeded_limit(&held, &PoolAmounts::new()).is_some()
    }

    /// Returns true if a claim exceeds a limit only until attempts are gone that are ending, wherever they run.
    fn awaits_limit(&self, gang: &Workload, claim: &Claim) -> bool {
        let PlanContext { state, now } = self.context;
        let held = gang.holds(&claim.placement);
        let Some(limit) = self.ledger.over_limit(&gang.pool, &held) else { return false };
        let ending = self.usable.iter().flat_map(|cluster| state.ending_in(cluster)).filter(|(workload, attempt)| {
            state.pools.with_ancestors(&workload.pool).any(|pool| *pool == limit.pool)
                && expected_exit(workload, attempt, now).is_some()
        });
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
            .ledger
            .over_limit(pool, &held)
            .or_else(|| self.ledger.over_reservation(pool, &held, request.admission))
            .is_some()
        {
            return false;
        }
        let target = self.placer.targets.at_mut(cluster);
        let found = evaluate_on(target, &self.placer.waste_model, &request.requirements, &request.gang, assignments);
        let Some(best) = found else { return false };
        let evaluations = self.evaluate_clusters(request, &request.gang, &ReservationAccess::ALL);
        let allowed = Allowed { gang: request.gang.to_vec(), denied: vec![] };
        self.bind(request, Place { best, allowed, evaluations, bypassed: claim.bypassed.clone(), turn: claim.turn });
        true
    }

    /// Binds the gangs with or without victims that fit now, although their claims are not free yet.
    pub(super) fn start_claimants_elsewhere(&mut self, with_victims: bool) {
        if self.review.is_paused() {
            self.next.local.fits_since = self.memory.local.fits_since.clone();
            return;
        }
        let is_due = |claim: &ActiveClaim<'_>| {
            claim.stored.victims.is_empty() != with_victims
                && claim.stored.unconfirmed.is_empty()
                && claim.stored.kept_until.is_none()
        };
        let due = self.claims.all.iter().filter(|(_, claim)| is_due(claim));
        let due: Vec<_> = due.map(|(age, claim)| (*age, claim.gang, claim.withholds_gpus())).collect();
        for (age, gang, withholds_gpus) in due {
            let position = QueueKey::of(gang);
            let Some(entry) = self.context.state.queue_entry(&gang.pool, position).filter(|_| !self.is_cut_short())
            else {
                continue;
            };
            let version = self.decisions();
            let room = self.rooms.of((&entry.class, position), &mut self.placer.targets, View::Free, version);
            if !withholds_gpus && !room.may_hold(&entry.class) {
                continue;
            }
            let Ok(request) = self.request(entry) else { continue };
            let Some(mut claim) = self.take_claim(gang.uid) else { continue };
            // Its pool must stay within its entitlement until this plan's preemptions are applied.
            let admission = if self.preemptions.is_empty() { request.admission.borrowing() } else { request.admission };
            let started = self.avoiding(&request, |pass| {
                let place = Place { turn: claim.stored.turn, ..pass.find_place(&request, admission).ok()? };
                (!with_victims || pass.has_long_fitted(gang.uid)).then(|| pass.bind(&request, place))
            });
            if started.is_none() {
                claim.withhold(self.placer.targets.at_mut(claim.cluster));
                self.insert_claim(age, claim);
            }
        }
    }

    /// Notes that a gang fits elsewhere. Returns true once it has done so for [`UNWANTED_MS`].
    fn has_long_fitted(&mut self, gang: Uid) -> bool {
        let now = self.context.now;
        let since = self.memory.local.fits_since.get(&gang).copied().unwrap_or(now);
        let due = UnixMs(since.0.saturating_add(UNWANTED_MS));
        if due > now {
            self.next.local.fits_since.insert(gang, since);
            self.plan_again_at(due);
        }
        due <= now
    }

    /// Adds a new claim.
    pub(super) fn add_claim(&mut self, gang: &'a Workload, cluster: usize, stored: Claim) {
        let target = self.placer.targets.at_mut(cluster);
        if let Some(survey) = self.review.surveys.get_mut(&cluster) {
            survey.occupy(target, gang, &stored.placement);
        }
        let mut claim = ActiveClaim { gang, stored: Arc::new(stored), cluster, withheld: vec![] };
        claim.withhold(target);
        self.count_claim(claim);
    }

    /// Drops a claim. The gangs that have had their turn can use its capacity in the next plan.
    pub(super) fn drop_claim(&mut self, gang: Uid) {
        self.take_claim(gang);
        self.claims.changes += 1;
        self.plan_again_at(self.context.now);
    }

    fn count_claim(&mut self, claim: ActiveClaim<'a>) {
        self.users.serve(claim.gang, total(&claim.stored.placement));
        self.contended.insert(claim.cluster);
        self.claims.changes += 1;
        self.insert_claim(self.claims.changes, claim);
    }

    fn insert_claim(&mut self, age: usize, claim: ActiveClaim<'a>) {
        self.ledger.claim(claim.gang, &claim.gang.holds(&claim.stored.placement));
        self.claims.ages.insert(claim.gang.uid, age);
        self.claims.all.insert(age, claim);
    }

    pub(super) fn take_claim(&mut self, gang: Uid) -> Option<ActiveClaim<'a>> {
        let claim = self.claims.all.remove(&self.claims.ages.remove(&gang)?)?;
        claim.put_back(&mut self.placer.targets.at_mut(claim.cluster).free_capacity);
        self.ledger.unclaim(claim.gang, &claim.gang.holds(&claim.stored.placement));
        Some(claim)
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
fn assignments(target: &mut TargetCluster<'_>, placement: &[GroupPlacement]) -> Option<Vec<GroupAssignment>> {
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
fn suits(target: &TargetCluster<'_>, request: &PlacementRequest<'_>, placement: &[GroupPlacement]) -> bool {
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
