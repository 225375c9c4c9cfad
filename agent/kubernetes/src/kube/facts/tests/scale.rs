//! Facts on their way to a replica, in large clusters and over many changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine_state::facts::ClusterFacts;
use protocol::codec::{decode_frame, encode_frame};
use protocol::control::AgentMessage;
use protocol::kubernetes::FactsFrame;

use super::*;

#[derive(Default)]
struct Replica {
    sent: Facts,
    received: ClusterFacts,
    interner: Interner,
}

impl Replica {
    /// Returns the bytes that this took.
    fn catch_up(&mut self, facts: &Facts) -> usize {
        let mut batch = facts.changes_since(&self.sent);
        let mut total = 0;
        while !batch.is_empty() {
            let bytes = encode_frame(&AgentMessage::Facts(FactsFrame::pack(&mut batch))).unwrap();
            assert!(bytes.len() < 256 << 10);
            total += bytes.len();
            let AgentMessage::Facts(frame) = decode_frame(&bytes).unwrap() else { unreachable!() };
            for change in frame.unpack(&mut self.interner).unwrap() {
                assert!(self.received.apply(change), "only changes are sent");
            }
        }
        assert!(self.received.nodes().iter().eq(&facts.nodes));
        assert!(self.received.objects.iter().eq(&facts.objects));
        assert!(self.received.namespaces.iter().eq(&facts.namespaces));
        assert_eq!(self.received.unknown_kinds, facts.unknown_kinds);
        self.sent = facts.clone();
        total
    }
}

#[test]
fn large_cluster_costs_only_its_changes() {
    let mut cluster = Cluster::new();
    let mut labels: Value = (0..149).map(|index| (format!("feature.node.kubernetes.io/cpu-{index}"), "true")).collect();
    for node in (0..5_000).map(|index| format!("node-{index}")) {
        labels["kubernetes.io/hostname"] = node.as_str().into();
        cluster.add_node(&node, json!({"metadata": {"labels": labels}}));
        for app in 0..30 {
            cluster.add_pod(&node, &format!("{node}-{app}"), json!({"metadata": {"labels": {"app": app.to_string()}}}));
        }
    }
    let mut replica = Replica::default();
    assert!(replica.catch_up(cluster.facts()) < 3 << 20);
    for nodes in [&cluster.facts.nodes, replica.received.nodes()] {
        let labels: BTreeSet<_> = nodes.values().flat_map(|node| node.labels.iter()).map(Arc::as_ptr).collect();
        let pods: BTreeSet<_> = nodes.values().flat_map(|node| &node.pods).map(Arc::as_ptr).collect();
        assert_eq!((labels.len(), pods.len()), (149 + 5_000, 30));
    }
    cluster.delete(Update::Pods, "node-7-7");
    assert_eq!(cluster.store.backlog().0, 1);
    assert!(replica.catch_up(cluster.facts()) < 10 << 10);
    assert!(cluster.store.refresh().is_none());
}

#[test]
fn replica_follows_churn_without_leftovers() {
    const NAMES: usize = 701;
    let mut cluster = Cluster::new();
    let mut replica = Replica::default();
    replica.catch_up(cluster.facts());
    let before = cluster.store.backlog();
    let churn = (0..4_000).map(|step| (step * 389 % NAMES, step % 3));
    for (index, version) in churn.chain((0..NAMES).map(|index| (index, 0))) {
        let name = format!("n{index}");
        if version == 0 {
            cluster.delete(Update::Nodes, &name);
            cluster.delete(Update::Namespaces, &name);
            cluster.delete(Update::RuntimeClasses, &name);
        } else {
            cluster.add_node(&name, json!({"metadata": {"labels": {"version": version.to_string()}}}));
            cluster.put(Update::Namespaces, &name, (1..version).map(|_| ("team", "a")).collect());
            cluster.put(Update::RuntimeClasses, &name, RuntimeClass(ObjectFacts::default()));
        }
        if index % 7 == 0 {
            replica.catch_up(cluster.facts());
        }
    }
    cluster.store.apply(Update::RuntimeClasses(TableUpdate::Forbidden));
    replica.catch_up(cluster.facts());
    assert_eq!(cluster.store.backlog(), before);
}

#[test]
fn full_map_takes_no_new_entries() {
    let mut map = imbl::OrdMap::new();
    let accepted =
        [("a", 1), ("b", 1), ("a", 2)].map(|(key, value)| super::super::store::set(&mut map, key, Some(value), 1));
    assert_eq!(accepted, [true, false, true]);
}
