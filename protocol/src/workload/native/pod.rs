//! Resource requests of pod templates.

use std::collections::BTreeSet;

use serde_json::Value;

use super::field::{ManifestField, SpecErrors};
use crate::ids::GroupName;
use crate::kubernetes::{GPU, PRODUCT, Round, SLICE, Takes};
use crate::resources::Resources;
use crate::sku::{Sku, mig_profile};
use crate::workload::{GroupNeed, Spread};

/// Reads a group of pods with this template.
pub(super) fn group(
    template: &ManifestField<'_>,
    name: &str,
    count: u32,
    errors: &mut SpecErrors,
) -> Option<GroupNeed> {
    let spec = template.get("spec");
    let containers = spec.get("containers");
    if containers.list(errors).is_empty() {
        containers.report("it is empty: a pod needs at least one container", errors);
        return None;
    }
    let running: Vec<Takes> = containers.list(errors).iter().map(|container| takes(container, errors)).collect();
    let starting = starting(spec.get("initContainers").list(errors), errors);
    let mut all = Takes::together(running, starting);
    let whole = amounts(&spec.get("resources"), errors);
    let overhead = named(&spec.get("overhead"), errors);
    all = Takes {
        cpu_milli: if whole.cpu_milli > 0 { whole.cpu_milli } else { all.cpu_milli },
        memory_mib: if whole.memory_mib > 0 { whole.memory_mib } else { all.memory_mib },
        gpus: all.gpus,
    };
    all.add(&overhead);
    check(&spec, errors);
    need(&spec, name, count, &all, &[&spec], errors)
}

/// Reports fields that templates can't have.
pub(super) fn check(spec: &ManifestField<'_>, errors: &mut SpecErrors) {
    spec.get("nodeName").reject("the coordinator chooses the nodes: leave it out", errors);
    spec.get("resourceClaims").reject(
        "resource claims in manifests are not supported: request nvidia.com/gpu in the container's resources",
        errors,
    );
}

/// Makes the needs of a group whose pods have these requests. The accepted GPU models are read from
/// the node selectors and required node affinities of `selectors`.
pub(super) fn need(
    pod: &ManifestField<'_>,
    name: &str,
    count: u32,
    takes: &Takes,
    selectors: &[&ManifestField<'_>],
    errors: &mut SpecErrors,
) -> Option<GroupNeed> {
    for (what, amount) in [("cpu", takes.cpu_milli), ("memory", takes.memory_mib)] {
        if amount == 0 {
            let cure = "set requests in their containers, so that capacity is allocated for them";
            pod.report(format!("its pods request no {what}: {cure}"), errors);
        }
    }
    let name = match GroupName::new(name) {
        Ok(name) => name,
        Err(cause) => {
            pod.report(cause, errors);
            return None;
        }
    };
    let products: BTreeSet<&str> = selectors.iter().flat_map(|field| products(field)).collect();
    let models = products.iter().map(|product| Sku::from_driver(product));
    let (units, skus): (u64, Vec<Sku>) = match takes.gpus.as_slice() {
        [] => (0, vec![]),
        [(resource, units)] if **resource == *GPU => (*units, models.collect()),
        [(resource, units)] => {
            let Some(profile) = resource.strip_prefix(SLICE).and_then(mig_profile) else {
                pod.report(
                    format!("it requests {resource}: only whole GPUs ({GPU}) and MIG slices ({SLICE}…) are supported"),
                    errors,
                );
                return None;
            };
            let slices: Vec<Sku> = models.map(|sku| sku.slice(&profile)).collect();
            if slices.is_empty() {
                let cure = format!("select {PRODUCT} in nodeSelector");
                pod.report(format!("it requests {resource} without a GPU model: {cure}"), errors);
                return None;
            }
            (*units, slices)
        }
        [(one, _), (other, _), ..] => {
            pod.report(format!("it requests {one} and {other}: a pod can use only one kind of device"), errors);
            return None;
        }
    };
    let each =
        Resources { cpu_milli: takes.cpu_milli, memory_mib: takes.memory_mib, gpu_milli: units.saturating_mul(1000) };
    Some(GroupNeed { name, count, each, skus, spread: Spread::default(), zones: Default::default(), constraints: None })
}

/// Reads the requests of init containers. The boolean is true for sidecars, which keep running.
pub(super) fn starting<'a>(
    containers: impl IntoIterator<Item = ManifestField<'a>>,
    errors: &mut SpecErrors,
) -> Vec<(Takes, bool)> {
    let stays = |c: &ManifestField<'_>| c.get("restartPolicy").value().and_then(Value::as_str) == Some("Always");
    containers.into_iter().map(|container| (takes(&container, errors), stays(&container))).collect()
}

/// Reads the requests of a container.
pub(super) fn takes(container: &ManifestField<'_>, errors: &mut SpecErrors) -> Takes {
    amounts(&container.get("resources"), errors)
}

/// Reads requests. As in Kubernetes, a resource with a limit but no request is requested up to its
/// limit.
fn amounts(resources: &ManifestField<'_>, errors: &mut SpecErrors) -> Takes {
    let limits = named(&resources.get("limits"), errors);
    let mut result = named(&resources.get("requests"), errors);
    let requests = resources.get("requests");
    let or = |name: &str, own: u64, limit: u64| if requests.get(name).is_set() { own } else { limit };
    result.cpu_milli = or("cpu", result.cpu_milli, limits.cpu_milli);
    result.memory_mib = or("memory", result.memory_mib, limits.memory_mib);
    let devices = Takes { gpus: limits.gpus, ..Takes::default() };
    result.most(&devices)
}

fn named(amounts: &ManifestField<'_>, errors: &mut SpecErrors) -> Takes {
    let cpu = amounts.get("cpu").amount(|q| q.milli(Round::Up), errors);
    let memory = amounts.get("memory").amount(|q| q.mib(Round::Up), errors);
    let mut gpus = vec![];
    for name in amounts.value().and_then(Value::as_object).into_iter().flat_map(|all| all.keys()) {
        if !name.starts_with("nvidia.com/") {
            continue;
        }
        let units = amounts.get(name).amount(|q| q.whole(Round::Up), errors).unwrap_or_default();
        if units > 0 {
            gpus.push((name.as_str().into(), units));
        }
    }
    gpus.sort();
    Takes { cpu_milli: cpu.unwrap_or_default(), memory_mib: memory.unwrap_or_default(), gpus }
}

/// Returns the GPU products that a pod specification allows. They are those of its node selector,
/// else those of all terms of its required node affinity. The list is empty if any product is
/// allowed.
fn products<'a>(spec: &ManifestField<'a>) -> Vec<&'a str> {
    if let Some(product) = spec.get("nodeSelector").get(PRODUCT).value().and_then(Value::as_str) {
        return vec![product];
    }
    let required = spec.get("affinity").get("nodeAffinity").get("requiredDuringSchedulingIgnoredDuringExecution");
    let terms = required.get("nodeSelectorTerms").value().and_then(Value::as_array);
    let of_term = |term: &'a Value| -> Vec<&'a str> {
        let expressions = term["matchExpressions"].as_array().into_iter().flatten();
        let mut named = expressions.filter(|e| e["key"] == PRODUCT && e["operator"] == "In");
        let values = named.next().and_then(|e| e["values"].as_array()).into_iter().flatten();
        values.filter_map(Value::as_str).collect()
    };
    let each: Vec<Vec<&str>> = terms.into_iter().flatten().map(of_term).collect();
    if each.iter().any(Vec::is_empty) { vec![] } else { each.into_iter().flatten().collect() }
}
