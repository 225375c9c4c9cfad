//! Recognises managed Kubernetes services by their nodes.

use clap::ValueEnum;
use serde_json::{Value, json};

use super::target::Target;
use super::{Json, helm, values};
use crate::render::Out;

/// The label that the GPU operator changes to stop the users of a node's driver.
const DRIVER_CLIENT: &str = "nvidia.com/gpu.deploy.client";

/// A service for which the chart has a values file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Cloud {
    Eks,
    EksAuto,
    Gke,
    Aks,
    Openshift,
    None,
}

impl Cloud {
    /// Returns its values, and says so. The cluster IP of any Service tells the address family.
    pub fn values(self, cluster_ip: &str, out: &Out) -> anyhow::Result<Value> {
        if self == Self::None {
            return Ok(Value::Null);
        }
        out.note(&format!("Using the settings for {} (see --cloud)", name(&self)));
        let mut preset = helm::chart_values(&format!("values-{}.yaml", name(&self)))?;
        if cluster_ip.contains(':') && matches!(self, Self::Eks | Self::EksAuto) {
            values::merge(&mut preset, &helm::chart_values("values-eks-ipv6.yaml")?);
        }
        Ok(preset)
    }
}

/// How the pods of the node role get NVIDIA's library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum NodeRole {
    Default,
    RuntimeClass,
    Nri,
    Bottlerocket,
    Gke,
    Off,
}

impl NodeRole {
    /// Returns the values below `node`.
    pub fn values(self) -> Value {
        if self == Self::Off { json!({"enabled": false}) } else { json!({"enabled": true, "flavor": name(&self)}) }
    }
}

/// Returns an option's value as it is typed.
pub fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Returns the values for the given or detected cloud.
pub async fn preset(target: &Target, given: Option<Cloud>, out: &Out) -> anyhow::Result<Value> {
    let Some(cloud) = given.or(detect(&sample_nodes(target).await?)) else {
        refuse!(
            "{} has no nodes yet, so its cloud can't be detected: add --cloud with eks-auto, eks, gke, aks, openshift \
             or none",
            target.site
        );
    };
    let service: Option<Value> = target.cluster.namespace("default").get("service", "kubernetes").await?;
    cloud.values(service.unwrap_or_default().text("spec.clusterIP"), out)
}

/// Returns the namespace label with which a rolling update waits for AWS's load balancers, if these values use them.
pub fn readiness_gate_label(values: &Value) -> Option<&'static str> {
    let outside = values.at("coordinator.outside");
    let target = &outside["annotations"]["service.beta.kubernetes.io/aws-load-balancer-nlb-target-type"];
    (outside["enabled"] == true && target == "ip").then(|| match outside.text("loadBalancerClass") {
        "eks.amazonaws.com/nlb" => "eks.amazonaws.com/pod-readiness-gate-inject=enabled",
        _ => "elbv2.k8s.aws/pod-readiness-gate-inject=enabled",
    })
}

/// Returns some nodes. All of a large cluster would take minutes.
async fn sample_nodes(target: &Target) -> anyhow::Result<Vec<Value>> {
    let list: Value = serde_json::from_str(&target.cluster.raw("/api/v1/nodes?limit=100").await?)?;
    Ok(list.items("items").to_vec())
}

/// Returns the service that runs these nodes. EKS Auto Mode and GKE Autopilot may have none until a pod needs one.
fn detect(nodes: &[Value]) -> Option<Cloud> {
    let labels = || nodes.iter().map(|node| node.at("metadata.labels"));
    let has_label = |key: &str| labels().any(|labels| labels.get(key).is_some());
    let runs_on = |provider: &str| nodes.iter().any(|node| node.text("spec.providerID").starts_with(provider));
    let cloud = if has_label("node.openshift.io/os_id") {
        Cloud::Openshift
    } else if labels().any(|labels| labels["eks.amazonaws.com/compute-type"] == "auto") {
        Cloud::EksAuto
    } else if runs_on("aws://") {
        Cloud::Eks
    // Other clusters on Google's machines lack GKE's driver folder.
    } else if runs_on("gce://") && has_label("cloud.google.com/gke-nodepool") {
        Cloud::Gke
    } else if runs_on("azure://") {
        Cloud::Aks
    } else {
        Cloud::None
    };
    (!nodes.is_empty()).then_some(cloud)
}

/// Only its nodes tell Autopilot from GKE Standard, which has the same APIs but is rarely empty.
fn is_autopilot(version: &str, nodes: &[Value]) -> bool {
    nodes.iter().any(|node| node.name().starts_with("gk3-")) || nodes.is_empty() && version.contains("-gke")
}

