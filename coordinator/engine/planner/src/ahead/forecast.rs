//! Forecasts when a workload starts.

use std::collections::BTreeSet;

use protocol::api::{Ended, Forecast};
use protocol::ids::{ClusterName, UnixMs, WorkloadKey};
use protocol::resources::Span;

use super::Projection;
use crate::capacity::Capacity;
use crate::lifecycle::Phase;
use crate::plan::{PlannerMemory, explain};
use crate::state::State;
use crate::state::reasons::{Basis, QuotaBound, WaitCause};

/// The most ends that a forecast names.
const NAMED: usize = 16;

/// Forecasts a workload's start, from this state, capacity and memory on. Returns `None` if no such
/// workload is in memory.
pub fn forecast(
    state: State,
    capacity: Capacity,
    memory: PlannerMemory,
    at: UnixMs,
    key: &WorkloadKey,
) -> Option<Forecast> {
    let workload = state.workload(key)?;
    if let Some(task) = state.first_queued_task(workload).map(|task| task.key.clone()) {
        let next = forecast(state, capacity, memory, at, &task)?;
        return Some(Forecast { text: format!("its next task: {}", next.text), ..next });
    }
    let now = state.now.max(at);
    if !workload.is_in_queue() || workload.spec.hold || workload.is_over_budget {
        let text = explain(&state, &capacity, &memory, at, key).map(|e| e.summary).unwrap_or_default();
        return Some(Forecast::of_none(text));
    }
    let mut ahead = Projection::new(state, capacity, memory, at);
    let mut after: Vec<Ended> = vec![];
    let (start, out_of_time) = loop {
        if let Some(started) = ahead.schedule().into_iter().find(|started| started.key == *key) {
            break (Some((ahead.now, started.cluster)), false);
        }
        if !ahead.has_time() {
            break (None, true);
        }
        let Some(ended) = ahead.advance() else { break (None, false) };
        let at = ahead.now;
        after.extend(ended.into_iter().map(|(key, basis)| Ended { workload: key.to_string(), at, basis }));
    };
    let endless = ahead.without_expected_end();
    let gives: BTreeSet<String> =
        ahead.preempted.iter().filter(|p| p.by == *key).map(|p| p.victim.to_string()).collect();
    let mut gives: Vec<String> = gives.into_iter().collect();
    let text = match start.as_ref() {
        Some((at, cluster)) if ahead.added_nodes > 0 => {
            let nodes = count(ahead.added_nodes, "new node");
            format!("{}; that counts on {nodes}, if the cloud delivers", starts(now, *at, cluster, &after, &gives))
        }
        Some((at, cluster)) => starts(now, *at, cluster, &after, &gives),
        None => starts_not(&ahead, key, endless, out_of_time.then_some(now)),
    };
    let ends = after.len() as u64;
    after.reverse();
    after.truncate(NAMED);
    gives.truncate(NAMED);
    let (at, cluster) = start.unzip();
    Some(Forecast { at, cluster, ends, after, gives, endless, text })
}

fn count(n: u64, what: &str) -> String {
    if n == 1 { format!("1 {what}") } else { format!("{n} {what}s") }
}

fn starts(now: UnixMs, at: UnixMs, cluster: &ClusterName, after: &[Ended], gives: &[String]) -> String {
    if after.is_empty() && gives.is_empty() && at == now {
        return format!("it starts now, in {cluster}");
    }
    let once = match gives {
        [] => String::new(),
        [one] => format!(", once {one} has given up capacity"),
        [one, others @ ..] => {
            format!(", once {one} and {} have given up capacity", count(others.len() as u64, "other"))
        }
    };
    let left = Span(at.0.saturating_sub(now.0)).about();
    let all = after.len() as u64;
    let of = |basis: fn(&Basis) -> bool, words: &str| {
        let found = after.iter().filter(|e| basis(&e.basis)).count() as u64;
        (found > 0).then(|| if found == all { words.to_owned() } else { format!("{found} {words}") })
    };
    let bases = [
        of(|b| *b == Basis::Declared, "as declared"),
        of(|b| matches!(b, Basis::Learnt { .. }), "as similar workloads did"),
        of(|b| *b == Basis::Ending, "ending already"),
    ];
    let bases: Vec<String> = bases.into_iter().flatten().collect();
    let ends = match all {
        0 => String::new(),
        _ => {
            let end = if all == 1 { "ends" } else { "end" };
            format!(
                ", if {} {end} as expected ({}) and no workload is submitted that goes first",
                count(all, "attempt"),
                bases.join(", ")
            )
        }
    };
    if at == now {
        return format!("it starts now, in {cluster}{once}{ends}");
    }
    format!("it starts in about {left}, in {cluster}{once}{ends}")
}

/// Returns whether the workload would not start even if all attempts ended.
fn is_hopeless(cause: &WaitCause) -> bool {
    let never = |phase: &Option<Phase>| phase.is_none_or(Phase::is_terminal);
    match cause {
        WaitCause::Impossible | WaitCause::NoClusters | WaitCause::UnknownData { .. } | WaitCause::NoTokens => true,
        WaitCause::InDoubt { .. } => true,
        WaitCause::Quota(shortfall) => shortfall.bound != QuotaBound::Entitlement && shortfall.needs > shortfall.most,
        WaitCause::Dependencies { awaited } => awaited.iter().any(|awaited| never(&awaited.phase)),
        WaitCause::Companion { phase, .. } => never(phase),
        _ => false,
    }
}

/// Explains why a workload has not started. `began_at` is set if the forecast has ended before the expected ends did.
fn starts_not(ahead: &Projection, key: &WorkloadKey, endless: u64, began_at: Option<UnixMs>) -> String {
    let explained = explain(&ahead.state, &ahead.capacity, &ahead.memory, ahead.now, key);
    let waiting = explained.as_ref().and_then(|e| e.waiting.as_ref());
    let hopeless = waiting.is_some_and(|w| is_hopeless(&w.cause));
    let summary = explained.as_ref().map(|e| e.summary.as_str()).unwrap_or_default();
    if let Some(began_at) = began_at.filter(|_| !hopeless) {
        let span = Span(ahead.now.0.saturating_sub(began_at.0)).about();
        return format!(
            "it does not start within {span}: the forecast ends there, because too much happens until then"
        );
    }
    if endless == 0 || hopeless {
        return format!("it does not start unless something changes: {summary}");
    }
    let run = if endless == 1 { "runs" } else { "run" };
    let attempts = count(endless, "attempt");
    let remedy =
        if ahead.has_undeclared_attempts() { "set spec.expectedDuration" } else { "spec.expectedDuration has passed" };
    format!("no start time is known: {attempts} {run} without an expected end ({remedy})")
}
