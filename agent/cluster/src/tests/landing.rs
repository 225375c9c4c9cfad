//! Pods that land on other nodes than were planned, or request more.

use proptest::prelude::*;
use protocol::capacity::DeviceState;
use protocol::progress::JobProgress;

use super::super::landing::MAX_REPORTED_NODES;
use super::claims::claimable;
use super::counted::{in_parts, sliced};
use super::kubernetes::{cluster_node, worker};
use super::*;

const EACH: Resources = Resources { cpu_milli: 1_000, memory_mib: 1_000, gpu_milli: 2_000 };

fn name(index: usize) -> String {
    format!("n{index}")
}

/// Converts the numbers of members on n0, n1 and so on.
fn shares(members: &[u32]) -> Vec<NodeShare> {
    let all = members.iter().enumerate().map(|(at, members)| NodeShare { node: node(&name(at)), members: *members });
    all.filter(|share| share.members > 0).collect()
}

fn order(workload: u128, members: &[u32], gpu_milli: u64) -> Box<LaunchOrder> {
    let Order::Launch(mut order) = launch(workload, 0, 0) else { unreachable!() };
    order.placement[0].nodes = shares(members);
    order.placement[0].each.gpu_milli = gpu_milli;
    order.placement[0].sku = None;
    order
}

fn pods(count: u32, each: Resources, pod: &MemberPod) -> NodePods {
    let mut pods = NodePods { count: count as usize, ..NodePods::default() };
    for _ in 0..count {
        *pods.attempts.entry(attempt(1)).or_default() += each;
        pods.members.add(attempt(1), pod);
    }
    pods
}

/// An agent in Kubernetes, whose nodes have eight GPUs.
struct World {
    agent: Agent,
}

impl World {
    fn taking_over(launch: Option<KnownLaunch>) -> Self {
        let known = launch.map(|launch| KnownAttempt {
            attempt: attempt(1),
            launch: Some(launch),
            outline: Outline::default(),
        });
        let states = known.iter().map(|known| (known.attempt, AttemptState::Running)).collect();
        let from = ExternalState {
            incarnation: Incarnation(5),
            term: Term(1),
            revision: 100,
            attempts: Vec::from_iter(known),
        };
        let config = AgentConfig { nodes: vec![], follows_kubernetes: true, ..config() };
        let mut agent = Agent::open(Journal::rebuilt(from, UNIX), config, states, MonotonicMs(0), UNIX).unwrap().0;
        connect(&mut agent, 0, R1, 1, 60_000);
        Self { agent }
    }

    fn planned(members: &[u32]) -> Self {
        let mut world = Self::taking_over(None);
        world.land(&vec![0; members.len()]);
        world.command(Order::Launch(order(1, members, EACH.gpu_milli)));
        step(&mut world.agent, 0, Input::Runtime { attempt: attempt(1), state: AttemptState::Accepted });
        world
    }

    fn command(&mut self, order: Order) -> Vec<Output> {
        let number = self.agent.last_command().0 + 1;
        step(&mut self.agent, 0, command(R1, number, 1, order))
    }

    fn change(&mut self, nodes: Vec<(ClusterNode, NodePods)>, gone: Vec<NodeName>) -> Vec<Output> {
        step(&mut self.agent, 0, Input::Kubernetes(KubernetesInput::Changed { nodes, gone }))
    }

    fn land(&mut self, bound: &[u32]) -> Vec<Output> {
        let nodes =
            bound.iter().enumerate().map(|(at, count)| (cluster_node(&name(at), 8), pods(*count, EACH, &worker())));
        self.change(nodes.collect(), vec![])
    }

    /// Orders a size, and returns the nodes of the members that have to leave.
    fn resize(&mut self, members: &[u32]) -> Vec<String> {
        let placement = order(1, members, EACH.gpu_milli).placement;
        let out = self.command(Order::Resize(Box::new(ResizeOrder {
            attempt: attempt(1),
            placement,
            grace_ms: 0,
            manifest: None,
        })));
        let leaving = out.into_iter().find_map(|output| match output {
            Output::Resize { leaving, .. } => Some(leaving),
            _ => None,
        });
        leaving.unwrap().iter().map(|member| member.node.to_string()).collect()
    }

    /// Returns how many members count on each node, after checking that all resources agree on that.
    fn counted(&self) -> Vec<u32> {
        let columns = self.agent.table().columns();
        let of_node = |(row, devices): (usize, &[DeviceState])| {
            let members = 110 - columns.free_pods[row];
            let used = Resources {
                cpu_milli: 64_000 - columns.free_cpu_milli[row],
                memory_mib: 512_000 - columns.free_memory_mib[row],
                gpu_milli: 1_000 * devices.iter().filter(|state| **state == DeviceState::Held).count() as u64,
            };
            assert_eq!(used, EACH.times(members.into()));
            u32::from(members)
        };
        columns.device_state.chunks(8).enumerate().map(of_node).collect()
    }

