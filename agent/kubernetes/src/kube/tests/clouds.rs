//! Nodes as GKE, EKS and AKS label them, and the selectors of pods for them.

use protocol::kubernetes::*;
use protocol::sku::{ModelRule, Sku};
use serde_json::{Value, json};

use super::super::objects::NodeObject;
use super::super::summary;

fn object(labels: &Value, units: u32, change: impl FnOnce(&mut Value)) -> NodeObject {
    let amounts = json!({"cpu": "8", "memory": "64Gi", GPU: units.to_string()});
    let status =
        json!({"capacity": amounts, "allocatable": amounts, "conditions": [{"type": "Ready", "status": "True"}]});
    let mut node = json!({"metadata": {"name": "n", "labels": labels}, "status": status});
    change(&mut node);
    serde_json::from_value(node).unwrap()
}

/// Returns the number of devices, their model and their shares.
fn offered(labels: Value, units: u32, rules: &[ModelRule]) -> String {
    let node = summary::node(&object(&labels, units, |_| {}), rules).unwrap();
    format!("{} {} {}", node.offer.devices(), node.sku.unwrap(), node.offer.sharing)
}

fn selector(labels: Value, units: u32, model: &str) -> Option<String> {
    let all = object(&labels, units, |_| {}).gpu_selector(&Sku::from_driver(model), &[])?;
    Some(all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ").replace("cloud.google.com/", ""))
}

#[test]
fn cloud_labels_identify_gpu_model() {
    for (labels, units, expected) in [
        (json!({GKE_ACCELERATOR: "nvidia-h100-mega-80gb"}), 8, "8 H100 none"),
        (json!({GKE_ACCELERATOR: "nvidia-tesla-a100", INSTANCE_TYPE: "a2-megagpu-16g"}), 16, "16 A100-40GB none"),
        (json!({EKS_GPU_NAME: "a100", EKS_GPU_MEMORY: "81920"}), 8, "8 A100-80GB none"),
        (json!({KARPENTER_GPU_NAME: "a100", KARPENTER_GPU_MEMORY: "40960"}), 8, "8 A100-40GB none"),
        (json!({INSTANCE_TYPE: "p5en.48xlarge"}), 8, "8 H200 none"),
        (json!({INSTANCE_TYPE: "g6e.xlarge"}), 1, "1 L40S none"),
        (json!({INSTANCE_TYPE: "standard_nd96isr_h100_v5"}), 8, "8 H100 none"),
        (json!({AKS_GPU_NAME: "H100", INSTANCE_TYPE: "Standard_NC80adis_H100_v5"}), 2, "2 H100-NVL none"),
        (json!({PRODUCT: "NVIDIA-GH200-144G-HBM3e"}), 1, "1 GH200 none"),
        (json!({PRODUCT: "NVIDIA-H100-PCIe", GKE_ACCELERATOR: "nvidia-l4"}), 1, "1 H100-PCIE none"),
        (json!({KARPENTER_GPU_NAME: "l4", INSTANCE_TYPE: "g6f.large"}), 1, "1 unknown none"),
        (json!({GKE_ACCELERATOR: "nvidia-z900"}), 4, "4 unknown none"),
        (json!({}), 4, "4 unknown none"),
    ] {
        assert_eq!(offered(labels, units, &[]), expected);
    }
}

#[test]
fn divided_gpus_never_count_as_whole_ones() {
    let a100 = "nvidia-tesla-a100";
    for (labels, units, expected) in [
        (json!({GKE_ACCELERATOR: "nvidia-l4", GKE_SHARING: "time-sharing", GKE_CLIENTS: "4"}), 8, "2 L4 1/4"),
        (json!({GKE_ACCELERATOR: a100, GKE_PARTITION: "1g.5gb"}), 7, "7 A100-40GB-MIG-1g.5gb none"),
        (
            json!({GKE_ACCELERATOR: a100, GKE_PARTITION: "3g.20gb", GKE_SHARING: "mps", GKE_CLIENTS: "2"}),
            4,
            "2 A100-40GB-MIG-3g.20gb 1/2",
        ),
        (
            json!({PRODUCT: "NVIDIA-L4", "nvidia.com/gpu.replicas": "1", GKE_SHARING: "mps", GKE_CLIENTS: "2"}),
            2,
            "1 L4 1/2",
        ),
        (json!({INSTANCE_TYPE: "g5.xlarge"}), 4, "1 A10G 1/4"),
        (json!({KARPENTER_GPU_NAME: "t4", "karpenter.k8s.aws/instance-gpu-count": "4"}), 8, "4 T4 1/2"),
        (json!({INSTANCE_TYPE: "Standard_ND96asr_v4"}), 56, "8 A100-40GB 1/7"),
    ] {
        assert_eq!(offered(labels, units, &[]), expected);
    }
}

#[test]
fn fleet_rules_override_built_in_rules() {
    let rule = |key: &str, pattern: &str| ModelRule {
        labels: vec![(key.into(), pattern.into())],
        model: "NVIDIA L20".parse().unwrap(),
        gpus: None,
    };
    let rules = [rule("example.com/card", "l20-*"), rule(INSTANCE_TYPE, "g5.xlarge")];
    assert_eq!(offered(json!({"example.com/card": "L20-rev2"}), 2, &rules), "2 NVIDIA-L20 none");
    assert_eq!(offered(json!({INSTANCE_TYPE: "g5.xlarge"}), 1, &rules), "1 NVIDIA-L20 none");
}

#[test]
fn selectors_use_node_labels() {
    let whole = selector(json!({GKE_ACCELERATOR: "nvidia-l4"}), 1, "L4").unwrap();
    assert_eq!(whole, "gke-accelerator=nvidia-l4 !gke-gpu-sharing-strategy !gke-gpu-partition-size");
    let shared =
        selector(json!({GKE_ACCELERATOR: "nvidia-l4", GKE_SHARING: "mps", GKE_CLIENTS: "2"}), 2, "L4").unwrap();
    assert!(shared.contains("gke-max-shared-clients-per-gpu=2 gke-gpu-sharing-strategy=mps"), "{shared}");
    let lower_case = selector(json!({INSTANCE_TYPE: "standard_nc6s_v3"}), 1, "V100");
    assert_eq!(lower_case.unwrap(), "node.kubernetes.io/instance-type=standard_nc6s_v3");
    let sliced = json!({PRODUCT: "Tesla-T4-SHARED", "nvidia.com/gpu.replicas": "4"});
    assert_eq!(selector(sliced, 4, "T4").unwrap(), "nvidia.com/gpu.product=Tesla-T4-SHARED nvidia.com/gpu.replicas=4");
}

#[test]
fn inconclusive_labels_give_no_selector() {
    assert_eq!(selector(json!({INSTANCE_TYPE: "n1-standard-8"}), 1, "unknown"), None);
    assert_eq!(selector(json!({INSTANCE_TYPE: "n1-standard-8"}), 1, "T4"), None, "only its readings name it");
    assert_eq!(selector(json!({INSTANCE_TYPE: "g5.xlarge"}), 4, "A10G"), None, "others of its type may be whole");
}

#[test]
fn only_failing_gpu_conditions_are_reported() {
    let condition = |kind: &str, status: &str| {
        let add = |node: &mut Value| {
            node["status"]["conditions"].as_array_mut().unwrap().push(json!({"type": kind, "status": status}));
        };
        summary::node(&object(&json!({}), 1, add), &[]).unwrap().traits.gpu_condition
    };
    assert_eq!(condition("AcceleratedHardwareReady", "False").unwrap(), "AcceleratedHardwareReady=False");
    assert!(condition("UnhealthyNvidiaDevicePlugin", "True").is_some());
    assert_eq!(
        condition("AcceleratedHardwareReady", "True").or(condition("UnhealthyNvidiaDevicePlugin", "False")),
        None
    );
}
