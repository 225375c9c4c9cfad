//! ResourceSlices and ResourceClaims as NVIDIA's driver and Kubernetes write them: their summaries,
//! and their effect on a node.

use std::collections::BTreeMap;

use agent_cluster::{ClusterNode, KubernetesInput, NodePods, Offer, PodName};
use protocol::ids::{AttemptId, AttemptNumber, Uid};
use protocol::resources::Resources;
use serde_json::{Value, json};

use super::super::amounts::Takes;
use super::super::dra::{ClaimObject, SliceObject, TaintRuleObject};
use super::super::follow::{Followed, UpdateOf, WatchUpdate};
use super::super::objects::NodeObject;
use super::super::store::Store;
use super::super::summary::{self, PodSummary};

const H100: &str = "NVIDIA H100 80GB HBM3";

/// Returns a whole GPU, as the driver describes it.
fn gpu(number: u32, product: &str) -> Value {
    json!({
        "name": format!("gpu-{number}"),
        "attributes": {
            "type": {"string": "gpu"},
            "uuid": {"string": format!("GPU-{number}")},
            "gpu.nvidia.com/productName": {"string": product},
            "brand": {"string": "Nvidia"},
            "driverVersion": {"version": "580.95.5"},
            "resource.kubernetes.io/pcieRoot": {"string": "pci0000:01"},
        },
        "capacity": {"memory": {"value": "81559Mi"}},
    })
}

fn mig(number: u32, product: &str, profile: &str) -> Value {
    let mut device = gpu(number, product);
    device["name"] = json!(format!("gpu-0-mig-{number}"));
    device["attributes"]["type"] = json!({"string": "mig"});
    device["attributes"]["uuid"] = json!({"string": format!("MIG-{number}")});
    device["attributes"]["profile"] = json!({"string": profile});
    device
}

fn with(mut device: Value, field: &str, value: Value) -> Value {
    device[field] = value;
    device
}

/// Returns a slice of the pool of node n, which has `slices` of them in this generation.
fn slice(number: u32, slices: u32, generation: u32, devices: &[Value]) -> Value {
    json!({
        "apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice",
        "metadata": {"name": format!("n-gpu.nvidia.com-{generation}-{number}"), "uid": "u"},
        "spec": {
            "driver": "gpu.nvidia.com", "nodeName": "n", "devices": devices,
            "pool": {"name": "n", "generation": generation, "resourceSliceCount": slices},
        },
    })
}

/// Returns a claim with these devices, reserved by the pod.
fn claim(name: &str, devices: &[&str], pod: Option<&str>) -> Value {
    let results: Vec<Value> = devices
        .iter()
        .map(|device| json!({"request": "gpus", "driver": "gpu.nvidia.com", "pool": "n", "device": device}))
        .collect();
    let users = pod.map(|pod| json!([{"resource": "pods", "name": pod, "uid": format!("uid-{pod}")}]));
    json!({
        "metadata": {"name": name, "namespace": "d", "uid": name, "finalizers": ["resource.kubernetes.io/delete-protection"]},
        "spec": {"devices": {"requests": [{"name": "gpus", "exactly": {"deviceClassName": "gpu.nvidia.com"}}]}},
        "status": {"allocation": {"devices": {"results": results}}, "reservedFor": users},
    })
}

fn read<K: Followed>(object: &Value) -> (K::Key, Option<K::Summary>) {
    let object: K = serde_json::from_value(object.clone()).unwrap();
    (object.key().unwrap(), object.summary())
}

fn all<K: Followed>(objects: &[Value]) -> UpdateOf<K> {
    WatchUpdate::Listed(objects.iter().map(read::<K>).filter_map(|(key, summary)| Some((key, summary?))).collect())
}

fn attempt(number: u32) -> AttemptId {
    AttemptId { workload: Uid(1), number: AttemptNumber(number) }
}

/// Returns node n, whose device plugin offers `plugin` GPUs.
fn node(plugin: u32) -> ClusterNode {
    let mut object = json!({
        "metadata": {"name": "n"},
        "status": {"allocatable": {"cpu": "64", "memory": "1Ti"}, "conditions": [{"type": "Ready", "status": "True"}]},
    });
    if plugin > 0 {
        object["metadata"]["labels"] = json!({"nvidia.com/gpu.product": "NVIDIA-H100-80GB-HBM3"});
        object["status"]["allocatable"]["nvidia.com/gpu"] = json!(plugin.to_string());
    }
    summary::node(&serde_json::from_value::<NodeObject>(object).unwrap(), &[]).unwrap()
}

