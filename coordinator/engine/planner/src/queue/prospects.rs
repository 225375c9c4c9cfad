//! Decides quickly whether a search for victims could help a blocked gang, and from when on. On a full fleet it
//! can't for nearly all of them, and they must not use up the budget of the others.

use std::sync::Arc;

use protocol::ids::UnixMs;
use protocol::pool::{Resource, WithinPool};

use super::order::Queued;
use super::request::PlacementRequest;
use super::room::View;
use super::survey::Survey;
use super::{PlanContext, SchedulingPass};
use crate::level::Level;
use crate::quota::ledger::{Ledger, NOTHING};
use crate::quota::reclaim::{Rights, is_gpu};
use crate::state::attained_service::step;
use crate::state::{EquivalenceClass, QueueEntry};

impl<'a> SchedulingPass<'a> {
    /// Returns the end of a gang's reclaim delay. The delays of a pool's gangs run side by side.
    pub(super) fn reclaims_from(&self, pool: usize, gang: &QueueEntry) -> UnixMs {
        let PlanContext { state, now } = self.context;
        if gang.is_retry && state.workload(&gang.key).is_some_and(|gang| gang.keeps_nodes_until(now).is_some()) {
            return gang.since;
        }
        let delay_ms =
            state.pools.reclaim_after(&gang.class.pool).map_or(self.memory.reclaim_after_ms, |delay| delay.0);
        let of_pool = self.pools[pool].blocked_since;
        let blocked = self.memory.blocked_since(gang.uid).map_or(of_pool, |own| own.min(of_pool));
        blocked.max(gang.since).plus(delay_ms)
    }

    /// Returns whether the budget allows a search for a gang.
    pub(super) fn has_search(&mut self, gang: &QueueEntry) -> bool {
        self.focus.is_some_and(|focus| Arc::ptr_eq(&focus.class, &gang.class)) || self.review.may_search(gang)
    }

    pub(super) fn has_backfills_under_review(&mut self, request: &PlacementRequest<'a>) -> bool {
        if !self.has_backfills(request) {
            return false;
        }
        self.survey_window();
        self.review.surveys.values().any(|survey| survey.candidates.have_bypassed(request.workload.uid))
    }

    /// Returns false if a search in this plan would certainly not get a gang a claim, or is not due.
    pub(super) fn may_get_claim(&mut self, queued: Queued<'a>, is_within: bool) -> bool {
        if !self.review.is_open() && !self.focus.is_some_and(|focus| std::ptr::eq(&*focus.class, queued.class)) {
            return false;
        }
        self.survey_window();
        let Queued { class, position, .. } = queued;
        let (at_once, after_delay) =
            if self.pools[queued.pool].gives_way { self.has_own_victims(queued) } else { (false, false) };
        let outlook = View::Outlook(&self.review.surveys);
        let version = self.decisions();
        let at_once = at_once
            || (is_within
                && self.rooms.of((class, position), &mut self.placer.targets, outlook, version).may_hold(class));
        if let Some(at) = self.next_step_at(queued) {
            self.plan_again_at(at);
        }
        let may_reclaim = |pass: &mut Self| pass.may_fit_without_borrowers(queued) || pass.lacks_reserved_model(class);
        if !(at_once || after_delay || (is_within && may_reclaim(self))) {
            return false;
        }
        let Some(gang) = self.entry(queued) else { return false };
        let ripe_at = self.reclaims_from(queued.pool, gang);
        if ripe_at > self.context.now {
            self.plan_again_at(ripe_at);
        }
        // The workloads behind these may be due although they are not.
        let is_special = gang.is_retry || self.earmarks.all.contains_key(&gang.uid);
        is_special || ((at_once || ripe_at <= self.context.now) && self.has_search(gang))
    }

    /// Returns when the next attempt of a gang's pool may give way for its attained service.
    fn next_step_at(&self, queued: Queued<'a>) -> Option<UnixMs> {
        let surveys = self.review.surveys.values().filter(|_| self.pools[queued.pool].gives_way);
        surveys.filter_map(|survey| survey.candidates.of_pool(&queued.class.pool)?.next_step_at).min()
    }

    /// Returns the GPU model of a gang that is within its pool's reservation of that model.
    fn reserved_model(&self, class: &EquivalenceClass) -> Option<Resource> {
        let spec = self.context.state.pools.spec(&class.pool).filter(|_| self.context.state.level >= Level(8))?;
        let [model] = &class.gang.iter().find(|group| group.each.gpu_milli > 0)?.skus[..] else { return None };
        let model = Resource::Model(model.clone());
        let wanted = self.ledger.will_hold(&class.pool, &model).saturating_add(class.total.gpu_milli);
        (wanted <= spec.quota(&model).reservation).then_some(model)
    }

