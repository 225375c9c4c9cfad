//! What an attempt's record says about its Job, and the final report that follows from it.

use std::cmp::Reverse;

use agent_cluster::JobUpdate;
use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::progress::{JobProgress, JobVerdict};
use protocol::workload::IndexSet;

use super::rules::{Action, JobRules, Retrier};
use crate::runtime::objects::failure::{disruption_failure, failed, message_of};
use crate::runtime::objects::pods::{completion_index, containers, has_failed, is_terminating, phase};

/// The most entries of each list in a record, so that 32 records always fit in their config map.
const MAX_RECORDED: usize = 500;

/// The progress of one attempt of a Job.
#[derive(Debug, Clone, Default, PartialEq, record::Record)]
pub(crate) struct JobLedger {
    pub progress: JobProgress,
    /// The ranks of the members that are no longer needed.
    pub returned: IndexSet,
    /// True once the agent may have signalled the pods. Their exit codes mean nothing from then on.
    pub is_sealed: bool,
    /// True if no work is left.
    pub is_complete: bool,
    /// True if the attempt ended with an eviction that a rule of the author counts.
    pub counts_disruption: bool,
}

impl JobLedger {
    /// Returns the ledger of a Job whose pods have all succeeded at their first try.
    pub(crate) fn completed(completions: u32, is_indexed: bool) -> Self {
        let completed_indexes = IndexSet::below(if is_indexed { completions } else { 0 });
        let progress = JobProgress { succeeded: completions, completed_indexes, ..JobProgress::default() };
        Self { progress, is_complete: true, ..Self::default() }
    }

    /// Returns the ledger of an attempt that a rule has ended.
    pub(crate) fn ended_by(verdict: JobVerdict) -> Self {
        Self { progress: JobProgress { verdict: Some(verdict), ..JobProgress::default() }, ..Self::default() }
    }

    /// Applies `podFailurePolicy` to an attempt that ends with its first failed pod. Later failures are usually the
    /// result of that one, so they don't count.
    pub(crate) fn after_first_failure(rules: &JobRules, pods: &[&Pod]) -> Self {
        let disrupted = pods.iter().filter(|pod| disruption_failure(pod).is_some());
        let on_disruption = disrupted.filter_map(|pod| rules.action_for(pod)).find(|action| *action != Action::Ignore);
        let failed = pods.iter().filter(|pod| has_failed(pod) && !is_terminating(pod));
        // Times have whole seconds. Within one, a failure that the author expected is the likelier cause.
        let first = failed.min_by_key(|pod| (failed_at(pod), Reverse(rules.action_for(pod))));
        let on_failure = first.map(|pod| rules.action_for(pod).unwrap_or(Action::Count));
        let Some(action) = on_disruption.or(on_failure) else { return Self::default() };
        let verdict = match action {
            Action::Count => (rules.retrier == Retrier::Nobody).then_some(JobVerdict::BackoffLimitExceeded),
            Action::Ignore => Some(JobVerdict::Ignored),
            Action::FailIndex => Some(JobVerdict::FailIndex),
            Action::FailJob => Some(JobVerdict::PodFailurePolicy),
        };
        let progress = JobProgress { failed: (action != Action::Ignore).into(), verdict, ..JobProgress::default() };
        Self { progress, counts_disruption: on_disruption.is_some(), ..Self::default() }
    }