/// A cluster with one node, n, and its last state as the cluster role gets it.
struct OneNode {
    store: Store,
    row: Option<(ClusterNode, NodePods)>,
}

impl OneNode {
    fn new(plugin: u32, slices: &[Value], claims: &[Value]) -> Self {
        let mut store = Store::default();
        store.nodes(WatchUpdate::Listed(vec![("n".into(), Ok(node(plugin)))]));
        store.pods(WatchUpdate::Listed(vec![]));
        store.slices(all::<SliceObject>(slices));
        assert_eq!(store.take_changes(), None, "claims are not known yet");
        store.claims(all::<ClaimObject>(claims));
        let mut cluster = Self { store, row: None };
        cluster.update();
        cluster
    }

    fn update(&mut self) {
        let Some(KubernetesInput::Changed { mut nodes, .. }) = self.store.take_changes() else {
            panic!("nothing is new")
        };
        self.row = nodes.pop();
    }

    fn put(&mut self, claim: &Value) {
        let (key, summary) = read::<ClaimObject>(claim);
        self.store
            .claims(summary.map_or(WatchUpdate::Deleted(key.clone()), |summary| WatchUpdate::Applied(key, summary)));
        self.update();
    }

    fn slices(&mut self, slices: &[Value]) {
        self.store.slices(all::<SliceObject>(slices));
        self.update();
    }

    fn node(&self) -> &ClusterNode {
        &self.row.as_ref().unwrap().0
    }

    fn pods(&self) -> &NodePods {
        &self.row.as_ref().unwrap().1
    }

    /// Returns the model, the device class, the available devices and all devices.
    fn offers(&self) -> (&str, &str, u32, u16) {
        let ClusterNode { sku, offer, .. } = self.node();
        (sku.as_ref().map_or("", |sku| sku.as_str()), &offer.resource, offer.units, offer.devices())
    }

    fn claimed(&self) -> Vec<(&str, Option<AttemptId>)> {
        self.pods().claimed.iter().map(|(id, attempt)| (&**id, *attempt)).collect()
    }
}

#[test]
fn slice_and_claim_summaries_match_snapshots() {
    let tainted =
        json!([{"key": "k", "effect": "None"}, {"key": "gpu.nvidia.com/xid", "value": "79", "effect": "NoExecute"}]);
    let counters = json!([{"counterSet": "gpu-2", "counters": {"memory": {"value": "80Gi"}}}]);
    let devices = [
        gpu(0, H100),
        with(gpu(1, H100), "taints", tainted),
        with(gpu(2, H100), "consumesCounters", counters.clone()),
        mig(3, H100, "1g.10gb+me"),
        with(mig(4, H100, "1g.10gb"), "consumesCounters", counters),
        with(gpu(5, H100), "allowMultipleAllocations", json!(true)),
        json!({"name": "bare"}),
        json!({"name": "vfio", "attributes": {"type": {"string": "vfio"}, "productName": {"string": H100}}}),
    ];
    let (key, summary) = read::<SliceObject>(&slice(1, 2, 7, &devices));
    insta::assert_debug_snapshot!((key, summary));
    let mut given = claim("c", &["gpu-0"], Some("p"));
    given["metadata"]["labels"] = json!({"tidewater.dev/attempt": attempt(3).to_string(), "other": "x"});
    let others = json!([
        {"driver": "gpu.nvidia.com", "pool": "n", "device": "gpu-1", "adminAccess": true},
        {"driver": "nic.example.com", "pool": "n", "device": "nic-0"},
    ]);
    let results = given["status"]["allocation"]["devices"]["results"].as_array_mut().unwrap();
    results.extend(others.as_array().unwrap().iter().cloned());
    insta::assert_debug_snapshot!(read::<ClaimObject>(&given));
    // A claim without devices of the driver is not kept.
    given["status"]["allocation"]["devices"]["results"] = others;
    assert_eq!(read::<ClaimObject>(&given).1, None);
    assert_eq!(read::<ClaimObject>(&json!({"metadata": {"uid": "c"}, "spec": {}, "status": {}})).1, None);
    let mut shared = slice(1, 1, 1, &[gpu(0, H100)]);
    shared["spec"].as_object_mut().unwrap().remove("nodeName");
    shared["spec"]["allNodes"] = json!(true);
    assert_eq!(read::<SliceObject>(&shared).1, None, "devices that are no node's own");
}

