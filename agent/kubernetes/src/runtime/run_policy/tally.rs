//! Counts the successes and failures of a Job's pods.
//!
//! The Job controller's successes are taken over. Its failures are not: no rule can make it ignore a deleted pod or a
//! rebooted node. So the agent counts the failures itself, and accepts a verdict only if its own numbers support it.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::progress::JobVerdict;
use protocol::workload::IndexSet;

use super::ledger::{JobLedger, failed_at};
use super::rules::{Action, JobRules};
use super::status::JobStatus;
use crate::runtime::objects::failure::{self, disruption_failure, was_fenced};
use crate::runtime::objects::pods::{completion_index, containers, is_terminating, name_of, phase};
use crate::runtime::observe::refusal::{self, RefusedPod};

/// A ledger, and the failures that this agent has seen. Failed pods usually stay, so a later agent sees them again.
/// The ledger therefore takes the larger of two counts, never their sum.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub ledger: JobLedger,
    /// The names of the counted pods that are still known.
    counted: BTreeSet<String>,
    failures: u32,
    index_failures: BTreeMap<u32, u32>,
    /// The most container restarts seen at once. The controller deletes all pods before it writes its verdict, and only
    /// the last of them are remembered.
    restarts: u32,
}

impl Tally {
    /// Takes in the status of a Job whose controller retries its pods, and those pods, including recently removed ones.
    pub(crate) fn observe(&mut self, rules: &JobRules, status: JobStatus<'_>, pods: &[&Pod]) {
        self.count_successes(rules, status, pods);
        self.count_failures(rules, status, pods);
        self.restarts = self.restarts.max(restarts(pods));
        let verdict = status.verdict().filter(|verdict| self.supports(*verdict, rules, status, pods));
        self.ledger.progress.verdict = self.ledger.progress.verdict.or(verdict);
    }

    /// Adds the successes in the status, and those that the controller has not counted yet.
    pub(crate) fn count_successes(&mut self, rules: &JobRules, status: JobStatus<'_>, pods: &[&Pod]) {
        let succeeded = pods.iter().copied().filter(|pod| phase(pod) == "Succeeded");
        let (mut signalled, finished): (Vec<&Pod>, Vec<&Pod>) = succeeded.partition(|pod| is_terminating(pod));
        // The controller stops the pods of a failed Job. Those that then exit with 0 may only have saved their work.
        signalled.retain(|_| status.has_failed());
        let progress = &mut self.ledger.progress;
        let count = if rules.is_indexed {
            let indexes = |pods: Vec<&Pod>| pods.into_iter().filter_map(index_of).collect::<IndexSet>();
            let found = status.completed_indexes().difference(&indexes(signalled)).union(&indexes(finished));
            progress.completed_indexes = progress.completed_indexes.union(&found);
            progress.completed_indexes.len()
        } else {
            status.succeeded().saturating_sub(signalled.len() as u32).max(finished.len() as u32)
        };
        progress.succeeded = progress.succeeded.max(count);
        let has_all = !status.has_failed() && rules.completions.is_some_and(|all| progress.succeeded >= all);
        self.ledger.is_complete |= has_all || status.has_succeeded();
    }

    fn count_failures(&mut self, rules: &JobRules, status: JobStatus<'_>, pods: &[&Pod]) {
        let progress = &mut self.ledger.progress;
        let before = std::mem::take(&mut self.counted);
        let mut given_up = vec![];
        for pod in pods {
            let Some(action) = counted_action(rules, pod) else { continue };
            if !self.counted.insert(name_of(pod).to_owned()) || before.contains(name_of(pod)) {
                continue;
            }
            self.failures += 1;
            let Some((index, limit)) = index_of(pod).zip(rules.backoff_limit_per_index) else { continue };
            let seen = self.index_failures.entry(index).or_default();
            *seen += 1;
            let known = progress.index_failures.entry(index).or_default();
            *known = (*known).max(*seen);
            if *known > limit || action == Action::FailIndex {
                given_up.push(index);
            }
        }
        // A list may have shown a failure that the watch does not show yet.
        let known = pods.iter().map(|pod| name_of(pod)).filter(|name| before.contains(*name));
        self.counted.extend(known.map(str::to_owned));
        progress.failed = progress.failed.max(self.failures);
        progress.failed_indexes = progress.failed_indexes.union(&given_up.into_iter().collect());
        // Evicted pods disappear, perhaps while no agent runs.
        if rules.counts_disruptions() {
            progress.failed_indexes = progress.failed_indexes.union(&status.failed_indexes());
            progress.failed = progress.failed.max(match status.verdict() {
                None => status.failed(),
                // By now the status includes the pods that the controller has stopped.
                Some(JobVerdict::BackoffLimitExceeded) => rules.backoff_limit.saturating_add(1),
                Some(_) => 0,
            });
        }
        let finished = progress.completed_indexes.union(&progress.failed_indexes);
        progress.index_failures.retain(|index, _| !finished.contains(*index));
        self.index_failures.retain(|index, _| !finished.contains(*index));
    }