    fn reported(&self) -> Vec<NodeShare> {
        let landed = &self.agent.attempts().next().unwrap().landed;
        let mut nodes: Vec<NodeShare> = landed.iter().flat_map(|group| group.nodes.clone()).collect();
        nodes.sort_by_key(|share| share.node.clone());
        nodes
    }

    fn record(&self, members: &[u32], sized: Option<KnownSize>) -> KnownLaunch {
        let assignment = self.agent.assignment(attempt(1)).unwrap().clone();
        KnownLaunch {
            number: CommandNumber(1),
            order: *order(1, members, EACH.gpu_milli),
            assignment,
            sized,
            job: None,
        }
    }
}

#[test]
fn launches_are_admitted_by_real_nodes() {
    let mut world = World::planned(&[4, 1]);
    assert_eq!(reports(&world.land(&[3, 2])).len(), 1);
    assert_eq!((world.counted(), world.reported()), (vec![3, 2], shares(&[3, 2])));
    assert_eq!(starts(&world.command(Order::Launch(order(2, &[0, 1], 6_000)))), []);
    assert_eq!(starts(&world.command(Order::Launch(order(3, &[1, 2], 2_000)))), [attempt(3)]);
    assert_eq!(world.counted(), [4, 4]);
}

#[test]
fn pods_on_plan_cause_no_report() {
    let mut world = World::planned(&[4, 1]);
    for bound in [[1, 0], [4, 1], [0, 0]] {
        assert_eq!(reports(&world.land(&bound)), []);
        assert_eq!(world.counted(), [4, 1]);
    }
}

#[test]
fn moved_member_stays_when_its_pod_ends() {
    let mut world = World::planned(&[4, 1]);
    world.land(&[3, 2]);
    assert_eq!(reports(&world.land(&[0, 0])), []);
    assert_eq!(world.counted(), [3, 2]);
}

#[test]
fn real_requests_and_submitter_count() {
    let mut world = World::planned(&[2]);
    let mut bound = pods(1, Resources { cpu_milli: 1_500, ..EACH }, &worker());
    bound.attempts.get_mut(&attempt(1)).unwrap().cpu_milli += 200;
    bound.count += 1;
    world.change(vec![(cluster_node("n0", 8), bound)], vec![]);
    let columns = world.agent.table().columns();
    assert_eq!((columns.free_cpu_milli[0], columns.free_pods[0]), (64_000 - 1_500 - 200 - 1_000, 107));
}

#[test]
fn member_of_deleted_node_moves_first() {
    let mut world = World::planned(&[1, 0, 1]);
    world.change(vec![], vec![node("n2")]);
    world.land(&[0, 1]);
    assert_eq!((world.counted(), world.reported()), (vec![1, 1], shares(&[1, 1])));
}

#[test]
fn terminating_pod_counts_without_attracting_members() {
    let mut world = World::planned(&[1, 0]);
    let terminating = pods(1, EACH, &MemberPod { is_terminating: true, ..worker() });
    world.change(vec![(cluster_node("n1", 8), terminating)], vec![]);
    assert_eq!((world.counted(), world.reported()), (vec![1, 1], vec![]));
}

#[test]
fn parts_slices_and_claims_move() {
    use DeviceState::{Free, Held};
    let names = ["n0", "n1"];
    for (nodes, gpu_milli, expected) in [
        (names.map(|name| in_parts(name, 8, 4)), 250, [(Held, 750), (Free, 0)]),
        (names.map(|name| sliced(name, 2)), 1_000, [(Held, 0), (Free, 0)]),
        (names.map(|name| claimable(name, 2, &[])), 1_000, [(Free, 0), (Held, 0)]),
    ] {
        let mut world = World::taking_over(None);
        world.change(nodes.clone().map(|node| (node, NodePods::default())).into(), vec![]);
        world.command(Order::Launch(order(1, &[1], gpu_milli)));
        let mut bound = pods(1, Resources { gpu_milli: 1_000, ..EACH }, &worker());
        bound.claimed.insert("GPU-1".into(), Some(attempt(1)));
        world.change(vec![(nodes[1].clone(), bound)], vec![]);
        let columns = world.agent.table().columns();
        let devices: Vec<_> = columns.device_state.into_iter().zip(columns.left_milli).collect();
        assert_eq!(devices, [[(Free, 0); 2], expected].concat());
    }
}

