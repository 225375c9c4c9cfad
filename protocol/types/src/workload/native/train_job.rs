//! The pods of a `TrainJob`: those of its runtime's JobSet, with the job's own settings and patches.
//!
//! It follows Kubeflow Trainer 2.3. Each attempt gets the result as a runtime of its own, so it does not matter which
//! runtimes a cluster has.

use serde_json::{Value, json};

use super::complete::{DefaultRequests, add_requests, entry};
use crate::kinds::{Catalog, RUNTIME_API, RUNTIME_KIND, set_at};
use crate::kubernetes::{MergeRules, StrategicMerge};
use crate::workload::{Companion, CompanionKind, SpecError};

/// The label by which a runtime says what a job is for.
const ROLE: &str = "trainer.kubeflow.org/trainjob-ancestor-step";
/// The annotation of a TrainJob with the fleet's default requests at its submission, unless those are the usual ones.
const DEFAULTS: &str = "tidewater.dev/fleet-requests";
/// The name of the container that trains, and of the job with MPI's workers.
pub const NODE: &str = "node";

/// Returns the kind and the name of the runtime that a TrainJob names.
pub fn runtime_ref(job: &Value) -> (&str, &str) {
    let reference = &job["spec"]["runtimeRef"];
    (reference["kind"].as_str().unwrap_or(RUNTIME_KIND), reference["name"].as_str().unwrap_or_default())
}

/// Returns the runtime among the objects of a TrainJob.
pub fn runtime_of(job: &Value, objects: &[Companion]) -> Option<Value> {
    let name = runtime_ref(job).1;
    objects.iter().find(|object| object.kind == CompanionKind::TrainingRuntime && object.name == name)?.object()
}

/// Adds the runtime that a TrainJob names to its objects, unless they have it.
pub(super) fn add_runtime(job: &Value, catalog: &Catalog, objects: &mut Vec<Companion>) {
    let name = runtime_ref(job).1;
    let Some(spec) = runtime_of(job, objects).is_none().then(|| catalog.runtime(name)).flatten() else { return };
    // An exported workload has only the digest.
    objects.retain(|object| object.kind != CompanionKind::TrainingRuntime);
    let runtime = json!({"apiVersion": RUNTIME_API, "kind": RUNTIME_KIND, "metadata": {"name": name}, "spec": **spec});
    objects.extend(Companion::new(&runtime));
}

/// Notes the default requests in a TrainJob. Its pods can't get them now, because they are derived anew at each launch.
pub(super) fn note_defaults(job: &mut Value, defaults: DefaultRequests) {
    if defaults != DefaultRequests::default() {
        *entry(job, &["metadata", "annotations", DEFAULTS]) = json!(defaults.to_string());
    }
}

/// Moves an error in the JobSet to the field of the TrainJob that leads there.
pub fn in_runtime(error: SpecError) -> SpecError {
    let problem =
        format!("in spec.template.{} of its runtime, with the job's settings: {}", error.field, error.problem);
    SpecError { field: "spec.runtimeRef".into(), problem }
}

/// Returns the JobSet that a TrainJob stands for.
pub(super) fn job_set(job: &Value, objects: &[Companion]) -> Result<Value, SpecError> {
    let error = |field: &str, problem: String| SpecError { field: field.into(), problem };
    let runtime = runtime_of(job, objects).ok_or_else(|| {
        let problem = format!(
            "there is no training runtime {:?}: submit it with the job, or have an administrator add it with \
             `tidewater kinds apply`",
            runtime_ref(job).1
        );
        error("spec.runtimeRef.name", problem)
    })?;
    let trainer = &job["spec"]["trainer"];
    if !trainer["numNodes"].is_null() && trainer["numNodes"].as_u64().is_none_or(|nodes| nodes == 0) {
        return Err(error("spec.trainer.numNodes", "write a whole number above 0, without quotes".into()));
    }
    let mut set = json!({"apiVersion": "jobset.x-k8s.io/v1alpha2", "kind": "JobSet", "metadata": {}, "spec": {}});
    let patches = job["spec"]["runtimePatches"].as_array().into_iter().flatten();
    for template in
        [&runtime["spec"]["template"]].into_iter().chain(patches.map(|patch| &patch["trainingRuntimeSpec"]["template"]))
    {
        for part in ["metadata", "spec"] {
            merge(&mut set[part], &template[part]);
        }
    }
    let policy = &runtime["spec"]["mlPolicy"];
    let defaults = job["metadata"]["annotations"][DEFAULTS].as_str().and_then(|text| text.parse().ok());
    for replicated in set.pointer_mut("/spec/replicatedJobs").and_then(Value::as_array_mut).into_iter().flatten() {
        apply_settings(replicated, trainer, policy, defaults.unwrap_or_default());
    }
    Ok(set)
}

