//! Attempts that end because their cluster or a node is drained. The first of the queue goes first, because
//! it is placed elsewhere first.

use std::collections::BTreeSet;

use protocol::ids::NodeName;

use crate::commands::DrainEnd;
use crate::state::{Attempt, Cluster, DrainEffect, QueueKey, State, Workload};

/// The most attempts that end in one plan.
const MAX_ENDS: usize = 256;

/// Returns the attempts to end. Those in a lost cluster follow once it is back.
pub(super) fn drained_attempts(state: &State) -> Vec<DrainEnd> {
    let reachable = state.clusters.values().filter(|cluster| cluster.lost_since.is_none());
    reachable.flat_map(|cluster| ends_in(state, cluster)).take(MAX_ENDS).collect()
}

/// A drained node, or `None` for the whole cluster, with its attempts.
type DrainedPlace<'s> = (Option<&'s NodeName>, Vec<(&'s Workload, &'s Attempt)>);

fn drained_places<'s>(state: &'s State, cluster: &Cluster) -> Vec<DrainedPlace<'s>> {
    let name = &cluster.info.name;
    let mut places = vec![];
    if cluster.drain().is_some() {
        places.push((None, state.live_in(name).collect()));
    }
    let cordons = &cluster.node_cordons;
    if cordons.values().any(|entry| entry.cordon.drain.is_some() && entry.gone_since.is_none()) {
        let by_node = state.live_by_node(name, |node| cordons.contains_key(node));
        places.extend(by_node.into_iter().map(|(node, live)| (Some(node), live)));
    }
    places
}

fn ends_in(state: &State, cluster: &Cluster) -> Vec<DrainEnd> {
    let mut ends = vec![];
    // A gang in several drains is ended by one, and counts against the limits of the others.
    let mut chosen = BTreeSet::new();
    for (node, live) in drained_places(state, cluster) {
        let Some(drain) = cluster.cordon_of(node).and_then(|cordon| cordon.drain) else { continue };
        let mut to_end = vec![];
        let mut ending = 0;
        for (workload, attempt) in live {
            match drain.effect_at(node, workload, attempt) {
                _ if chosen.contains(&workload.uid) => ending += 1,
                DrainEffect::MustEnd => to_end.push((workload, attempt)),
                DrainEffect::Ending => ending += 1,
                DrainEffect::RunsToCompletion | DrainEffect::Unobservable => {}
            }
        }
        to_end.sort_by_key(|(workload, _)| QueueKey::of(workload));
        let most = drain.max_at_once.map_or(usize::MAX, |most| (most as usize).saturating_sub(ending));
        for (workload, attempt) in to_end.into_iter().take(most.min(MAX_ENDS - ends.len())) {
            chosen.insert(workload.uid);
            ends.push(DrainEnd {
                term: state.term,
                key: workload.key.clone(),
                uid: workload.uid,
                attempt: attempt.number,
                cluster: cluster.info.name.clone(),
                node: node.cloned(),
            });
        }
    }
    ends
}
