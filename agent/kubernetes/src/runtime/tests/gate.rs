//! The nodes of gated pods, and refusals.

use super::*;
use crate::kube::labels::{CAPACITY_GATE, GROUP, PINNED_NODE};
use crate::runtime::attempt::follow::gate::assignment::{Occupant, Tie, assign, release_patch};
use crate::runtime::layout::pod::affinity::REQUIRED;
use crate::runtime::objects::pods::name_of;
use crate::runtime::observe::refusal;
use crate::runtime::observe::watched::trimmed;

/// Assigns pods to a placement of two members on `a` and one on `b`. A name that is a number is an index.
fn assigned(occupants: &[(Option<&str>, Option<&str>)], waiting: &[&str]) -> Vec<String> {
    let mut placement = batch_order(3).placement.remove(0);
    placement.nodes =
        serde_json::from_value(json!([{"node": "a", "members": 2}, {"node": "b", "members": 1}])).unwrap();
    let pod = |name| json!({"metadata": {"name": name, "labels": {"batch.kubernetes.io/job-completion-index": name}}});
    let pods: Vec<Pod> = serde_json::from_value(waiting.iter().map(pod).collect()).unwrap();
    let occupants: Vec<_> = occupants.iter().map(|&(bound, assigned)| Occupant { bound, assigned }).collect();
    let all = assign(&placement, &occupants, pods.iter().collect());
    all.into_iter().map(|(pod, node)| format!("{} {node}", name_of(pod))).collect()
}

#[test]
fn consecutive_ranks_are_neighbours() {
    assert_eq!(assigned(&[], &["2", "0", "1"]), ["0 a", "1 a", "2 b"]);
    assert_eq!(assigned(&[], &["2"]), ["2 b"]);
    assert_eq!(assigned(&[], &["e-10", "e-9", "e-11", "e-8"]), ["e-8 a", "e-9 a", "e-10 b"]);
}

#[test]
fn later_completion_takes_the_free_place() {
    assert_eq!(assigned(&[(Some("a"), Some("a")), (None, Some("a"))], &["3", "4"]), ["3 b"]);
}

#[test]
fn pods_outside_the_plan_count() {
    assert_eq!(assigned(&[(Some("x"), Some("a"))], &["p", "q", "r"]), ["p a", "q b"]);
    assert_eq!(assigned(&[(Some("b"), Some("a"))], &["p", "q", "r"]), ["p a", "q a"]);
    assert!(assigned(&[(Some("x"), None); 4], &["0"]).is_empty());
}

#[test]
fn release_keeps_other_terms_and_gates() {
    let own = json!([{"key": "k", "operator": "Exists"}]);
    let pod = json!({"metadata": {"uid": "u", "resourceVersion": "7"}, "spec": {
        "schedulingGates": [{"name": "theirs"}, {"name": CAPACITY_GATE}],
        "affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": [{"matchExpressions": own}, {}]}}},
    }});
    let patch = release_patch(&trimmed(serde_json::from_value(pod).unwrap()), "a", Tie::Pinned);
    let node = json!([{"key": "metadata.name", "operator": "In", "values": ["a"]}]);
    let terms = &patch["spec"]["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"];
    assert_eq!(*terms, json!([{"matchExpressions": own, "matchFields": node}, {}]));
    assert_eq!(patch["spec"]["schedulingGates"], json!([{"name": "theirs"}]));
    assert_eq!(patch["metadata"]["resourceVersion"], "7");
}

fn unschedulable(message: &str) -> Value {
    json!({"conditions": [{"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message}]})
}

/// Returns the failure of a gang whose pods have these statuses, each pinned to a node with this prefix.
fn refusal_of(prefix: &str, statuses: &[Value]) -> Option<String> {
    let pods = statuses.iter().enumerate().map(|(n, status)| {
        let annotations = json!({PINNED_NODE: format!("{prefix}{n}")});
        json!({"metadata": {"name": n.to_string(), "labels": {GROUP: "w"}, "annotations": annotations}, "status": status})
    });
    let objects = objects(&batch(1), serde_json::from_value(pods.collect()).unwrap(), Value::Null);
    let refused = refusal::refused_pods(&objects, &[]);
    Some(failure::message_of(&refusal::failure(refused.first()?, &refused)).to_owned())
}

#[test]
fn kubelet_rejection_is_a_refusal() {
    let failed = |reason| refusal_of("n", &[json!({"phase": "Failed", "reason": reason, "message": "no"})]);
    for reason in ["OutOfcpu", "NodeAffinity", "NodePorts"] {
        assert_eq!(failed(reason).unwrap(), "the scheduler refused n0: no");
    }
    assert_eq!(failed("Evicted"), None);
    assert!(!failed("UnexpectedAdmissionError").unwrap().contains("refused"), "it is a fault of the node");
}

#[test]
fn waits_for_volumes_and_peers_are_no_refusal() {
    let volume = unschedulable("pod has unbound immediate PersistentVolumeClaims");
    let peer = || unschedulable("1 node(s) didn't match pod affinity rules");
    assert_eq!(refusal_of("n", &[volume, peer()]), None);
    assert!(refusal_of("n", &[peer()]).is_some());
}

#[test]
fn large_refusal_leaves_room_for_the_reason() {
    let statuses = vec![unschedulable("full"); 100];
    assert_eq!(refusal_of("n", &statuses).unwrap().split(", ").count(), 32);
    assert!(refusal_of(&"n".repeat(60), &statuses).unwrap().len() < 750);
}
