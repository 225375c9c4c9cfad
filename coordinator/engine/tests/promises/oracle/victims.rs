//! The rights of victims: turns let jobs finish, and reservations hold along the whole tree.

use engine::State;
use engine::commands::Preemption;
use engine::state::{PreemptionReason, TimelineEvent, Workload};
use protocol::pool::Resource;

use super::quotas::{apart_from, spec};
use super::snapshot::Snapshot;
use super::{Promise, Trial, Violation};

/// The shortest turn, by the manual.
pub const TURN_MS: u64 = 8 * 3_600_000;

/// Returns the victims that a preemption has just stopped, with the reasons.
fn stopped<'a>(
    preemption: &'a Preemption,
    state: &'a State,
) -> impl Iterator<Item = (&'a Workload, &'a PreemptionReason)> {
    let victims = preemption.victims.iter().filter_map(|victim| state.workload(&victim.key));
    victims.filter_map(|victim| {
        match victim.timeline.last().filter(|entry| entry.at == state.now).map(|entry| &entry.what) {
            Some(TimelineEvent::Preempted { reason, .. }) => Some((victim, &**reason)),
            _ => None,
        }
    })
}

/// Checks that each victim of a turn has had its own. Without checkpoints that is twice all that it has lost before.
pub fn check_turns(preemption: &Preemption, state: &State) -> Result<Vec<Trial>, Violation> {
    let mut trials = vec![];
    for (victim, _) in stopped(preemption, state).filter(|(_, reason)| **reason == PreemptionReason::Turn) {
        let runs = victim
            .attempts
            .iter()
            .filter_map(|attempt| Some(attempt.ended_at.unwrap_or(state.now).0 - attempt.running_at?.0));
        let mut runs = Vec::from_iter(runs);
        let ran_ms = runs.pop().unwrap_or(0);
        let lost_ms = if victim.spec.checkpoint_interval.is_some() { 0 } else { runs.iter().sum() };
        // The rest of a turn that was passed on may be shorter.
        let given_ms = victim.attempts.last().and_then(|attempt| attempt.decision.turn).map_or(TURN_MS, |turn| turn.0);
        if ran_ms + super::SLACK_MS < given_ms.max(2 * lost_ms) {
            Promise::TurnsLetJobsFinish
                .broken(format!("{} ran for {ran_ms} ms, and had lost {lost_ms} ms", victim.key))?;
        }
        trials.push(Trial::Turn);
    }
    Ok(trials)
}

/// Checks that no GPUs are taken from a part of the tree that holds no more than it has reserved.
pub fn check_tree(preemption: &Preemption, snapshot: &Snapshot) -> Result<(), Violation> {
    let state = snapshot.state;
    let takes_gpus = |reason: &PreemptionReason| {
        matches!(
            reason,
            PreemptionReason::OverEntitlement { resource: Resource::Gpu, .. }
                | PreemptionReason::Turn
                | PreemptionReason::BeyondReservation
        )
    };
    for (victim, _) in stopped(preemption, state).filter(|(_, reason)| takes_gpus(reason)) {
        let is_within = |pool: &&_| {
            let reserved = spec(state, pool).quota(&Resource::Gpu).reservation;
            snapshot.held.of(pool, &Resource::Gpu) <= reserved.min(snapshot.entitled.of(pool, &Resource::Gpu))
        };
        if let Some(pool) = apart_from(state, &victim.pool, &state.workloads[&preemption.by].pool).find(is_within) {
            return Promise::ReservationsHoldAlongTheTree
                .broken(format!("{} was within the reservation of {pool}", victim.key));
        }
    }
    Ok(())
}
