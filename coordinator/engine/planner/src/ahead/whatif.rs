//! Compares two projections, as things are and with edits to the fleet, a pool or a queue, and
//! reports which workloads differ.

use std::collections::BTreeMap;

use protocol::api::{Changes, Fate, FateChange};
use protocol::ids::{ClusterName, UnixMs, WorkloadKey};

use super::{Edit, EditFault, Projection};
use crate::capacity::Capacity;
use crate::lifecycle::Phase;
use crate::plan::{PlannerMemory, plan};
use crate::state::State;

/// The most workloads that an answer names.
const NAMED: usize = 1_000;

/// Compares the projections with and without edits, from this state, capacity and memory on.
///
/// # Errors
/// An edit is not possible. Its index comes with the fault.
pub fn whatif(
    state: State,
    capacity: Capacity,
    memory: PlannerMemory,
    at: UnixMs,
    edits: &[Edit],
) -> Result<Changes, (usize, EditFault)> {
    let mut edited = Projection::new(state.clone(), capacity.clone(), memory.clone(), at);
    let now = edited.now;
    // Noted before the edits, because some of them end what runs.
    let there = running(&state);
    for (number, edit) in edits.iter().enumerate() {
        edited.edit(number, edit).map_err(|fault| (number, fault))?;
    }
    let mut before = fates(Projection::new(state, capacity, memory, at), &there);
    let mut changes = vec![];
    let (mut changed, mut same) = (0, 0);
    for (key, after) in fates(edited, &there) {
        let before = before.remove(&key).unwrap_or(Fate::Absent);
        if is_same(&before, &after) {
            same += 1;
            continue;
        }
        changed += 1;
        if changes.len() < NAMED {
            changes.push(FateChange { workload: key.to_string(), before, after });
        }
    }
    Ok(Changes { now, changes, changed, same })
}

/// Returns whether two outcomes are the same to a person: the wording of a reason may differ.
fn is_same(before: &Fate, after: &Fate) -> bool {
    match (before, after) {
        (Fate::Waits { from: a, .. }, Fate::Waits { from: b, .. }) => a == b,
        (before, after) => before == after,
    }
}

fn running(state: &State) -> BTreeMap<WorkloadKey, ClusterName> {
    let live = state.indices.live.iter().flat_map(|(cluster, there)| there.values().map(move |key| (cluster, key)));
    live.map(|(cluster, key)| (key.clone(), cluster.clone())).collect()
}

/// Returns what is expected of every workload that has not ended. The tasks that exist now stand for their parents.
fn fates(mut ahead: Projection, there: &BTreeMap<WorkloadKey, ClusterName>) -> BTreeMap<WorkloadKey, Fate> {
    let mut fates: BTreeMap<WorkloadKey, Fate> = BTreeMap::new();
    let live = ahead.state.workloads().filter(|w| !w.phase.is_terminal() && !w.delegates()).map(|w| w.key.clone());
    let all: Vec<WorkloadKey> = live.collect();
    loop {
        for started in ahead.schedule().into_iter().filter(|started| all.binary_search(&started.key).is_ok()) {
            let from = there.get(&started.key).cloned();
            let starts = Fate::Starts { cluster: started.cluster, at: ahead.now, from };
            fates.entry(started.key).or_insert(starts);
        }
        if !ahead.has_time() || ahead.advance().is_none() {
            break;
        }
    }
    let reasons = plan(&ahead.state, &ahead.capacity, ahead.now, 1).waiting;
    for key in all {
        let Some(workload) = ahead.state.workload(&key).filter(|_| !fates.contains_key(&key)) else { continue };
        let fate = match there.get(&key) {
            Some(cluster) if workload.phase != Phase::Queued => Fate::Runs { cluster: cluster.clone() },
            from => {
                let why =
                    reasons.get(&workload.uid).map_or_else(|| "queued, far behind others".into(), |w| w.to_string());
                Fate::Waits { why, from: from.cloned() }
            }
        };
        fates.insert(key, fate);
    }
    fates
}
