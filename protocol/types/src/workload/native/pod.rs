//! Resource requests of pod templates.

use std::sync::Arc;

use super::accelerators::{BadDevices, SHARED, accelerators, is_device};
use super::complete::DefaultRequests;
use super::field::{Findings, ManifestField};
use super::reading::Reading;
use super::rules::{HUGE_PAGES, PodParts, is_in_bytes};
use super::{level_6, selectors};
use crate::ids::GroupName;
use crate::kubernetes::{GPU, PRODUCT, PodConstraints, Round, SLICE, Takes, Toleration, is_extended};
use crate::resources::Resources;
use crate::workload::{GroupNeed, Spread};

/// Reads a group of such pods.
pub(super) fn group(
    pod: &PodParts<'_>,
    name: &str,
    count: u32,
    reading: Reading<'_>,
    findings: &mut Findings,
) -> Option<GroupNeed> {
    let spec = &pod.spec;
    let containers = spec.get("containers");
    if containers.list(findings).is_empty() {
        containers.report("it is empty: a pod needs at least one container", findings);
        return None;
    }
    let mut all = requests(spec, findings);
    if !reading.is_for_level_6 && spec.get("runtimeClassName").as_str().is_some_and(|name| !name.is_empty()) {
        // The planner adds the overhead of the class, which a stated one has to equal.
        all.take_out(&named(&spec.get("overhead"), &mut Findings::default()));
    }
    // The server writes its own defaults into the manifest, and reads it again.
    let DefaultRequests { cpu, memory } = DefaultRequests::default();
    for (amount, default) in [(&mut all.cpu_milli, cpu.0), (&mut all.memory_mib, memory.0)] {
        if *amount == 0 {
            (*amount, findings.needs_level_3) = (default, true);
        }
    }
    check_node_name(spec, findings);
    let constraints = selectors::of_pod(spec, reading, findings);
    let mut group = need(spec, name, count, &all, constraints, reading, findings)?;
    pod.add_rules(&mut group, &all, reading, findings);
    Some(group)
}

/// Reads the requests of a whole pod.
pub(super) fn requests(spec: &ManifestField<'_>, findings: &mut Findings) -> Takes {
    let running: Vec<Takes> = spec.get("containers").list(findings).iter().map(|one| takes(one, findings)).collect();
    let starting = starting(spec.get("initContainers").list(findings), findings);
    let mut all = Takes::together(running, starting);
    let whole = spec.get("resources");
    let (requested, limits) = (named(&whole.get("requests"), findings), named(&whole.get("limits"), findings));
    // The limit of a whole pod stands for its request only if no container has one either.
    let first = |amounts: [u64; 3]| amounts.into_iter().find(|amount| *amount > 0).unwrap_or(0);
    all.cpu_milli = first([requested.cpu_milli, all.cpu_milli, limits.cpu_milli]);
    all.memory_mib = first([requested.memory_mib, all.memory_mib, limits.memory_mib]);
    // Huge pages can't be overcommitted, so those of the whole pod are at least those of its containers.
    let mut pages = requested.most(&limits).gpus;
    pages.retain(|(resource, _)| resource.starts_with(HUGE_PAGES) && is_in_bytes(resource));
    all.most(&Takes { gpus: pages, ..Takes::default() }).plus(&named(&spec.get("overhead"), findings))
}

/// Reports a template that chooses its own node.
pub(super) fn check_node_name(spec: &ManifestField<'_>, findings: &mut Findings) {
    spec.get("nodeName").reject("the coordinator chooses the nodes: leave it out", findings);
}

