//! Looks for proof that a job could run: a site and permitted victims that leave room for it, wherever the claims of
//! other jobs are. The search is greedy, so it can miss a witness.

use std::collections::BTreeSet;

use engine::state::{TimelineEvent, Workload};
use protocol::pool::{Amounts, Resource, WithinPool};
use protocol::resources::Resources;
use protocol::workload::{GroupNeed, Preemptible};

use super::claims::Claim;
use super::quotas::{ByPool, apart_from, is_gpu, is_within_limits, spares_static_reservations, spec};
use super::snapshot::{Job, Site, Snapshot, Tenant};
use super::victims::TURN_MS;

/// The right by which a job would run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right {
    /// It borrows idle capacity, and preempts nothing.
    Borrowing,
    /// Its pool stays within its entitlement.
    Entitlement,
    /// It replaces lower priorities of its pool, which does not grow.
    Priority,
}

pub struct Question<'a> {
    pub snapshot: &'a Snapshot<'a>,
    pub job: &'a Job,
    pub right: Right,
    /// What is in use on each node.
    pub used: &'a [Resources],
    /// What the jobs ahead of it in its pool need, apart from `rivals`.
    pub ahead: &'a Amounts,
    pub rivals: &'a [&'a Claim],
}

impl Question<'_> {
    /// Returns the victims of a witness, as indices of running attempts.
    pub fn witness(&self) -> Option<BTreeSet<usize>> {
        self.job.sites.iter().find_map(|site| {
            let mut avoided = vec![false; self.used.len()];
            // Either there is room for all rivals, or the job stays off the nodes to which some are confined.
            Search::new(self, site).run(self.rivals, &avoided).or_else(|| {
                let (confined, others): (Vec<&Claim>, _) = self.rivals.iter().partition(|claim| claim.is_confined());
                confined.iter().flat_map(|claim| &claim.nodes).for_each(|node| avoided[*node] = true);
                confined.first().and_then(|_| Search::new(self, site).run(&others, &avoided))
            })
        })
    }
}

struct Search<'q, 'a> {
    question: &'q Question<'a>,
    site: &'q Site,
    needs: Amounts,
    demand: Amounts,
    used: Vec<Resources>,
    /// Indices of running attempts.
    victims: BTreeSet<usize>,
    released: ByPool,
}

impl<'q, 'a> Search<'q, 'a> {
    fn new(question: &'q Question<'a>, site: &'q Site) -> Self {
        let needs = question.job.needs_at(site);
        Self {
            question,
            site,
            needs,
            demand: question.job.demand(),
            used: question.used.to_vec(),
            victims: BTreeSet::new(),
            released: ByPool::default(),
        }
    }

    fn run(mut self, rivals: &[&Claim], avoided: &[bool]) -> Option<BTreeSet<usize>> {
        let Question { snapshot, job, .. } = *self.question;
        for group in &job.gang {
            let displaced: u64 = rivals.iter().map(|claim| claim.displaces(group, self.site)).sum();
            let mut missing = u64::from(group.count) + displaced;
            let mut nodes: Vec<usize> =
                snapshot.fleet.nodes_for(self.site, group).filter(|node| !avoided[*node]).collect();
            nodes.sort_by_key(|node| self.used[*node].gpu_milli);
            nodes.iter().for_each(|node| missing -= self.fill(*node, group, missing));
            nodes.iter().for_each(|node| missing -= self.clear(*node, group, missing));
            if missing > 0 {
                return None;
            }
        }
        // Borrowers can also be in the way by using up a limit, or all that STATIC reservations leave.
        let mut others = (0..snapshot.running.len()).filter(|index| {
            let tenant = &snapshot.running[*index];
            tenant.attempt.cluster == self.site.0 && tenant.holds.of(&Resource::Gpu) > 0
        });
        if !self.has_right() {
            return None;
        }
        while !self.is_admitted() {
            let victim = others.find(|index| self.may_preempt(*index))?;
            self.preempt(victim);
        }
        Some(self.victims)
    }

