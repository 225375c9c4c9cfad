//! The nodes that pods may use, and their protection from autoscalers.

use protocol::kubernetes::{ARCH, EFA, GKE_ACCELERATOR, LabelRequirement, ZONE};

use super::*;
use crate::runtime::layout::pod::affinity::{PREFERRED, REQUIRED};
use crate::runtime::records::launch_context::GroupNodes;

/// Returns the context of a launch on GKE's nodes in one zone.
pub(super) fn on_gke(order: &LaunchOrder) -> LaunchContext {
    let nodes = |placement: &GroupPlacement| {
        let model = placement.sku.as_ref().map(|_| LabelRequirement::equals(GKE_ACCELERATOR, "nvidia-h100-80gb"));
        let selector = model.into_iter().chain([LabelRequirement::equals(ARCH, "amd64")]).collect();
        (
            placement.group.clone(),
            GroupNodes { selectors: vec![selector], zones: vec!["a".into()], ..Default::default() },
        )
    };
    LaunchContext { gang_nodes: order.placement.iter().map(nodes).collect(), ..LaunchContext::default() }
}

fn job(limits: Value, annotations: Value) -> LaunchOrder {
    let pod = json!({"containers": [{"name": "main", "image": "i", "resources": {"limits": limits}}]});
    let manifest = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "j"},
        "spec": {"completions": 2, "parallelism": 2, "template": {"metadata": {"annotations": annotations}, "spec": pod}},
    });
    order("j", json!({"manifest": manifest}), &[("workers", &[("n1", 1), ("n2", 1)])])
}

fn pod(order: &LaunchOrder, context: &LaunchContext) -> Value {
    lay_out_order(order, &settings(), context, None, PodSecurity::Usual).unwrap().samples.remove(0).object
}

#[test]
fn only_efa_makes_the_zone_a_requirement() {
    let zone = json!({"key": ZONE, "operator": "In", "values": ["a"]});
    let requires_zone = |limits: Value| {
        let order = job(limits, json!({}));
        let affinity = pod(&order, &on_gke(&order))["spec"]["affinity"]["nodeAffinity"].take();
        assert_eq!(affinity[PREFERRED][2]["preference"]["matchExpressions"], json!([zone]));
        affinity[REQUIRED]["nodeSelectorTerms"][0]["matchExpressions"].as_array().unwrap().contains(&zone)
    };
    assert!(requires_zone(json!({"nvidia.com/gpu": 8, EFA: 4})));
    assert!(!requires_zone(json!({"nvidia.com/gpu": 8})));
}

#[test]
fn nodes_without_known_labels_are_selected_by_name() {
    let pod = pod(&job(json!({"nvidia.com/gpu": 8}), json!({})), &LaunchContext::default());
    let terms = pod["spec"]["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"].as_array().unwrap();
    assert!(terms.iter().map(|term| &term["matchFields"][0]["values"][0]).eq(["n1", "n2"]));
}

#[test]
fn a_template_may_allow_its_own_disruption() {
    let order = job(json!({"cpu": 1}), json!({"karpenter.sh/do-not-disrupt": "false"}));
    let annotations = pod(&order, &on_gke(&order))["metadata"]["annotations"].take();
    assert_eq!(annotations["karpenter.sh/do-not-disrupt"], "false");
    assert_eq!(annotations["cluster-autoscaler.kubernetes.io/safe-to-evict"], "false");
}

#[test]
fn the_zone_does_not_compete_with_planned_nodes() {
    let order = job(json!({"nvidia.com/gpu": 8}), json!({}));
    let terms = pod(&order, &on_gke(&order))["spec"]["affinity"]["nodeAffinity"][PREFERRED].take();
    assert_eq!(
        terms.as_array().unwrap().iter().map(|term| term["weight"].clone()).collect::<Value>(),
        json!([100, 100, 1])
    );
}

#[test]
fn cpu_job_tolerates_gpu_taint_only_where_planned() {
    let tolerates = |limits: Value, lacks_gpu_taint: bool| {
        let order = job(limits, json!({}));
        let mut context = on_gke(&order);
        context.gang_nodes.values_mut().for_each(|nodes| nodes.lacks_gpu_taint = lacks_gpu_taint);
        pod(&order, &context)["spec"]["tolerations"].to_string().contains("nvidia.com/gpu")
    };
    assert!(!tolerates(json!({"cpu": 1}), true));
    assert!(tolerates(json!({"cpu": 1}), false));
    assert!(tolerates(json!({"nvidia.com/gpu": 1}), true));
}
