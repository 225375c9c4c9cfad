//! No workload is placed on a cordoned cluster or node at any index of the log, and none is ended for a
//! drain without a drain.

use engine::commands::Command;
use engine::state::State;
use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, NodeName};

use super::Invariant;
use super::log_replay::LogReplay;
use crate::simulation::facts::Fact;

#[derive(Default)]
pub(crate) struct Cordons(LogReplay);

fn check(before: &State, command: &Command, _after: &State) -> Result<(), String> {
    check_nodes(before, command)?;
    let cordon = |cluster: &ClusterName| before.clusters.get(cluster).and_then(|there| there.cordon.as_ref());
    match command {
        Command::Bind(binding) if cordon(&binding.cluster).is_some() => {
            Err(format!("{} was bound into {}, which is cordoned", binding.key, binding.cluster))
        }
        Command::Grow(growth) => {
            let attempt = before.workload(&growth.key).and_then(|w| w.live_attempt());
            match attempt.filter(|attempt| cordon(&attempt.cluster).is_some()) {
                Some(attempt) => Err(format!("{} grew in {}, which is cordoned", growth.key, attempt.cluster)),
                None => Ok(()),
            }
        }
        Command::EndDrained(end)
            if end.node.is_none() && cordon(&end.cluster).is_none_or(|cordon| cordon.drain.is_none()) =>
        {
            Err(format!("{} ends for a drain of {}, which is not drained", end.key, end.cluster))
        }
        _ => Ok(()),
    }
}

fn check_nodes(before: &State, command: &Command) -> Result<(), String> {
    let cordon = |cluster: &ClusterName, node: &NodeName| before.clusters.get(cluster)?.node_cordons.get(node);
    let live = |key| before.workload(key).and_then(|w| w.live_attempt()).ok_or_else(|| format!("{key} is not live"));
    let (key, cluster, members) = match command {
        Command::Bind(binding) => (&binding.key, &binding.cluster, &binding.placement),
        Command::Grow(growth) => (&growth.key, &live(&growth.key)?.cluster, &growth.members),
        Command::EndDrained(end) => {
            let Some(node) = &end.node else { return Ok(()) };
            let is_drained = cordon(&end.cluster, node).is_some_and(|entry| entry.cordon.drain.is_some());
            if is_drained && nodes(&live(&end.key)?.placement).any(|own| own == node) {
                return Ok(());
            }
            return Err(format!("{} ends for {node}, which is not a drained node of it", end.key));
        }
        _ => return Ok(()),
    };
    match nodes(members).find(|node| cordon(cluster, node).is_some()) {
        Some(node) => Err(format!("{key} got members on {cluster}/{node}, which is cordoned")),
        None => Ok(()),
    }
}

fn nodes(placement: &[GroupPlacement]) -> impl Iterator<Item = &NodeName> {
    placement.iter().flat_map(|group| &group.nodes).map(|share| &share.node)
}

impl Invariant for Cordons {
    fn name(&self) -> &'static str {
        "23 nothing new comes to a cordoned cluster"
    }

    fn observe(&mut self, _at_us: u64, fact: &Fact<'_>) -> Result<(), String> {
        self.0.observe(fact, check)
    }
}
