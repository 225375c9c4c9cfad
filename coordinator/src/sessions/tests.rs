//! The rules of sessions, each on its own. The simulation tests them together and with faults.

#![allow(clippy::unwrap_used)]

use protocol::control::{AttemptState, Order, StopCause, StopOrder};
use protocol::ids::{AttemptId, AttemptNumber, LogIndex, Region, Uid, UnixMs};
use protocol::workload::Features;

use super::*;

const SESSION: SessionId = SessionId(1);

fn cluster() -> ClusterName {
    ClusterName::new("eu-1").unwrap()
}

fn info(name: &ClusterName) -> ClusterInfo {
    ClusterInfo {
        name: name.clone(),
        region: Region::new("eu").unwrap(),
        frameworks: vec![],
        fences: true,
        secrets: true,
        manifests: vec![],
        prices: vec![],
        separates_jobs: false,
        autoscaling: None,
        named_only: Default::default(),
        features: Default::default(),
        kinds: Default::default(),
    }
}

fn hello(name: &ClusterName) -> AgentMessage {
    AgentMessage::Hello {
        cluster: info(name),
        incarnation: Incarnation(7),
        last_command: CommandNumber(0),
        attempts: vec![],
        version: "0.2.0".into(),
        term: Term(0),
    }
}

fn attempt() -> AttemptId {
    AttemptId { workload: Uid(9), number: AttemptNumber(1) }
}

fn report(revision: u64) -> AttemptReport {
    AttemptReport {
        attempt: attempt(),
        revision,
        state: AttemptState::Running,
        resized: None,
        landed: vec![],
        at: UnixMs(0),
        progress: None,
        object: None,
        additions: Default::default(),
    }
}

fn stop(number: u64) -> Effect {
    let order = Order::Stop(StopOrder { attempt: attempt(), cause: StopCause::Cancelled, grace_ms: 0 });
    Effect::Command { cluster: cluster(), number: CommandNumber(number), order }
}

fn join() -> Command {
    Command::Join {
        info: info(&cluster()),
        incarnation: Incarnation(7),
        last_command: CommandNumber(0),
        attempts: vec![],
    }
}

fn opened() -> Sessions {
    let mut sessions = Sessions::new(ReplicaId(1));
    assert_eq!(sessions.opened(SESSION, cluster()), vec![]);
    sessions
}

/// Returns the sessions of a leader with one agent that has joined.
fn joined() -> Sessions {
    let mut sessions = opened();
    sessions.begin_term(Term(3), MonotonicMs(0));
    sessions.received(&State::default(), SESSION, hello(&cluster()));
    sessions.committed(MonotonicMs(0), &join(), vec![]);
    assert!(sessions.is_joined(&cluster()));
    sessions
}

fn sent_numbers(actions: &[SessionAction]) -> Vec<u64> {
    let number = |action: &SessionAction| match action {
        SessionAction::Send(SESSION, CoordinatorMessage::Command { number, term: Term(3), .. }) => Some(number.0),
        _ => None,
    };
    actions.iter().filter_map(number).collect()
}

/// Returns a state in which the cluster has joined.
fn state() -> State {
    let mut state = State::default();
    state.apply(LogIndex(1), &join(), UnixMs(1)).outcome.unwrap();
    state
}

#[test]
fn agent_impersonating_cluster_is_disconnected() {
    let mut sessions = opened();
    let actions = sessions.received(&State::default(), SESSION, hello(&ClusterName::new("eu-2").unwrap()));
    assert!(
        matches!(&actions[0], SessionAction::Send(_, CoordinatorMessage::Refused { reason }) if reason.contains("eu-2"))
    );
    assert!(matches!(&actions[1], SessionAction::Close(SESSION, _)));
}

