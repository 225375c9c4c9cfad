//! Adds up a pod's requests as Kubernetes' scheduler does (its `PodRequests`): otherwise the free
//! capacity of a node would differ.

use protocol::kubernetes::{BadQuantity, Quantity, Round};
use serde_json::Value;

use super::objects::{Amounts, Container, ContainerStatus, PodObject, PodStatus};

pub(super) use protocol::kubernetes::Takes;

/// An invalid amount, with its field in the object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {cause}")]
pub(crate) struct BadAmount {
    field: String,
    cause: BadQuantity,
}

/// Converts amounts to Tidewater's units. `field` is their place in the object, for errors.
pub(super) fn takes(amounts: &Amounts, round: Round, field: &str) -> Result<Takes, BadAmount> {
    let read = |value: Option<&Value>, name: &str, unit: fn(Quantity, Round) -> Result<u64, BadQuantity>| {
        let found = Quantity::of_json(value).and_then(|q| q.map_or(Ok(0), |q| unit(q, round)));
        found.map_err(|cause| BadAmount { field: format!("{field}.{name}"), cause })
    };
    let mut gpus = vec![];
    for (resource, value) in &amounts.gpus {
        let units = read(Some(value), resource, Quantity::whole)?;
        if units > 0 {
            gpus.push((resource.clone(), units));
        }
    }
    gpus.sort();
    Ok(Takes {
        cpu_milli: read(amounts.cpu.as_ref(), "cpu", Quantity::milli)?,
        memory_mib: read(amounts.memory.as_ref(), "memory", Quantity::mib)?,
        gpus,
    })
}

/// Returns what a live pod takes of its node.
pub(super) fn of_pod(pod: &PodObject) -> Result<Takes, BadAmount> {
    let Some(spec) = &pod.spec else { return Ok(Takes::default()) };
    let status = pod.status.as_ref();
    let statuses = status.and_then(|s| s.container_statuses.as_deref()).unwrap_or_default();
    let init_statuses = status.and_then(|s| s.init_container_statuses.as_deref()).unwrap_or_default();
    let is_infeasible = status.is_some_and(has_infeasible_resize);

    let mut running = vec![];
    for container in spec.containers.iter().flatten() {
        running.push(of_container(container, statuses, "containers", is_infeasible)?);
    }
    let mut starting = vec![];
    for container in spec.init_containers.iter().flatten() {
        let stays = container.is_sidecar();
        starting.push((of_container(container, init_statuses, "initContainers", is_infeasible)?, stays));
    }
    let mut all = Takes::together(running, starting);
    // Requests of the pod as a whole replace those of its containers.
    if let Some(whole) = spec.resources.as_ref().and_then(|r| r.requests.as_ref()) {
        let requested = takes(whole, Round::Up, "spec.resources.requests")?;
        let set = |value: &Option<Value>| value.as_ref().is_some_and(|v| !v.is_null());
        all.cpu_milli = if set(&whole.cpu) { requested.cpu_milli } else { all.cpu_milli };
        all.memory_mib = if set(&whole.memory) { requested.memory_mib } else { all.memory_mib };
    }
    match &spec.overhead {
        Some(overhead) => Ok(all.plus(&takes(overhead, Round::Up, "spec.overhead")?)),
        None => Ok(all),
    }
}

/// Returns true if the kubelet will never give a pod the requests that it was changed to.
fn has_infeasible_resize(status: &PodStatus) -> bool {
    let mut pending = status.conditions.iter().flatten().filter(|condition| condition.kind == "PodResizePending");
    pending.any(|condition| condition.reason.as_deref() == Some("Infeasible"))
        || status.resize.as_deref() == Some("Infeasible")
}

/// Returns a container's requests, or its current amounts where these are higher: it may be being
/// resized. If the resize is infeasible, only the current amounts count.
fn of_container(
    container: &Container,
    statuses: &[ContainerStatus],
    kind: &str,
    is_infeasible: bool,
) -> Result<Takes, BadAmount> {
    let name = &container.name;
    let field = |what: &str| format!("{what}[{name}].resources.requests");
    let mut requests = match container.resources.as_ref().and_then(|r| r.requests.as_ref()) {
        Some(requests) => takes(requests, Round::Up, &field(&format!("spec.{kind}")))?,
        None => Takes::default(),
    };
    if let Some(status) = statuses.iter().find(|status| status.name == *name) {
        let has = status.resources.as_ref().and_then(|r| r.requests.as_ref());
        if is_infeasible && (has.is_some() || status.allocated_resources.is_some()) {
            requests = Takes::default();
        }
        for amounts in has.into_iter().chain(&status.allocated_resources) {
            requests = requests.most(&takes(amounts, Round::Up, &field("status"))?);
        }
    }
    Ok(requests)
}
