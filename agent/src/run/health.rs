//! What an agent knows about its own condition, for its probes, metrics and log. Reading it never waits for the
//! main loop.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use protocol::control::Transport;
use protocol::ids::ReplicaId;
use protocol::quic::Address;
use protocol::workload::Framework;

use super::fault::{Cause, Fault};

/// The time without a step after which the main loop counts as stuck. It steps at least every 50 ms, and a backlog
/// doesn't count: only a single step that never ends does.
const STUCK_AFTER: Duration = Duration::from_secs(120);
/// The interval at which a lasting fault is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);
/// A flapping connection logs this many faults, and then one per interval.
const LOG_BURST: u32 = 10;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The condition of an agent. Clones share it.
#[derive(Debug, Clone)]
pub struct Health(Arc<Mutex<Condition>>);

/// The condition of an agent at one moment.
#[derive(Debug, Clone, Default)]
pub struct Condition {
    /// Whether it acts for its cluster. In Kubernetes, it then holds the Lease.
    pub active: bool,
    /// Its connections to the coordinators.
    pub links: BTreeMap<ReplicaId, LinkCondition>,
    /// The frameworks that its cluster should run, but couldn't when it became active.
    pub missing_frameworks: Vec<Framework>,
    /// The number of connected node roles.
    pub nodes: usize,
    /// The number of events that wait for the main loop.
    pub queued_events: usize,
    last_step: Option<Instant>,
}

/// The condition of the connection to a replica.
#[derive(Debug, Clone)]
pub struct LinkCondition {
    /// The replica's address.
    pub address: Address,
    /// Whether it is connected. `None` until the first attempt has an outcome.
    pub outcome: Option<Result<(), Fault>>,
    /// The transport of the connection, or of the last one.
    pub transport: Transport,
    /// How often an established connection was lost.
    pub disconnects: u64,
    log: LogLimiter,
}

impl Condition {
    /// Returns the time since the main loop's last step, or zero if it hasn't started.
    pub fn stall(&self, now: Instant) -> Duration {
        self.last_step.map_or(Duration::ZERO, |step| now.saturating_duration_since(step))
    }

    /// Returns true if only a restart is likely to help.
    pub fn is_stuck(&self, now: Instant) -> bool {
        self.stall(now) >= STUCK_AFTER
    }
}

impl Health {
    pub(super) fn new(coordinators: &BTreeMap<ReplicaId, Address>) -> Self {
        let transport = Transport::Udp;
        let link =
            |address| LinkCondition { address, outcome: None, transport, disconnects: 0, log: LogLimiter::default() };
        let links = coordinators.iter().map(|(replica, address)| (*replica, link(address.clone()))).collect();
        Self(Arc::new(Mutex::new(Condition { links, ..Condition::default() })))
    }

    /// Returns the current condition.
    pub fn condition(&self) -> Condition {
        self.lock().clone()
    }

    pub(super) fn record_active(&self) {
        self.lock().active = true;
    }

    pub(super) fn record_missing(&self, framework: Framework) {
        self.lock().missing_frameworks.push(framework);
    }

    pub(super) fn record_step(&self, nodes: usize, queued_events: usize) {
        let mut condition = self.lock();
        condition.last_step = Some(Instant::now());
        condition.nodes = nodes;
        condition.queued_events = queued_events;
    }

    pub(super) fn record_transport(&self, replica: ReplicaId, transport: Transport) {
        let before = self.lock().links.get_mut(&replica).map(|link| std::mem::replace(&mut link.transport, transport));
        match transport {
            _ if before == Some(transport) => {}
            Transport::Udp => tracing::info!("UDP to coordinator {replica} works again"),
            Transport::WebSocket => tracing::info!("UDP does not reach coordinator {replica}, so a WebSocket is used"),
        }
    }

    /// Records the state of a connection, and logs it if it is news.
    pub(super) fn record_link(&self, replica: ReplicaId, outcome: Result<(), Fault>) {
        let mut condition = self.lock();
        let Some(link) = condition.links.get_mut(&replica) else { return };
        link.disconnects += u64::from(link.outcome == Some(Ok(())) && outcome.is_err());
        link.outcome = Some(outcome.clone());
        let is_news = link.log.admits(outcome.as_ref().err().map(|fault| fault.cause), Instant::now());
        let address = link.address.clone();
        let transport = link.transport;
        // Writing the log may block.
        drop(condition);
        match outcome {
            Ok(()) if is_news && transport.is_udp() => {
                tracing::info!("connected to coordinator {replica} at {address}")
            }
            Ok(()) if is_news => tracing::info!("connected to coordinator {replica} over a WebSocket"),
            Ok(()) => {}
            Err(fault) => {
                let cause = fault.cause.name();
                let line = format!("can't connect to coordinator {replica} at {address}: {fault}");
                match (is_news, fault.cause.may_be_transient()) {
                    (false, _) => tracing::debug!(cause, "{line}"),
                    (true, true) => tracing::warn!(cause, "{line}"),
                    (true, false) => tracing::error!(cause, "{line}"),
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Condition> {
        self.0.lock().expect("no holder of this lock panics")
    }
}

/// Decides which states of a connection are logged.
#[derive(Debug, Clone, Default)]
struct LogLimiter {
    /// The fault in the last line, if any, and the time of that line.
    last: Option<(Option<Cause>, Instant)>,
    /// When a full burst is available again.
    refilled: Option<Instant>,
}

impl LogLimiter {
    fn admits(&mut self, cause: Option<Cause>, now: Instant) -> bool {
        if self.last.is_some_and(|(last, at)| last == cause && (cause.is_none() || now < at + REMINDER_INTERVAL)) {
            return false;
        }
        // Recoveries are free, so that the log never ends with a fault that is over.
        if cause.is_some() {
            let refilled = self.refilled.map_or(now, |at| at.max(now)) + LOG_INTERVAL;
            if refilled > now + LOG_INTERVAL * LOG_BURST {
                return false;
            }
            self.refilled = Some(refilled);
        }
        self.last = Some((cause, now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of lines in an hour, for a connection whose state is recorded every second.
    fn lines_per_hour(state: impl Fn(u64) -> Option<Cause>) -> usize {
        let start = Instant::now();
        let mut log = LogLimiter::default();
        (0..3600).filter(|second| log.admits(state(*second), start + Duration::from_secs(*second))).count()
    }

    #[test]
    fn lasting_fault_is_logged_every_ten_minutes() {
        assert_eq!(lines_per_hour(|_| Some(Cause::NoAnswer)), 6);
        assert_eq!(lines_per_hour(|second| (second < 100).then_some(Cause::NoAnswer)), 2);
    }

    #[test]
    fn flapping_link_does_not_flood_log() {
        assert_eq!(lines_per_hour(|second| (second % 2 == 0).then_some(Cause::Refused)), 2 * (10 + 59));
    }

    #[test]
    fn slow_loop_is_not_stuck() {
        let health = Health::new(&BTreeMap::new());
        assert!(!health.condition().is_stuck(Instant::now() + 10 * STUCK_AFTER), "a standby has no loop");
        let before = Instant::now();
        health.record_step(0, 4096);
        assert!(!health.condition().is_stuck(before + STUCK_AFTER / 2));
        assert!(health.condition().is_stuck(Instant::now() + STUCK_AFTER));
    }
}
