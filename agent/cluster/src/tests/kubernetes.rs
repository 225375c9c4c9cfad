//! Rows of Kubernetes nodes: the free capacity, the owners of the rest, and when the information
//! becomes stale.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use protocol::capacity::{DeviceState, NodeState, Source};

use super::table::{device, frame};
use super::*;

pub fn cluster_node(name: &str, devices: u16) -> ClusterNode {
    ClusterNode {
        name: node(name),
        sku: Some(Sku::parse("H100").unwrap()),
        offer: Offer::whole(devices),
        cpu_milli: 64_000,
        memory_mib: 512_000,
        max_pods: 110,
        zone: None,
        traits: Default::default(),
        closed: None,
        passed_over: None,
        domains: vec![],
    }
}

pub fn worker() -> MemberPod {
    MemberPod { group: "workers".parse().unwrap(), is_terminating: false, takes: Resources::ZERO }
}

fn takes(cpu_milli: u64, gpus: u64) -> Resources {
    Resources { cpu_milli, memory_mib: cpu_milli, gpu_milli: 1000 * gpus }
}

pub fn others(cpu_milli: u64, gpus: u64) -> NodePods {
    NodePods { others: takes(cpu_milli, gpus), ..NodePods::default() }
}

fn put(table: &mut Table, node: ClusterNode, pods: NodePods) {
    table.kubernetes_changed(vec![(node, pods)], &[], MonotonicMs(0));
}

fn count(table: &Table, state: DeviceState) -> usize {
    table.columns().device_state.iter().filter(|s| **s == state).count()
}

#[test]
fn foreign_pods_reduce_free_capacity() {
    let mut table = Table::default();
    put(&mut table, cluster_node("a", 4), others(1_500, 1));
    let columns = table.columns();
    assert_eq!((columns.source[0], columns.cpu_milli[0], columns.free_cpu_milli[0]), (Source::Label, 64_000, 62_500));
    assert_eq!((columns.memory_mib[0], columns.free_memory_mib[0]), (512_000, 510_500));
    use DeviceState::*;
    assert_eq!(columns.device_state, [Free, Free, Free, Foreign]);
    assert_eq!(columns.activity, [protocol::capacity::ACTIVITY_UNKNOWN; 4], "nothing is read of them");
    let Order::Launch(order) = launch(1, 2, 1) else { unreachable!() };
    assert_eq!(table.allocate(&order).unwrap().members[1].devices, [1]);
    put(&mut table, cluster_node("a", 4), others(0, 3));
    assert_eq!(table.columns().device_state, [Held, Held, Foreign, Foreign], "never more than there are");
    put(&mut table, cluster_node("a", 4), others(u64::MAX, 0));
    assert_eq!(table.columns().free_cpu_milli, [0]);
}

#[test]
fn member_takes_exactly_one_pod_slot() {
    let mut table = Table::default();
    put(&mut table, cluster_node("a", 4), NodePods { count: 100, ..NodePods::default() });
    assert_eq!(table.columns().free_pods, [10]);
    let Order::Launch(order) = launch(1, 2, 1) else { unreachable!() };
    table.allocate(&order).unwrap();
    assert_eq!(table.columns().free_pods, [8]);
    let mut pods = NodePods { count: 101, ..NodePods::default() };
    pods.members.add(attempt(1), &worker());
    put(&mut table, cluster_node("a", 4), pods);
    assert_eq!(table.columns().free_pods, [8]);
}

#[test]
fn attempt_pods_are_never_counted_twice() {
    let mut table = Table::default();
    let mut pods = others(0, 0);
    pods.attempts.insert(attempt(1), takes(1_000, 1));
    pods.members.add(attempt(1), &worker());
    put(&mut table, cluster_node("a", 4), pods.clone());
    put(&mut table, cluster_node("b", 4), pods);
    let free = |t: &Table| (t.columns().free_cpu_milli, count(t, DeviceState::Held), count(t, DeviceState::Foreign));
    assert_eq!(free(&table), (vec![63_000, 63_000], 0, 2), "the journal knows nothing of it");
    let Order::Launch(order) = launch(1, 1, 1) else { unreachable!() };
    table.allocate(&order).unwrap();
    assert_eq!(free(&table), (vec![63_000, 63_000], 2, 0), "also on the node where it has no member");
    table.release(attempt(1));
    assert_eq!(free(&table), (vec![63_000, 63_000], 0, 2), "its pods are still there");
    put(&mut table, cluster_node("a", 4), others(0, 0));
    table.kubernetes_changed(vec![], &[node("b")], MonotonicMs(0));
    assert_eq!(free(&table), (vec![64_000], 0, 0));
}

