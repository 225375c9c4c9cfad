//! Volume claims, storage classes and attach limits.

use protocol::kubernetes::{LabelSet, NODE_NAME, ZONE};

use super::*;

const EBS: &str = "ebs.csi.aws.com";

fn claim(mode: &str) -> Value {
    json!({"spec": {"storageClassName": "fast", "accessModes": [mode], "resources": {"requests": {"storage": "2Ti"}}}})
}

fn bound_claim(mode: &str) -> Value {
    let mut claim = claim(mode);
    claim["spec"]["volumeName"] = "v".into();
    claim["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"] = "yes".into();
    claim
}

fn volume(rack: &str, size: &str) -> Value {
    let term = json!({"matchExpressions": [{"key": "rack", "operator": "In", "values": [rack]}]});
    json!({"status": {"phase": "Available"}, "spec": {
        "storageClassName": "fast", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": size},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
    }})
}

fn class(provisioner: &str) -> Value {
    json!({"metadata": {"name": "fast"}, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"})
}

impl Cluster {
    fn with_ebs() -> Self {
        let mut cluster = Self::new();
        let driver = json!({"name": EBS, "allocatable": {"count": 25}, "topologyKeys": ["zone"]});
        cluster.put(Update::CsiNodes, "n", CsiNode::read(&json!({"spec": {"drivers": [driver]}})));
        cluster.put(Update::StorageClasses, "fast", StorageClass::read(&class("kubernetes.io/aws-ebs")));
        cluster
    }

    fn set_data(&mut self, claim: &Value) -> ObjectFacts {
        self.put(Update::VolumeClaims, "team/data", VolumeClaim::read(claim));
        self.data()
    }

    fn data(&mut self) -> ObjectFacts {
        self.object(ObjectKind::PersistentVolumeClaim, "data").unwrap()
    }
}

#[test]
fn unusable_claims_name_their_problem() {
    let mut cluster = Cluster::new();
    cluster.put(Update::StorageClasses, "now", StorageClass::read(&json!({"provisioner": EBS})));
    for (claim, problem) in [
        (json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}), "is being deleted"),
        (json!({"status": {"phase": "Lost"}}), "has lost its volume"),
        (json!({"spec": {"storageClassName": "now"}}), "is not bound to a volume yet"),
        (json!({"spec": {"volumeName": "v"}}), "is not bound to its volume v yet"),
        (claim("ReadWriteOnce"), "is not bound, and its StorageClass fast does not exist"),
        (bound_claim("ReadWriteOnce"), "is bound to the volume v, which does not exist"),
    ] {
        assert_eq!(reach(&cluster.set_data(&claim)), problem);
    }
}

#[test]
fn attached_volume_keeps_its_users_on_one_node() {
    let mut cluster = Cluster::new();
    assert_eq!(cluster.set_data(&bound_claim("ReadWriteOncePod")).max_users, Some(1));
    let mut volume = volume("a", "2Ti");
    volume["spec"]["csi"]["driver"] = EBS.into();
    cluster.put(Update::Volumes, "v", Volume::read(&volume));
    assert_eq!(reach(&cluster.data()), "rack=a");
    assert_eq!(cluster.data().together_by, [NODE_NAME]);
    assert_eq!(cluster.data().resources, [(format!("attachable-volumes-csi-{EBS}"), 1)].into());
    cluster.put(Update::CsiDrivers, EBS, CsiDriver::read(&json!({"spec": {"attachRequired": false}})));
    assert!(cluster.data().together_by.is_empty());
}

#[test]
fn zone_labels_exempt_nodes_without_topology() {
    const DEPRECATED: &str = "failure-domain.beta.kubernetes.io/zone";
    let mut cluster = Cluster::new();
    cluster.put(Update::Volumes, "v", Volume::read(&json!({"metadata": {"labels": {DEPRECATED: "a__b"}}})));
    let terms = cluster.set_data(&bound_claim("ReadWriteOnce")).node_terms;
    for (labels, expected) in [
        (vec![(ZONE, "b")], true),
        (vec![(ZONE, "c")], false),
        (vec![(ZONE, "a"), (DEPRECATED, "c")], false),
        (vec![("topology.kubernetes.io/region", "eu")], false),
        (vec![], true),
    ] {
        let labels: LabelSet = labels.into_iter().collect();
        assert_eq!(terms.iter().any(|term| labels.matches(term)), expected, "{labels:?}");
    }
}

#[test]
fn waiting_claim_matches_static_volumes() {
    let mut cluster = Cluster::new();
    cluster.put(Update::StorageClasses, "fast", StorageClass::read(&class("kubernetes.io/no-provisioner")));
    assert!(cluster.set_data(&claim("ReadWriteOnce")).problem.is_some());
    for (rack, size) in [("a", "2Ti"), ("b", "1Ti"), ("c", "3Ti")] {
        cluster.put(Update::Volumes, rack, Volume::read(&volume(rack, size)));
    }
    assert_eq!(reach(&cluster.data()), "rack in (a,c)");
    assert_eq!(cluster.data().together_by, ["rack"]);
    for (name, expected) in [("other", "rack=a"), ("data", "rack=c")] {
        let mut reserved = volume("c", "3Ti");
        reserved["spec"]["claimRef"] = json!({"namespace": "team", "name": name});
        cluster.put(Update::Volumes, "c", Volume::read(&reserved));
        assert_eq!(reach(&cluster.data()), expected);
    }
    cluster.delete(Update::Volumes, "c");
    assert!(cluster.set_data(&claim("ReadWriteMany")).problem.is_some());
}

