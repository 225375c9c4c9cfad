//! Explains why workloads still wait after a pass. That looks at every node, so it is no part of the decisions.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{PoolName, Uid};

use super::candidates::Miss;
use super::claims::ActiveClaim;
use super::cycle::Cycle;
use super::estimates::time_to_progress;
use super::models::Allowed;
use super::order::PoolRank;
use super::outlook::ComingPreemption;
use super::request::{ClassId, PlacementRequest};
use super::reservations::ReservationAccess;
use super::reserve::Reserver;
use super::search::Surveys;
use super::step::Step;
use super::turns::Turns;
use crate::placement::evaluation::{InfeasibleCluster, obstacles};
use crate::placement::obstacles::is_permanent;
use crate::quota::ledger::NOTHING;
use crate::state::reasons::{
    AwaitedEnd, Basis, Borrower, Candidate, Obstacle, QuotaBound, Reserved, Shortfall, WaitCause, WaitRule, Waiting,
};
use crate::state::{QueueEntry, QueueKey, Workload};

/// The longest queue of a fair-share pool in which a plan explains the places by user.
const SHORT_QUEUE: usize = 200;

/// The part of an explanation that the ordinary workloads of a class share.
#[derive(Clone)]
struct Reason {
    cause: WaitCause,
    candidates: Vec<Candidate>,
    rule: Option<WaitRule>,
}

impl From<WaitCause> for Reason {
    fn from(cause: WaitCause) -> Self {
        Self { cause, candidates: vec![], rule: None }
    }
}

pub(super) struct Explainer<'p, 'a> {
    pub(super) cycle: &'p mut Cycle<'a>,
    pub(super) surveys: &'p mut Surveys<'a>,
}

