//! The progress of a Job's pods.

use std::collections::BTreeMap;

use record::Record;
use serde::{Deserialize, Serialize};

use crate::workload::IndexSet;

/// The progress of a Job's pods, in one attempt or in several.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase", default)]
pub struct JobProgress {
    /// The number of pods that have succeeded.
    pub succeeded: u32,
    /// The number of failures that count against `backoffLimit`.
    pub failed: u32,
    /// The indexes that have succeeded.
    pub completed_indexes: IndexSet,
    /// The indexes that have failed and are not retried.
    pub failed_indexes: IndexSet,
    /// The counted failures of indexes that are still retried.
    pub index_failures: BTreeMap<u32, u32>,
    /// The rule that ended it, if one did.
    pub verdict: Option<JobVerdict>,
}

/// The rule of a Job that ended an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record)]
pub enum JobVerdict {
    /// A rule of `successPolicy` was met.
    SuccessPolicy,
    /// More pods failed than `backoffLimit` allows.
    BackoffLimitExceeded,
    /// More indexes failed than `maxFailedIndexes` allows.
    MaxFailedIndexesExceeded,
    /// All indexes have ended, and some have failed.
    FailedIndexes,
    /// `activeDeadlineSeconds` has passed.
    DeadlineExceeded,
    /// A failure matched a `FailJob` rule of `podFailurePolicy`.
    PodFailurePolicy,
    /// A failure matched a `FailIndex` rule.
    FailIndex,
    /// A failure matched an `Ignore` rule, so the next attempt counts against no limit.
    Ignored,
}
