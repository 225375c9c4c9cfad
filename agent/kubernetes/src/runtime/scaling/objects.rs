//! Lays out the pods that stand for a node.

use std::time::Duration;

use protocol::autoscaling::{Autoscaling, FailedOrder, GroupDemand, KARPENTER_SPOT, NodeGroup, ScaleOrder};
use protocol::ids::{NodeName, UnixMs};
use protocol::kubernetes::{ARCH, GPU, HOSTNAME, Toleration, is_extended};
use serde_json::{Map, Value, json};

use crate::kube::federation::FEDERATION;
use crate::kube::labels::{ATTEMPT, CLUSTER, MANAGED_BY, MANAGER};
use crate::runtime::layout::names::hash;
use crate::runtime::layout::pod::affinity::{REQUIRED, keep_node, toleration};
use crate::runtime::settings::{KubernetesSettings, ProvisioningClass};

/// The label of all these objects. Its value is [`PLACEHOLDER`] or [`KEEPER`].
pub(super) const PURPOSE: &str = "tidewater.dev/scale-up";
/// The purpose of an object that asks for a node.
pub(super) const PLACEHOLDER: &str = "placeholder";
/// The purpose of a pod that keeps a node until an attempt's own pods are there. It requests nothing.
pub(super) const KEEPER: &str = "keeper";
/// How long a pod outlasts its order's timeout if no agent deletes it, in seconds.
const ORPHAN_SECONDS: u64 = 3_600;

/// The part of an order for one node group.
pub(crate) struct Demand<'a> {
    /// The stem of its objects' names.
    pub name: String,
    order: &'a ScaleOrder,
    demand: &'a GroupDemand,
    group: &'a NodeGroup,
}

impl<'a> Demand<'a> {
    /// Returns the demands of all orders. The leader closes those of groups that have left the fleet file.
    pub(crate) fn all(orders: &'a [ScaleOrder], autoscaling: &'a Autoscaling) -> Vec<Self> {
        let parts = orders.iter().flat_map(|order| order.demands.iter().map(move |demand| (order, demand)));
        let known = |(order, demand): (&'a ScaleOrder, &'a GroupDemand)| {
            let group = autoscaling.group(&demand.group)?;
            // Objects are replaced once a wrong declaration has been corrected.
            let declaration = hash(&json!([group.selector, group.taints, group.resources, group.is_spot]).to_string());
            Some(Self { name: format!("{}-{}-{declaration}", group.name, order.workload), order, demand, group })
        };
        parts.filter_map(known).collect()
    }

    pub(crate) fn nodes(&self) -> u32 {
        self.demand.nodes
    }

    pub(crate) fn timeout(&self) -> Duration {
        Duration::from_millis(self.group.timeout.0)
    }

    /// Returns the class of ProvisioningRequests that the fleet file names for the group.
    pub(crate) fn class<'s>(&self, settings: &'s KubernetesSettings) -> Option<&'s ProvisioningClass> {
        settings.provisioning_classes.get(&self.group.name)
    }

    /// Returns a name that changes with the order, for objects that can't be changed.
    pub(crate) fn exact_name(&self) -> String {
        format!("{}-{}-{}", self.name, self.demand.nodes, self.order.deadline.0)
    }

    /// Returns when the leader made the order. Its deadline follows from the longest timeout of its groups.
    pub(crate) fn ordered_at(&self, autoscaling: &Autoscaling) -> UnixMs {
        let groups = self.order.demands.iter().filter_map(|demand| autoscaling.group(&demand.group));
        UnixMs(self.order.deadline.0.saturating_sub(groups.map(|group| group.timeout.0).max().unwrap_or(0)))
    }

    pub(crate) fn failure(&self, reason: &str) -> FailedOrder {
        let ScaleOrder { workload, deadline, .. } = *self.order;
        FailedOrder { workload, deadline, group: self.group.name.clone(), reason: reason.chars().take(500).collect() }
    }

    /// Returns the template of a pod that needs a node of the group to itself.
    pub(crate) fn template(&self, settings: &KubernetesSettings) -> Value {
        let group = self.group;
        let each = self.demand.each;
        let mut devices: Map<String, Value> = Map::new();
        let extended = group.resources.iter().filter(|(name, _)| is_extended(name));
        devices.extend(extended.map(|(name, units)| (name.clone(), json!(units.to_string()))));
        if let Some(sku) = &group.sku {
            devices.insert(sku.resource().unwrap_or(GPU).to_owned(), json!(each.gpus().to_string()));
        }
        let declared =
            group.taints.iter().map(|taint| Toleration { key: Some(taint.key.clone()), ..Toleration::default() });
        let implied = devices.keys().map(String::as_str).chain([GPU, ARCH]).map(Toleration::of_resource);
        let tolerations: Vec<Value> =
            declared.chain(implied).chain(settings.tolerations.clone()).map(toleration).collect();
        let mut requests = devices.clone();
        requests.insert("cpu".into(), json!(format!("{}m", each.cpu_milli)));
        requests.insert("memory".into(), json!(format!("{}Mi", each.memory_mib)));
        let apart_from = |label| {
            let selector = json!({"matchExpressions": [{"key": label, "operator": "Exists"}]});
            json!({"topologyKey": HOSTNAME, "labelSelector": selector, "namespaceSelector": {}})
        };
        let mut template = idle_pod(settings, PLACEHOLDER, group.timeout.0 / 1000);
        let spec = &mut template["spec"];
        spec["containers"][0]["resources"] = json!({"requests": requests, "limits": devices});
        spec["nodeSelector"] = json!(group.selector);
        spec["tolerations"] = json!(tolerations);
        spec["affinity"] = json!({"podAntiAffinity": {REQUIRED: [apart_from(PURPOSE), apart_from(ATTEMPT)]}});
        if !group.is_spot {
            // Karpenter prefers spot nodes wherever a NodePool allows both.
            let on_demand = json!({"key": KARPENTER_SPOT.0, "operator": "NotIn", "values": [KARPENTER_SPOT.1]});
            spec["affinity"]["nodeAffinity"] =
                json!({REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": [on_demand]}]}});
        }
        template
    }
}

/// Returns the template of a keeper.
pub(super) fn keeper(settings: &KubernetesSettings, node: &NodeName) -> Value {
    let mut template = idle_pod(settings, KEEPER, settings.pull_patience.as_secs());
    template["spec"]["nodeName"] = json!(node);
    template["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    template
}

fn idle_pod(settings: &KubernetesSettings, purpose: &str, seconds: u64) -> Value {
    let confined = json!({
        "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "runAsNonRoot": true, "runAsUser": 65535,
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    let mut template = json!({
        "metadata": {"labels": labels(settings, purpose)},
        "spec": {
            "containers": [{"name": "pause", "image": settings.placeholder_image, "securityContext": confined}],
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": 0,
            "activeDeadlineSeconds": seconds + ORPHAN_SECONDS,
        },
    });
    keep_node(&mut template);
    template
}

pub(crate) fn labels(settings: &KubernetesSettings, purpose: &str) -> Value {
    json!({MANAGED_BY: MANAGER, CLUSTER: settings.cluster, FEDERATION: settings.federation.as_str(), PURPOSE: purpose})
}

/// Returns a selector for this agent's objects.
pub(crate) fn selector(settings: &KubernetesSettings) -> String {
    format!("{CLUSTER}={},{FEDERATION}={},{PURPOSE}", settings.cluster, settings.federation.as_str())
}
