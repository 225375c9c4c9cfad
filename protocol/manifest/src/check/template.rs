//! Checks a workload's pod template by the same rules as the templates of a manifest.

use k8s_openapi::api::batch::v1::Job;
use protocol::workload::{MAIN_CONTAINER, WorkloadSpec};
use serde_json::{Value, json};

use super::{Errors, is_checked, pod, schema};

/// The path of the template in a workload.
const TEMPLATE: &str = "spec.podTemplate";

pub(super) fn check(spec: &WorkloadSpec, errors: &mut Errors) {
    let Some(mut template) = spec.pod_template.as_ref().map(|template| template.object()) else { return };
    errors.0.extend(spec.pod_template_conflicts());
    if !is_checked(&template) {
        return;
    }
    let before = errors.0.len();
    schema::check::<Job>(&json!({"spec": {"template": template}}), "spec.template", TEMPLATE, true, errors);
    // Values of the wrong type would only cause misleading errors below.
    if errors.0.len() == before {
        let containers = template.pointer_mut("/spec/containers").and_then(Value::as_array_mut);
        for main in containers.into_iter().flatten().filter(|container| container["name"] == MAIN_CONTAINER) {
            main["image"] = json!("the workload's");
        }
        pod::check(&template, TEMPLATE, pod::Additions::Nothing, errors);
    }
}
