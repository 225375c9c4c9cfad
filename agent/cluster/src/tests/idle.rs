//! An attempt is listed as idle only if every device that it may be using is idle.

use protocol::capacity::{CapacityFrame, Changes};
use protocol::codec::encode_frame;
use protocol::node::{Activity, ActivitySource, Holders, NodeFrame};

use super::claims::{claimable, claims};
use super::counted::in_parts;
use super::holders::{held, known, pods};
use super::kubernetes::cluster_node;
use super::table::{device, frame};
use super::*;

const UNKNOWN: u8 = u8::MAX;
const NONE: [u128; 0] = [];

fn readings(name: &str, activity: &[u8]) -> NodeFrame {
    let devices = (0..).zip(activity).map(|(index, &percent)| {
        let mut report = device(index, Some(0));
        report.activity = (percent != UNKNOWN).then_some(Activity { percent, source: ActivitySource::GpmSm });
        report
    });
    frame(name, 1, true, devices.collect())
}

fn allocate(table: &mut Table, name: &str, workload: u128, gpu_milli: u64) {
    let Order::Launch(mut order) = launch(workload, 1, 1) else { unreachable!() };
    order.placement[0].each.gpu_milli = gpu_milli;
    order.placement[0].nodes[0].node = node(name);
    table.allocate(&order).unwrap();
}

/// Node a, with workloads that are numbered from 1.
struct SharedNode {
    table: Table,
    holders: Option<Holders>,
}

impl SharedNode {
    fn new(mut table: Table, gpu_milli: &[u64]) -> Self {
        (1..).zip(gpu_milli).for_each(|(workload, milli)| allocate(&mut table, "a", workload, *milli));
        Self { table, holders: None }
    }

    fn in_kubernetes(node: ClusterNode, gpu_milli: &[u64], pods: NodePods) -> Self {
        let mut table = Table::default();
        table.kubernetes_changed(vec![(node.clone(), NodePods::default())], &[], MonotonicMs(0));
        let mut shared = Self::new(table, gpu_milli);
        shared.table.kubernetes_changed(vec![(node, pods)], &[], MonotonicMs(0));
        shared
    }

    fn idle_at(&mut self, activity: &[u8]) -> Vec<u128> {
        self.table.node_frame(&NodeFrame { holders: self.holders.clone(), ..readings("a", activity) }, MonotonicMs(0));
        self.table.columns().idle_attempts[0].iter().map(|attempt| attempt.workload.0).collect()
    }
}

fn two_pods() -> SharedNode {
    SharedNode::in_kubernetes(cluster_node("a", 4), &[1000, 1000], pods(&[("p1", Some(1), 1), ("p2", Some(2), 1)]))
}

#[test]
fn processes_are_judged_by_their_own_devices() {
    let mut node = SharedNode::new(Table::new(&config().nodes), &[1000, 2000, 0]);
    assert_eq!(node.idle_at(&[35, 4, 4, 0]), [2]);
    assert_eq!(node.idle_at(&[0, 0, 5, 90]), [1], "one busy GPU is enough");
    assert_eq!(node.idle_at(&[0, 0, UNKNOWN, 0]), [1]);
    assert_eq!(node.idle_at(&[0, 0]), [1], "a device has disappeared");
    node.table.release(attempt(1));
    assert!(node.table.columns().idle_attempts[0].is_empty());
}

#[test]
fn share_is_charged_with_all_activity_of_its_device() {
    let mut node = SharedNode::new(Table::new(&config().nodes), &[250, 750]);
    assert_eq!(node.idle_at(&[1, 90]), [1, 2]);
    assert_eq!(node.idle_at(&[2, 90]), [2]);
    assert_eq!(node.idle_at(&[4, 0]), NONE);
}

#[test]
fn kubelet_overrides_journal() {
    let mut node = two_pods();
    node.holders = known(&[held("p1", &["GPU-3"]), held("p2", &["GPU-0"])]);
    assert_eq!(node.idle_at(&[0, 90, 0, 35]), [2]);
    assert_eq!(node.idle_at(&[35, 0, UNKNOWN, 0]), [1]);
    node.holders = known(&[held("p1", &["GPU-unread"]), held("p2", &["GPU-0"])]);
    assert_eq!(node.idle_at(&[0; 4]), [2]);
}

#[test]
fn whole_node_must_be_idle_without_kubelet() {
    let mut node = two_pods();
    assert_eq!(node.idle_at(&[0, 0, 0, 35]), NONE);
    assert_eq!(node.idle_at(&[0; 4]), [1, 2]);
}

#[test]
fn unlisted_pod_may_use_any_device_without_live_owner() {
    let mut node = two_pods();
    node.holders = known(&[held("deleted", &["GPU-3"]), held("p2", &["GPU-0"])]);
    assert_eq!(node.idle_at(&[0, 0, 0, 35]), [2]);
    assert_eq!(node.idle_at(&[35, 0, 0, 0]), [1]);
}

#[test]
fn pod_beyond_members_keeps_attempt_busy() {
    let pods = pods(&[("old", Some(1), 1), ("new", Some(1), 1)]);
    let mut node = SharedNode::in_kubernetes(cluster_node("a", 2), &[1000], pods);
    node.holders = known(&[held("old", &["GPU-0"]), held("old", &["GPU-0"])]);
    assert_eq!(node.idle_at(&[0, 35]), NONE);
}

#[test]
fn time_slices_follow_their_device() {
    let pods = pods(&[("p1", Some(1), 1), ("p2", Some(2), 1), ("p3", Some(3), 1)]);
    let mut node = SharedNode::in_kubernetes(in_parts("a", 6, 2), &[500; 3], pods);
    node.holders = known(&[held("p1", &["GPU-1::0"]), held("p2", &["GPU-0::1"])]);
    assert_eq!(node.idle_at(&[35, 0, 0]), [1], "the third pod may be on the busy device");
}

#[test]
fn claims_name_devices() {
    let mut node = SharedNode::in_kubernetes(claimable("a", 4, &[]), &[1000; 3], claims(&[(3, Some(1)), (0, Some(2))]));
    assert_eq!(node.idle_at(&[0, 0, 0, 35]), [2]);
}

#[test]
fn deltas_carry_only_changed_lists() {
    let declared = config().nodes.remove(0);
    let nodes: Vec<_> = (0..5_000).map(|n| DeclaredNode { name: node(&format!("n{n}")), ..declared.clone() }).collect();
    let mut table = Table::new(&nodes);
    for (workload, node) in (0..).zip(&nodes) {
        allocate(&mut table, node.name.as_str(), workload, 1000);
        table.node_frame(&readings(node.name.as_str(), &[50; 8]), MonotonicMs(0));
    }
    let mut uplink = Uplink::new(Pace::default());
    uplink.poll(&table, CommandNumber(0), MonotonicMs(0)).unwrap();
    let listed = |attempts| Changes { gaps: vec![4_321], values: vec![attempts] };
    let steps = [(0, listed(vec![attempt(4_321)])), (3, Changes::default()), (60, listed(vec![]))];
    for (second, (percent, expected)) in (1..).zip(steps) {
        let now = MonotonicMs(second * 1_000);
        table.clear_changed();
        table.node_frame(&readings("n4321", &[percent; 8]), now);
        uplink.note(&table);
        let frame = uplink.poll(&table, CommandNumber(0), now).unwrap();
        assert!(encode_frame(&frame).unwrap().len() < 100);
        let CapacityFrame::Delta(delta) = frame else { panic!("expected a delta") };
        assert_eq!(delta.idle_attempts, expected);
    }
}
