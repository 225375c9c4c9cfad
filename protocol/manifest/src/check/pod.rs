//! Checks the values of a pod template, by the rules of Kubernetes' `ValidatePodSpec` that people
//! break most often. The API server of the chosen cluster checks the rest.

use std::collections::BTreeSet;

use protocol::kubernetes::{Quantity, Round, is_dns_name, is_extended};
use serde_json::Value;

use super::Errors;

/// The resources without a domain. Huge pages come in addition.
const RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// The parts that an operator may add to a template.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Additions {
    Nothing,
    /// Volumes, such as KubeRay's `ray-token`.
    Volumes,
    /// The names and images of containers, and volumes.
    NamesAndImages,
}

/// Checks a template whose fields have the right types.
pub(super) fn check(template: &Value, path: &str, additions: Additions, errors: &mut Errors) {
    let is_complete = additions != Additions::NamesAndImages;
    let has_all_volumes = additions == Additions::Nothing;
    errors.labels(&format!("{path}.metadata.labels"), &template["metadata"]["labels"]);
    let (spec, path) = (&template["spec"], format!("{path}.spec"));
    errors.labels(&format!("{path}.nodeSelector"), &spec["nodeSelector"]);
    let mut volumes = BTreeSet::new();
    for (volume, path) in entries(spec, "volumes", &path) {
        check_name(volume, &path, &mut volumes, errors);
        if volume.as_object().is_some_and(|fields| fields.values().filter(|value| !value.is_null()).count() > 2) {
            errors.add(path, "it has several sources: keep one");
        }
    }
    let mut containers = BTreeSet::new();
    for (container, path) in entries(spec, "initContainers", &path).chain(entries(spec, "containers", &path)) {
        if is_complete || !container["name"].is_null() {
            check_name(container, &path, &mut containers, errors);
        }
        if is_complete && container["image"].as_str().is_none_or(|image| image.trim().is_empty()) {
            errors.add(format!("{path}.image"), "it is missing: name the container's image");
        }
        check_mounts(container, &path, has_all_volumes.then_some(&volumes), errors);
        check_container(container, &path, errors);
        check_claims(container, spec, &path, errors);
    }
    check_resources(spec, &path, errors);
    for (toleration, path) in entries(spec, "tolerations", &path) {
        one_of(toleration, "effect", &["NoSchedule", "PreferNoSchedule", "NoExecute"], &path, errors);
        if toleration["operator"] == "Exists" && is_set(&toleration["value"]) {
            errors.add(format!("{path}.value"), "the operator Exists takes no value: leave it out, or write Equal");
        }
    }
}

fn entries<'v>(object: &'v Value, field: &'v str, path: &'v str) -> impl Iterator<Item = (&'v Value, String)> {
    let all = object[field].as_array().into_iter().flatten().enumerate();
    all.map(move |(index, entry)| (entry, format!("{path}.{field}[{index}]")))
}

fn is_set(text: &Value) -> bool {
    text.as_str().is_some_and(|text| !text.is_empty())
}

fn one_of(object: &Value, field: &str, allowed: &[&str], path: &str, errors: &mut Errors) {
    if object[field].as_str().is_some_and(|text| !text.is_empty() && !allowed.contains(&text)) {
        errors.add(format!("{path}.{field}"), format!("write one of {}", allowed.join(", ")));
    }
}

fn check_name(object: &Value, path: &str, used: &mut BTreeSet<String>, errors: &mut Errors) {
    let (name, path) = (object["name"].as_str().unwrap_or_default(), format!("{path}.name"));
    if !is_dns_name(name) || name.len() > 63 || name.contains('.') {
        errors.add(path, format!("it is {name:?}: write up to 63 of a-z, 0-9 and '-'"));
    } else if !used.insert(name.to_owned()) {
        errors.add(path, format!("{name} is already used: each needs its own name"));
    }
}

fn check_mounts(container: &Value, path: &str, volumes: Option<&BTreeSet<String>>, errors: &mut Errors) {
    let mut directories = BTreeSet::new();
    for (mount, path) in entries(container, "volumeMounts", path) {
        let name = mount["name"].as_str().unwrap_or_default();
        if volumes.is_some_and(|volumes| !volumes.contains(name)) {
            errors.add(format!("{path}.name"), format!("there is no volume {name:?}: add it to the pod's volumes"));
        }
        if !is_set(&mount["mountPath"]) || !directories.insert(mount["mountPath"].as_str()) {
            errors.add(format!("{path}.mountPath"), "each mount needs a path of its own");
        }
    }
}

fn check_claims(container: &Value, pod: &Value, path: &str, errors: &mut Errors) {
    for (claim, path) in entries(&container["resources"], "claims", &format!("{path}.resources")) {
        let name = &claim["name"];
        if !entries(pod, "resourceClaims", "").any(|(declared, _)| declared["name"] == *name) {
            errors.add(format!("{path}.name"), format!("there is no claim {name}: add it to the pod's resourceClaims"));
        }
    }
}

fn check_container(container: &Value, path: &str, errors: &mut Errors) {
    one_of(container, "imagePullPolicy", &["Always", "IfNotPresent", "Never"], path, errors);
    for (variable, path) in entries(container, "env", path) {
        if variable["name"].as_str().is_none_or(|name| name.is_empty() || name.contains('=')) {
            errors.add(format!("{path}.name"), "write the variable's name, without '='");
        }
        if is_set(&variable["value"]) && !variable["valueFrom"].is_null() {
            errors.add(format!("{path}.valueFrom"), "the variable also has a value: keep one of them");
        }
    }
    for (port, path) in entries(container, "ports", path) {
        if !port["containerPort"].as_u64().is_some_and(|number| (1..=65_535).contains(&number)) {
            errors.add(format!("{path}.containerPort"), "write a port from 1 to 65535");
        }
        if port["name"].as_str().is_some_and(|name| name.len() > 15 || !(name.is_empty() || is_dns_name(name))) {
            errors.add(format!("{path}.name"), "write up to 15 of a-z, 0-9 and '-'");
        }
        one_of(port, "protocol", &["TCP", "UDP", "SCTP"], &path, errors);
    }
    check_resources(container, path, errors);
}

fn check_resources(owner: &Value, path: &str, errors: &mut Errors) {
    let resources = &owner["resources"];
    let milli = |amount: &Value| Quantity::of_json(Some(amount)).ok()??.milli(Round::Up).ok();
    for part in ["requests", "limits"] {
        for (name, amount) in resources[part].as_object().into_iter().flatten().filter(|(_, amount)| !amount.is_null())
        {
            let (limit, is_exact) =
                (milli(&resources["limits"][name]), is_extended(name) || name.starts_with("hugepages-"));
            let problem = match (Quantity::of_json(Some(amount)), milli(amount)) {
                (Err(bad), _) => bad.to_string(),
                _ if !is_exact && !name.contains('/') && !RESOURCES.contains(&name.as_str()) => {
                    format!("unknown resource: write {}, or a name such as nvidia.com/gpu", RESOURCES.join(", "))
                }
                (_, Some(request)) if is_exact && limit != Some(request) => {
                    "it can't be overcommitted: set the same amount in limits".to_owned()
                }
                (_, Some(request)) if limit.is_some_and(|limit| limit < request) => {
                    format!("it is above the limit of {}: lower it, or raise the limit", resources["limits"][name])
                }
                _ => continue,
            };
            let field = if name.contains('/') { format!("[{name:?}]") } else { format!(".{name}") };
            errors.add(format!("{path}.resources.{part}{field}"), problem);
        }
    }
}
