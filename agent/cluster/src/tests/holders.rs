//! Owners of devices with a kubelet's report: exactly the devices that pods have are taken, and
//! never more are free than exist. Without a report, the owners are estimated.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use protocol::capacity::DeviceState::{self, *};
use protocol::node::*;

use super::kubernetes::cluster_node;
use super::table::{device, frame};
use super::*;

pub fn held(pod: &str, devices: &[&str]) -> PodDevices {
    let devices = devices.iter().map(|id| (*id).to_owned()).collect();
    PodDevices { namespace: "d".into(), pod: pod.into(), container: "c".into(), devices }
}

pub fn known(pods: &[PodDevices]) -> Option<Holders> {
    Some(Holders::Known { pods: pods.to_vec() })
}

/// Pods by name, each with its workload and the number of GPUs that it requests.
pub fn pods(all: &[(&str, Option<u128>, u16)]) -> NodePods {
    let mut sums = NodePods::default();
    for &(name, workload, gpus) in all {
        let takes = Resources { gpu_milli: 1000 * u64::from(gpus), ..Resources::ZERO };
        let attempt = workload.map(attempt);
        match attempt {
            Some(attempt) => *sums.attempts.entry(attempt).or_default() += takes,
            None => sums.others += takes,
        }
        let name = PodName { namespace: "d".into(), name: name.into() };
        sums.named.insert(name, PodGpus { attempt, gpus });
    }
    sums
}

/// A table with node a, which has this many measured devices. `used` lists the ones in use.
pub struct DeviceTable {
    pub table: Table,
    sequence: u64,
}

impl DeviceTable {
    pub fn new(devices: u32, used: &[u32]) -> Self {
        let mut scene = Self { table: Table::default(), sequence: 0 };
        scene.pods(devices as u16, &[]);
        scene.read(devices, used);
        scene
    }

    fn read(&mut self, devices: u32, used: &[u32]) {
        self.sequence += 1;
        let memory = |i| Some(if used.contains(&i) { 60_000 } else { 0 });
        let all = (0..devices).map(|i| device(i, memory(i))).collect();
        self.table.node_frame(&frame("a", self.sequence, true, all), MonotonicMs(0));
    }

    pub fn pods(&mut self, devices: u16, all: &[(&str, Option<u128>, u16)]) {
        self.table.kubernetes_changed(vec![(cluster_node("a", devices), pods(all))], &[], MonotonicMs(0));
    }

    pub fn holders(&mut self, holders: Option<Holders>) {
        self.sequence += 1;
        let frame = NodeFrame { holders, ..frame("a", self.sequence, false, vec![]) };
        self.table.node_frame(&frame, MonotonicMs(0));
    }

    pub fn launch(&mut self, workload: u128, members: u32, gpu_milli: u64) -> bool {
        let Order::Launch(mut order) = launch(workload, members, 1) else { unreachable!() };
        order.placement[0].each.gpu_milli = gpu_milli;
        self.table.allocate(&order).is_ok()
    }

    fn states(&self) -> Vec<DeviceState> {
        self.table.columns().device_state
    }
}

#[test]
fn kubelet_assignment_overrides_estimate() {
    // The foreign pod is idle, and a GPU without a pod is in use. An estimate would confuse the
    // two.
    let mut s = DeviceTable::new(4, &[1]);
    s.pods(4, &[("theirs", None, 1)]);
    assert_eq!(s.states(), [Free, Foreign, Free, Free], "nobody says which it is");
    s.holders(known(&[held("theirs", &["GPU-2"])]));
    assert_eq!(s.states(), [Free, Ghost, Foreign, Free]);
    // The journal assigned device 0, but the kubelet chose device 3.
    assert!(s.launch(1, 1, 1_000));
    assert_eq!(s.states(), [Held, Ghost, Foreign, Free], "its pod is not there yet");
    s.pods(4, &[("theirs", None, 1), ("ours", Some(1), 1)]);
    s.holders(known(&[held("ours", &["GPU-3"]), held("theirs", &["GPU-2"])]));
    assert_eq!(s.states(), [Free, Ghost, Foreign, Held]);
    // A frame without holders changes none of them.
    s.holders(None);
    assert_eq!(s.states(), [Free, Ghost, Foreign, Held]);
    // The next attempt gets device 0, whatever the journal says about the first. A full frame
    // without holders leads to an estimate again: the journal has both attempts on the same device,
    // but two devices still count as held.
    assert!(s.launch(2, 1, 1_000));
    s.pods(4, &[("theirs", None, 1), ("ours", Some(1), 1), ("next", Some(2), 1)]);
    assert_eq!(s.states(), [Held, Ghost, Foreign, Held]);
    s.read(4, &[1]);
    assert_eq!(s.states(), [Held, Foreign, Held, Free]);
    s.holders(Some(Holders::Unknown { cause: "no socket".into() }));
    assert_eq!(s.states(), [Held, Foreign, Held, Free]);
}

