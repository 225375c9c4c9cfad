//! Tests of sizes: pods to delete, members to give up, and the changed `RayCluster`.

use std::collections::{BTreeMap, BTreeSet};

use agent_cluster::MemberAssignment;
use k8s_openapi::api::core::v1::Pod;
use protocol::ids::{CommandNumber, GroupName, NodeName};
use serde_json::{Value, json};

use super::{laid_out, order, running};
use crate::runtime::kinds::ray::resized_cluster::{pods_named_for_deletion, resized_cluster};
use crate::runtime::records::AttemptRecord;
use crate::runtime::records::launch_context::SparkSubmitter;
use crate::runtime::records::size::{AttemptSize, WorkerTarget, WorkerWait};

fn workers() -> GroupName {
    GroupName::new("workers").unwrap()
}

/// Returns workers with these ranks on these nodes.
fn members(all: &[(u32, &str)]) -> Vec<MemberAssignment> {
    let member = |(rank, node): &(u32, &str)| MemberAssignment {
        group: workers(),
        rank: *rank,
        node: NodeName::new(*node).unwrap(),
        devices: vec![],
    };
    all.iter().map(member).collect()
}

fn size(there: &[(u32, &str)], leaving: &[(u32, &str)]) -> AttemptSize {
    let (members, leaving) = (members(there), members(leaving));
    AttemptSize { number: CommandNumber(9), grace_ms: 1, members, leaving, missing: vec![], next: BTreeMap::new() }
}

/// Returns pods on these nodes. Later ones are younger, and a pod without a node waits for one.
fn pods(all: &[(&str, Option<&str>)]) -> BTreeMap<String, Pod> {
    let pod = |(age, (name, node)): (usize, &(&str, Option<&str>))| {
        let status = if node.is_some() { running() } else { json!({"phase": "Pending"}) };
        let labels = json!({"tidewater.dev/group": "workers"});
        let made = format!("2026-01-01T00:00:0{age}Z");
        let metadata = json!({"name": name, "labels": labels, "creationTimestamp": made});
        let pod = json!({"metadata": metadata, "spec": {"nodeName": node, "containers": []}, "status": status});
        ((*name).to_owned(), serde_json::from_value(pod).unwrap())
    };
    all.iter().enumerate().map(pod).collect()
}

fn names(all: &[&str]) -> BTreeSet<String> {
    all.iter().map(|name| (*name).to_owned()).collect()
}

fn wanted(size: &AttemptSize, pods: &BTreeMap<String, Pod>, named: &[&str]) -> WorkerTarget {
    size.targets(pods, &names(named)).remove(&workers()).unwrap()
}

#[test]
fn shrink_deletes_pods_on_released_nodes() {
    let there = pods(&[("p0", Some("a")), ("p1", Some("b")), ("p2", Some("a")), ("p3", Some("b"))]);
    let goes = |size: &AttemptSize| wanted(size, &there, &[]).to_delete;
    assert_eq!(goes(&size(&[(0, "a"), (2, "a"), (1, "b")], &[(3, "b")])), names(&["p3"]), "the younger one there");
    assert_eq!(goes(&size(&[(0, "a"), (2, "a")], &[(1, "b"), (3, "b")])), names(&["p1", "p3"]));
    // The same holds if a member comes elsewhere at the same time, so that the count stays.
    let swap = size(&[(0, "a"), (2, "a"), (1, "b"), (4, "c")], &[(3, "b")]);
    let want = wanted(&swap, &there, &[]);
    assert_eq!((want.replicas, want.to_delete), (4, names(&["p3"])));
    assert_eq!(want.incomplete_nodes, BTreeSet::from([NodeName::new("c").unwrap()]));
    // Once a pod is named, no other is deleted for it. Pods that are gone are no longer named.
    assert_eq!(wanted(&swap, &there, &["p3", "long-gone"]).to_delete, names(&["p3"]));
}