/// Makes the needs of a group whose pods have these requests and constraints.
pub(super) fn need(
    pod: &ManifestField<'_>,
    name: &str,
    count: u32,
    takes: &Takes,
    mut constraints: PodConstraints,
    reading: Reading<'_>,
    findings: &mut Findings,
) -> Option<GroupNeed> {
    let extended = || takes.gpus.iter().filter(|(resource, _)| !is_in_bytes(resource));
    let (devices, others): (Vec<_>, Vec<_>) = extended().partition(|(resource, _)| is_device(resource));
    let accelerators = match devices[..] {
        [] => Ok((0, vec![])),
        [(resource, units)] if reading.is_for_level_6 => {
            accelerators(resource, *units, &level_6::without_cloud_models(&constraints))
        }
        [(resource, units)] => accelerators(resource, *units, &constraints),
        [(one, _), (other, _), ..] => Err(BadDevices::SeveralKinds(one.to_string(), other.to_string())),
    };
    let (gpu_milli, skus) = accelerators.map_err(|problem| pod.report(problem.to_string(), findings)).ok()?;
    let name = GroupName::new(name).map_err(|problem| pod.report(problem.to_string(), findings)).ok()?;
    constraints.resources = others.iter().map(|(resource, units)| (resource.to_string(), *units)).collect();
    constraints.has_equal_models = skus.len() > 1;
    for (resource, _) in extended().filter(|(resource, _)| **resource != *GPU && !resource.starts_with(SLICE)) {
        constraints.tolerations.push(Toleration::of_resource(resource));
        findings.needs_level_3 |= resource.starts_with("nvidia.com/");
    }
    let each = Resources { cpu_milli: takes.cpu_milli, memory_mib: takes.memory_mib, gpu_milli };
    let constraints = (constraints != PodConstraints::default()).then(|| Arc::new(constraints));
    Some(GroupNeed {
        topology: None,
        name,
        count,
        each,
        skus,
        spread: Spread::default(),
        zones: Default::default(),
        constraints,
    })
}

/// Reads the requests of init containers. The boolean is true for sidecars, which keep running.
pub(super) fn starting<'a>(
    containers: impl IntoIterator<Item = ManifestField<'a>>,
    findings: &mut Findings,
) -> Vec<(Takes, bool)> {
    containers.into_iter().map(|container| (takes(&container, findings), is_sidecar(&container))).collect()
}

/// Returns true if an init container keeps running.
pub(super) fn is_sidecar(container: &ManifestField<'_>) -> bool {
    container.get("restartPolicy").as_str() == Some("Always")
}

/// Reads the requests of a container. As in Kubernetes, a resource with a limit but no request is requested
/// up to its limit.
pub(super) fn takes(container: &ManifestField<'_>, findings: &mut Findings) -> Takes {
    let (resources, before) = (container.get("resources"), findings.errors.len());
    let requests = resources.get("requests");
    let mut result = named(&requests, findings);
    let reported = findings.errors.len();
    let mut limits = named(&resources.get("limits"), findings);
    // Requests and limits are often the same, and so are their mistakes.
    if reported > before {
        findings.errors.truncate(reported);
    }
    let or = |name: &str, own: u64, limit: u64| if requests.get(name).is_set() { own } else { limit };
    result.cpu_milli = or("cpu", result.cpu_milli, limits.cpu_milli);
    result.memory_mib = or("memory", result.memory_mib, limits.memory_mib);
    limits.gpus.retain(|(name, _)| !is_in_bytes(name) || !requests.get(name).is_set());
    result.most(&Takes { gpus: limits.gpus, ..Takes::default() })
}

fn named(amounts: &ManifestField<'_>, findings: &mut Findings) -> Takes {
    let cpu = amounts.get("cpu").amount(|q| q.milli(Round::Up), findings);
    let memory = amounts.get("memory").amount(|q| q.mib(Round::Up), findings);
    let mut gpus = vec![];
    for (name, amount) in amounts.entries() {
        let counted = match name {
            _ if is_extended(name) => units(&amount, findings),
            _ if is_in_bytes(name) => {
                findings.on_submission(|findings| amount.amount(|q| q.whole(Round::Up), findings))
            }
            _ => None,
        };
        gpus.extend(counted.filter(|counted| *counted > 0).map(|counted| (Box::from(name), counted)));
    }
    gpus.sort();
    Takes { cpu_milli: cpu.unwrap_or_default(), memory_mib: memory.unwrap_or_default(), gpus }
}

/// Reads the units of an extended resource. Returns `None` for 0.
pub(super) fn units(amount: &ManifestField<'_>, findings: &mut Findings) -> Option<u64> {
    let milli = amount.amount(|q| q.milli(Round::Up), findings)?;
    if !milli.is_multiple_of(1000) {
        let problem = format!(
            "Kubernetes gives out only whole units: write a whole number. For a share of a GPU, request 1 and select a \
             {PRODUCT} that ends in {}",
            SHARED.0
        );
        amount.report(problem, findings);
    }
    Some(milli / 1000).filter(|units| *units > 0)
}