#[test]
fn pod_known_only_to_kubelet_keeps_device() {
    let mut s = DeviceTable::new(3, &[]);
    s.holders(known(&[held("forgotten", &["GPU-1"])]));
    assert_eq!(s.states(), [Free, Foreign, Free]);
    // The same applies to a pod of an ended attempt until the kubelet has removed it.
    assert!(s.launch(1, 1, 1_000));
    s.pods(3, &[("ours", Some(1), 1)]);
    s.holders(known(&[held("ours", &["GPU-2"])]));
    assert_eq!(s.states(), [Free, Free, Held]);
    s.table.release(attempt(1));
    s.pods(3, &[]);
    assert_eq!(s.states(), [Free, Free, Foreign]);
    s.holders(known(&[]));
    assert_eq!(s.states(), [Free, Free, Free]);
}

#[test]
fn pods_unknown_to_kubelet_count_by_request() {
    let mut s = DeviceTable::new(4, &[0]);
    s.pods(4, &[("one", None, 1), ("two", None, 2)]);
    s.holders(known(&[held("one", &["GPU-1"])]));
    // The used device is most likely one of its two.
    assert_eq!(s.states(), [Foreign, Foreign, Free, Foreign]);
    s.holders(known(&[held("one", &["GPU-1"]), held("two", &["GPU-2", "GPU-3"])]));
    assert_eq!(s.states(), [Ghost, Foreign, Foreign, Foreign]);
    // Only one of the attempt's two pods exists.
    s.pods(4, &[]);
    s.holders(known(&[]));
    s.read(4, &[]);
    assert!(s.launch(1, 2, 1_000));
    s.pods(4, &[("first", Some(1), 1)]);
    s.holders(known(&[held("first", &["GPU-1"])]));
    assert_eq!(s.states(), [Held, Held, Free, Free]);
    s.holders(known(&[held("first", &["GPU-3"])]));
    assert_eq!(s.states(), [Free, Held, Free, Held]);
    // Another pod got the device of its other pod, so that one moves.
    s.holders(known(&[held("first", &["GPU-3"]), held("theirs", &["GPU-1"])]));
    assert_eq!(s.states(), [Held, Foreign, Free, Held]);
    // If there is no free device for it, nothing is free, and foreign pods keep theirs.
    s.holders(known(&[held("first", &["GPU-3"]), held("theirs", &["GPU-0", "GPU-1", "GPU-2"])]));
    assert_eq!(s.states(), [Foreign, Foreign, Foreign, Held]);
}

#[test]
fn devices_match_by_any_identifier() {
    let mut s = DeviceTable::new(4, &[]);
    let mut cut = device(2, Some(0));
    (cut.mig, cut.slices) = (Some(true), vec!["MIG-7".into(), "MIG-8".into()]);
    s.sequence += 1;
    s.table.node_frame(&frame("a", s.sequence, false, vec![cut]), MonotonicMs(0));
    s.holders(known(&[held("shares", &["GPU-1::3"]), held("slice", &["MIG-8"]), held("numbered", &["0"])]));
    assert_eq!(s.states(), [Foreign, Foreign, Foreign, Free]);
    // A device with an unknown name is somewhere on the node.
    s.holders(known(&[held("odd", &["MIG-nowhere", "7"])]));
    assert_eq!(s.states(), [Free, Free, Foreign, Foreign]);
    s.pods(4, &[("odd", None, 2)]);
    assert_eq!(s.states(), [Free, Free, Foreign, Foreign], "it is not counted twice");
}

#[test]
fn whole_devices_cannot_be_shared() {
    let mut s = DeviceTable::new(2, &[]);
    assert!(!s.launch(1, 1, 300), "Kubernetes gives out whole ones");
    assert!(s.launch(2, 1, 1_000));
    assert_eq!((s.states(), s.table.columns().left_milli), (vec![Held, Free], vec![0, 0]));
}

#[test]
fn pod_on_sick_device_blocks_no_other() {
    let mut s = DeviceTable::new(2, &[]);
    let mut sick = device(0, Some(0));
    sick.health = DeviceHealth::Sick { cause: "XID 79".into() };
    s.sequence += 1;
    s.table.node_frame(&frame("a", s.sequence, false, vec![sick]), MonotonicMs(0));
    s.pods(1, &[("theirs", None, 1)]);
    assert_eq!(s.states(), [Sick, Foreign]);
    s.holders(known(&[held("theirs", &["GPU-0"])]));
    assert_eq!(s.states(), [Sick, Free]);
}

