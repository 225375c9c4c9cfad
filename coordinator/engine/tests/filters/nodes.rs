//! Filters that depend on one node.

use protocol::kubernetes::ObjectKind::{PersistentVolumeClaim, RuntimeClass};
use protocol::kubernetes::{ATTACHABLE_VOLUMES, EFA, HostPort, LabelRequirement, NodeTraits, Taint};

use engine::commands::{Command, Expect};

use super::*;
use crate::support::{script, uid};

#[test]
fn gang_waits_for_enough_labeled_nodes() {
    let mut world = World::new(&["a-1", "a-2", "a-3"]);
    world.label("a-3", "example.org/fabric", "ib");
    world.submit("gang", job("gang", 2, 8, json!({"nodeSelector": {"example.org/fabric": "ib"}})));
    world
        .assert_waits("gang", "fits only 1; nodes that would fit don't match its selector example.org/fabric=ib (2 of");
    world.label("a-2", "example.org/fabric", "ib");
    assert_eq!(world.planned("gang"), "a-2 a-3");
}

#[test]
fn older_agents_leave_unknown_labels_to_their_scheduler() {
    let mut world = World::new(&["a-1"]);
    world.nodes().facts = None;
    assert_eq!(world.place("custom", job("x", 1, 1, json!({"nodeSelector": {"example.org/fabric": "ib"}}))), "a-1");
    assert_eq!(world.place("reported", job("x", 1, 1, json!({"nodeSelector": {"agentpool": "gpu"}}))), "");
}

#[test]
fn extended_resources_are_counted_across_jobs() {
    let mut world = World::new(&["a-1", "a-2", "a-3"]);
    world.offer("a-1", EFA, 4, 0);
    world.offer("a-2", EFA, 4, 0);
    world.offer("a-3", EFA, 4, 1);
    world.submit("first", job("x", 1, 2, json!({"limits": {EFA: 4}})));
    world.submit("gang", job("x", 2, 2, json!({"limits": {EFA: 4}})));
    world.assert_waits("gang", "vpc.amazonaws.com/efa: a member needs 4, and they have at most 3 left");
    world.end("first");
    assert_eq!(world.planned("gang"), "a-1 a-2");
}

#[test]
fn huge_pages_limit_members_on_a_node() {
    let mut world = World::new(&["a-1", "a-2"]);
    world.offer("a-2", "hugepages-2Mi", 9 << 30, 0);
    let pages = json!({"limits": {"hugepages-2Mi": "4Gi", "memory": "1Gi"}});
    world.submit("three", job("x", 3, 1, pages.clone()));
    world.assert_waits("three", "hugepages-2Mi: a member needs 4Gi, and they have at most 1Gi left");
    assert_eq!(world.place("two", job("x", 2, 1, pages)), "a-2 a-2");
}

#[test]
fn host_port_is_used_once_on_each_node() {
    let mut world = World::new(&["a-1", "a-2", "a-3"]);
    let host_ports = vec![HostPort { port: 22, protocol: "TCP".into(), ip: Some("10.0.0.1".into()) }];
    world.add_pod("a-1", ForeignPod { host_ports, ..foreign("other", "sshd") });
    assert_eq!(world.place("gang", job("x", 2, 1, with_port(22))), "a-2 a-3");
    world.submit("late", job("x", 1, 1, with_port(22)));
    world.assert_waits("late", "host port 22/TCP in use, or need it for another member (3 of them)");
}

#[test]
fn volume_must_exist_and_be_reachable() {
    let mut world = World::new(&["a-1", "b-1"]);
    world.submit("gang", job("x", 2, 8, with_claim("data")));
    world.assert_waits("gang", "PersistentVolumeClaim data does not exist in namespace default");
    let node_terms = vec![vec![LabelRequirement::equals(ZONE, "b")]];
    world.add_object(PersistentVolumeClaim, "data", ObjectFacts { node_terms, ..ObjectFacts::default() });
    world.assert_waits("gang", "PersistentVolumeClaim data, which needs topology.kubernetes.io/zone=b");
    let key = protocol::ids::WorkloadKey { namespace: "other".parse().unwrap(), ..key("stranger") };
    world
        .0
        .apply(Command::Submit { key, uid: uid("stranger"), spec: job("x", 1, 8, with_claim("data")).into() })
        .unwrap();
    assert_eq!(
        world.place("one", job("x", 1, 8, with_claim("data"))),
        "b-1",
        "a failure in another namespace is not its own"
    );
}

