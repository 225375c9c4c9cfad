//! Nodes on which a cluster's scheduler refused members of a workload, for a reason that the planner could not know.
//!
//! The workload tries the nodes in rounds. Each refusal adds its nodes to those of the round, and renews the time for
//! which all of them are avoided. Otherwise the planner would return to its favourite nodes before it has tried the
//! others. The round ends when that time runs out, and the next one avoids its nodes for twice as long. So a gang that
//! no node accepts starts less and less often.
//!
//! This is stored with the workload, because a round can have more attempts than are kept.

use std::collections::{BTreeMap, BTreeSet};

use protocol::control::GroupPlacement;
use protocol::ids::{AttemptNumber, ClusterName, NodeName, UnixMs};
use protocol::incident::Refusal;
use record::Record;

use super::{AVOID_MS, Attempt, Avoided, MAX_AVOID_MS, Workload, doubled};

/// The number of refused nodes at which a round ends.
pub const MAX_REFUSED_NODES: usize = 256;
/// The delay after the second refusal, in ms. It doubles with each further one.
const BACKOFF_MS: u64 = 1_000;
/// The longest delay within a round, in ms.
const MAX_BACKOFF_MS: u64 = 30_000;
const _: () = assert!(MAX_BACKOFF_MS < AVOID_MS, "a round must outlast a backoff");
/// The most nodes of one cluster that an explanation names.
const NAMED_NODES: usize = 8;

/// A workload's refusals since it last made progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Refusals {
    /// The nodes of the latest round.
    pub nodes: BTreeMap<ClusterName, BTreeSet<NodeName>>,
    /// When they may be used again.
    pub until: UnixMs,
    /// The number of rounds.
    pub rounds: u32,
    /// The number of refused attempts in all rounds.
    pub count: u32,
    /// The last refused attempt.
    pub attempt: AttemptNumber,
}

impl Refusals {
    /// Records the refusal of an attempt. Returns the earliest time for the next one.
    pub(crate) fn add(&mut self, attempt: &Attempt, refusal: Refusal, now: UnixMs) -> UnixMs {
        if attempt.bound_at >= self.until {
            self.nodes.clear();
            self.rounds = self.rounds.saturating_add(1);
        }
        let before = self.node_count();
        self.nodes.entry(attempt.cluster.clone()).or_default().extend(refusal.nodes);
        self.until = UnixMs(now.0.saturating_add(doubled(AVOID_MS, self.rounds, MAX_AVOID_MS)));
        self.count = self.count.saturating_add(1);
        self.attempt = attempt.number;
        // Without a new node to avoid, the planner would make the same placement again.
        if self.node_count() == before || self.node_count() >= MAX_REFUSED_NODES {
            return self.until;
        }
        let backoff = if self.count == 1 { 0 } else { doubled(BACKOFF_MS, self.count - 1, MAX_BACKOFF_MS) };
        UnixMs(now.0.saturating_add(backoff))
    }

    fn node_count(&self) -> usize {
        self.nodes.values().map(BTreeSet::len).sum()
    }

    /// Returns why, and for how long, each of the nodes is avoided.
    pub(crate) fn avoided(&self) -> Avoided {
        Avoided {
            until: self.until,
            attempt: self.attempt,
            failures: self.count,
            is_quarantine: false,
            is_refusal: true,
        }
    }

    /// Returns the first refused node of a placement.
    pub(crate) fn first_in(&self, cluster: &ClusterName, placement: &[GroupPlacement]) -> Option<&NodeName> {
        let refused = self.nodes.get(cluster)?;
        placement.iter().flat_map(|group| &group.nodes).find_map(|share| refused.get(&share.node))
    }
}

impl Workload {
    /// Returns its refusals, if their nodes are avoided at this time.
    pub(crate) fn refusals_at(&self, now: UnixMs) -> Option<&Refusals> {
        self.refusals.as_deref().filter(|refusals| refusals.until > now)
    }

    /// Describes the refused nodes that it avoids, for `why`, which quotes the scheduler with the last failure.
    pub fn explain_refusals(&self, now: UnixMs) -> Option<String> {
        let refusals = self.refusals_at(now).filter(|_| !self.phase.is_terminal())?;
        let places: Vec<String> = refusals.nodes.iter().map(|(cluster, nodes)| node_list(cluster, nodes)).collect();
        Some(format!(
            "until {} it avoids nodes that the scheduler refused: {}",
            refusals.until.date(),
            places.join(" and ")
        ))
    }
}

fn node_list(cluster: &ClusterName, nodes: &BTreeSet<NodeName>) -> String {
    let named: Vec<&str> = nodes.iter().take(NAMED_NODES).map(NodeName::as_str).collect();
    match nodes.len() - named.len() {
        0 => format!("{} of {cluster}", named.join(", ")),
        more => format!("{} and {more} more of {cluster}", named.join(", ")),
    }
}
