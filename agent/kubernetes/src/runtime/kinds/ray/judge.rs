//! Judges the attempt of a `RayJob` by the status that KubeRay writes, and by its head.

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::progress::JobVerdict;
use protocol::workload::WorkloadSpec;
use serde_json::Value;

use super::RayJobHook;
use crate::runtime::judge::hook::JudgeHook;
use crate::runtime::judge::member_waits::{self, SubmittingOperator};
use crate::runtime::judge::observation::{Observation, owner_text};
use crate::runtime::judge::ownership;
use crate::runtime::judge::waits::Wait;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure::{self, DEADLINE_EXCEEDED};
use crate::runtime::objects::kind::Kind;
use crate::runtime::objects::pod_wait::Patience;
use crate::runtime::objects::pods::{group_of, is_terminating};
use crate::runtime::observe::incidents::Cause;
use crate::runtime::observe::store::AttemptObjects;

impl JudgeHook for RayJobHook {
    fn retain_own_pods(&self, manifests: &Manifests, objects: &mut AttemptObjects) {
        let mut creators = self.pod_owners(manifests, objects);
        // The submitter is a Job with the name of its RayJob.
        creators.extend(manifests.owners().map(|ray_job| (Kind::Job, ray_job.name.clone())));
        ownership::retain_created_by(manifests, objects, creators);
    }

    fn outcome(&self, attempt: &Observation<'_>) -> Option<AttemptState> {
        job_outcome(attempt.manifests, attempt.objects)
    }

    fn has_started(&self, attempt: &Observation<'_>) -> bool {
        attempt.are_all_members_up() && pending_submission(attempt).is_none()
    }

    fn waits(&self, attempt: &Observation<'_>) -> Vec<Wait> {
        let operator = SubmittingOperator {
            name: "KubeRay",
            pending_submission: pending_submission(attempt),
            // KubeRay waits for Ray's dashboard, which never responds if it was too slow to start.
            submission_patience: Patience::Error,
        };
        member_waits::find_waits_with_operator(attempt, operator)
    }

    fn relax_limits(&self, attempt: &Observation<'_>, waits: &mut [Wait]) {
        member_waits::lift_needless_limits(waits, &attempt.manifests.gang, attempt.objects);
    }

    fn pod_owners(&self, manifests: &Manifests, objects: &AttemptObjects) -> Vec<(Kind, String)> {
        let cluster = owner_text(manifests, objects, Kind::RayJob, "/status/rayClusterName");
        if cluster.is_empty() { vec![] } else { vec![(Kind::RayCluster, cluster)] }
    }

    fn final_verdict(&self, spec: &WorkloadSpec, status: &Value) -> Option<JobVerdict> {
        let retries = spec.run_policy()?.backoff_limit.unwrap_or(0);
        ray_verdict(status, retries > 0)
    }
}

fn pending_submission(attempt: &Observation<'_>) -> Option<String> {
    match owner_text(attempt.manifests, attempt.objects, Kind::RayJob, "/status/jobDeploymentStatus").as_str() {
        "Running" | "Complete" => None,
        status => Some(format!("KubeRay to submit the job (it says {status:?})")),
    }
}

fn job_outcome(manifests: &Manifests, objects: &AttemptObjects) -> Option<AttemptState> {
    let text = |at: &str| owner_text(manifests, objects, Kind::RayJob, at);
    let job = text("/status/jobStatus");
    let deployment = text("/status/jobDeploymentStatus");
    if job == "SUCCEEDED" {
        return Some(AttemptState::Succeeded);
    }
    let said = text("/status/message");
    let reason = text("/status/reason");
    let failed = matches!(deployment.as_str(), "Failed" | "ValidationFailed");
    if failed && reason.ends_with(DEADLINE_EXCEEDED) {
        return Some(failure::failed(FailureClass::User, format!("the Ray job failed ({reason}): {said}")));
    }
    let has_job_failed = failed || matches!(job.as_str(), "FAILED" | "STOPPED");
    let head = |pod: &&Pod| group_of(pod) == Some("head");
    // The head's containers fail only if something ends them: the exit code of the program is in
    // the status of the job.
    if let Some(state) = failure::root_cause(objects.pods.values().filter(head)) {
        // KubeRay itself deletes the head once the job has ended.
        let is_exit = matches!(state, AttemptState::Failed { class: FailureClass::User, .. });
        if is_exit
            && !has_job_failed
            && let Some(deletion) = head_deletion(objects)
        {
            return Some(deletion);
        }
        return Some(state);
    }
    if !has_job_failed {
        return rejected_submission(objects).filter(|_| job.is_empty());
    }
    let message = format!("the Ray job failed ({}): {said}", if reason.is_empty() { job } else { reason.clone() });
    Some(match reason.as_str() {
        "AppFailed" | "ValidationFailed" | "" => {
            AttemptState::Failed { class: FailureClass::User, message, exit_code: ray_exit_code(&said) }
        }
        _ => failure::infrastructure(message),
    })
}

