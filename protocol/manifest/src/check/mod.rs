//! Checks of new submissions: what every API server would reject, and what would fail in the same
//! way in every cluster.
//!
//! Replicas don't repeat them when they apply the log, so they may become stricter between releases.

mod defined;
mod launcher;
mod pod;
mod ray;
mod schema;
mod spark;
mod template;
mod variables;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use k8s_openapi::api::resource::v1::ResourceClaimTemplate;
use protocol::kinds::{Hook, kind_of};
use protocol::kubernetes::{is_label_key, is_label_value};
use protocol::workload::{
    Controls, Framework, SpecError, VALIDATE_ANNOTATION, WorkloadSpec, field_path, is_same_folder, pod_templates,
};
use serde_json::{Value, json};

/// The path of a manifest in a workload.
const MANIFEST: &str = "spec.manifest";

/// The errors that were found so far.
#[derive(Default)]
struct Errors(Vec<SpecError>);

impl Errors {
    fn add(&mut self, field: impl Into<String>, problem: impl Into<String>) {
        let field = field.into().trim_start_matches('.').to_owned();
        self.0.push(SpecError { field, problem: problem.into() });
    }

    /// Checks labels, or a selector of labels.
    fn labels(&mut self, path: &str, labels: &Value) {
        for (key, value) in labels.as_object().into_iter().flatten() {
            let problem = match value.as_str() {
                _ if !is_label_key(key) => "the name is invalid: write up to 63 of a-z, A-Z, 0-9, '-', '_' and '.'",
                Some(text) if !is_label_value(text) => {
                    "write up to 63 of a-z, A-Z, 0-9, '-', '_' and '.', with a letter or digit at both ends"
                }
                _ => continue,
            };
            self.add(format!("{path}[{key:?}]"), problem);
        }
    }

    /// Checks that all values of a map are text.
    fn texts(&mut self, path: &str, map: &Value) {
        let entries = map.as_object().into_iter().flatten();
        for (key, _) in entries.filter(|(_, value)| !value.is_string() && !value.is_null()) {
            self.add(format!("{path}[{key:?}]"), schema::NOT_TEXT);
        }
    }

    fn metadata(&mut self, path: &str, metadata: &Value) {
        self.labels(&format!("{path}.labels"), &metadata["labels"]);
        self.texts(&format!("{path}.labels"), &metadata["labels"]);
        self.texts(&format!("{path}.annotations"), &metadata["annotations"]);
    }
}

/// Returns the errors of a specification that [`WorkloadSpec::problems`] accepts.
pub fn problems(spec: &WorkloadSpec) -> Vec<SpecError> {
    let mut errors = Errors::default();
    if let Some(spark) = &spec.spark {
        spark::check_memory(spark, &mut errors);
    }
    errors.0.extend(launcher::problems(spec));
    template::check(spec, &mut errors);
    let object = spec.manifest.as_ref().map(|manifest| manifest.object());
    let manifest = object.as_ref().filter(|object| is_checked(object));
    if let Some(kind) = spec.defined_kind().filter(|_| manifest.is_some()) {
        defined::check(spec, kind, &mut errors);
    } else if let Some(manifest) = manifest {
        check_types(manifest, &mut errors);
        // Values of the wrong type would only cause misleading errors below.
        if errors.0.is_empty() {
            check_values(manifest, &mut errors);
        }
    }
    for (index, object) in
        spec.objects.iter().enumerate().filter(|(_, own)| manifest.is_some() || own.is_claim_template())
    {
        for error in object.object().iter().flat_map(companion_problems) {
            errors.add(format!("spec.objects[{index}].{}", error.field), error.problem);
        }
    }
    // No annotation turns these off, because quota and the planner rely on them.
    if let Some(manifest) = spec.manifest.as_ref().filter(|_| errors.0.is_empty()) {
        for error in Controls::of_manifest(manifest).problems {
            errors.add(format!("{MANIFEST}.{}", error.field), error.problem);
        }
    }
    if errors.0.is_empty() { spec.pod_rule_problems() } else { errors.0 }
}

