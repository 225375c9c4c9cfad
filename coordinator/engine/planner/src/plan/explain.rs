//! Explains a workload's state in any phase: the answer to `why`.

use protocol::api::REPLACED_ANNOTATION;
use protocol::api::reasons::failure_text;
use protocol::control::{AttemptState, StopCause};
use protocol::ids::{UnixMs, WorkloadKey};
use protocol::placement::all_members;
use protocol::resources::Span;

use super::cures::rerun_blocker;
use super::warnings::oversized_member;
use crate::autoscaling;
use crate::capacity::Capacity;
use crate::commands::forget::is_abandoned;
use crate::lifecycle::Phase;
use crate::plan::cures::{consolidation, cures};
use crate::plan::stops::{awaited_victims, time_left};
use crate::plan::warnings::{permanent_obstacles, unnamed_models};
use crate::queue::passes;
use crate::state::planner_memory::PlannerMemory;
use crate::state::reasons::{
    AwaitedEnd, Basis, Explanation, Grouped, Obstacle, QuotaBound, ReservationHolder, Reserved, WaitCause, WaitRule,
    Waiting, state_text,
};
use crate::state::{Attempt, DrainEffect, ElasticSize, State, TimelineEntry, TimelineEvent, Workload};

/// The most changes of size that a summary mentions.
const MOST_CHANGES: usize = 3;

/// Explains a workload's state in any phase. `None` if no such workload is in memory.
///
/// For a queued workload this runs a scheduling pass, so that it gets the reason that the
/// planner would give with the same memory.
pub fn explain(
    state: &State,
    capacity: &Capacity,
    memory: &PlannerMemory,
    at: UnixMs,
    key: &WorkloadKey,
) -> Option<Explanation> {
    Some(explain_workload(state, capacity, memory, at, state.workload(key)?))
}

/// Explains a workload like [`explain`]; it may be archived.
pub fn explain_workload(
    state: &State,
    capacity: &Capacity,
    memory: &PlannerMemory,
    at: UnixMs,
    workload: &Workload,
) -> Explanation {
    let now = state.now.max(at);
    let of_parent = super::tasks::explain_parent(state, capacity, memory, at, workload);
    if let Some(explanation) = of_parent.or_else(|| super::schedules::explain_schedule(state, workload, now)) {
        return explanation;
    }
    let is_held = workload.phase == Phase::Queued && workload.spec.hold;
    // Released clients can't parse a new cause, so only the summary describes this wait.
    let awaits_objects = workload.awaits_objects(now);
    let budget = state.exhausted_budget(workload).filter(|_| !is_held && !awaits_objects);
    let waiting = (workload.phase == Phase::Queued && !is_held && !awaits_objects && budget.is_none())
        .then(|| waiting(state, (capacity, memory), at, workload))
        .flatten();
    Explanation {
        phase: workload.phase,
        summary: [
            state.blocker(workload).map(|blocker| format!("it can't start, because {blocker}")),
            waiting
                .as_ref()
                .filter(|waiting| waiting.cause == WaitCause::Impossible)
                .and_then(|waiting| oversized_member(state, capacity, &workload.spec, &waiting.candidates)),
            time_limit(workload, now).filter(|_| workload.phase == Phase::Failed),
            Some(budget.map_or_else(|| summary(workload, waiting.as_ref(), now), |budget| format!("queued: {budget}"))),
            waiting.as_ref().and_then(|waiting| growth(state, (capacity, memory), workload, waiting, now)),
            awaited_victims(state, workload, now).filter(|_| !awaits_others(waiting.as_ref())),
            time_left(workload, now),
            time_limit(workload, now).filter(|_| workload.phase != Phase::Failed),
            topology_wait(workload, waiting.as_ref(), now),
            waiting.as_ref().and_then(|_| unnamed_models(state, &workload.spec)),
            restarted(workload),
            workload.cancel_reason().filter(|_| workload.phase != Phase::Cancelled).map(ToString::to_string),
            workload.explain_refusals(now),
            workload.explain_additions(),
            size(workload, now),
            super::serving::describe_serving(workload),
            backfilled(state, workload),
            blocks_drain(state, workload),
        ]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join("; "),
        cures: match &waiting {
            Some(_) if state.followed_array(&workload.key, &workload.spec).is_some() => {
                vec!["remove its placement.sameClusterAs: that names an array, which has no single cluster".into()]
            }
            Some(waiting) => {
                let cures = rerun_blocker(state, workload).map_or_else(|| cures(waiting, now), |rerun| vec![rerun]);
                cures.into_iter().chain(consolidation(memory, workload, now)).chain(resume(workload)).collect()
            }
            None if is_held && workload.spec.is_scaled_to_zero() => vec!["scale it up: it asks for 0 pods".into()],
            None if is_held => vec![release(state.parent_of(&workload.key).unwrap_or(workload))],
            None if awaits_objects => vec!["wait until its client sends these objects".into()],
            None if let Some(budget) = budget => vec![
                format!("wait until the budget renews, in {}", left(budget.renews_at(), now)),
                format!("ask an administrator to raise it in spec.budgets of pool {}", budget.pool()),
            ],
            None if is_abandoned(state, workload) => vec![forget(workload)],
            None if workload.phase == Phase::Failed => after_failure(workload),
            None => super::serving::cures(state, workload),
        },
        decision: workload.attempts.last().filter(|_| waiting.is_none() && !is_held).map(|a| (*a.decision).clone()),
        waiting,
    }
}