    /// Returns the ledger of ranks that had met their `successPolicy` when the first one failed. Workers often crash
    /// once their leader has left. If the controller sees both at once, the attempt's `backoffLimit: 0` wins.
    pub(crate) fn after_earlier_success(rules: &JobRules, pods: &[&Pod]) -> Option<Self> {
        let (succeeded, others): (Vec<&Pod>, Vec<&Pod>) =
            pods.iter().copied().partition(|pod| phase(pod) == "Succeeded");
        let first_failure = others.into_iter().map(failed_at).min()?;
        let earlier = succeeded.into_iter().filter(|pod| !is_terminating(pod) && succeeded_at(pod) <= first_failure);
        let completed_indexes: IndexSet =
            earlier.filter_map(|pod| u32::try_from(completion_index(pod)?).ok()).collect();
        let is_fatal = Self::after_first_failure(rules, pods).progress.verdict == Some(JobVerdict::PodFailurePolicy);
        if is_fatal || !rules.is_success(&completed_indexes) {
            return None;
        }
        let verdict = Some(JobVerdict::SuccessPolicy);
        let progress =
            JobProgress { succeeded: completed_indexes.len(), completed_indexes, verdict, ..JobProgress::default() };
        Some(Self { progress, is_complete: true, ..Self::default() })
    }

    /// Returns the state to report for an attempt whose pods and nodes have shown this one.
    pub(crate) fn conclude(&mut self, state: AttemptState, retrier: Retrier) -> AttemptState {
        if self.is_complete {
            return AttemptState::Succeeded;
        }
        if retrier == Retrier::Controller || matches!(state, AttemptState::Failed { class: FailureClass::User, .. }) {
            return state;
        }
        if self.counts_disruption {
            return failed(FailureClass::User, format!("podFailurePolicy counts this: {}", message_of(&state)));
        }
        self.progress = JobProgress::default();
        state
    }

    /// Returns true if it has news that a later agent could not read from the Job's status.
    pub(crate) fn must_replace(&self, recorded: &Self) -> bool {
        self.returned != recorded.returned || self.progress.failed != recorded.progress.failed
    }

    /// Returns the part that is recorded. Reports are complete.
    pub(crate) fn abridged(&self) -> Self {
        let abridge = |set: &IndexSet| IndexSet::from_ranges(set.ranges().take(MAX_RECORDED));
        let failures = self.progress.index_failures.iter().take(MAX_RECORDED);
        let progress = JobProgress {
            completed_indexes: abridge(&self.progress.completed_indexes),
            failed_indexes: abridge(&self.progress.failed_indexes),
            index_failures: failures.map(|(index, count)| (*index, *count)).collect(),
            ..self.progress
        };
        Self { progress, returned: self.returned.clone(), ..*self }
    }

    /// Returns the update of a live attempt. The verdict belongs to the final report.
    pub(crate) fn interim_update(&self) -> JobUpdate {
        let mut update = self.update();
        update.progress.verdict = None;
        update
    }

    pub(crate) fn update(&self) -> JobUpdate {
        JobUpdate { progress: self.progress.clone(), returned: self.returned.clone() }
    }
}

/// Returns the second in which a pod's first container failed. Unknown times come last.
pub(super) fn failed_at(pod: &Pod) -> i64 {
    exit_times(pod, |code| code != 0).min().unwrap_or(i64::MAX)
}

fn succeeded_at(pod: &Pod) -> i64 {
    exit_times(pod, |code| code == 0).max().unwrap_or(i64::MAX)
}

fn exit_times(pod: &Pod, is_wanted: fn(i32) -> bool) -> impl Iterator<Item = i64> {
    let ends = containers(pod).filter_map(|container| container.state.as_ref()?.terminated.as_ref());
    ends.filter(move |end| is_wanted(end.exit_code)).filter_map(|end| Some(end.finished_at.as_ref()?.0.as_second()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_cuts_long_lists_but_keeps_counts_and_returned_members() {
        let ledger = |entries: usize| {
            let indexes = |first: u32| (first..).step_by(3).take(entries);
            let progress = JobProgress {
                succeeded: 1000,
                completed_indexes: indexes(0).collect(),
                failed_indexes: indexes(1).collect(),
                index_failures: indexes(2).map(|index| (index, 1)).collect(),
                ..JobProgress::default()
            };
            let returned = (0_u32..).step_by(2).take(MAX_RECORDED + 1).collect();
            JobLedger { progress, returned, is_sealed: true, ..JobLedger::default() }
        };
        assert_eq!(ledger(MAX_RECORDED + 1).abridged(), ledger(MAX_RECORDED));
    }
}
