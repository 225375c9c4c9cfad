//! A reference model of the rights to preempt. It shares no code with the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::State;
use engine::commands::{Preemption, PreemptionBasis};
use engine::state::Workload;
use protocol::ids::*;
use protocol::pool::{QueueOrder, WithinPool};
use protocol::workload::Preemptible;

use super::reference_pools::*;
use super::reference_queue::counts_as;

/// Checks the reason for each victim of a preemption, one after the other: its pool exceeds its
/// entitlement; or it is in the same pool, which allows the preemption of lower priorities; or the
/// pool serves the least served first, and the victim has received more; or it was backfilled ahead
/// of the gang; or it strands the gang's GPUs.
pub fn check_preemption(before: &State, p: &Preemption, now: UnixMs) -> Result<(), String> {
    let fleet = sums_of(&p.fleet);
    let entitlements = match &p.entitlements {
        Some(planned) => planned.by_pool.iter().map(|(pool, amounts)| (pool.clone(), sums_of(amounts))).collect(),
        None => division(before, &fleet, &demands(before, &p.clusters, |w| is_ready(w, now)), &ResourceSums::new()),
    };
    if p.reclaimed > 0 {
        let (reclaimed, moved) = p.victims.split_at(p.reclaimed as usize);
        let part = |victims: &[_], moves| Preemption { victims: victims.to_vec(), moves, reclaimed: 0, ..p.clone() };
        check_preemption(before, &part(reclaimed, false), now)?;
        return check_preemption(before, &part(moved, true), now);
    }
    // Victims that have ended meanwhile are left alone.
    let mut remaining = p.clone();
    remaining.victims.retain(|victim| {
        let attempt = before.workloads.get(&victim.key).filter(|w| w.uid == victim.uid).and_then(|w| w.attempts.last());
        attempt.is_some_and(|a| a.number == victim.attempt && a.ended_at.is_none() && a.stop.is_none())
    });
    let p = &remaining;
    let by = &before.workloads[&p.by];
    let is_ending = |w: &Workload| w.attempts.last().is_some_and(|a| a.stop.is_some());
    // Members that are ending count as gone from the beginning.
    let mut left = before.clone();
    for key in before.workloads.keys() {
        let w = left.workloads.get_mut(key).map(Arc::make_mut).unwrap();
        if let Some(resize) = w.attempts.last_mut().and_then(|a| a.resize.as_mut()) {
            resize.leaving.clear();
        }
    }
    // Without victims nothing happens, so the gang needs no entitlement.
    if p.moves && !p.victims.is_empty() {
        let held_by_pool = held_by_pool(&left, |w| lives_in(w, &p.clusters) && !is_ending(w));
        return check_moves(before, p, (&fleet, of_pool(&held_by_pool, &by.pool), entitlements.get(&by.pool)));
    }
    let exceeds_entitlement =
        |held_by_pool: &BTreeMap<PoolName, ResourceSums>, workload: &Workload, resource_name: &String| {
            let entitlement = amount_of(entitlements.get(&workload.pool), resource_name);
            amount_of(held_by_pool.get(&workload.pool), resource_name) > entitlement
                && entitlement < amount_of(Some(&fleet), resource_name)
                && is_divided(before, &fleet, resource_name)
        };
    for shrink in &p.shrinks {
        let workload = &before.workloads[&shrink.key];
        let held_by_pool = held_by_pool(&left, |w| lives_in(w, &p.clusters) && !is_ending(w));
        let mut gives = ResourceSums::new();
        shrink.members.iter().for_each(|group| add_group(&mut gives, group));
        let exceeds = |resource_name: &String| exceeds_entitlement(&held_by_pool, workload, resource_name);
        let was_backfilled =
            workload.attempts.last().is_some_and(|a| a.decision.bypassed.iter().any(|q| q.uid == by.uid));
        if workload.pool != by.pool
            && !was_backfilled
            && !gives.keys().any(exceeds)
            && !strands_gpus(before, (workload, &gives), by, &held_by_pool)
            && !is_unreserved(before, p, (workload, &gives), &held_by_pool)
        {
            return Err(format!(
                "members of {} are preempted although its pool does not exceed its entitlement",
                shrink.key
            ));
        }
        let attempt = left.workloads.get_mut(&shrink.key).map(Arc::make_mut).unwrap().attempts.last_mut().unwrap();
        for group in &shrink.members {
            for share in &group.nodes {
                let groups = attempt.placement.iter_mut().filter(|g| g.group == group.group);
                groups.flat_map(|g| &mut g.nodes).find(|s| s.node == share.node).unwrap().members -= share.members;
            }
        }
    }
    let before = &left;
    let mut gone: BTreeSet<WorkloadKey> = BTreeSet::new();
    for victim in &p.victims {
        let workload = &before.workloads[&victim.key];
        if workload.spec.preemptible == Preemptible::No {
            return Err(format!("{} is non-preemptible", victim.key));
        }
        let held_by_pool =
            held_by_pool(before, |w| lives_in(w, &p.clusters) && !is_ending(w) && !gone.contains(&w.key));
        let exceeds = |resource_name: &String| exceeds_entitlement(&held_by_pool, workload, resource_name);
        let lower = workload.pool == by.pool && workload.spec.priority < by.spec.priority;
        let within = before.pools.spec(&by.pool).is_some_and(|s| s.preemption_within == WithinPool::ByPriority);
        let least = before.pools.spec(&by.pool).is_some_and(|s| s.order == QueueOrder::LeastServed);
        let queued_at = |w: &Workload| w.submitted_at.0 + counts_as(w, now) * 36_000_000;
        let behind = (queued_at(workload), workload.order) > (queued_at(by), by.order);
        let served = least
            && workload.pool == by.pool
            && workload.spec.priority <= by.spec.priority
            && counts_as(workload, now) > counts_as(by, now)
            && workload.attempts.last().and_then(|a| a.running_at).is_none_or(|at| now.0 - at.0 >= 1_800_000)
            && behind;
        let within = (lower && within) || served;
        let has_reason = if workload.pool == by.pool {
            within
        } else {
            holds(workload).keys().any(exceeds)
                || strands_gpus(before, (workload, &holds(workload)), by, &held_by_pool)
                || is_unreserved(before, p, (workload, &holds(workload)), &held_by_pool)
        };
        let was_backfilled =
            workload.attempts.last().is_some_and(|a| a.decision.bypassed.iter().any(|q| q.uid == by.uid));
        if !has_reason && !was_backfilled {
            return Err(format!(
                "{} of pool {} is preempted although its pool does not exceed its entitlement",
                victim.key, workload.pool
            ));
        }
        gone.insert(victim.key.clone());
    }
    Ok(())
}