fn waiting(
    state: &State,
    (capacity, memory): (&Capacity, &PlannerMemory),
    at: UnixMs,
    workload: &Workload,
) -> Option<Waiting> {
    let capacity = crate::closed_nodes::usable(state, capacity, at);
    let told = passes::explain(state, (&capacity, memory), at, workload)?;
    let can_grow = autoscaling::is_configured(state);
    if can_grow
        && told.cause == WaitCause::Impossible
        && !autoscaling::placeable(state, &capacity, &[workload], state.now.max(at)).is_empty()
    {
        return Some(Waiting { cause: WaitCause::NoRoom, ..told });
    }
    // More quota would not help a gang that no cluster could hold. Where clusters can grow, their obstacles are those of
    // the nodes that they could have.
    let is_unclear = matches!(told.cause, WaitCause::Quota(_)) || (can_grow && told.cause == WaitCause::Impossible);
    Some(match is_unclear.then(|| permanent_obstacles(state, &capacity, &workload.spec)).flatten() {
        Some(candidates) => Waiting { cause: WaitCause::Impossible, candidates, lent: vec![], reserved: None, ..told },
        None => told,
    })
}

/// Tells a workload that lacks capacity which nodes are on their way, or why none are.
fn growth(
    state: &State,
    (capacity, memory): (&Capacity, &PlannerMemory),
    workload: &Workload,
    waiting: &Waiting,
    now: UnixMs,
) -> Option<String> {
    let lacks_capacity = match &waiting.cause {
        WaitCause::Quota(shortfall) => shortfall.bound == QuotaBound::Entitlement,
        cause => matches!(cause, WaitCause::NoRoom | WaitCause::BehindOthers { .. } | WaitCause::Impossible),
    };
    (lacks_capacity && autoscaling::is_configured(state)).then(|| {
        let capacity = crate::closed_nodes::usable(state, capacity, now);
        autoscaling::describe(state, (&capacity, memory), workload, now).join("; ")
    })
}

fn summary(workload: &Workload, waiting: Option<&Waiting>, now: UnixMs) -> String {
    let attempt = workload.attempts.last();
    match workload.phase {
        Phase::Queued if workload.spec.hold => hold(workload, now),
        Phase::Queued if workload.awaits_objects(now) => workload.describe_awaited_objects(),
        Phase::Queued => {
            let why = match waiting {
                Some(Waiting { place, of, cause: WaitCause::Backoff { until }, .. }) => {
                    format!(
                        "queued, position {} of {}: the next attempt starts in {}",
                        Grouped(*place),
                        Grouped(*of),
                        left(*until, now)
                    )
                }
                Some(waiting) => {
                    let more = [reservation(waiting, now), reclaim_delay(waiting, now)].into_iter().flatten();
                    [waiting.to_string()].into_iter().chain(more).collect::<Vec<_>>().join("; ")
                }
                None => String::new(),
            };
            match last_failure(workload) {
                Some(failure) => format!("{why}; {failure}"),
                None => why,
            }
        }
        Phase::Bound => at(attempt, "is placed, and waits for its cluster to confirm"),
        Phase::Launching => at(attempt, "is being launched"),
        Phase::Starting | Phase::Succeeded | Phase::Failed => match workload.given_up().or(workload.failed_idle()) {
            Some(why) => format!("{why}; {}", outcome(attempt)),
            None => outcome(attempt),
        },
        Phase::Running => at(attempt, "is running with all its members"),
        Phase::Draining => draining(workload),
        Phase::Unknown => unknown(workload),
        Phase::Cancelled if let Some(reason) = workload.cancel_reason() => format!("it was {reason}"),
        Phase::Cancelled if attempt.is_none() => "it was cancelled before it was placed".into(),
        Phase::Cancelled => format!("it was cancelled; {}", at(attempt, &word(attempt))),
    }
}

