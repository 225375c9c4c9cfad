//! Owed capacity arrives. A job is owed while it has a witness without interruption, and must then be bound within the
//! reclaim delay, the victims' remaining minimum run time and their grace period.

use std::collections::BTreeMap;

use engine::state::Workload;
use protocol::ids::{PoolName, Uid};
use protocol::pool::{Amounts, Resource, WithinPool};
use protocol::workload::Preemptible;

use super::claims::Claims;
use super::preemptions::{Handovers, protected_until};
use super::quotas::{is_guaranteed, spec};
use super::snapshot::{Job, Snapshot, Tenant};
use super::witness::{Question, Right};
use super::{MAX_JOBS, Promise, SLACK_MS, Trial, Violation};

/// How long the planner waits for a job beyond its declared end.
const OVERRUN_MS: u64 = 3_000;

struct Debt {
    right: Right,
    since_ms: u64,
    /// The longest minimum run time that a victim had left. It does not add up, so a succession of young borrowers
    /// can't postpone the deadline for ever.
    protected_ms: u64,
    grace_ms: u64,
    /// Until when the planner may have waited for a declared end instead of preempting.
    awaited_until_ms: u64,
}

#[derive(Default)]
pub struct Debts(BTreeMap<Uid, Debt>);

/// The jobs at the front of a pool's queue.
#[derive(Default)]
struct Ahead {
    /// Their needs. Those with a claim are counted as rivals instead.
    unclaimed: Amounts,
    jobs: usize,
}

impl Debts {
    pub fn bound(&mut self, uid: Uid) -> Option<Trial> {
        self.0.remove(&uid).map(|debt| if debt.right == Right::Priority { Trial::Urgent } else { Trial::Owed })
    }

    pub fn observe(
        &mut self,
        snapshot: &Snapshot,
        claims: &Claims,
        handovers: &Handovers,
        reclaim_after_ms: u64,
    ) -> Result<(), Violation> {
        let now_ms = snapshot.now_ms;
        let mut earlier = std::mem::take(&mut self.0);
        let mut queues: BTreeMap<&PoolName, Ahead> = BTreeMap::new();
        // The planner may wait for other attempts than those of the witness.
        let ending_grace_ms = snapshot.ending.iter().map(grace_ms).max().unwrap_or(0);
        let declared_ends = snapshot.running.iter().filter_map(|tenant| awaited_end_ms(tenant, now_ms));
        let awaited_ms = declared_ends.max().unwrap_or(0).saturating_sub(now_ms);
        for job in &snapshot.waiting {
            let uid = job.workload.uid;
            let ahead = queues.entry(job.pool()).or_default();
            let debt = earlier.remove(&uid).filter(|_| !handovers.is_excused(uid));
            let found = match handovers.includes(uid) {
                true => debt.as_ref().map(|debt| (debt.right, vec![])),
                false if ahead.jobs >= MAX_JOBS || job.has_failed() => None,
                false => witness(snapshot, claims, job, ahead),
            };
            ahead.jobs += 1;
            if !claims.includes(uid) {
                ahead.unclaimed.add_all(&job.needs_at_most());
            }
            let Some((right, victims)) = found else { continue };
            let mut debt =
                debt.unwrap_or(Debt { right, since_ms: now_ms, protected_ms: 0, grace_ms: 0, awaited_until_ms: 0 });
            debt.grace_ms = debt.grace_ms.max(ending_grace_ms);
            if awaited_ms > 0 {
                debt.awaited_until_ms = now_ms + awaited_ms;
            }
            for victim in &victims {
                let until_ms = protected_until(snapshot.state, victim.workload, victim.attempt);
                debt.protected_ms = debt.protected_ms.max(until_ms.unwrap_or(0).saturating_sub(now_ms));
                debt.grace_ms = debt.grace_ms.max(grace_ms(victim));
            }
            let stopped_by_ms = (debt.since_ms + reclaim_after_ms + debt.protected_ms).max(debt.awaited_until_ms);
            if now_ms > stopped_by_ms + debt.grace_ms + SLACK_MS {
                let names: Vec<_> = victims.iter().take(16).map(|victim| victim.workload.key.name.as_str()).collect();
                return Promise::OwedCapacityArrives.broken(format!(
                    "{} has been owed since {} ms by {right:?}; possible victims: {names:?}; entitlements: {:?}",
                    job.workload.key, debt.since_ms, snapshot.entitled
                ));
            }
            self.0.insert(uid, debt);
        }
        Ok(())
    }
}

