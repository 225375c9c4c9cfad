//! Checks a manifest whose kind is described by a definition. Its cluster checks the fields of custom resources.

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use protocol::kinds::{Hook, KindSpec, Predicate, group_of};
use protocol::workload::{WorkloadSpec, field_path, pod_templates, train_job};
use serde_json::{Value, json};

use super::pod::{self, Additions};
use super::{Errors, MANIFEST, schema};

pub(super) fn check(spec: &WorkloadSpec, kind: &KindSpec, errors: &mut Errors) {
    let Some((manifest, source)) = spec.manifest.as_ref().zip(spec.pod_source()) else { return };
    errors.metadata(&format!("{MANIFEST}.metadata"), &manifest.object()["metadata"]);
    let mut own = Errors::default();
    check_types(kind, &source, &mut own);
    // Values of the wrong type would only cause misleading errors below.
    if own.0.is_empty() {
        let has_operator = group_of(&kind.api_version).contains('.');
        let adds_volumes = has_operator || Predicate::any(&kind.creates_volumes, &source);
        let additions = if adds_volumes { Additions::Volumes } else { Additions::Nothing };
        for pointer in pod_templates(&source) {
            pod::check(
                source.pointer(&pointer).unwrap_or(&Value::Null),
                &field_path("", &pointer),
                additions,
                &mut own,
            );
        }
    }
    for error in own.0 {
        let error = if kind.hook == Some(Hook::TrainJob) { train_job::in_runtime(error) } else { error };
        errors.add(format!("{MANIFEST}.{}", error.field), error.problem);
    }
}

fn check_types(kind: &KindSpec, source: &Value, errors: &mut Errors) {
    let own = json!({"spec": source["spec"]});
    match kind.name().as_str() {
        "deployments.apps" => schema::check::<Deployment>(&own, "", "", true, errors),
        "statefulsets.apps" => schema::check::<StatefulSet>(&own, "", "", true, errors),
        _ => {
            for pointer in pod_templates(source) {
                let template = if kind.is_pod() { Some(&own) } else { source.pointer(&pointer) };
                let job = json!({"spec": {"template": template}});
                schema::check::<Job>(&job, "spec.template", &field_path("", &pointer), true, errors);
            }
        }
    }
}
