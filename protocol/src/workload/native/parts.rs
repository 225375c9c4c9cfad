//! Finds the parts of a manifest that all kinds have: pod templates, and references to other objects.

use serde_json::Value;

/// Returns the JSON pointers of a manifest's pod templates.
pub fn pod_templates(object: &Value) -> Vec<String> {
    const FIXED: [&str; 5] = [
        "/spec/template",
        "/spec/driver/template",
        "/spec/executor/template",
        "/spec/submitterPodTemplate",
        "/spec/rayClusterSpec/headGroupSpec/template",
    ];
    const WORKERS: &str = "/spec/rayClusterSpec/workerGroupSpecs";
    let workers = object.pointer(WORKERS).and_then(Value::as_array).map_or(0, Vec::len);
    let all =
        FIXED.map(str::to_owned).into_iter().chain((0..workers).map(|index| format!("{WORKERS}/{index}/template")));
    all.filter(|pointer| object.pointer(pointer).is_some_and(Value::is_object)).collect()
}

/// Returns each priority class of a manifest with the JSON pointer of the object that names it, and its field there.
pub fn priority_class_uses(object: &Value) -> Vec<(String, String, &'static str)> {
    const FIELD: &str = "priorityClassName";
    const OF_OPERATORS: [(&str, &str); 4] = [
        ("/metadata/labels", "ray.io/priority-class-name"),
        ("/spec/batchSchedulerOptions", FIELD),
        ("/spec/driver", FIELD),
        ("/spec/executor", FIELD),
    ];
    let of_pods = pod_templates(object).into_iter().map(|template| (format!("{template}/spec"), FIELD));
    let places = of_pods.chain(OF_OPERATORS.map(|(pointer, field)| (pointer.to_owned(), field)));
    places.filter_map(|(at, field)| Some((object.pointer(&at)?[field].as_str()?.to_owned(), at, field))).collect()
}

/// Returns the path of a field for messages, from the path of its object and its JSON pointer there.
pub fn field_path(object: &str, pointer: &str) -> String {
    pointer.split('/').skip(1).fold(object.to_owned(), |path, step| match step.parse::<usize>() {
        Ok(index) => format!("{path}[{index}]"),
        Err(_) if path.is_empty() => step.to_owned(),
        Err(_) => format!("{path}.{step}"),
    })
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
                    ("sparkConfigMap" | "hadoopConfigMap" | "spark.kubernetes.hadoop.configMapName", name) => {
                        vec![name]
                    }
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
    for pointer in of_members.chain([String::new()]) {
        let claims = value.pointer_mut(&format!("{pointer}/spec/resourceClaims")).and_then(Value::as_array_mut);
        for claim in claims.into_iter().flatten() {
            if let Some(Value::String(name)) = claim.get_mut("resourceClaimTemplateName") {
                visit(name);
            }
        }
    }
}
