//! The leader election as one replica sees it: the next request to the API server, and the meaning
//! of each response. Pure: the time is an input.
//!
//! The rules are those of client-go's leader election, with these differences:
//!
//! - A leader's deadline counts from when it *sent* the last renewal that succeeded, and is shorter
//!   than the Lease's duration.
//! - A candidate counts the duration from when it last *saw* the Lease change, on its own clock.
//!   The times in the Lease are only for people.
//! - After a holder that is known to have ended, a candidate waits only for the requests that one
//!   may have sent.
//! - A missing Lease may have been deleted while its holder leads. So whoever creates it leads only
//!   once the duration is over.

use protocol::ids::MonotonicMs;

use super::lease::ObservedLease;
use super::settings::LeaseTimes;

/// How often a candidate reads the Lease, in ms. A released one is acquired that soon.
const READ_EVERY_MS: u64 = 250;

/// The next thing for a replica to do.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum NextStep {
    /// Send this request now.
    Send(LeaseRequest),
    /// Do nothing until then.
    Wait(MonotonicMs),
    /// End the process.
    Lost(LossReason),
}

/// A request to the API server.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum LeaseRequest {
    Read,
    /// Create the Lease, or replace the one that was read.
    Acquire(Option<ObservedLease>),
    /// Replace the Lease that this replica wrote last.
    Renew(ObservedLease),
}

/// The outcome of a request.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum LeaseResponse {
    /// The Lease, as it was read or written.
    Lease(ObservedLease),
    /// There is no Lease.
    Absent,
    /// Nothing was written, because another client changed or created the Lease first.
    Conflict,
    /// No usable response. The Lease may have been written.
    Failed,
}

/// The way in which a leader lost the Lease.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum LossReason {
    /// No renewal succeeded in time.
    #[error("it could not be renewed within {} s", .deadline_ms / 1000)]
    Deadline { deadline_ms: u64 },
    /// Another replica holds it.
    #[error("{holder} holds it now")]
    Taken { holder: String },
    /// Nobody holds it: a person deleted it or removed its holder.
    #[error("somebody deleted it or removed its holder")]
    Removed,
}

#[derive(Debug)]
enum ElectionState {
    Candidate {
        read_at: MonotonicMs,
        /// Another holder's Lease, and when this version was first seen.
        observed: Option<(ObservedLease, MonotonicMs)>,
        /// When the Lease was first found missing.
        absent_since: Option<MonotonicMs>,
        /// The Lease to acquire now: `Some(None)` if it has to be created.
        acquire: Option<Option<ObservedLease>>,
    },
    Leader {
        lease: ObservedLease,
        /// The time from which it may act.
        from: MonotonicMs,
        /// The deadline, from which it may not act any more.
        until: MonotonicMs,
        renew_at: MonotonicMs,
        /// True if another client changed the Lease, so that its holder has to be read first.
        read_first: bool,
    },
    Lost(LossReason),
}

/// One replica's part in the election.
#[derive(Debug)]
pub(super) struct Election {
    identity: String,
    predecessor: Option<String>,
    times: LeaseTimes,
    state: ElectionState,
}

impl Election {
    /// Returns a candidate. No other replica ever has the same `identity`. `predecessor` is one
    /// that led and has certainly ended.
    pub(super) fn new(identity: String, predecessor: Option<String>, times: LeaseTimes, now: MonotonicMs) -> Self {
        let state = ElectionState::Candidate { read_at: now, observed: None, absent_since: None, acquire: None };
        Self { identity, predecessor, times, state }
    }

    pub(super) fn next_step(&mut self, now: MonotonicMs) -> NextStep {
        match &mut self.state {
            ElectionState::Candidate { acquire, read_at, .. } => match acquire.take() {
                Some(current) => NextStep::Send(LeaseRequest::Acquire(current)),
                None if now >= *read_at => NextStep::Send(LeaseRequest::Read),
                None => NextStep::Wait(*read_at),
            },
            ElectionState::Leader { until, .. } if now >= *until => {
                let reason = LossReason::Deadline { deadline_ms: self.times.deadline_ms() };
                self.state = ElectionState::Lost(reason.clone());
                NextStep::Lost(reason)
            }
            ElectionState::Leader { read_first: true, renew_at, .. } if now >= *renew_at => {
                NextStep::Send(LeaseRequest::Read)
            }
            ElectionState::Leader { lease, renew_at, .. } if now >= *renew_at => {
                NextStep::Send(LeaseRequest::Renew(lease.clone()))
            }
            ElectionState::Leader { from, until, renew_at, .. } => {
                let begin = if now < *from { *from } else { *until };
                NextStep::Wait((*until).min(*renew_at).min(begin))
            }
            ElectionState::Lost(reason) => NextStep::Lost(reason.clone()),
        }
    }

    /// Makes a leader renew the Lease at once, with what it has to write into it.
    pub(super) fn renew_now(&mut self, now: MonotonicMs) {
        if let ElectionState::Leader { renew_at, .. } = &mut self.state {
            *renew_at = (*renew_at).min(now);
        }
    }

