//! No preemption is wasted: the gang, and every job that moves for it, is bound once the victims are gone. Preemptions
//! also respect minimum run times, and don't go round in circles.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::commands::{Preemption, PreemptionBasis};
use engine::state::{Attempt, Workload};
use engine::{Phase, State};
use protocol::control::{AttemptReport, AttemptState};
use protocol::ids::Uid;
use protocol::pool::{Amounts, Resource};
use protocol::workload::Preemptible;

use super::claims::Claims;
use super::owed::awaited_end_ms;
use super::quotas::{path, spec};
use super::snapshot::{Job, Snapshot, Tenant};
use super::{Promise, SLACK_MS, Trial, Violation};

/// Preemptions for one gang that are this close count as one, because many victims take several commands.
const SAME_DECISION_MS: u64 = 1_000;
/// How often a job may be preempted for the same gang while nothing arrives or ends.
const MAX_REPEATS: u32 = 3;

struct Handover {
    workload: Arc<Workload>,
    trial: Trial,
    decided_ms: u64,
    /// When an attempt for which it may wait was last seen.
    blocked_ms: u64,
    /// Whether a higher priority or an owed job may have taken its place, or something has failed.
    is_excused: bool,
    /// The jobs of other pools that may overtake it. They excuse it only once they get capacity, or room is coming.
    owed_rivals: BTreeSet<Uid>,
}

impl Handover {
    fn yields_to(&self, other: &Workload) -> bool {
        other.pool == self.workload.pool && other.spec.priority > self.workload.spec.priority
    }

    fn may_lose_to(&self, other: &Workload) -> bool {
        self.yields_to(other) || self.owed_rivals.contains(&other.uid)
    }
}

#[derive(Default)]
pub struct Handovers {
    pending: BTreeMap<Uid, Handover>,
    /// The preemptions since the last arrival or end, by gang and victim.
    repeats: BTreeMap<(Uid, Uid), u32>,
}

impl Handovers {
    pub fn includes(&self, uid: Uid) -> bool {
        self.pending.contains_key(&uid)
    }

    pub fn is_excused(&self, uid: Uid) -> bool {
        self.pending.get(&uid).is_some_and(|handover| handover.is_excused)
    }

    /// Notes an arrival or an end, which may justify new preemptions.
    pub fn disturb(&mut self) {
        self.repeats.clear();
    }

    pub fn suspend(&mut self) {
        self.disturb();
        self.pending.values_mut().for_each(|handover| handover.is_excused = true);
    }

    pub fn bound(&mut self, workload: &Workload) -> Option<Trial> {
        for handover in self.pending.values_mut() {
            handover.is_excused |= handover.may_lose_to(workload);
        }
        self.pending.remove(&workload.uid).filter(|handover| !handover.is_excused).map(|handover| handover.trial)
    }

    pub fn preempted(&mut self, preemption: &Preemption, state: &State) -> Result<(), Violation> {
        let now_ms = state.now.0;
        let gang = &preemption.by;
        for handover in self.pending.values_mut() {
            handover.is_excused |= handover.may_lose_to(&state.workloads[gang]);
        }
        if let Some(first) = self.pending.get(&preemption.by_uid)
            && !first.is_excused
            && now_ms > first.decided_ms + SAME_DECISION_MS
            // A higher priority may have taken the claim over in this very plan, which takes no command.
            && !state.workloads().any(|other| other.phase == Phase::Queued && first.yields_to(other))
        {
            let what = format!("{gang} preempts again, although room was made for it at {} ms", first.decided_ms);
            return Promise::NoPreemptionIsWasted.broken(what);
        }
        let moving = preemption.moved().iter().map(|victim| (&victim.key, Trial::Moved));
        for (key, trial) in moving.chain([(gang, Trial::Handover)]) {
            let Some(workload) = state.workloads.get(key).cloned() else { continue };
            let handover = Handover {
                workload,
                trial,
                decided_ms: now_ms,
                blocked_ms: now_ms,
                is_excused: false,
                owed_rivals: BTreeSet::new(),
            };
            self.pending.insert(handover.workload.uid, handover);
        }
        // Turns go on for as long as their jobs run.
        if preemption.basis == PreemptionBasis::Turn {
            self.disturb();
        }
        let shrunk = preemption.shrinks.iter().map(|shrink| (shrink.uid, &shrink.key));
        for (uid, key) in preemption.victims.iter().map(|victim| (victim.uid, &victim.key)).chain(shrunk) {
            let repeats = self.repeats.entry((preemption.by_uid, uid)).or_default();
            *repeats += 1;
            if *repeats > MAX_REPEATS {
                return Promise::PreemptionsCease.broken(format!("{key} was preempted {repeats} times for {gang}"));
            }
        }
        Ok(())
    }