#[test]
fn busy_devices_count_as_foreign_first() {
    let mut table = Table::default();
    put(&mut table, cluster_node("a", 4), others(0, 1));
    let mut sick = device(3, Some(0));
    sick.health = protocol::node::DeviceHealth::Sick { cause: "XID 79".into() };
    let read = vec![device(0, Some(60_000)), device(1, Some(0)), device(2, Some(60_000)), sick];
    table.node_frame(&frame("a", 1, true, read), MonotonicMs(0));
    use DeviceState::*;
    assert_eq!(table.columns().source[0], Source::Measured);
    assert_eq!(table.columns().device_state, [Ghost, Free, Foreign, Sick]);
    // The device plugin has excluded the unhealthy device as well.
    put(&mut table, cluster_node("a", 3), others(0, 2));
    assert_eq!(table.columns().device_state, [Foreign, Free, Foreign, Sick]);
    // Without a device plugin nothing can be placed there, whatever is measured.
    put(&mut table, cluster_node("a", 0), others(0, 0));
    assert_eq!(table.columns().device_state, [Foreign, Foreign, Foreign, Sick]);
    // The model that the devices report has precedence over the label.
    let labelled = ClusterNode { sku: Some(Sku::parse("L4").unwrap()), ..cluster_node("a", 3) };
    put(&mut table, labelled, others(0, 0));
    assert_eq!(table.columns().skus, [Sku::parse("H100").unwrap()]);
}

#[test]
fn table_tracks_cordoned_and_deleted_nodes() {
    let mut table = Table::default();
    put(&mut table, cluster_node("a", 4), others(0, 0));
    put(&mut table, cluster_node("b", 2), others(0, 1));
    let closed = ClusterNode { closed: Some("it is cordoned".into()), ..cluster_node("a", 4) };
    put(&mut table, closed, others(0, 0));
    assert_eq!(table.columns().state, [NodeState::Cordoned, NodeState::Ready]);
    let Order::Launch(order) = launch(1, 1, 4) else { unreachable!() };
    table.allocate(&order).unwrap();
    let before = table.generation();
    table.kubernetes_changed(vec![], &[node("a"), node("nowhere")], MonotonicMs(0));
    let columns = table.columns();
    assert_eq!((columns.name.as_slice(), columns.devices.as_slice()), (&[node("b")][..], &[2][..]));
    assert_eq!(columns.device_state, [DeviceState::Free, DeviceState::Foreign]);
    assert!(table.generation() > before, "only a snapshot can say it");
    // The node returns, and attempts still have their devices there.
    put(&mut table, cluster_node("a", 4), others(0, 0));
    assert_eq!(count(&table, DeviceState::Held), 4);
    put(&mut table, cluster_node("b", 3), others(0, 1));
    assert_eq!(table.columns().devices, [3, 4]);
    assert_eq!(count(&table, DeviceState::Held), 4);
}

#[test]
fn rows_go_stale_without_api_server() {
    let mut a = open(&Disk::default(), vec![]).0;
    let kubernetes = |input| Input::Kubernetes(input);
    let changed = KubernetesInput::Changed { nodes: vec![(cluster_node("k", 4), others(0, 0))], gone: vec![] };
    step(&mut a, 1_000, kubernetes(changed));
    let states = |a: &Agent| a.table().columns().state;
    use NodeState::*;
    step(&mut a, 31_000, Input::Tick);
    assert_eq!(states(&a), [Ready, Ready, Ready]);
    step(&mut a, 31_001, Input::Tick);
    assert_eq!(states(&a), [Ready, Ready, Stale], "what is declared needs no API server");
    step(&mut a, 31_050, kubernetes(KubernetesInput::Current { age_ms: 30_001 }));
    step(&mut a, 31_050, Input::Tick);
    assert_eq!(states(&a)[2], Stale);
    step(&mut a, 31_100, kubernetes(KubernetesInput::Current { age_ms: 100 }));
    step(&mut a, 31_100, Input::Tick);
    assert_eq!(states(&a)[2], Ready);
}

