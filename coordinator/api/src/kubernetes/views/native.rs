//! Workloads as the object that was submitted, with the status of its kind.

use protocol::kinds::{Hook, KindSpec};
use protocol::kubernetes::remove_nulls;
use protocol::nesting::shown;
use protocol::workload::{Framework, without_server};
use serde_json::{Map, Value, json};

use super::{WORKLOAD_LABEL, defined, is_bare_pod, metadata};
use crate::kubernetes::controls::show_hold;
use crate::kubernetes::object::{Object, to_json};
use crate::objects::WorkloadCopy;

/// The labels of a Job's template and pods with its UID.
pub(super) const CONTROLLER_LABELS: [&str; 2] = ["controller-uid", "batch.kubernetes.io/controller-uid"];

pub(super) fn object(kind: &'static KindSpec, copy: &WorkloadCopy) -> Option<Value> {
    // A task has its parent's manifest, but only the parent is that object. A schedule has that of its runs.
    let workload = Some(&copy.workload).filter(|workload| workload.task.is_none() && workload.runs.is_none())?;
    // The application of `spark-submit` is shown as the Pod that it has sent.
    let manifest = workload.spec.manifest.as_ref().filter(|_| kind.is_pod() || !is_bare_pod(workload))?;
    let own = manifest.kind().filter(|own| own.kind == kind.kind && own.api_version == kind.api_version)?;
    let message = copy.status().message;
    let framework = own.hook.and_then(Hook::framework);
    let mut status = match framework {
        Some(framework) => super::kinds::status(framework, workload, &message),
        None => defined::status(own, copy, &message),
    };
    remove_nulls(&mut status);
    let (client, spec) = (workload.metadata.as_deref(), || Some(shown(manifest.object())["spec"].take()));
    let mut object = to_json(&Object::new((&kind.api_version, &kind.kind), metadata(copy), client, spec, Some(status)));
    if let (None, Value::Object(metadata)) = (client, &mut object["metadata"]) {
        metadata.extend(without_server(&shown(manifest.object())["metadata"]));
    }
    if let (Some(Framework::Batch), Value::Object(spec)) = (framework, &mut object["spec"]) {
        spec.entry("selector").or_insert_with(|| job_selector(workload.key.name.as_str()));
        let names = kind.name_labels.iter().map(|label| (label.clone(), json!(workload.key.name)));
        let labels =
            Map::from_iter(names.chain(CONTROLLER_LABELS.map(|label| (label.to_owned(), json!(workload.uid)))));
        if let Some(template) = spec.get_mut("template") {
            json_patch::merge(template, &json!({"metadata": {"labels": labels}}));
        }
    }
    own.add_defaults(&mut object);
    Some(show_hold(object, own, workload))
}

/// Returns the selector by which `kubectl logs job/NAME` finds a Job's pods.
pub fn job_selector(name: &str) -> Value {
    json!({"matchLabels": {WORKLOAD_LABEL: name}})
}

/// Removes the labels that a Job's template is shown with from its specification.
pub fn without_job_labels(spec: &mut Value) {
    let Some(Value::Object(template)) = spec.get_mut("template") else { return };
    let Some(Value::Object(metadata)) = template.get_mut("metadata") else { return };
    let Some(Value::Object(labels)) = metadata.get_mut("labels") else { return };
    let names = &Framework::Batch.kind().name_labels;
    labels.retain(|label, _| !CONTROLLER_LABELS.contains(&label.as_str()) && !names.contains(label));
    if labels.is_empty() {
        metadata.remove("labels");
    }
    if metadata.is_empty() {
        template.remove("metadata");
    }
}