/// Returns the failure of a head that was deleted before it failed.
fn head_deletion(objects: &AttemptObjects) -> Option<AttemptState> {
    let mut deletions = objects.incidents.iter().filter(|incident| incident.cause == Cause::Deletion);
    let deletion = deletions.find(|incident| group_of(&incident.pod) == Some("head"))?;
    Some(deletion.failure.clone())
}

/// Reads the exit code of a Ray job's driver from Ray's message, because KubeRay has no field for it.
fn ray_exit_code(message: &str) -> Option<i32> {
    let rest = message.strip_prefix("Job entrypoint command failed with exit code ")?;
    let code: i16 = rest.split([',', '.']).next()?.parse().ok()?;
    // Python negates the number of a signal, while shells add 128.
    Some(if code < 0 { 128 - i32::from(code) } else { code.into() })
}

/// Returns the failure of a job that Ray does not accept, such as one with an invalid runtime environment.
/// KubeRay would go on replacing its submitter.
fn rejected_submission(objects: &AttemptObjects) -> Option<AttemptState> {
    // The first submitters may fail because Ray's dashboard is not reachable yet.
    const FAILURES: usize = 3;
    let submitters = objects.pods.values().filter(|pod| group_of(pod).is_none() && !is_terminating(pod));
    let mut failures = submitters.filter_map(|pod| match failure::pod_failure(pod)? {
        AttemptState::Failed { class: FailureClass::User, message, .. } => Some(message),
        _ => None,
    });
    let last = failures.nth(FAILURES - 1)?;
    let message = format!("Ray did not accept the job: check its runtime environment, and see its log ({last})");
    Some(failure::failed(FailureClass::User, message))
}

/// Returns a verdict for the ends that KubeRay never retries. It does retry after `preRunningDeadlineSeconds`.
fn ray_verdict(status: &Value, has_retries: bool) -> Option<JobVerdict> {
    if status["reason"] == DEADLINE_EXCEEDED {
        return Some(JobVerdict::DeadlineExceeded);
    }
    let is_final = status["jobStatus"] == "STOPPED" || status["jobDeploymentStatus"] == "ValidationFailed";
    // These have the effect of a `FailJob` rule. Without `backoffLimit`, `spec.retries` decides as for any Ray job.
    (is_final && has_retries).then_some(JobVerdict::PodFailurePolicy)
}

#[cfg(test)]
mod tests {
    use protocol::progress::JobVerdict;
    use serde_json::json;

    use super::*;

    #[test]
    fn backoff_limit_does_not_repeat_stopped_or_invalid_ray_jobs() {
        for status in [json!({"jobStatus": "STOPPED"}), json!({"jobDeploymentStatus": "ValidationFailed"})] {
            assert_eq!(ray_verdict(&status, true), Some(JobVerdict::PodFailurePolicy));
            assert_eq!(ray_verdict(&status, false), None);
        }
        assert_eq!(ray_verdict(&json!({"jobStatus": "FAILED", "reason": "AppFailed"}), true), None);
        assert_eq!(ray_verdict(&json!({"reason": "DeadlineExceeded"}), false), Some(JobVerdict::DeadlineExceeded));
    }
}
