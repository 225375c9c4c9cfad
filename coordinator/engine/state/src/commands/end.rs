//! Decides what happens to a workload whose attempt is gone.
//!
//! Only the workload's own failures count against its retries. After failures of the infrastructure
//! it is retried for free, with a growing delay, so that a broken cluster does not cause a busy
//! loop. But this has a limit. A program that always crashes its node, or always runs out of memory
//! without anybody being able to tell, looks like broken infrastructure each time. So the workload
//! fails after [`FREE_RETRIES`] free retries in a row without progress. If a cluster had no
//! capacity after all, that says nothing about the program and does not count. A program that always
//! crashes its node after an hour seems to make progress, so there is also a limit on all free retries.
//!
//! A preempted workload returns to its position in the queue at once. So does one whose node announced its shutdown:
//! no program can cause that, so it counts against no limit. Nor does a refusal by the cluster's scheduler, which has
//! its own delays (`state::refusals`).

use std::sync::Arc;

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::UnixMs;
use protocol::incident::Refusal;
use protocol::progress::JobVerdict;

use crate::level::Level;
use crate::lifecycle::LifecycleEvent;
use crate::state::attained_service::attained_by;
use crate::state::{Attempt, MAX_FREE_RETRIES, TimelineEvent, Workload, doubled};

/// The longest delay after a failure of the workload itself, in ms.
const MAX_USER_BACKOFF_MS: u64 = 3_600_000;
/// The delay after the first failure of the infrastructure, in ms. It doubles with each further one
/// in a row.
const INFRASTRUCTURE_BACKOFF_MS: u64 = 1_000;
/// The longest delay after a failure of the infrastructure, in ms.
const MAX_INFRASTRUCTURE_BACKOFF_MS: u64 = 300_000;

/// How many times in a row a workload is retried for free after failures of the infrastructure,
/// unless an attempt makes progress in between. With the delays that takes more than four minutes,
/// which is longer than a node or an agent needs to restart.
pub const FREE_RETRIES: u32 = 8;

/// Ends the live attempt in this final state. The caller has stored the state in `reported`
/// already.
pub(crate) fn end_attempt(workload: &mut Workload, state: &AttemptState, level: Level, now: UnixMs) {
    let Some(attempt) = workload.attempts.last_mut() else { return };
    attempt.ended_at = Some(now);
    let number = attempt.number;
    workload.served = workload.served.saturating_add(attained_by(attempt, now));
    if made_progress(attempt) {
        workload.refusals = None;
    }
    workload.add_attempt_to_job();
    let reported = TimelineEvent::Reported { attempt: number, state: state.clone() };
    // An acknowledged cancellation is final, even if the attempt succeeded before the stop command
    // reached it.
    if workload.cancel_requested {
        return workload.enter(LifecycleEvent::Gone, reported, now);
    }
    if *state == AttemptState::Succeeded || workload.has_completed_job() {
        workload.note_job_success();
        return workload.enter(LifecycleEvent::Succeeded, reported, now);
    }
    // A preempted attempt has not failed, whatever it reports on the way out, unless its Job had given up before.
    if attempt_was_preempted(workload) && workload.job_verdict().is_none() {
        return workload.enter(LifecycleEvent::Retry, reported, now);
    }
    // A retry would be idle again, or has no time left.
    if workload.attempts.last().is_some_and(Attempt::is_given_up) {
        return workload.enter(LifecycleEvent::GiveUp, reported, now);
    }
    if workload.job_verdict().is_some() {
        return retry_own_failure(workload, reported, now);
    }
    if workload.attempts.last().is_some_and(|attempt| attempt.lacked_object) {
        return requeue(workload, reported, FailureClass::Infrastructure, now, now);
    }
    if workload.attempts.last().is_some_and(Attempt::had_notice) {
        return requeue(workload, reported, FailureClass::Infrastructure, now, now);
    }
    if level >= Level(7)
        && let Some((refusal, _)) = Refusal::of(state)
    {
        return requeue_refused(workload, reported, refusal, now);
    }
    let class = match state {
        AttemptState::Failed { class, .. } => *class,
        // It stopped without a request: the agent did not run it, or gave it up. That is no failure
        // of the workload.
        _ => FailureClass::Infrastructure,
    };
    if class == FailureClass::Infrastructure && level >= Level(3) {
        workload.infrastructure_failures += 1;
    }
    let wait = match class {
        FailureClass::Infrastructure if workload.infrastructure_failures > MAX_FREE_RETRIES => {
            workload.enter(LifecycleEvent::GiveUp, reported, now);
            return workload.remember(TimelineEvent::GivenUp { failures: workload.infrastructure_failures }, now);
        }
        FailureClass::User => return retry_own_failure(workload, reported, now),
        FailureClass::Infrastructure if infrastructure_failures(&workload.attempts) > FREE_RETRIES => {
            workload.enter(LifecycleEvent::GiveUp, reported, now);
            let failures = infrastructure_failures(&workload.attempts);
            return workload.remember(TimelineEvent::GivenUp { failures }, now);
        }
        FailureClass::Infrastructure | FailureClass::Capacity => {
            doubled(INFRASTRUCTURE_BACKOFF_MS, free_failures(&workload.attempts), MAX_INFRASTRUCTURE_BACKOFF_MS)
        }
    };
    requeue(workload, reported, class, UnixMs(now.0.saturating_add(wait)), now);
}

