//! Tells when preemption will make room for a waiting gang, or why it won't.

use std::collections::BTreeSet;

use protocol::ids::PoolName;
use protocol::workload::Preemptible;

use super::SchedulingPass;
use super::order::Queued;
use crate::quota::ledger::NOTHING;
use crate::state::reasons::{Borrower, WaitRule};
use crate::state::{QueueEntry, QueueKey};

/// A preemption that is not due yet.
pub(super) struct ComingPreemption<'a> {
    rule: WaitRule,
    /// The pools of its victims.
    pools: BTreeSet<&'a PoolName>,
}

impl<'a> SchedulingPass<'a> {
    pub(super) fn pool_index(&self, gang: &QueueEntry) -> Option<usize> {
        self.pools.binary_search_by(|pool| pool.name.cmp(&gang.class.pool)).ok()
    }

    /// Searches for a gang's victims as if its reclaim delay were over. That is too slow for whole queues.
    pub(super) fn coming_preemption(
        &mut self,
        gang: &'a QueueEntry,
        position: QueueKey,
    ) -> Option<ComingPreemption<'a>> {
        let pool = self.pool_index(gang)?;
        let ripe_at = self.reclaims_from(pool, gang);
        if ripe_at <= self.context.now || self.placed.contains(&gang.uid) || self.claims.of(gang.uid).is_some() {
            return None;
        }
        let request = self.request(gang).ok()?;
        if self.could_strand_gang_ahead(&request) {
            return None;
        }
        let is_within = self.ledger.is_entitled_to(&gang.class.pool, &request.needs, &NOTHING);
        if !is_within && !self.pools[pool].gives_way {
            return None;
        }
        self.survey_window();
        let queued = Queued { pool, position, class: &gang.class };
        let set = self.avoiding(&request, |pass| pass.find_room(queued, &request, is_within, true))?;
        let rule = match set.protected_until().filter(|until| *until > ripe_at) {
            Some(until) => WaitRule::MinRunTime { until },
            None => WaitRule::ReclaimDelay { until: ripe_at },
        };
        let pools: BTreeSet<_> = set.victims.iter().map(|pick| &pick.workload.pool).collect();
        (!pools.is_empty()).then_some(ComingPreemption { rule, pools })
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
        if let Some(earmark) = self.earmarks.all.get(&gang.uid) {
            return Some(WaitRule::MinRunTime { until: earmark.until });
        }
        let pool = self.pool_index(gang).filter(|_| !lent.is_empty())?;
        let until = self.reclaims_from(pool, gang);
        if until > self.context.now && self.focus.is_none() {
            return Some(WaitRule::ReclaimDelay { until });
        }
        // The victims of the gangs ahead may leave room for one that can be backfilled.
        let may_follow = !self.pools[pool].earmarked.is_empty() && gang.class.preemptible == Preemptible::Yes;
        if let Some(until) = self.earmarks.all.values().map(|earmark| earmark.until).min().filter(|_| may_follow) {
            return Some(WaitRule::MinRunTime { until });
        }
        (self.focus.is_some() || self.review.is_complete()).then_some(WaitRule::NoVictims)
    }
}