/// Tells who put a workload on hold, and when.
pub(super) fn hold(workload: &Workload, now: UnixMs) -> String {
    match workload.timeline.iter().rfind(|entry| matches!(entry.what, TimelineEvent::Held { .. })) {
        Some(TimelineEntry { at, what, .. }) => {
            format!("it was {what} {} ago", Span(now.0.saturating_sub(at.0)).about())
        }
        None => WaitCause::Held.to_string(),
    }
}

/// Explains how to end a hold.
pub(super) fn release(workload: &Workload) -> String {
    format!("release it: `tidewater release {}`", argument(workload))
}

/// Tells when a workload runs out of time, or that it has.
pub(super) fn time_limit(workload: &Workload, now: UnixMs) -> Option<String> {
    let ahead = workload.times_out_at().map(|(at, limit)| format!("it reaches its {limit} in {}", left(at, now)));
    ahead.or_else(|| workload.timed_out().map(|event| event.to_string()))
}

/// Describes the size of a live elastic workload, and its latest changes.
fn size(workload: &Workload, now: UnixMs) -> Option<String> {
    // The size of an attempt that was found after a restore is unknown.
    let attempt = workload.live_attempt().filter(|attempt| !attempt.placement.is_empty())?;
    let ElasticSize { members, min, max } = workload.elastic_size()?;
    let resized = |what: &TimelineEvent| {
        matches!(what, TimelineEvent::Grew { .. } | TimelineEvent::Shrunk { .. } | TimelineEvent::Missing { .. })
    };
    let lately = workload.timeline.iter().rev().take_while(|m| m.at >= attempt.bound_at);
    let changes = lately.filter(|m| resized(&m.what)).take(MOST_CHANGES).map(|m| {
        let ago = Span(now.0.saturating_sub(m.at.0)).about();
        match &m.what {
            TimelineEvent::Grew { by, .. } => format!("grew by {by} {ago} ago"),
            TimelineEvent::Shrunk { members, by, .. } => format!("shrank by {members} for {by} {ago} ago"),
            TimelineEvent::Missing { members, .. } => format!("lost {members} members {ago} ago"),
            _ => String::new(),
        }
    });
    let mut told = vec![format!("it has {members} of {min} to {max} members")];
    told.extend(changes);
    let leaving = all_members(attempt.leaving());
    if leaving > 0 {
        told.push(format!("{leaving} more are ending"));
    }
    Some(told.join(", "))
}

/// Says how long a workload still waits for its preferred topology, if that is in its way.
fn topology_wait(workload: &Workload, waiting: Option<&Waiting>, now: UnixMs) -> Option<String> {
    let until = workload.insists_on_topology_until().filter(|until| *until > now)?;
    let mut obstacles = waiting?.candidates.iter().filter_map(|candidate| candidate.obstacle.as_deref());
    let domain = protocol::topology::noun(workload.spec.placement.topology.prefer.as_ref()?);
    obstacles
        .any(|obstacle| matches!(obstacle, Obstacle::NoRoom { domains: Some(_), .. }))
        .then(|| format!("it waits for a single {domain} for {} more", left(until, now)))
}

/// Names the waiting workloads whose reserved capacity a backfilled workload uses.
fn backfilled(state: &State, workload: &Workload) -> Option<String> {
    let attempt = workload.live_attempt().filter(|attempt| attempt.stop.is_none())?;
    let waits = |holder: &&ReservationHolder| {
        state.workload(&holder.workload).is_some_and(|w| w.uid == holder.uid && w.phase == Phase::Queued)
    };
    let all: Vec<String> = attempt.decision.bypassed.iter().filter(waits).map(|p| p.workload.to_string()).collect();
    let first = if all.len() == 1 { "that workload" } else { "one of them" };
    (!all.is_empty())
        .then(|| format!("it was backfilled ahead of {}, and ends when {first} can start in its place", all.join(", ")))
}