/// Uses the retries that its manifest states, and then those of `spec.retries`.
fn retry_own_failure(workload: &mut Workload, reported: TimelineEvent, now: UnixMs) {
    match workload.use_written_retry().or_else(|| use_spec_retry(workload)) {
        Some(delay) => requeue(workload, reported, FailureClass::User, now.plus(delay), now),
        None => workload.enter(LifecycleEvent::GiveUp, reported, now),
    }
}

/// Counts a failure against `spec.retries`. Returns the delay in ms, or `None` if the failure is final.
pub(super) fn use_spec_retry(workload: &mut Workload) -> Option<u64> {
    workload.user_failures = workload.user_failures.saturating_add(1);
    let is_final = matches!(workload.job_verdict(), Some(JobVerdict::PodFailurePolicy | JobVerdict::DeadlineExceeded));
    if is_final || workload.user_failures > workload.spec.retries.limit {
        return None;
    }
    workload.renew_written_retries();
    Some(doubled(workload.spec.retries.backoff.0, workload.user_failures, MAX_USER_BACKOFF_MS))
}

fn requeue_refused(workload: &mut Workload, reported: TimelineEvent, refusal: Refusal, now: UnixMs) {
    let Some(attempt) = workload.attempts.last_mut() else { return };
    attempt.was_refused = true;
    let refusals = Arc::make_mut(workload.refusals.get_or_insert_default());
    let not_before = refusals.add(attempt, refusal, now);
    let event = TimelineEvent::Refused { until: refusals.until };
    workload.not_before = Some(not_before);
    workload.enter(LifecycleEvent::Retry, reported, now);
    workload.remember(event, now);
}

fn attempt_was_preempted(workload: &Workload) -> bool {
    workload.attempts.last().is_some_and(Attempt::is_preempted)
}

fn requeue(workload: &mut Workload, reported: TimelineEvent, class: FailureClass, not_before: UnixMs, now: UnixMs) {
    let attempt = workload.attempts.last().map_or_else(Default::default, |a| a.number);
    workload.not_before = Some(not_before);
    workload.enter(LifecycleEvent::Retry, reported, now);
    workload.remember(TimelineEvent::Retried { attempt, class, not_before }, now);
}

/// Returns how many attempts in a row, up to the last one, ended without progress and without a
/// failure of the workload itself.
fn free_failures(attempts: &[Attempt]) -> u32 {
    count(recent_free_failures(attempts))
}

/// Returns how many of the attempts of `free_failures` failed because of the infrastructure.
fn infrastructure_failures(attempts: &[Attempt]) -> u32 {
    let lacked_capacity =
        |a: &&Attempt| matches!(&a.reported, Some(AttemptState::Failed { class: FailureClass::Capacity, .. }));
    count(recent_free_failures(attempts).filter(|a| !lacked_capacity(a)))
}

fn recent_free_failures(attempts: &[Attempt]) -> impl Iterator<Item = &Attempt> {
    let free = |a: &&Attempt| match &a.reported {
        _ if a.is_preempted() => false,
        Some(AttemptState::Failed { class, .. }) => *class != FailureClass::User && !made_progress(a),
        Some(AttemptState::Stopped) => !made_progress(a),
        _ => false,
    };
    attempts.iter().rev().filter(|a| !(a.had_notice() || a.was_refused) || made_progress(a)).take_while(free)
}

fn made_progress(attempt: &Attempt) -> bool {
    attempt.has_run_long() || attempt.progress.as_ref().is_some_and(|pods| pods.succeeded > 0)
}

fn count<'a>(attempts: impl Iterator<Item = &'a Attempt>) -> u32 {
    u32::try_from(attempts.count()).unwrap_or(u32::MAX)
}