/// Chooses the node role of a new member. `flavor` is the one that its values ask for, if any.
pub async fn node_role(target: &Target, flavor: &str) -> anyhow::Result<NodeRole> {
    let nodes = sample_nodes(target).await?;
    Ok(if is_autopilot(&target.version, &nodes) || helm::major_minor(&target.version) < Some((1, 32)) {
        NodeRole::Off
    } else if let Ok(role) = NodeRole::from_str(flavor, false) {
        role
    } else if nodes.iter().any(|node| node.text("status.nodeInfo.osImage").starts_with("Bottlerocket")) {
        NodeRole::Bottlerocket
    } else if target.cluster.get::<Value>("runtimeclass", "nvidia").await?.is_some() {
        NodeRole::RuntimeClass
    } else if has_nri_plugin(target).await {
        NodeRole::Nri
    } else {
        NodeRole::Default
    })
}

/// Returns true if the GPU operator is in NRI mode, which has no RuntimeClass. Other clusters lack its kind.
async fn has_nri_plugin(target: &Target) -> bool {
    let policies: Vec<Value> = target.cluster.list("clusterpolicies.nvidia.com", &[]).await.unwrap_or_default();
    policies.iter().any(|policy| policy.at("spec.cdi.nriPluginEnabled") == true)
}

/// Returns the node selector by which the GPU operator knows the pods to wait for before it changes a driver.
pub async fn driver_client_selector(target: &Target) -> anyhow::Result<Option<Value>> {
    Ok(all_have_client_label(&sample_nodes(target).await?).then(|| json!({DRIVER_CLIENT: "true"})))
}

/// The selector would keep the node role off GPU nodes without the label.
fn all_have_client_label(nodes: &[Value]) -> bool {
    let has_label = |node: &Value| node.at("metadata.labels").get(DRIVER_CLIENT).is_some();
    let has_gpus = |node: &&Value| node.at("status.capacity").get("nvidia.com/gpu").is_some();
    nodes.iter().any(has_label) && nodes.iter().filter(has_gpus).all(has_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_clusters_get_no_wrong_settings() {
        assert_eq!(detect(&[]), None);
        assert!(is_autopilot("v1.33.5-gke.1", &[]));
        assert!(!is_autopilot("v1.33.5-gke.1", &[json!({"metadata": {"name": "gke-a"}})]));
        assert!(!is_autopilot("v1.33.5-eks-1", &[]));
        assert!(Cloud::EksAuto.values("fd00::1", &Out::plain()).unwrap().to_string().contains("dualstack"));
    }

    #[test]
    fn updates_wait_for_the_load_balancers_of_aws() {
        let label = |cloud: Cloud| {
            let mut preset = cloud.values("10.0.0.1", &Out::plain()).unwrap();
            values::set(&mut preset, "coordinator.outside.enabled", true);
            readiness_gate_label(&preset)?.split('/').next()
        };
        let labels = [Cloud::Eks, Cloud::EksAuto, Cloud::Gke].map(label);
        assert_eq!(labels, [Some("elbv2.k8s.aws"), Some("eks.amazonaws.com"), None]);
    }

    #[test]
    fn client_label_is_selected_if_all_nodes_have_it() {
        let node = |labels| json!({"metadata": {"labels": labels}, "status": {"capacity": {"nvidia.com/gpu": "8"}}});
        let managed = node(json!({DRIVER_CLIENT: "true"}));
        assert!(all_have_client_label(&[managed.clone(), json!({})]));
        assert!(!all_have_client_label(&[managed, node(json!({}))]));
        assert!(!all_have_client_label(&[]));
    }

    #[test]
    fn nodes_select_a_preset() {
        for (provider, labels, cloud) in [
            ("aws:///eu-west-1a/i-1", json!({}), Cloud::Eks),
            ("aws:///eu-west-1a/i-1", json!({"eks.amazonaws.com/compute-type": "auto"}), Cloud::EksAuto),
            ("aws:///eu-west-1a/i-1", json!({"node.openshift.io/os_id": "rhcos"}), Cloud::Openshift),
            ("gce://p/z/n", json!({"cloud.google.com/gke-nodepool": "a"}), Cloud::Gke),
            ("gce://p/z/n", json!({}), Cloud::None),
            ("azure:///subscriptions/s", json!({}), Cloud::Aks),
            ("k3s://n", json!({}), Cloud::None),
        ] {
            assert_eq!(
                detect(&[json!({"metadata": {"labels": labels}, "spec": {"providerID": provider}})]),
                Some(cloud)
            );
            assert_eq!(cloud.values("10.0.0.1", &Out::plain()).unwrap().is_null(), cloud == Cloud::None);
        }
    }
}
