//! Tells when preemption will make room for a waiting gang, or why it won't.

use std::collections::BTreeSet;

use protocol::ids::{PoolName, UnixMs};
use protocol::workload::Preemptible;

use super::order::Queued;
use super::reservations::ReservationAccess;
use super::search::Search;
use super::step::Step;
use super::waits::Explainer;
use crate::quota::ledger::NOTHING;
use crate::state::reasons::{Borrower, WaitDetail, WaitRule, Waiting};
use crate::state::usage::total;
use crate::state::{QueueEntry, QueueKey};

/// The most workloads that a detail names.
const NAMED_WORKLOADS: usize = 3;

/// A preemption that is not due yet.
pub(super) struct ComingPreemption<'a> {
    rule: WaitRule,
    /// The pools of its victims.
    pools: BTreeSet<&'a PoolName>,
}

impl<'a> Explainer<'_, 'a> {
    /// Searches for a gang's victims as if its reclaim delay were over. That is too slow for whole queues.
    pub(super) fn coming_preemption(
        &mut self,
        gang: &'a QueueEntry,
        position: QueueKey,
    ) -> Option<ComingPreemption<'a>> {
        let pool = self.cycle.pool_index(&gang.class.pool)?;
        let ripe_at = self.cycle.reclaims_from(pool, gang);
        if ripe_at <= self.cycle.context.now
            || self.cycle.decisions.placed.contains(&gang.uid)
            || self.cycle.claims.of(gang.uid).is_some()
        {
            return None;
        }
        let request = self.cycle.request(gang).ok()?;
        if self.cycle.could_strand_gang_ahead(&request) {
            return None;
        }
        let is_within = self.cycle.ledger.is_entitled_to(&gang.class.pool, &request.needs, &NOTHING);
        if !is_within && !self.cycle.pools[pool].gives_way {
            return None;
        }
        let queued = Queued { pool, position, class: &gang.class };
        let set = Search::new(self.cycle, self.surveys)
            .avoiding(&request, |search| search.find_room(queued, &request, is_within, true))?;
        let rule = match set.protected_until().filter(|until| *until > ripe_at) {
            Some(until) => WaitRule::MinRunTime { until },
            None => WaitRule::ReclaimDelay { until: ripe_at },
        };
        let pools: BTreeSet<_> = set.victims.iter().map(|pick| &pick.workload.pool).collect();
        (!pools.is_empty()).then_some(ComingPreemption { rule, pools })
    }

    /// Returns the further rules that decide when a gang starts. `turn` is when it gets one.
    pub(super) fn details(&mut self, gang: &'a QueueEntry, waiting: &Waiting, turn: Option<UnixMs>) -> Vec<WaitDetail> {
        let kept_until = self.cycle.claims.of(gang.uid).and_then(|claim| claim.stored.kept_until);
        let mut details = Vec::from_iter(kept_until.map(|until| WaitDetail::KeepsNodes { until }));
        details.extend(turn.map(|at| WaitDetail::Turn { at }));
        let Ok(request) = self.cycle.request(gang) else { return details };
        if request.admission.may_backfill()
            && self.cycle.reservations.widens(&request.backfill_access, &ReservationAccess::ALL)
        {
            let mut fits = |access: &ReservationAccess| {
                self.cycle.evaluate_clusters(&request, &request.gang, access).feasible().next().is_some()
            };
            details.extend(
                (fits(&ReservationAccess::ALL) && !fits(&request.backfill_access)).then_some(WaitDetail::CannotSave),
            );
        }
        if waiting.rule == Some(WaitRule::NoVictims) {
            let clusters = self.cycle.placer.targets.values().filter(|target| request.permits(target));
            let firm = clusters.flat_map(|target| target.live()).filter(|(workload, attempt)| {
                workload.spec.preemptible == Preemptible::No && total(&attempt.placement).gpu_milli > 0
            });
            let workloads = Vec::from_iter(firm.take(NAMED_WORKLOADS).map(|(workload, _)| workload.key.to_string()));
            details.extend((!workloads.is_empty()).then_some(WaitDetail::NonPreemptible { workloads }));
        }
        details
    }

    /// Returns the rule that delays or prevents a preemption for a gang. If its victims are known, `lent` keeps only
    /// their pools.
    pub(super) fn preemption_rule(
        &self,
        gang: &QueueEntry,
        coming: Option<ComingPreemption<'a>>,
        lent: &mut Vec<Borrower>,
    ) -> Option<WaitRule> {
        if let Some(ComingPreemption { rule, pools }) = coming {
            lent.retain(|borrower| pools.contains(&borrower.pool));
            return Some(rule);
        }
        if let Some(earmark) = self.cycle.earmarks.all.get(&gang.uid) {
            return Some(WaitRule::MinRunTime { until: earmark.until }).filter(|_| !earmark.is_turn);
        }
        let pool = self.cycle.pool_index(&gang.class.pool).filter(|_| !lent.is_empty())?;
        let until = self.cycle.reclaims_from(pool, gang);
        if until > self.cycle.context.now && self.cycle.focus.is_none() {
            return Some(WaitRule::ReclaimDelay { until });
        }
        // The victims of the gangs ahead may leave room for one that can be backfilled.
        let may_follow = !self.cycle.pools[pool].earmarked.is_empty() && gang.class.preemptible == Preemptible::Yes;
        if let Some(until) = self.cycle.earmarks.all.values().map(|earmark| earmark.until).min().filter(|_| may_follow)
        {
            return Some(WaitRule::MinRunTime { until });
        }
        (self.cycle.focus.is_some() || self.surveys.covers_all()).then_some(WaitRule::NoVictims)
    }
}
