//! Predicts which indexes of a Job run, so that random scripts name only pods that will exist. It judges nothing: if it
//! is wrong, the script gets stuck on Kubernetes too.

use std::collections::BTreeMap;
use std::ops::Range;

use super::case::{FAILS_INDEX, FAILS_JOB, IGNORED};

/// The fields of a Job that decide when it ends.
#[derive(Clone, Default)]
pub struct Rules {
    pub completions: u32,
    pub parallelism: u32,
    pub backoff_limit: u32,
    pub backoff_limit_per_index: Option<u32>,
    pub max_failed_indexes: Option<u32>,
    /// The Job succeeds once this many of these indexes have.
    pub success: Option<(Range<u32>, usize)>,
    pub restarts_in_place: bool,
    /// The exit code that has the same effect as an eviction.
    pub eviction: i32,
}

#[derive(Clone)]
pub struct Model {
    rules: Rules,
    /// The failures of each unfinished index.
    open: BTreeMap<u32, u32>,
    succeeded: Vec<u32>,
    failures: u32,
    failed_indexes: u32,
}

impl Model {
    pub fn new(rules: Rules) -> Self {
        let open = (0..rules.completions).map(|index| (index, 0)).collect();
        Self { rules, open, succeeded: vec![], failures: 0, failed_indexes: 0 }
    }

    /// Returns no index once the Job has ended.
    pub fn running(&self) -> Vec<u32> {
        self.open.keys().copied().take(self.rules.parallelism as usize).collect()
    }

    pub fn succeeded(&self) -> u32 {
        self.succeeded.len() as u32
    }

    pub fn evict(&mut self, index: u32) {
        self.exit(index, self.rules.eviction);
    }

    pub fn exit(&mut self, index: u32, code: i32) {
        match code {
            0 => {
                self.open.remove(&index);
                self.succeeded.push(index);
            }
            IGNORED => {}
            _ => self.fail(index, code),
        }
        if code == FAILS_JOB || self.has_ended_early() {
            self.open.clear();
        }
    }

    /// Returns true if both Jobs go on with the same indexes, or have ended for the same reason.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let state = |model: &Self| (model.running(), model.failed_indexes, model.is_over_budget());
        state(self) == state(other)
    }

    fn fail(&mut self, index: u32, code: i32) {
        self.failures += 1;
        let failures = self.open.entry(index).or_default();
        *failures += 1;
        if code == FAILS_INDEX || self.rules.backoff_limit_per_index.is_some_and(|limit| *failures > limit) {
            self.open.remove(&index);
            self.failed_indexes += 1;
        }
    }

    fn is_over_budget(&self) -> bool {
        if self.rules.restarts_in_place {
            self.open.values().sum::<u32>() >= self.rules.backoff_limit.max(1)
        } else {
            self.failures > self.rules.backoff_limit
        }
    }

    fn has_ended_early(&self) -> bool {
        let is_met = |(indexes, count): &(Range<u32>, usize)| {
            self.succeeded.iter().filter(|index| indexes.contains(index)).count() >= *count
        };
        self.is_over_budget()
            || self.rules.max_failed_indexes.is_some_and(|max| self.failed_indexes > max)
            || self.rules.success.as_ref().is_some_and(is_met)
    }
}