#[test]
fn provisioning_follows_topology_and_capacity() {
    let mut cluster = Cluster::with_ebs();
    assert_eq!(cluster.set_data(&claim("ReadWriteOnce")).together_by, [NODE_NAME]);
    assert_eq!(cluster.set_data(&claim("ReadWriteMany")).together_by, ["zone"]);
    assert_eq!(reach(&cluster.data()), "");
    let mut class = class(EBS);
    class["allowedTopologies"] = json!([{"matchLabelExpressions": [{"key": "zone", "values": ["z"]}]}]);
    cluster.put(Update::StorageClasses, "fast", StorageClass::read(&class));
    assert_eq!(reach(&cluster.data()), "zone=z");
    cluster.put(Update::CsiDrivers, EBS, CsiDriver::read(&json!({"spec": {"storageCapacity": true}})));
    assert!(cluster.data().problem.is_some());
    for (rack, largest) in [("a", "1Ti"), ("b", "2Ti")] {
        let capacity = json!({
            "storageClassName": "fast", "capacity": "9Ti", "maximumVolumeSize": largest,
            "nodeTopology": {"matchLabels": {"rack": rack}},
        });
        cluster.put(Update::StorageCapacities, rack, StorageCapacity::read(&capacity));
    }
    assert_eq!(reach(&cluster.data()), "zone=z & rack=b");
    let mut selected = claim("ReadWriteOnce");
    selected["metadata"]["annotations"]["volume.kubernetes.io/selected-node"] = "n".into();
    assert_eq!(reach(&cluster.set_data(&selected)), "node name=n");
}

#[test]
fn newest_default_class_has_the_empty_name() {
    let mut cluster = Cluster::with_ebs();
    assert_eq!(cluster.object(ObjectKind::StorageClass, ""), None);
    for (name, year) in [("a", 2024), ("b", 2025), ("c", 2025)] {
        let annotations = json!({"storageclass.kubernetes.io/is-default-class": "true"});
        let metadata = json!({"annotations": annotations, "creationTimestamp": format!("{year}-01-01T00:00:00Z")});
        cluster.put(
            Update::StorageClasses,
            name,
            StorageClass::read(&json!({"metadata": metadata, "provisioner": name})),
        );
    }
    assert!(cluster.object(ObjectKind::StorageClass, "").unwrap().resources.contains_key("attachable-volumes-csi-b"));
}

#[test]
fn shared_volume_is_attached_once() {
    let mut cluster = Cluster::with_ebs();
    let resource = format!("attachable-volumes-csi-{EBS}");
    let shared = json!({"persistentVolumeClaim": {"claimName": "data"}});
    cluster.add_pod("n", "a", json!({"spec": {"volumes": [shared, {"name": "scratch", "ephemeral": {}}]}}));
    cluster.add_pod("n", "b", json!({"spec": {"volumes": [shared, {"awsElasticBlockStore": {"volumeID": "x"}}]}}));
    assert_eq!(cluster.counted(&resource), Some((25, 1)));
    for key in ["team/data", "team/a-scratch"] {
        cluster.put(Update::VolumeClaims, key, VolumeClaim::read(&claim("ReadWriteOnce")));
    }
    assert_eq!(cluster.counted(&resource), Some((25, 3)));
}

#[test]
fn claims_are_unknown_while_volumes_are_forbidden() {
    let mut cluster = Cluster::with_ebs();
    cluster.set_data(&claim("ReadWriteOnce"));
    let before = cluster.facts().clone();
    cluster.store.apply(Update::Volumes(TableUpdate::Forbidden));
    assert!(cluster.facts().objects.is_empty());
    assert!(cluster.facts().unknown_kinds.contains(&ObjectKind::PersistentVolumeClaim));
    cluster.store.apply(Update::Volumes(WatchUpdate::Listed(vec![]).into()));
    assert_eq!(*cluster.facts(), before);
}

#[test]
fn local_volumes_count_unless_strangers_have_them() {
    const LOCAL: &str = "local-volumes-fast";
    let mut cluster = Cluster::new();
    cluster.add_node("n", json!({"metadata": {"labels": {"kubernetes.io/hostname": "host"}}}));
    cluster.put(Update::StorageClasses, "fast", StorageClass::read(&class("kubernetes.io/no-provisioner")));
    let mut local = volume("host", "2Ti");
    local["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["key"] =
        "kubernetes.io/hostname".into();
    cluster.put(Update::Volumes, "free", Volume::read(&local));
    assert_eq!(cluster.object(ObjectKind::StorageClass, "fast").unwrap().resources, [(LOCAL.into(), 1)].into());
    assert_eq!(cluster.set_data(&claim("ReadWriteOnce")).resources, [(LOCAL.into(), 1)].into());

    local["spec"]["claimRef"] = json!({"namespace": "team", "name": "data"});
    cluster.put(Update::Volumes, "v", Volume::read(&local));
    let mut ephemeral = bound_claim("ReadWriteOnce");
    ephemeral["metadata"]["ownerReferences"] = json!([{"kind": "Pod", "uid": "member"}]);
    cluster.set_data(&ephemeral);
    assert_eq!(cluster.counted(LOCAL), Some((1, 0)));
    cluster.add_pod("n", "member", json!({"metadata": {"labels": attempt_labels("here", "ours")}}));
    assert_eq!(cluster.counted(LOCAL), Some((2, 0)));
}
