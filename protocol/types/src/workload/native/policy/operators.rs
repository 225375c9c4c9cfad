//! Reads the retries of a `RayJob` and a `SparkApplication`. Each retry is a new attempt, so any agent can run it.

use super::super::field::{Findings, ManifestField};
use super::super::ray::INTERACTIVE_MODE;
use super::{RunPolicy, UNLIMITED, count, seconds};

pub(in super::super) fn ray(spec: &ManifestField<'_>, findings: &mut Findings) -> RunPolicy {
    for deadline in ["activeDeadlineSeconds", "preRunningDeadlineSeconds"].map(|name| spec.get(name)) {
        if count(&deadline, findings) == Some(0) {
            deadline.report("it is 0: write 1 or more, or leave it out", findings);
        }
    }
    count(&spec.get("ttlSecondsAfterFinished"), findings);
    let has_job_id = spec.get("jobId").non_empty_text(findings).is_some();
    let needs_support = spec.get("submissionMode").as_str() != Some(INTERACTIVE_MODE)
        && (has_job_id || spec.get("submitterConfig").get("backoffLimit").is_set());
    RunPolicy { backoff_limit: count(&spec.get("backoffLimit"), findings), needs_support, ..RunPolicy::default() }
}

pub(in super::super) fn spark(spec: &ManifestField<'_>, findings: &mut Findings) -> RunPolicy {
    let policy = spec.get("restartPolicy");
    if policy.value().is_some_and(|value| !value.is_object()) {
        policy.report("expected a mapping, such as {type: OnFailure, onFailureRetries: 3}", findings);
    }
    let retries = count(&policy.get("onFailureRetries"), findings);
    let interval = seconds(&policy.get("onFailureRetryInterval"), findings);
    let backoff_limit = match policy.get("type").one_of(&["Never", "OnFailure", "Always"], findings) {
        Some("OnFailure") => retries,
        Some("Always") => Some(UNLIMITED),
        _ => None,
    };
    let driver_name =
        spec.get("driver").get("podName").or(spec.get("sparkConf").get("spark.kubernetes.driver.pod.name"));
    let needs_support = driver_name.non_empty_text(findings).is_some();
    RunPolicy { backoff_limit, retry_interval: backoff_limit.and(interval), needs_support, ..RunPolicy::default() }
}
