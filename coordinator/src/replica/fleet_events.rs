//! Events of the fleet that operators investigate later: which workload ran where, how it ended,
//! for whom it was preempted, and which cluster was lost.
//!
//! They are derived from each committed command and its result. Only the leader reports them, and
//! only for commands of its own term, so each is reported at most once in the fleet, and never
//! again when a replica replays its log. Those of commands that were committed after their leader
//! crashed may be missing; the timelines of the workloads have them all the same.

use engine::commands::{Applied, Command, Outcome, Preemption, Refusal, Remains, Submission};
use engine::lifecycle::Phase;
use engine::state::{Attempt, PreemptionReason, State, TimelineEvent, Workload};
use protocol::control::{AttemptState, StopCause};
use protocol::ids::{AttemptId, ClusterName, ReplicaId, Term, WorkloadKey};

/// Something that happened in the fleet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FleetEvent {
    /// A replica became the leader.
    LeaderChanged {
        /// The new leader.
        leader: ReplicaId,
        /// Its term.
        term: Term,
    },
    /// A workload was bound to a cluster.
    WorkloadBound {
        /// The workload.
        workload: WorkloadKey,
        /// Its new attempt.
        attempt: AttemptId,
        /// The cluster.
        cluster: ClusterName,
        /// Why this cluster was chosen, in a few words.
        reason: String,
    },
    /// All members of an attempt are running.
    AttemptStarted {
        /// The workload.
        workload: WorkloadKey,
        /// The attempt.
        attempt: AttemptId,
        /// Its cluster.
        cluster: ClusterName,
    },
    /// An attempt ended.
    AttemptEnded {
        /// The workload.
        workload: WorkloadKey,
        /// The attempt.
        attempt: AttemptId,
        /// Its cluster.
        cluster: ClusterName,
        /// Its final state. The message in it may contain text of users.
        state: AttemptState,
        /// Why it was stopped, if it was.
        stop: Option<StopCause>,
        /// The workload's phase after it: `Queued` if it is retried.
        phase: Phase,
    },
    /// An attempt is preempted, wholly or in part.
    AttemptPreempted {
        /// The workload.
        workload: WorkloadKey,
        /// The attempt.
        attempt: AttemptId,
        /// How many members it gives up, if it continues with the others.
        members: Option<u32>,
        /// The workload that gets the capacity.
        by: WorkloadKey,
        /// Why it may be preempted.
        reason: PreemptionReason,
    },
    /// A submission was rejected.
    SubmissionRejected {
        /// The workload.
        workload: WorkloadKey,
        /// The error. It may contain text of users.
        reason: String,
    },
    /// A cluster has not been heard from for longer than a lease.
    ClusterLost {
        /// The cluster.
        cluster: ClusterName,
    },
    /// A lost cluster is back.
    ClusterReturned {
        /// The cluster.
        cluster: ClusterName,
    },
}

/// An attempt that a command may start or end.
struct AffectedAttempt {
    workload: WorkloadKey,
    id: AttemptId,
    was_running: bool,
}

impl AffectedAttempt {
    fn of((workload, attempt): (&Workload, &Attempt)) -> Self {
        Self {
            workload: workload.key.clone(),
            id: workload.attempt_id(attempt.number),
            was_running: attempt.running_at.is_some(),
        }
    }
}

/// The part of the state before a command that its events depend on.
pub(super) struct StateBefore {
    attempts: Vec<AffectedAttempt>,
    /// True if the command's cluster was lost.
    was_lost: bool,
}

impl StateBefore {
    pub(super) fn of(state: &State, command: &Command) -> Self {
        let live = |key: &WorkloadKey| {
            let workload = state.workload(key)?;
            Some(AffectedAttempt::of((workload, workload.live_attempt()?)))
        };
        let live_in = |cluster: &ClusterName| state.live_in(cluster).map(AffectedAttempt::of).collect();
        let attempts = match command {
            Command::Report { report, .. } if report.state == AttemptState::Running || report.state.is_final() => {
                state.by_uid.get(&report.attempt.workload).and_then(live).into_iter().collect()
            }
            Command::Fence(fence) => live(&fence.key).into_iter().collect(),
            Command::Forget { key, .. } => live(key).into_iter().collect(),
            Command::Join { info, .. } => live_in(&info.name),
            Command::RemoveCluster { cluster, .. } => live_in(cluster),
            _ => vec![],
        };
        let cluster = match command {
            Command::Join { info, .. } => Some(&info.name),
            Command::LoseCluster { cluster } => Some(cluster),
            _ => None,
        };
        let was_lost = cluster.and_then(|name| state.clusters.get(name)).is_some_and(|c| c.lost_since.is_some());
        Self { attempts, was_lost }
    }

