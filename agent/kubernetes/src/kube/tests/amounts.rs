//! Summaries of nodes and pods.

use agent_cluster::ClusterNode;
use protocol::sku::Sku;
use serde_json::{Value, json};

use crate::kube::amounts::Takes;
use crate::kube::node_error::NodeError;
use crate::kube::objects::{NodeObject, PodObject};
use crate::kube::summary::{self, PodSummary};

fn node(changes: Value) -> Result<ClusterNode, NodeError> {
    let mut node = json!({
        "metadata": {"name": "gpu-0", "labels": {"nvidia.com/gpu.product": "NVIDIA-H100-80GB-HBM3", "x": "y"}},
        "spec": {},
        "status": {
            "allocatable": {"cpu": "191900m", "memory": "2113537068Ki", "nvidia.com/gpu": "8", "pods": "110"},
            "conditions": [{"type": "MemoryPressure", "status": "False"}, {"type": "Ready", "status": "True"}],
        },
    });
    merge(&mut node, changes);
    summary::node(&serde_json::from_value::<NodeObject>(node).unwrap(), &[])
}

fn merge(into: &mut Value, changes: Value) {
    match (into, changes) {
        (Value::Object(into), Value::Object(changes)) => {
            changes.into_iter().for_each(|(key, value)| merge(into.entry(key).or_insert(Value::Null), value));
        }
        (into, changes) => *into = changes,
    }
}

#[test]
fn node_summary_reads_allocatable_and_gpu_model() {
    let found = node(json!({})).unwrap();
    assert_eq!(found.name.as_str(), "gpu-0");
    assert_eq!(found.sku, Some(Sku::parse("H100").unwrap()));
    assert_eq!((found.offer.devices(), found.cpu_milli, found.memory_mib), (8, 191_900, 2_064_001));
    assert_eq!(found.closed, None);
    let plain =
        node(json!({"metadata": {"labels": null}, "status": {"allocatable": {"nvidia.com/gpu": null}}})).unwrap();
    assert_eq!((plain.sku, plain.offer.devices()), (None, 0));
    let new = node(json!({"metadata": {"labels": {"nvidia.com/gpu.product": "NVIDIA-X9"}}})).unwrap();
    assert_eq!(new.sku.unwrap().as_str(), "NVIDIA-X9", "what is not known is shown under its own name");
    let silent = node(json!({"status": null})).unwrap();
    assert_eq!((silent.offer.devices(), silent.cpu_milli), (0, 0));
    assert_eq!(silent.closed.unwrap(), "its kubelet has not reported that it is ready");
}

