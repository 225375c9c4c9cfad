//! Replicas of an agent. The leader's journal is not persistent, and running attempts are known
//! from the runtime's records. A second replica continues whatever the first one had begun.

use protocol::resources::Span;

use super::*;

fn group(name: &str) -> GroupName {
    GroupName::new(name).unwrap()
}

fn launched(workload: u128, number: u64, members: u32, devices: &[u16]) -> KnownAttempt {
    let Order::Launch(order) = launch(workload, members, 2) else { unreachable!() };
    let members = (0..members).map(|rank| MemberAssignment {
        group: group("workers"),
        rank,
        node: node("a"),
        devices: devices[rank as usize * 2..rank as usize * 2 + 2].to_vec(),
    });
    let assignment = Assignment { members: members.collect() };
    let launch = Some(KnownLaunch { number: CommandNumber(number), order: *order, assignment, sized: None, job: None });
    KnownAttempt { attempt: attempt(workload), launch, outline: Outline::default() }
}

/// Starts leadership number `number` with these recovered attempts.
fn leading_term(number: u64, term: u64, found: Vec<(KnownAttempt, AttemptState)>) -> (Agent, Vec<Output>) {
    let states = found.iter().map(|(known, state)| (known.attempt, state.clone())).collect();
    let attempts = found.into_iter().map(|(known, _)| known).collect();
    let from = ExternalState { incarnation: Incarnation(5), term: Term(term), revision: (number << 32) + 1, attempts };
    Agent::open(Journal::rebuilt(from, UNIX), config(), states, MonotonicMs(0), UNIX).unwrap()
}

fn hello(out: &[Output]) -> (Incarnation, CommandNumber, Vec<AttemptReport>) {
    let hello = out.iter().find_map(|o| match o {
        Output::Send { message: AgentMessage::Hello { incarnation, last_command, attempts, .. }, .. } => {
            Some((*incarnation, *last_command, attempts.clone()))
        }
        _ => None,
    });
    hello.expect("it greets")
}

fn runtime(agent: &mut Agent, now: u64, workload: u128, state: AttemptState) -> Vec<Output> {
    step(agent, now, Input::Runtime { attempt: attempt(workload), state })
}