#[test]
fn removed_cluster_is_rejected_until_readmitted() {
    let (mut sessions, mut state) = (joined(), state());
    assert_eq!(sessions.reject_removed(&state), vec![]);
    let reason = "its lease ended".to_owned();
    let remove = Command::RemoveCluster { cluster: cluster(), reason, lost_for_good: false };
    state.apply(LogIndex(2), &remove, UnixMs(2)).outcome.unwrap();
    let actions = sessions.reject_removed(&state);
    assert!(actions.contains(&SessionAction::ForgetCapacity(cluster(), SESSION)));
    let told = |action: &SessionAction| matches!(action, SessionAction::Send(SESSION, CoordinatorMessage::Refused { reason }) if reason.contains("(its lease ended)"));
    assert!(
        actions.iter().any(told) && actions.iter().any(|action| matches!(action, SessionAction::Close(SESSION, _))),
        "{actions:?}"
    );
    // The session is gone, so its agent is neither told again nor heard.
    assert_eq!(sessions.reject_removed(&state), vec![]);
    assert_eq!(sessions.received(&State::default(), SESSION, hello(&cluster())), vec![]);
    let lift = Command::Cordon { cluster: cluster(), to: engine::commands::Cordoning::Lift };
    state.apply(LogIndex(3), &lift, UnixMs(3)).outcome.unwrap();
    sessions.opened(SessionId(2), cluster());
    assert_eq!(sessions.reject_removed(&state), vec![]);
}

#[test]
fn follower_only_sends_welcome() {
    let mut sessions = opened();
    let welcome = SessionAction::Send(SESSION, CoordinatorMessage::Welcome { replica: ReplicaId(1) });
    assert_eq!(sessions.received(&State::default(), SESSION, hello(&cluster())), vec![welcome]);
    assert_eq!(sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: 1 }), vec![]);
    assert_eq!(sessions.received(&State::default(), SESSION, AgentMessage::Report(report(1))), vec![]);
    assert_eq!(sessions.committed(MonotonicMs(0), &join(), vec![stop(1)]), vec![]);
}

#[test]
fn commands_are_sent_once_after_committed_join() {
    let mut sessions = opened();
    sessions.begin_term(Term(3), MonotonicMs(0));
    let actions = sessions.received(&State::default(), SESSION, hello(&cluster()));
    assert!(actions.contains(&SessionAction::Propose(join())));
    assert_eq!(
        sent_numbers(&sessions.committed(MonotonicMs(0), &Command::BeginTerm { term: Term(3) }, vec![stop(1)])),
        Vec::<u64>::new()
    );
    assert_eq!(sent_numbers(&sessions.committed(MonotonicMs(0), &join(), vec![stop(1), stop(2)])), vec![1, 2]);
    assert_eq!(
        sent_numbers(&sessions.committed(
            MonotonicMs(0),
            &Command::BeginTerm { term: Term(3) },
            vec![stop(2), stop(3)]
        )),
        vec![3]
    );
}

#[test]
fn new_leader_requires_fresh_hello() {
    let mut sessions = opened();
    sessions.received(&State::default(), SESSION, hello(&cluster()));
    let actions = sessions.begin_term(Term(3), MonotonicMs(0));
    assert_eq!(actions, vec![SessionAction::Send(SESSION, CoordinatorMessage::HelloWanted)]);
    assert_eq!(sessions.tick(&State::default(), MonotonicMs(1)), vec![], "the old hello makes no join");
    assert!(sessions.received(&State::default(), SESSION, hello(&cluster())).contains(&SessionAction::Propose(join())));
}

#[test]
fn a_join_that_was_lost_is_proposed_again() {
    let mut sessions = opened();
    sessions.begin_term(Term(3), MonotonicMs(0));
    sessions.received(&State::default(), SESSION, hello(&cluster()));
    assert_eq!(sessions.tick(&State::default(), MonotonicMs(1)), vec![]);
    sessions.proposal_lost(&join());
    assert_eq!(sessions.tick(&State::default(), MonotonicMs(2)), vec![SessionAction::Propose(join())]);
}

#[test]
fn lease_requires_confirmed_leadership() {
    let mut sessions = joined();
    let actions = sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: 44 });
    let [SessionAction::Confirm(token)] = actions[..] else { panic!("{actions:?}") };
    let lease = CoordinatorMessage::Lease { nonce: 44, term: Term(3), ttl_ms: LEASE_MS, attempts: vec![] };
    assert_eq!(
        sessions.leadership_confirmed(token, &State::default(), MonotonicMs(5)),
        vec![SessionAction::Send(SESSION, lease)]
    );
    assert_eq!(
        sessions.leadership_confirmed(token, &State::default(), MonotonicMs(6)),
        vec![],
        "each request is answered once"
    );
}

