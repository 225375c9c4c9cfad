//! The wording of a workload's timeline.

use std::fmt;

use protocol::api::reasons::{members, state_text};
use protocol::resources::Span;
use protocol::workload::MAX_LIVE_RUNS;

use super::SkipReason;
use super::{MAX_FREE_RETRIES, PROGRESS_MS, PreemptionReason, TimelineEvent};

impl fmt::Display for TimelineEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TimelineEvent::Submitted => f.write_str("submitted"),
            TimelineEvent::Bound { attempt, cluster } => write!(f, "attempt {attempt} bound to {cluster}"),
            TimelineEvent::Reported { attempt, state } => write!(f, "attempt {attempt} {}", state_text(state)),
            TimelineEvent::Retried { attempt, class, .. } => {
                write!(f, "back in the queue after the {class} failure of attempt {attempt}")
            }
            TimelineEvent::CancelRequested => f.write_str("cancel requested"),
            TimelineEvent::CancelExplained { by, reason } if by.is_empty() => write!(f, "cancelled: {reason}"),
            TimelineEvent::CancelExplained { by, reason } => write!(f, "cancelled by {by}: {reason}"),
            TimelineEvent::Replaces { earlier } => write!(f, "the earlier run and its log are kept as {earlier}"),
            TimelineEvent::ClusterLost { cluster } => write!(f, "lost contact with {cluster}"),
            TimelineEvent::ClusterReturned { cluster } => write!(f, "contact with {cluster} is restored"),
            TimelineEvent::Preempted { attempt, by, pool, reason } => {
                write!(f, "attempt {attempt} is preempted by {by} of pool {pool}: {reason}")
            }
            TimelineEvent::ClusterReplaced { cluster } => write!(
                f,
                "the agent of {cluster} restarted without its records, so it is unknown whether the attempt still runs there"
            ),
            TimelineEvent::GivenUp { failures } if *failures > MAX_FREE_RETRIES => write!(
                f,
                "given up: infrastructure failures ended {failures} of its attempts; check whether the workload itself \
                 brings its nodes down, or submit it again"
            ),
            TimelineEvent::GivenUp { failures } => write!(
                f,
                "given up: infrastructure failures ended {failures} attempts in a row, each within {}; check whether the \
                 workload itself brings its nodes down, or submit it again when the infrastructure works",
                Span(PROGRESS_MS)
            ),
            TimelineEvent::Grew { attempt, by, size } => {
                write!(f, "attempt {attempt} grew by {by} to {size} {}", members(*size))
            }
            TimelineEvent::Shrunk { attempt, members, size, by, pool, reason } => {
                write!(f, "attempt {attempt} shrank by {members} to {size} for {by} of pool {pool}: {reason}")
            }
            TimelineEvent::Missing { attempt, members: missing, size } => write!(
                f,
                "{missing} {} of attempt {attempt} beyond its minimum failed to start or ended: {size} remain",
                members(*missing)
            ),
            TimelineEvent::Idle { attempt, timeout, .. } => {
                write!(f, "attempt {attempt} is ended: all its GPUs were idle for {timeout} (spec.idleTimeout)")
            }
            TimelineEvent::Drained { attempt, cluster, reason, node } => {
                let place = node.as_ref().map_or_else(|| cluster.to_string(), |node| format!("node {cluster}/{node}"));
                let said = if reason.is_empty() { String::new() } else { format!(" ({reason})") };
                write!(f, "attempt {attempt} is ended: {place} is being drained{said}")
            }
            TimelineEvent::Restored => {
                f.write_str("restored from a backup of this moment: only agents may know of later events")
            }
            TimelineEvent::Found { attempt, cluster } => {
                write!(f, "attempt {attempt} was found in {cluster}: it started after the restored backup was made")
            }
            TimelineEvent::OffPlan { attempt, planned, other_nodes } => {
                let shares = planned.iter().map(|share| format!("{} on {}", share.members, share.node));
                let others = (*other_nodes > 0).then(|| format!("the rest on {other_nodes} more"));
                let plan: Vec<String> = shares.chain(others).collect();
                write!(f, "members of attempt {attempt} landed on other nodes; the plan was {}", plan.join(", "))
            }
            TimelineEvent::Refused { until } => {
                write!(f, "back in the queue; the refused nodes are avoided until {}", until.date())
            }
            TimelineEvent::Held { by } if by.is_empty() => f.write_str("put on hold"),
            TimelineEvent::Held { by } => write!(f, "put on hold by {by}"),
            TimelineEvent::Released { by } if by.is_empty() => f.write_str("released"),
            TimelineEvent::Released { by } => write!(f, "released by {by}"),
            TimelineEvent::TimedOut { limit, length } => write!(f, "it exceeded its {limit} of {length}"),
            TimelineEvent::Split { tasks } => {
                write!(f, "its unfinished indexes ({tasks}) run as tasks, each by itself")
            }
            TimelineEvent::TasksStarted => f.write_str("its first task was placed"),
            TimelineEvent::TasksEnded { succeeded, failed, cancelled } => {
                write!(f, "all tasks have ended: {succeeded} succeeded, {failed} failed, {cancelled} cancelled")
            }
            TimelineEvent::TooManyFailed { failed, cancelled } => write!(
                f,
                "reached spec.array.maxFailed with {failed} failed, so {cancelled} of its tasks are cancelled; `tidewater \
                 rerun` runs both"
            ),
            TimelineEvent::Rerun { tasks } => write!(f, "{tasks} of its tasks will run again"),
            TimelineEvent::Judged { verdict } => write!(f, "the Job ends with the reason {verdict:?}"),
            TimelineEvent::RunSubmitted { run } => write!(f, "submitted the run {run}"),
            TimelineEvent::TickSkipped { tick, reason } => write!(f, "skipped the run for {}{reason}", tick.date()),
            TimelineEvent::Rescheduled { by } if by.is_empty() => f.write_str("changed for later runs"),
            TimelineEvent::Rescheduled { by } => write!(f, "changed for later runs by {by}"),
            TimelineEvent::Revised { revision, by } if by.is_empty() => write!(f, "changed to revision {revision}"),
            TimelineEvent::Revised { revision, by } => write!(f, "changed to revision {revision} by {by}"),
            TimelineEvent::GaveBack { attempt, members: returned, size } => {
                write!(f, "attempt {attempt} shrank by {returned} to {size} {}", members(*size))
            }
            TimelineEvent::ScheduleEnded => f.write_str("the schedule and all its runs have ended"),
            TimelineEvent::Resumed => f.write_str("resumed by a user, whatever ran since the backup"),
            TimelineEvent::Forgotten { attempt, reason } => {
                write!(f, "attempt {attempt} was declared gone: {reason}")
            }
        }
    }
}

