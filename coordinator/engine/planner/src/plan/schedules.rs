//! Finds the ticks that are due, and explains schedules.

use protocol::ids::UnixMs;
use protocol::workload::{Concurrency, Timetable};

use super::explain::{argument, hold, release};
use crate::commands::Tick;
use crate::lifecycle::Phase;
use crate::state::reasons::Explanation;
use crate::state::{State, TimelineEvent, Workload};

/// The most schedules that a plan advances. The next plan follows at once.
const MAX_TICKS: usize = 256;
/// How long each missed tick still gets a run of its own, if runs may overlap, in ms. That covers changes of the leader
/// and restarts. Of older ticks only the latest starts, as in Kubernetes.
const CATCH_UP_MS: u64 = 5 * 60_000;

pub(super) fn due_ticks(state: &State, now: UnixMs) -> Vec<Tick> {
    let can_act = |schedule: &&Workload| {
        schedule.needs_upkeep() || schedule.schedule().is_some_and(|(spec, _)| !state.may_miss_runs(spec))
    };
    state.due_schedules(now).filter(can_act).take(MAX_TICKS).filter_map(|schedule| tick(schedule, now)).collect()
}

fn tick(schedule: &Workload, now: UnixMs) -> Option<Tick> {
    let (spec, runs) = schedule.schedule()?;
    let after = runs.handled_until;
    // A release may have dropped the time zone. Then there are no ticks, and `why` says so.
    let timetable = Timetable::of(spec).ok();
    let next_after = |previous| timetable.as_ref()?.next_after(previous);
    let latest_until = |until| timetable.as_ref()?.latest_between(after, until);
    // Ticks during a hold were not missed by accident.
    let too_old = UnixMs(now.0.saturating_sub(CATCH_UP_MS)).max(schedule.hold_changed_at().unwrap_or_default());
    let oldest_recent = || next_after(latest_until(too_old).unwrap_or(after)).filter(|tick| *tick <= now);
    let catches_up = spec.concurrency == Concurrency::Allow && !runs.is_restored;
    let at = catches_up.then(oldest_recent).flatten().or_else(|| latest_until(now));
    Some(Tick {
        key: schedule.key.clone(),
        uid: schedule.uid,
        edits: schedule.edits,
        after,
        at,
        first_missed: next_after(after).filter(|first| Some(*first) < at),
        next: next_after(at.unwrap_or(after)),
        is_storage_full: false,
        max_queued: None,
    })
}

/// Describes the state of a schedule in one sentence that does not depend on the time. `None` for other workloads.
pub fn describe_schedule(schedule: &Workload) -> Option<String> {
    let (spec, runs) = schedule.schedule()?;
    let live = runs.live().count();
    let oldest = runs.live().next().map(|run| &run.name);
    let state = match (schedule.phase, schedule.next_tick(), oldest) {
        (Phase::Draining, ..) => "it was cancelled, and its runs are ending".into(),
        (Phase::Cancelled, ..) => "it was cancelled, and submits no more runs".into(),
        _ if schedule.spec.hold => "scheduled, but on hold".into(),
        (_, Some(tick), Some(run)) if runs.pending.is_some() => {
            return Some(format!("scheduled: the run for {} starts once {run} is confirmed gone", tick.date()));
        }
        (_, Some(tick), Some(run)) if spec.concurrency == Concurrency::Forbid => {
            return Some(format!("scheduled: the next run is due at {}, but not before {run} has ended", tick.date()));
        }
        (_, Some(tick), _) => format!("scheduled: the next run is due at {}", tick.date()),
        (_, None, _) => match Timetable::of(spec) {
            Ok(_) => format!("scheduled, but no date matches {:?}", spec.cron),
            Err(error) => format!("scheduled, but this release can't read it: {error}"),
        },
    };
    Some(match (live, oldest) {
        (1, Some(run)) => format!("{state}; {run} has not ended"),
        (_, Some(run)) => format!("{state}; {live} runs have not ended, the oldest is {run}"),
        (_, None) => state,
    })
}

/// Returns what a schedule waits for. `None` for other workloads.
pub(super) fn explain_schedule(state: &State, schedule: &Workload, now: UnixMs) -> Option<Explanation> {
    let (spec, runs) = schedule.schedule()?;
    let mut summary = describe_schedule(schedule)?;
    let mut cures = vec![];
    if schedule.phase == Phase::Queued && schedule.spec.hold {
        summary += &format!("; {}", hold(schedule, now));
        cures.push(release(schedule));
    }
    if schedule.next_tick().is_some_and(|tick| tick <= now) && spec.concurrency != Concurrency::Allow {
        let live = runs.live().filter_map(|run| state.workload(&schedule.key.sibling(&run.name)));
        cures
            .extend(live.map(|run| format!("wait until {} ends: see `tidewater why {}`", run.key.name, argument(run))));
        cures.extend(state.unheard().map(|cluster| {
            format!(
                "wait until cluster {cluster} reports whether it has a run that began after the restored backup, or is removed"
            )
        }));
    }
    let since_last_run = schedule.timeline.iter().rev().map(|entry| &entry.what);
    let mut since_last_run = since_last_run.take_while(|what| !matches!(what, TimelineEvent::RunSubmitted { .. }));
    if let Some(skipped) = since_last_run.find(|what| matches!(what, TimelineEvent::TickSkipped { .. })) {
        summary += &format!("; {skipped}");
    }
    Some(Explanation { phase: schedule.phase, summary, cures, decision: None, waiting: None })
}
