//! What the objects of a framework show beyond the rules of a definition.

mod ray;
mod spark;

use engine::state::{Runs, Workload};
use protocol::ids::GroupName;
use protocol::workload::{Framework, MAIN_CONTAINER, WorkloadSpec};
use serde_json::Value;

use super::job;

/// Returns the status of a framework's own kind.
pub(super) fn status(framework: Framework, workload: &Workload, message: &str) -> Value {
    match framework {
        Framework::Batch => job::status(workload, message),
        Framework::Ray => ray::job_status(workload, message),
        Framework::Spark => spark::application_status(workload, message),
    }
}

/// Returns the status of the kind that runs a framework's objects at regular times.
pub(super) fn schedule_status(framework: Framework, workload: &Workload, runs: &Runs) -> Value {
    match framework {
        Framework::Spark => spark::schedule_status(workload, runs),
        Framework::Batch | Framework::Ray => job::cron_job_status(workload, runs),
    }
}

/// The container whose log and exit code are a member's.
pub(super) struct MemberContainer<'a> {
    /// Its index in the template of a manifest.
    pub index: usize,
    /// The name and the image that it has if no template says otherwise.
    pub name: &'static str,
    pub image: &'a str,
}

/// Finds a member's own container. `source` is the object with the templates.
pub(super) fn member_container<'a>(
    spec: &'a WorkloadSpec,
    source: &'a Value,
    group: &GroupName,
    containers: &[Value],
) -> MemberContainer<'a> {
    if spec.manifest.is_some() && spec.framework() == Ok(Framework::Spark) {
        return spark::member_container(source, group, containers);
    }
    MemberContainer { index: 0, name: MAIN_CONTAINER, image: spec.image().unwrap_or_default() }
}

/// Returns the index of the member's own container in a pod.
pub fn main_container(pod: &Value) -> usize {
    match (&pod["spec"]["containers"], pod["metadata"]["labels"]["spark-role"].as_str()) {
        (Value::Array(containers), Some(role)) => spark::container_index(containers, role),
        _ => 0,
    }
}