/// Returns whether a turn or a reservation may take members, because their pool keeps its own reservation.
fn is_unreserved(
    state: &State,
    p: &Preemption,
    (victim, members): (&Workload, &ResourceSums),
    held: &BTreeMap<PoolName, ResourceSums>,
) -> bool {
    let reserved = |name: &str| quota(&specs(state)[&victim.pool], name).reservation;
    p.basis != PreemptionBasis::Entitlement
        && members.iter().all(|(name, amount)| amount_of(held.get(&victim.pool), name) >= reserved(name) + amount)
}

/// Returns whether members have to give their cpu and memory to a GPU gang.
fn strands_gpus(
    state: &State,
    (victim, members): (&Workload, &ResourceSums),
    by: &Workload,
    held: &BTreeMap<PoolName, ResourceSums>,
) -> bool {
    let specs = specs(state);
    let gang = requests(by);
    let is_reserved = |pool: &PoolName, name: &str, more: u64| {
        amount_of(held.get(pool), name) + more <= quota(&specs[pool], name).reservation
    };
    let Some(needed) = gang.get("gpu") else { return false };
    let Some(used) = members.get("gpu") else { return !is_reserved(&victim.pool, "cpu", 0) };
    ["cpu", "memory"].iter().any(|name| amount_of(Some(members), name) * needed > amount_of(Some(&gang), name) * used)
        && gang.iter().any(|(name, more)| name.starts_with("gpu") && is_reserved(&by.pool, name, *more))
        && !members.keys().any(|name| name.starts_with("gpu") && is_reserved(&victim.pool, name, 0))
}

/// Checks a consolidation. It changes no pool's entitlement, so each moved workload must be smaller
/// than the gang, and the gang must fit the entitlement of its own pool.
fn check_moves(
    before: &State,
    p: &Preemption,
    (fleet, held_by_pool, entitlement): (&ResourceSums, ResourceSums, Option<&ResourceSums>),
) -> Result<(), String> {
    let gang = requests(&before.workloads[&p.by]);
    for (resource_name, needs) in gang.iter().filter(|(resource_name, _)| is_divided(before, fleet, resource_name)) {
        let has = amount_of(Some(&held_by_pool), resource_name);
        let entitlement = amount_of(entitlement, resource_name);
        if has + needs > entitlement && entitlement < amount_of(Some(fleet), resource_name) {
            return Err(format!(
                "workloads move for {}, which exceeds its pool's entitlement to {resource_name}",
                p.by
            ));
        }
    }
    let size = |sums: &ResourceSums| {
        if amount_of(Some(sums), "gpu") > 0 { amount_of(Some(sums), "gpu") } else { amount_of(Some(sums), "cpu") }
    };
    for victim in &p.victims {
        let workload = &before.workloads[&victim.key];
        if workload.spec.preemptible == Preemptible::No || size(&holds(workload)) >= size(&gang) {
            return Err(format!("{} must not be moved for {}", victim.key, p.by));
        }
    }
    if p.shrinks.is_empty() { Ok(()) } else { Err("members were moved".into()) }
}
