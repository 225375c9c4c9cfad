//! The store passes on the same sums as a new count of all objects, whatever happened before.

use std::collections::BTreeMap;

use agent_cluster::{ClusterNode, KubernetesInput, MemberPod, NodePods, Offer, PodGpus, PodName};
use proptest::prelude::*;
use protocol::ids::{AttemptId, AttemptNumber, NodeName, Uid};

use crate::kube::amounts::Takes;
use crate::kube::follow::WatchUpdate;
use crate::kube::node_error::NodeError;
use crate::kube::store::Store;
use crate::kube::summary::PodSummary;

fn name(n: u8) -> NodeName {
    NodeName::new(format!("n{n}")).unwrap()
}

fn node(n: u8, cpu_milli: u64) -> ClusterNode {
    // The offered resource may change with the device plugin's settings.
    let resource = if cpu_milli.is_multiple_of(2) { "nvidia.com/gpu" } else { "nvidia.com/mig-1g.10gb" };
    let offer = Offer { resource: resource.into(), slices: cpu_milli % 2 == 1, ..Offer::whole(4) };
    ClusterNode {
        name: name(n),
        sku: None,
        offer,
        cpu_milli,
        memory_mib: 0,
        max_pods: 110,
        zone: None,
        traits: Default::default(),
        closed: None,
        passed_over: None,
        domains: vec![],
    }
}

fn key(n: u8) -> Box<str> {
    name(n).as_str().into()
}

fn pod(n: u8, cpu_milli: u64, attempt: Option<u8>) -> PodSummary {
    let gpus = [("nvidia.com/gpu", cpu_milli % 3), ("nvidia.com/mig-1g.10gb", cpu_milli % 4)];
    let gpus = gpus.into_iter().filter(|(_, units)| *units > 0).map(|(name, units)| (name.into(), units)).collect();
    let attempt = attempt.map(|a| AttemptId { workload: Uid(a.into()), number: AttemptNumber(1) });
    let member = (cpu_milli % 5 < 4).then(|| MemberPod {
        group: "w".parse().unwrap(),
        is_terminating: cpu_milli % 5 == 1,
        takes: Default::default(),
    });
    PodSummary { node: name(n), takes: Ok(Takes { cpu_milli, memory_mib: 0, gpus }), attempt, member, name: None }
}

/// Returns the pod with a name, if it belongs to an attempt.
fn named(p: u8, pod: PodSummary) -> PodSummary {
    let name = PodName { namespace: "d".into(), name: format!("p{p}").into() };
    PodSummary { name: pod.attempt.map(|_| Box::new(name)), ..pod }
}

/// The nodes as the cluster role knows them.
#[derive(Default)]
struct Received(BTreeMap<NodeName, (ClusterNode, NodePods)>);

impl Received {
    fn take(&mut self, store: &mut Store) {
        let Some(KubernetesInput::Changed { nodes, gone }) = store.take_changes() else { return };
        for name in gone {
            assert!(self.0.remove(&name).is_some(), "{name} was not there");
        }
        nodes.into_iter().for_each(|(node, pods)| drop(self.0.insert(node.name.clone(), (node, pods))));
    }
}

/// Returns the store of a cluster without ResourceClaims and ResourceSlices.
fn store() -> Store {
    let mut store = Store::default();
    store.slices(WatchUpdate::NotServed);
    store.claims(WatchUpdate::NotServed);
    store
}

#[test]
fn store_emits_changes_only_after_initial_lists() {
    let (mut store, mut received) = (store(), Received::default());
    store.nodes(WatchUpdate::Listed(vec![(key(1), Ok(node(1, 10))), (key(2), Ok(node(2, 10)))]));
    assert_eq!(store.take_changes(), None, "its pods are not known yet");
    store.pods(WatchUpdate::Listed(vec![("p".into(), pod(1, 3, None))]));
    received.take(&mut store);
    assert_eq!(received.0.len(), 2);
    assert_eq!(received.0[&name(1)].1.others.cpu_milli, 3);
    assert!(!store.has_changes());
    // A heartbeat of a kubelet, or a label that doesn't matter.
    store.nodes(WatchUpdate::Applied(key(1), Ok(node(1, 10))));
    store.pods(WatchUpdate::Applied("p".into(), pod(1, 3, None)));
    assert!(!store.has_changes());
    store.pods(WatchUpdate::Deleted("p".into()));
    let Some(KubernetesInput::Changed { nodes, gone }) = store.take_changes() else { panic!("it is gone") };
    assert_eq!((nodes, gone), (vec![(node(1, 10), NodePods::default())], vec![]));
}

#[test]
fn cluster_without_nodes_is_reported_once() {
    let mut store = store();
    store.nodes(WatchUpdate::Listed(vec![]));
    store.pods(WatchUpdate::Listed(vec![]));
    assert_eq!(store.take_changes(), Some(KubernetesInput::Changed { nodes: vec![], gone: vec![] }));
    assert_eq!(store.take_changes(), None);
}