#[test]
fn confirmation_from_other_term_grants_no_lease() {
    let mut sessions = joined();
    let actions = sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: 44 });
    let [SessionAction::Confirm(token)] = actions[..] else { panic!("{actions:?}") };
    sessions.end_term();
    assert_eq!(sessions.leadership_confirmed(token, &State::default(), MonotonicMs(5)), vec![]);
    sessions.begin_term(Term(5), MonotonicMs(6));
    assert_eq!(sessions.leadership_confirmed(token, &State::default(), MonotonicMs(7)), vec![]);
}

#[test]
fn cluster_with_later_term_cannot_join_or_lease() {
    let mut sessions = Sessions::new(ReplicaId(1));
    sessions.begin_term(Term(5), MonotonicMs(0));
    sessions.opened(SESSION, cluster());
    let AgentMessage::Hello { cluster: info, incarnation, last_command, attempts, version, .. } = hello(&cluster())
    else {
        unreachable!()
    };
    let hello = AgentMessage::Hello { cluster: info, incarnation, last_command, attempts, version, term: Term(9) };
    let welcome = SessionAction::Send(SESSION, CoordinatorMessage::Welcome { replica: ReplicaId(1) });
    assert_eq!(sessions.received(&State::default(), SESSION, hello), [welcome], "it does not join");
    let request = sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: 1 });
    let [SessionAction::Confirm(token)] = request[..] else { panic!("{request:?}") };
    assert_eq!(sessions.newer_cluster(), None, "a quorum may follow another leader");
    let actions = sessions.leadership_confirmed(token, &State::default(), MonotonicMs(5));
    let [SessionAction::Send(SESSION, CoordinatorMessage::Refused { reason }), SessionAction::Close(SESSION, _)] =
        &actions[..]
    else {
        panic!("{actions:?}")
    };
    assert!(reason.contains("their data is new, or an old copy") && reason.contains("tidewater restore"), "{reason}");
    assert_eq!(sessions.newer_cluster(), Some(&cluster()));
}

#[test]
fn cluster_with_unknown_commands_requires_restore() {
    let mut sessions = Sessions::new(ReplicaId(1));
    sessions.begin_term(Term(5), MonotonicMs(0));
    sessions.opened(SESSION, cluster());
    let AgentMessage::Hello { cluster: info, incarnation, attempts, version, term, .. } = hello(&cluster()) else {
        unreachable!()
    };
    let last_command = CommandNumber(3);
    let hello = AgentMessage::Hello { cluster: info, incarnation, last_command, attempts, version, term };
    let mut state = State::default();
    assert_eq!(sessions.received(&state, SESSION, hello.clone()).len(), 1, "it does not join");
    state.restored = Some(engine::state::Restored {
        as_of: UnixMs(0),
        index: LogIndex(0),
        heard: Default::default(),
        strays: Default::default(),
    });
    assert_eq!(sessions.received(&state, SESSION, hello).len(), 2);
}

#[test]
fn later_term_admits_only_clusters_without_unknown_commands() {
    for (number, joins) in [(0, true), (3, false)] {
        let mut hello = hello(&cluster());
        if let AgentMessage::Hello { last_command, term, .. } = &mut hello {
            *last_command = CommandNumber(number);
            *term = Term(2);
        }
        let mut sessions = opened();
        let proposed = [1, 2, 3].map(|term| {
            sessions.begin_term(Term(term), MonotonicMs(0));
            let actions = sessions.received(&State::default(), SESSION, hello.clone());
            actions.iter().any(|action| matches!(action, SessionAction::Propose(_)))
        });
        assert_eq!(proposed, [false, joins, joins]);
    }
}

#[test]
fn lease_expiry_declares_cluster_lost_once() {
    let mut sessions = joined();
    let state = state();
    let lose = SessionAction::Propose(Command::LoseCluster { cluster: cluster() });
    let [SessionAction::Confirm(token)] =
        sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: 1 })[..]
    else {
        panic!()
    };
    sessions.leadership_confirmed(token, &State::default(), MonotonicMs(1_000));
    assert_eq!(sessions.tick(&state, MonotonicMs(1_000 + LEASE_MS - 1)), vec![]);
    assert_eq!(sessions.tick(&state, MonotonicMs(1_000 + LEASE_MS)), vec![lose.clone()]);
    assert_eq!(sessions.tick(&state, MonotonicMs(1_001 + LEASE_MS)), vec![]);
    sessions.proposal_lost(&Command::LoseCluster { cluster: cluster() });
    assert_eq!(sessions.tick(&state, MonotonicMs(1_002 + LEASE_MS)), vec![lose]);
}

