//! The parts of nodes and pods that are kept in memory. Pure functions of the object.

use std::borrow::Cow;

use agent_cluster::{ClusterNode, MemberPod, PodName};
use protocol::autoscaling::PLACEHOLDERS;
use protocol::capacity::ANY_PODS;
use protocol::ids::{AttemptId, NodeName, Zone};
use protocol::kubernetes::{ARCH, LabelRequirement, NodeTraits, Quantity, REPORTED_LABELS, Round, Taint, ZONE};
use protocol::resources::Resources;
use protocol::sku::{ModelRule, Sku};
use protocol::topology::{LevelRule, detect};
use serde_json::Value;

use super::amounts::{Takes, of_pod, takes};
use super::follow::{Encoding, Followed, Selection};
use super::node_error::NodeError;
use super::objects::{Condition, NodeLabels, NodeObject, PodObject};
use super::offer::{GpuFacts, NodeOffer};
use super::{GPU, notice};

pub(super) const NODES: Selection<NodeObject> = Selection {
    name: "nodes",
    path: Cow::Borrowed("/api/v1/nodes"),
    fields: None,
    labels: None,
    optional: false,
    encoding: Encoding::Json,
};

/// Pods that take something of a node. A watch reports one that no longer matches as deleted.
pub(super) const PODS: Selection<PodObject> = Selection {
    name: "pods",
    path: Cow::Borrowed("/api/v1/pods"),
    fields: Some("spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed"),
    labels: None,
    optional: false,
    encoding: Encoding::Json,
};

impl Followed for NodeObject {
    type Key = Box<str>;
    type Summary = Result<ClusterNode, NodeError>;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<Box<str>> {
        self.metadata.name.as_deref().map(Box::from)
    }

    fn summary(self) -> Option<Self::Summary> {
        Some(node(&self, &[]))
    }
}

impl Followed for PodObject {
    type Key = Box<str>;
    type Summary = PodSummary;

    fn resource_version(&self) -> Option<&str> {
        self.metadata.resource_version.as_deref()
    }

    fn key(&self) -> Option<Box<str>> {
        self.metadata.uid.as_deref().map(Box::from)
    }

    fn summary(self) -> Option<PodSummary> {
        pod(&self)
    }
}

/// Prefixes of the taints with which Kubernetes and autoscalers take a node out of service. Pods that
/// tolerate every taint are not meant to start there.
const CLOSING_TAINTS: [&str; 4] = [
    "node.kubernetes.io/",
    "node.cloudprovider.kubernetes.io/",
    "ToBeDeletedByClusterAutoscaler",
    "karpenter.sh/disrupt",
];

/// The conditions by which EKS, GKE and AKS report that a node's GPUs can't be used, each with the status that means
/// so. Those that a program can cause, or that only slow it down, such as AKS's `XIDErrors`, are left out.
const GPU_CONDITIONS: [(&str, &str); 5] = [
    ("AcceleratedHardwareReady", "False"),
    ("XidCriticalError", "True"),
    ("UnhealthyNvidiaDevicePlugin", "True"),
    ("GPUMissing", "True"),
    ("NVLinkStatusInactive", "True"),
];

/// The XID of a memory row that was replaced successfully. The GPU works on.
const ROW_REMAPPED: &str = "63";

/// Returns the condition, such as `AcceleratedHardwareReady=False`, if it means that a node's GPUs have a fault.
pub(super) fn gpu_condition(Condition { kind, status, reason, .. }: &Condition) -> Option<String> {
    // GKE's reason has all XIDs since the node's boot, as in `{"63":true}`.
    let xids = reason.as_deref().and_then(|reason| serde_json::from_str::<serde_json::Map<_, _>>(reason).ok());
    let is_harmless = xids.is_some_and(|xids| xids.keys().eq([ROW_REMAPPED]));
    (GPU_CONDITIONS.contains(&(kind, status)) && !is_harmless).then(|| format!("{kind}={status}"))
}

impl NodeObject {
    fn labels(&self) -> &NodeLabels {
        static NONE: NodeLabels = NodeLabels::new();
        self.metadata.labels.as_ref().unwrap_or(&NONE)
    }

