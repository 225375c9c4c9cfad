//! The objects that a workload appears as.

mod bare_pod;
mod defined;
mod events;
mod job;
mod kinds;
mod members;
mod native;
mod pod_status;
mod pods;
mod scheduled;
mod templates;

use engine::lifecycle::Phase;
use protocol::api::{API_VERSION, Metadata, WorkloadStatus};
use protocol::ids::{LogIndex, UnixMs};
use protocol::kinds::{KindSpec, built_in_kind};
use protocol::workload::ScheduledKind;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use super::object::{Object, to_json};
use super::selector::Selector;
use crate::objects::WorkloadCopy;
pub use bare_pod::is_bare_pod;
pub use defined::PHASE_FIELD;
pub use job::job_phase;
pub use kinds::main_container;
pub use native::{job_selector, without_job_labels};
pub use pods::{WORKLOAD_LABEL, cluster_of_pod, member_of, worker_of};
pub use scheduled::suspend_word;

/// The way in which objects are made from a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Projection {
    Workload,
    /// The manifest that it was submitted as, if that is of this kind.
    Native(&'static KindSpec),
    /// The object of this kind that a schedule stands for.
    Scheduled(&'static ScheduledKind),
    Pods,
    Events,
}

impl Projection {
    /// Returns the definition of the manifests that are submitted as its objects.
    pub(super) fn definition(self) -> Option<&'static KindSpec> {
        match self {
            Self::Native(definition) => Some(definition),
            Self::Pods => built_in_kind("Pod").map(|definition| &**definition),
            Self::Workload | Self::Scheduled(_) | Self::Events => None,
        }
    }

    /// Returns a workload's objects, whether or not the selector matches them.
    pub(super) fn objects(self, copy: &WorkloadCopy, selector: &Selector) -> Vec<Value> {
        match self {
            Self::Workload => vec![to_json(&workload_object(copy, None))],
            Self::Pods => pods::objects(copy, selector.required(false, "metadata.name")),
            Self::Native(kind) => Vec::from_iter(native::object(kind, copy)),
            Self::Scheduled(scheduled) => Vec::from_iter(scheduled::object(scheduled, copy)),
            Self::Events => events::objects(copy, selector),
        }
    }

    /// Returns the name of the workload that an object of this name would belong to, unless it is a bare Pod.
    pub(super) fn workload_name(self, name: &str) -> &str {
        match self {
            Self::Workload | Self::Native(_) | Self::Scheduled(_) => name,
            Self::Pods => member_of(name).map_or("", |(workload, _)| workload),
            Self::Events => name.rsplit_once('.').map_or("", |(workload, _)| workload),
        }
    }

    /// Returns the name of the only workload whose objects a selector can match.
    pub(super) fn selected_workload(self, selector: &Selector) -> Option<&str> {
        let by_name = selector.required(false, "metadata.name").map(|name| self.workload_name(name));
        by_name.or_else(|| selector.required(true, WORKLOAD_LABEL).filter(|_| self == Self::Pods))
    }
}

/// An aspect of a workload's state, for `kubectl wait` and health checks.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// `Scheduled`, `Finished`, `Succeeded`, or `Stalled` for a workload that has failed.
    #[serde(rename = "type")]
    name: &'static str,
    /// `True`, `False` or `Unknown`.
    status: &'static str,
    /// The workload's phase, or `Bound`.
    reason: String,
    /// The reason in one sentence.
    message: String,
    /// The time since which it has had this status.
    last_transition_time: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct StatusWithConditions {
    #[serde(flatten)]
    status: WorkloadStatus,
    observed_generation: u64,
    conditions: Vec<Condition>,
}

/// Returns a workload for Kubernetes clients. One that was deleted gets the version of its deletion.
pub fn workload_object(copy: &WorkloadCopy, deleted_at: Option<LogIndex>) -> impl Serialize {
    let (workload, status, mut metadata) = (&copy.workload, copy.status(), metadata(copy));
    if let Some(version) = deleted_at {
        (metadata.resource_version, metadata.deletion_timestamp) = (Some(version.to_string()), None);
    }
    let conditions = conditions(copy, &status.message);
    let status = StatusWithConditions { status, observed_generation: generation(copy), conditions };
    Object::new(
        (API_VERSION, "Workload"),
        metadata,
        workload.metadata.as_deref(),
        || Some(&workload.spec),
        Some(status),
    )
    .with_flag("hold", workload.hold_changed_at().map(|_| workload.spec.hold))
}

fn generation(copy: &WorkloadCopy) -> u64 {
    1 + u64::from(copy.workload.edits)
}

fn metadata(copy: &WorkloadCopy) -> Metadata {
    Metadata { generation: Some(generation(copy)), ..copy.metadata() }
}

fn timestamp(at: UnixMs) -> String {
    at.date().to_string()
}

fn conditions(copy: &WorkloadCopy, message: &str) -> Vec<Condition> {
    let (workload, phase) = (&copy.workload, copy.workload.phase);
    let condition = |name, status, message: &str, since| Condition {
        name,
        status,
        reason: phase.to_string(),
        message: message.to_owned(),
        last_transition_time: timestamp(since),
    };
    let tasks_started_at = workload.tasks.as_ref().and_then(|tasks| tasks.started_at);
    let scheduled = match (tasks_started_at, workload.attempts.last()) {
        (Some(at), _) if phase != Phase::Queued => {
            Condition { reason: "Bound".into(), ..condition("Scheduled", "True", "tasks were bound to clusters", at) }
        }
        (_, Some(attempt)) if phase != Phase::Queued => {
            let bound = format!("attempt {} was bound to cluster {}", attempt.number, attempt.cluster);
            Condition { reason: "Bound".into(), ..condition("Scheduled", "True", &bound, attempt.bound_at) }
        }
        (_, last) => condition(
            "Scheduled",
            "False",
            message,
            last.and_then(|last| last.ended_at).unwrap_or(workload.submitted_at),
        ),
    };
    let (since, message) = workload.ended_at.map_or((workload.submitted_at, ""), |at| (at, message));
    let (finished, succeeded) = match phase {
        Phase::Succeeded => ("True", "True"),
        _ if phase.is_terminal() => ("True", "False"),
        _ => ("False", "Unknown"),
    };
    let mut all = vec![
        scheduled,
        condition("Finished", finished, message, since),
        condition("Succeeded", succeeded, message, since),
    ];
    // GitOps tools take an object without this condition for healthy.
    all.extend((phase == Phase::Failed).then(|| condition("Stalled", "True", message, since)));
    all
}