#[test]
fn shared_volume_is_attached_once() {
    let mut world = World::new(&["a-1"]);
    let attachable = format!("{ATTACHABLE_VOLUMES}ebs");
    world.offer("a-1", &attachable, 2, 1);
    for name in ["one", "two"] {
        let resources = [(attachable.clone(), 1)].into();
        world.add_object(PersistentVolumeClaim, name, ObjectFacts { resources, ..ObjectFacts::default() });
    }
    assert_eq!(world.place("first", job("x", 2, 1, with_claim("one"))), "a-1 a-1");
    assert_eq!(world.place("second", job("x", 1, 1, with_claim("one"))), "a-1");
    world.submit("third", job("x", 1, 1, with_claim("two")));
    world.assert_waits("third", "can attach too few volumes of ebs");
}

#[test]
fn runtime_class_adds_tolerations_and_overhead() {
    let mut world = World::new(&["a-1", "a-2"]);
    let taints = vec![Taint { key: "sandbox".into(), value: String::new(), effect: "NoSchedule".into() }];
    world.nodes()[1].traits = Some(Arc::new(NodeTraits { taints, ..NodeTraits::default() }));
    let tolerations = vec!["sandbox".parse().unwrap()];
    world.add_object(
        RuntimeClass,
        "kata",
        ObjectFacts { tolerations, overhead_cpu_milli: 250, ..ObjectFacts::default() },
    );
    assert_eq!(
        world.place("gang", job("x", 2, 1, json!({"runtimeClassName": "kata", "limits": {"cpu": 32}}))),
        "a-1 a-2"
    );
}

#[test]
fn workers_leave_the_head_its_only_node() {
    let mut world = World::new(&["a-1", "a-2"]);
    let head = template("head", 0, json!({"nodeSelector": {HOSTNAME: "a-1"}, "limits": {"cpu": 8}}));
    assert_eq!(world.place("ray", ray_job(head, 1, template("w", 8, json!({"limits": {"cpu": 60}})))), "a-1 a-2");
}

#[test]
fn unreadable_kinds_block_only_resource_claims() {
    let mut world = World::new(&["a-1"]);
    world.facts().unknown_kinds = [PersistentVolumeClaim, ObjectKind::ResourceClaimTemplate].into();
    assert_eq!(world.place("volume", job("x", 1, 1, with_claim("data"))), "a-1");
    world.submit(
        "claim",
        job("x", 1, 1, json!({"resourceClaims": [{"name": "c", "resourceClaimTemplateName": "any"}]})),
    );
    world.assert_waits("claim", "ResourceClaimTemplate any can't be read by the agent");
}

#[test]
fn overhead_of_starting_jobs_is_taken() {
    let mut world = World::new(&["a-1"]);
    world.add_object(RuntimeClass, "kata", ObjectFacts { overhead_cpu_milli: 2_000, ..ObjectFacts::default() });
    for name in ["first", "second"] {
        world.submit(name, job("x", 1, 1, json!({"runtimeClassName": "kata", "limits": {"cpu": 31}})));
    }
    world.assert_waits("second", "no room for the overhead");
}

#[test]
fn shared_claim_admits_at_most_256_pods() {
    let names: Vec<String> = (0..40).map(|index| format!("a-{index}")).collect();
    let mut world = World::new(&names);
    let facts = ObjectFacts { max_users: Some(256), ..ObjectFacts::default() };
    world.add_object(ObjectKind::ResourceClaim, "shared", facts);
    let fields = json!({"resourceClaims": [{"name": "link", "resourceClaimName": "shared"}]});
    assert_ne!(world.place("full", job("x", 256, 1, fields.clone())), "");
    world.submit("excess", job("x", 1, 1, fields));
    world.assert_waits("excess", "whose limit of users (256) is reached");
}

#[test]
fn pool_limits_local_disk() {
    let mut world = World::new(&["a-1"]);
    let spec = Box::new(script::pool_of(&["disk=-/300Gi"]));
    world.0.apply(Command::SetPool { name: script::pool("default"), spec, expect: Expect::Any }).unwrap();
    world.offer("a-1", "ephemeral-storage", 1 << 40, 0);
    let disk = json!({"limits": {"ephemeral-storage": "100Gi"}});
    assert_eq!(world.place("first", job("x", 2, 1, disk.clone())), "a-1 a-1");
    world.submit("second", job("x", 2, 1, disk));
    let waiting = world.0.plan().waiting[&uid("second")].to_string();
    assert!(waiting.contains("limited to 300Gi disk and uses 200Gi"), "{waiting}");
    assert_eq!(world.place("diskless", job("x", 1, 1, json!({}))), "a-1");
    world.end("first");
    assert_eq!(world.planned("second"), "a-1 a-1");
}
