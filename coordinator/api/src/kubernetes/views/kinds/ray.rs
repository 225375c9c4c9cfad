//! The status of a workload as KubeRay would write it.

use engine::lifecycle::Phase;
use engine::state::Workload;
use protocol::progress::JobVerdict;
use serde_json::{Value, json};

use crate::kubernetes::views::job::{self, is_retrying};
use crate::kubernetes::views::timestamp;

pub(super) fn job_status(workload: &Workload, message: &str) -> Value {
    let (job, deployment) = match workload.phase {
        Phase::Queued if is_retrying(workload) => (None, "Retrying"),
        Phase::Queued => (None, "Suspended"),
        Phase::Bound | Phase::Launching | Phase::Starting => (Some("PENDING"), "Initializing"),
        Phase::Running | Phase::Unknown => (Some("RUNNING"), "Running"),
        Phase::Draining => (Some("RUNNING"), "Suspending"),
        Phase::Succeeded => (Some("SUCCEEDED"), "Complete"),
        Phase::Failed => (Some("FAILED"), "Failed"),
        // KubeRay has `Complete` for this, which pipelines take for a success.
        Phase::Cancelled => (Some("STOPPED"), "Failed"),
    };
    let is_late = workload.exceeded_limit().is_some() || workload.job_verdict() == Some(JobVerdict::DeadlineExceeded);
    let has_failed = workload.phase == Phase::Failed;
    let reason = match workload.phase {
        Phase::Cancelled => Some("Cancelled"),
        _ => has_failed.then_some(if is_late { "DeadlineExceeded" } else { "AppFailed" }),
    };
    json!({
        "jobStatus": job,
        "jobDeploymentStatus": deployment,
        "reason": reason,
        "message": message,
        "startTime": workload.active_since().map(timestamp),
        "endTime": workload.ended_at.map(timestamp),
        "succeeded": u32::from(workload.phase == Phase::Succeeded),
        "failed": job::failures(workload, workload.job_progress().as_ref()).max(u32::from(has_failed)),
    })
}