    /// Returns the value of a label.
    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.labels().get(key).map(String::as_str)
    }

    /// Returns conditions that the node meets, and that select only nodes with GPUs of this model that are offered in
    /// the same way. Returns `None` if its labels don't tell that.
    pub(crate) fn gpu_selector(&self, model: &Sku, rules: &[ModelRule]) -> Option<Vec<LabelRequirement>> {
        let node = node(self, rules).ok().filter(|node| node.sku.as_ref() == Some(model))?;
        self.gpu_facts(rules).selector(&node.offer)
    }

    fn gpu_facts<'a>(&'a self, rules: &'a [ModelRule]) -> GpuFacts<'a> {
        let mut all = self.status.iter().flat_map(|status| &status.capacity).flat_map(|amounts| &amounts.gpus);
        let capacity = all.find(|(resource, _)| **resource == *GPU).and_then(|(_, amount)| units(amount));
        GpuFacts::new(self.labels(), rules, capacity.unwrap_or(0))
    }
}

/// Fails with the reason why the node can't be in the capacity table. `rules` are those of the fleet file.
pub(super) fn node(object: &NodeObject, rules: &[ModelRule]) -> Result<ClusterNode, NodeError> {
    let text = object.metadata.name.as_deref().unwrap_or_default();
    let name = NodeName::new(text)?;
    let status = object.status.as_ref();
    let has = match status.and_then(|s| s.allocatable.as_ref()) {
        Some(amounts) => {
            takes(amounts, Round::Down, "status.allocatable").map_err(|cause| NodeError::from(cause).on(&name))?
        }
        // The kubelet of a new node has not reported yet.
        None => Takes::default(),
    };
    let offered = object.gpu_facts(rules).offer(&has.gpus);
    let NodeOffer { sku, offer, passed_over } = offered.map_err(|cause| cause.on(&name))?;
    let (cpu_milli, memory_mib, closed) = (has.cpu_milli, has.memory_mib, closed(object));
    let (zone, no_zone) = match object.label(ZONE).map(Zone::new).transpose() {
        Ok(zone) => (zone, None),
        Err(error) => (None, Some(format!("label {ZONE}: {error}"))),
    };
    let passed_over = match (passed_over, no_zone) {
        (Some(devices), Some(zone)) => Some(format!("{devices}; {zone}")),
        (devices, zone) => devices.or(zone),
    };
    let allocatable = status.and_then(|s| s.allocatable.as_ref());
    let max_pods = allocatable.and_then(|amounts| units(amounts.pods.as_ref()?));
    let max_pods = max_pods.and_then(|pods| u16::try_from(pods).ok()).unwrap_or(ANY_PODS);
    let extended = allocatable.iter().flat_map(|amounts| &amounts.extended);
    let reported = object.labels().iter().filter(|(key, _)| REPORTED_LABELS.contains(&key.as_str()));
    let mut conditions = status.iter().flat_map(|status| status.conditions.iter().flatten());
    let traits = NodeTraits {
        // Coordinators take a closed node with taints for one that only those close.
        taints: if closed.is_some() { vec![] } else { untolerated_taints(object) },
        gpu_taints: taints(object).filter(|taint| taint.key == GPU).collect(),
        labels: reported.map(|(key, value)| (key.clone(), value.clone())).collect(),
        gpu_condition: conditions.find_map(gpu_condition),
        resources: extended.filter_map(|(resource, value)| Some((resource.to_string(), units(value)?))).collect(),
        is_unschedulable: is_unschedulable(object),
        fault: fault(object),
    };
    Ok(ClusterNode {
        name,
        sku,
        offer,
        cpu_milli,
        memory_mib,
        max_pods,
        zone,
        domains: vec![],
        traits,
        closed,
        passed_over,
    })
}

/// Does the same as [`node`], and adds its place in the network.
pub(super) fn placed_node(
    object: &NodeObject,
    rules: &[ModelRule],
    levels: &[LevelRule],
) -> Result<ClusterNode, NodeError> {
    Ok(ClusterNode { domains: detect(object.labels(), levels), ..node(object, rules)? })
}

fn units(amount: &Value) -> Option<u64> {
    Quantity::of_json(Some(amount)).ok()??.whole(Round::Down).ok()
}

/// Returns the taints that keep pods away.
fn taints(object: &NodeObject) -> impl Iterator<Item = Taint> {
    let all = object.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    all.filter(|taint| matches!(&*taint.effect, "NoSchedule" | "NoExecute")).map(|taint| Taint {
        key: taint.key.clone(),
        value: taint.value.clone().unwrap_or_default(),
        effect: taint.effect.clone(),
    })
}

/// Pods tolerate the taints for GPUs and for Arm if the planner chose such nodes for them.
fn untolerated_taints(object: &NodeObject) -> Vec<Taint> {
    let is_tolerated = |taint: &Taint| taint.key == GPU || (taint.key == ARCH && taint.effect == "NoSchedule");
    taints(object).filter(|taint| !is_tolerated(taint)).collect()
}