impl<'a> Explainer<'_, 'a> {
    /// Explains the first waiting workloads of the queues. Nothing can be decided afterwards.
    pub(super) fn explain_queues(&mut self, most: usize) -> BTreeMap<Uid, Waiting> {
        let state = self.cycle.context.state;
        let mut explained = BTreeMap::new();
        if most == 0 || self.cycle.is_cut_short() || self.cycle.decisions.placed.len() == state.queue_length() {
            return explained;
        }
        self.cycle.claims.put_all_back(&mut self.cycle.placer.targets);
        let borrowers = self.borrowers();
        let mut pools: Vec<_> = state.indices.usage.iter().filter(|(_, usage)| !usage.queue.is_empty()).collect();
        pools.sort_by_cached_key(|(pool, _)| PoolRank::of(state, &self.cycle.ledger, None, pool));
        let mut known = BTreeMap::new();
        for (place, (position, entry)) in pools.into_iter().flat_map(|(_, usage)| (1..).zip(&usage.queue)) {
            if explained.len() == most {
                break;
            }
            if !self.cycle.decisions.placed.contains(&entry.uid) {
                explained.insert(entry.uid, self.waiting(entry, *position, place, &borrowers, None, &mut known));
            }
        }
        explained
    }

    /// Explains the workload that was the focus of the pass.
    pub(super) fn explain(&mut self, entry: &'a QueueEntry, position: QueueKey) -> Option<Waiting> {
        let place = self.cycle.context.state.usage(&entry.class.pool)?.queue.range(..=position).count() as u64;
        let coming = self.coming_preemption(entry, position);
        let turn = Turns { cycle: self.cycle }.coming_turn(entry, self.surveys);
        self.cycle.claims.put_all_back(&mut self.cycle.placer.targets);
        let mut waiting = self.waiting(entry, position, place, &self.borrowers(), coming, &mut BTreeMap::new());
        waiting.details = self.details(entry, &waiting, turn);
        Some(waiting)
    }

    fn waiting(
        &mut self,
        entry: &'a QueueEntry,
        position: QueueKey,
        place: u64,
        borrowers: &[Borrower],
        coming: Option<ComingPreemption<'a>>,
        known: &mut BTreeMap<ClassId, Reason>,
    ) -> Waiting {
        let pool = &entry.class.pool;
        let has_claim = self.cycle.claims.of(entry.uid).is_some();
        let is_ordinary = !has_claim && !self.cycle.ledger.is_reserved_for(pool, entry.uid);
        let mut reserved = None;
        let binding = self.cycle.decisions.bindings.last().filter(|binding| binding.uid == entry.uid);
        let reason = match (binding.map(|binding| binding.decision.candidates.clone()), self.cycle.request(entry)) {
            (Some(candidates), _) => Reason { candidates, ..WaitCause::BeingPlaced.into() },
            (None, Err(cause)) => cause.into(),
            (None, Ok(request)) => {
                reserved = self.reserved(&request);
                let mut reason = || self.avoiding(&request, |step| step.reason(&request));
                if is_ordinary && request.is_typical {
                    known.entry(ClassId::of(request.class)).or_insert_with(reason).clone()
                } else {
                    reason()
                }
            }
        };
        let lacks_room = !has_claim && matches!(reason.cause, WaitCause::NoRoom | WaitCause::BehindOthers { .. });
        let mut lent: Vec<Borrower> =
            borrowers.iter().filter(|borrower| lacks_room && borrower.pool != *pool).cloned().collect();
        let usage = self.cycle.context.state.usage(pool);
        let tasks = usage.map(|usage| usage.tasks_ahead(position)).unwrap_or_default();
        // This looks at the whole queue.
        let is_affordable = self.cycle.focus.is_some() || usage.is_some_and(|usage| usage.queue.len() <= SHORT_QUEUE);
        let by_user = (is_affordable && self.cycle.users.share(pool))
            .then(|| self.cycle.users.place_of(pool, position))
            .flatten();
        Waiting {
            details: vec![],
            place: by_user.unwrap_or(place + tasks.waiting),
            of: usage.map_or(0, |usage| usage.full_queue_length()),
            tasks_ahead: Some(tasks.all).filter(|tasks| *tasks > 0 && by_user.is_none()),
            pool: pool.clone(),
            rule: reason.rule.or_else(|| self.preemption_rule(entry, coming, &mut lent)),
            cause: reason.cause,
            candidates: reason.candidates,
            lent,
            reserved,
        }
    }

    /// Explains a wait. The gang's own claim does not count against it.
    fn reason(&mut self, request: &PlacementRequest<'a>) -> Reason {
        let claimed = self.cycle.claims.of(request.workload.uid).map(|claim| claim.gang.holds(&claim.stored.placement));
        claimed.iter().for_each(|claimed| self.cycle.ledger.unclaim(request.workload, claimed));
        let mut reason = self.main_obstacle(request, claimed.is_some());
        if let WaitCause::Quota(shortfall) = &mut reason.cause {
            self.cycle.ledger.restate(shortfall, request.position);
        }
        claimed.iter().for_each(|claimed| self.cycle.ledger.claim(request.workload, claimed));
        reason
    }

    fn main_obstacle(&mut self, request: &PlacementRequest<'a>, has_claim: bool) -> Reason {
        let any_model = || Allowed { gang: request.gang.to_vec(), denied: vec![] };
        if has_claim {
            return self.lack_of_room(request, &any_model());
        }
        let shortfall = match self.cycle.allowed_models(request, request.admission) {
            Ok(allowed) => return self.lack_of_room(request, &allowed),
            Err(shortfall) if shortfall.bound != QuotaBound::Entitlement => return WaitCause::Quota(shortfall).into(),
            // Its pool is entitled to nothing for a gang that no cluster could hold, so that is not the cause.
            Err(_) if self.cycle.usage.queued.is_unplaceable(request.class) && !self.cycle.could_ever_fit(request) => {
                return self.lack_of_room(request, &any_model());
            }
            Err(shortfall) => shortfall,
        };
        let may_bypass =
            request.admission.may_backfill() && shortfall.held.saturating_add(shortfall.needs) <= shortfall.most;
        match self.cycle.find_place(request, request.admission.borrowing()) {
            Ok(place) => self.lack_of_room(request, &place.allowed),
            Err(_) if may_bypass => self.lack_of_room(request, &any_model()),
            Err(Miss::Room { other_models: false }) => WaitCause::Quota(shortfall).into(),
            Err(Miss::Room { .. }) => self.over_quota(request, shortfall),
            Err(Miss::Quota(denial)) => self.over_quota(request, denial),
        }
    }

    /// Explains a quota, and names the STATIC reservation if that keeps the gang from borrowing.
    fn over_quota(&mut self, request: &PlacementRequest<'a>, shortfall: Shortfall) -> Reason {
        let fits =
            self.cycle.evaluate_clusters(request, &request.gang, &ReservationAccess::ALL).feasible().next().is_some();
        let owner = self.cycle.ledger.static_owner(&request.class.pool, &shortfall.resource, shortfall.needs);
        let owner = owner.filter(|_| fits && shortfall.bound == QuotaBound::Entitlement);
        let rule =
            owner.map(|pool| WaitRule::StaticReservation { pool: pool.clone(), resource: shortfall.resource.clone() });
        Reason { rule, ..WaitCause::Quota(shortfall).into() }
    }

    /// Finds the obstacle of each cluster, and the main reason among them.
    fn lack_of_room(&mut self, request: &PlacementRequest<'a>, Allowed { gang, denied }: &Allowed) -> Reason {
        let access = &request.backfill_access;
        let mut evaluations = self.cycle.evaluate_clusters(request, gang, access);
        let mut infeasible = self.cycle.infeasible_clusters(request, &mut evaluations, usize::MAX);
        self.cycle.blame_quota_for_denied_models(request, denied, &mut infeasible);
        let reserved = infeasible.iter().filter(|cluster| matches!(cluster.obstacle, Obstacle::BehindOthers { .. }));
        let reserved = reserved.filter_map(|cluster| self.cycle.placer.targets.get(&cluster.cluster));
        let mut ahead: Vec<&Workload> = reserved
            .flat_map(|target| self.cycle.reservations.denied(target, access))
            .map(|active| active.holder)
            .collect();
        // Where it fits now, the capacity is withheld for others.
        let mut handover = None;
        for feasible in evaluations.feasible() {
            let others = self
                .cycle
                .claims
                .iter()
                .filter(|claim| claim.stored.cluster == feasible.cluster && claim.gang.uid != request.workload.uid);
            let Some(claim) = others.min_by_key(|claim| !claim.withholds_gpus()) else {
                return match self.cycle.find_place(request, request.admission.borrowing()) {
                    Err(Miss::Quota(shortfall)) => self.over_quota(request, shortfall),
                    _ => self.longer_one_ahead(request).unwrap_or(WaitCause::BeingPlaced).into(),
                };
            };
            ahead.push(claim.gang);
            handover = Some(WaitRule::Handover { until: claim.stored.until });
            let obstacle = Obstacle::BehindOthers { first: claim.gang.key.to_string(), until: None };
            infeasible.push(InfeasibleCluster { cluster: feasible.cluster.clone(), obstacle });
        }
        infeasible.sort_by(|one, other| one.cluster.cmp(&other.cluster));
        let candidates = obstacles(&infeasible).collect();
        let mut temporary =
            infeasible.iter().map(|cluster| &cluster.obstacle).filter(|obstacle| !is_permanent(obstacle));
        let cause = match (temporary.next(), ahead.iter().min_by_key(|gang| gang.order)) {
            (None, _) => WaitCause::Impossible,
            (Some(Obstacle::BeyondEntitlement(shortfall)), _)
                if temporary.all(|other| matches!(other, Obstacle::BeyondEntitlement(_))) =>
            {
                return Reason { candidates, ..self.over_quota(request, shortfall.clone()) };
            }
            (_, Some(first)) => WaitCause::BehindOthers { ahead: ahead.len() as u64, first: first.key.to_string() },
            (_, None) => WaitCause::NoRoom,
        };
        let rule = denied.iter().find_map(|model| self.over_quota(request, model.shortfall.clone()).rule);
        Reason { cause, candidates, rule: rule.or(handover) }
    }

    /// Names the workload that has stood for a gang's class, if it needs longer to finish or save and so has not fitted.
    fn longer_one_ahead(&self, request: &PlacementRequest<'a>) -> Option<WaitCause> {
        let state = self.cycle.context.state;
        let pool = &request.class.pool;
        let members = self.cycle.pools[self.cycle.pool_index(pool)?].classes.members.get(request.class)?;
        let mut ahead = members.range(..request.position).filter_map(|position| state.queue_entry(pool, *position));
        let first = ahead.find(|entry| !self.cycle.decisions.placed.contains(&entry.uid))?;
        let first = state.workload(&first.key)?;
        let is_longer = time_to_progress(state, first) > time_to_progress(state, request.workload);
        is_longer.then(|| WaitCause::BehindOthers { ahead: 1, first: first.key.to_string() })
    }

    /// Describes a gang's claim or reservation.
    fn reserved(&mut self, request: &PlacementRequest<'a>) -> Option<Reserved> {
        if let Some(claim) = self.cycle.claims.of(request.workload.uid).map(|claim| &claim.stored) {
            let nodes: BTreeSet<_> =
                claim.placement.iter().flat_map(|group| &group.nodes).map(|share| &share.node).collect();
            let last = claim.last.and_then(|uid| self.cycle.context.state.workload_by_uid(uid)).and_then(|workload| {
                let attempt = workload.live_attempt()?;
                let basis = match attempt.stop {
                    Some(_) => Basis::Ending,
                    None if attempt.ending().next().is_some() => Basis::Shrinking,
                    None => workload.declared_end(attempt, self.cycle.context.now).map(|_| Basis::Declared)?,
                };
                Some(AwaitedEnd { workload: workload.key.to_string(), basis: Some(basis) })
            });
            let at = claim.kept_until.is_none().then(|| claim.until.max(self.cycle.context.now));
            return Some(Reserved { cluster: claim.cluster.clone(), nodes: nodes.len() as u32, at, last });
        }
        let start = Reserver { cycle: self.cycle, surveys: self.surveys }.start_on_reserved(request, &request.gang);
        let (at, last) = start.map_or((None, None), |(_, start)| (start.at, start.last));
        let active = self.cycle.reservations.of(request.workload)?;
        // That estimate knows only running attempts, but a gang with a claim on these nodes comes first.
        let is_in_the_way = |claim: &&ActiveClaim<'_>| {
            let mut shares = claim.stored.placement.iter().flat_map(|group| &group.nodes);
            claim.cluster == active.cluster && shares.any(|share| active.stored.nodes.contains(&share.node))
        };
        let (at, last) = match self.cycle.claims.iter().find(is_in_the_way) {
            Some(claim) => (None, Some(AwaitedEnd { workload: claim.gang.key.to_string(), basis: None })),
            None => (at, last),
        };
        Some(Reserved { cluster: active.stored.cluster.clone(), nodes: active.rows.len() as u32, at, last })
    }

    /// Returns the pools that exceed their entitlements, each with the first resource in which it does.
    fn borrowers(&self) -> Vec<Borrower> {
        let borrower = |pool: &PoolName| {
            self.cycle.ledger.divided.iter().find_map(|resource| {
                let (held, entitled) = self.cycle.ledger.excess(pool, resource, &NOTHING)?;
                Some(Borrower { pool: pool.clone(), resource: resource.clone(), held, entitled })
            })
        };
        self.cycle.context.state.indices.usage.keys().filter_map(borrower).collect()
    }
}

impl<'a> Step<'a> for Explainer<'_, 'a> {
    fn cycle(&mut self) -> &mut Cycle<'a> {
        self.cycle
    }
}
