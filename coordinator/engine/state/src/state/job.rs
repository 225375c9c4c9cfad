//! The progress of a manifest across its attempts, and the rules of its [`RunPolicy`].
//!
//! Within one attempt of an independent Job, the cluster's Job controller applies the rules, and the attempts' reports
//! are added up here. For ranks, and for an index that runs as a task, each failure ends the attempt and is counted here.

use std::sync::Arc;

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::progress::{JobProgress, JobVerdict};
use protocol::workload::{IndexSet, Restart, RunPolicy, SuccessRule};
use record::Record;

use super::{Attempt, Workload, doubled};

/// The delay after a Job's first failure, in ms. It doubles with each further one, as in Kubernetes.
const BACKOFF_MS: u64 = 10_000;
const MAX_BACKOFF_MS: u64 = 600_000;
/// Keeps unlimited retries with an interval of 0 from becoming a busy loop.
const MIN_BACKOFF_MS: u64 = 1_000;

/// The progress of a manifest's ended attempts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct JobHistory {
    /// Their sum. Failures count since the last use of `spec.retries`.
    pub(super) progress: JobProgress,
    /// The size of the gang for the remaining work, once the next attempt depends on `progress`.
    pub(super) members: Option<u32>,
}

/// The counts by which an independent Job is judged.
pub(super) struct Tally<'a> {
    pub(super) succeeded: u32,
    pub(super) failures: u32,
    pub(super) failed_indexes: u32,
    pub(super) rule_matches: &'a [u32],
}

impl Tally<'_> {
    /// Returns the rule that ends the Job. They have the same precedence as in Kubernetes' Job controller.
    pub(super) fn verdict(&self, policy: &RunPolicy) -> Option<JobVerdict> {
        let default_limit = if policy.backoff_limit_per_index.is_some() { u32::MAX } else { 0 };
        let ended = self.succeeded.saturating_add(self.failed_indexes);
        let is_met = |(rule, matches): (&SuccessRule, &u32)| rule.is_met(*matches);
        if self.failures > policy.backoff_limit.unwrap_or(default_limit) {
            Some(JobVerdict::BackoffLimitExceeded)
        } else if policy.max_failed_indexes.is_some_and(|max| self.failed_indexes > max) {
            Some(JobVerdict::MaxFailedIndexesExceeded)
        } else if self.failed_indexes > 0 && policy.completions.is_some_and(|all| ended >= all) {
            Some(JobVerdict::FailedIndexes)
        } else {
            policy.success_rules.iter().zip(self.rule_matches).any(is_met).then_some(JobVerdict::SuccessPolicy)
        }
    }
}

pub(super) fn counts_for(rule: &SuccessRule, index: u32) -> bool {
    rule.indexes.as_ref().is_none_or(|indexes| indexes.contains(index))
}

/// Returns how many completed indexes count for each success rule.
pub(super) fn rule_matches(policy: &RunPolicy, progress: &JobProgress) -> Vec<u32> {
    policy.success_rules.iter().map(|rule| rule.matches(&progress.completed_indexes)).collect()
}

/// Adds the progress of an independent Job's attempt to a total.
fn add(total: &mut JobProgress, attempt: &JobProgress, policy: &RunPolicy) {
    total.succeeded = total.succeeded.saturating_add(attempt.succeeded);
    total.failed = total.failed.saturating_add(attempt.failed);
    total.verdict = attempt.verdict.filter(|verdict| !matches!(verdict, JobVerdict::Ignored | JobVerdict::FailIndex));
    if !policy.is_indexed {
        return;
    }
    for (index, failures) in attempt.index_failures.iter().filter(|_| policy.backoff_limit_per_index.is_some()) {
        let sum = total.index_failures.entry(*index).or_default();
        *sum = sum.saturating_add(*failures);
    }
    let all = IndexSet::below(policy.completions.unwrap_or(0));
    total.completed_indexes = total.completed_indexes.union(&attempt.completed_indexes).intersection(&all);
    total.succeeded = total.completed_indexes.len();
    let failed = total.failed_indexes.union(&attempt.failed_indexes);
    total.failed_indexes = failed.intersection(&all).difference(&total.completed_indexes);
    let finished = total.completed_indexes.union(&total.failed_indexes);
    total.index_failures.retain(|index, _| !finished.contains(*index));
}

