//! An attempt: one try of a workload in one cluster.

use std::sync::Arc;

use protocol::control::{AttemptState, GroupPlacement, StopCause};
use protocol::ids::{AttemptNumber, ClusterName, CommandNumber, Incarnation, Uid, UnixMs};
use protocol::incident::{IncidentKind, NodeIncident};
use protocol::object_report::ObjectReport;
use protocol::progress::JobProgress;
use protocol::resources::Span;
use protocol::workload::Companion;
use record::Record;
use serde::Serialize;

use super::elastic_size::{Arrival, Resize};
use super::reasons::Decision;
use super::stopping::Stopping;

/// An attempt made progress if all members had been running for this long when it failed, in ms.
pub const PROGRESS_MS: u64 = 600_000;
/// The most failures of the infrastructure after which a workload is retried, whatever progress it makes.
pub const MAX_FREE_RETRIES: u32 = 50;

/// One try of a workload in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Attempt {
    /// Its number among the workload's attempts, from 1.
    pub number: AttemptNumber,
    /// The cluster.
    pub cluster: ClusterName,
    /// Its members as last ordered, on the planned nodes unless its agent has reported others.
    pub placement: Vec<GroupPlacement>,
    /// Why it was placed there.
    pub decision: Arc<Decision>,
    /// The incarnation of the cluster's agent that has it. Another incarnation knows nothing of it:
    /// it gets neither its launch nor its stop, and its silence proves nothing.
    #[serde(skip)]
    pub incarnation: Incarnation,
    /// The number of its launch among the cluster's commands.
    pub launch: CommandNumber,
    /// The number and cause of its stop, if one was ordered.
    pub stop: Option<(CommandNumber, StopCause)>,
    /// The last change of its size.
    pub resize: Option<Resize>,
    /// Its members by the command that added them, oldest first, including those that are gone;
    /// empty while it has its initial size. A capacity frame from before such a command does not
    /// include its members. At most
    /// [`KEPT_ARRIVALS`](super::KEPT_ARRIVALS) are kept.
    #[serde(skip)]
    pub arrivals: Vec<Arrival>,
    /// The revision of the latest report; 0 before the first.
    pub revision: u64,
    /// The latest reported state.
    pub reported: Option<AttemptState>,
    /// When it was bound.
    pub bound_at: UnixMs,
    /// When all members were running.
    pub running_at: Option<UnixMs>,
    /// When it was seen to be gone.
    pub ended_at: Option<UnixMs>,
    /// True if its cluster lacked an object that it uses, and the workload tries another.
    #[serde(skip)]
    #[n(14, default, level = 3)]
    pub lacked_object: bool,
    /// The longest grace period that its pools allowed when it was bound. Its members are told their
    /// grace period as they start, so later changes of the pools don't affect it.
    #[serde(skip)]
    #[n(15, default, level = 4)]
    pub max_grace_period: Option<Span>,
    /// The record of its stop.
    #[serde(skip)]
    #[n(16, default, level = 4)]
    pub stopping: Option<Box<Stopping>>,
    /// Its placement before it returned its first member. Empty if it has returned none.
    #[serde(skip)]
    #[n(80, default, level = 7)]
    pub before_returns: Vec<GroupPlacement>,
    /// The progress of a Job's pods in this attempt.
    #[serde(skip)]
    #[n(70, default, level = 7)]
    pub progress: Option<Arc<JobProgress>>,
    /// The node that made it fail, if its agent has named one.
    #[serde(skip)]
    #[n(17, default, level = 7)]
    pub incident: Option<Box<NodeIncident>>,
    /// True if it was withdrawn because the cluster's scheduler refused a member.
    #[serde(skip)]
    #[n(18, default, level = 7)]
    pub was_refused: bool,
    /// The agent's notice of a change at launch. It outlasts the report, and that report's entry in the timeline.
    #[serde(skip)]
    #[n(95, default, level = 7)]
    pub notice: Option<Arc<String>>,
    /// The last reported state of its object, if a definition describes the kind.
    #[serde(skip)]
    #[n(96, default, level = 7)]
    pub object: Option<Arc<ObjectReport>>,
    /// The stored objects of which it got a copy. Their contents are in [`Contents`](super::Contents).
    #[serde(skip)]
    #[n(97, default, level = 7)]
    pub copied_objects: Vec<Companion>,
}

impl Attempt {
    /// Returns true if it has ended after all members had run for [`PROGRESS_MS`].
    pub fn has_run_long(&self) -> bool {
        self.running_at.zip(self.ended_at).is_some_and(|(since, end)| end.0.saturating_sub(since.0) >= PROGRESS_MS)
    }

    /// Creates an attempt that begins now. `incarnation` and `launch` are of the agent that starts
    /// it.
    pub(crate) fn begun(
        number: AttemptNumber,
        cluster: ClusterName,
        (incarnation, launch): (Incarnation, CommandNumber),
        placement: Vec<GroupPlacement>,
        decision: Arc<Decision>,
        now: UnixMs,
    ) -> Self {
        Self {
            number,
            cluster,
            placement,
            decision,
            incarnation,
            launch,
            stop: None,
            resize: None,
            arrivals: vec![],
            revision: 0,
            reported: None,
            bound_at: now,
            running_at: None,
            ended_at: None,
            notice: None,
            object: None,
            copied_objects: vec![],
            lacked_object: false,
            max_grace_period: None,
            stopping: None,
            before_returns: vec![],
            progress: None,
            incident: None,
            was_refused: false,
        }
    }

    /// Returns whether it was ended because its GPUs were idle.
    pub fn is_idle(&self) -> bool {
        matches!(self.stop, Some((_, StopCause::Idle)))
    }

    /// Returns whether it was ended for a cause that rules out a retry.
    pub fn is_given_up(&self) -> bool {
        matches!(self.stop, Some((_, StopCause::Idle | StopCause::TimeLimit)))
    }

    /// Returns whether it ended because a node announced its shutdown.
    pub fn had_notice(&self) -> bool {
        self.incident.as_ref().is_some_and(|incident| incident.kind == IncidentKind::Notice)
    }

    /// Returns whether its agent reports that it may still run where nobody can look.
    pub fn is_unconfirmed(&self) -> bool {
        self.reported.as_ref().is_some_and(|state| state.unconfirmed().is_some())
    }

    /// Returns whether it was backfilled on capacity that is reserved for this workload, and is
    /// preempted for it.
    pub fn ends_for(&self, workload: Uid) -> bool {
        self.decision.bypassed.iter().any(|holder| holder.uid == workload)
    }

    /// Returns whether it was ended for another workload, for a drain or for a hold.
    pub fn is_preempted(&self) -> bool {
        matches!(self.stop, Some((_, StopCause::Preempted | StopCause::Drained | StopCause::Held)))
    }
}
