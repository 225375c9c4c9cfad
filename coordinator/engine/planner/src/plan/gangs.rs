//! Answers how many gangs of a shape fit now.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools;
use protocol::sku::Sku;
use serde::{Deserialize, Serialize};

use crate::capacity::{Capacity, ClusterCapacity};
use crate::placement::clusters::open_nodes;
use crate::placement::topology::NetworkLevels;
use crate::state::{Cluster, State};

/// A question for the number of gangs that fit now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GangQuestion {
    /// The number of nodes in a gang.
    pub nodes: u32,
    /// The number of GPUs on each.
    pub gpus_per_node: u32,
    /// The GPU model; `None` for any.
    pub sku: Option<Sku>,
}

/// How many such gangs fit, and how large one could be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GangAnswer {
    /// The number of gangs that fit in each cluster.
    pub fits: BTreeMap<String, u32>,
    /// The most nodes with that many free GPUs in one cluster: the largest gang that would start
    /// now.
    pub largest: u32,
}

/// Counts the gangs that fit into free capacity, without what is in flight. Each node counts once,
/// however many GPUs it has, and all GPUs of a gang are of one model. Nothing fits in clusters that
/// are lost, closed, or whose capacity is stale, nor on tainted nodes.
pub fn gangs(state: &State, capacity: &Capacity, question: &GangQuestion) -> GangAnswer {
    gangs_within(state, capacity, question, None)
}

/// Returns a sentence with the known levels of topology, unless some cluster has this one.
pub fn unknown_level(capacity: &Capacity, level: &str) -> Option<String> {
    let mut known = BTreeSet::new();
    for nodes in capacity.clusters.values().map(|frame| &frame.nodes) {
        let levels = NetworkLevels::of(nodes);
        levels.find(nodes, level).is_unknown().then_some(())?;
        known.extend(levels.names(nodes).map(str::to_owned));
    }
    (!known.is_empty())
        .then(|| format!("no cluster has the topology level {level:.80?}, only {}", known.iter().join(", ")))
}

/// Does the same as [`gangs`], for gangs that each need one domain of a level.
pub fn gangs_within(state: &State, capacity: &Capacity, question: &GangQuestion, level: Option<&str>) -> GangAnswer {
    let capacity = crate::closed_nodes::usable(state, capacity, state.now);
    let mut answer = GangAnswer { fits: BTreeMap::new(), largest: 0 };
    for (name, cluster) in &state.clusters {
        let is_usable = cluster.lost_since.is_none() && cluster.accepts_members();
        let frame = capacity.clusters.get(name).filter(|frame| is_usable && frame.fresh);
        let nodes = frame.map(|frame| nodes_by_model(state, cluster, frame, question, level)).unwrap_or_default();
        let gangs: u64 = nodes.values().map(|nodes| nodes / u64::from(question.nodes.max(1))).sum();
        let largest = nodes.values().copied().max().unwrap_or(0);
        answer.fits.insert(name.to_string(), narrow(gangs));
        answer.largest = answer.largest.max(narrow(largest));
    }
    answer
}

/// Returns the number of nodes with that many free GPUs, by model and domain. If the question is for no GPUs, all
/// models are together.
fn nodes_by_model<'a>(
    state: &State,
    cluster: &Cluster,
    frame: &'a ClusterCapacity,
    question: &GangQuestion,
    level: Option<&str>,
) -> BTreeMap<(Option<&'a Sku>, u32), u64> {
    let level = level.map(|name| NetworkLevels::of(&frame.nodes).find(&frame.nodes, name));
    let wanted = u64::from(question.gpus_per_node) * 1000;
    let mut nodes = BTreeMap::new();
    for (row, node, free) in open_nodes(state, cluster, frame).filter(|(_, node, _)| node.taints().is_empty()) {
        let Some(domain) = level.as_ref().map_or(Some(0), |level| level.of(row)) else { continue };
        let model = node.sku.as_ref();
        let is_wanted = || match &question.sku {
            Some(_) => model == question.sku.as_ref(),
            // Slices must be named.
            None => wanted == 0 || model.is_none_or(Sku::is_whole_gpu),
        };
        if free.sharing.takes(wanted).is_some() && free.devices() * 1000 >= wanted && is_wanted() {
            *nodes.entry((model.filter(|_| wanted > 0), domain)).or_default() += 1;
        }
    }
    nodes
}

fn narrow(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