#[test]
fn only_complete_newest_generation_pools_count() {
    let mut cluster = OneNode::new(0, &[slice(1, 1, 1, &[gpu(0, H100), gpu(1, H100)])], &[]);
    assert_eq!(cluster.offers(), ("H100", "gpu.nvidia.com", 2, 2));
    // The next generation has two slices, one of which is still missing.
    let old = slice(1, 1, 1, &[gpu(0, H100), gpu(1, H100)]);
    let (first, second) = (slice(1, 2, 2, &[gpu(0, H100)]), slice(2, 2, 2, &[gpu(3, H100), gpu(2, H100)]));
    cluster.slices(&[old.clone(), first.clone()]);
    assert_eq!(cluster.offers(), ("", "nvidia.com/gpu", 0, 0));
    cluster.slices(&[old, second.clone(), first.clone()]);
    assert_eq!(cluster.offers(), ("H100", "gpu.nvidia.com", 3, 3));
    let ids: Vec<&str> = cluster.node().offer.claims.as_ref().unwrap().devices.iter().map(|d| &*d.id).collect();
    assert_eq!(ids, ["GPU-0", "GPU-2", "GPU-3"], "in an order that is the same each time");
    // A duplicate name makes a pool invalid. A duplicate UUID is one device.
    cluster.slices(&[slice(1, 2, 2, &[gpu(2, H100)]), second.clone()]);
    assert_eq!(cluster.offers().3, 0);
    cluster.slices(&[slice(1, 2, 2, &[with(gpu(2, H100), "name", json!("again"))]), second]);
    assert_eq!(cluster.offers().3, 2);
    cluster.store.slices(WatchUpdate::NotServed);
    cluster.update();
    assert_eq!(cluster.offers(), ("", "nvidia.com/gpu", 0, 0));
}

#[test]
fn claimed_devices_are_counted_once() {
    let slices = [slice(1, 1, 1, &[gpu(0, H100), gpu(1, H100), gpu(2, H100), gpu(3, H100)])];
    let mut cluster =
        OneNode::new(0, &slices, &[claim("c", &["gpu-1", "gpu-3"], Some("p")), claim("idle", &["gpu-0"], None)]);
    assert_eq!(cluster.claimed(), [("GPU-0", None), ("GPU-1", None), ("GPU-3", None)]);
    assert_eq!(cluster.pods().others.gpu_milli, 3_000);
    // A second claim for one of the devices.
    cluster.put(&claim("odd", &["gpu-1"], Some("q")));
    assert_eq!(cluster.pods().others.gpu_milli, 3_000);
    // A claim's attempt is in its pod's labels or in its own.
    let ours = PodSummary {
        node: "n".parse().unwrap(),
        takes: Ok(Takes::default()),
        attempt: Some(attempt(1)),
        member: None,
        name: None,
    };
    cluster.store.pods(WatchUpdate::Applied("uid-p".into(), ours));
    cluster.update();
    let mut labelled = claim("mine", &["gpu-2"], None);
    labelled["metadata"]["labels"] = json!({"tidewater.dev/attempt": attempt(2).to_string()});
    cluster.put(&labelled);
    assert_eq!(
        cluster.claimed(),
        [("GPU-0", None), ("GPU-1", Some(attempt(1))), ("GPU-2", Some(attempt(2))), ("GPU-3", Some(attempt(1)))]
    );
    let gpus: BTreeMap<_, _> =
        cluster.pods().attempts.iter().map(|(attempt, takes)| (attempt.number.0, takes.gpus())).collect();
    assert_eq!((gpus, cluster.pods().others.gpus()), (BTreeMap::from([(1, 2), (2, 1)]), 1));
    // Devices are free once their claim is deallocated or deleted.
    cluster.put(&json!({"metadata": {"uid": "c"}, "status": {}}));
    cluster.put(&json!({"metadata": {"uid": "odd"}, "status": {}}));
    assert_eq!(cluster.claimed(), [("GPU-0", None), ("GPU-2", Some(attempt(2)))]);
    cluster.store.claims(WatchUpdate::Listed(vec![]));
    cluster.update();
    assert_eq!(cluster.pods().claimed.len(), 0);
    assert_eq!(cluster.pods().others, Resources::ZERO);
}

#[test]
fn uncounted_and_tainted_devices_warn_once() {
    let tainted = with(gpu(1, H100), "taints", json!([{"key": "k", "effect": "NoSchedule"}]));
    let devices = [gpu(0, H100), tainted, gpu(2, "NVIDIA L4"), with(gpu(3, H100), "attributes", json!({}))];
    let mut cluster = OneNode::new(0, &[slice(1, 1, 1, &devices)], &[]);
    assert_eq!(cluster.offers(), ("H100", "gpu.nvidia.com", 1, 2));
    assert_eq!(
        cluster.store.take_warnings(),
        ["devices of node n: not counted: 1 of gpu.nvidia.com (no attribute productName), 1 of L4 (only H100 \
         counts); not allocated: gpu-1 (taint k:NoSchedule)"]
    );
    cluster.put(&claim("c", &["gpu-1", "gpu-2"], Some("p")));
    assert!(cluster.store.take_warnings().is_empty());
    assert_eq!(cluster.claimed(), [("GPU-1", None)], "what is not counted is not taken from what is");
}

