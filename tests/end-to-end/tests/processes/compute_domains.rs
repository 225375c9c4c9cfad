//! The API objects of NVIDIA's DRA driver for ComputeDomains. The driver needs real GPUs, so tests play its part.

use serde_json::{Value, json};

use crate::kinds::samples::open_crd;

pub const API: &str = "resource.nvidia.com/v1beta1";
pub const CHANNEL_CLASS: &str = "compute-domain-default-channel.nvidia.com";
const DRIVER: &str = "compute-domain.nvidia.com";

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

pub fn crd() -> Value {
    open_crd(API, "ComputeDomain", "computedomains")
}

pub fn channel_class() -> Value {
    let attribute = format!("device.attributes['{DRIVER}']");
    let expression = format!("device.driver == '{DRIVER}' && {attribute}.type == 'channel' && {attribute}.id == 0");
    let spec = json!({"selectors": [{"cel": {"expression": expression}}]});
    object("resource.k8s.io/v1", "DeviceClass", CHANNEL_CLASS, spec)
}

/// Returns the slice with the only channel of a node.
pub fn channel_of(node: &str) -> Value {
    let channel = json!({"name": "channel-0", "attributes": {"type": {"string": "channel"}, "id": {"int": 0}}});
    let pool = json!({"name": node, "generation": 1, "resourceSliceCount": 1});
    let spec = json!({"driver": DRIVER, "nodeName": node, "pool": pool, "devices": [channel]});
    object("resource.k8s.io/v1", "ResourceSlice", &format!("{node}-channels"), spec)
}

/// Returns a ComputeDomain whose channel pods claim with this template.
pub fn domain(template: &str) -> Value {
    let spec = json!({"numNodes": 0, "channel": {"resourceClaimTemplate": {"name": template}}});
    object(API, "ComputeDomain", "fabric", spec)
}