/// Returns warnings about fields of a specification that have no effect, or an unexpected one.
pub fn warnings(spec: &WorkloadSpec) -> Vec<SpecError> {
    let of_template = spec.pod_template.iter().flat_map(|template| template.warnings());
    let of_framework = spark::warnings(spec).chain(launcher::warnings(spec));
    of_framework.chain(of_template).chain(small_shared_memory(spec)).chain(variables::warnings(spec)).collect()
}

/// Warns of a Job whose GPUs would have to talk through Kubernetes' default `/dev/shm`. Its pods are not
/// changed, because a manifest means what it means in Kubernetes.
fn small_shared_memory(spec: &WorkloadSpec) -> Option<SpecError> {
    let manifest = spec.manifest.as_ref()?;
    let gang =
        manifest.gang().filter(|gang| gang.framework == Framework::Batch && manifest.defined_kind().is_none())?;
    gang.groups.iter().find(|group| group.each.gpu_milli > 1000)?;
    let pod = &manifest.object()["spec"]["template"]["spec"];
    let containers = pod["containers"].as_array().into_iter().flatten();
    let mut mounts = containers.filter_map(|container| container["volumeMounts"].as_array()).flatten();
    let has_own = mounts.any(|mount| mount["mountPath"].as_str().is_some_and(|path| is_same_folder(path, "/dev/shm")));
    (!has_own && pod["hostIPC"] != true).then(|| SpecError {
        field: "spec.template.spec".into(),
        problem: "its GPUs share 64 MiB of /dev/shm, too little for NCCL and data loaders: mount an emptyDir with \
                  medium: Memory there"
            .into(),
    })
}

/// Returns the errors of an object that comes with a workload.
pub fn companion_problems(object: &Value) -> Vec<SpecError> {
    let mut errors = Errors::default();
    match object["kind"].as_str() {
        _ if !is_checked(object) => {}
        Some("TrainingRuntime" | "ComputeDomain") => {}
        Some("ConfigMap") => schema::check::<ConfigMap>(object, "", "", true, &mut errors),
        Some("ResourceClaimTemplate") => schema::check::<ResourceClaimTemplate>(object, "", "", true, &mut errors),
        _ => schema::check::<Service>(object, "", "", true, &mut errors),
    }
    errors.0
}

/// Returns the unknown fields in the templates of a SparkApplication, which its operator drops without a word.
pub(crate) fn silently_dropped_fields(manifest: &Value) -> Vec<String> {
    let mut errors = Errors::default();
    if manifest["kind"] == "SparkApplication" && is_checked(manifest) {
        check_templates(manifest, "", true, &mut errors);
    }
    errors.0.into_iter().map(|error| error.field).collect()
}

fn check_templates(manifest: &Value, path: &str, is_strict: bool, errors: &mut Errors) {
    for pointer in pod_templates(manifest) {
        let job = json!({"spec": {"template": manifest.pointer(&pointer)}});
        schema::check::<Job>(&job, "spec.template", &field_path(path, &pointer), is_strict, errors);
    }
}

pub(crate) fn is_checked(object: &Value) -> bool {
    object["metadata"]["annotations"][VALIDATE_ANNOTATION] != "false"
}

fn check_types(manifest: &Value, errors: &mut Errors) {
    let spec = &manifest["spec"];
    if manifest["kind"] == "Job" {
        // An exported Job has a status and metadata of its server, which may be newer. They are dropped.
        return schema::check::<Job>(&json!({"spec": spec}), "", MANIFEST, true, errors);
    }
    check_templates(manifest, MANIFEST, manifest["kind"] == "RayJob", errors);
    ray::check_types(manifest, errors);
    spark::check_types(manifest, errors);
}

fn check_values(manifest: &Value, errors: &mut Errors) {
    let path = |pointer: &str| field_path(MANIFEST, pointer);
    errors.metadata(&path("/metadata"), &manifest["metadata"]);
    for pointer in pod_templates(manifest) {
        let additions = match kind_of(manifest).and_then(|kind| kind.hook) {
            Some(Hook::Job) => pod::Additions::Nothing,
            Some(Hook::Spark) => pod::Additions::NamesAndImages,
            _ => pod::Additions::Volumes,
        };
        pod::check(manifest.pointer(&pointer).unwrap_or(&Value::Null), &path(&pointer), additions, errors);
    }
    ray::check_runtime_env(manifest, errors);
}