#[test]
fn measured_node_outside_cluster_is_cordoned() {
    let mut table = Table::default();
    table.node_frame(&frame("x", 1, true, vec![device(0, Some(0))]), MonotonicMs(0));
    assert_eq!(table.columns().state, [NodeState::Ready]);
    put(&mut table, cluster_node("a", 1), others(0, 0));
    assert_eq!(table.columns().state, [NodeState::Cordoned, NodeState::Ready]);
    put(&mut table, cluster_node("x", 1), others(0, 0));
    assert_eq!(table.columns().state, [NodeState::Ready, NodeState::Ready]);
    table.kubernetes_changed(vec![], &[node("x")], MonotonicMs(0));
    assert_eq!(table.nodes(), 1);
    use crate::table::FrameOutcome;
    let delta = table.node_frame(&frame("x", 2, false, vec![device(0, Some(0))]), MonotonicMs(0));
    assert_eq!(delta, FrameOutcome::Gap, "it has to say everything again");
    table.node_frame(&frame("x", 3, true, vec![device(0, Some(0))]), MonotonicMs(0));
    assert_eq!(table.columns().state, [NodeState::Ready, NodeState::Cordoned]);
}

#[derive(Debug, Clone)]
enum Move {
    Put { node: u8, devices: u16, cpu: u64, closed: bool, sku: bool, pods: Vec<(Option<u8>, u64, u64)> },
    Gone { node: u8 },
    Launch { node: u8, members: u32, gpus: u64 },
    End { attempt: u8 },
    Read { node: u8, used: Vec<bool>, sick: Option<u8> },
    Wait { ms: u64, heard: bool },
}

fn moves() -> impl Strategy<Value = Move> {
    let pod = (prop::option::of(0u8..12), 0u64..20_000, 0u64..3);
    let pods = prop::collection::vec(pod, 0..4);
    prop_oneof![
        6 => (0u8..5, 0u16..9, 0u64..70_000, any::<bool>(), any::<bool>(), pods)
            .prop_map(|(node, devices, cpu, closed, sku, pods)| Move::Put { node, devices, cpu, closed, sku, pods }),
        2 => (0u8..5).prop_map(|node| Move::Gone { node }),
        4 => (0u8..5, 1u32..4, 0u64..4).prop_map(|(node, members, gpus)| Move::Launch { node, members, gpus }),
        3 => (0u8..12).prop_map(|attempt| Move::End { attempt }),
        2 => (0u8..5, prop::collection::vec(any::<bool>(), 1..9), prop::option::of(0u8..9))
            .prop_map(|(node, used, sick)| Move::Read { node, used, sick }),
        1 => (0u64..20_000, any::<bool>()).prop_map(|(ms, heard)| Move::Wait { ms, heard }),
    ]
}

/// The pods of a node, each with its attempt and its resources.
type Pods = Vec<(Option<AttemptId>, Resources)>;

/// All events so far, for a recount.
#[derive(Default)]
struct Model {
    nodes: BTreeMap<NodeName, (ClusterNode, Pods)>,
    holds: BTreeMap<AttemptId, Assignment>,
    each: BTreeMap<AttemptId, Resources>,
    /// By node: whether each device is used and unhealthy, and the time of the reading.
    read: BTreeMap<NodeName, (Vec<(bool, bool)>, u64)>,
    heard: Option<u64>,
    now: u64,
}

/// The numbers of a row that can be computed without the table.
#[derive(Debug, PartialEq, Eq)]
struct CountedRow {
    sku: bool,
    source: Source,
    state: NodeState,
    cpu: (u64, u64),
    memory: (u64, u64),
    held: BTreeSet<u16>,
    sick: BTreeSet<u16>,
    free: usize,
    foreign: usize,
    ghosts: usize,
}