#[test]
fn members_depart_one_by_one() {
    let size = size(&[(0, "a")], &[(1, "a"), (2, "b"), (3, "b")]);
    let departed = |remaining| size.departed(pods(remaining).values());
    assert_eq!(departed(&[("p1", Some("a")), ("p3", Some("b"))]), members(&[(2, "b")]));
    assert_eq!(departed(&[("misplaced", Some("c"))]), []);
    assert_eq!(departed(&[]), size.leaving);
}

#[test]
fn shrink_reaches_count_despite_misplaced_pods() {
    let goes = |size: &AttemptSize, all: &[(&str, Option<&str>)]| wanted(size, &pods(all), &[]).to_delete;
    let one_less = size(&[(0, "a"), (1, "a")], &[(2, "b")]);
    assert_eq!(goes(&one_less, &[("p0", Some("a")), ("p1", Some("c")), ("p2", Some("a"))]), names(&["p1"]));
    assert_eq!(
        goes(&one_less, &[("p0", Some("a")), ("p1", Some("c")), ("p2", None)]),
        names(&["p2"]),
        "it has no work"
    );
    assert_eq!(goes(&one_less, &[("p0", Some("a")), ("p1", Some("c"))]), names(&[]));
}

#[test]
fn terminating_pods_are_counted_like_kuberay() {
    let mut there = pods(&[("p0", Some("a")), ("p1", Some("a")), ("p2", Some("b"))]);
    there.get_mut("p2").unwrap().metadata.deletion_timestamp =
        serde_json::from_value(json!("2026-01-01T00:01:00Z")).unwrap();
    assert_eq!(wanted(&size(&[(0, "a"), (1, "a")], &[(2, "b")]), &there, &[]).to_delete, names(&["p2"]));
    // It is not named if it is to be replaced: the new pod waits for the capacity of the old one.
    assert_eq!(wanted(&size(&[(0, "a"), (1, "a"), (2, "b")], &[]), &there, &[]).to_delete, names(&[]));
}

#[test]
fn pending_workers_are_dropped_to_launch_size() {
    let mut size = size(&[(0, "a"), (1, "a"), (2, "b"), (3, "b")], &[]);
    let there = pods(&[("p0", Some("a")), ("p1", Some("a")), ("p2", Some("b")), ("p3", None)]);
    assert_eq!(size.waits(&there), BTreeSet::from([WorkerWait { group: workers(), pod: "p3".to_owned() }]));
    assert_eq!(size.give_up(&workers(), 1, 2, &there), 1);
    assert_eq!((size.members.len(), &size.missing[..]), (3, &members(&[(3, "b")])[..]));
    assert_eq!(wanted(&size, &there, &[]).to_delete, names(&["p3"]), "a pod that comes late finds nothing");
    // The other pods do not exist, and two were launched.
    let none = pods(&[]);
    assert_eq!(size.waits(&none).len(), 3);
    assert_eq!(size.give_up(&workers(), 3, 2, &none), 1);
    assert_eq!(size.members, members(&[(0, "a"), (1, "a")]));
}

#[test]
fn ranks_are_never_reused() {
    let first = AttemptSize::after_order(size(&[(0, "a"), (1, "a"), (4, "b")], &[(3, "b")]), None);
    assert_eq!(first.next[&workers()], 5);
    let mut given_up = first.clone();
    given_up.give_up(&workers(), 1, 2, &pods(&[("p0", Some("a")), ("p1", Some("a"))]));
    // The coordinators may not know yet that it was given up, or may have ordered it to leave.
    let unaware = AttemptSize::after_order(size(&[(0, "a"), (1, "a"), (4, "b"), (5, "c")], &[]), Some(&given_up));
    assert_eq!((unaware.members, unaware.missing), (members(&[(0, "a"), (1, "a"), (5, "c")]), members(&[(4, "b")])));
    let aware = AttemptSize::after_order(size(&[(0, "a"), (1, "a")], &[(4, "b")]), Some(&given_up));
    assert_eq!((aware.leaving, aware.missing.len(), aware.next[&workers()]), (members(&[(4, "b")]), 0, 5));
    // A later agent learns of it as a member, so that its rank is not used again.
    let order = order(json!({}), &[("head", 1), ("workers", 2)]);
    let (assignment, known) = given_up.known(&order);
    assert_eq!(assignment.members, members(&[(0, "a"), (1, "a"), (4, "b")]));
    assert_eq!((known.leaving, known.next[&workers()]), (members(&[(3, "b")]), 5));
}