/// Returns the taints that a node's traits leave out because it takes no pods.
pub(super) fn closing_taints(object: &NodeObject) -> Vec<Taint> {
    if closed(object).is_some() { untolerated_taints(object) } else { vec![] }
}

/// Returns the reason why a node takes no new pods.
fn closed(object: &NodeObject) -> Option<String> {
    is_unschedulable(object).then(|| "it is cordoned (spec.unschedulable)".to_owned()).or_else(|| fault(object))
}

fn is_unschedulable(object: &NodeObject) -> bool {
    object.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true))
}

/// Returns the reason why a node would take no new pods even without a cordon.
fn fault(object: &NodeObject) -> Option<String> {
    let spec = object.spec.as_ref();
    let conditions = object.status.as_ref().and_then(|s| s.conditions.as_deref()).unwrap_or_default();
    if let Some(notice) = notice::of_node(spec.and_then(|s| s.taints.as_deref()).unwrap_or_default(), conditions) {
        return Some(format!("it is about to be shut down: {notice}"));
    }
    match conditions.iter().find(|c| c.kind == "Ready") {
        Some(ready) if ready.status == "True" => {}
        Some(ready) => {
            let reason = ready.reason.as_deref().unwrap_or("no reason given");
            return Some(format!("it is not ready (Ready is {}: {reason})", ready.status));
        }
        None => return Some("its kubelet has not reported that it is ready".to_owned()),
    }
    let is_of_cordon = |taint: &Taint| taint.key == "node.kubernetes.io/unschedulable" && is_unschedulable(object);
    let mut others = taints(object).filter(|taint| !is_of_cordon(taint));
    let taint = others.find(|taint| CLOSING_TAINTS.iter().any(|prefix| taint.key.starts_with(prefix)))?;
    Some(format!("it has the taint {taint}"))
}

/// A live pod on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PodSummary {
    pub node: NodeName,
    /// Its requests. If they can't be read, the node's free capacity is unknown.
    pub takes: Result<Takes, Box<str>>,
    /// The attempt in its labels.
    pub attempt: Option<AttemptId>,
    /// `None` if it has no group label.
    pub member: Option<MemberPod>,
    /// `None` if the kubelet can't report it as having devices.
    pub name: Option<Box<PodName>>,
}

/// Returns `None` if the pod takes nothing: it has no node yet, has ended, is a placeholder, or is on a node
/// that can't be in the capacity table.
pub(super) fn pod(object: &PodObject) -> Option<PodSummary> {
    let phase = object.status.as_ref().and_then(|s| s.phase.as_deref());
    if matches!(phase, Some("Succeeded" | "Failed")) || object.metadata.namespace.as_deref() == Some(PLACEHOLDERS) {
        return None;
    }
    let node = object.spec.as_ref()?.node_name.as_deref().filter(|name| !name.is_empty())?;
    let metadata = &object.metadata;
    let attempt = metadata.attempt();
    let takes = of_pod(object).map_err(|error| {
        let part = |part: &Option<String>| part.clone().unwrap_or_default();
        format!("pod {}/{}: {error}", part(&metadata.namespace), part(&metadata.name)).into()
    });
    let may_have_devices = attempt.is_some() || takes.as_ref().is_ok_and(|takes: &Takes| !takes.gpus.is_empty());
    let name = match (&metadata.namespace, &metadata.name) {
        (Some(namespace), Some(name)) if may_have_devices => {
            Some(Box::new(PodName { namespace: namespace.as_str().into(), name: name.as_str().into() }))
        }
        _ => None,
    };
    let group = metadata.label(protocol::kubernetes::GROUP).and_then(|text| text.parse().ok());
    let size = |takes: &Takes| Resources { cpu_milli: takes.cpu_milli, memory_mib: takes.memory_mib, gpu_milli: 0 };
    let member = group.map(|group| MemberPod {
        group,
        is_terminating: metadata.deletion_timestamp.is_some(),
        takes: takes.as_ref().map(size).unwrap_or_default(),
    });
    Some(PodSummary { node: NodeName::new(node).ok()?, takes, attempt, member, name })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remapped_row_alone_makes_no_gpu_sick() {
        for (reason, is_sick) in [(r#"{"63":true}"#, false), (r#"{"63":true,"79":true}"#, true), ("XID", true)] {
            let condition = Condition {
                kind: "XidCriticalError".into(),
                status: "True".into(),
                reason: Some(reason.into()),
                message: None,
            };
            assert_eq!(gpu_condition(&condition).is_some(), is_sick, "{reason}");
        }
    }
}
