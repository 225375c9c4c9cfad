//! What a manifest says about retries, success and deadlines.

mod failure_rules;
pub(super) mod job;
mod ranks;
mod success_rules;

use record::Record;

use super::field::{Findings, ManifestField};
use crate::ids::WorkloadName;
use crate::kinds::Hook;
use crate::resources::Span;
use crate::workload::{IndexSet, NativeManifest, SpecError, WorkloadSpec, check_name_of_kind};

/// The annotation of a Job that chooses its [`Restart`]: `together` or `independent`.
pub const RESTART_ANNOTATION: &str = "tidewater.dev/restart";
/// The limit that stands for any number of retries, as in Kubernetes.
pub(super) const UNLIMITED: u32 = i32::MAX as u32;

/// The pods that restart when one fails or is lost.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Record)]
pub enum Restart {
    /// All pods, because they are ranks that communicate.
    #[default]
    Together,
    /// Only that pod. Finished ones stay finished.
    Independent,
}

/// The fields of a manifest that decide how often it runs and when it has ended. Omitted fields are `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct RunPolicy {
    /// The pods that restart after a failure.
    pub restart: Restart,
    /// The number of a Job's pods that must succeed. `None` for a work queue and for other kinds.
    pub completions: Option<u32>,
    /// True if it runs with `completionMode: Indexed`, as most Jobs with several completions do by default.
    pub is_indexed: bool,
    /// The number of failures that are retried. It has Kubernetes' default if another field asks for retries.
    pub backoff_limit: Option<u32>,
    /// The same for each index.
    pub backoff_limit_per_index: Option<u32>,
    /// The Job fails once more indexes than this have failed.
    pub max_failed_indexes: Option<u32>,
    /// The Job succeeds once one of these is met.
    pub success_rules: Vec<SuccessRule>,
    /// A Job's `activeDeadlineSeconds`. That of a RayJob applies to each attempt, and is left to KubeRay.
    pub deadline: Option<Span>,
    /// The delay before a retry, if the manifest states one.
    pub retry_interval: Option<Span>,
    /// True if agents before 0.3.0 would ignore something that the author wrote.
    pub needs_support: bool,
}

/// A rule of a Job's `successPolicy`.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct SuccessRule {
    /// The indexes that count; by default all.
    pub indexes: Option<IndexSet>,
    /// How many of them must succeed; by default all.
    pub count: Option<u32>,
}

impl SuccessRule {
    /// Returns how many of these indexes count for it.
    pub fn matches(&self, completed: &IndexSet) -> u32 {
        self.indexes.as_ref().unwrap_or(completed).intersection(completed).len()
    }

    /// Returns true if this many matching indexes are enough.
    pub fn is_met(&self, matches: u32) -> bool {
        let needed = self.count.or_else(|| self.indexes.as_ref().map(IndexSet::len));
        needed.is_some_and(|needed| matches >= needed.max(1))
    }
}

impl WorkloadSpec {
    /// Returns the policy of its manifest. Manifests that were submitted below feature level 7 have none.
    pub fn run_policy(&self) -> Option<&RunPolicy> {
        self.manifest.as_ref()?.gang()?.policy.as_deref()
    }

    /// Tells the author of a manifest what was decided about its name and its restarts, where that may surprise.
    /// `object` is the parsed manifest.
    pub fn policy_warnings(&self, name: &WorkloadName, object: &serde_json::Value) -> Vec<SpecError> {
        let root = ManifestField::root(object, "");
        let mut findings = Findings::default();
        let indexes = self.run_policy().filter(|policy| policy.is_indexed).and_then(|policy| policy.completions);
        let Some(kind) = self.manifest.as_ref().and_then(NativeManifest::kind) else { return vec![] };
        if let Err(bad) = check_name_of_kind(kind, name.as_str(), indexes) {
            root.get("metadata").get("name").warn(bad.as_warning(&kind.kind), &mut findings);
        }
        if kind.hook == Some(Hook::Job) {
            ranks::explain(&root, &self.objects, &mut findings);
        }
        findings.warnings
    }
}

/// Reads a whole number that is not negative.
fn natural(field: &ManifestField<'_>, findings: &mut Findings) -> Option<u64> {
    let value = field.value()?;
    match value.as_i64() {
        Some(..0) => field.report("it is negative: write 0 or more", findings),
        Some(_) => return value.as_u64(),
        None => field.report("expected a whole number, without quotes", findings),
    }
    None
}

/// Reads a number of retries or indexes, which has 32 bits in Kubernetes.
pub(super) fn count(field: &ManifestField<'_>, findings: &mut Findings) -> Option<u32> {
    let count = u32::try_from(natural(field, findings)?).ok().filter(|count| *count <= UNLIMITED);
    if count.is_none() {
        field.report(format!("write at most {UNLIMITED}"), findings);
    }
    count
}

pub(super) fn seconds(field: &ManifestField<'_>, findings: &mut Findings) -> Option<Span> {
    natural(field, findings).map(|seconds| Span(seconds.saturating_mul(1000)))
}
