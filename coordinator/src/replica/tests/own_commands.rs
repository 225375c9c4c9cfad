//! Commands of the leader itself that are refused at first, or too large.

use protocol::control::{AttemptReport, AttemptState};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, AttemptNumber};

use super::*;

#[test]
fn new_term_begins_despite_command_backlog() {
    let mut three = Three::new(Limits { max_message_bytes: 100, max_uncommitted_bytes: 200, ..Limits::default() });
    three.cut_off = [1, 2, 3].into();
    three.pass(60);
    // Without a leader, the commands wait, and are sent as soon as there is one.
    three.handle(2, Input::Propose(RequestId(1), command("large", 2_000)));
    three.handle(3, Input::Propose(RequestId(2), command("larger", 3_000)));
    three.cut_off = [1].into();
    three.pass(60);
    let leader = three.replicas[1..].iter().find(|replica| replica.status().leads()).expect("one of the two leads");
    assert!(leader.leading_term().is_some(), "it plans, and grants leases");
}

/// Returns the reports of attempts that failed with a long message.
fn failures(count: u128, message: usize) -> Vec<AttemptReport> {
    let failed = |uid| AttemptReport {
        attempt: AttemptId { workload: Uid(u128::MAX - uid), number: AttemptNumber(u32::MAX) },
        revision: u64::MAX,
        state: AttemptState::Failed {
            class: FailureClass::Infrastructure,
            message: "\u{e4}".repeat(message),
            exit_code: Some(i32::MIN),
        },
        resized: None,
        landed: vec![],
        at: UnixMs(u64::MAX),
        progress: None,
        object: None,
        additions: Default::default(),
    };
    (0..count).map(failed).collect()
}

#[test]
fn cluster_joins_despite_long_report_texts() {
    let mut three = Three::new(Limits::default());
    let cluster: ClusterName = "eu".parse().unwrap();
    three.connect_with(1, SessionId(1), &cluster, failures(30_000, 500));
    three.pass(4);
    assert!(three.replicas[1].state().clusters.contains_key(&cluster));
}