/// Returns what is left of a job's run time after the checkpoints of its earlier attempts, or all if that would be nothing.
pub fn unsaved_part(workload: &Workload, whole_ms: u64) -> u64 {
    let Some(interval) = workload.spec.checkpoint_interval else { return whole_ms };
    let runs = workload.attempts.iter().filter_map(|attempt| Some(attempt.ended_at?.0 - attempt.running_at?.0));
    let saved_ms: u64 = runs.map(|ms| ms / interval.0 * interval.0).sum();
    whole_ms.checked_sub(saved_ms).filter(|left| *left > 0).unwrap_or(whole_ms)
}

/// Returns until when a victim is spared because it is about to end anyway.
pub fn awaited_end_ms(victim: &Tenant, now_ms: u64) -> Option<u64> {
    let end_ms =
        victim.attempt.running_at?.0 + unsaved_part(victim.workload, victim.workload.spec.expected_duration?.0);
    (end_ms <= now_ms + grace_ms(victim)).then_some(end_ms + OVERRUN_MS)
}

fn grace_ms(tenant: &Tenant) -> u64 {
    tenant.workload.spec.longest_grace_period().0
}

fn witness<'a>(
    snapshot: &'a Snapshot<'a>,
    claims: &Claims,
    job: &Job,
    ahead: &Ahead,
) -> Option<(Right, Vec<&'a Tenant<'a>>)> {
    // It can't be a backfill, so it has to leave alone what is reserved for a job ahead of it in its pool.
    if job.workload.spec.preemptible == Preemptible::No && (ahead.jobs > 0 || !fits_reservation(snapshot, job)) {
        return None;
    }
    // The same goes for a job that would be stopped there before it could save.
    if job.saves_rarely() && ahead.jobs > 0 {
        return None;
    }
    let rights: &[Right] = match spec(snapshot.state, job.pool()).preemption_within {
        WithinPool::ByPriority => &[Right::Entitlement, Right::Priority],
        WithinPool::Never if snapshot.is_entitled(job.pool(), &snapshot.held, &job.demand()) => &[Right::Entitlement],
        WithinPool::Never => return None,
    };
    rights.iter().find_map(|&right| {
        let mut rivals = claims.rivals_of(job);
        rivals.retain(|claim| right != Right::Entitlement || !would_be_reclaimed(snapshot, &claim.job, job));
        let rivals = &rivals;
        let question = Question { snapshot, job, right, used: &snapshot.used_later, ahead: &ahead.unclaimed, rivals };
        Some((right, question.witness()?.into_iter().map(|index| &snapshot.running[index]).collect()))
    })
}

/// Returns true if a claimant is no obstacle to an owed job, because its pool would borrow GPUs with it.
fn would_be_reclaimed(snapshot: &Snapshot, claimant: &Job, owed: &Job) -> bool {
    let pool = claimant.pool();
    let reserves_models = spec(snapshot.state, pool).resources.0.keys().any(|one| matches!(one, Resource::Model(_)));
    let held = snapshot.held_later.of(pool, &Resource::Gpu) + claimant.demand().of(&Resource::Gpu);
    pool != owed.pool()
        && claimant.workload.spec.preemptible == Preemptible::Yes
        && claimant.uses_gpus()
        && owed.uses_gpus()
        && !reserves_models
        && held > snapshot.entitled.of(pool, &Resource::Gpu)
}

/// Returns whether a pool's reservation covers a non-preemptible job together with the others.
fn fits_reservation(snapshot: &Snapshot, job: &Job) -> bool {
    let mut total = job.needs_at_most();
    for Tenant { workload, holds, .. } in snapshot.running.iter().chain(&snapshot.ending) {
        if workload.pool == *job.pool() && workload.spec.preemptible == Preemptible::No {
            total.add_all(holds);
        }
    }
    is_guaranteed(snapshot.state, job, &total)
}
