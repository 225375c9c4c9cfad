//! Delivery of reports: at once to the leader, again to each new leader, and again every few
//! seconds until they are committed. The reports themselves are in the records of [`super::Agent`].

use protocol::control::AgentMessage;
use protocol::ids::{MonotonicMs, ReplicaId};

use super::attempt::TrackedAttempt;
use super::interface::Output;

/// The state of delivery.
#[derive(Debug)]
pub(crate) struct Reports {
    /// The replica of the last valid lease or command. Only the leader can commit reports.
    leader: Option<ReplicaId>,
    sent_at: MonotonicMs,
}

impl Reports {
    pub fn new(now: MonotonicMs) -> Self {
        Self { leader: None, sent_at: now }
    }

    pub fn leader(&self) -> Option<ReplicaId> {
        self.leader
    }

    /// Records the current leader. A new leader gets all unacknowledged reports.
    pub fn follow<'a>(
        &mut self,
        replica: ReplicaId,
        records: impl Iterator<Item = &'a TrackedAttempt>,
        out: &mut Vec<Output>,
    ) {
        if self.leader != Some(replica) {
            self.leader = Some(replica);
            self.send_open(records, out);
        }
    }

    pub fn disconnected(&mut self, replica: ReplicaId) {
        if self.leader == Some(replica) {
            self.leader = None;
        }
    }

    /// Sends the report on one attempt to the leader. If there is none, the next session's hello
    /// and the next leader get the report.
    pub fn send(&self, record: &TrackedAttempt, out: &mut Vec<Output>) {
        if let (Some(replica), Some(report)) = (self.leader, record.report()) {
            out.push(Output::Send { replica, message: AgentMessage::Report(report.clone()) });
        }
    }

    /// Sends all unacknowledged reports.
    pub fn send_open<'a>(&self, records: impl Iterator<Item = &'a TrackedAttempt>, out: &mut Vec<Output>) {
        for record in records.filter(|r| !r.is_acked()) {
            self.send(record, out);
        }
    }

    /// Returns true, and restarts the interval, if unacknowledged reports are due again.
    pub fn due(&mut self, now: MonotonicMs, every_ms: u64) -> bool {
        let due = now.since(self.sent_at) >= every_ms;
        if due {
            self.sent_at = now;
        }
        due
    }
}