#[test]
fn new_leader_recovers_attempts_and_devices() {
    let found = vec![
        (launched(1, 3, 2, &[4, 5, 6, 7]), AttemptState::Running),
        (launched(2, 4, 1, &[1, 2]), AttemptState::Succeeded),
    ];
    let (mut agent, out) = leading_term(1, 8, found);
    assert_eq!(out, [], "nothing is ended or started");
    assert_eq!(agent.term(), Term(8));
    let (incarnation, last, attempts) = hello(&step(&mut agent, 0, Input::Connected { replica: R1 }));
    assert_eq!((incarnation, last), (Incarnation(5), CommandNumber(4)));
    let said: Vec<_> = attempts.iter().map(|r| (r.attempt, r.state.clone())).collect();
    assert_eq!(said, [(attempt(1), AttemptState::Running), (attempt(2), AttemptState::Succeeded)]);
    assert!(attempts.iter().all(|r| r.revision > 1 << 32), "above every word of the leaders before");
    // Devices without an attempt are free, and a new attempt gets the lowest ones.
    connect(&mut agent, 10, R1, 8, 60_000);
    step(&mut agent, 20, command(R1, 9, 8, launch(3, 1, 2)));
    assert_eq!(agent.assignment(attempt(3)).unwrap().members[0].devices, [0, 1]);
    step(&mut agent, 30, command(R1, 10, 8, launch(4, 2, 1)));
    assert_eq!(agent.assignment(attempt(4)).unwrap().members.iter().map(|m| m.devices[0]).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn launch_is_not_reported_until_recorded() {
    let (mut agent, _) = leading_term(0, 0, vec![]);
    connect(&mut agent, 0, R1, 1, 60_000);
    let out = step(&mut agent, 10, command(R1, 5, 1, launch(1, 1, 1)));
    assert_eq!((starts(&out), reports(&out)), (vec![attempt(1)], vec![]));
    // Nothing triggers a report: neither a runtime that can't create the record yet, nor a resend,
    // nor another session.
    let waiting = AttemptState::Starting { waiting_for: "its record".into() };
    assert_eq!(reports(&runtime(&mut agent, 20, 1, waiting)), []);
    assert_eq!(reports(&step(&mut agent, 30, command(R1, 5, 1, launch(1, 1, 1)))), []);
    assert_eq!(reports(&step(&mut agent, 10_000, Input::Tick)), []);
    // Of an attempt that it lacks though its launch was carried out, a coordinator concludes that it
    // is gone, and starts another one.
    step(&mut agent, 10_005, command(R1, 6, 1, stop(9)));
    let (_, last, attempts) = hello(&step(&mut agent, 10_010, Input::Connected { replica: R2 }));
    assert_eq!((last, attempts.len()), (CommandNumber(4), 1));
    let out = runtime(&mut agent, 10_020, 1, AttemptState::Accepted);
    assert_eq!(reports(&out).len(), 1, "{out:?}");
    let (_, last, attempts) = hello(&step(&mut agent, 10_030, Input::Connected { replica: R2 }));
    assert_eq!((last, attempts.len()), (CommandNumber(6), 2));
}

#[test]
fn unrecorded_launch_is_reported_on_failure() {
    let (mut agent, _) = leading_term(0, 0, vec![]);
    connect(&mut agent, 0, R1, 1, 60_000);
    step(&mut agent, 10, command(R1, 5, 1, launch(1, 1, 1)));
    let failed = AttemptState::Failed { class: FailureClass::User, message: "too large".into(), exit_code: None };
    let out = reports(&runtime(&mut agent, 20, 1, failed.clone()));
    assert_eq!(out.iter().map(|(_, r)| r.state.clone()).collect::<Vec<_>>(), [failed]);
}

#[test]
fn replayed_commands_are_idempotent() {
    // The first leader had carried out 3 (a launch), 5 (a stop of it, whose end it did not see) and
    // 7 (another launch, which created no record).
    let (mut agent, _) = leading_term(1, 2, vec![(launched(1, 3, 1, &[0, 1]), AttemptState::Running)]);
    let out = step(&mut agent, 0, Input::Connected { replica: R1 });
    step(&mut agent, 10, lease(R1, nonce(&out), 2, 60_000));
    let out = step(&mut agent, 20, command(R1, 3, 2, launch(1, 1, 2)));
    assert_eq!((starts(&out), reports(&out).len()), (vec![], 1), "it is told again how it is");
    let out = step(&mut agent, 30, command(R1, 5, 2, stop(1)));
    assert!(out.contains(&Output::Stop { attempt: attempt(1), grace_ms: 1_000 }), "{out:?}");
    let out = step(&mut agent, 40, command(R1, 7, 2, launch(2, 1, 2)));
    assert_eq!(starts(&out), [attempt(2)]);
}

#[test]
fn new_leader_ignores_stale_term_commands() {
    let (mut agent, _) = leading_term(1, 6, vec![]);
    let out = step(&mut agent, 0, Input::Connected { replica: R1 });
    // Its lease and its commands are ignored.
    step(&mut agent, 10, lease(R1, nonce(&out), 5, 60_000));
    assert!(!agent.lease_valid(MonotonicMs(20)));
    let out = step(&mut agent, 20, command(R1, 1, 5, launch(1, 1, 1)));
    assert_eq!((starts(&out), agent.commands_waiting()), (vec![], 0));
    let out = step(&mut agent, 30, command(R1, 1, 5, stop(1)));
    assert_eq!(reports(&out), []);
}

#[test]
fn orphans_are_reported_then_forgotten() {
    let known = KnownAttempt { attempt: attempt(9), launch: None, outline: Outline::default() };
    let ends = AttemptState::Starting { waiting_for: "its end: it has no record".into() };
    let (mut agent, out) = leading_term(1, 1, vec![(known, ends)]);
    assert_eq!(out, [], "the runtime ends it by itself");
    connect(&mut agent, 0, R1, 1, 60_000);
    assert_eq!(reports(&runtime(&mut agent, 10, 9, AttemptState::Stopped)).len(), 1);
    let revision = agent.attempts().next().unwrap().revision;
    let committed = CoordinatorMessage::ReportCommitted { attempt: attempt(9), revision };
    let out = step(&mut agent, 20, Input::FromCoordinator { replica: R1, message: committed });
    assert!(out.contains(&Output::Forget { attempt: attempt(9) }), "{out:?}");
}

#[test]
fn attempt_with_unreadable_record_keeps_running() {
    let outline = Outline { number: CommandNumber(6), fence: Some(Span(60_000)) };
    let known = KnownAttempt { attempt: attempt(1), launch: None, outline };
    let waits = AttemptState::Starting { waiting_for: "a newer agent".into() };
    let (mut agent, out) = leading_term(1, 2, vec![(known, waits.clone())]);
    assert_eq!(out, [], "nothing is ended or started");
    let out = step(&mut agent, 0, Input::Connected { replica: R1 });
    let (_, last, attempts) = hello(&out);
    assert_eq!((last, &attempts[0].state), (CommandNumber(6), &waits));
    let (nonce, attempts) = (nonce(&out), vec![attempt(1)]);
    let message = CoordinatorMessage::Lease { nonce, term: Term(2), ttl_ms: 60_000, attempts };
    let out = step(&mut agent, 10, Input::FromCoordinator { replica: R1, message });
    assert!(out.contains(&Output::ExtendPermission { attempt: attempt(1), until: MonotonicMs(60_000) }), "{out:?}");
    // Its launch is sent again and only leads to a report.
    let out = step(&mut agent, 20, command(R1, 6, 2, launch(1, 1, 2)));
    assert_eq!((starts(&out), reports(&out)[0].1.state.clone()), (vec![], waits));
}

#[test]
fn launch_waits_for_node_list() {
    let from = ExternalState { incarnation: Incarnation(5), term: Term(1), revision: 1, attempts: vec![] };
    let config = AgentConfig { nodes: vec![], follows_kubernetes: true, ..config() };
    let (mut agent, _) = Agent::open(Journal::rebuilt(from, UNIX), config, vec![], MonotonicMs(0), UNIX).unwrap();
    connect(&mut agent, 0, R1, 1, 60_000);
    let out = step(&mut agent, 10, command(R1, 5, 1, launch(1, 1, 1)));
    assert_eq!((starts(&out), agent.commands_waiting()), (vec![], 1));
    let a = ClusterNode {
        name: node("a"),
        sku: Some(Sku::parse("H100").unwrap()),
        offer: Offer::whole(8),
        cpu_milli: 64_000,
        memory_mib: 512_000,
        max_pods: 110,
        zone: None,
        traits: Default::default(),
        closed: None,
        passed_over: None,
        domains: vec![],
    };
    let all = KubernetesInput::Changed { nodes: vec![(a, NodePods::default())], gone: vec![] };
    let out = step(&mut agent, 20, Input::Kubernetes(all));
    assert_eq!(starts(&out), [attempt(1)]);
}

/// Returns an attempt that was launched with rank 0 and then resized by command 7, which added rank
/// 2 and removes rank 1.
fn resized() -> KnownAttempt {
    let mut known = launched(1, 3, 1, &[0, 1]);
    let launch = known.launch.as_mut().unwrap();
    let member = |rank: u32, devices: [u16; 2]| MemberAssignment {
        group: group("workers"),
        rank,
        node: node("a"),
        devices: devices.to_vec(),
    };
    launch.assignment.members.push(member(2, [4, 5]));
    launch.order.placement[0].nodes[0].members = 2;
    let next = [(group("workers"), 3)].into();
    launch.sized = Some(KnownSize { number: CommandNumber(7), grace_ms: 5, leaving: vec![member(1, [2, 3])], next });
    known
}

#[test]
fn new_leader_resumes_resize() {
    let (mut agent, out) = leading_term(1, 2, vec![(resized(), AttemptState::Running)]);
    let [Output::Resize { number, assignment, leaving, .. }] = &out[..] else { panic!("{out:?}") };
    let ranks = |members: &[MemberAssignment]| members.iter().map(|m| m.rank).collect::<Vec<_>>();
    assert_eq!((number.0, ranks(&assignment.members), ranks(leaving)), (7, vec![0, 2], vec![1]));
    let (_, last, attempts) = hello(&step(&mut agent, 0, Input::Connected { replica: R1 }));
    let word = attempts[0].resized.clone().unwrap();
    assert_eq!((last, word.number, word.settled), (CommandNumber(7), CommandNumber(7), false));
    // Its missing members may never have been reported, so the resize only counts as settled after
    // it was ordered again.
    connect(&mut agent, 10, R1, 2, 60_000);
    let recorded = || Input::SizeRecorded { attempt: attempt(1), number: CommandNumber(7) };
    assert_eq!(reports(&step(&mut agent, 20, recorded())), []);
    let Order::Launch(same) = launch(1, 2, 2) else { unreachable!() };
    let same = ResizeOrder { attempt: attempt(1), placement: same.placement, grace_ms: 5, manifest: None };
    step(&mut agent, 30, command(R1, 7, 2, Order::Resize(Box::new(same))));
    step(&mut agent, 40, recorded());
    // A removed member keeps its devices until it is gone, and its rank is not reused.
    step(&mut agent, 50, command(R1, 9, 2, launch(2, 1, 2)));
    assert_eq!(agent.assignment(attempt(2)).unwrap().members[0].devices, [6, 7]);
    let gone = Input::Members { attempt: attempt(1), gone: vec![(group("workers"), 1)] };
    let said = reports(&step(&mut agent, 60, gone));
    assert!(said[0].1.resized.clone().unwrap().settled, "{said:?}");
    let Order::Launch(order) = launch(1, 3, 2) else { unreachable!() };
    let order = ResizeOrder { attempt: attempt(1), placement: order.placement, grace_ms: 5, manifest: None };
    step(&mut agent, 70, command(R1, 10, 2, Order::Resize(Box::new(order))));
    assert_eq!(ranks(&agent.assignment(attempt(1)).unwrap().members), [0, 2, 3]);
}

#[test]
fn resize_settles_only_once_recorded() {
    let (mut agent, _) = leading_term(1, 2, vec![(launched(1, 3, 1, &[0, 1]), AttemptState::Running)]);
    connect(&mut agent, 0, R1, 2, 60_000);
    let Order::Launch(order) = launch(1, 2, 2) else { unreachable!() };
    let order = Order::Resize(Box::new(ResizeOrder {
        attempt: attempt(1),
        placement: order.placement,
        grace_ms: 5,
        manifest: None,
    }));
    let settled = |out: &[Output]| reports(out).last().map(|(_, report)| report.resized.clone().unwrap().settled);
    assert_eq!(settled(&step(&mut agent, 10, command(R1, 7, 2, order.clone()))), Some(false));
    // Another coordinator leader sends it again until it is settled.
    assert_eq!(settled(&step(&mut agent, 20, command(R1, 7, 2, order))), Some(false));
    let recorded = |number: u64| Input::SizeRecorded { attempt: attempt(1), number: CommandNumber(number) };
    assert_eq!(settled(&step(&mut agent, 30, recorded(6))), None, "that was an earlier one");
    assert_eq!(settled(&step(&mut agent, 40, recorded(7))), Some(true));
    assert_eq!(settled(&step(&mut agent, 50, recorded(7))), None, "said twice, heard once");
}
