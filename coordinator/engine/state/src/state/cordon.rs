//! Clusters and nodes that an operator has closed to new work: cordoned, possibly also drained, or removed.
//! All of it is in the log, so it survives restarts of coordinators and agents.

use std::collections::BTreeMap;

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, CommandNumber, NodeName, UnixMs};
use protocol::workload::Preemptible;
use record::Record;
use serde::Serialize;

use super::{Attempt, Cluster, State, Workload};
use crate::lifecycle::{LifecycleEvent, Phase};

/// The cordon of a cluster or node: nothing new is placed there. What runs there continues, unless it
/// is also drained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Cordon {
    /// When it was cordoned.
    pub since: UnixMs,
    /// The operator and the reason, in the operator's words; may be empty.
    pub reason: String,
    /// Set if it is also drained.
    pub drain: Option<Drain>,
}

/// The cordons of a cluster's nodes.
pub type NodeCordons = BTreeMap<NodeName, NodeCordon>;

/// The cordon of a node. It outlasts the node for a while, because a repair may take it out of its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct NodeCordon {
    /// The cordon.
    pub cordon: Cordon,
    /// Since when the cluster has neither this node nor attempts on it.
    pub gone_since: Option<UnixMs>,
}

/// The drain of a cluster or node: its attempts are ended, and their workloads keep their positions in the
/// queue and continue elsewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Drain {
    /// When the drain began.
    pub since: UnixMs,
    /// True if non-preemptible workloads are ended, too. Otherwise the drain waits for their end.
    pub force: bool,
    /// The most attempts that may be ending there at the same time; `None` for no limit.
    pub max_at_once: Option<u32>,
}

/// A removed cluster. Its agent is rejected until an operator readmits it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Removal {
    /// When it was removed.
    pub at: UnixMs,
    /// The operator and the reason, in the operator's words; may be empty.
    pub reason: String,
    /// The highest number of a command for it. If it joins again, its commands are numbered from
    /// there.
    #[serde(skip)]
    pub last_command: CommandNumber,
    /// True if it may join again.
    pub readmitted: bool,
}

/// The effect of a drain on one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrainEffect {
    /// It has been told to stop, and is not known to be gone yet.
    Ending,
    /// It has to be ended.
    MustEnd,
    /// It is non-preemptible, so the drain waits for its end.
    RunsToCompletion,
    /// It is unknown whether it runs, so it can't be ended.
    Unobservable,
}

impl Cluster {
    /// Returns true if no cordon forbids new placements there.
    pub fn accepts_members(&self) -> bool {
        self.cordon.is_none()
    }

    /// Returns how it is drained, or `None` if it is not.
    pub fn drain(&self) -> Option<&Drain> {
        self.cordon.as_ref()?.drain.as_ref()
    }

    /// Returns the cordon of one of its nodes, or its own for `None`.
    pub fn cordon_of(&self, node: Option<&NodeName>) -> Option<&Cordon> {
        match node {
            Some(node) => self.node_cordons.get(node).map(|entry| &entry.cordon),
            None => self.cordon.as_ref(),
        }
    }

    /// Returns the first cordoned node of a placement.
    pub(crate) fn first_cordoned<'p>(&self, placement: &'p [GroupPlacement]) -> Option<&'p NodeName> {
        nodes_of(placement).find(|node| self.node_cordons.contains_key(*node))
    }
}

fn nodes_of<'p>(groups: impl IntoIterator<Item = &'p GroupPlacement>) -> impl Iterator<Item = &'p NodeName> {
    groups.into_iter().flat_map(|group| &group.nodes).map(|share| &share.node)
}

impl Attempt {
    /// Returns the nodes of its members, including those that are leaving. A node may occur several times.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeName> {
        nodes_of(self.held())
    }
}

impl State {
    /// Returns the live attempts on some nodes of a cluster, in one pass. Nodes without any are left out.
    pub fn live_by_node(
        &self,
        cluster: &ClusterName,
        is_wanted: impl Fn(&NodeName) -> bool,
    ) -> BTreeMap<&NodeName, Vec<(&Workload, &Attempt)>> {
        let mut by_node: BTreeMap<_, Vec<(&Workload, &Attempt)>> = BTreeMap::new();
        for (workload, attempt) in self.live_in(cluster) {
            for node in attempt.nodes().filter(|node| is_wanted(node)) {
                let live = by_node.entry(node).or_default();
                if live.last().is_none_or(|(last, _)| last.uid != workload.uid) {
                    live.push((workload, attempt));
                }
            }
        }
        by_node
    }
}

impl Drain {
    /// Returns its effect on a live attempt on the drained node, or in the drained cluster for `None`.
    pub fn effect_at(&self, node: Option<&NodeName>, workload: &Workload, attempt: &Attempt) -> DrainEffect {
        // An elastic attempt that is already giving up the node need not end.
        let is_leaving = node.is_some_and(|node| nodes_of(&attempt.placement).all(|own| own != node));
        if is_leaving { DrainEffect::Ending } else { self.effect_on(workload, attempt) }
    }

    /// Returns its effect on a live attempt in the drained cluster.
    pub fn effect_on(&self, workload: &Workload, attempt: &Attempt) -> DrainEffect {
        match workload.phase.after(LifecycleEvent::Preempt) {
            _ if attempt.stop.is_some() => DrainEffect::Ending,
            Some(Phase::Draining) if self.force || workload.spec.preemptible == Preemptible::Yes => {
                DrainEffect::MustEnd
            }
            Some(Phase::Draining) => DrainEffect::RunsToCompletion,
            _ => DrainEffect::Unobservable,
        }
    }
}