/// Explains that a drain of its cluster or of a node waits for this workload.
fn blocks_drain(state: &State, workload: &Workload) -> Option<String> {
    let attempt = workload.live_attempt()?;
    let cluster = &attempt.cluster;
    let joined = state.clusters.get(cluster)?;
    let node = std::iter::once(None).chain(attempt.nodes().map(Some)).find(|node| {
        let drain = joined.cordon_of(*node).and_then(|cordon| cordon.drain);
        drain.is_some_and(|drain| drain.effect_at(*node, workload, attempt) == DrainEffect::RunsToCompletion)
    })?;
    let command = if node.is_some() { "nodes" } else { "cluster" };
    let place = node.map_or_else(|| cluster.to_string(), |node| format!("{cluster}/{node}"));
    Some(format!(
        "the drain of {place} waits for it, because it is non-preemptible: `tidewater {command} drain {place} --force` ends it"
    ))
}

/// Describes the nodes that are reserved for a workload, and when it is expected to start.
fn reservation(waiting: &Waiting, now: UnixMs) -> Option<String> {
    let Reserved { cluster, nodes, at, last } = waiting.reserved.as_ref()?;
    let what = match nodes {
        1 => format!("a node of {cluster} is earmarked for it"),
        nodes => format!("{nodes} nodes of {cluster} are earmarked for it"),
    };
    let preempts_first = match waiting.rule {
        Some(WaitRule::ReclaimDelay { until } | WaitRule::MinRunTime { until }) => at.is_none_or(|at| until < at),
        _ => false,
    };
    Some(match (last, at) {
        _ if preempts_first => what,
        (Some(AwaitedEnd { workload, basis: Some(Basis::Shrinking) }), _) => {
            format!("{what}: it can start when {workload} has released the members that it gives up")
        }
        (Some(AwaitedEnd { workload, basis: Some(basis) }), Some(at)) => {
            format!("{what}: it can start in {}, when {workload} ends ({basis})", left(*at, now))
        }
        (Some(AwaitedEnd { workload, .. }), _) => {
            format!("{what}: it can start when {workload} ends; no expected end time is known")
        }
        (None, _) => what,
    })
}

fn reclaim_delay(waiting: &Waiting, now: UnixMs) -> Option<String> {
    let Some(WaitRule::ReclaimDelay { until }) = waiting.rule else { return None };
    Some(format!("the workloads in its way are preempted in {}", left(until, now)))
}

/// Returns true if a gang waits for an end whose time is unknown. That is not one of its victims: it was overtaken.
fn awaits_others(waiting: Option<&Waiting>) -> bool {
    waiting.and_then(|waiting| waiting.reserved.as_ref()?.last.as_ref()).is_some_and(|last| last.basis.is_none())
}

pub(super) fn left(until: UnixMs, now: UnixMs) -> Span {
    Span(until.0.saturating_sub(now.0)).about()
}

fn at(attempt: Option<&Attempt>, does: &str) -> String {
    match attempt {
        Some(a) => format!("attempt {} in {} {does}", a.number, a.cluster),
        None => format!("no attempt {does}"),
    }
}

/// Describes the state of an attempt. A failure begins with its cause.
fn outcome(attempt: Option<&Attempt>) -> String {
    let failure = attempt.and_then(|last| failure_text(last.reported.as_ref()?, last.number, &last.cluster));
    failure.unwrap_or_else(|| at(attempt, &word(attempt)))
}

/// Names the commands that follow a failure.
pub(super) fn after_failure(workload: &Workload) -> Vec<String> {
    let name = argument(workload);
    let inspect = match workload.tasks {
        Some(_) => format!("see which tasks have failed, and why: `tidewater tasks {name} --state failed`"),
        None => format!("read its log: `tidewater logs {name}`"),
    };
    if workload.metadata.as_ref().is_some_and(|metadata| metadata.annotations.contains_key(REPLACED_ANNOTATION)) {
        return vec![inspect];
    }
    let flags = if workload.timed_out().is_some() { "a longer --time-limit" } else { "--code, --env or --memory" };
    let target = match workload.task.as_ref().zip(workload.parent_key()) {
        Some((task, _)) if task.is_job_index => return vec![inspect],
        Some((task, array)) => format!("{} --index {}", key_argument(&array), task.index),
        None if workload.spec.array.is_some() => name,
        None => format!("{name} --replace"),
    };
    vec![inspect, format!("fix the cause, and try again: `tidewater rerun {target}`, with {flags}")]
}

fn word(attempt: Option<&Attempt>) -> String {
    attempt.and_then(|a| a.reported.as_ref()).map_or_else(|| "has not reported a state".into(), state_text)
}