impl Attempt {
    /// Stores reported progress. Successes stay, even if an agent that took over no longer sees their pods.
    pub(crate) fn note_progress(&mut self, reported: Option<&JobProgress>) {
        let Some(mut progress) = reported.cloned() else { return };
        if let Some(known) = &self.progress {
            progress.succeeded = progress.succeeded.max(known.succeeded);
            progress.completed_indexes = progress.completed_indexes.union(&known.completed_indexes);
            progress.failed_indexes = progress.failed_indexes.union(&known.failed_indexes);
        }
        self.progress = Some(Arc::new(progress));
    }
}

impl Workload {
    /// Returns what its pods have done in all attempts and tasks. `None` for an array, and if nothing is known.
    pub fn job_progress(&self) -> Option<JobProgress> {
        let policy = self.spec.run_policy().filter(|_| self.spec.array.is_none())?;
        if self.job.is_none() && self.tasks.is_none() && self.last_progress().is_none() {
            return None;
        }
        let mut total = self.job.as_ref().map(|job| job.progress.clone()).unwrap_or_default();
        match (&self.tasks, self.last_progress()) {
            (Some(tasks), _) => {
                total.succeeded = tasks.succeeded.len();
                total.completed_indexes = tasks.succeeded.to_indexes();
                if policy.backoff_limit_per_index.is_some() {
                    total.failed_indexes =
                        tasks.failed.to_indexes().difference(&total.index_failures.keys().copied().collect());
                }
                total.index_failures.retain(|index, _| tasks.waiting.contains(*index));
            }
            (None, Some(last)) if self.retries_in_place() && self.live_attempt().is_some() => {
                add(&mut total, last, policy)
            }
            (None, Some(last)) if !self.retries_in_place() && !self.is_in_queue() => {
                total.succeeded = last.succeeded;
                total.completed_indexes = last.completed_indexes.clone();
            }
            (None, _) => {}
        }
        Some(total)
    }

    /// Returns the rule of its manifest that ended it, if one did.
    pub fn job_verdict(&self) -> Option<JobVerdict> {
        self.job.as_ref()?.progress.verdict
    }

    pub(crate) fn job_mut(&mut self) -> &mut JobProgress {
        &mut Arc::make_mut(self.job.get_or_insert_default()).progress
    }

    fn last_progress(&self) -> Option<&JobProgress> {
        self.attempts.last()?.progress.as_deref()
    }

    /// Returns its index, if it is a task that runs one pod of a Job.
    pub(super) fn job_index(&self) -> Option<u32> {
        self.task.as_ref().filter(|task| task.is_job_index).map(|task| task.index)
    }

    /// Returns true if the cluster's Job controller replaces its failed pods.
    fn retries_in_place(&self) -> bool {
        self.job_index().is_none()
            && self.spec.run_policy().is_some_and(|policy| policy.restart == Restart::Independent)
    }

    /// Returns the number of members in all groups.
    pub fn gang_size(&self) -> u32 {
        self.spec.gang().iter().map(|group| group.count).sum()
    }

    /// Adds the attempt that has just ended to its history, and judges the total.
    pub(crate) fn add_attempt_to_job(&mut self) {
        let Some(last) = self.attempts.last().and_then(|attempt| attempt.progress.clone()) else { return };
        if !self.retries_in_place() {
            if last.verdict == Some(JobVerdict::SuccessPolicy) {
                self.job_mut().verdict = last.verdict;
            }
            return;
        }
        let size = self.gang_size();
        let Some(policy) = self.spec.run_policy() else { return };
        let JobHistory { progress: total, members } = Arc::make_mut(self.job.get_or_insert_default());
        add(total, &last, policy);
        let tally = Tally {
            succeeded: total.succeeded,
            failures: total.failed,
            failed_indexes: total.failed_indexes.len(),
            rule_matches: &rule_matches(policy, total),
        };
        total.verdict = total.verdict.or(tally.verdict(policy));
        // The interrupted pods of a work queue may have held items, so they run again although others have succeeded.
        let remaining =
            policy.completions.map_or(size.saturating_sub(last.succeeded), |all| all.saturating_sub(total.succeeded));
        *members = (total.succeeded > 0 || total.failed > 0).then_some(remaining.min(size));
    }