    fn supports(&self, verdict: JobVerdict, rules: &JobRules, status: JobStatus<'_>, pods: &[&Pod]) -> bool {
        let progress = &self.ledger.progress;
        match verdict {
            JobVerdict::BackoffLimitExceeded => {
                progress.failed > rules.backoff_limit
                    || (rules.restarts_on_failure && self.restarts >= rules.backoff_limit.max(1))
            }
            JobVerdict::MaxFailedIndexesExceeded => Some(progress.failed_indexes.len()) > rules.max_failed_indexes,
            JobVerdict::FailedIndexes => status.failed_indexes().difference(&progress.failed_indexes).is_empty(),
            JobVerdict::PodFailurePolicy if pods.iter().any(|pod| was_fenced(pod)) => {
                pods.iter().any(|pod| counted_action(rules, pod) == Some(Action::FailJob))
            }
            _ => true,
        }
    }

    /// Returns the final state of an attempt whose Job has failed. `said` quotes the controller.
    pub(crate) fn failure(&self, rules: &JobRules, said: &str, pods: &[&Pod]) -> AttemptState {
        if self.ledger.progress.verdict.is_none() {
            return excused_failure(rules, said, pods);
        }
        let counted = pods.iter().filter_map(|pod| Some((counted_action(rules, pod)?, *pod)));
        let last = counted.max_by_key(|(action, pod)| (*action == Action::FailJob, failed_at(pod)));
        let cause = last.and_then(|(_, pod)| failure::pod_failure(pod));
        match cause.or_else(|| pods.iter().find_map(|pod| failure::last_crash_failure(pod))) {
            Some(AttemptState::Failed { message, exit_code, .. }) => {
                let message = if rules.tolerates_failures() { format!("{said}; {message}") } else { message };
                AttemptState::Failed { class: FailureClass::User, message, exit_code }
            }
            _ => failure::failed(FailureClass::User, said),
        }
    }
}

/// Explains why the controller gave up although the author's budget is not used up.
fn excused_failure(rules: &JobRules, said: &str, pods: &[&Pod]) -> AttemptState {
    let rejected: Vec<_> =
        pods.iter().filter_map(|pod| RefusedPod::from_pod(pod)).filter(RefusedPod::is_final).collect();
    if let Some(first) = rejected.first() {
        return refusal::failure(first, &rejected);
    }
    let excused = pods.iter().filter(|pod| phase(pod) == "Failed" && counted_action(rules, pod).is_none());
    let causes = excused.filter_map(|pod| {
        let cause = if was_deleted(pod) { failure::deletion_failure(pod) } else { failure::pod_failure(pod)? };
        (!is_own(&cause)).then(|| (failed_at(pod), cause))
    });
    let first = causes.min_by_key(|(at, _)| *at);
    first.map_or_else(|| failure::infrastructure(format!("{said}; its pods no longer exist")), |(_, cause)| cause)
}

/// Returns the action for a pod whose failure counts against the author's budget.
fn counted_action(rules: &JobRules, pod: &Pod) -> Option<Action> {
    let cause = failure::pod_failure(pod).filter(|_| !was_deleted(pod) && !was_fenced(pod))?;
    rules.action_for(pod).or(is_own(&cause).then_some(Action::Count)).filter(|action| *action != Action::Ignore)
}

fn is_own(failure: &AttemptState) -> bool {
    matches!(failure, AttemptState::Failed { class: FailureClass::User, .. })
}

fn was_deleted(pod: &Pod) -> bool {
    is_terminating(pod) && disruption_failure(pod).is_none()
}

fn index_of(pod: &Pod) -> Option<u32> {
    completion_index(pod)?.try_into().ok()
}

/// Counts the restarts of the pods that were running when their Job failed.
fn restarts(pods: &[&Pod]) -> u32 {
    let unfinished = pods.iter().filter(|pod| is_terminating(pod) || phase(pod) != "Succeeded");
    unfinished.flat_map(|pod| containers(pod)).map(|c| c.restart_count.unsigned_abs()).fold(0, u32::saturating_add)
}