impl Model {
    fn count(&self, name: &NodeName) -> CountedRow {
        let kubernetes = self.nodes.get(name);
        let read = self.read.get(name);
        let (mut cpu, mut memory, mut foreign_gpus) = (0, 0, 0);
        let mut held: BTreeSet<u16> = BTreeSet::new();
        for (attempt, assignment) in &self.holds {
            for member in assignment.members.iter().filter(|m| m.node == *name) {
                cpu += self.each[attempt].cpu_milli;
                memory += self.each[attempt].memory_mib;
                held.extend(&member.devices);
            }
        }
        // None of these pods has a group label.
        let mut own_gpus: BTreeMap<AttemptId, usize> = BTreeMap::new();
        for (attempt, takes) in kubernetes.iter().flat_map(|(_, pods)| pods) {
            cpu += takes.cpu_milli;
            memory += takes.memory_mib;
            match attempt.filter(|attempt| self.holds.contains_key(attempt)) {
                Some(attempt) => *own_gpus.entry(attempt).or_default() += takes.gpus() as usize,
                None => foreign_gpus += takes.gpus(),
            }
        }
        let planned =
            |attempt| self.holds[attempt].members.iter().filter(|m| m.node == *name).flat_map(|m| &m.devices).count();
        let unplanned: usize = own_gpus.iter().map(|(attempt, gpus)| gpus.saturating_sub(planned(attempt))).sum();
        let offered = kubernetes.map_or(0, |(node, _)| usize::from(node.offer.devices()));
        let devices: Vec<(bool, bool)> =
            read.map_or_else(|| vec![(false, false); offered], |(devices, _)| devices.clone());
        let place = |is: &dyn Fn(usize, (bool, bool)) -> bool| -> BTreeSet<u16> {
            let found = devices.iter().enumerate().filter(|(i, d)| is(*i, **d));
            found.map(|(i, _)| i as u16).collect()
        };
        let sick = place(&|_, (_, sick)| sick);
        // An attempt that has pods gives up idle devices for busy ones that nothing else explains.
        let mut busy = Vec::from_iter(place(&|i, (used, sick)| used && !sick && !held.contains(&(i as u16))));
        busy.truncate(busy.len().saturating_sub(foreign_gpus as usize));
        let mut busy = busy.into_iter();
        held.clear();
        for (attempt, assignment) in &self.holds {
            let has_pods = own_gpus.contains_key(attempt);
            for &planned in assignment.members.iter().filter(|m| m.node == *name).flat_map(|m| &m.devices) {
                let is_idle = devices.get(usize::from(planned)) == Some(&(false, false));
                let device = (has_pods && is_idle).then(|| busy.next()).flatten().unwrap_or(planned);
                // A device that was given up may have been planned again. One of its attempts then takes another.
                if !held.insert(device) && usize::from(device) < devices.len() {
                    let others = [false, true].map(|wanted| place(&|_, (used, sick)| used == wanted && !sick));
                    let other = others.into_iter().flatten().find(|other| !held.contains(other));
                    held.extend(other);
                }
            }
        }
        let spare = [true, false]
            .map(|wanted| place(&|i, (used, sick)| used == wanted && !sick && !held.contains(&(i as u16))));
        held.extend(spare.into_iter().flatten().take(unplanned));
        let ours = place(&|i, (_, sick)| !sick && held.contains(&(i as u16)));
        let used = place(&|i, (used, sick)| used && !sick && !held.contains(&(i as u16))).len();
        let unused = devices.len() - sick.len() - ours.len() - used;
        let unoffered = (devices.len() - sick.len()).saturating_sub(offered);
        let out = if kubernetes.is_some() { (foreign_gpus as usize + unoffered).min(used + unused) } else { 0 };
        let total = kubernetes.map_or((0, 0), |(node, _)| (node.cpu_milli, node.memory_mib));
        let silent = self.heard.is_none_or(|at| self.now - at > KUBERNETES_SILENT_AFTER_MS);
        let unread = read.is_some_and(|(_, at)| self.now - at > STALE_AFTER_MS);
        let state = if unread || kubernetes.is_some() && silent {
            NodeState::Stale
        } else if kubernetes.is_some_and(|(node, _)| node.closed.is_some())
            || kubernetes.is_none() && self.heard.is_some()
        {
            NodeState::Cordoned
        } else {
            NodeState::Ready
        };
        CountedRow {
            sku: read.is_some() || kubernetes.is_some_and(|(node, _)| node.sku.is_some()),
            source: if read.is_some() { Source::Measured } else { Source::Label },
            state,
            cpu: (total.0, total.0.saturating_sub(cpu)),
            memory: (total.1, total.1.saturating_sub(memory)),
            held: ours,
            sick,
            free: unused - out.saturating_sub(used),
            foreign: out,
            ghosts: used - out.min(used),
        }
    }
}

