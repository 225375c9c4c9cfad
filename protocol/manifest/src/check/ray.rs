//! Checks the fields of a `RayJob` outside its pod templates.

use protocol::workload::field_path;
use serde_json::Value;

use super::{Errors, MANIFEST};

pub(super) fn check_types(manifest: &Value, errors: &mut Errors) {
    let spec = &manifest["spec"];
    let path = |pointer: &str| field_path(MANIFEST, pointer);
    let cluster = &spec["rayClusterSpec"];
    errors
        .texts(&path("/spec/rayClusterSpec/headGroupSpec/rayStartParams"), &cluster["headGroupSpec"]["rayStartParams"]);
    for (index, group) in cluster["workerGroupSpecs"].as_array().into_iter().flatten().enumerate() {
        let pointer = format!("/spec/rayClusterSpec/workerGroupSpecs/{index}/rayStartParams");
        errors.texts(&path(&pointer), &group["rayStartParams"]);
    }
    errors.texts(&path("/spec/metadata"), &spec["metadata"]);
}

pub(super) fn check_runtime_env(manifest: &Value, errors: &mut Errors) {
    if let Some(text) = manifest["spec"]["runtimeEnvYAML"].as_str()
        && !text.trim().is_empty()
        && let Some(problem) = runtime_env_problem(text)
    {
        errors.add(field_path(MANIFEST, "/spec/runtimeEnvYAML"), problem);
    }
}

fn runtime_env_problem(text: &str) -> Option<String> {
    if let Err(over) = crate::Budget::embedded(text).check_yaml(text) {
        return Some(over.to_string());
    }
    match serde_saphyr::from_str_with_options(text, crate::source::lenient_options()) {
        Ok(Value::Object(_) | Value::Null) => None,
        Ok(_) => Some("it is not a mapping: write fields such as pip and env_vars".to_owned()),
        Err(e) => Some(format!("it is not YAML: {}", e.to_string().lines().next().unwrap_or_default())),
    }
}
