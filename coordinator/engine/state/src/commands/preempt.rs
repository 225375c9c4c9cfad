//! Ends running attempts, or takes members beyond their minimum from them, so that a waiting gang
//! gets their capacity. Either everything happens, or nothing.
//!
//! The state may have changed between proposal and commit, so everything that it shows is checked
//! again. The gang must still wait, and each victim must still run and be preemptible. And there
//! must be a reason to preempt it:
//!
//! - its pool still exceeds its entitlement, of the fleet as the planner saw it;
//! - its pool exceeds its reservation, and the gang is within its own or gets a turn;
//! - its cpu or memory keeps the gang from GPUs;
//! - it has a lower priority, in a pool that allows preemption within;
//! - it was backfilled on this condition;
//! - it moves to other nodes, and is smaller than the gang.
//!
//! Members beyond the minimum can also be taken for any gang of their own pool.

use std::collections::BTreeSet;

use protocol::control::StopCause;
use protocol::ids::LogIndex;
use protocol::placement::all_members;
use protocol::workload::Preemptible;

use super::context::CommandContext;
use super::grow::resizable;
use super::{Outcome, Preemption, Refusal, Shrink, Victim};
use crate::level::Level;
use crate::lifecycle::{LifecycleEvent, Phase};
use crate::quota::division::{Entitlements, entitlements};
use crate::quota::ledger::{Ledger, PoolAmounts, demands, held_in};
use crate::quota::reclaim::{Released, Rights};
use crate::state::MemberRemovalError;
use crate::state::{Attempt, PreemptionReason, State, TimelineEvent, Workload};

/// The entitlements on which a preemption rests. The planner provides them, because only it knows which demand can
/// be placed.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct PlannedEntitlements {
    /// The version of the pools, which must be the current one.
    pub version: LogIndex,
    /// For the pools of the gang and of its victims.
    pub by_pool: Entitlements,
}

/// The attempts that have to end, each with its reason.
type Stops<'p> = Vec<(&'p Victim, PreemptionReason)>;

impl CommandContext<'_> {
    pub(super) fn preempt(&mut self, preemption: &Preemption) -> Result<Outcome, Refusal> {
        let stale = |why: String| Refusal::StalePreemption { by: preemption.by.clone(), why };
        let (shrink_reasons, stops) = check(self.state, preemption).map_err(stale)?;
        let pool = self.state.workload(&preemption.by).map(|w| w.pool.clone()).expect("it was checked above");
        for (shrink, reason) in preemption.shrinks.iter().zip(shrink_reasons) {
            let Some(number) = self.stop_number(&shrink.key) else { continue };
            let (attempt, by, pool) = (shrink.attempt, Box::new(preemption.by.clone()), pool.clone());
            self.resize(&shrink.key, number, (&[], &shrink.members), |w| {
                Some(TimelineEvent::Shrunk {
                    attempt,
                    members: all_members(&shrink.members),
                    size: w.resizable_members(),
                    by,
                    pool,
                    reason: Box::new(reason),
                })
            });
        }
        for (victim, reason) in stops {
            let (by, pool, reason) = (Box::new(preemption.by.clone()), pool.clone(), Box::new(reason));
            let preempted = TimelineEvent::Preempted { attempt: victim.attempt, by, pool, reason };
            self.request_end(&victim.key, StopCause::Preempted, LifecycleEvent::Preempt, preempted);
        }
        Ok(Outcome::Done)
    }
}

/// Returns the reason for each shrink, and for each victim.
fn check<'p>(state: &State, preemption: &'p Preemption) -> Result<(Vec<PreemptionReason>, Stops<'p>), String> {
    state.check_planned_in(preemption.term).map_err(|error| error.to_string())?;
    let by = state.workload(&preemption.by).filter(|w| w.uid == preemption.by_uid);
    let by = by.ok_or("the workload no longer exists")?;
    if !by.is_in_queue() {
        return Err(format!("the workload is {}, not Queued", by.phase));
    }
    if by.spec.hold {
        return Err("the workload is on hold".into());
    }
    if by.is_over_budget {
        return Err("the workload's budget is used up".into());
    }
    let held = held_in(state, &preemption.clusters);
    let mut entitled = match &preemption.entitlements {
        Some(planned) if planned.version == state.pools.version => planned.by_pool.clone(),
        Some(_) => return Err("the pools have changed".into()),
        None => entitlements(&state.pools, &preemption.fleet, &demands(state, &held, state.now)),
    };
    // Replicas of earlier releases don't check the pools above a victim, and all must agree.
    entitled.retain(|pool, _| state.level >= Level(8) || state.pools.is_leaf(pool));
    let ledger = Ledger::new(state, &preemption.clusters, preemption.fleet.clone(), entitled, held);
    check_rights(Rights::new(state, &ledger, by, false, state.now), preemption)
}

impl Preemption {
    /// Returns true if its gang still has the right to all its victims.
    pub fn is_allowed_by(&self, rights: Rights<'_>) -> bool {
        check_rights(rights, self).is_ok()
    }
}

