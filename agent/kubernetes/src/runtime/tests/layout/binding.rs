//! Which groups are gated, and which attempts keep the loose layout.

use super::*;
use crate::kube::labels::PINNED_NODE;
use crate::runtime::layout::pod::affinity::{REQUIRED, node_term};

fn planned(order: &LaunchOrder) -> Manifests {
    let context = LaunchContext { follows_plan: true, ..nodes::on_gke(order) };
    lay_out_order(order, &settings(), &context, None, PodSecurity::Usual).unwrap()
}

/// Returns "gate", the node in a pod's template, or "loose".
fn binding(pod: &Value) -> &str {
    if pod["spec"]["schedulingGates"].is_array() {
        return "gate";
    }
    let Some(node) = pod["metadata"]["annotations"][PINNED_NODE].as_str() else { return "loose" };
    assert_eq!(pod["spec"]["affinity"]["nodeAffinity"], json!({REQUIRED: {"nodeSelectorTerms": [node_term(node)]}}));
    node
}

#[test]
fn only_jobs_on_several_nodes_are_gated() {
    let groups = ["a", "b"].map(|name| json!({"name": name, "count": 2, "cpu": "1", "memory": "1Gi"}));
    let apart = &[("n1", 1), ("n2", 1)][..];
    for (first, expected) in [(apart, "gate"), (&[("n3", 2)][..], "n3")] {
        let made = planned(&order("w", batch(json!(groups), json!({})), &[("a", first), ("b", apart)]));
        let bindings: Vec<_> = made.owners().map(|job| binding(&job.object["spec"]["template"])).collect();
        assert_eq!(bindings, [expected, "n1", "n2"]);
    }
}

/// KubeRay copies the head's template into pods that the gate would not release.
#[test]
fn ray_gates_only_its_workers() {
    let made = planned(&ray());
    let gated: Vec<_> = made.samples.iter().map(|pod| binding(&pod.object) == "gate").collect();
    assert_eq!(gated, [false, true, true]);
    assert_eq!(binding(&made.objects.last().unwrap().object["spec"]["submitterPodTemplate"]), "loose");
}

#[test]
fn other_schedulers_keep_the_loose_layout() {
    let job = |scheduler: &str| -> WorkloadSpec {
        let container = json!({"name": "c", "image": "i", "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}});
        let spec = json!({"template": {"spec": {"schedulerName": scheduler, "containers": [container]}}});
        serde_json::from_value(json!({"manifest": {"apiVersion": "batch/v1", "kind": "Job", "spec": spec}})).unwrap()
    };
    assert!(follows_plan(&job("default-scheduler"), &settings()));
    assert!(!follows_plan(&job("volcano"), &settings()));
    for settings in [
        KubernetesSettings { pin: Pin::Preferred, ..settings() },
        KubernetesSettings { scheduler: Some("volcano".into()), ..settings() },
        KubernetesSettings { pod_labels: vec![("group".into(), "{gang}".into())], ..settings() },
    ] {
        assert!(!follows_plan(&spark().spec, &settings));
    }
}
