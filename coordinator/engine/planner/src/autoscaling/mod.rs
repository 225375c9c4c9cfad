//! Gets nodes for gangs that fit nowhere (`docs/design/autoscaling.md`).
//!
//! The `inventory` tells which nodes of each group exist, are on their way, or could be requested. `possible` adds the
//! last two kinds to a copy of the capacity, where a second scheduling pass (`queue::scale_up`) finds the cheapest growth
//! for each waiting gang. The ordinary pass never sees those nodes, so nothing is bound to them or preempted for them.

mod explain;
mod inventory;
mod possible;

use std::collections::BTreeSet;

use protocol::api::NodeGroupStatus;
use protocol::ids::{LogIndex, Uid, UnixMs};

use crate::capacity::Capacity;
use crate::commands::{Binding, Command, Scale, ScaleStep};
use crate::level::Level;
use crate::plan::PlannerMemory;
use crate::queue::scale_up::ScaleSearch;
use crate::state::{ScaleUp, State, Workload};

pub(crate) use explain::describe;
pub(crate) use inventory::{Arrivals, Inventory};
pub(crate) use possible::{Offer, PossibleFleet, add_nodes, members, needs_gpus};

/// The shortest time between two searches for growth, in ms.
const SEARCH_INTERVAL_MS: u64 = 250;
/// The time grows by a millisecond for this many nodes, because a search builds its own view of the fleet.
const NODES_PER_MS: u64 = 5;
/// How long a cluster without a current frame keeps the others from growing, in ms.
const FRAME_PATIENCE_MS: u64 = 30_000;

/// Returns true if any cluster can grow.
pub(crate) fn is_configured(state: &State) -> bool {
    state.level >= Level(7) && state.clusters.values().any(|cluster| cluster.info.autoscaling.is_some())
}

/// Returns the state of all node groups.
pub fn node_groups(state: &State, capacity: &Capacity, at: UnixMs) -> Vec<NodeGroupStatus> {
    let inventory = Inventory::of(state, capacity, state.now.max(at));
    inventory.stocks.iter().map(|stock| inventory.status(stock)).collect()
}

/// Returns the changes of scale-ups that follow a plan's bindings. `memory` is the one that the plan leaves.
pub(crate) fn plan(
    state: &State,
    capacity: &Capacity,
    bindings: &[Binding],
    memory: &mut PlannerMemory,
    now: UnixMs,
) -> Vec<Scale> {
    if state.scale_ups.open.is_empty() && !(is_configured(state) && state.queue_length() > bindings.len()) {
        memory.local.lacks_frames_since = None;
        return vec![];
    }
    if let Some(due) = memory.local.next_scale_search.filter(|due| *due > now) {
        memory.plan_again_at(due);
        return vec![];
    }
    let nodes: u64 = capacity.clusters.values().map(|frame| frame.nodes.len() as u64).sum();
    memory.local.next_scale_search = Some(now.plus(SEARCH_INTERVAL_MS + nodes / NODES_PER_MS));
    let mut after = state.clone();
    for binding in bindings {
        apply(&mut after, &Command::Bind(Box::new(binding.clone())), now);
    }
    let mut changes = closings(&after, capacity, memory, now);
    for change in &changes {
        apply(&mut after, &Command::Scale(Box::new(change.clone())), now);
    }
    if !awaits_frames(&after, capacity, memory, now) {
        let fleet = PossibleFleet::new(&after, capacity, Offer::Allowed, now);
        if fleet.has_new_nodes() || !after.scale_ups.open.is_empty() {
            let pass = ScaleSearch::new(&after, &fleet.capacity, memory, now);
            changes.extend(pass.plan_scale_ups(&fleet, None).changes);
        }
    }
    let open = after.scale_ups.open.values().map(|open| open.deadline);
    let new = changes.iter().filter_map(|change| match &change.step {
        ScaleStep::Open(new) => Some(new.deadline),
        _ => None,
    });
    let pauses = after.scale_ups.pauses.values().map(|pause| pause.until).filter(|_| after.queue_length() > 0);
    if let Some(next) = open.chain(new).chain(pauses).filter(|at| *at > now).min() {
        memory.plan_again_at(next);
    }
    changes
}

/// Returns true while the capacity of a cluster has been unknown for a short time. It may have free nodes, or nodes that
/// count against the cap.
fn awaits_frames(state: &State, capacity: &Capacity, memory: &mut PlannerMemory, now: UnixMs) -> bool {
    let is_known = |name| capacity.clusters.get(name).is_some_and(|frame| frame.fresh);
    let is_complete = state.clusters.iter().all(|(name, cluster)| cluster.lost_since.is_some() || is_known(name));
    let since = &mut memory.local.lacks_frames_since;
    *since = (!is_complete).then(|| since.unwrap_or(now));
    let until = since.map(|since| since.plus(FRAME_PATIENCE_MS)).filter(|until| now < *until);
    until.inspect(|until| memory.plan_again_at(*until)).is_some()
}

fn apply(state: &mut State, command: &Command, now: UnixMs) {
    // The log would refuse it too.
    let _outcome = state.apply_without_effects(LogIndex(state.applied.0 + 1), command, now).outcome;
}

/// Closes the scale-ups that nobody waits for, and fails those that are overdue.
fn closings(state: &State, capacity: &Capacity, memory: &PlannerMemory, now: UnixMs) -> Vec<Scale> {
    let claimants: BTreeSet<Uid> = memory.claimed().map(|(uid, _)| uid).collect();
    let has_groups = |open: &ScaleUp| {
        let groups = state.clusters.get(&open.cluster).and_then(|cluster| cluster.info.autoscaling.as_deref());
        groups.is_some_and(|groups| open.demands.iter().all(|demand| groups.group(&demand.group).is_some()))
    };
    let mut arrivals = None;
    let mut changes = vec![];
    for (uid, open) in &state.scale_ups.open {
        let is_awaited = state.workload_by_uid(*uid).is_some_and(|workload| open.is_awaited_by(workload));
        let step = if !is_awaited || claimants.contains(uid) || !has_groups(open) {
            ScaleStep::Close
        } else if open.deadline <= now {
            let all = arrivals.get_or_insert_with(|| Arrivals::of_all(state, capacity));
            let Some(own) = all.iter().find(|arrivals| arrivals.workload.uid == *uid) else { continue };
            own.failure()
        } else {
            continue;
        };
        changes.push(Scale { term: state.term, uid: *uid, step });
    }
    changes
}

/// Returns those of these queued workloads that some cluster could hold once it has grown as far as it can.
pub(crate) fn placeable(state: &State, capacity: &Capacity, workloads: &[&Workload], now: UnixMs) -> BTreeSet<Uid> {
    let mut found = BTreeSet::new();
    for offer in [Offer::Declared, Offer::DeclaredWithoutGpus] {
        let own: Vec<_> = workloads.iter().filter(|workload| Offer::declared_for(&workload.spec) == offer).collect();
        if own.is_empty() {
            continue;
        }
        let fleet = PossibleFleet::new(state, capacity, offer, now);
        let memory = PlannerMemory::default();
        let mut pass = ScaleSearch::new(state, &fleet.capacity, &memory, now);
        found.extend(own.into_iter().filter(|workload| pass.could_ever_hold(workload)).map(|workload| workload.uid));
    }
    found
}