    pub fn observe(&mut self, snapshot: &Snapshot, claims: &Claims, reclaim_after_ms: u64) -> Result<(), Violation> {
        let Snapshot { state, now_ms, .. } = *snapshot;
        self.pending.retain(|uid, handover| {
            let workload = state.workload(&handover.workload.key).filter(|workload| workload.uid == *uid);
            workload.is_some_and(|workload| !workload.cancel_requested && !workload.phase.is_terminal())
        });
        // A gang may also count on attempts that were ending already.
        let oldest_stop_ms = snapshot.ending.iter().map(stopped_at).min();
        let mut lapsed = BTreeSet::new();
        for (uid, handover) in &mut self.pending {
            handover.is_excused |= claims.all().any(|claim| handover.yields_to(&claim.job.workload));
            // A claim can also be taken over after the victims are gone, until a frame shows that.
            handover.is_excused |= snapshot.waiting.iter().filter(|job| handover.yields_to(&job.workload)).any(|job| {
                job.sites.iter().any(|site| snapshot.fleet.may_fit(&job.gang, site, |node| snapshot.used_later[node]))
            });
            if now_ms >= handover.decided_ms + SAME_DECISION_MS {
                handover.owed_rivals.extend(owed_rivals(snapshot, claims, *uid, reclaim_after_ms));
            }
            handover.is_excused |= handover.owed_rivals.iter().any(|rival| claims.includes(*rival));
            // It may have counted on a declared end, and may then have to preempt that job after all.
            let awaited = snapshot.running.iter().filter_map(|tenant| awaited_end_ms(tenant, handover.decided_ms));
            handover.is_excused |=
                handover.trial != Trial::Moved && awaited.max().is_some_and(|end_ms| end_ms >= handover.decided_ms);
            if oldest_stop_ms.is_some_and(|at_ms| at_ms <= handover.decided_ms + SAME_DECISION_MS) {
                handover.blocked_ms = now_ms;
            }
            if now_ms <= handover.blocked_ms + SLACK_MS {
                continue;
            }
            if !handover.is_excused {
                let Handover { workload, decided_ms, .. } = handover;
                let what = format!("{} still waits, although room was made for it at {decided_ms} ms", workload.key);
                return Promise::NoPreemptionIsWasted.broken(what);
            }
            lapsed.insert(*uid);
        }
        self.pending.retain(|uid, _| !lapsed.contains(uid));
        Ok(())
    }
}

/// Returns the jobs of other pools that have waited for the reclaim delay within their entitlements, and could preempt
/// a claimant as soon as that is bound.
fn owed_rivals(snapshot: &Snapshot, claims: &Claims, claimant: Uid, reclaim_after_ms: u64) -> Vec<Uid> {
    let own = claims.all().map(|claim| &claim.job).find(|job| job.workload.uid == claimant);
    let Some(own) = own.filter(|job| job.workload.spec.preemptible == Preemptible::Yes) else { return vec![] };
    let mut claimed = Amounts::default();
    let of_pool = claims.all().filter(|claim| claim.job.pool() == own.pool());
    of_pool.for_each(|claim| claimed.add_all(&claim.job.needs_at_most()));
    let borrows = !snapshot.is_entitled(own.pool(), &snapshot.held_later, &claimed);
    let strands = |job: &Job| {
        let [theirs, ours] = [job.demand(), own.demand()];
        let takes_more =
            |other| ours.of(other) * theirs.of(&Resource::Gpu) > theirs.of(other) * ours.of(&Resource::Gpu);
        let has_reservation = spec(snapshot.state, job.pool()).resources.0.values().any(|quota| quota.reservation > 0);
        (!own.uses_gpus() || has_reservation) && (takes_more(&Resource::Cpu) || takes_more(&Resource::Memory))
    };
    let rivals = snapshot.waiting.iter().filter(|job| {
        job.pool() != own.pool()
            && snapshot.now_ms >= job.workload.submitted_at.0 + reclaim_after_ms
            && snapshot.is_entitled(job.pool(), &snapshot.held_later, &job.demand())
            && job.sites.iter().any(|site| own.sites.iter().any(|other| other.0 == site.0))
            && (borrows || strands(job))
    });
    rivals.map(|job| job.workload.uid).collect()
}

/// Returns a time before which these members were not asked to stop. The state has only the last of several shrinks.
fn stopped_at(Tenant { attempt, .. }: &Tenant) -> u64 {
    attempt.stopping.as_ref().filter(|_| attempt.leaving().is_empty()).map_or(attempt.bound_at, |stop| stop.at).0
}

pub fn ended_by_itself(report: &AttemptReport) -> bool {
    matches!(report.state, AttemptState::Succeeded | AttemptState::Failed { .. })
        || report.resized.as_ref().is_some_and(|resized| !resized.missing.is_empty())
}

/// Returns when an attempt reaches its minimum run time, if it has one.
pub fn protected_until(state: &State, workload: &Workload, attempt: &Attempt) -> Option<u64> {
    let min_run_time = path(state, &workload.pool).filter_map(|pool| spec(state, pool).min_run_time).min()?;
    Some(attempt.running_at.unwrap_or(attempt.bound_at).0 + min_run_time.0)
}

pub fn check_min_run_times(preemption: &Preemption, state: &State) -> Result<Vec<Trial>, Violation> {
    let mut trials = vec![];
    for victim in &preemption.victims {
        let Some(workload) = state.workload(&victim.key) else { continue };
        let attempt = workload.attempts.last().expect("a victim has an attempt");
        // It ended by itself while the plan was being made.
        if attempt.stopping.as_ref().is_none_or(|stop| stop.at < state.now) || !attempt.is_preempted() {
            continue;
        }
        let is_backfill = attempt.decision.bypassed.iter().any(|holder| holder.uid == preemption.by_uid);
        let Some(until_ms) = protected_until(state, workload, attempt).filter(|_| !is_backfill) else { continue };
        if state.now.0 < until_ms {
            Promise::MinRunTimeHolds.broken(format!("{} was preempted before {until_ms} ms", victim.key))?;
        }
        trials.push(Trial::MinRunTime);
    }
    Ok(trials)
}
