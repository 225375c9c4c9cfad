//! Reads the policy of a `Job`, and checks it by the rules of Kubernetes' API server. A cluster would find the
//! mistakes only after the job has waited in the queue, and never sees the fields that the coordinator carries out.

use super::super::field::{Findings, ManifestField};
use super::{Restart, RunPolicy, UNLIMITED, count, failure_rules, ranks, seconds, success_rules};
use crate::workload::{Companion, Framework, check_object_name};

/// Kubernetes' default of `backoffLimit`.
const DEFAULT_BACKOFF_LIMIT: u32 = 6;
/// Above this number of indexes, Kubernetes limits how many may fail, so that the status can list them.
const MANY_INDEXES: u32 = 100_000;
/// That limit, which also applies to the parallelism.
const MAX_OF_MANY: u32 = 10_000;

pub(in super::super) fn read(job: &ManifestField<'_>, objects: &[Companion], findings: &mut Findings) -> RunPolicy {
    let spec = job.get("spec");
    let pod = spec.get("template").get("spec");
    let is_single = !spec.get("parallelism").is_set();
    let mut policy = RunPolicy {
        restart: ranks::restart(job, objects, findings),
        completions: count(&spec.get("completions"), findings).or(is_single.then_some(1)),
        is_indexed: spec.get("completionMode").one_of(&["Indexed", "NonIndexed"], findings) == Some("Indexed"),
        backoff_limit: count(&spec.get("backoffLimit"), findings),
        backoff_limit_per_index: count(&spec.get("backoffLimitPerIndex"), findings),
        max_failed_indexes: count(&spec.get("maxFailedIndexes"), findings),
        deadline: seconds(&spec.get("activeDeadlineSeconds"), findings),
        ..RunPolicy::default()
    };
    count(&spec.get("ttlSecondsAfterFinished"), findings);
    spec.get("podReplacementPolicy").one_of(&["Failed", "TerminatingOrFailed"], findings);
    check_indexes(&spec, &policy, findings);
    failure_rules::check(&spec, findings);
    if let Some(completions) = policy.completions.filter(|_| policy.is_indexed) {
        policy.success_rules = success_rules::read(&spec.get("successPolicy"), completions, findings);
    }
    if let Some(completions) = policy.completions.filter(|_| !spec.get("completionMode").is_set()) {
        policy.is_indexed = gets_indexes(job, completions, findings);
    }
    let has_failure_rules = spec.get("podFailurePolicy").is_set();
    let restart_policy = pod.get("restartPolicy");
    // Earlier releases accepted `Always`, so it only gets a warning.
    let restarts_on_failure = restart_policy.as_str() != Some("Always")
        && restart_policy.one_of(&["Never", "OnFailure"], findings) == Some("OnFailure");
    // A Job that says nothing about retries has none. These fields would be meaningless without Kubernetes' default.
    let implied_limit = match policy.backoff_limit_per_index {
        Some(_) => Some(UNLIMITED),
        None => (has_failure_rules || restarts_on_failure).then_some(DEFAULT_BACKOFF_LIMIT),
    };
    policy.backoff_limit = policy.backoff_limit.or(implied_limit);
    let retries_in_place = policy.restart == Restart::Independent && policy.backoff_limit > Some(0);
    policy.needs_support = retries_in_place || has_failure_rules || pod.get("hostname").is_set();
    policy
}

/// Returns true if a Job without `completionMode` runs as an Indexed one. Earlier releases ran all of them so, and
/// programs may divide their work by `TIDEWATER_MEMBER`.
fn gets_indexes(job: &ManifestField<'_>, completions: u32, findings: &mut Findings) -> bool {
    let spec = job.get("spec");
    let pod = spec.get("template").get("spec");
    let has_subdomain = pod.get("subdomain").is_set();
    let name = job.get("metadata").get("name");
    let is_no_host = |name| check_object_name(Framework::Batch, name, Some(completions)).is_err();
    let obstacle = if pod.get("hostname").is_set() {
        "its pods have their own hostname"
    } else if !has_subdomain && name.as_str().is_some_and(is_no_host) {
        "its name can't begin a host name"
    } else if completions > MANY_INDEXES {
        "it has too many completions"
    } else {
        // A single pod gets the variables of index 0 anyway.
        return completions > 1 || has_subdomain;
    };
    if completions > 1 {
        let warning = format!("{obstacle}, so all pods get the same TIDEWATER_MEMBER: write Indexed or NonIndexed");
        spec.get("completionMode").warn(warning, findings);
    }
    false
}

fn check_indexes(spec: &ManifestField<'_>, policy: &RunPolicy, findings: &mut Findings) {
    if !policy.is_indexed {
        for name in ["backoffLimitPerIndex", "maxFailedIndexes", "successPolicy"] {
            spec.get(name).reject("it needs indexes: set completionMode: Indexed, or leave it out", findings);
        }
        return;
    }
    let Some(completions) = policy.completions else {
        return spec.get("completions").require("an Indexed Job needs the number of its indexes", findings);
    };
    let max_failed = spec.get("maxFailedIndexes");
    if !spec.get("backoffLimitPerIndex").is_set() {
        max_failed.reject("only backoffLimitPerIndex lets single indexes fail: set that too", findings);
    } else if completions > MANY_INDEXES {
        let cure = format!("write at most {MAX_OF_MANY}, because more than {MANY_INDEXES} indexes are retried");
        max_failed.require(&cure, findings);
        for field in [max_failed, spec.get("parallelism")] {
            if count(&field, findings) > Some(MAX_OF_MANY) {
                field.report(&cure, findings);
            }
        }
    } else if policy.max_failed_indexes > Some(completions) {
        max_failed.report(format!("it exceeds completions: write at most {completions}"), findings);
    }
}