/// A pod: its workload, its requested devices, whether the kubelet lists it, and whether the API
/// server knows it.
type AnyPod = (Option<u128>, Vec<u32>, bool, bool);

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    /// A pod's devices are never free or ghosts. Once the kubelet lists every pod, the held and
    /// foreign devices are exactly theirs. There are never more free devices than those without an
    /// allocation or request.
    #[test]
    fn device_states_match_pod_assignments(
        launches in prop::collection::vec(1u32..3, 0..3),
        used in prop::collection::btree_set(0u32..8, 0..8),
        order in Just((0u32..8).collect::<Vec<_>>()).prop_shuffle(),
        kinds in prop::collection::vec((prop::option::weighted(0.6, 0u128..4), 1usize..3, any::<bool>(), prop::bool::weighted(0.8)), 0..5),
        whole in any::<bool>(),
    ) {
        let used: Vec<u32> = used.into_iter().collect();
        let mut s = DeviceTable::new(8, &[]);
        let mut reserved: BTreeMap<u128, usize> = BTreeMap::new();
        for (workload, members) in (0u128..).zip(&launches) {
            prop_assert!(s.launch(workload, *members, 1_000));
            reserved.insert(workload, *members as usize);
        }
        s.read(8, &used);
        // Each pod has its own devices.
        let mut order = order.into_iter();
        let all: Vec<AnyPod> = kinds.into_iter()
            .map(|(workload, gpus, listed, api)| (workload, order.by_ref().take(gpus).collect(), whole || listed, whole || api))
            .collect();
        let names: Vec<String> = (0..all.len()).map(|i| format!("p{i}")).collect();
        let api: Vec<_> = all.iter().zip(&names).filter(|(pod, _)| pod.3).map(|(pod, name)| (&**name, pod.0, pod.1.len() as u16)).collect();
        s.pods(8, &api);
        let ids = |devices: &[u32]| devices.iter().map(|d| format!("GPU-{d}")).collect::<Vec<_>>();
        let listed: Vec<_> = all.iter().zip(&names).filter(|(pod, _)| pod.2)
            .map(|(pod, name)| held(name, &ids(&pod.1).iter().map(String::as_str).collect::<Vec<_>>()))
            .collect();
        s.holders(known(&listed));
        let states = s.states();
        let at = |state| (0u32..8).filter(|d| states[*d as usize] == state).collect::<BTreeSet<u32>>();
        let ours = |pod: &AnyPod| pod.3 && pod.0.is_some_and(|w| reserved.contains_key(&w));
        for pod in all.iter().filter(|pod| pod.2) {
            let expected = if ours(pod) { Held } else { Foreign };
            prop_assert!(pod.1.iter().all(|d| states[*d as usize] == expected), "{:?} of {:?}", pod, states);
        }
        // Held devices: those of the attempts' pods, or the allocated ones if there are more.
        let mut held_by: BTreeMap<u128, usize> = BTreeMap::new();
        for pod in all.iter().filter(|pod| ours(pod)) {
            *held_by.entry(pod.0.unwrap()).or_default() += pod.1.len();
        }
        let held: usize = reserved.iter().map(|(w, given)| (*given).max(held_by.get(w).copied().unwrap_or(0))).sum();
        let foreign: usize = all.iter().filter(|pod| (pod.2 || pod.3) && !ours(pod)).map(|pod| pod.1.len()).sum();
        if held + foreign <= 8 {
            prop_assert_eq!(at(Held).len(), held);
            prop_assert_eq!(at(Foreign).len(), foreign);
            prop_assert!(at(Ghost).iter().all(|d| used.contains(d)));
            prop_assert!(at(Free).iter().all(|d| !used.contains(d)));
        }
        prop_assert!(at(Free).len() <= 8usize.saturating_sub(held + foreign));
    }
}

#[test]
fn busy_devices_are_no_ghosts_under_any_naming_scheme() {
    // The minor numbers are the reverse of the indices.
    let schemes = [
        ("NVIDIA's plugin, as on EKS and AKS", ["GPU-2", "GPU-3"]),
        ("GKE", ["nvidia1", "nvidia0"]),
        ("GKE with MIG or sharing", ["nvidia1/gi3", "nvidia0/vgpu0"]),
        ("an unknown plugin", ["card-a", "card-b"]),
    ];
    for (scheme, names) in schemes {
        let mut s = DeviceTable::new(4, &[]);
        assert!(s.launch(1, 2, 1_000));
        s.pods(4, &[("ours", Some(1), 2)]);
        let read =
            |index| DeviceReport { minor: Some(3 - index), ..device(index, Some(u64::from(index / 2) * 60_000)) };
        s.table.node_frame(&frame("a", 2, true, (0..4).map(read).collect()), MonotonicMs(0));
        s.sequence = 2;
        s.holders(known(&[held("ours", &names)]));
        assert_eq!(s.states(), [Free, Free, Held, Held], "{scheme}");
        let sick = DeviceReport { health: DeviceHealth::Sick { cause: "XID 48".into() }, ..read(3) };
        s.table.node_frame(&frame("a", 4, false, vec![sick]), MonotonicMs(0));
        let own = AttemptState::Failed { class: FailureClass::User, message: "exit 1".into(), exit_code: Some(1) };
        let judged = s.table.with_faults(attempt(1), own);
        assert!(matches!(judged, AttemptState::Failed { class: FailureClass::Infrastructure, .. }), "{scheme}");
    }
}
