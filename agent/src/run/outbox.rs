//! The order of the messages to one coordinator replica.
//!
//! A capacity frame waits for the scheduling facts that were published before it, so a replica knows a node's facts
//! when it gets the node's row. All other messages overtake both: facts can take seconds, and leases can't wait.
//! Changes of facts are never queued. A slow replica gets the difference between what it has and the latest facts.

use std::collections::VecDeque;

use protocol::control::AgentMessage;
use protocol::kubernetes::{FactChange, FactsFrame};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, watch};

use crate::kube::Facts;

/// The messages of one session.
pub(super) struct Outbox {
    queue: mpsc::Receiver<AgentMessage>,
    /// `None` outside Kubernetes, and for a replica that doesn't know facts.
    facts: Option<watch::Receiver<Facts>>,
    /// The facts that the replica has after the current batch. `None` before the first.
    sent: Option<Facts>,
    /// The rest of that batch.
    batch: Option<VecDeque<FactChange>>,
    /// The capacity frames that follow it.
    due: VecDeque<AgentMessage>,
    /// Capacity frames that arrived after the batch began, and so may depend on the next one.
    held: VecDeque<AgentMessage>,
}

impl Outbox {
    pub fn new(queue: mpsc::Receiver<AgentMessage>, facts: Option<watch::Receiver<Facts>>) -> Self {
        Self { queue, facts, sent: None, batch: None, due: VecDeque::new(), held: VecDeque::new() }
    }

    /// Returns the next message, or `None` if the connection has fallen too far behind.
    pub async fn next(&mut self) -> Option<AgentMessage> {
        loop {
            let message = match self.queue.try_recv() {
                Ok(message) => message,
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => {
                    if let Some(message) = self.facts_or_capacity() {
                        return Some(message);
                    }
                    let Some(facts) = &mut self.facts else { return self.queue.recv().await };
                    tokio::select! {
                        biased;
                        message = self.queue.recv() => message?,
                        Ok(()) = facts.changed() => continue,
                    }
                }
            };
            if self.facts.is_none() || !matches!(message, AgentMessage::Capacity(_)) {
                return Some(message);
            }
            if self.held.len() >= self.queue.max_capacity() {
                return None;
            }
            self.held.push_back(message);
        }
    }

    fn facts_or_capacity(&mut self) -> Option<AgentMessage> {
        // The first batch waits for the first snapshot, because a session must begin with its hello.
        if self.batch.is_none() && self.due.is_empty() && (self.sent.is_some() || !self.held.is_empty()) {
            let latest = self.facts.as_mut()?.borrow_and_update().clone();
            self.batch = match &self.sent {
                Some(sent) => Some(latest.changes_since(sent)).filter(|changes| !changes.is_empty()),
                None => Some(latest.changes_since(&Facts::default())),
            };
            self.sent = Some(latest);
            std::mem::swap(&mut self.due, &mut self.held);
        }
        let Some(batch) = &mut self.batch else { return self.due.pop_front() };
        let frame = FactsFrame::pack(batch);
        if frame.is_last {
            self.batch = None;
        }
        Some(AgentMessage::Facts(frame))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt;
    use protocol::capacity::{CapacityFrame, Delta};
    use protocol::kubernetes::Interner;

    use super::*;

    const QUEUE: usize = 4;
    const LEASE: AgentMessage = AgentMessage::LeaseRequest { nonce: 1 };

    fn capacity(sequence: u64) -> AgentMessage {
        AgentMessage::Capacity(CapacityFrame::Delta(Delta { sequence, ..Delta::default() }))
    }

    fn add_nodes(facts: &watch::Sender<Facts>, numbers: std::ops::Range<usize>) {
        for number in numbers {
            let name = format!("node-{number:050}").parse().unwrap();
            facts.send_modify(|facts| drop(facts.nodes.insert(name, Arc::default())));
        }
    }

    fn session(nodes: usize) -> (mpsc::Sender<AgentMessage>, watch::Sender<Facts>, Outbox) {
        let (queue, waiting) = mpsc::channel(QUEUE);
        let (facts, published) = watch::channel(Facts::default());
        add_nodes(&facts, 0..nodes);
        (queue, facts, Outbox::new(waiting, Some(published)))
    }

    fn ready(outbox: &mut Outbox) -> Option<AgentMessage> {
        outbox.next().now_or_never().map(Option::unwrap)
    }

    /// Returns the number of changes in the next frame, and whether it ends its batch.
    fn changes(outbox: &mut Outbox) -> (usize, bool) {
        let Some(AgentMessage::Facts(frame)) = ready(outbox) else { panic!("no facts are next") };
        (frame.clone().unpack(&mut Interner::default()).unwrap().len(), frame.is_last)
    }

    #[test]
    fn capacity_waits_for_facts_and_leases_overtake() {
        let (queue, facts, mut outbox) = session(3_000);
        assert_eq!(ready(&mut outbox), None);
        queue.try_send(capacity(1)).unwrap();
        let (first, is_last) = changes(&mut outbox);
        assert!(!is_last);
        add_nodes(&facts, 3_000..3_002);
        queue.try_send(capacity(2)).unwrap();
        queue.try_send(LEASE).unwrap();
        assert_eq!(ready(&mut outbox), Some(LEASE));
        assert_eq!(changes(&mut outbox), (3_000 - first, true));
        assert_eq!(ready(&mut outbox), Some(capacity(1)));
        assert_eq!(changes(&mut outbox), (2, true));
        assert_eq!(ready(&mut outbox), Some(capacity(2)));
        assert_eq!(ready(&mut outbox), None);
        add_nodes(&facts, 3_002..3_003);
        assert_eq!(changes(&mut outbox), (1, true));
    }

    #[test]
    fn empty_facts_are_announced() {
        let (queue, _facts, mut outbox) = session(0);
        queue.try_send(capacity(1)).unwrap();
        assert_eq!(changes(&mut outbox), (0, true));
    }

    #[test]
    fn older_replica_gets_messages_in_order() {
        let (queue, waiting) = mpsc::channel(QUEUE);
        let mut outbox = Outbox::new(waiting, None);
        queue.try_send(capacity(1)).unwrap();
        queue.try_send(LEASE).unwrap();
        assert_eq!([(); 3].map(|()| ready(&mut outbox)), [Some(capacity(1)), Some(LEASE), None]);
    }

    #[test]
    fn backlog_of_capacity_ends_the_session() {
        let (queue, _facts, mut outbox) = session(20_000);
        for _ in 0..=QUEUE {
            queue.try_send(capacity(1)).unwrap();
            changes(&mut outbox);
        }
        queue.try_send(capacity(1)).unwrap();
        assert_eq!(outbox.next().now_or_never(), Some(None));
    }
}