#[test]
fn a_cluster_that_joined_late_is_declared_lost_again() {
    let (mut sessions, state) = (joined(), state());
    let lose = Command::LoseCluster { cluster: cluster() };
    assert_eq!(sessions.tick(&state, MonotonicMs(LEASE_MS)), vec![SessionAction::Propose(lose.clone())]);
    sessions.committed(MonotonicMs(LEASE_MS), &lose, vec![]);
    // The agent had sent this before it ended.
    let joined_at = LEASE_MS + 5;
    sessions.committed(MonotonicMs(joined_at), &join(), vec![]);
    assert_eq!(sessions.tick(&state, MonotonicMs(joined_at + LEASE_MS - 1)), vec![]);
    assert_eq!(sessions.tick(&state, MonotonicMs(joined_at + LEASE_MS)), vec![SessionAction::Propose(lose)]);
}

#[test]
fn new_leader_waits_full_lease_period() {
    let mut sessions = opened();
    sessions.begin_term(Term(3), MonotonicMs(500));
    assert_eq!(sessions.tick(&state(), MonotonicMs(500 + LEASE_MS - 1)), vec![]);
    assert_eq!(sessions.tick(&state(), MonotonicMs(500 + LEASE_MS)).len(), 1);
}

#[test]
fn no_agent_suppresses_the_reports_of_another() {
    let (mut sessions, state) = (joined(), State::default());
    let (other, session): (ClusterName, _) = ("other".parse().unwrap(), SessionId(2));
    sessions.opened(session, other.clone());
    sessions.received(&state, session, hello(&other));
    let joined = Command::Join {
        info: info(&other),
        incarnation: Incarnation(7),
        last_command: CommandNumber(0),
        attempts: vec![],
    };
    sessions.committed(MonotonicMs(0), &joined, vec![]);
    assert_eq!(sessions.received(&state, session, AgentMessage::Report(report(u64::MAX))).len(), 1);
    assert_eq!(sessions.received(&state, SESSION, AgentMessage::Report(report(1))).len(), 1);
}

#[test]
fn report_is_proposed_once_per_revision() {
    let mut sessions = joined();
    let propose =
        |revision| vec![SessionAction::Propose(Command::Report { cluster: cluster(), report: report(revision) })];
    assert_eq!(sessions.received(&State::default(), SESSION, AgentMessage::Report(report(2))), propose(2));
    assert_eq!(sessions.received(&State::default(), SESSION, AgentMessage::Report(report(2))), vec![]);
    assert_eq!(sessions.received(&State::default(), SESSION, AgentMessage::Report(report(1))), vec![]);
    assert_eq!(sessions.received(&State::default(), SESSION, AgentMessage::Report(report(3))), propose(3));
    sessions.proposal_lost(&Command::Report { cluster: cluster(), report: report(3) });
    assert_eq!(sessions.received(&State::default(), SESSION, AgentMessage::Report(report(3))), propose(3));
}

#[test]
fn a_newer_session_of_an_identity_takes_over() {
    let mut sessions = joined();
    let newer = SessionId(2);
    let actions = sessions.opened(newer, cluster());
    assert!(actions.iter().any(|a| matches!(a, SessionAction::Close(SESSION, _))));
    assert!(actions.contains(&SessionAction::ForgetCapacity(cluster(), SESSION)));
    assert_eq!(sessions.session_of(&cluster()), Some(newer));
    assert_eq!(
        sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: 1 }),
        vec![],
        "the older one is over"
    );
    assert_eq!(sessions.closed(SESSION), vec![]);
    assert_eq!(sessions.session_of(&cluster()), Some(newer), "its late end changes nothing");
}

#[test]
fn lost_cluster_must_resend_hello_after_lease() {
    let mut sessions = joined();
    let mut state = state();
    state.apply(LogIndex(2), &Command::LoseCluster { cluster: cluster() }, UnixMs(2)).outcome.unwrap();
    let [SessionAction::Confirm(token)] =
        sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: 1 })[..]
    else {
        panic!()
    };
    sessions.leadership_confirmed(token, &State::default(), MonotonicMs(100));
    let actions = sessions.tick(&state, MonotonicMs(200));
    assert_eq!(actions, vec![SessionAction::Send(SESSION, CoordinatorMessage::HelloWanted)]);
    assert_eq!(sessions.tick(&state, MonotonicMs(201)), vec![], "it is asked once");
}

