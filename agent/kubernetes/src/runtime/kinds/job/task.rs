//! Lays out one index of a Job that runs by itself.
//!
//! An Indexed Job always begins with index 0. So the task is a NonIndexed Job of one pod, whose template has what the
//! Job controller would give the pod of that index.

use protocol::control::LaunchOrder;
use protocol::workload::Task;
use serde_json::{Value, json};

use super::translate::INDEX;
use crate::kube::labels::ATTEMPT;
use crate::runtime::layout::input::Layout;
use crate::runtime::layout::object_name::JOB_NAME;
use crate::runtime::objects::fields::{field_variable, list, merge, remove};

/// The label and annotation with a pod's index.
pub(crate) const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
pub(super) const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";
/// The annotation with the counted failures of a pod's index.
const FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-failure-count";
const CONTROLLER_UID: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

/// Reduces the `spec` of a Job that is laid out without retries to one index.
pub(super) fn reduce_to_index(layout: &Layout<'_>, task: &Task, spec: &mut Value) {
    // The coordinator applies these to all indexes together.
    remove(spec, &["successPolicy", "activeDeadlineSeconds"]);
    let one_pod = json!({
        "completionMode": "NonIndexed",
        "completions": 1,
        "parallelism": 1,
        // Only then may the pod's labels name another Job.
        "manualSelector": true,
        "selector": {"matchLabels": {ATTEMPT: layout.order.attempt.to_string()}},
    });
    merge(spec, one_pod);
    let job = layout.name_in_pods();
    set_metadata(layout.order, task, &job, &mut spec["template"]["metadata"]);
    let pod = &mut spec["template"]["spec"];
    pod["hostname"] = json!(format!("{job}-{}", task.index));
    add_index_variable(pod, &field_variable(INDEX_VARIABLE, INDEX));
}

/// Gives the variable with the index to the containers that don't set it, as the Job controller does.
pub(super) fn add_index_variable(pod: &mut Value, index: &Value) {
    for kind in ["initContainers", "containers"] {
        for container in pod[kind].as_array_mut().into_iter().flatten() {
            let env = list(&mut container["env"]);
            if env.iter().all(|variable| variable["name"] != INDEX_VARIABLE) {
                env.push(index.clone());
            }
        }
    }
}

fn set_metadata(order: &LaunchOrder, task: &Task, job: &str, metadata: &mut Value) {
    for part in ["labels", "annotations"] {
        merge(&mut metadata[part], json!({COMPLETION_INDEX: task.index.to_string()}));
    }
    for label in JOB_NAME {
        metadata["labels"][label] = json!(job);
    }
    for label in CONTROLLER_UID {
        metadata["labels"][label] = json!(task.parent_uid.to_string());
    }
    if order.spec.run_policy().is_some_and(|policy| policy.backoff_limit_per_index.is_some()) {
        let failures = order.progress.as_ref().and_then(|progress| progress.index_failures.get(&task.index));
        metadata["annotations"][FAILURE_COUNT] = json!(failures.unwrap_or(&0).to_string());
    }
}
