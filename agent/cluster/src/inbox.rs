//! The inbox of commands. It decides which commands are carried out and when: each number once, in
//! order, never from an old term, and launches only under a lease. [`super::Agent`] carries them
//! out.

use std::collections::VecDeque;

use protocol::control::Order;
use protocol::ids::{CommandNumber, ReplicaId, Term};

/// A command from a coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingCommand {
    pub replica: ReplicaId,
    pub number: CommandNumber,
    pub term: Term,
    pub order: Order,
}

/// The result of receiving a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Receipt {
    /// It waits in the inbox.
    Queued,
    /// It was carried out before: report its attempt again.
    Duplicate,
    /// It was dropped, because a leader sent it that has been replaced since.
    OldTerm,
}

/// The inbox.
#[derive(Debug)]
pub(crate) struct Inbox {
    last: CommandNumber,
    term: Term,
    pending: VecDeque<PendingCommand>,
}

impl Inbox {
    pub fn new(last: CommandNumber, term: Term) -> Self {
        Self { last, term, pending: VecDeque::new() }
    }

    /// Returns the highest command that was carried out.
    pub fn last(&self) -> CommandNumber {
        self.last
    }

    /// Returns the highest term seen.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Records a term. Returns true if it is higher than all before. Pending commands of older
    /// leaders are dropped; the new leader sends those again that still apply.
    pub fn observe_term(&mut self, term: Term) -> bool {
        if term <= self.term {
            return false;
        }
        self.term = term;
        self.pending.retain(|command| command.term >= term);
        true
    }

    /// Receives a command. Its term must have been recorded before.
    pub fn receive(&mut self, command: PendingCommand) -> Receipt {
        if command.term < self.term {
            return Receipt::OldTerm;
        }
        if command.number <= self.last {
            return Receipt::Duplicate;
        }
        // A leader sends commands in ascending order on each session, so a number that is already
        // pending is a duplicate.
        match self.pending.binary_search_by_key(&command.number, |command| command.number) {
            Ok(at) => self.pending[at] = command,
            Err(at) => self.pending.insert(at, command),
        }
        Receipt::Queued
    }

    /// Returns the next command that may be carried out. A launch or resize without a lease blocks
    /// everything behind it: carrying out a higher number first would turn the lower one into a
    /// duplicate.
    pub fn next(&mut self, may_launch: bool) -> Option<PendingCommand> {
        let first = self.pending.front()?;
        if matches!(first.order, Order::Launch(_) | Order::Resize(_)) && !may_launch {
            return None;
        }
        let command = self.pending.pop_front()?;
        self.last = command.number;
        Some(command)
    }

    /// Drops the pending commands of an ended session. They are sent again on a later one.
    pub fn disconnected(&mut self, replica: ReplicaId) {
        self.pending.retain(|command| command.replica != replica);
    }

    /// Returns the number of pending commands.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }
}

#[cfg(test)]
mod tests {
    use protocol::control::{StopCause, StopOrder};
    use protocol::ids::{AttemptId, AttemptNumber, Uid};

    use super::*;

    fn stop(replica: u64, number: u64, term: u64) -> PendingCommand {
        let attempt = AttemptId { workload: Uid(1), number: AttemptNumber(1) };
        PendingCommand {
            replica: ReplicaId(replica),
            number: CommandNumber(number),
            term: Term(term),
            order: Order::Stop(StopOrder { attempt, cause: StopCause::Cancelled, grace_ms: 0 }),
        }
    }

    #[test]
    fn duplicate_commands_are_delivered_once() {
        let mut inbox = Inbox::new(CommandNumber(3), Term(1));
        assert_eq!(inbox.receive(stop(1, 3, 1)), Receipt::Duplicate);
        assert_eq!(inbox.receive(stop(1, 4, 1)), Receipt::Queued);
        assert_eq!(inbox.receive(stop(1, 4, 1)), Receipt::Queued);
        assert_eq!(inbox.next(true).map(|command| command.number), Some(CommandNumber(4)));
        assert_eq!(inbox.next(true), None);
        assert_eq!(inbox.receive(stop(1, 4, 1)), Receipt::Duplicate);
    }

    #[test]
    fn newer_term_discards_pending_commands() {
        let mut inbox = Inbox::new(CommandNumber(0), Term(1));
        inbox.receive(stop(1, 1, 1));
        inbox.receive(stop(1, 2, 1));
        assert!(inbox.observe_term(Term(2)) && !inbox.observe_term(Term(2)));
        assert_eq!(inbox.receive(stop(2, 2, 2)), Receipt::Queued);
        assert_eq!(inbox.receive(stop(1, 3, 1)), Receipt::OldTerm);
        assert_eq!(inbox.next(true), Some(stop(2, 2, 2)));
        assert_eq!(inbox.next(true), None);
    }

    #[test]
    fn disconnect_discards_pending_commands() {
        let mut inbox = Inbox::new(CommandNumber(0), Term(1));
        inbox.receive(stop(1, 1, 1));
        inbox.disconnected(ReplicaId(1));
        assert_eq!((inbox.pending(), inbox.last()), (0, CommandNumber(0)));
    }
}