#[test]
fn resize_only_changes_what_was_intended() {
    for (ordered, leaving, members) in [
        // The coordinator knows the real nodes.
        ([0, 4, 2], vec![], [0, 4, 2]),
        ([0, 3, 1], vec!["n2"], [0, 3, 1]),
        // It still goes by the plan.
        ([0, 4, 1], vec![], [0, 3, 2]),
        ([1, 4, 1], vec![], [1, 3, 2]),
        ([0, 4, 0], vec!["n2"], [0, 3, 1]),
    ] {
        let mut world = World::planned(&[0, 4, 1]);
        world.land(&[0, 3, 2]);
        assert_eq!(world.resize(&ordered), leaving, "{ordered:?}");
        assert_eq!(world.reported(), shares(&members), "{ordered:?}");
    }
}

#[test]
fn successor_finds_moved_members() {
    let mut world = World::taking_over(Some(World::planned(&[4, 1]).record(&[4, 1], None)));
    world.land(&[3, 2]);
    assert_eq!((world.counted(), world.reported()), (vec![3, 2], shares(&[3, 2])));
}

#[test]
fn repeated_resize_ends_nothing_after_takeover() {
    let mut first = World::planned(&[4, 1, 0]);
    first.land(&[3, 2, 0]);
    first.resize(&[4, 1, 1]);
    let size = KnownSize { number: CommandNumber(2), grace_ms: 0, leaving: vec![], next: [(worker().group, 6)].into() };
    let mut world = World::taking_over(Some(first.record(&[3, 2, 1], Some(size))));
    world.land(&[3, 2, 0]);
    assert!(world.resize(&[4, 1, 1]).is_empty());
    assert_eq!((world.counted(), world.reported()), (vec![3, 2, 1], shares(&[3, 2, 1])));
}

#[test]
fn huge_gang_is_counted_but_not_reported() {
    let mut members = vec![1; MAX_REPORTED_NODES + 2];
    let mut world = World::planned(&members);
    members[..2].copy_from_slice(&[0, 2]);
    world.land(&members);
    assert_eq!((world.counted(), world.reported()), (members, vec![]));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_pod_and_member_counts_once(
        plan in prop::array::uniform4(0u32..5),
        history in prop::collection::vec(prop::array::uniform4(0u32..5), 1..10),
    ) {
        let mut world = World::planned(&plan);
        for bound in history {
            world.land(&bound);
            let counted = world.counted();
            prop_assert!(counted.iter().zip(bound).all(|(counted, pods)| *counted >= pods));
            prop_assert_eq!(counted.iter().sum::<u32>(), plan.iter().sum::<u32>().max(bound.iter().sum()));
        }
    }
}

fn three_of_four_done() -> JobUpdate {
    let progress = JobProgress { succeeded: 3, ..JobProgress::default() };
    JobUpdate { progress, returned: "0,1,3".parse().unwrap() }
}

#[test]
fn returned_members_stay_free_after_takeover() {
    let mut world = World::planned(&[2, 2]);
    let record = KnownLaunch { job: Some(three_of_four_done()), ..world.record(&[2, 2], None) };
    let update = Box::new(three_of_four_done());
    step(&mut world.agent, 0, Input::Job { attempt: attempt(1), update, state: AttemptState::Running });
    for mut world in [world, World::taking_over(Some(record))] {
        world.land(&[0, 1]);
        assert_eq!((world.counted(), world.reported()), (vec![0, 1], shares(&[0, 1])));
    }
}

#[test]
fn final_report_carries_job_progress() {
    let mut world = World::planned(&[2, 2]);
    let update = Box::new(three_of_four_done());
    step(&mut world.agent, 0, Input::Job { attempt: attempt(1), update, state: AttemptState::Stopped });
    let report = world.agent.attempts().next().unwrap();
    assert_eq!((&report.state, report.progress.as_ref().unwrap().succeeded), (&AttemptState::Stopped, 3));
}

#[test]
fn pods_that_admission_has_enlarged_are_reported() {
    let mut world = World::planned(&[2]);
    let additions = |world: &World| Vec::from_iter(world.agent.attempts().next().unwrap().additions.values().copied());
    let requested = Resources { gpu_milli: 0, ..EACH };
    let sidecar = Resources { cpu_milli: 100, memory_mib: 20, gpu_milli: 0 };
    for (added, expected) in [(Resources::ZERO, vec![]), (sidecar, vec![sidecar]), (Resources::ZERO, vec![sidecar])] {
        let pod = MemberPod { takes: requested + added, ..worker() };
        world.change(vec![(cluster_node("n0", 8), pods(2, EACH + added, &pod))], vec![]);
        assert_eq!(additions(&world), expected);
    }
}
