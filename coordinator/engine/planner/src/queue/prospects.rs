//! Decides quickly whether a search for victims could help a blocked gang, and from when on. On a full fleet it
//! can't for nearly all of them.

use std::cell::LazyCell;

use protocol::ids::UnixMs;
use protocol::pool::{Resource, WithinPool};

use super::PlanContext;
use super::order::Queued;
use super::request::PlacementRequest;
use super::room::View;
use super::search::Search;
use super::survey::Survey;
use crate::level::Level;
use crate::quota::ledger::{Ledger, NOTHING};
use crate::quota::reclaim::{Rights, is_gpu};
use crate::state::EquivalenceClass;
use crate::state::attained_service::step;

impl<'a> Search<'_, 'a> {
    pub(super) fn has_running_backfills(&mut self, request: &PlacementRequest<'a>) -> bool {
        if !self.cycle.has_backfills(request) {
            return false;
        }
        self.survey_fleet();
        self.surveys.all.values().any(|survey| survey.candidates.have_bypassed(request.workload.uid))
    }

    /// Returns false if a search in this plan would certainly not get a gang a claim, or is not due.
    pub(super) fn may_get_claim(&mut self, queued: Queued<'a>, is_within: bool) -> bool {
        self.survey_fleet();
        let Queued { class, position, .. } = queued;
        let (at_once, after_delay) =
            if self.cycle.pools[queued.pool].gives_way { self.has_own_victims(queued) } else { (false, false) };
        let outlook = View::Outlook(&self.surveys.all);
        let version = self.cycle.version();
        let at_once = at_once
            || (is_within
                && self
                    .cycle
                    .rooms
                    .of((class, position), &mut self.cycle.placer.targets, outlook, version)
                    .may_hold(class));
        if let Some(at) = self.next_step_at(queued) {
            self.cycle.plan_again_at(at);
        }
        let may_reclaim = |step: &mut Self| step.may_fit_without_borrowers(queued) || step.lacks_reserved_model(class);
        if !(at_once || after_delay || (is_within && may_reclaim(self))) {
            return false;
        }
        let Some(gang) = self.cycle.entry(queued) else { return false };
        let ripe_at = self.cycle.reclaims_from(queued.pool, gang);
        if ripe_at > self.cycle.context.now {
            self.cycle.plan_again_at(ripe_at);
        }
        // The workloads behind these may be due although they are not.
        let is_special = gang.is_retry || self.cycle.earmarks.all.contains_key(&gang.uid);
        is_special || at_once || ripe_at <= self.cycle.context.now
    }

    /// Returns when the next attempt of a gang's pool may give way for its attained service.
    fn next_step_at(&self, queued: Queued<'a>) -> Option<UnixMs> {
        let surveys = self.surveys.all.values().filter(|_| self.cycle.pools[queued.pool].gives_way);
        surveys.filter_map(|survey| survey.candidates.of_pool(&queued.class.pool)?.next_step_at).min()
    }

    /// Returns the GPU model of a gang that may be within a reservation of that model, by its pool or by one above it.
    fn reserved_model(&self, class: &EquivalenceClass) -> Option<Resource> {
        let state = self.cycle.context.state;
        if state.level < Level(8) {
            return None;
        }
        let [model] = &class.gang.iter().find(|group| group.each.gpu_milli > 0)?.skus[..] else { return None };
        let model = Resource::Model(model.clone());
        let wanted = self.cycle.ledger.will_hold(&class.pool, &model).saturating_add(class.total.gpu_milli);
        let mut specs = state.pools.with_ancestors(&class.pool).filter_map(|pool| state.pools.spec(pool));
        specs.any(|spec| wanted <= spec.quota(&model).reservation).then_some(model)
    }

    /// Returns false if no idle GPUs of its model can keep such a gang from its reservation.
    fn lacks_reserved_model(&self, class: &EquivalenceClass) -> bool {
        let is_idle = |model| self.cycle.placer.targets.values().any(|target| target.initially_free().of(&model) > 0);
        self.cycle.placer.targets.len() > 1 && self.reserved_model(class).is_some_and(is_idle)
    }

    /// Returns true if a gang is within a reservation, and what pools have borrowed may not get it that:
    ///
    /// - Idle GPUs of its model, in clusters that it may not use, raise the entitlements of others.
    /// - A borrower has shares of GPUs, so it may have to give up more than it has borrowed before a whole one is free.
    pub(super) fn needs_its_reservation(&self, request: &PlacementRequest<'a>) -> bool {
        let PlanContext { state, now } = self.cycle.context;
        let is_idle_elsewhere = |model: Resource| {
            self.cycle
                .placer
                .targets
                .values()
                .any(|target| target.initially_free().of(&model) > 0 && !request.permits(target))
        };
        let rights = LazyCell::new(|| Rights::new(state, &self.cycle.ledger, request.workload, false, now));
        let mut pools = self.surveys.all.values().flat_map(|survey| &survey.candidates.pools);
        self.reserved_model(request.class).is_some_and(is_idle_elsewhere)
            || (state.level >= Level(8)
                && request.class.total.gpu_milli > 0
                && pools.any(|pool| pool.borrows && pool.has_shares && rights.is_reserved_against(pool.name)))
    }

    /// Returns whether a gang's pool may have victims for it at once, and after the reclaim delay.
    fn has_own_victims(&self, queued: Queued<'a>) -> (bool, bool) {
        let PlanContext { state, now } = self.cycle.context;
        let class = queued.class;
        let own = || self.surveys.all.values().filter_map(|survey| survey.candidates.of_pool(&class.pool));
        let by_priority =
            || state.pools.spec(&class.pool).is_some_and(|spec| spec.preemption_within == WithinPool::ByPriority);
        let is_shorter = |longest: u64| {
            let gang = self.cycle.entry(queued).and_then(|entry| state.workload(&entry.key));
            gang.is_some_and(|gang| step(gang.length(now)) < longest)
        };
        (
            own().any(|pool| pool.has_members || pool.lowest_claim < class.priority),
            (own().any(|pool| pool.lowest_attempt < class.priority) && by_priority())
                || own().map(|pool| pool.longest).max().filter(|longest| *longest > 0).is_some_and(is_shorter),
        )
    }

    fn may_fit_without_borrowers(&mut self, Queued { class, position, .. }: Queued<'a>) -> bool {
        let version = self.cycle.version();
        let surveys = &self.surveys.all;
        let ledger = &self.cycle.ledger;
        // Both only shrink, so the bound need not follow each of a thousand preemptions.
        self.surveys.borrowed.take_if(|(as_of, ..)| version > *as_of + 16);
        let (_, gpus, has_others) = *self.surveys.borrowed.get_or_insert_with(|| {
            let pools = || surveys.values().flat_map(|survey| &survey.candidates.pools);
            let mut others = ledger.divided.iter().filter(|resource| !is_gpu(resource));
            let has_others = others.any(|resource| pools().any(|pool| ledger.will_exceed(pool.name, resource)));
            (version, surveys.values().map(|survey| obtainable_gpus(survey, ledger)).max().unwrap_or(0), has_others)
        });
        let is_borrowed = if class.total.gpu_milli == 0 { has_others } else { class.total.gpu_milli <= gpus };
        is_borrowed
            && self
                .cycle
                .rooms
                .of((class, position), &mut self.cycle.placer.targets, View::Reclaimable(surveys), 0)
                .may_hold(class)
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
