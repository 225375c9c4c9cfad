//! Warns of names that differ in the cluster, where the agent can't change the references to them.

use protocol::ids::WorkloadName;
use protocol::workload::{CompanionKind, SpecError, WorkloadSpec, field_path, pod_templates};
use serde_json::Value;

use crate::others::JOB_NAME;

pub(super) fn warnings(spec: &WorkloadSpec, name: &WorkloadName, object: &Value) -> Vec<SpecError> {
    let of_tasks = super::FIXED_NAMES
        .into_iter()
        .flatten()
        .filter(|pointer| spec.array.is_some() && object.pointer(pointer).is_some());
    let of_tasks = of_tasks.map(|pointer| SpecError {
        field: field_path("", pointer),
        problem: "the objects and hosts of each task are named after that task: don't rely on a fixed name".into(),
    });
    let others = [service_of_one_task(spec), selector_of_inner_name(name, object), config_map_in_text(spec, object)];
    of_tasks.chain(others.into_iter().flatten()).collect()
}

/// Finds pod affinity to the name of a Job that is wrapped in a Workload of another name.
fn selector_of_inner_name(name: &WorkloadName, object: &Value) -> Option<SpecError> {
    let inner = object["metadata"]["name"].as_str().filter(|inner| *inner != name.as_str())?;
    selects_job(&object["spec"]["template"], inner).then(|| SpecError {
        field: "spec.template".into(),
        problem: format!(
            "it selects the pods of a Job {inner}, but the Job is named after its workload: select {name}"
        ),
    })
}

fn selects_job(value: &Value, job: &str) -> bool {
    let selector = &value["labelSelector"];
    let names_job = |label: &&str| {
        let mut expressions = entries(&selector["matchExpressions"]).filter(|expression| expression["key"] == *label);
        selector["matchLabels"][label] == job
            || expressions.any(|found| entries(&found["values"]).any(|name| name == job))
    };
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    JOB_NAME.iter().any(names_job) || entries(value).chain(fields).any(|inner| selects_job(inner, job))
}

/// Finds a Service whose selector differs for each task of an array, so that they can't share it.
fn service_of_one_task(spec: &WorkloadSpec) -> Option<SpecError> {
    let is_for_one_job = |service: Value| JOB_NAME.iter().any(|label| !service["spec"]["selector"][label].is_null());
    let mut services =
        spec.objects.iter().filter(|object| spec.array.is_some() && object.kind == CompanionKind::Service);
    let name = &services.find(|service| service.object().is_some_and(is_for_one_job))?.name;
    let problem = format!(
        "Service {name} selects by job-name, so only one task can run in each cluster: select a label of the pod template instead"
    );
    Some(SpecError { field: "spec.objects".into(), problem })
}

/// Finds a container that is told the name of a ConfigMap, presumably to read it from the API server.
pub(super) fn config_map_in_text(spec: &WorkloadSpec, object: &Value) -> Option<SpecError> {
    let config_maps = || spec.objects.iter().filter(|object| object.kind == CompanionKind::ConfigMap);
    config_maps().next()?;
    pod_templates(object).iter().find_map(|pointer| {
        let containers = entries(&object.pointer(pointer)?["spec"]["containers"]);
        let texts = containers.flat_map(|container| {
            let values = entries(&container["env"]).map(|variable| &variable["value"]);
            values.chain(entries(&container["command"])).chain(entries(&container["args"]))
        });
        let mut words = texts.filter_map(Value::as_str).flat_map(|text| text.split([' ', '\n', '=', '"', '\'']));
        let name = words.find(|word| config_maps().any(|object| object.name == *word))?;
        let problem = format!(
            "a command or variable mentions {name}, but that ConfigMap gets another name in the cluster: read it from \
             its volume or variables, or create it with `kubectl apply`"
        );
        Some(SpecError { field: field_path("", pointer), problem })
    })
}

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
