//! Changes capacity frames as agents would, since a projection gets no new ones.

use std::collections::{BTreeMap, BTreeSet};

use protocol::control::GroupPlacement;
use protocol::ids::{NodeName, UnixMs};
use protocol::placement::{add, beyond};
use protocol::resources::Resources;

use crate::autoscaling::{Arrivals, add_nodes};
use crate::capacity::{Capacity, ClusterCapacity};
use crate::placement::free_resources::FreeResources;
use crate::placement::plan_cache::free_after_attempts;
use crate::state::{Attempt, State};

/// The requests and numbers of members on each node.
type Members = BTreeMap<NodeName, Vec<(Resources, u64)>>;

/// Adds those of an attempt's members that a frame includes, which those in flight are not.
fn add_included(
    members: &mut Members,
    state: &State,
    frame: &ClusterCapacity,
    attempt: &Attempt,
    groups: &[GroupPlacement],
) {
    if state.clusters.get(&attempt.cluster).is_none_or(|cluster| cluster.incarnation != attempt.incarnation) {
        return;
    }
    let mut all = vec![];
    add(&mut all, groups);
    let in_flight: Vec<GroupPlacement> = attempt.missing_from_frame(frame.watermark).flatten().cloned().collect();
    for group in beyond(&all, &in_flight) {
        for share in group.nodes {
            members.entry(share.node).or_default().push((group.each, share.members.into()));
        }
    }
}

/// Frees the capacity of members, but no node gets more than `staying` leaves of it.
fn free(frame: &mut ClusterCapacity, gone: &Members, staying: &Members) {
    for node in &mut frame.nodes {
        let (Some(gone), Some(whole)) = (gone.get(&node.name), free_after_attempts(node)) else { continue };
        let mut free = FreeResources::of(node);
        gone.iter().for_each(|(each, members)| free.give(each, *members));
        let staying = staying.get(&node.name).into_iter().flatten();
        let most = staying.fold(whole.all, |rest, (each, members)| rest.saturating_sub(&each.times(*members)));
        node.free = Resources {
            cpu_milli: free.all.cpu_milli.min(most.cpu_milli).max(node.free.cpu_milli),
            memory_mib: free.all.memory_mib.min(most.memory_mib).max(node.free.memory_mib),
            gpu_milli: free.all.gpu_milli.min(most.gpu_milli).max(node.free.gpu_milli),
        };
    }
}

/// Releases the capacity of members that end in the projection.
pub(super) fn release(capacity: &mut Capacity, state: &State, attempt: &Attempt, groups: &[GroupPlacement]) {
    let Some(frame) = capacity.clusters.get_mut(&attempt.cluster) else { return };
    let mut gone = Members::new();
    add_included(&mut gone, state, frame, attempt, groups);
    free(frame, &gone, &Members::new());
}

/// Releases the capacity of attempts that have ended, but may still be in the frames. Otherwise it would never become free.
pub(super) fn include_recent_ends(capacity: &mut Capacity, state: &State, now: UnixMs) {
    let clusters: BTreeSet<_> = state.recently_ended(now).map(|(_, attempt)| &attempt.cluster).collect();
    for cluster in clusters {
        let Some(frame) = capacity.clusters.get_mut(cluster) else { continue };
        let members_of = |attempts: &mut dyn Iterator<Item = &Attempt>| {
            let mut members = Members::new();
            for attempt in attempts {
                add_included(&mut members, state, frame, attempt, &Vec::from_iter(attempt.held().cloned()));
            }
            members
        };
        let recent = state.recently_ended(now).map(|(_, attempt)| attempt);
        let gone = members_of(&mut recent.filter(|attempt| attempt.cluster == *cluster && attempt.ended_at.is_some()));
        let staying = members_of(&mut state.live_in(cluster).map(|(_, attempt)| attempt));
        free(frame, &gone, &staying);
    }
}

/// Returns when the next requested nodes arrive. Those that are late are expected at any moment.
pub(super) fn next_arrival(capacity: &Capacity, state: &State, now: UnixMs) -> Option<UnixMs> {
    let all = Arrivals::of_all(state, capacity).into_iter();
    let incomplete = all.filter(|arrivals| arrivals.rows().count() < arrivals.requested());
    let reachable = incomplete.filter(|arrivals| capacity.clusters.contains_key(&arrivals.scale_up.cluster));
    reachable.map(|arrivals| arrivals.scale_up.expected_at.max(now.plus(1))).min()
}

/// Adds the requested nodes that are due, and returns their number.
pub(super) fn add_arrivals(capacity: &mut Capacity, state: &State, now: UnixMs) -> u64 {
    let mut due = vec![];
    for arrivals in Arrivals::of_all(state, capacity).iter().filter(|arrivals| arrivals.scale_up.expected_at <= now) {
        for (demand, (_, rows)) in arrivals.scale_up.demands.iter().zip(&arrivals.by_demand) {
            due.push((arrivals.scale_up.cluster.clone(), demand.group.clone(), demand.nodes - rows.len() as u32));
        }
    }
    let mut added = 0;
    for (cluster, group, count) in due {
        let group = state.clusters.get(&cluster).and_then(|cluster| cluster.info.autoscaling.as_ref()?.group(&group));
        if let Some((group, frame)) = group.zip(capacity.clusters.get_mut(&cluster)) {
            added += add_nodes(&mut frame.nodes, group, group.shape, count).len() as u64;
        }
    }
    added
}