#[test]
fn invalid_node_is_excluded_with_one_warning() {
    let (mut store, mut received) = (store(), Received::default());
    store.nodes(WatchUpdate::Listed(vec![
        (key(1), Err(NodeError::Pod("node n1: nonsense".into()))),
        (key(2), Ok(node(2, 10))),
    ]));
    store.pods(WatchUpdate::Listed(vec![]));
    received.take(&mut store);
    assert_eq!(received.0.keys().collect::<Vec<_>>(), [&name(2)]);
    assert_eq!(store.take_warnings(), ["node n1 is excluded from the capacity table: node n1: nonsense"]);
    let bad = PodSummary { takes: Err("pod a/b: nonsense".into()), ..pod(2, 0, None) };
    store.pods(WatchUpdate::Applied("b".into(), bad));
    received.take(&mut store);
    assert!(received.0.is_empty(), "nobody knows what is free there");
    assert_eq!(store.take_warnings(), ["node n2 is excluded from the capacity table: pod a/b: nonsense"]);
    store.pods(WatchUpdate::Applied("c".into(), pod(2, 1, None)));
    received.take(&mut store);
    assert!(store.take_warnings().is_empty(), "it is known");
    store.nodes(WatchUpdate::Applied(key(1), Ok(node(1, 5))));
    store.pods(WatchUpdate::Deleted("b".into()));
    received.take(&mut store);
    assert_eq!(received.0.len(), 2);
    assert_eq!(received.0[&name(2)].1.others.cpu_milli, 1);
}

#[derive(Debug, Clone)]
enum Change {
    PutNode(u8, u64),
    RemoveNode(u8),
    ListNodes(Vec<(u8, u64)>),
    PutPod(u8, u8, u64, Option<u8>),
    RemovePod(u8),
    ListPods(Vec<(u8, u8, u64, Option<u8>)>),
    Send,
}

fn changes() -> impl Strategy<Value = Change> {
    let pod = || (0u8..20, 0u8..5, 0u64..9, prop::option::of(0u8..3));
    prop_oneof![
        3 => (0u8..5, 0u64..9).prop_map(|(n, cpu)| Change::PutNode(n, cpu)),
        1 => (0u8..5).prop_map(Change::RemoveNode),
        1 => prop::collection::btree_map(0u8..5, 0u64..9, 0..5).prop_map(|all| Change::ListNodes(all.into_iter().collect())),
        8 => pod().prop_map(|(p, n, cpu, a)| Change::PutPod(p, n, cpu, a)),
        4 => (0u8..20).prop_map(Change::RemovePod),
        1 => prop::collection::vec(pod(), 0..20).prop_map(Change::ListPods),
        3 => Just(Change::Send),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn emitted_changes_match_recount(changes in prop::collection::vec(changes(), 1..80)) {
        let (mut store, mut received) = (store(), Received::default());
        let (mut nodes, mut pods) = (BTreeMap::new(), BTreeMap::new());
        store.nodes(WatchUpdate::Listed(vec![]));
        store.pods(WatchUpdate::Listed(vec![]));
        let uid = |p: u8| Box::<str>::from(format!("p{p}"));
        for change in changes.into_iter().chain([Change::Send]) {
            match change {
                Change::PutNode(n, cpu) => {
                    nodes.insert(name(n), node(n, cpu));
                    store.nodes(WatchUpdate::Applied(key(n), Ok(node(n, cpu))));
                }
                Change::RemoveNode(n) => {
                    nodes.remove(&name(n));
                    store.nodes(WatchUpdate::Deleted(key(n)));
                }
                Change::ListNodes(all) => {
                    nodes = all.iter().map(|(n, cpu)| (name(*n), node(*n, *cpu))).collect();
                    store.nodes(WatchUpdate::Listed(all.into_iter().map(|(n, cpu)| (key(n), Ok(node(n, cpu)))).collect()));
                }
                Change::PutPod(p, n, cpu, attempt) => {
                    pods.insert(p, named(p, pod(n, cpu, attempt)));
                    store.pods(WatchUpdate::Applied(uid(p), named(p, pod(n, cpu, attempt))));
                }
                Change::RemovePod(p) => {
                    pods.remove(&p);
                    store.pods(WatchUpdate::Deleted(uid(p)));
                }
                Change::ListPods(all) => {
                    pods = all.iter().map(|(p, n, cpu, a)| (*p, named(*p, pod(*n, *cpu, *a)))).collect();
                    let all = all.into_iter().map(|(p, n, cpu, a)| (uid(p), named(p, pod(n, cpu, a))));
                    store.pods(WatchUpdate::Listed(all.collect()));
                }
                Change::Send => {
                    received.take(&mut store);
                    let mut expected: BTreeMap<NodeName, (ClusterNode, NodePods)> =
                        nodes.iter().map(|(name, node)| (name.clone(), (node.clone(), NodePods::default()))).collect();
                    for pod in pods.values() {
                        let Some((node, sums)) = expected.get_mut(&pod.node) else { continue };
                        let takes = pod.takes.clone().unwrap().of(&node.offer.resource);
                        let gpus = PodGpus { attempt: pod.attempt, gpus: takes.gpus() as u16 };
                        sums.named.extend(pod.name.clone().map(|name| (*name, gpus)));
                        sums.count += 1;
                        if let (Some(attempt), Some(member)) = (pod.attempt, &pod.member) {
                            sums.members.add(attempt, member);
                        }
                        match pod.attempt {
                            None => sums.others += takes,
                            Some(attempt) => *sums.attempts.entry(attempt).or_default() += takes,
                        }
                    }
                    prop_assert_eq!(&received.0, &expected);
                }
            }
        }
    }
}