    /// Returns the events of a command that was applied to this state. `state` is the state after
    /// it.
    pub(super) fn events(self, command: &Command, state: &State, applied: &Applied) -> Vec<FleetEvent> {
        if let Err(refusal) = &applied.outcome {
            return rejection(command, refusal).into_iter().collect();
        }
        let mut events = match command {
            Command::Bind(binding) => vec![FleetEvent::WorkloadBound {
                workload: binding.key.clone(),
                attempt: AttemptId { workload: binding.uid, number: binding.attempt },
                cluster: binding.cluster.clone(),
                reason: binding.decision.verdict(0).unwrap_or_default(),
            }],
            Command::SubmitList { items, .. } => rejected_items(items, applied),
            Command::Preempt(preemption) => preempted(preemption, state),
            Command::LoseCluster { cluster } if !self.was_lost => {
                vec![FleetEvent::ClusterLost { cluster: cluster.clone() }]
            }
            Command::Join { info, .. } if self.was_lost => {
                vec![FleetEvent::ClusterReturned { cluster: info.name.clone() }]
            }
            _ => vec![],
        };
        events.extend(self.attempts.into_iter().filter_map(|attempt| progress(attempt, state, applied)));
        events
    }
}

/// Returns the event of a rejected command. `None` unless it is a submission.
pub(super) fn rejection(command: &Command, refusal: &Refusal) -> Option<FleetEvent> {
    let index = if let Refusal::InList { index, .. } = refusal { *index } else { 0 };
    let (key, ..) = command.submissions().nth(index)?;
    Some(FleetEvent::SubmissionRejected { workload: key.clone(), reason: refusal.to_string() })
}

fn rejected_items(items: &[Submission], applied: &Applied) -> Vec<FleetEvent> {
    let Ok(Outcome::Listed(results)) = &applied.outcome else { return vec![] };
    let rejected = items.iter().zip(results).filter_map(|(item, result)| Some((item, result.as_ref().err()?)));
    rejected
        .map(|(item, why)| FleetEvent::SubmissionRejected { workload: item.key.clone(), reason: why.to_string() })
        .collect()
}

fn preempted(preemption: &Preemption, state: &State) -> Vec<FleetEvent> {
    let victims = preemption.victims.iter().map(|victim| (&victim.key, victim.uid, victim.attempt));
    let shrinks = preemption.shrinks.iter().map(|shrink| (&shrink.key, shrink.uid, shrink.attempt));
    let event = |(key, uid, number)| {
        let (members, reason) = match &state.workload(key)?.timeline.last()?.what {
            TimelineEvent::Preempted { reason, .. } => (None, reason),
            TimelineEvent::Shrunk { members, reason, .. } => (Some(*members), reason),
            _ => return None,
        };
        Some(FleetEvent::AttemptPreempted {
            workload: key.clone(),
            attempt: AttemptId { workload: uid, number },
            members,
            by: preemption.by.clone(),
            reason: PreemptionReason::clone(reason),
        })
    };
    victims.chain(shrinks).filter_map(event).collect()
}

/// Returns the event of an attempt that a command started or ended.
fn progress(before: AffectedAttempt, state: &State, applied: &Applied) -> Option<FleetEvent> {
    let AffectedAttempt { workload: key, id, was_running } = before;
    // A workload whose deletion waited for its attempt is no longer in the state.
    let deleted = || {
        applied.gone.iter().find(|gone| gone.uid == id.workload).and_then(|gone| match &gone.remains {
            Remains::Workload(workload) => Some(&**workload),
            Remains::Archived(_) => None,
        })
    };
    let workload = state.workload(&key).filter(|workload| workload.uid == id.workload).or_else(deleted)?;
    let attempt = workload.attempts.iter().rfind(|attempt| attempt.number == id.number)?;
    let cluster = attempt.cluster.clone();
    if attempt.ended_at.is_some() {
        let (state, stop) = (attempt.reported.clone()?, attempt.stop.map(|(_, cause)| cause));
        return Some(FleetEvent::AttemptEnded {
            workload: key,
            attempt: id,
            cluster,
            state,
            stop,
            phase: workload.phase,
        });
    }
    let is_started = !was_running && attempt.running_at.is_some();
    is_started.then_some(FleetEvent::AttemptStarted { workload: key, attempt: id, cluster })
}