/// Returns a state with one workload in the cluster that may run for a minute without a renewal,
/// and its attempt.
fn fenced() -> (State, AttemptId) {
    use protocol::control::{GroupPlacement, NodeShare};
    use protocol::ids::{GroupName, NodeName, WorkloadKey};
    use protocol::resources::{Cpu, Gpus, Memory, Resources, Span};
    use protocol::workload::{BatchSpec, Framework, GroupSpec, OnClusterLoss, WorkloadSpec};

    let group = GroupName::new("w").unwrap();
    let (cpu, memory, gpus) = (Cpu(1000), Memory(1024), Gpus(0));
    let (count, min, max, gpu) = (Some(1), None, None, vec![]);
    let groups = vec![GroupSpec { name: group.clone(), count, min, max, cpu, memory, gpus, gpu }];
    let spec = WorkloadSpec {
        batch: Some(BatchSpec { command: vec!["train".into()], image: None, groups, launcher: None }),
        on_cluster_loss: OnClusterLoss::Failover,
        failover_after: Some(Span(60_000)),
        ..WorkloadSpec::default()
    };
    let key = WorkloadKey { namespace: "default".parse().unwrap(), name: "w".parse().unwrap() };
    let (uid, attempt) = (Uid(9), AttemptNumber(1));
    let nodes = vec![NodeShare { node: NodeName::new("n").unwrap(), members: 1 }];
    let each = Resources { cpu_milli: 1000, memory_mib: 1024, gpu_milli: 0 };
    let binding = engine::commands::Binding {
        key: key.clone(),
        uid,
        attempt,
        term: Term(3),
        cluster: cluster(),
        placement: vec![GroupPlacement { group, each, sku: None, nodes }],
        decision: engine::reasons::Decision::default().into(),
    };
    let mut info = info(&cluster());
    info.frameworks.push(Framework::Batch);
    let mut state = State::default();
    let join = Command::Join { info, incarnation: Incarnation(7), last_command: CommandNumber(0), attempts: vec![] };
    let submit = Command::Submit { key, uid, spec: spec.into() };
    let commands = [Command::BeginTerm { term: Term(3) }, join, submit, Command::Bind(Box::new(binding))];
    for (index, command) in (1..).zip(&commands) {
        state.apply(LogIndex(index), command, UnixMs(1)).outcome.unwrap();
    }
    (state, AttemptId { workload: uid, number: attempt })
}

fn lease(sessions: &mut Sessions, state: &State, at: u64) -> Vec<AttemptId> {
    let [SessionAction::Confirm(token)] =
        sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: at })[..]
    else {
        panic!()
    };
    match &sessions.leadership_confirmed(token, state, MonotonicMs(at))[..] {
        [SessionAction::Send(_, CoordinatorMessage::Lease { attempts, .. })] => attempts.clone(),
        other => panic!("{other:?}"),
    }
}

fn fences(actions: &[SessionAction]) -> Vec<Command> {
    let fence = |action: &SessionAction| match action {
        SessionAction::Propose(command @ Command::Fence(_)) => Some(command.clone()),
        _ => None,
    };
    actions.iter().filter_map(fence).collect()
}

fn lost(state: &mut State, index: u64) {
    state.apply(LogIndex(index), &Command::LoseCluster { cluster: cluster() }, UnixMs(2)).outcome.unwrap();
}

/// 60 s of its own, 20 s for its end, and 1% of that for inaccurate clocks.
const PASSED: u64 = 80_800;

