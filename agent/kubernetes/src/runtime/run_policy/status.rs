//! Reads the status that the Job controller writes.

use protocol::progress::JobVerdict;
use protocol::workload::IndexSet;
use serde_json::Value;

use super::rules::JobRules;
use crate::runtime::objects::failure::DEADLINE_EXCEEDED;

/// The status of an attempt's Job. It is empty while the Job is unknown.
#[derive(Clone, Copy)]
pub(crate) struct JobStatus<'a>(pub &'a Value);

impl<'a> JobStatus<'a> {
    pub(crate) fn succeeded(self) -> u32 {
        self.count("succeeded")
    }

    pub(crate) fn failed(self) -> u32 {
        self.count("failed")
    }

    fn count(self, field: &str) -> u32 {
        let uncounted = self.0["uncountedTerminatedPods"][field].as_array().map_or(0, Vec::len);
        u32::try_from(self.0[field].as_u64().unwrap_or(0).saturating_add(uncounted as u64)).unwrap_or(u32::MAX)
    }

    pub(crate) fn completed_indexes(self) -> IndexSet {
        self.indexes("completedIndexes")
    }

    pub(crate) fn failed_indexes(self) -> IndexSet {
        self.indexes("failedIndexes")
    }

    fn indexes(self, field: &str) -> IndexSet {
        self.0[field].as_str().and_then(|text| text.parse().ok()).unwrap_or_default()
    }

    /// Returns how many completions the controller still works on. A work queue has no limit until a pod succeeds, and
    /// gets no new pod afterwards.
    pub(crate) fn unfinished(self, rules: &JobRules) -> u32 {
        match rules.completions {
            Some(all) => all.saturating_sub(self.succeeded()).saturating_sub(self.failed_indexes().len()),
            None if self.succeeded() > 0 => 0,
            None => u32::MAX,
        }
    }

    pub(crate) fn has_succeeded(self) -> bool {
        self.success().is_some()
    }

    pub(crate) fn has_failed(self) -> bool {
        self.failure().is_some()
    }

    /// Returns the rule by which the controller has ended the Job.
    pub(crate) fn verdict(self) -> Option<JobVerdict> {
        match self.success().or_else(|| self.failure())?["reason"].as_str()? {
            "SuccessPolicy" => Some(JobVerdict::SuccessPolicy),
            "BackoffLimitExceeded" => Some(JobVerdict::BackoffLimitExceeded),
            "MaxFailedIndexesExceeded" => Some(JobVerdict::MaxFailedIndexesExceeded),
            "FailedIndexes" => Some(JobVerdict::FailedIndexes),
            "PodFailurePolicy" => Some(JobVerdict::PodFailurePolicy),
            DEADLINE_EXCEEDED => Some(JobVerdict::DeadlineExceeded),
            _ => None,
        }
    }

    /// Quotes the controller's reason for a failure.
    pub(crate) fn failure_text(self) -> Option<String> {
        let failure = self.failure()?;
        let text = |field: &str| failure[field].as_str().unwrap_or_default();
        Some(format!("the Job failed ({}): {}", text("reason"), text("message")))
    }

    fn success(self) -> Option<&'a Value> {
        self.condition(["SuccessCriteriaMet", "Complete"])
    }

    fn failure(self) -> Option<&'a Value> {
        self.condition(["FailureTarget", "Failed"])
    }

    fn condition(self, kinds: [&str; 2]) -> Option<&'a Value> {
        let all = self.0["conditions"].as_array()?;
        all.iter()
            .find(|condition| condition["status"] == "True" && kinds.iter().any(|kind| condition["type"] == *kind))
    }
}
