//! Nodes and pods with the resources and labels of NVIDIA's device plugin and GPU feature discovery
//! (0.17).

use agent_cluster::{ClusterNode, Offer};
use protocol::capacity::Sharing;
use serde_json::{Value, json};

use crate::kube::node_error::NodeError;
use crate::kube::objects::{NodeObject, PodObject};
use crate::kube::summary;

/// Returns a node with these labels and units per resource. `nvidia.com/` is added to the names.
fn node(labels: &[(&str, &str)], units: &[(&str, u32)]) -> Result<ClusterNode, NodeError> {
    let labels: Value = labels.iter().map(|(label, value)| (format!("nvidia.com/{label}"), json!(value))).collect();
    let mut allocatable = json!({"cpu": "64", "memory": "1Ti", "nvidia.com/gds": "3", "rdma/ib": "8"});
    for (resource, units) in units {
        allocatable[format!("nvidia.com/{resource}")] = json!(units.to_string());
    }
    let object = json!({
        "metadata": {"name": "gpu-0", "labels": labels},
        "status": {"allocatable": allocatable, "conditions": [{"type": "Ready", "status": "True"}]},
    });
    summary::node(&serde_json::from_value::<NodeObject>(object).unwrap(), &[])
}

/// Returns the model, resource, units, sharing and number of devices.
fn offered(labels: &[(&str, &str)], units: &[(&str, u32)]) -> (String, String, u32, Sharing, u16) {
    let ClusterNode { sku, offer, .. } = node(labels, units).unwrap();
    let Offer { resource, units, sharing, .. } = &offer;
    (sku.map(|s| s.to_string()).unwrap_or_default(), resource.to_string(), *units, *sharing, offer.devices())
}

fn found(
    model: &str,
    resource: &str,
    units: u32,
    sharing: Sharing,
    devices: u16,
) -> (String, String, u32, Sharing, u16) {
    (model.to_owned(), format!("nvidia.com/{resource}"), units, sharing, devices)
}

#[test]
fn gpu_replicas_count_as_device_parts() {
    let whole = [("gpu.product", "Tesla-T4"), ("gpu.replicas", "1"), ("gpu.sharing-strategy", "none")];
    assert_eq!(offered(&whole, &[("gpu", 8)]), found("T4", "gpu", 8, Sharing::Whole, 8));
    let sliced = [("gpu.product", "Tesla-T4-SHARED"), ("gpu.replicas", "4"), ("gpu.sharing-strategy", "time-slicing")];
    assert_eq!(offered(&sliced, &[("gpu", 32)]), found("T4", "gpu", 32, Sharing::Parts(4), 8));
    let renamed = [("gpu.product", "Tesla-T4"), ("gpu.replicas", "4"), ("gpu.sharing-strategy", "mps")];
    // A kubelet keeps earlier resources of the device plugin, with 0 units.
    let units = [("gpu", 0), ("gpu.shared", 32)];
    assert_eq!(offered(&renamed, &units), found("T4", "gpu.shared", 32, Sharing::Parts(4), 8));
    assert_eq!(offered(&renamed, &[("gpu.shared", 30)]).4, 8, "of one device not all units are given out");
    // Without GPU feature discovery, the number of units per device is unknown.
    let odd = node(&[], &[("gpu.shared", 32)]).unwrap();
    assert_eq!((odd.offer, odd.sku), (Offer::whole(0), None));
    assert_eq!(
        odd.passed_over.unwrap(),
        "not counted: nvidia.com/gpu.shared (the label nvidia.com/gpu.replicas of GPU feature discovery is missing)"
    );
    assert_eq!(offered(&[], &[("gpu", 8)]).3, Sharing::Whole);
}

#[test]
fn mig_slices_get_distinct_model() {
    let single =
        [("gpu.product", "NVIDIA-H100-80GB-HBM3-MIG-1g.10gb"), ("gpu.replicas", "1"), ("mig.strategy", "single")];
    assert_eq!(offered(&single, &[("gpu", 56)]), found("H100-MIG-1g.10gb", "gpu", 56, Sharing::Whole, 56));
    assert!(node(&single, &[("gpu", 56)]).unwrap().offer.slices);
    let mixed = [("gpu.product", "NVIDIA-H100-80GB-HBM3"), ("gpu.replicas", "0"), ("mig-1g.10gb.replicas", "1")];
    let units = [("gpu", 0), ("mig-1g.10gb", 56)];
    assert_eq!(offered(&mixed, &units), found("H100-MIG-1g.10gb", "mig-1g.10gb", 56, Sharing::Whole, 56));
    let media = offered(&mixed, &[("mig-1g.10gb.me", 8)]);
    assert_eq!(media, found("H100-MIG-1g.10gb.me", "mig-1g.10gb.me", 8, Sharing::Whole, 8));
    // Slices can be shared too.
    let shared = [("gpu.product", "NVIDIA-H100-80GB-HBM3-MIG-1g.10gb-SHARED"), ("gpu.replicas", "2")];
    assert_eq!(offered(&shared, &[("gpu", 28)]), found("H100-MIG-1g.10gb", "gpu", 28, Sharing::Parts(2), 14));
    // Slices that the strategy doesn't allow are not whole GPUs.
    let invalid = [("gpu.product", "NVIDIA-H100-80GB-HBM3-MIG-INVALID"), ("gpu.replicas", "0"), ("gpu.count", "0")];
    let (model, .., devices) = offered(&invalid, &[("gpu", 0)]);
    assert_eq!((&*model, devices), ("NVIDIA-H100-80GB-HBM3-MIG-INVALID", 0));
}