    /// Takes the response to a request that was sent at `sent`.
    pub(super) fn handle_response(
        &mut self,
        request: &LeaseRequest,
        sent: MonotonicMs,
        response: LeaseResponse,
        now: MonotonicMs,
    ) {
        match (&self.state, request) {
            (ElectionState::Candidate { .. }, LeaseRequest::Read) => self.candidate_read(response, now),
            (ElectionState::Candidate { .. }, _) => self.acquired(sent, response, now),
            (ElectionState::Leader { .. }, LeaseRequest::Read) => self.leader_read(response, now),
            (ElectionState::Leader { .. }, _) => self.renewed(sent, response, now),
            (ElectionState::Lost(_), _) => {}
        }
    }

    fn candidate_read(&mut self, response: LeaseResponse, now: MonotonicMs) {
        let ElectionState::Candidate { read_at, observed, absent_since, acquire } = &mut self.state else { return };
        *read_at = now.plus(READ_EVERY_MS);
        match response {
            LeaseResponse::Absent => {
                absent_since.get_or_insert(now);
                *acquire = Some(None);
            }
            // Its own name is there if the response to an earlier request was lost. Only a response
            // makes it the leader.
            LeaseResponse::Lease(lease) if lease.holder.is_none() || lease.holder.as_ref() == Some(&self.identity) => {
                *acquire = Some(Some(lease));
            }
            LeaseResponse::Lease(lease) => {
                *absent_since = None;
                if observed.as_ref().is_none_or(|(known, _)| known.version != lease.version) {
                    *observed = Some((lease, now));
                }
                let Some((lease, since)) = observed else { return };
                let wait = match lease.holder == self.predecessor {
                    true => self.times.margin_ms(),
                    false => self.times.duration_ms().max(lease.duration_ms),
                };
                if now.since(*since) >= wait {
                    *acquire = Some(Some(lease.clone()));
                }
            }
            LeaseResponse::Conflict | LeaseResponse::Failed => {}
        }
    }

    fn acquired(&mut self, sent: MonotonicMs, response: LeaseResponse, now: MonotonicMs) {
        let ElectionState::Candidate { read_at, absent_since, .. } = &mut self.state else { return };
        match response {
            LeaseResponse::Lease(lease) => {
                let from = absent_since.map_or(sent, |since| since.plus(self.times.duration_ms()));
                let (until, renew_at) = (sent.plus(self.times.deadline_ms()), sent.plus(self.times.retry_ms()));
                self.state = ElectionState::Leader { lease, from, until, renew_at, read_first: false };
            }
            LeaseResponse::Conflict => *read_at = now,
            LeaseResponse::Absent | LeaseResponse::Failed => *read_at = now.plus(READ_EVERY_MS),
        }
    }

    fn renewed(&mut self, sent: MonotonicMs, response: LeaseResponse, now: MonotonicMs) {
        let ElectionState::Leader { lease, until, renew_at, read_first, .. } = &mut self.state else { return };
        match response {
            LeaseResponse::Lease(written) => {
                *lease = written;
                *until = (*until).max(sent.plus(self.times.deadline_ms()));
                *renew_at = sent.plus(self.times.retry_ms());
            }
            LeaseResponse::Conflict => (*read_first, *renew_at) = (true, now),
            LeaseResponse::Absent => self.state = ElectionState::Lost(LossReason::Removed),
            LeaseResponse::Failed => *renew_at = now.plus(self.times.retry_ms()),
        }
    }

    fn leader_read(&mut self, response: LeaseResponse, now: MonotonicMs) {
        let ElectionState::Leader { lease, renew_at, read_first, .. } = &mut self.state else { return };
        match response {
            // Either the response to a renewal was lost, or a person changed something else, which
            // a renewal keeps.
            LeaseResponse::Lease(read) if read.holder.as_ref() == Some(&self.identity) => {
                (*lease, *read_first, *renew_at) = (read, false, now);
            }
            LeaseResponse::Lease(ObservedLease { holder: Some(holder), .. }) => {
                self.state = ElectionState::Lost(LossReason::Taken { holder });
            }
            LeaseResponse::Lease(_) | LeaseResponse::Absent => self.state = ElectionState::Lost(LossReason::Removed),
            LeaseResponse::Conflict | LeaseResponse::Failed => *renew_at = now.plus(self.times.retry_ms()),
        }
    }

    /// Returns the deadline up to which this replica may act, or `None` if it may not act now.
    pub(super) fn acts_until(&self, now: MonotonicMs) -> Option<MonotonicMs> {
        match &self.state {
            ElectionState::Leader { from, until, .. } if (*from..*until).contains(&now) => Some(*until),
            _ => None,
        }
    }

    /// True if other replicas may acquire the Lease at once when this one ends. Not while the
    /// holder of a deleted Lease may still act: then they have to wait as long as this replica
    /// would have.
    pub(super) fn may_release(&self, now: MonotonicMs) -> bool {
        match &self.state {
            ElectionState::Candidate { absent_since, .. } => absent_since.is_none(),
            ElectionState::Leader { from, .. } => now >= *from,
            ElectionState::Lost(_) => false,
        }
    }

    /// Returns the period in which this replica may act by the Lease that it holds.
    pub(super) fn held_period(&self) -> Option<(MonotonicMs, MonotonicMs)> {
        match &self.state {
            ElectionState::Leader { from, until, .. } => Some((*from, *until)),
            _ => None,
        }
    }

    /// Returns the Lease as it was last seen.
    pub(super) fn lease(&self) -> Option<&ObservedLease> {
        match &self.state {
            ElectionState::Leader { lease, .. } => Some(lease),
            ElectionState::Candidate { observed: Some((lease, _)), .. } => Some(lease),
            _ => None,
        }
    }
}