#[test]
fn unschedulable_node_reports_reason() {
    let closed = |changes| node(changes).unwrap().closed;
    assert_eq!(closed(json!({"spec": {"unschedulable": true}})).unwrap(), "it is cordoned (spec.unschedulable)");
    let unknown = json!([{"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"}]);
    let error = closed(json!({"status": {"conditions": unknown}})).unwrap();
    assert_eq!(error, "it is not ready (Ready is Unknown: NodeStatusUnknown)");
    let taints = |taints: Value| closed(json!({"spec": {"taints": taints}}));
    assert!(taints(json!([{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute"}])).is_some());
    assert_eq!(taints(json!([{"key": "team", "effect": "PreferNoSchedule"}])), None);
    assert_eq!(taints(json!([{"key": "nvidia.com/gpu", "value": "present", "effect": "NoSchedule"}])), None);
}

#[test]
fn cordon_and_fault_are_reported_separately() {
    let spec =
        json!({"unschedulable": true, "taints": [{"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}]});
    for ready in ["True", "False"] {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}]});
        let traits = node(json!({"spec": spec, "status": status})).unwrap().traits;
        assert_eq!((traits.is_unschedulable, traits.fault.is_some()), (true, ready == "False"));
    }
}

#[test]
fn invalid_quantity_error_names_node_and_field() {
    let error = node(json!({"status": {"allocatable": {"memory": "lots"}}})).unwrap_err().to_string();
    assert_eq!(
        error,
        "node gpu-0: status.allocatable.memory: \"lots\" is not a quantity: write a number such as 4, 500m or 16Gi"
    );
    let error = node(json!({"status": {"allocatable": {"cpu": "-3"}}})).unwrap_err().to_string();
    assert_eq!(error, "node gpu-0: status.allocatable.cpu: \"-3\" is negative");
    let error = node(json!({"status": {"allocatable": {"nvidia.com/gpu": "5000"}}})).unwrap_err().to_string();
    assert_eq!(error, "node gpu-0: status.allocatable.nvidia.com/gpu: 5000 GPUs; a node has at most 1024");
    assert!(node(json!({"status": {"allocatable": {"cpu": ["4"]}}})).is_err());
    assert!(node(json!({"metadata": {"name": "a".repeat(253)}})).is_ok());
    assert!(node(json!({"metadata": {"name": "a".repeat(254)}})).unwrap_err().to_string().contains("too long"));
}

fn pod(spec: Value, status: Value) -> Option<PodSummary> {
    let mut whole = json!({
        "metadata": {"name": "p", "namespace": "ns", "uid": "u", "labels": {"app": "x"}},
        "spec": {"nodeName": "gpu-0"},
        "status": {"phase": "Running"},
    });
    merge(&mut whole, json!({"spec": spec, "status": status}));
    summary::pod(&serde_json::from_value::<PodObject>(whole).unwrap())
}

fn container(name: &str, cpu: &str, memory: &str, gpus: u32) -> Value {
    json!({"name": name, "resources": {"requests": {"cpu": cpu, "memory": memory, "nvidia.com/gpu": gpus.to_string()}}})
}

fn sidecar(name: &str, cpu: &str) -> Value {
    let mut container = container(name, cpu, "0", 0);
    container["restartPolicy"] = "Always".into();
    container
}

fn takes(spec: Value) -> (u64, u64, u64) {
    taken(pod(spec, json!({})).unwrap().takes.unwrap())
}

fn taken(takes: Takes) -> (u64, u64, u64) {
    let r = takes.of("nvidia.com/gpu");
    (r.cpu_milli, r.memory_mib, r.gpu_milli)
}

#[test]
fn pod_requests_match_scheduler_accounting() {
    let two = json!([container("a", "1", "1Gi", 1), container("b", "500m", "1", 2)]);
    assert_eq!(takes(json!({"containers": two})), (1_500, 1_025, 3_000));
    // Init containers run one after another, before the others.
    let init = json!([container("i", "4", "10Mi", 0), container("j", "3", "2Gi", 1)]);
    assert_eq!(takes(json!({"containers": two, "initContainers": init})), (4_000, 2_048, 3_000));
    // Sidecars run together with everything that starts after them.
    let init = json!([sidecar("s", "1"), container("i", "2", "0", 0), sidecar("t", "1")]);
    assert_eq!(takes(json!({"containers": two, "initContainers": init})), (3_500, 1_025, 3_000));
    let init = json!([sidecar("s", "1"), container("i", "8", "0", 0), sidecar("t", "1")]);
    assert_eq!(takes(json!({"containers": two, "initContainers": init})), (9_000, 1_025, 3_000));
    let overhead = json!({"cpu": "250m", "memory": "120Mi"});
    assert_eq!(takes(json!({"containers": two, "overhead": overhead})), (1_750, 1_145, 3_000));
    // The pod's own requests don't mention memory, so that of its containers counts.
    let whole = json!({"requests": {"cpu": "6"}});
    assert_eq!(takes(json!({"containers": two, "resources": whole, "overhead": overhead})), (6_250, 1_145, 3_000));
    assert_eq!(takes(json!({"containers": [{"name": "none"}]})), (0, 0, 0));
    // A container that is being made smaller still has its old amounts.
    let status = json!({"containerStatuses": [
        {"name": "a", "resources": {"requests": {"cpu": "2"}}, "allocatedResources": {"memory": "3Gi"}},
    ]});
    let resized = pod(json!({"containers": [container("a", "1", "1Gi", 0)]}), status).unwrap();
    assert_eq!(taken(resized.takes.unwrap()), (2_000, 3_072, 0));
}

#[test]
fn only_bound_unfinished_pods_count() {
    let spec = || json!({"containers": [container("a", "1", "1Gi", 1)]});
    assert!(pod(spec(), json!({"phase": "Pending"})).is_some());
    assert!(pod(spec(), json!({"phase": "Unknown"})).is_some());
    assert!(pod(spec(), json!({"phase": "Succeeded"})).is_none());
    assert!(pod(spec(), json!({"phase": "Failed"})).is_none());
    assert!(pod(json!({"nodeName": null}), json!({"phase": "Pending"})).is_none());
    assert!(pod(json!({"nodeName": ""}), json!({})).is_none());
}

#[test]
fn pod_summary_reads_attempt_and_reports_errors() {
    let attempt = "01890a5d-ac96-774b-bcce-b302099a8057-3";
    let mut object = json!({"metadata": {"labels": {"tidewater.dev/attempt": attempt}}, "spec": {"nodeName": "n"}});
    let read = |object: &Value| summary::pod(&serde_json::from_value::<PodObject>(object.clone()).unwrap()).unwrap();
    assert_eq!(read(&object).attempt.unwrap().to_string(), attempt);
    object["metadata"]["labels"]["tidewater.dev/attempt"] = "mine".into();
    assert_eq!(read(&object).attempt, None);
    let bad = pod(json!({"containers": [container("a", "1", "much", 0)]}), json!({})).unwrap();
    assert_eq!(
        &*bad.takes.unwrap_err().to_string(),
        "pod ns/p: spec.containers[a].resources.requests.memory: \"much\" is not a quantity: write a number such as 4, 500m \
         or 16Gi"
    );
}

#[test]
fn only_gpu_and_attempt_pods_keep_names() {
    let named = |gpus, labels: Value| {
        let whole = json!({
            "metadata": {"name": "p", "namespace": "ns", "uid": "u", "labels": labels},
            "spec": {"nodeName": "gpu-0", "containers": [container("a", "1", "1Gi", gpus)]},
        });
        let pod_summary = summary::pod(&serde_json::from_value::<PodObject>(whole).unwrap()).unwrap();
        let gpus = pod_summary.takes.unwrap().units("nvidia.com/gpu");
        (pod_summary.name.map(|name| format!("{}/{}", name.namespace, name.name)), gpus, pod_summary.attempt.is_some())
    };
    let attempt = json!({"tidewater.dev/attempt": "00000000-0000-0000-0000-000000000007-1"});
    assert_eq!(named(0, json!({})), (None, 0, false), "most pods have nothing to do with GPUs");
    assert_eq!(named(2, json!({})), (Some("ns/p".into()), 2, false));
    // A pod with a share of a GPU requests no GPU.
    assert_eq!(named(0, attempt), (Some("ns/p".into()), 0, true));
}

#[test]
fn infeasible_pod_resize_is_not_counted() {
    let cpu = |reason: &str| {
        let spec = json!({"containers": [{"name": "a", "resources": {"requests": {"cpu": "1000"}}}]});
        let status = json!({
            "conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}],
            "containerStatuses": [{"name": "a", "resources": {"requests": {"cpu": "2"}}}],
        });
        pod(spec, status).unwrap().takes.unwrap().cpu_milli
    };
    assert_eq!((cpu("Infeasible"), cpu("Deferred")), (2_000, 1_000_000));
}

#[test]
fn node_summary_includes_scheduling_constraints() {
    let taints = json!([
        {"key": "team", "value": "a", "effect": "NoSchedule"},
        {"key": "soft", "effect": "PreferNoSchedule"},
        {"key": "nvidia.com/gpu", "effect": "NoSchedule"},
    ]);
    let found = node(json!({"spec": {"taints": taints}, "status": {"allocatable": {"rdma/ib": "1k"}}})).unwrap();
    assert_eq!((found.closed, found.max_pods), (None, 110));
    assert_eq!(found.traits.taints.iter().map(ToString::to_string).collect::<Vec<_>>(), ["team=a:NoSchedule"]);
    assert!(found.traits.gpu_taints.iter().map(ToString::to_string).eq(["nvidia.com/gpu:NoSchedule"]));
    assert!(found.traits.labels.keys().eq(["nvidia.com/gpu.product"]));
    assert_eq!(found.traits.resources, [("rdma/ib".to_owned(), 1000)].into());
    let cordoned = node(json!({"spec": {"taints": taints, "unschedulable": true}})).unwrap();
    assert_eq!(cordoned.traits.taints, []);
    assert_eq!(cordoned.traits.gpu_taints, found.traits.gpu_taints);
}

#[test]
fn other_accelerators_use_resource_name_as_model() {
    let found = node(json!({"status": {"allocatable": {"nvidia.com/gpu": "0", "google.com/tpu": "4"}}})).unwrap();
    assert_eq!((found.sku.unwrap().as_str(), found.offer.devices()), ("google.com/tpu", 4));
}
