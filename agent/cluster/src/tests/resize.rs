//! Resizing: new members have their devices at once, and removed members keep theirs until the
//! runtime confirms that they are gone. All of that survives a crash.

use super::*;

fn resize(workload: u128, a: u32, b: u32) -> Order {
    let Order::Launch(order) = launch(workload, a, 2) else { unreachable!() };
    let mut placement = order.placement;
    placement[0].nodes.push(NodeShare { node: node("b"), members: b });
    placement[0].nodes.retain(|share| share.members > 0);
    Order::Resize(Box::new(ResizeOrder { attempt: attempt(workload), placement, grace_ms: 1_000, manifest: None }))
}

/// Returns the number of held devices of a node.
fn held(agent: &Agent, place: usize) -> usize {
    let columns = agent.table().columns();
    let devices = columns.device_state[place * 8..place * 8 + 8].iter();
    devices.filter(|state| **state == protocol::capacity::DeviceState::Held).count()
}

type Members = (Vec<(u32, String)>, Vec<u32>);

/// Returns what the runtime is told: the members' ranks with their nodes, and the ranks to remove.
fn told(out: &[Output]) -> Option<Members> {
    out.iter().find_map(|o| match o {
        Output::Resize { assignment, leaving, .. } => Some((
            assignment.members.iter().map(|m| (m.rank, m.node.to_string())).collect(),
            leaving.iter().map(|m| m.rank).collect(),
        )),
        _ => None,
    })
}

fn gone(ranks: &[u32]) -> Input {
    let group = GroupName::new("workers").unwrap();
    Input::Members { attempt: attempt(1), gone: ranks.iter().map(|rank| (group.clone(), *rank)).collect() }
}

fn on(ranks: &[(u32, &str)]) -> Vec<(u32, String)> {
    ranks.iter().map(|(rank, node)| (*rank, (*node).to_owned())).collect()
}

fn last(out: &[Output]) -> Resized {
    reports(out).last().unwrap().1.resized.clone().unwrap()
}

#[test]
fn resize_allocates_immediately_and_frees_after_exit() {
    let disk = Disk::default();
    let (mut agent, _) = open(&disk, vec![]);
    connect(&mut agent, 0, R1, 3, 60_000);
    step(&mut agent, 1, command(R1, 1, 3, launch(1, 2, 2)));
    step(&mut agent, 2, Input::Runtime { attempt: attempt(1), state: AttemptState::Running });
    let out = step(&mut agent, 3, command(R1, 2, 3, resize(1, 2, 2)));
    assert_eq!(told(&out), Some((on(&[(0, "a"), (1, "a"), (2, "b"), (3, "b")]), vec![])));
    assert_eq!((held(&agent, 0), held(&agent, 1)), (4, 4));
    let word = last(&out);
    assert_eq!((word.number, word.settled, word.missing), (CommandNumber(2), true, vec![]));
    // A repeated number leads to a report and changes nothing.
    let out = step(&mut agent, 4, command(R1, 2, 3, resize(1, 2, 2)));
    assert!(told(&out).is_none() && last(&out).number == CommandNumber(2));

    let out = step(&mut agent, 5, command(R1, 3, 3, resize(1, 2, 1)));
    assert_eq!(told(&out), Some((on(&[(0, "a"), (1, "a"), (2, "b")]), vec![3])));
    assert_eq!(held(&agent, 1), 4, "it holds its devices until it is gone");
    assert!(!last(&out).settled);
    assert!(!last(&out).leaving.is_empty());
    // A member that is added in the meantime gets its own rank.
    let out = step(&mut agent, 6, command(R1, 4, 3, resize(1, 2, 2)));
    assert_eq!(told(&out), Some((on(&[(0, "a"), (1, "a"), (2, "b"), (4, "b")]), vec![3])));
    assert_eq!(held(&agent, 1), 6);
    let out = step(&mut agent, 7, gone(&[3]));
    assert!(last(&out).settled);
    assert_eq!(held(&agent, 1), 4);
    assert!(reports(&step(&mut agent, 8, gone(&[3]))).is_empty(), "said twice, heard once");
}

#[test]
fn resize_survives_crash() {
    let disk = Disk::default();
    let (mut agent, _) = open(&disk, vec![]);
    connect(&mut agent, 0, R1, 3, 60_000);
    step(&mut agent, 1, command(R1, 1, 3, launch(1, 2, 2)));
    step(&mut agent, 2, Input::Runtime { attempt: attempt(1), state: AttemptState::Running });
    step(&mut agent, 3, command(R1, 2, 3, resize(1, 2, 2)));
    step(&mut agent, 4, command(R1, 3, 3, resize(1, 2, 1)));
    let (mut agent, out) = open(&disk.crash(false), vec![(attempt(1), AttemptState::Running)]);
    assert_eq!(told(&out), Some((on(&[(0, "a"), (1, "a"), (2, "b")]), vec![3])));
    assert_eq!((held(&agent, 0), held(&agent, 1)), (4, 4));
    connect(&mut agent, 5, R1, 3, 60_000);
    assert!(last(&step(&mut agent, 6, gone(&[3]))).settled);
    assert_eq!(held(&agent, 1), 2);
}

