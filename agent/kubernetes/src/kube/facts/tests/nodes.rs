//! Nodes, foreign pods and runtime classes.

use protocol::kubernetes::{AffinityTerm, Disk, HostPort, LabelRequirement, MAX_FOREIGN_PODS};

use super::*;

const EFA: &str = "vpc.amazonaws.com/efa";

#[test]
fn foreign_requests_add_up_as_in_the_scheduler() {
    let mut cluster = Cluster::new();
    let allocatable = json!({EFA: "32", "hugepages-2Mi": "1Gi", "ephemeral-storage": "28Ti", "nvidia.com/gpu": "8"});
    cluster.add_node("n", json!({"status": {"allocatable": allocatable}}));
    let requests = |units: &str| json!({"requests": {EFA: units, "hugepages-2Mi": "2Mi"}});
    let spec = json!({
        "initContainers": [{"resources": requests("1"), "restartPolicy": "Always"}, {"resources": requests("4")}],
        "containers": [{"resources": requests("2")}],
        "resources": {"requests": {"hugepages-2Mi": "64Mi"}},
        "overhead": {"ephemeral-storage": "1k"},
    });
    cluster.add_pod("n", "a", json!({"spec": spec}));
    assert_eq!(cluster.counted(EFA), Some((32, 5)));
    assert_eq!(cluster.counted("hugepages-2Mi"), Some((1 << 30, 64 << 20)));
    assert_eq!(cluster.counted("ephemeral-storage"), Some((28 << 40, 1000)));
    assert_eq!(cluster.counted("nvidia.com/gpu"), None);
    cluster.store.apply(Update::Pods(WatchUpdate::Listed(vec![]).into()));
    assert_eq!(cluster.counted(EFA), Some((32, 0)));
}

#[test]
fn only_own_attempts_are_left_out() {
    let mut cluster = Cluster::new();
    for (name, federation, foreign) in [("here", "theirs", 1), ("here", "ours", 0), ("there", "ours", 1)] {
        cluster.add_pod("n", "a", json!({"metadata": {"labels": attempt_labels(name, federation)}}));
        assert_eq!(cluster.node().pods.len(), foreign);
    }
}

#[test]
fn foreign_pod_reports_its_rules() {
    let term = json!({"topologyKey": "rack", "labelSelector": {"matchLabels": {"app": "db"}}, "namespaceSelector": {}});
    let spec = json!({
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}},
        "initContainers": [{"ports": [{"hostPort": 1}]}],
        "containers": [{"ports": [{"containerPort": 2}, {"hostPort": 3, "hostIP": "0.0.0.0", "protocol": "UDP"}]}],
        "volumes": [{"persistentVolumeClaim": {"claimName": "data"}}, {"iscsi": {"iqn": "q", "readOnly": true}}],
        "resourceClaims": [{"resourceClaimName": "nic"}, {"resourceClaimTemplateName": "own"}],
    });
    let mut cluster = Cluster::new();
    cluster.add_pod("n", "a", json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}, "spec": spec}));
    let pod = &cluster.node().pods[0];
    let selector = Some(vec![LabelRequirement::equals("app", "db")]);
    let term =
        AffinityTerm { topology_key: "rack".into(), selector, namespaces: vec![], namespace_selector: Some(vec![]) };
    assert_eq!(pod.anti_affinity, [term]);
    assert_eq!(pod.host_ports, [HostPort { port: 3, protocol: "UDP".into(), ip: None }]);
    assert!(pod.objects.iter().map(ToString::to_string).eq(["PersistentVolumeClaim data", "ResourceClaim nic"]));
    assert_eq!(pod.disks, [Disk { id: "iscsi q".into(), is_shareable: true }]);
    assert!(pod.is_terminating);
}

#[test]
fn only_closed_node_has_closing_taints() {
    let mut cluster = Cluster::new();
    for is_cordoned in [true, false] {
        let spec = json!({"unschedulable": is_cordoned, "taints": [{"key": "team", "effect": "NoSchedule"}]});
        cluster.add_node("n", json!({"spec": spec, "status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
        assert_eq!(cluster.node().closing_taints.len(), usize::from(is_cordoned));
    }
}

#[test]
fn pods_beyond_the_limits_only_hold_resources() {
    let mut cluster = Cluster::new();
    cluster.add_node("n", json!({"status": {"allocatable": {EFA: "1"}}}));
    let spec = json!({"containers": [{"resources": {"requests": {EFA: "1"}}}]});
    let labels: Value = (0..2000).map(|index| (format!("label-{index}"), "value")).collect();
    cluster.add_pod("n", "huge", json!({"metadata": {"labels": labels}, "spec": spec}));
    assert_eq!(cluster.node().pods, []);
    for index in 0..=MAX_FOREIGN_PODS {
        cluster.add_pod("n", &index.to_string(), json!({"spec": spec}));
    }
    assert_eq!(cluster.node().pods.len(), MAX_FOREIGN_PODS);
    assert_eq!(cluster.counted(EFA), Some((1, MAX_FOREIGN_PODS as u64 + 2)));
}

#[test]
fn runtime_class_adds_selector_tolerations_and_overhead() {
    let tolerations = json!([{"key": "a", "operator": "Exists"}, {"key": "b", "effect": "NoSchedule"}]);
    let RuntimeClass(facts) = RuntimeClass::read(&json!({
        "scheduling": {"nodeSelector": {"kata": "true"}, "tolerations": tolerations},
        "overhead": {"podFixed": {"cpu": "250m", "memory": "160Mi"}},
    }));
    assert_eq!(reach(&facts), "kata=true");
    assert_eq!(facts.tolerations, ["a".parse().unwrap(), "b=:NoSchedule".parse().unwrap()]);
    assert_eq!((facts.overhead_cpu_milli, facts.overhead_memory_mib), (250, 160));
}

#[test]
fn oversized_object_is_left_to_the_scheduler() {
    let mut cluster = Cluster::new();
    let selector: Value = (0..20_000).map(|index| (format!("{index:060}"), "value")).collect();
    cluster.put(Update::RuntimeClasses, "huge", RuntimeClass::read(&json!({"scheduling": {"nodeSelector": selector}})));
    assert_eq!(cluster.object(ObjectKind::RuntimeClass, "huge"), Some(ObjectFacts::default()));
}