#[test]
fn attempt_is_fenced_exactly_at_deadline() {
    let (mut sessions, (mut state, attempt)) = (joined(), fenced());
    assert_eq!(lease(&mut sessions, &state, 500), [attempt]);
    assert_eq!(fences(&sessions.tick(&state, MonotonicMs(500 + PASSED))), [], "its cluster is not lost");
    lost(&mut state, 10);
    let [SessionAction::Confirm(token)] =
        sessions.received(&State::default(), SESSION, AgentMessage::LeaseRequest { nonce: 7 })[..]
    else {
        panic!()
    };
    assert_eq!(fences(&sessions.tick(&state, MonotonicMs(1_499 + PASSED))).len(), 0, "it was looked at just now");
    let proposed = fences(&sessions.tick(&state, MonotonicMs(1_500 + PASSED)));
    assert_eq!(proposed.len(), 1);
    // While the command is being committed, it is not repeated, and the attempt is not renewed.
    assert_eq!(fences(&sessions.tick(&state, MonotonicMs(9_000 + PASSED))), []);
    let actions = sessions.leadership_confirmed(token, &state, MonotonicMs(9_001 + PASSED));
    let granted = |action: &SessionAction| matches!(action, SessionAction::Send(_, CoordinatorMessage::Lease { attempts, .. }) if attempts.is_empty());
    assert!(actions.iter().any(granted), "{actions:?}");
    // If the command is certainly lost, everything is as before.
    sessions.proposal_lost(&proposed[0]);
    assert_eq!(lease(&mut sessions, &state, 9_500 + PASSED), [attempt]);
    assert_eq!(fences(&sessions.tick(&state, MonotonicMs(9_499 + 2 * PASSED))), []);
    assert_eq!(fences(&sessions.tick(&state, MonotonicMs(10_500 + 2 * PASSED))), proposed);
}

#[test]
fn new_leader_restarts_fence_timer() {
    let (mut sessions, (mut state, attempt)) = (joined(), fenced());
    assert_eq!(lease(&mut sessions, &state, 500), [attempt]);
    lost(&mut state, 10);
    sessions.begin_term(Term(3), MonotonicMs(70_000));
    assert_eq!(fences(&sessions.tick(&state, MonotonicMs(71_000))), []);
    assert_eq!(fences(&sessions.tick(&state, MonotonicMs(70_999 + PASSED))), []);
    assert_eq!(fences(&sessions.tick(&state, MonotonicMs(71_999 + PASSED))).len(), 1);
}

#[test]
fn new_incarnation_lease_omits_earlier_attempts() {
    let (mut sessions, (state, attempt)) = (joined(), fenced());
    assert_eq!(lease(&mut sessions, &state, 1), [attempt]);
    let other = AgentMessage::Hello {
        cluster: info(&cluster()),
        incarnation: Incarnation(8),
        last_command: CommandNumber(0),
        attempts: vec![],
        version: "0.2.0".into(),
        term: Term(0),
    };
    sessions.received(&State::default(), SESSION, other);
    assert_eq!(lease(&mut sessions, &state, 2), []);
}

#[test]
fn features_are_recorded_once_the_level_allows_it() {
    let mut announcement = hello(&cluster());
    if let AgentMessage::Hello { cluster, .. } = &mut announcement {
        cluster.features = Features::OF_KUBERNETES;
        cluster.kinds.insert("v1/pods".into());
        cluster.named_only.insert(protocol::sku::Sku::from_driver("B200"));
    }
    let (mut sessions, mut state) = (opened(), state());
    sessions.begin_term(Term(3), MonotonicMs(0));
    state.level = Level(6);
    assert!(sessions.received(&state, SESSION, announcement.clone()).contains(&SessionAction::Propose(join())));
    sessions.committed(MonotonicMs(0), &join(), vec![]);
    assert_eq!(sessions.tick(&state, MonotonicMs(1)), vec![]);
    state.level = Level(7);
    assert_eq!(
        sessions.tick(&state, MonotonicMs(2)),
        vec![SessionAction::Send(SESSION, CoordinatorMessage::HelloWanted)]
    );
    let Some(SessionAction::Propose(again)) = sessions.received(&state, SESSION, announcement).pop() else {
        panic!("no join is proposed");
    };
    state.apply(LogIndex(2), &again, UnixMs(2)).outcome.unwrap();
    sessions.committed(MonotonicMs(3), &again, vec![]);
    let of_level_7 = Features { setup: false, folder_in_code: false, ..Features::OF_KUBERNETES };
    assert_eq!(state.clusters[&cluster()].info.features, of_level_7);
    assert_eq!(sessions.tick(&state, MonotonicMs(4)), vec![]);
    state.level = Level(8);
    assert_eq!(
        sessions.tick(&state, MonotonicMs(5)),
        vec![SessionAction::Send(SESSION, CoordinatorMessage::HelloWanted)]
    );
}
