//! Device classes, resource claims and their templates.

use protocol::kubernetes::NODE_NAME;

use super::*;

const NICS: &str = "deviceclass.resource.kubernetes.io/nic";

fn slice(generation: u32, slices: u32) -> Value {
    let device = |(name, rdma)| json!({"name": name, "attributes": {"dra.net/rdma": {"bool": rdma}}});
    let devices = [("a", true), ("b", true), ("c", false)].map(device);
    let pool = json!({"name": "n", "generation": generation, "resourceSliceCount": slices});
    json!({"driver": "dra.net", "nodeName": "n", "pool": pool, "devices": devices})
}

fn two_of(class: &str) -> Value {
    json!({"devices": {"requests": [{"exactly": {"deviceClassName": class, "count": 2}}]}})
}

fn allocated() -> Value {
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n"]}]});
    let results = json!([
        {"driver": "dra.net", "pool": "n", "device": "a"},
        {"driver": "dra.net", "pool": "n", "device": "b", "adminAccess": true},
    ]);
    json!({"allocation": {"devices": {"results": results}, "nodeSelector": {"nodeSelectorTerms": [term]}}})
}

impl Cluster {
    fn with_nics() -> Self {
        let mut cluster = Self::new();
        cluster.set_class("nic", "device.driver == 'dra.net' && device.attributes['dra.net'].rdma == true");
        cluster.set_slice("first", slice(1, 1));
        cluster
    }

    fn set_class(&mut self, name: &str, expression: &str) {
        let class = json!({"spec": {"selectors": [{"cel": {"expression": expression}}]}});
        self.put(Update::DeviceClasses, name, DeviceClass::read(&class));
    }

    fn set_slice(&mut self, name: &str, spec: Value) {
        self.put(Update::DeviceSlices, name, DeviceSlice::read(&from_value(json!({"spec": spec})).unwrap()));
    }

    fn set_claim(&mut self, mut claim: Value) -> Option<ObjectFacts> {
        claim["metadata"]["name"] = "claim".into();
        claim["metadata"]["namespace"] = "team".into();
        self.put(Update::DeviceClaims, "uid", DeviceClaim::read(&from_value(claim).unwrap(), &ownership()).unwrap());
        self.object(ObjectKind::ResourceClaim, "claim")
    }

    fn set_template(&mut self, spec: Value) -> ObjectFacts {
        let template = ClaimTemplate::read(&json!({"spec": {"spec": spec}}), &ownership()).unwrap();
        self.put(Update::ClaimTemplates, "team/template", template);
        self.object(ObjectKind::ResourceClaimTemplate, "template").unwrap()
    }
}

#[test]
fn only_complete_pools_count() {
    let mut cluster = Cluster::with_nics();
    cluster.set_slice("second", slice(2, 2));
    assert_eq!(cluster.counted(NICS), None);
    let mut complete = slice(2, 1);
    complete["devices"][0]["taints"] = json!([{"key": "down", "effect": "NoSchedule"}]);
    cluster.set_slice("second", complete);
    assert_eq!(cluster.counted(NICS), Some((1, 0)));
}

#[test]
fn allocation_ties_shared_claim_to_its_node() {
    let mut cluster = Cluster::with_nics();
    let waiting = cluster.set_claim(json!({"spec": two_of("nic")})).unwrap();
    assert_eq!((waiting.resources[NICS], waiting.together_by), (2, vec![NODE_NAME.to_owned()]));
    let holding = cluster.set_claim(json!({"spec": two_of("nic"), "status": allocated()})).unwrap();
    assert_eq!(reach(&holding), "node name=n");
    assert!(holding.resources.is_empty());
    assert_eq!(holding.max_users, Some(256));
    assert_eq!(cluster.counted(NICS), Some((2, 1)));
    cluster.delete(Update::DeviceClaims, "uid");
    assert_eq!(cluster.object(ObjectKind::ResourceClaim, "claim"), None);
    assert_eq!(cluster.counted(NICS), Some((2, 0)));
}

#[test]
fn claims_of_attempts_are_not_foreign() {
    let mut cluster = Cluster::with_nics();
    let metadata = json!({"ownerReferences": [{"kind": "Pod", "uid": "member"}]});
    assert_eq!(cluster.set_claim(json!({"metadata": metadata, "status": allocated()})), None);
    assert_eq!(cluster.counted(NICS), Some((2, 1)));
    let own = json!({"metadata": {"namespace": "team", "name": "own", "labels": attempt_labels("here", "ours")}});
    cluster.add_pod("n", "member", own.clone());
    assert_eq!(cluster.counted(NICS), Some((2, 0)));
    assert!(ClaimTemplate::read(&own, &ownership()).is_none());
    assert!(DeviceClaim::read(&from_value(own).unwrap(), &ownership()).is_none());
}

#[test]
fn uncountable_classes_are_left_to_the_scheduler() {
    let mut remote = slice(1, 1);
    remote["nodeName"] = Value::Null;
    let mut shared = slice(1, 1);
    shared["devices"][0]["allowMultipleAllocations"] = true.into();
    let mut cluster = Cluster::with_nics();
    for (slice, is_uncounted) in [(remote, true), (shared, true), (slice(1, 1), false)] {
        cluster.set_slice("first", slice);
        assert_eq!(cluster.object(ObjectKind::DeviceClass, "nic").unwrap().is_uncounted, is_uncounted);
        assert_eq!(cluster.set_template(two_of("nic")).resources.is_empty(), is_uncounted);
    }
    cluster.set_class("nic", "device.driver.startsWith('dra')");
    assert!(cluster.object(ObjectKind::DeviceClass, "nic").unwrap().is_uncounted);
    assert_eq!(reach(&cluster.set_template(two_of("fpga"))), "requests the DeviceClass fpga, which does not exist");
}

#[test]
fn gpus_cannot_escape_quota() {
    let mut cluster = Cluster::with_nics();
    cluster.set_class("large", "device.capacity['gpu.nvidia.com'].memory.isGreaterThan(quantity('40Gi'))");
    cluster.set_class("others", "device.driver != 'dra.net'");
    cluster.set_slice("gpus", json!({"driver": "gpu.nvidia.com", "nodeName": "n", "devices": [{"name": "gpu-0"}]}));
    let alternatives = json!([{"deviceClassName": "nic"}, {"deviceClassName": "mig.nvidia.com"}]);
    let fallback = json!({"devices": {"requests": [{"firstAvailable": alternatives}]}});
    for spec in [two_of("gpu.nvidia.com"), two_of("large"), two_of("others"), fallback] {
        assert!(reach(&cluster.set_claim(json!({"spec": spec})).unwrap()).contains("in the job's file"), "{spec}");
        assert!(reach(&cluster.set_template(spec)).contains("in the job's file"));
    }
    assert_eq!(cluster.set_template(two_of("nic")).problem, None);
    cluster.set_class("gpu.nvidia.com", "device.driver == 'gpu.nvidia.com'");
    for (class, is_usable) in [("large", false), ("others", false), ("nic", true), ("gpu.nvidia.com", true)] {
        assert_eq!(cluster.object(ObjectKind::DeviceClass, class).unwrap().problem.is_none(), is_usable, "{class}");
    }
}
