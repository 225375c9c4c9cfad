//! Lays out resource claims (`resource.k8s.io/v1`): a template for each group, from which
//! Kubernetes creates a claim for each pod.
//!
//! Claims have the attempt's labels, which show who holds a device and whether any claim is left at
//! the end. The claim's selector checks the model of each device, so nodes need no labels for it.

use protocol::control::GroupPlacement;
use serde_json::{Value, json};

use crate::kube::DRIVER;
use crate::runtime::layout::input::Layout;
use crate::runtime::layout::names::name;
use crate::runtime::objects::fields::list;
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::records::launch_context::{GroupClaim, GroupDevices};

/// The name of the claim in its pod, and of the only request in the claim.
const CLAIM: &str = "gpus";
/// Its name in a pod that has claims of its author, who can't choose this one.
const RESERVED_CLAIM: &str = "tidewater-gpus";

impl Layout<'_> {
    /// Returns the devices of a group, if claims allocate them.
    pub(crate) fn claim(&self, placement: &GroupPlacement) -> Option<(&GroupDevices, &GroupClaim)> {
        let devices = self.launch.gang_devices.get(&placement.group)?;
        Some((devices, devices.claim.as_ref()?))
    }

    fn claim_name(&self) -> &'static str {
        if self.order.spec.features().resource_claims { RESERVED_CLAIM } else { CLAIM }
    }

    fn template_name(&self, placement: &GroupPlacement) -> String {
        name(self.order, &format!("{CLAIM}-{}", placement.group), 63)
    }

    /// Returns the claim templates of all groups.
    pub(crate) fn claim_templates(&self) -> impl Iterator<Item = Manifest> {
        self.order.placement.iter().filter_map(|placement| {
            let (devices, claim) = self.claim(placement)?;
            let name = self.template_name(placement);
            let labels = self.labels_of(placement.group.as_str());
            let request = json!({
                "name": CLAIM,
                "exactly": {
                    "deviceClassName": devices.resource,
                    "allocationMode": "ExactCount",
                    "count": placement.each.gpu_milli / 1000,
                    "selectors": [{"cel": {"expression": selector(claim)}}],
                },
            });
            let object = json!({
                "apiVersion": "resource.k8s.io/v1",
                "kind": "ResourceClaimTemplate",
                "metadata": self.metadata(&name, labels.clone()),
                "spec": {"metadata": {"labels": labels}, "spec": {"devices": {"requests": [request]}}},
            });
            Some(Manifest { kind: Kind::ResourceClaimTemplate, name, object })
        })
    }

    /// Returns the `resourceClaims` of a group's pods.
    pub(crate) fn pod_claims(&self, placement: &GroupPlacement) -> Option<Value> {
        self.claim(placement)?;
        Some(json!([{"name": self.claim_name(), "resourceClaimTemplateName": self.template_name(placement)}]))
    }

    /// Returns the `claims` of the container that uses the devices.
    pub(crate) fn container_claims(&self, placement: &GroupPlacement) -> Option<Value> {
        self.claim(placement)?;
        Some(json!([{"name": self.claim_name()}]))
    }
}

/// Adds claims to those of a pod or a container, unless it has them.
pub(crate) fn add_claims(existing: &mut Value, claims: &Value) {
    for claim in claims.as_array().into_iter().flatten() {
        let existing = list(existing);
        if !existing.contains(claim) {
            existing.push(claim.clone());
        }
    }
}

/// Removes the claims of a pod that none of these containers uses.
pub(super) fn keep_used_claims(claims: &mut Value, containers: &[Value]) {
    let used = || containers.iter().filter_map(|container| container["resources"]["claims"].as_array()).flatten();
    list(claims).retain(|claim| used().any(|used| used["name"] == claim["name"]));
}

/// Returns the CEL expression that selects the claim's devices within their class. JSON strings are
/// valid in CEL.
fn selector(claim: &GroupClaim) -> String {
    let of = |attribute: &str| format!("device.attributes[\"{DRIVER}\"].{attribute}");
    let kind = of("type");
    let product = of("productName");
    let products = json!(claim.products);
    let (is, profile) = match &claim.profile {
        Some(profile) => ("mig", format!(" && {} == {}", of("profile"), json!(profile))),
        None => ("gpu", String::new()),
    };
    format!("device.driver == \"{DRIVER}\" && {kind} == \"{is}\" && {product} in {products}{profile}")
}
