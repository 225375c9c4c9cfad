//! The events that the leader reports.

use std::sync::mpsc::{Receiver, channel};

use engine::lifecycle::Phase;
use protocol::control::{AttemptReport, AttemptState};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, AttemptNumber};

use super::*;

fn listen(three: &mut Three) -> Receiver<(ReplicaId, FleetEvent)> {
    let (sender, events) = channel();
    for replica in &mut three.replicas {
        let (id, sender) = (replica.settings.id, sender.clone());
        replica.set_event_listener(Box::new(move |event| sender.send((id, event)).unwrap()));
    }
    events
}

#[test]
fn leader_reports_each_event_once() {
    let mut three = Three::new(Limits::default());
    let events = listen(&mut three);
    let cluster: ClusterName = "eu".parse().unwrap();
    let frame = CapacityFrame::Snapshot(crate::fleet::tests::snapshot(1, &[0]));
    three.connect(1, SessionId(1), &cluster);
    three.handle(1, Input::Agent(SessionId(1), AgentMessage::Capacity(frame)));
    let submission = command("w", 0);
    let Command::Submit { key, uid, spec } = submission.clone() else { unreachable!() };
    three.handle(3, Input::Propose(RequestId(1), submission));
    three.pass(4);

    let attempt = AttemptId { workload: uid, number: AttemptNumber(1) };
    let failed =
        AttemptState::Failed { class: FailureClass::User, message: "out of\nmemory".into(), exit_code: Some(1) };
    for (revision, state) in [(1, AttemptState::Running), (1, AttemptState::Running), (2, failed.clone())] {
        let report = AttemptReport {
            attempt,
            revision,
            state,
            resized: None,
            landed: vec![],
            at: UnixMs(0),
            progress: None,
            object: None,
            additions: Default::default(),
        };
        three.handle(1, Input::Agent(SessionId(1), AgentMessage::Report(report)));
        three.settle();
    }
    three.handle(2, Input::Propose(RequestId(2), Command::Submit { key: key.clone(), uid: Uid(7), spec }));
    three.settle();

    // Without the first replica another one leads, and the cluster is not connected to it.
    three.cut_off = [1].into();
    three.pass(60);
    let leader = (2..=3).find(|id| three.replicas[*id as usize - 1].leading_term().is_some()).unwrap();
    let term = three.replicas[leader as usize - 1].leading_term().unwrap();
    three.pass(crate::sessions::LEASE_MS / 25);
    three.connect(leader, SessionId(2), &cluster);

    let reason = format!("workload {key} already exists (uid {uid}): delete it first, or choose another name");
    let (workload, first, second) = (key, ReplicaId(1), ReplicaId(leader));
    let expected = [
        (
            first,
            FleetEvent::WorkloadBound {
                workload: workload.clone(),
                attempt,
                cluster: cluster.clone(),
                reason: "the only feasible cluster".into(),
            },
        ),
        (first, FleetEvent::AttemptStarted { workload: workload.clone(), attempt, cluster: cluster.clone() }),
        (
            first,
            FleetEvent::AttemptEnded {
                workload: workload.clone(),
                attempt,
                cluster: cluster.clone(),
                state: failed,
                stop: None,
                phase: Phase::Failed,
            },
        ),
        (first, FleetEvent::SubmissionRejected { workload, reason }),
        (second, FleetEvent::LeaderChanged { leader: second, term }),
        (second, FleetEvent::ClusterLost { cluster: cluster.clone() }),
        (second, FleetEvent::ClusterReturned { cluster }),
    ];
    assert_eq!(events.try_iter().collect::<Vec<_>>(), expected);
}

#[test]
fn event_during_an_election_is_counted_once() {
    let mut three = Three::new(Limits::default());
    let _events = listen(&mut three);
    let frame = CapacityFrame::Snapshot(crate::fleet::tests::snapshot(1, &[0]));
    three.connect(1, SessionId(1), &"eu".parse().unwrap());
    three.handle(1, Input::Agent(SessionId(1), AgentMessage::Capacity(frame)));
    three.handle(1, Input::Propose(RequestId(1), command("w", 0)));
    three.pass(4);
    let ends = |three: &Three| -> Vec<u64> {
        let counts = three.replicas.iter().map(|replica| replica.event_counts.lock());
        counts.map(|counts| counts.pools.values().flat_map(|pool| pool.outcomes.values()).sum()).collect()
    };

    // The followers get the entry, but the leader does not hear of that.
    let attempt = AttemptId { workload: Uid(b'w'.into()), number: AttemptNumber(1) };
    let state = AttemptState::Succeeded;
    let report = AttemptReport {
        attempt,
        revision: 1,
        state,
        resized: None,
        landed: vec![],
        at: UnixMs(0),
        progress: None,
        object: None,
        additions: Default::default(),
    };
    three.handle(1, Input::Agent(SessionId(1), AgentMessage::Report(report)));
    three.exchange();
    three.cut_off = [1].into();
    three.pass(60);
    assert!(three.replicas[1].state.phases().contains_key(&Phase::Succeeded));
    assert_eq!(ends(&three), [0, 0, 0]);

    three.cut_off.clear();
    three.pass(60);
    assert_eq!(ends(&three), [1, 0, 0]);
}
