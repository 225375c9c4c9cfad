//! Texts for people, created from the typed state of the engine.

use engine::lifecycle::Phase;
use engine::reasons::{Grouped, WaitCause, Waiting};
use engine::state::{Attempt, Cordon, NodeCordons, Stopping, Workload};
use protocol::api::reasons::failure_text;
use protocol::api::reasons::wait_text;
use protocol::control::{AttemptState, GroupPlacement, StopCause};
use protocol::ids::{ClusterName, NodeName, UnixMs};
use protocol::resources::Gpus;

/// Formats a time as RFC 3339 in UTC, with milliseconds.
pub fn timestamp(at: UnixMs) -> String {
    humantime::format_rfc3339_millis(at.time()).to_string()
}

/// Formats a duration in ms with its one or two largest units, such as `3 min 20 s`.
pub fn span(ms: u64) -> String {
    let seconds = ms / 1000;
    let two = |big: u64, big_unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{big} {big_unit}"),
        small => format!("{big} {big_unit} {small} {small_unit}"),
    };
    match seconds {
        0 => format!("{ms} ms"),
        1..60 => format!("{seconds} s"),
        60..3600 => two(seconds / 60, "min", seconds % 60, "s"),
        3600..86_400 => two(seconds / 3600, "h", seconds % 3600 / 60, "min"),
        _ => two(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

/// Returns a number with separated thousands, such as `31,702`.
pub fn number(number: u64) -> String {
    Grouped(number).to_string()
}

/// Describes a cordoned cluster in one line, with the command that opens it again.
pub fn cordoned(cluster: &ClusterName, cordon: &Cordon) -> String {
    format!("cluster {cluster} is {}; `tidewater cluster uncordon {cluster}` opens it again", cordon_state(cordon))
}

/// Describes a cordoned node in the same way.
pub(crate) fn cordoned_node(cluster: &ClusterName, node: &NodeName, cordon: &Cordon) -> String {
    let name = format!("{cluster}/{node}");
    format!("node {name} is {}; `tidewater nodes uncordon {name}` opens it again", cordon_state(cordon))
}

/// Describes the cordoned nodes of a cluster in one line, if it has any.
pub(crate) fn cordoned_nodes(cluster: &ClusterName, cordons: &NodeCordons) -> Option<String> {
    let mut present = cordons.iter().filter(|(_, entry)| entry.gone_since.is_none());
    let (node, entry) = present.next()?;
    Some(match present.count() {
        0 => cordoned_node(cluster, node, &entry.cordon),
        more => format!("node {cluster}/{node} and {more} more are cordoned; `tidewater nodes --cordoned` lists them"),
    })
}

fn cordon_state(cordon: &Cordon) -> String {
    let how = if cordon.drain.is_some() { "drained" } else { "cordoned" };
    let said = if cordon.reason.is_empty() { String::new() } else { format!(", {}", cordon.reason) };
    format!("{how} (since {}{said})", timestamp(cordon.since))
}

/// Describes the last reported state of an attempt.
pub fn attempt_state(state: &AttemptState) -> String {
    if let Some(why) = state.unconfirmed() {
        return format!("may still run: {why}");
    }
    if let Some(why) = state.why_ending() {
        return format!("ending: {why}");
    }
    match state {
        AttemptState::Accepted => "accepted by the agent".into(),
        AttemptState::Starting { waiting_for } if waiting_for.is_empty() => "starting".into(),
        AttemptState::Starting { waiting_for } => format!("starting: {}", wait_text(waiting_for)),
        AttemptState::Running => "running".into(),
        AttemptState::Succeeded => "succeeded".into(),
        AttemptState::Failed { class, message, exit_code } => {
            let code = exit_code.map(|c| format!(", exit code {c}")).unwrap_or_default();
            format!("failed ({class}{code}): {message}")
        }
        AttemptState::Stopped => "stopped".into(),
    }
}

/// Describes an attempt, including why it is being stopped.
pub fn attempt(attempt: &Attempt) -> String {
    let state = attempt.reported.as_ref().map_or_else(|| "sent to the agent".into(), attempt_state);
    let is_of_node = attempt.stopping.as_ref().is_some_and(|stopping| stopping.drained_node.is_some());
    match (&attempt.stop, attempt.ended_at) {
        (Some((_, StopCause::Drained)), None) if is_of_node => format!("{state}; stopping (its node is drained)"),
        (Some((_, cause)), None) => format!("{state}; stopping ({})", stop_cause(*cause)),
        _ => state,
    }
}

/// Names who requested a stop. `by` is the detail that the state has for this cause.
pub fn requester(cause: StopCause, by: &str) -> String {
    match (cause, by) {
        (StopCause::Cancelled, "") => "a user".into(),
        (StopCause::Cancelled, user) => format!("user {user}"),
        (StopCause::Preempted, workload) => format!("preemption for {workload}"),
        (StopCause::Drained, "") => "the drain of its cluster".into(),
        (StopCause::Drained, reason) => format!("the drain of its cluster ({reason})"),
        (StopCause::Idle, _) => "its idleTimeout".into(),
        (StopCause::Held, "") => "a hold".into(),
        (StopCause::Held, user) => format!("the hold of user {user}"),
        (StopCause::TimeLimit, _) => "its time limit".into(),
        (StopCause::Orphaned, _) => "the coordinator".into(),
    }
}

/// Names who requested a recorded stop.
pub(crate) fn requester_of(cause: StopCause, stopping: &Stopping) -> String {
    match (cause, &stopping.drained_node, stopping.by.as_str()) {
        (StopCause::Drained, Some(node), "") => format!("the drain of node {node}"),
        (StopCause::Drained, Some(node), reason) => format!("the drain of node {node} ({reason})"),
        (_, _, by) => requester(cause, by),
    }
}

fn stop_cause(cause: StopCause) -> &'static str {
    match cause {
        StopCause::Cancelled => "cancelled",
        StopCause::Orphaned => "orphaned",
        StopCause::Preempted => "preempted",
        StopCause::Idle => "idle",
        StopCause::Held => "held",
        StopCause::TimeLimit => "out of time",
        StopCause::Drained => "its cluster is drained",
    }
}

/// Describes a group and its nodes, such as `workers: 2 x 8 H100 on gpu-1, gpu-2`. Long lists of
/// nodes are truncated.
pub fn placement(placement: &GroupPlacement) -> String {
    const SHOWN: usize = 8;
    let members: u64 = placement.nodes.iter().map(|n| u64::from(n.members)).sum();
    let what = match (&placement.sku, Gpus(placement.each.gpu_milli)) {
        (_, Gpus(0)) => format!("{members} x {}", placement.each),
        (Some(sku), gpus) => format!("{members} x {gpus} {sku}"),
        (None, gpus) => format!("{members} x {gpus} GPU"),
    };
    let mut nodes: Vec<String> = placement
        .nodes
        .iter()
        .take(SHOWN)
        .map(|n| if n.members == 1 { n.node.to_string() } else { format!("{} ({})", n.node, n.members) })
        .collect();
    if placement.nodes.len() > SHOWN {
        nodes.push(format!("and {} more", placement.nodes.len() - SHOWN));
    }
    format!("{}: {what} on {}", placement.group, nodes.join(", "))
}

/// Describes the groups that an attempt holds, or all that it had if it has ended.
pub(crate) fn placements(attempt: &Attempt) -> Vec<String> {
    let groups = if attempt.ended_at.is_some() { attempt.full_placement() } else { &attempt.placement[..] };
    groups.iter().map(placement).collect()
}

/// Describes the main reason why a workload is queued.
pub fn cause(cause: &WaitCause) -> String {
    match cause {
        WaitCause::Backoff { until } => {
            format!("it failed, and will be retried no earlier than {}", timestamp(*until))
        }
        other => other.to_string(),
    }
}

/// Explains in one sentence why a workload is queued.
pub fn waiting(waiting: &Waiting) -> String {
    match &waiting.cause {
        backoff @ WaitCause::Backoff { .. } => cause(backoff),
        _ => waiting.to_string(),
    }
}

/// The planner takes the wait for objects for a backoff, and its reason may be older than the end of that wait.
fn awaits_objects(workload: &Workload, reason: Option<&Waiting>) -> bool {
    let is_delayed = reason.is_some_and(|reason| matches!(reason.cause, WaitCause::Backoff { .. }));
    workload.awaits_objects(UnixMs(if is_delayed { 0 } else { access::now().saturating_mul(1_000) }))
}

/// Explains the phase of a workload in one sentence. `reason` is the planner's, if it is known.
pub fn message(workload: &Workload, reason: Option<&Waiting>) -> String {
    if let Some(blocker) = workload.blocked_by.as_ref().filter(|_| workload.phase == Phase::Queued) {
        return format!("it can't start, because {blocker}");
    }
    if let Some(reason) = workload.cancel_reason().filter(|_| workload.phase == Phase::Cancelled) {
        return reason.to_string();
    }
    let of_tasks = crate::workloads::tasks::status::message(workload, reason);
    if let Some(progress) = of_tasks.or_else(|| engine::plan::describe_schedule(workload)) {
        return progress;
    }
    let last = workload.attempts.last();
    match (workload.phase, last) {
        (Phase::Queued, _) if workload.spec.is_scaled_to_zero() => "scaled to 0".into(),
        (Phase::Queued, _) if workload.spec.hold => "on hold until it is released".into(),
        (Phase::Queued, _) if awaits_objects(workload, reason) => workload.describe_awaited_objects(),
        (Phase::Queued, _) => reason.map_or_else(|| "queued".into(), waiting),
        (Phase::Unknown, Some(a)) => {
            format!("cluster {} is unreachable; attempt {} may still run there", a.cluster, a.number)
        }
        (Phase::Cancelled, None) => "cancelled before it was placed".into(),
        (_, Some(a)) => {
            let failure = a.reported.as_ref().and_then(|state| failure_text(state, a.number, &a.cluster));
            let last = failure.unwrap_or_else(|| format!("attempt {} on {}: {}", a.number, a.cluster, attempt(a)));
            let more = workload.given_up().or(workload.failed_idle()).cloned().or_else(|| workload.timed_out());
            match (more, engine::plan::describe_serving(workload)) {
                (Some(cause), _) => format!("{cause}; {last}"),
                (None, Some(serving)) => format!("{last}; {serving}"),
                (None, None) => last,
            }
        }
        (other, None) => other.to_string().to_lowercase(),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use protocol::control::NodeShare;
    use protocol::ids::{GroupName, NodeName};
    use protocol::resources::Resources;
    use protocol::sku::Sku;

    use super::*;

    #[test]
    fn timestamps_are_utc_with_milliseconds_and_never_panic() {
        assert_eq!(timestamp(UnixMs(0)), "1970-01-01T00:00:00.000Z");
        assert_eq!(timestamp(UnixMs(1_700_000_000_123)), "2023-11-14T22:13:20.123Z");
        assert_eq!(timestamp(UnixMs(u64::MAX)), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn spans_show_at_most_two_units() {
        let shown = [0, 900, 59_999, 60_000, 61_000, 3_600_000, 90_061_000].map(span);
        assert_eq!(shown, ["0 ms", "900 ms", "59 s", "1 min", "1 min 1 s", "1 h", "1 d 1 h"]);
    }

    #[test]
    fn numbers_have_separated_thousands() {
        assert_eq!([0, 999, 1000, 31_702, 1_234_567].map(number), ["0", "999", "1,000", "31,702", "1,234,567"]);
    }

    #[test]
    fn placement_shows_members_model_and_nodes() {
        let share = |node: &str, members| NodeShare { node: NodeName::new(node).unwrap(), members };
        let mut shown = GroupPlacement {
            group: GroupName::new("workers").unwrap(),
            each: Resources { cpu_milli: 1000, memory_mib: 1024, gpu_milli: 8000 },
            sku: Some(Sku::parse("H100").unwrap()),
            nodes: vec![share("gpu-1", 1), share("gpu-2", 2)],
        };
        assert_eq!(placement(&shown), "workers: 3 x 8 H100 on gpu-1, gpu-2 (2)");
        shown.each.gpu_milli = 180;
        assert_eq!(placement(&shown), "workers: 3 x 0.18 H100 on gpu-1, gpu-2 (2)");
        shown.nodes = (0..20).map(|i| share(&format!("n-{i}"), 1)).collect();
        assert!(placement(&shown).ends_with("and 12 more"));
    }
}