#[test]
fn members_without_capacity_are_reported_missing() {
    let disk = Disk::default();
    let (mut agent, _) = open(&disk, vec![]);
    connect(&mut agent, 0, R1, 3, 60_000);
    step(&mut agent, 1, command(R1, 1, 3, launch(1, 2, 2)));
    step(&mut agent, 2, Input::Runtime { attempt: attempt(1), state: AttemptState::Running });
    let word = last(&step(&mut agent, 3, command(R1, 2, 3, resize(1, 2, 5))));
    assert_eq!(word.missing[0].nodes, [NodeShare { node: node("b"), members: 5 }]);
    assert_eq!(held(&agent, 1), 0);
}

/// Starts two members on each node, of which rank 2 ends by itself. Returns the revision of that
/// report.
fn one_ends_by_itself(agent: &mut Agent) -> u64 {
    connect(agent, 0, R1, 3, 60_000);
    step(agent, 1, command(R1, 1, 3, launch(1, 2, 2)));
    step(agent, 2, Input::Runtime { attempt: attempt(1), state: AttemptState::Running });
    step(agent, 3, command(R1, 2, 3, resize(1, 2, 2)));
    let out = step(agent, 4, gone(&[2]));
    let word = last(&out);
    assert_eq!((word.settled, word.missing[0].nodes[0].members), (true, 1));
    reports(&out).last().unwrap().1.revision
}

fn committed(revision: u64) -> Input {
    let message = CoordinatorMessage::ReportCommitted { attempt: attempt(1), revision };
    Input::FromCoordinator { replica: R1, message }
}

#[test]
fn exited_member_holds_devices_until_committed() {
    let disk = Disk::default();
    let (mut agent, _) = open(&disk, vec![]);
    let revision = one_ends_by_itself(&mut agent);
    assert_eq!(held(&agent, 1), 4);
    step(&mut agent, 5, committed(revision - 1));
    assert_eq!(held(&agent, 1), 4, "that was an earlier word");
    // After a restart, the runtime is told again.
    let (mut agent, _) = open(&disk.crash(false), vec![(attempt(1), AttemptState::Running)]);
    assert_eq!(held(&agent, 1), 4);
    connect(&mut agent, 6, R1, 3, 60_000);
    step(&mut agent, 7, committed(revision));
    assert_eq!((held(&agent, 0), held(&agent, 1)), (4, 2));
}

#[test]
fn resize_unaware_of_exit_replaces_member() {
    let disk = Disk::default();
    let (mut agent, _) = open(&disk, vec![]);
    one_ends_by_itself(&mut agent);
    let out = step(&mut agent, 5, command(R1, 3, 3, resize(1, 1, 2)));
    assert_eq!(told(&out), Some((on(&[(0, "a"), (3, "b"), (4, "b")]), vec![1])));
    let word = last(&out);
    assert_eq!((word.number, word.missing), (CommandNumber(3), vec![]));
    assert_eq!((held(&agent, 0), held(&agent, 1)), (4, 4));
    // If it is no longer wanted, it has no devices.
    step(&mut agent, 6, gone(&[3]));
    step(&mut agent, 7, command(R1, 4, 3, resize(1, 1, 1)));
    assert_eq!((held(&agent, 0), held(&agent, 1)), (4, 2));
}

#[test]
fn resize_requires_lease_and_live_attempt() {
    let disk = Disk::default();
    let (mut agent, _) = open(&disk, vec![]);
    connect(&mut agent, 0, R1, 3, 1_000);
    step(&mut agent, 1, command(R1, 1, 3, launch(1, 2, 2)));
    step(&mut agent, 2, Input::Runtime { attempt: attempt(1), state: AttemptState::Running });
    assert!(told(&step(&mut agent, 2_000, command(R1, 2, 3, resize(1, 2, 2)))).is_none(), "the lease is over");
    connect(&mut agent, 2_001, R1, 3, 1_000);
    step(&mut agent, 2_002, command(R1, 2, 3, stop(1)));
    assert!(told(&step(&mut agent, 2_003, command(R1, 3, 3, resize(1, 2, 2)))).is_none());
    assert_eq!(held(&agent, 1), 0);
}
