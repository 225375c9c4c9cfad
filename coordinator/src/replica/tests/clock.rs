//! Wrong dates of the replicas' machines.

use engine::lifecycle::Phase;
use engine::state::Workload;
use protocol::capacity::DeviceState;
use protocol::control::{AttemptReport, AttemptState};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, AttemptNumber};
use protocol::resources::Span;

use super::*;

const DAY: u64 = 86_400_000;
const IDLE_TIMEOUT: Span = Span(600_000);

/// A federation with a cluster that has one node with one GPU, and a workload that runs there.
struct Running {
    three: Three,
    number: u64,
}

impl Running {
    fn new(ahead: [u64; 3]) -> Self {
        let mut three = Three::new(Limits::default());
        three.ahead = ahead;
        three.pass(80);
        let cluster: ClusterName = "eu".parse().unwrap();
        three.connect(1, SessionId(1), &cluster);
        let mut submission = command("w", 0);
        if let Command::Submit { spec, .. } = &mut submission {
            let spec = std::sync::Arc::make_mut(spec);
            spec.batch.as_mut().unwrap().groups[0].gpus = Gpus(1);
            spec.idle_timeout = Some(IDLE_TIMEOUT);
        }
        three.handle(1, Input::Propose(RequestId(1), submission));
        let mut running = Self { three, number: 0 };
        running.pass_second(DeviceState::Free);
        running.report(1, AttemptState::Running);
        assert_eq!(running.workload().phase, Phase::Running);
        running
    }

    fn workload(&self) -> &Workload {
        self.three.replicas[0].state().workloads.values().next().unwrap()
    }

    fn report(&mut self, revision: u64, state: AttemptState) {
        let workload = self.workload();
        let attempt = AttemptId { workload: workload.uid, number: AttemptNumber(workload.attempts.len() as u32) };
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
        self.three.handle(1, Input::Agent(SessionId(1), AgentMessage::Report(report)));
        self.three.settle();
    }

    /// Lets a second pass. The agent renews its lease and reports an idle device.
    fn pass_second(&mut self, device: DeviceState) {
        self.number += 1;
        let mut frame = crate::fleet::tests::snapshot(self.number, &[1]);
        frame.watermark = self.three.replicas[0].state().clusters.values().next().unwrap().last_command;
        frame.columns.sku = vec![1];
        frame.columns.device_state = vec![device];
        frame.columns.activity = vec![0];
        self.three.handle(1, Input::Agent(SessionId(1), AgentMessage::LeaseRequest { nonce: self.number }));
        let frame = CapacityFrame::Snapshot(frame);
        self.three.handle(1, Input::Agent(SessionId(1), AgentMessage::Capacity(frame)));
        self.three.pass(40);
    }
}

#[test]
fn retry_stays_prompt_after_clocks_ran_ahead() {
    let mut running = Running::new([DAY; 3]);
    running.three.ahead = [0; 3];
    let lost = AttemptState::Failed { class: FailureClass::Infrastructure, message: String::new(), exit_code: None };
    running.report(2, lost);
    assert_eq!(running.workload().phase, Phase::Queued);
    (0..5).for_each(|_| running.pass_second(DeviceState::Free));
    assert_eq!(running.workload().attempts.len(), 2, "it is retried within five seconds: {:?}", running.workload());
}

#[test]
fn wrong_leader_clock_stays_out_of_log() {
    let mut running = Running::new([DAY, 0, 0]);
    assert!(running.three.replicas[0].leading_term().is_some(), "the replica with the wrong date leads");
    assert!(running.three.replicas[0].state().now < UnixMs(DAY));
    running.pass_second(DeviceState::Held);
    let ahead_ms = running.three.replicas.iter().map(|replica| replica.status().clock_ahead_ms / 10_000);
    assert_eq!(ahead_ms.collect::<Vec<_>>(), [DAY as i64 / 10_000, 0, 0]);
}

#[test]
fn clock_jump_does_not_trigger_idle_timeout() {
    let mut running = Running::new([0; 3]);
    (0..3).for_each(|_| running.pass_second(DeviceState::Held));
    running.three.ahead = [IDLE_TIMEOUT.0; 3];
    (0..5).for_each(|_| running.pass_second(DeviceState::Held));
    assert_eq!(running.workload().phase, Phase::Running, "it was idle for eight seconds");
    (0..IDLE_TIMEOUT.0 / 1000).for_each(|_| running.pass_second(DeviceState::Held));
    assert_eq!(running.workload().phase, Phase::Draining, "now it was idle for ten minutes");
}