    /// Places up to `wanted` members on a node's free capacity, and returns how many.
    fn fill(&mut self, node: usize, group: &GroupNeed, wanted: u64) -> u64 {
        let members = self.question.snapshot.fleet.slots(node, self.used[node], group).min(wanted);
        self.used[node] += group.each.times(members);
        members
    }

    /// Does the same with preemptions. Victims that make no room are spared.
    fn clear(&mut self, node: usize, group: &GroupNeed, wanted: u64) -> u64 {
        let snapshot = self.question.snapshot;
        let mut placed = self.fill(node, group, wanted);
        let mut useless = vec![];
        for &index in &snapshot.running_on[node] {
            if placed < wanted && self.may_preempt(index) {
                self.preempt(index);
                useless.push(index);
                let more = self.fill(node, group, wanted - placed);
                if more > 0 {
                    placed += more;
                    useless.clear();
                }
            }
        }
        for index in useless {
            let tenant = &snapshot.running[index];
            tenant.footprint.iter().for_each(|(node, resources)| self.used[*node] += *resources);
            self.released.take(snapshot.state, &tenant.workload.pool, &tenant.holds);
            self.victims.remove(&index);
        }
        placed
    }

    fn preempt(&mut self, index: usize) {
        let snapshot = self.question.snapshot;
        let tenant = &snapshot.running[index];
        for (node, resources) in &tenant.footprint {
            self.used[*node] = self.used[*node].saturating_sub(resources);
        }
        self.released.add(snapshot.state, &tenant.workload.pool, &tenant.holds);
        self.victims.insert(index);
    }

    fn may_preempt(&self, index: usize) -> bool {
        let Question { snapshot, job, right, .. } = *self.question;
        let Tenant { workload, holds, attempt, .. } = &snapshot.running[index];
        let pool = &workload.pool;
        if right == Right::Borrowing || workload.spec.preemptible == Preemptible::No || self.victims.contains(&index) {
            return false;
        }
        if attempt.decision.turn.is_some() && !self.is_reserved() {
            return false;
        }
        let settings = spec(snapshot.state, pool);
        if pool == job.pool() {
            return settings.preemption_within == WithinPool::ByPriority
                && workload.spec.priority < job.workload.spec.priority
                && !((right == Right::Entitlement || !job.uses_gpus()) && would_repeat(&job.workload, workload));
        }
        if right == Right::Priority {
            return false;
        }
        let held_in = |pool, resource| snapshot.held_later.of(pool, resource) - self.released.of(pool, resource);
        let held = |resource| held_in(pool, resource);
        let branch = || apart_from(snapshot.state, pool, job.pool());
        if job.uses_gpus() && holds.of(&Resource::Gpu) == 0 {
            return held(&Resource::Cpu) > settings.quota(&Resource::Cpu).reservation;
        }

        let is_reserved = |model| held(model) <= settings.quota(model).reservation;
        if holds.0.keys().filter(|resource| matches!(resource, Resource::Model(_))).any(is_reserved) {
            return false;
        }
        // An attempt gets its turn if its pool would lose more of a reservation than the job gains.
        let loses_more = |(resource, amount)| {
            branch().any(|pool| {
                let settings = spec(snapshot.state, pool);
                let mut reserved = settings.quota(resource).reservation;
                if *resource == Resource::Gpu {
                    let models = settings.resources.0.iter().filter(|(model, _)| matches!(model, Resource::Model(_)));
                    reserved = reserved.max(models.map(|(_, quota)| quota.reservation).sum());
                }
                reserved > 0
                    && amount
                        > snapshot.held_later.of(pool, resource).saturating_sub(reserved)
                            + self.demand.of(&Resource::Gpu)
            })
        };
        let ran_ms = snapshot.now_ms - attempt.bound_at.0;
        let would_lose_most = workload.spec.checkpoint_interval.is_none()
            && workload.spec.expected_duration.is_some_and(|declared| (ran_ms..=2 * ran_ms).contains(&declared.0));
        let is_young = ran_ms < TURN_MS || would_lose_most || workload.attempts.len() > 1;
        if is_young && !self.is_reserved() && holds.iter().filter(|(resource, _)| is_gpu(resource)).any(loses_more) {
            return false;
        }
        snapshot.divided.iter().any(|resource| {
            let is_lacking = is_gpu(resource) == job.uses_gpus() && self.demand.of(resource) > 0;
            is_lacking
                && holds.of(resource) > 0
                && branch().all(|pool| held_in(pool, resource) > snapshot.entitled.of(pool, resource))
        })
    }