/// Continues the sentence "skipped the run for TIME".
impl fmt::Display for SkipReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SkipReason::Overtaken => f.write_str(" and any until the next that starts: a hold, an earlier run or an outage delayed them until a later one was due"),
            SkipReason::TooLate => f.write_str(": its starting deadline had passed"),
            SkipReason::TooManyRuns => {
                write!(f, ": {MAX_LIVE_RUNS} runs have not ended; cancel some, or forbid overlaps")
            }
            SkipReason::NameTaken => f.write_str(": another workload has its name"),
            SkipReason::Rejected => f.write_str(
                ": its pool no longer accepts it, or it waits for an array or a schedule; change the schedule",
            ),
            SkipReason::StorageFull => f.write_str(": the storage limit is reached; delete workloads, or raise it"),
            SkipReason::TooManyQueued => f.write_str(
                ": its user has reached the limit of queued workloads (limits.queuedWorkloads); cancel some",
            ),
            SkipReason::Restored => f.write_str(" and all until the restore: they may have run since the backup"),
        }
    }
}

impl fmt::Display for PreemptionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PreemptionReason::OverEntitlement { resource, held, entitled } => {
                let (held, entitled) = (resource.show(*held), resource.show(*entitled));
                write!(f, "its pool used {held} {resource} and is entitled to {entitled}")
            }
            PreemptionReason::Consolidated => {
                f.write_str("it fits on other nodes, and the other workload fits only here")
            }
            PreemptionReason::StrandsGpus => {
                f.write_str("its cpu or memory kept the other workload from GPUs that its pool is entitled to")
            }
            PreemptionReason::BeyondReservation => {
                f.write_str("its pool exceeded its reservation, and the other workload is within that of its own pool")
            }
            PreemptionReason::Turn => {
                f.write_str("it has had its turn, and the other workload's pool has had less of its share")
            }
            PreemptionReason::Backfilled => {
                f.write_str("it was backfilled, and has to end when the workload ahead of it can start")
            }
            PreemptionReason::AttainedService { own, other } => {
                let hours = |ms: &u64| format!("{}.{}", ms / 3_600_000, ms % 3_600_000 / 360_000);
                let (own, other) = (hours(own), hours(other));
                write!(
                    f,
                    "its pool runs the least-served workloads first: it has received {own} GPU-hours, the other {other}"
                )
            }
            PreemptionReason::ExtraMembers => {
                f.write_str("members beyond its minimum end before any gang of its pool has to wait")
            }
            PreemptionReason::Priority { own, other } => write!(f, "its priority is {own}, the other's is {other}"),
        }
    }
}
