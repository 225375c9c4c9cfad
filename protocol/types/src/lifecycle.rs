//! The lifecycle of a workload as a table of phases and events. The engine follows this table for
//! every change of a phase.

use std::fmt;

use record::Record;
use serde::{Deserialize, Serialize};

/// The phase of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub enum Phase {
    /// It waits for quota, capacity or the end of a retry delay.
    Queued,
    /// It has a cluster and nodes, but the agent has not confirmed the launch yet.
    Bound,
    /// The agent has made the launch command durable.
    Launching,
    /// Its processes are starting.
    Starting,
    /// All members of the gang are running.
    Running,
    /// It is being ended, but may still be present.
    Draining,
    /// There is no contact with its attempt, which may still run.
    Unknown,
    /// It completed successfully.
    Succeeded,
    /// It failed and is not retried.
    Failed,
    /// A user cancelled it.
    Cancelled,
}

/// An event that changes the phase of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LifecycleEvent {
    /// The planner placed it.
    Bind,
    /// The agent made the launch command durable.
    Accepted,
    /// The agent is starting its processes.
    Starting,
    /// All its members are running.
    Running,
    /// It completed successfully.
    Succeeded,
    /// Its attempt is gone, and it is retried.
    Retry,
    /// Its attempt is gone, and it is not retried.
    GiveUp,
    /// A user cancelled it.
    Cancel,
    /// Its attempt is gone after it was cancelled, however that ended.
    Gone,
    /// There is no contact with its attempt any more.
    Lost,
    /// Its cluster returned, and had not accepted the launch yet.
    Returned,
    /// Its attempt is preempted for another workload, or drained.
    Preempt,
    /// Its GPUs have been idle for too long.
    Idle,
    /// A user put it on hold.
    Hold,
    /// It exceeded its time limit or its deadline.
    TimeOut,
}

use LifecycleEvent as E;
use Phase as P;

/// Phases with an attempt that nobody has asked to end.
const ALIVE: &[Phase] = &[P::Bound, P::Launching, P::Starting, P::Running, P::Unknown];

/// All transitions. Any other event can't happen in a phase, except that terminal phases ignore all
/// events.
const TABLE: &[(&[Phase], LifecycleEvent, Phase)] = &[
    (&[P::Queued], E::Bind, P::Bound),
    (&[P::Queued], E::Cancel, P::Cancelled),
    (ALIVE, E::Accepted, P::Launching),
    (ALIVE, E::Starting, P::Starting),
    (ALIVE, E::Running, P::Running),
    (ALIVE, E::Succeeded, P::Succeeded),
    (ALIVE, E::Retry, P::Queued),
    (ALIVE, E::GiveUp, P::Failed),
    (ALIVE, E::Cancel, P::Draining),
    (ALIVE, E::Lost, P::Unknown),
    (&[P::Unknown], E::Returned, P::Bound),
    (&[P::Bound, P::Launching, P::Starting, P::Running], E::Preempt, P::Draining),
    (&[P::Running], E::Idle, P::Draining),
    (ALIVE, E::Hold, P::Draining),
    (ALIVE, E::TimeOut, P::Draining),
    (&[P::Queued], E::TimeOut, P::Failed),
    // An attempt that is being ended stays in this phase until it is gone, whatever is reported.
    (&[P::Draining], E::Accepted, P::Draining),
    (&[P::Draining], E::Starting, P::Draining),
    (&[P::Draining], E::Running, P::Draining),
    (&[P::Draining], E::Cancel, P::Draining),
    (&[P::Draining], E::Lost, P::Draining),
    (&[P::Draining], E::Returned, P::Draining),
    (&[P::Draining], E::Gone, P::Cancelled),
    // A preempted workload is retried, unless it succeeded before it was stopped.
    (&[P::Draining], E::Retry, P::Queued),
    // A workload that was idle or out of time is not retried.
    (&[P::Draining], E::GiveUp, P::Failed),
    (&[P::Draining], E::Succeeded, P::Succeeded),
];

impl Phase {
    /// All phases.
    pub const ALL: [Phase; 10] = [
        P::Queued,
        P::Bound,
        P::Launching,
        P::Starting,
        P::Running,
        P::Draining,
        P::Unknown,
        P::Succeeded,
        P::Failed,
        P::Cancelled,
    ];

    /// Returns whether the workload has ended for good.
    #[inline]
    pub fn is_terminal(self) -> bool {
        matches!(self, Phase::Succeeded | Phase::Failed | Phase::Cancelled)
    }

    /// Returns whether an attempt may exist in a cluster.
    #[inline]
    pub fn is_live(self) -> bool {
        !self.is_terminal() && self != Phase::Queued
    }

    /// Returns the phase after an event, or `None` if the event can't happen in this phase.
    pub fn after(self, event: LifecycleEvent) -> Option<Phase> {
        if self.is_terminal() {
            return Some(self);
        }
        TABLE.iter().find(|(from, on, _)| *on == event && from.contains(&self)).map(|(_, _, to)| *to)
    }
}

impl LifecycleEvent {
    /// All events.
    pub const ALL: [LifecycleEvent; 15] = [
        E::Bind,
        E::Accepted,
        E::Starting,
        E::Running,
        E::Succeeded,
        E::Retry,
        E::GiveUp,
        E::Cancel,
        E::Gone,
        E::Lost,
        E::Returned,
        E::Preempt,
        E::Idle,
        E::Hold,
        E::TimeOut,
    ];
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            P::Queued => "Queued",
            P::Bound => "Bound",
            P::Launching => "Launching",
            P::Starting => "Starting",
            P::Running => "Running",
            P::Draining => "Draining",
            P::Unknown => "Unknown",
            P::Succeeded => "Succeeded",
            P::Failed => "Failed",
            P::Cancelled => "Cancelled",
        })
    }
}