fn draining(workload: &Workload) -> String {
    let lost = workload.timeline.iter().rev().find_map(|m| match &m.what {
        preempted @ TimelineEvent::Preempted { .. } if !workload.cancel_requested => Some(preempted.to_string()),
        drained @ TimelineEvent::Drained { .. } if !workload.cancel_requested => Some(drained.to_string()),
        held @ TimelineEvent::Held { .. } if !workload.cancel_requested => Some(held.to_string()),
        idle @ TimelineEvent::Idle { .. } if !workload.cancel_requested => Some(idle.to_string()),
        TimelineEvent::ClusterReplaced { .. } | TimelineEvent::ClusterLost { .. } => Some(m.what.to_string()),
        TimelineEvent::ClusterReturned { .. } | TimelineEvent::Bound { .. } => Some(String::new()),
        _ => None,
    });
    let more = match lost {
        Some(lost) if !lost.is_empty() => format!(" ({lost})"),
        _ => String::new(),
    };
    at(workload.attempts.last(), &format!("is stopping{more}"))
}

fn unknown(workload: &Workload) -> String {
    let why = workload.timeline.iter().rev().find_map(|m| match &m.what {
        TimelineEvent::ClusterLost { .. } | TimelineEvent::ClusterReplaced { .. } => Some(m.what.to_string()),
        _ => None,
    });
    let why = why.unwrap_or_else(|| "there is no contact with its cluster".into());
    let then = match workload.spec.fence() {
        None => "it is not restarted elsewhere, so that it never runs twice".to_owned(),
        Some(after) => format!(
            "without contact it ends itself after {after} (spec.failoverAfter), and is restarted elsewhere only when that is \
             certain"
        ),
    };
    let does = format!("may still run: {why}; {then}");
    at(workload.attempts.last(), &does)
}

/// Explains how to resolve an attempt that no agent can observe any more.
fn forget(workload: &Workload) -> String {
    let agent = match workload.live_attempt().is_some_and(Attempt::is_unconfirmed) {
        true => "its agent gets proof that the attempt has ended",
        false => "its agent recovers its records and reports the attempt",
    };
    format!(
        "wait until {agent}, or check that nothing of it is left and run \
         `tidewater forget {} --reason TEXT`",
        argument(workload)
    )
}

/// Explains how to resume a workload that may have run since the backup it was restored from.
fn resume(workload: &Workload) -> Option<String> {
    workload
        .in_doubt
        .then(|| format!("if it did not run since, or may run twice, run `tidewater resume {}`", argument(workload)))
}

/// Formats a workload as the argument of a command.
pub(super) fn argument(workload: &Workload) -> String {
    key_argument(&workload.key)
}

pub(super) fn key_argument(WorkloadKey { namespace, name }: &WorkloadKey) -> String {
    if namespace.as_str() == "default" { name.to_string() } else { format!("{name} -n {namespace}") }
}

/// Explains why a live workload was restarted.
fn restarted(workload: &Workload) -> Option<String> {
    workload.live_attempt()?;
    let before = workload.attempts.iter().rev().nth(1)?;
    let why = match (ended_for_others(workload, before), &before.reported) {
        (Some(moment), _) => moment.what.to_string(),
        (None, Some(state)) => at(Some(before), &state_text(state)),
        (None, None) => return None,
    };
    Some(format!("it was restarted: {why}"))
}

/// Finds the timeline entry of an attempt that was preempted, drained or held.
fn ended_for_others<'a>(workload: &'a Workload, attempt: &Attempt) -> Option<&'a TimelineEntry> {
    let number = attempt.is_preempted().then_some(attempt.number)?;
    workload.timeline.iter().rev().find(|moment| match &moment.what {
        TimelineEvent::Preempted { attempt, .. } | TimelineEvent::Drained { attempt, .. } => *attempt == number,
        TimelineEvent::Held { .. } => matches!(attempt.stop, Some((_, StopCause::Held))),
        _ => false,
    })
}

/// Explains why a queued workload's last attempt ended.
fn last_failure(workload: &Workload) -> Option<String> {
    let attempt = workload.attempts.last()?;
    if attempt.is_preempted() {
        let given = ended_for_others(workload, attempt);
        let place = match workload.late_ms {
            0 => "it keeps its position in the queue".into(),
            late => format!("it is queued {} later, because of the GPU time it has received from its pool", Span(late)),
        };
        let is_released = matches!(attempt.stop, Some((_, StopCause::Held)));
        return given.filter(|_| !is_released).map(|moment| format!("{place}: {}", moment.what));
    }
    let state = attempt.reported.as_ref().filter(|s| !matches!(s, AttemptState::Succeeded))?;
    Some(at(Some(attempt), &state_text(state)))
}
