//! Checks that GPUs are offered to Kubernetes, have a known model, and are measured by the node role.

use std::collections::BTreeSet;

use protocol::kubernetes::PRODUCT;
use protocol::sku::{ModelRule, Sku};

use super::cluster::{Cluster, Installation};
use super::objects::{Node, ResourceSlice, condition};
use crate::agent_status::AgentStatus;
use crate::commands::doctor::findings;
use crate::commands::doctor::report::{Check, Report};

pub async fn check(
    cluster: &Cluster,
    installed: &Installation,
    nodes: &[Node],
    apis: &[String],
    agents: &[AgentStatus],
) -> Report {
    let mut report = Report::default();
    let ready = nodes.iter().filter(|node| condition(&node.status.conditions, "Ready", "True").is_some());
    let (with_gpus, mut without): (Vec<_>, Vec<_>) = ready.partition(|node| offers_gpus(node));
    // It only matters whether a rule of the fleet file matches, not which model it names.
    let own_rules = agents.iter().flat_map(|agent| agent.gpu_model_labels.iter().cloned());
    let own_rules: Vec<_> = own_rules.map(|labels| ModelRule { labels, model: Sku::unknown(), gpus: None }).collect();
    let is_named = |node: &Node| {
        let labels = &node.metadata.labels;
        let rule = ModelRule::find(&own_rules, labels);
        labels.contains_key(PRODUCT) || rule.is_some_and(|rule| own_rules.contains(rule) || !rule.model.is_unknown())
    };
    let knows_rules = !installed.has("agent") || !agents.is_empty();
    let with_role: BTreeSet<_> = installed.pods_of("node").map(|pod| &pod.spec.node_name).collect();
    for node in with_gpus.into_iter().filter(|node| !with_role.contains(&node.metadata.name)) {
        let subject = cluster.subject_of("node", &node.metadata);
        match (is_named(node), knows_rules) {
            (true, _) => {}
            (false, true) => report.add(&subject, findings::unknown_model()),
            (false, false) => report.skip(&subject, "GPU models", "no agent has told the rules of its fleet file"),
        }
        if installed.has("node") {
            let remedy = "Label the node with nvidia.com/gpu.present=true, and check the DaemonSet's tolerations";
            report.add(&subject, Check::NodeRole.warning("the node has GPUs, but no pod of the node role", remedy));
        } else if installed.has("agent") {
            report.add(&cluster.subject, findings::no_node_role());
        }
    }
    check_connections(cluster, installed, agents, &mut report);
    without.retain(|node| {
        is_named(node) || node.metadata.labels.get("nvidia.com/gpu.present").is_some_and(|it| it == "true")
    });
    check_unoffered(cluster, &without, apis, &mut report).await;
    report
}

fn offers_gpus(node: &Node) -> bool {
    let is_gpu = |resource: &str| resource.starts_with("nvidia.com/gpu") || resource.starts_with("nvidia.com/mig-");
    node.status.capacity.iter().any(|(resource, amount)| is_gpu(resource) && amount != "0")
}

fn check_connections(cluster: &Cluster, installed: &Installation, agents: &[AgentStatus], report: &mut Report) {
    let running = installed.pods_of("node").filter(|pod| pod.is_ready()).count();
    let connected: usize = agents.iter().map(|agent| agent.nodes_connected).sum();
    if agents.iter().any(|agent| agent.active) && connected < running {
        let finding = Check::NodeRole.warning(
            format!("{connected} of {running} pods of the node role are connected to the agent"),
            "Their logs name the cause. They need the federation's CA, and UDP to the Service `agent`",
        );
        report.add(&cluster.subject, finding);
    }
}

/// Checks nodes that have the labels of GPUs, but none in their capacity. That is right if a DRA driver offers them.
async fn check_unoffered(cluster: &Cluster, nodes: &[&Node], apis: &[String], report: &mut Report) {
    let slices = match apis.iter().find(|api| api.starts_with("resource.k8s.io/")).filter(|_| !nodes.is_empty()) {
        Some(api) => cluster.list::<ResourceSlice>(&format!("/apis/{api}/resourceslices")).await,
        None => Ok(Vec::new()),
    };
    let Some(slices) = report.input(&cluster.subject, "device plugins", slices) else { return };
    let of_gpus = slices.iter().filter(|slice| slice.spec.driver == "gpu.nvidia.com");
    let with_slices: BTreeSet<_> = of_gpus.map(|slice| &slice.spec.node_name).collect();
    for node in nodes.iter().filter(|node| !with_slices.contains(&node.metadata.name)) {
        let finding = Check::Gpus.warning(
            "the node has the labels of a GPU node, but offers no GPUs",
            "Install NVIDIA's driver and device plugin, or check their pods on the node",
        );
        report.add(&cluster.subject_of("node", &node.metadata), finding);
    }
}