#[test]
fn resize_preserves_unrelated_ray_cluster_fields() {
    let spec = json!({"ray": {"image": "i", "entrypoint": "e", "head": {"cpu": "1", "memory": "1Gi"},
        "workers": [{"min": 2, "max": 4, "cpu": "1", "memory": "1Gi"}]}});
    let launched = order(spec, &[("head", 1), ("workers", 2)]);
    let mut cluster = json!({"metadata": {"name": "c", "resourceVersion": "7"}, "status": {"state": "ready"}});
    cluster["spec"] = laid_out(&launched, SparkSubmitter::Operator).objects[1].object["spec"]["rayClusterSpec"].clone();
    let before = cluster.clone();

    let size = size(&[(0, "n"), (1, "n"), (2, "m")], &[]);
    let made = laid_out(&size.applied_to(&launched), SparkSubmitter::Operator);
    let want = size.targets(&pods(&[("p0", Some("n")), ("p1", Some("n"))]), &names(&[]));
    let grown = resized_cluster(cluster, &want, &made).unwrap();
    let group = &grown["spec"]["workerGroupSpecs"][0];
    assert_eq!((&group["replicas"], &group["minReplicas"], &group["maxReplicas"]), (&json!(3), &json!(3), &json!(3)));
    let preferred = |group: &Value| {
        let nodes = &group["template"]["spec"]["affinity"]["nodeAffinity"];
        let terms = nodes["preferredDuringSchedulingIgnoredDuringExecution"].as_array().unwrap().clone();
        terms.iter().map(|term| term["preference"]["matchFields"][0]["values"][0].clone()).collect::<Vec<_>>()
    };
    assert_eq!(preferred(group), ["n", "m", "m"], "where one is lacking comes first");
    assert_eq!(resized_cluster(grown.clone(), &want, &made), None, "it is so already");
    // The rest is unchanged: KubeRay's own additions, and the resource version that protects
    // changes of others.
    let mut rest = grown.clone();
    rest["spec"]["workerGroupSpecs"][0] = before["spec"]["workerGroupSpecs"][0].clone();
    assert_eq!(rest, before);

    let shrunk = super::size::size(&[(0, "n"), (1, "n")], &[(2, "m")]);
    let want = shrunk.targets(&pods(&[("p0", Some("n")), ("p1", Some("n")), ("p2", Some("m"))]), &names(&[]));
    let shrunk =
        resized_cluster(grown, &want, &laid_out(&shrunk.applied_to(&launched), SparkSubmitter::Operator)).unwrap();
    assert_eq!(shrunk["spec"]["workerGroupSpecs"][0]["replicas"], 2);
    assert_eq!(pods_named_for_deletion(&shrunk).collect::<Vec<_>>(), ["p2"]);
    assert_eq!(preferred(&shrunk["spec"]["workerGroupSpecs"][0]), ["n"]);
}

#[test]
fn legacy_record_defaults_to_launch_size() {
    let order = order(json!({}), &[("head", 1), ("workers", 2)]);
    let old =
        json!({"attempt": order.attempt, "creator": "c", "order": order, "number": 3, "devices": {"by_group": {}}});
    let record: AttemptRecord = serde_json::from_value(old).unwrap();
    let launch = record.known().launch.unwrap();
    assert_eq!((launch.number, launch.sized, launch.assignment.members.len()), (CommandNumber(3), None, 3));
    assert_eq!(record.current_order(), Some(order));
}
