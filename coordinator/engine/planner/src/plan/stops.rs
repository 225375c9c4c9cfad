//! Explains the waits for attempts that save their work.

use protocol::ids::UnixMs;
use protocol::resources::Span;

use crate::lifecycle::Phase;
use crate::state::{Attempt, State, TimelineEvent, Workload};

/// The most victims that are named.
const NAMED: usize = 3;

/// Names the workloads that were preempted for a queued one and have not exited yet.
pub(super) fn awaited_victims(state: &State, gang: &Workload, now: UnixMs) -> Option<String> {
    if gang.phase != Phase::Queued {
        return None;
    }
    let victims: Vec<(&Workload, &Attempt)> = victims_of(state, gang).collect();
    let gone_by = |(workload, attempt): &(&Workload, &Attempt)| match attempt.stop {
        Some(_) => workload.stopped_by(attempt, now),
        None => workload.shrunk_by(attempt, now),
    };
    let last = victims.iter().map(gone_by).max()?;
    let mut names = victims.iter().take(NAMED).map(|(victim, _)| victim.key.to_string()).collect::<Vec<_>>().join(", ");
    if victims.len() > NAMED {
        names += &format!(" and {} more", victims.len() - NAMED);
    }
    Some(format!("it waits for its victims to save their work ({names}): {}", remaining(last, now)))
}

/// Returns true while attempts stop or shrink for a gang.
pub(crate) fn has_victims(state: &State, gang: &Workload) -> bool {
    victims_of(state, gang).next().is_some()
}

fn victims_of<'a>(state: &'a State, gang: &'a Workload) -> impl Iterator<Item = (&'a Workload, &'a Attempt)> {
    state.clusters.keys().flat_map(|cluster| state.ending_in(cluster)).filter(|victim| gives_way_to(*victim, gang))
}

/// Tells how long a stopped attempt may still take to exit.
pub(super) fn time_left(workload: &Workload, now: UnixMs) -> Option<String> {
    let attempt = workload.live_attempt().filter(|attempt| attempt.stopping.is_some())?;
    Some(remaining(workload.stopped_by(attempt, now), now))
}

fn gives_way_to((victim, attempt): (&Workload, &Attempt), gang: &Workload) -> bool {
    let preemptor = victim.timeline.iter().rev().find_map(|entry| match &entry.what {
        TimelineEvent::Preempted { attempt: number, by, .. } | TimelineEvent::Shrunk { attempt: number, by, .. } => {
            Some((*number, &**by))
        }
        _ => None,
    });
    preemptor == Some((attempt.number, &gang.key))
}

fn remaining(end: UnixMs, now: UnixMs) -> String {
    match end.0.saturating_sub(now.0) {
        0 => "the grace period is over".to_owned(),
        left => format!("the grace period ends in {}", Span(left).about()),
    }
}
