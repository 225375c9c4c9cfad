//! Finds the parts of a manifest that all kinds have: pod templates, and references to other objects.

use serde_json::Value;

use crate::kinds::{KindSpec, container_lists, kind_of, unescape};
use crate::workload::Framework;

/// Returns the JSON pointers of a manifest's pod templates.
pub fn pod_templates(object: &Value) -> Vec<String> {
    if let Some(kind) = kind_of(object) {
        return kind.templates(object);
    }
    // The admission has checked that the definition names exactly these.
    let lists = container_lists(object);
    lists.iter().filter_map(|list| list.strip_suffix("/spec/containers")).map(str::to_owned).collect()
}

/// Returns the JSON pointer of each field that names a priority class, with that class.
pub fn priority_class_uses<'v>(kind: Option<&KindSpec>, object: &'v Value) -> Vec<(String, &'v str)> {
    let of_pods = pod_templates(object).into_iter().map(|template| format!("{template}/spec/priorityClassName"));
    let of_pods = of_pods.filter_map(|pointer| object.pointer(&pointer)?.as_str().map(|class| (pointer, class)));
    of_pods.chain(kind.into_iter().flat_map(|kind| KindSpec::texts(&kind.priority_classes, object))).collect()
}

/// Returns the path of a field for messages, from the path of its object and its JSON pointer there.
pub fn field_path(object: &str, pointer: &str) -> String {
    pointer.split('/').skip(1).map(unescape).fold(object.to_owned(), |path, step| match step.parse::<usize>() {
        Ok(index) => format!("{path}[{index}]"),
        Err(_) if path.is_empty() => step,
        Err(_) if step.contains(['.', '/']) => format!("{path}[{step:?}]"),
        Err(_) => format!("{path}.{step}"),
    })
}

fn names_config_map(field: &str) -> bool {
    Framework::ALL.iter().any(|framework| framework.read_hook().config_map_fields().contains(&field))
}

/// Calls `visit` with the name in each reference to a ConfigMap.
pub fn visit_config_maps(value: &mut Value, visit: &mut impl FnMut(&mut String)) {
    match value {
        Value::Array(entries) => entries.iter_mut().for_each(|entry| visit_config_maps(entry, visit)),
        Value::Object(fields) => {
            for (field, value) in fields {
                let names: Vec<&mut Value> = match (field.as_str(), value) {
                    ("configMap" | "configMapRef" | "configMapKeyRef", source) => {
                        source.get_mut("name").into_iter().collect()
                    }
                    ("configMaps", Value::Array(all)) => all.iter_mut().filter_map(|one| one.get_mut("name")).collect(),
                    (field, name) if names_config_map(field) => vec![name],
                    (_, other) => {
                        visit_config_maps(other, visit);
                        continue;
                    }
                };
                for name in names {
                    if let Value::String(name) = name {
                        visit(name);
                    }
                }
            }
        }
        _ => {}
    }
}

/// Calls `visit` with the name in each reference of a member to a ResourceClaimTemplate. `value` is a manifest or a
/// pod template.
pub fn visit_claim_templates(value: &mut Value, visit: &mut impl FnMut(&mut String)) {
    let of_members = pod_templates(value).into_iter().filter(|pointer| !pointer.ends_with("submitterPodTemplate"));
    for pointer in of_members.filter(|pointer| !pointer.is_empty()).chain([String::new()]) {
        let claims = value.pointer_mut(&format!("{pointer}/spec/resourceClaims")).and_then(Value::as_array_mut);
        for claim in claims.into_iter().flatten() {
            if let Some(Value::String(name)) = claim.get_mut("resourceClaimTemplateName") {
                visit(name);
            }
        }
    }
}