#[test]
fn mixed_node_counts_one_resource_and_warns() {
    let labels = [("gpu.product", "NVIDIA-A100-SXM4-40GB"), ("gpu.replicas", "1")];
    let mixed = node(&labels, &[("gpu", 6), ("mig-1g.5gb", 8), ("mig-3g.20gb", 2)]).unwrap();
    assert_eq!((mixed.sku.unwrap().as_str(), &*mixed.offer.resource), ("A100-40GB", "nvidia.com/gpu"));
    assert_eq!(
        mixed.passed_over.unwrap(),
        "not counted: 8 of nvidia.com/mig-1g.5gb (only nvidia.com/gpu counts), 2 of nvidia.com/mig-3g.20gb (only nvidia.com/gpu counts)"
    );
    let slices = node(&labels, &[("mig-3g.20gb", 2), ("mig-1g.5gb", 8), ("mig-2g.10gb", 8)]).unwrap();
    assert_eq!(&*slices.offer.resource, "nvidia.com/mig-1g.5gb", "the most, and of equals the first");
}

#[test]
fn invalid_gpu_counts_exclude_node() {
    let error = node(&[("gpu.replicas", "many")], &[("gpu", 8)]).unwrap_err().to_string();
    assert_eq!(error, "node gpu-0: label nvidia.com/gpu.replicas: \"many\" is not a number of parts from 1 to 1000");
    assert!(node(&[("gpu.replicas", "1001")], &[("gpu", 8)]).is_err());
    let error = node(&[("gpu.replicas", "2")], &[("gpu", 4_000)]).unwrap_err().to_string();
    assert_eq!(error, "node gpu-0: status.allocatable.nvidia.com/gpu: 2000 GPUs; a node has at most 1024");
}

#[test]
fn pod_units_are_counted_per_resource() {
    let container = |requests: Value| json!({"name": "c", "resources": {"requests": requests}});
    let containers = [
        container(json!({"nvidia.com/gpu": "1", "nvidia.com/mig-1g.5gb": "2", "nvidia.com/gds": "1"})),
        container(json!({"nvidia.com/mig-1g.5gb": 1, "nvidia.com/gpu.shared": "1", "rdma/ib": "1"})),
    ];
    let starting = [container(json!({"nvidia.com/mig-1g.5gb": "2", "nvidia.com/gpu": "3"}))];
    let spec = json!({"nodeName": "n", "containers": containers, "initContainers": starting});
    let pod = json!({"metadata": {"name": "p", "namespace": "ns"}, "spec": spec});
    let pod_summary = summary::pod(&serde_json::from_value::<PodObject>(pod).unwrap()).unwrap();
    let takes = pod_summary.takes.unwrap();
    let units = ["gpu", "gpu.shared", "mig-1g.5gb", "gds"].map(|name| takes.units(&format!("nvidia.com/{name}")));
    assert_eq!(units, [3, 1, 3, 0]);
    assert_eq!(takes.of("nvidia.com/gpu.shared").gpu_milli, 1_000);
    assert!(pod_summary.name.is_some(), "its kubelet may name it");
}

#[test]
fn zone_label_is_read_and_validated() {
    let zone = |text: &str| {
        let object = json!({"metadata": {"name": "n", "labels": {"topology.kubernetes.io/zone": text}}});
        let node = summary::node(&serde_json::from_value::<NodeObject>(object).unwrap(), &[]).unwrap();
        (node.zone.map(|zone| zone.to_string()), node.passed_over)
    };
    assert_eq!(zone("us-east-1a"), (Some("us-east-1a".into()), None));
    let (unknown, told) = zone("Zone_A");
    assert_eq!(unknown, None);
    assert!(told.as_ref().is_some_and(|told| told.starts_with("label topology.kubernetes.io/zone: ")), "{told:?}");
}