    /// Returns false if no idle GPUs of its model can keep such a gang from its reservation.
    fn lacks_reserved_model(&self, class: &EquivalenceClass) -> bool {
        let is_idle = |model| self.placer.targets.values().any(|target| target.initially_free().of(&model) > 0);
        self.placer.targets.len() > 1 && self.reserved_model(class).is_some_and(is_idle)
    }

    /// Returns true if a gang is within its pool's reservation, and what pools have borrowed may not get it that:
    ///
    /// - Idle GPUs of its model, in clusters that it may not use, raise the entitlements of others.
    /// - A borrower has shares of GPUs, so it may have to give up more than it has borrowed before a whole one is free.
    pub(super) fn needs_its_reservation(&self, request: &PlacementRequest<'a>) -> bool {
        let PlanContext { state, now } = self.context;
        let is_idle_elsewhere = |model: Resource| {
            self.placer
                .targets
                .values()
                .any(|target| target.initially_free().of(&model) > 0 && !request.permits(target))
        };
        let mut pools = self.review.surveys.values().flat_map(|survey| &survey.candidates.pools);
        self.reserved_model(request.class).is_some_and(is_idle_elsewhere)
            || (state.level >= Level(8)
                && pools.any(|pool| pool.borrows && pool.has_shares)
                && Rights::new(state, &self.ledger, request.workload, false, now).is_guaranteed)
    }

    /// Returns whether a gang's pool may have victims for it at once, and after the reclaim delay.
    fn has_own_victims(&self, queued: Queued<'a>) -> (bool, bool) {
        let PlanContext { state, now } = self.context;
        let class = queued.class;
        let own = || self.review.surveys.values().filter_map(|survey| survey.candidates.of_pool(&class.pool));
        let by_priority =
            || state.pools.spec(&class.pool).is_some_and(|spec| spec.preemption_within == WithinPool::ByPriority);
        let is_shorter = |longest: u64| {
            let gang = self.entry(queued).and_then(|entry| state.workload(&entry.key));
            gang.is_some_and(|gang| step(gang.length(now)) < longest)
        };
        (
            own().any(|pool| pool.has_members || pool.lowest_claim < class.priority),
            (own().any(|pool| pool.lowest_attempt < class.priority) && by_priority())
                || own().map(|pool| pool.longest).max().filter(|longest| *longest > 0).is_some_and(is_shorter),
        )
    }

    fn may_fit_without_borrowers(&mut self, Queued { class, position, .. }: Queued<'a>) -> bool {
        let version = self.decisions();
        let surveys = &self.review.surveys;
        let ledger = &self.ledger;
        // Both only shrink, so the bound need not follow each of a thousand preemptions.
        self.review.borrowed.take_if(|(as_of, ..)| version > *as_of + 16);
        let (_, gpus, has_others) = *self.review.borrowed.get_or_insert_with(|| {
            let pools = || surveys.values().flat_map(|survey| &survey.candidates.pools);
            let mut others = ledger.divided.iter().filter(|resource| !is_gpu(resource));
            let has_others = others.any(|resource| pools().any(|pool| ledger.will_exceed(pool.name, resource)));
            (version, surveys.values().map(|survey| obtainable_gpus(survey, ledger)).max().unwrap_or(0), has_others)
        });
        let is_borrowed = if class.total.gpu_milli == 0 { has_others } else { class.total.gpu_milli <= gpus };
        is_borrowed
            && self.rooms.of((class, position), &mut self.placer.targets, View::Reclaimable(surveys), 0).may_hold(class)
    }
}

/// Returns the most GPUs that are free in a cluster once all pools are back at their entitlements, in thousandths.
fn obtainable_gpus(survey: &Survey<'_>, ledger: &Ledger<'_>) -> u64 {
    let borrowed = survey.candidates.pools.iter().filter(|pool| pool.borrows).map(|pool| {
        let excess =
            |resource: &Resource| ledger.excess(pool.name, resource, &NOTHING).map(|(held, entitled)| held - entitled);
        let excess: u64 = ledger.divided.iter().filter(|resource| is_gpu(resource)).filter_map(excess).sum();
        // A share may take more of a device than it requests.
        if excess == 0 {
            0
        } else if pool.has_shares {
            u64::MAX
        } else {
            pool.gpus.min(excess - 1 + pool.largest)
        }
    });
    let claimed = survey.candidates.pools.iter().filter(|pool| pool.will_borrow).map(|pool| pool.slowly_claimed_gpus);
    borrowed.chain(claimed).fold(survey.free_gpus(), u64::saturating_add)
}