fn apply_settings(replicated: &mut Value, trainer: &Value, policy: &Value, defaults: DefaultRequests) {
    let role = replicated["template"]["metadata"]["labels"][ROLE].clone();
    let is_trainer = role == "trainer";
    let is_mpi_worker = !policy["mpi"].is_null() && replicated["name"] == NODE;
    let launcher_trains = policy["mpi"]["runLauncherAsNode"] == true;
    let count = match trainer["numNodes"].as_u64() {
        Some(nodes) if is_mpi_worker && launcher_trains => json!((nodes - 1).max(1)),
        Some(nodes) if is_mpi_worker || (is_trainer && policy["mpi"].is_null()) => json!(nodes),
        _ if is_trainer && !policy.is_null() => policy["numNodes"].clone(),
        _ => replicated["template"]["spec"]["parallelism"].clone(),
    };
    let count = if count.is_null() { json!(1) } else { count };
    set_at(replicated, "/template/spec/parallelism", count.clone());
    set_at(replicated, "/template/spec/completions", count);
    if !role.is_null() {
        set_at(replicated, "/replicas", json!(1));
    }
    let Some(template) = replicated.pointer_mut("/template/spec/template") else { return };
    let containers = template.pointer_mut("/spec/containers").and_then(Value::as_array_mut);
    for container in containers.into_iter().flatten().filter(|container| container["name"] == NODE) {
        if is_trainer {
            merge(
                container,
                &json!({"image": trainer["image"], "command": trainer["command"], "args": trainer["args"]}),
            );
        }
        if is_trainer || (is_mpi_worker && launcher_trains) {
            let resources = if policy.is_null() { &Value::Null } else { &trainer["resourcesPerNode"] };
            merge(container, &json!({"env": trainer["env"], "resources": resources}));
        }
    }
    add_requests(template, defaults);
}

/// Merges a patch as Trainer does.
fn merge(value: &mut Value, patch: &Value) {
    if patch.is_null() {
        return;
    }
    let mut patch = patch.clone();
    keep_typed_fields(&mut patch);
    // A variable has either a value or a source.
    let replaces_item = |item: &Value| item.get("value").or(item.get("valueFrom")).is_some();
    let rules = MergeRules { merge_key, replaces_item, changes_last_item: true, max_indexed_bytes: usize::MAX };
    StrategicMerge::new(rules).merge(value, &patch).expect("the merge has no limit");
}

/// Removes what Trainer loses as it reads a patch into its structs: directives such as `$patch`, and nulls. The null
/// `value` of a variable stays, because it stands for an empty text.
fn keep_typed_fields(patch: &mut Value) {
    match patch {
        Value::Array(items) => items.iter_mut().for_each(keep_typed_fields),
        Value::Object(fields) => {
            fields.retain(|name, field| !name.starts_with('$') && (!field.is_null() || name == "value"));
            fields.values_mut().for_each(keep_typed_fields);
        }
        _ => {}
    }
}

fn merge_key(list: &str, _items: &Value) -> Option<&'static str> {
    match list {
        "replicatedJobs" | "containers" | "initContainers" | "env" | "volumes" | "imagePullSecrets"
        | "schedulingGates" => Some("name"),
        "volumeMounts" => Some("mountPath"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patch_replaces_variables_but_deletes_nothing() {
        let env = json!([{"name": "A", "valueFrom": {}}, {"name": "B", "value": "1"}]);
        let mut pod = json!({"containers": [{"name": "node", "image": "kept", "env": env}]});
        let env = json!([{"name": "A", "value": "2"}, {"name": "B", "value": null}]);
        merge(&mut pod, &json!({"containers": [{"name": "node", "$patch": "delete", "image": null, "env": env}]}));
        assert_eq!(pod, json!({"containers": [{"name": "node", "image": "kept", "env": env}]}));
    }
}