#[test]
fn taint_rules_close_the_devices_that_they_select() {
    let cases = [
        (json!({}), "NoSchedule", 0),
        (json!({"driver": "gpu.nvidia.com", "pool": "n", "device": "gpu-1"}), "NoExecute", 1),
        (json!({"device": "gpu-0"}), "NoSchedule", 1),
        (json!({"pool": "other"}), "NoSchedule", 2),
        (json!({"driver": "dra.net"}), "NoSchedule", 2),
        (json!({}), "None", 2),
        (Value::Null, "NoSchedule", 2),
    ];
    for (selector, effect, available) in cases {
        let mut cluster = OneNode::new(0, &[slice(1, 1, 1, &[gpu(0, H100), gpu(1, H100)])], &[]);
        let spec = json!({"deviceSelector": selector, "taint": {"key": "drained", "effect": effect}});
        let mut apply = |update| {
            cluster.store.taint_rules(update);
            if cluster.store.has_changes() {
                cluster.update();
            }
            cluster.offers().2
        };
        assert_eq!(
            apply(all::<TaintRuleObject>(&[json!({"metadata": {"name": "r"}, "spec": spec})])),
            available,
            "{spec}"
        );
        assert_eq!(apply(WatchUpdate::Deleted("r".into())), 2, "{spec}");
    }
}

#[test]
fn only_static_mig_slices_count_as_devices() {
    let fixed = [mig(1, H100, "1g.10gb"), mig(2, H100, "1g.10gb"), mig(3, H100, "3g.40gb")];
    let cluster = OneNode::new(0, &[slice(1, 1, 1, &fixed)], &[]);
    assert_eq!(cluster.offers(), ("H100-MIG-1g.10gb", "mig.nvidia.com", 2, 2));
    assert_eq!(cluster.node().offer.claims.as_ref().unwrap().profile.as_deref(), Some("1g.10gb"));
    assert!(cluster.node().offer.slices && !cluster.node().offer.is_counted());

    let of = |device, set: &str| with(device, "consumesCounters", json!([{"counterSet": set}]));
    let cut = [
        of(gpu(0, H100), "gpu-0"),
        of(mig(1, H100, "1g.10gb"), "gpu-0"),
        of(mig(2, H100, "1g.10gb"), "gpu-0"),
        of(gpu(3, H100), "gpu-3"),
    ];
    let mut cluster = OneNode::new(0, &[slice(1, 1, 1, &cut)], &[]);
    assert_eq!(cluster.offers(), ("H100", "gpu.nvidia.com", 2, 2));
    cluster.put(&claim("c", &["gpu-0-mig-1"], Some("p")));
    cluster.put(&claim("d", &["gpu-0-mig-2"], Some("q")));
    assert_eq!(cluster.claimed(), [("GPU-0", None)], "its GPU can't be had any more, and is one");
    assert_eq!(cluster.pods().others.gpus(), 1);
}

#[test]
fn device_plugin_takes_precedence_over_dra() {
    let slices = [slice(1, 1, 1, &[gpu(0, H100), gpu(1, H100)])];
    let mut cluster = OneNode::new(2, &slices, &[claim("c", &["gpu-1"], Some("p"))]);
    assert_eq!(cluster.node().offer, Offer::whole(2));
    assert_eq!(
        cluster.store.take_warnings(),
        ["devices of node n: not counted: 2 of gpu.nvidia.com (only nvidia.com/gpu counts)"]
    );
    assert_eq!((cluster.pods().others.gpus(), cluster.pods().claimed.len()), (1, 0));
    let name = PodName { namespace: "d".into(), name: "p".into() };
    assert_eq!(cluster.pods().named[&name].gpus, 1, "also beside what its kubelet says of the plugin's");
    // A pod can have devices of both kinds.
    let takes = Takes { gpus: vec![("nvidia.com/gpu".into(), 1)], ..Takes::default() };
    let both = PodSummary {
        node: "n".parse().unwrap(),
        takes: Ok(takes),
        attempt: None,
        member: None,
        name: Some(Box::new(name.clone())),
    };
    cluster.store.pods(WatchUpdate::Applied("uid-p".into(), both));
    cluster.update();
    assert_eq!((cluster.pods().others.gpus(), cluster.pods().named[&name].gpus), (2, 2));
}