    /// Returns true if its pods had done all their work when its last attempt ended, for whatever reason.
    pub(crate) fn has_completed_job(&self) -> bool {
        let Some((policy, last)) = self.spec.run_policy().zip(self.last_progress()) else { return false };
        let has_all = match self.job_index() {
            Some(_) => last.succeeded > 0,
            None if self.retries_in_place() => self.job.as_ref().is_some_and(|job| job.members == Some(0)),
            None => policy.completions.is_some_and(|all| last.succeeded >= all),
        };
        has_all || self.job_verdict() == Some(JobVerdict::SuccessPolicy)
    }

    /// Drops a failing verdict, because the work was finished nevertheless.
    pub(crate) fn note_job_success(&mut self) {
        if self.job_verdict().is_some_and(|verdict| verdict != JobVerdict::SuccessPolicy) {
            self.job_mut().verdict = None;
        }
    }

    /// Counts its own failure against the retries in its manifest. Returns the delay in ms, or `None` if none is left.
    pub(crate) fn use_written_retry(&mut self) -> Option<u64> {
        let spec = self.spec.clone();
        let policy = spec.run_policy().filter(|_| self.job_verdict().is_none())?;
        let delay = |failures| {
            policy
                .retry_interval
                .map_or(doubled(BACKOFF_MS, failures, MAX_BACKOFF_MS), |span| span.0.max(MIN_BACKOFF_MS))
        };
        let reported = self.last_progress().and_then(|last| last.verdict);
        if reported == Some(JobVerdict::Ignored) {
            let failed = self.attempts.iter().filter(|attempt| {
                matches!(attempt.reported, Some(AttemptState::Failed { class: FailureClass::User, .. }))
            });
            return Some(delay(failed.count() as u32));
        }
        if self.retries_in_place() {
            return None;
        }
        let state = self.attempts.last().and_then(|attempt| attempt.reported.as_ref());
        let limit = match self.job_index() {
            // The parent counts the failures of all indexes.
            Some(_) => policy.backoff_limit_per_index.unwrap_or(u32::MAX),
            // No pod has failed, and each retry could preempt others for the same answer.
            None if state.is_some_and(AttemptState::is_rejected_object) => return None,
            None => policy.backoff_limit.into_iter().chain(policy.backoff_limit_per_index).min().unwrap_or(0),
        };
        let progress = self.job_mut();
        progress.failed = progress.failed.saturating_add(1);
        progress.verdict = match reported {
            Some(JobVerdict::PodFailurePolicy | JobVerdict::DeadlineExceeded) => reported,
            Some(JobVerdict::FailIndex) => Some(JobVerdict::FailedIndexes),
            _ => (progress.failed > limit).then_some(JobVerdict::BackoffLimitExceeded),
        };
        progress.verdict.is_none().then(|| delay(progress.failed))
    }

    /// Forgets the failures that count against its manifest's limits. What has succeeded stays.
    pub(crate) fn renew_written_retries(&mut self) {
        let Some(job) = self.job.as_mut().map(Arc::make_mut) else { return };
        let JobProgress { succeeded, completed_indexes, .. } = std::mem::take(&mut job.progress);
        job.progress = JobProgress { succeeded, completed_indexes, ..JobProgress::default() };
        job.members = job.members.filter(|_| succeeded > 0);
    }

    /// Returns true if some indexes have finished or used retries. A new Job could not be told so.
    pub(crate) fn has_index_history(&self) -> bool {
        let Some(JobHistory { progress, .. }) = self.job.as_deref() else { return false };
        !(progress.completed_indexes.is_empty()
            && progress.failed_indexes.is_empty()
            && progress.index_failures.is_empty())
    }

    /// Shrinks its gang to the remaining work.
    pub(crate) fn fit_gang_to_remainder(&mut self) {
        if let Some(members) = self.job.as_ref().and_then(|job| job.members) {
            Arc::make_mut(&mut self.spec).continue_job(members.max(1));
        }
    }

    /// Returns what the agent must know of earlier attempts.
    pub(super) fn progress_for_launch(&self) -> Option<JobProgress> {
        let job = self.job.as_ref()?;
        match self.job_index() {
            Some(index) => {
                Some(JobProgress { index_failures: [(index, job.progress.failed)].into(), ..JobProgress::default() })
            }
            None => job.members.map(|_| job.progress.clone()),
        }
    }
}