    /// Returns true if the job's GPUs are within its pool's reservation, whatever is bound before it.
    fn is_reserved(&self) -> bool {
        let Question { snapshot, job, ahead, rivals, .. } = *self.question;
        let claimed = |resource| -> u64 {
            rivals
                .iter()
                .filter(|claim| claim.job.pool() == job.pool())
                .map(|claim| claim.job.needs_at_most().of(resource))
                .sum()
        };
        self.demand.iter().filter(|(resource, _)| is_gpu(resource)).any(|(resource, more)| {
            let wanted = snapshot.held.of(job.pool(), resource) + ahead.of(resource) + claimed(resource) + more;
            wanted <= spec(snapshot.state, job.pool()).quota(resource).reservation
        })
    }

    /// Returns what pools hold without the victims.
    fn without_victims(&self, held: &ByPool) -> ByPool {
        let snapshot = self.question.snapshot;
        let mut held = held.clone();
        for tenant in self.victims.iter().map(|index| &snapshot.running[*index]) {
            held.take(snapshot.state, &tenant.workload.pool, &tenant.holds);
        }
        held
    }

    /// Returns the most that pools can hold by the time that it is the job's turn.
    fn committed(&self) -> ByPool {
        let Question { snapshot, job, ahead, rivals, .. } = *self.question;
        let mut held = self.without_victims(&snapshot.held);
        held.add(snapshot.state, job.pool(), ahead);
        rivals.iter().for_each(|claim| held.add(snapshot.state, claim.job.pool(), &claim.job.needs_at_most()));
        held
    }

    fn has_right(&self) -> bool {
        let Question { snapshot, job, right, .. } = *self.question;
        let is_replaced = |resource| self.needs.of(resource) <= self.released.of(job.pool(), resource);
        match right {
            Right::Borrowing => true,
            Right::Entitlement => snapshot.is_entitled(job.pool(), &self.committed(), &self.needs),
            Right::Priority => snapshot.divided.iter().all(is_replaced),
        }
    }

    fn is_admitted(&self) -> bool {
        let Question { snapshot, job, used, rivals, .. } = *self.question;
        let mut free = snapshot.fleet.total.clone();
        self.victims.iter().for_each(|index| free.add_all(&snapshot.running[*index].holds));
        free.take_all(&snapshot.fleet.sum(used.iter().copied().enumerate()));
        rivals.iter().for_each(|claim| free.take_all(&claim.job.needs_at_most()));
        let staying = self.without_victims(&snapshot.held_later);
        is_within_limits(snapshot.state, job.pool(), &self.committed(), &self.needs)
            && spares_static_reservations(snapshot.state, job.pool(), &staying, &free, &self.needs)
    }
}

/// Returns true if a preempted job would end one that came straight back after it last gave way to their pool. The
/// manual has this exception, without which two pools could preempt each other for ever.
fn would_repeat(job: &Workload, victim: &Workload) -> bool {
    let mut yields = victim.timeline.iter().rev().filter_map(|entry| match &entry.what {
        TimelineEvent::Preempted { pool, .. } | TimelineEvent::Shrunk { pool, .. } => Some((pool, entry.at)),
        _ => None,
    });
    let Some(((pool, at), attempt)) = yields.next().zip(victim.live_attempt()) else { return false };
    job.attempts.last().is_some_and(|last| last.is_preempted())
        && *pool == victim.pool
        && attempt.bound_at <= at.plus(victim.spec.longest_grace_period().0 + 60_000)
}
