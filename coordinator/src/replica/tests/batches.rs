//! Entries with several bindings or reports.

use engine::lifecycle::Phase;
use protocol::control::AttemptState;
use protocol::ids::{AttemptId, AttemptNumber};

use super::*;

const WORKLOADS: usize = 100;

/// Returns replicas that have bound all workloads with one plan.
fn bound(limits: Limits, level: Level) -> Three {
    let mut three = Three::of((1..=3).map(ReplicaId).map(|id| {
        let (disk, mut settings) = (SimDisk::new(), Settings::new(id, id.0));
        Store::format(disk.clone(), id).unwrap();
        settings.release.level = level;
        open(Store::open(disk, id).unwrap(), limits, settings)
    }));
    for number in 0..WORKLOADS {
        three.handle(1, Input::Propose(RequestId(number as u64), command(&format!("w{number}"), 0)));
    }
    let mut node = crate::fleet::tests::snapshot(1, &[0]);
    (node.columns.cpu_milli, node.columns.free_cpu_milli) = (vec![1_000_000], vec![1_000_000]);
    three.connect(1, SessionId(1), &"eu".parse().unwrap());
    three.handle(1, Input::Agent(SessionId(1), AgentMessage::Capacity(CapacityFrame::Snapshot(node))));
    three.pass(4);
    assert_eq!(three.replicas[0].state().live().count(), WORKLOADS);
    three
}

/// Returns the number of entries that have last changed a workload, after checking that all replicas agree.
fn entries(three: &Three) -> usize {
    assert!(three.replicas.iter().all(|replica| replica.state() == three.replicas[0].state()));
    three.replicas[0].state().workloads().map(|workload| workload.version).collect::<BTreeSet<_>>().len()
}

fn report(three: &mut Three, workload: Uid, revision: u64, state: AttemptState) {
    let attempt = AttemptId { workload, number: AttemptNumber(1) };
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
}

fn uids(three: &Three) -> Vec<Uid> {
    three.replicas[0].state().by_uid.keys().copied().collect()
}

#[test]
fn bindings_share_entries_from_level_6_on() {
    assert_eq!(entries(&bound(Limits::default(), Level(6))), 2);
    assert_eq!(entries(&bound(Limits::default(), Level(5))), WORKLOADS);
}

#[test]
fn oversized_batch_is_split_into_entries() {
    assert_eq!(entries(&bound(Limits { max_proposal_bytes: 1_000, ..Limits::default() }, Level(6))), WORKLOADS);
}

#[test]
fn a_few_reports_get_an_entry_each() {
    let mut three = bound(Limits::default(), Level(6));
    for uid in uids(&three).into_iter().take(3) {
        report(&mut three, uid, 1, AttemptState::Running);
    }
    three.pass(2);
    assert_eq!(entries(&three), 2 + 3);
}

#[test]
fn batched_reports_apply_in_order_and_independently() {
    let mut three = bound(Limits::default(), Level(6));
    let (before, (sender, events)) = (three.replicas[0].state().applied, std::sync::mpsc::channel());
    three.replicas[0].set_event_listener(Box::new(move |event| sender.send(event).unwrap()));
    for uid in uids(&three).into_iter().take(10) {
        report(&mut three, uid, 1, AttemptState::Running);
        report(&mut three, Uid(u128::MAX - uid.0), 1, AttemptState::Stopped);
        report(&mut three, uid, 2, AttemptState::Succeeded);
    }
    three.pass(2);
    assert_eq!((entries(&three), three.replicas[0].state().applied.0), (3, before.0 + 1));
    let has_run = |w: &&engine::state::Workload| w.phase == Phase::Succeeded && w.attempts[0].running_at.is_some();
    assert_eq!(three.replicas[2].state().workloads().filter(has_run).count(), 10);
    let is_start = events.try_iter().map(|event| matches!(event, FleetEvent::AttemptStarted { .. }));
    assert_eq!(is_start.collect::<Vec<_>>(), [true, false].repeat(10));
}