fn check_rights<'p>(
    rights: Rights<'_>,
    preemption: &'p Preemption,
) -> Result<(Vec<PreemptionReason>, Stops<'p>), String> {
    let Rights { state, ledger, by, now, .. } = rights;
    let reclaiming = Rights { basis: preemption.basis, ..rights };
    let moving = preemption.moves.then(|| Rights::new(state, ledger, by, true, now));
    let rights = moving.as_ref().unwrap_or(&reclaiming);
    let mut released = PoolAmounts::new();
    let mut seen = BTreeSet::new();
    let mut shrink_reasons = vec![];
    for shrink in &preemption.shrinks {
        let workload = state.workload(&shrink.key).filter(|w| w.uid == shrink.uid);
        let workload =
            workload.ok_or_else(|| format!("{}, which was to give up members, no longer exists", shrink.key))?;
        check_shrink(state, workload, shrink)?;
        if !seen.insert(shrink.uid) {
            return Err(format!("{} is listed twice", shrink.key));
        }
        let reason = rights.reason_for_members(workload, &shrink.members, Released::by(&released, &workload.pool));
        shrink_reasons.push(reason.ok_or_else(|| format!("there is no reason to take members from {}", shrink.key))?);
        released.entry(workload.pool.clone()).or_default().add_all(&workload.holds(&shrink.members));
    }
    let mut stops = Stops::new();
    let first_moved = preemption.victims.len() - preemption.moved().len();
    for (index, victim) in preemption.victims.iter().enumerate() {
        let rights = if index < first_moved { &reclaiming } else { rights };
        let workload = state.workload(&victim.key).filter(|w| w.uid == victim.uid);
        let live = workload.and_then(Workload::live_attempt).filter(|attempt| attempt.number == victim.attempt);
        // On a busy fleet, one of many victims has nearly always ended meanwhile.
        if preemption.entitlements.is_some() && live.is_none_or(|attempt| attempt.stop.is_some()) {
            continue;
        }
        let workload = workload.ok_or_else(|| format!("victim {} no longer exists", victim.key))?;
        let live = live.ok_or_else(|| format!("attempt {} of {} is no longer live", victim.attempt, victim.key))?;
        check_victim(workload, live)?;
        if !seen.insert(victim.uid) {
            return Err(format!("victim {} is listed twice", victim.key));
        }
        let reason = rights.reason(workload, Released::by(&released, &workload.pool));
        let reason = reason.ok_or_else(|| format!("there is no reason to preempt {}", victim.key))?;
        if reason != PreemptionReason::Backfilled && state.protected_until(workload, live) > Some(now) {
            return Err(format!("{} has not reached its minimum run time", victim.key));
        }
        stops.push((victim, reason));
        if !rights.moves {
            released.entry(workload.pool.clone()).or_default().add_all(&workload.holds(&live.placement));
        }
    }
    let reasons = || shrink_reasons.iter().chain(stops.iter().map(|(_, reason)| reason));
    // Backfilled workloads end for the gang whatever the entitlements are now. Only the planner can
    // check that of the gang's pool.
    let only_backfilled = shrink_reasons.is_empty() && reasons().all(|reason| *reason == PreemptionReason::Backfilled);
    // A gang that only replaces work of its own pool may borrow as that did.
    let reclaims = |reason: &_| {
        matches!(
            reason,
            PreemptionReason::OverEntitlement { .. }
                | PreemptionReason::StrandsGpus
                | PreemptionReason::BeyondReservation
        )
    };
    let may_borrow = preemption.entitlements.is_some() && !preemption.moves && !reasons().any(reclaims);
    let has_quota = rights.exceeded_limit(&rights.needs, &released).is_none()
        && (may_borrow || rights.exceeded_entitlement(&rights.needs, &released, false).is_none());
    if !only_backfilled && !has_quota {
        return Err("its pool is not entitled to what it requests".into());
    }
    Ok((shrink_reasons, stops))
}

/// Checks that an attempt has the members that it is to give up, and keeps its minimum.
fn check_shrink(state: &State, workload: &Workload, shrink: &Shrink) -> Result<(), String> {
    let key = &workload.key;
    let live = resizable(state, workload, shrink.attempt).map_err(|error| error.to_string())?;
    match live.without(&shrink.members, &workload.spec) {
        Ok(_) if all_members(&shrink.members) > 0 => Ok(()),
        Ok(_) | Err(MemberRemovalError::NotMembers) => {
            Err(format!("{key} does not have the members that it was to give up"))
        }
        Err(MemberRemovalError::BelowMinimum(group)) => {
            Err(format!("{key} would have less than the minimum of group {group}"))
        }
    }
}

fn check_victim(workload: &Workload, live: &Attempt) -> Result<(), String> {
    let key = &workload.key;
    if live.stop.is_some() || workload.phase.after(LifecycleEvent::Preempt) != Some(Phase::Draining) {
        return Err(format!("{key} is {} and can't be preempted", workload.phase));
    }
    match workload.spec.preemptible {
        Preemptible::Yes => Ok(()),
        Preemptible::No => Err(format!("{key} is non-preemptible")),
    }
}
