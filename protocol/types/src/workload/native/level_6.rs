//! How 0.2.0 reads node selectors. Manifests are stored like that until all replicas have feature level 7.

use crate::kubernetes::{MODEL_LABELS, PodConstraints};

/// The labels of nodes that the agents of 0.2.0 report.
const LABELS: [&str; 22] = [
    "agentpool",
    "cloud.google.com/compute-class",
    "cloud.google.com/gke-accelerator",
    "cloud.google.com/gke-nodepool",
    "cloud.google.com/gke-spot",
    "cloud.google.com/gke-tpu-accelerator",
    "cloud.google.com/gke-tpu-topology",
    "eks.amazonaws.com/capacityType",
    "eks.amazonaws.com/nodegroup",
    "karpenter.sh/capacity-type",
    "karpenter.sh/nodepool",
    "kubernetes.azure.com/agentpool",
    "kubernetes.azure.com/scalesetpriority",
    "kubernetes.io/arch",
    "kubernetes.io/os",
    "node.kubernetes.io/instance-type",
    "nvidia.com/gpu.family",
    "nvidia.com/gpu.memory",
    "nvidia.com/gpu.replicas",
    "nvidia.com/gpu.product",
    "topology.kubernetes.io/region",
    "topology.kubernetes.io/zone",
];

/// Drops the conditions that 0.2.0 can't check.
pub(super) fn keep_reported_labels(constraints: &mut PodConstraints) {
    retain(constraints, |key| LABELS.contains(&key));
}

/// Returns the constraints from which 0.2.0 infers GPU models. It does not know the labels of clouds for them.
pub(super) fn without_cloud_models(constraints: &PodConstraints) -> PodConstraints {
    let mut constraints = constraints.clone();
    retain(&mut constraints, |key| !MODEL_LABELS.contains(&key));
    constraints
}

fn retain(constraints: &mut PodConstraints, keeps: impl Fn(&str) -> bool) {
    for conditions in constraints.terms.iter_mut().chain([&mut constraints.selector]) {
        conditions.retain(|requirement| keeps(&requirement.key));
    }
    // One term suffices, so the others don't matter if it has no condition left.
    if constraints.terms.iter().any(Vec::is_empty) {
        constraints.terms.clear();
    }
}