fn rows(table: &Table) -> BTreeMap<NodeName, CountedRow> {
    let c = table.columns();
    let mut first = 0;
    let mut rows = BTreeMap::new();
    for (row, name) in c.name.iter().enumerate() {
        let states = &c.device_state[first..first + usize::from(c.devices[row])];
        first += states.len();
        let place = |state| (0u16..).zip(states).filter(|(_, s)| **s == state).map(|(i, _)| i).collect::<BTreeSet<_>>();
        let counted = CountedRow {
            sku: c.sku[row] != 0,
            source: c.source[row],
            state: c.state[row],
            cpu: (c.cpu_milli[row], c.free_cpu_milli[row]),
            memory: (c.memory_mib[row], c.free_memory_mib[row]),
            held: place(DeviceState::Held),
            sick: place(DeviceState::Sick),
            free: place(DeviceState::Free).len(),
            foreign: place(DeviceState::Foreign).len(),
            ghosts: place(DeviceState::Ghost).len(),
        };
        rows.insert(name.clone(), counted);
    }
    rows
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// After any sequence of events, the table equals a recount of the current state.
    #[test]
    fn table_matches_fresh_recount(moves in prop::collection::vec(moves(), 1..60)) {
        let (mut table, mut model) = (Table::default(), Model::default());
        let mut sequence = 0;
        for mv in moves {
            let now = MonotonicMs(model.now);
            let name = |n: u8| node(&format!("n{n}"));
            match mv {
                Move::Put { node: n, devices, cpu, closed, sku, pods } => {
                    let mut there = ClusterNode { cpu_milli: cpu, memory_mib: cpu * 2, ..cluster_node(name(n).as_str(), devices) };
                    there.closed = closed.then(|| "closed".to_owned());
                    there.sku = there.sku.filter(|_| sku);
                    let pods: Vec<_> = pods.into_iter()
                        .map(|(a, cpu, gpus)| (a.map(|a| attempt(a.into())), takes(cpu, gpus)))
                        .collect();
                    let mut sums = NodePods::default();
                    for (attempt, takes) in &pods {
                        match attempt {
                            None => sums.others += *takes,
                            Some(attempt) => *sums.attempts.entry(*attempt).or_default() += *takes,
                        }
                    }
                    model.nodes.insert(there.name.clone(), (there.clone(), pods));
                    model.heard.get_or_insert(model.now);
                    table.kubernetes_changed(vec![(there, sums)], &[], now);
                }
                Move::Gone { node: n } => {
                    if model.nodes.remove(&name(n)).is_some() {
                        model.read.remove(&name(n));
                    }
                    model.heard.get_or_insert(model.now);
                    table.kubernetes_changed(vec![], &[name(n)], now);
                }
                Move::Launch { node: n, members, gpus } => {
                    let workload = (0..12).find(|a| !model.holds.contains_key(&attempt(*a)));
                    let Some(workload) = workload else { continue };
                    let Order::Launch(mut order) = launch(workload, members, gpus) else { unreachable!() };
                    order.placement[0].nodes[0].node = name(n);
                    order.placement[0].sku = None;
                    if let Ok(assignment) = table.allocate(&order) {
                        model.holds.insert(order.attempt, assignment);
                        model.each.insert(order.attempt, order.placement[0].each);
                    }
                }
                Move::End { attempt: a } => {
                    model.holds.remove(&attempt(a.into()));
                    table.release(attempt(a.into()));
                }
                Move::Read { node: n, used, sick } => {
                    sequence += 1;
                    let mut devices = vec![];
                    let mut read = vec![];
                    for (i, used) in (0u8..).zip(used) {
                        let mut one = device(i.into(), Some(if used { 10_000 } else { 0 }));
                        if sick == Some(i) {
                            one.health = protocol::node::DeviceHealth::Sick { cause: "XID 79".into() };
                        }
                        devices.push(one);
                        read.push((used, sick == Some(i)));
                    }
                    model.read.insert(name(n), (read, model.now));
                    table.node_frame(&frame(name(n).as_str(), sequence, true, devices), now);
                }
                Move::Wait { ms, heard } => {
                    model.now += ms;
                    let now = MonotonicMs(model.now);
                    if heard && model.heard.is_some() {
                        model.heard = Some(model.now);
                        table.kubernetes_current(0, now);
                    }
                }
            }
            table.tick(MonotonicMs(model.now));
            let names: BTreeSet<NodeName> = model.nodes.keys().chain(model.read.keys()).cloned().collect();
            let expected: BTreeMap<NodeName, CountedRow> = names.into_iter().map(|n| (n.clone(), model.count(&n))).collect();
            prop_assert_eq!(rows(&table), expected);
        }
    }
}

#[test]
fn missing_nvml_does_not_hide_gpus() {
    let without_nvml = |sequence, full| protocol::node::NodeFrame {
        driver: protocol::node::DriverState::Missing { cause: "no library".into() },
        ..frame("a", sequence, full, vec![])
    };
    let counted = |table: &Table| (count(table, DeviceState::Free), table.columns().source[0]);
    let mut table = Table::default();
    // Its first frame arrives before the list of nodes.
    table.node_frame(&without_nvml(1, true), MonotonicMs(0));
    put(&mut table, cluster_node("a", 2), others(0, 0));
    table.node_frame(&without_nvml(2, false), MonotonicMs(0));
    assert_eq!(counted(&table), (2, Source::Label));
    table.node_frame(&frame("a", 1, true, vec![device(0, Some(0)), device(1, Some(0))]), MonotonicMs(0));
    assert_eq!(counted(&table), (2, Source::Measured));
    // Its pod is replaced by one that can't reach the driver.
    table.node_frame(&without_nvml(1, true), MonotonicMs(0));
    assert_eq!(counted(&table), (2, Source::Label));
}
