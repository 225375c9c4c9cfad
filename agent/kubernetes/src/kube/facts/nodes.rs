//! The facts of a node that follow from its object and its pods.

use std::sync::Arc;

use protocol::kubernetes::{CountedResource, Interner, LabelSet, MAX_FOREIGN_PODS, NodeFacts};
use protocol::kubernetes::{Round, Taint, Takes, Toleration};

use super::json::amount;
use super::pods::PodUsage;
use super::table::Row;
use crate::kube::objects::{Amounts, NodeObject};
use crate::kube::summary::closing_taints;

#[derive(PartialEq)]
pub(in crate::kube) struct NodeRow {
    labels: LabelSet,
    closing_taints: Vec<Taint>,
    allocatable: Takes,
}

impl Row for NodeRow {}

impl NodeRow {
    /// `tolerations` are those that the agent gives to all pods.
    pub fn read(node: NodeObject, tolerations: &[Toleration], interner: &mut Interner) -> Self {
        let mut closing_taints = closing_taints(&node);
        closing_taints.retain(|taint| !tolerations.iter().any(|toleration| toleration.tolerates(taint)));
        let allocatable = counted(node.status.and_then(|status| status.allocatable).as_ref(), Round::Down);
        Self { labels: interner.labels(node.metadata.labels.unwrap_or_default()), closing_taints, allocatable }
    }

    /// Returns its facts without volumes and DRA devices.
    pub(super) fn facts(&self, foreign: &[&PodUsage]) -> NodeFacts {
        let held = foreign.iter().fold(Takes::default(), |sum, pod| sum.plus(&pod.requests));
        let resources = self.allocatable.gpus.iter().map(|(name, units)| {
            (name.to_string(), CountedResource { allocatable: *units, foreign: held.units(name) })
        });
        let mut pods: Vec<Arc<_>> = foreign.iter().filter_map(|pod| pod.facts.clone()).take(MAX_FOREIGN_PODS).collect();
        // A pod that an equal one replaces is no change.
        pods.sort();
        NodeFacts {
            labels: self.labels.clone(),
            closing_taints: self.closing_taints.clone(),
            resources: resources.collect(),
            pods,
        }
    }
}

/// Returns the amounts that capacity frames leave out. They take the place of GPUs, because they add up alike.
pub(super) fn counted(amounts: Option<&Amounts>, round: Round) -> Takes {
    let all = amounts.into_iter().flat_map(|amounts| amounts.extended.iter().chain(&amounts.in_bytes));
    let mut named: Vec<_> = all.map(|(name, value)| (name.clone(), amount(value, round))).collect();
    named.retain(|(_, units)| *units > 0);
    named.sort();
    Takes { gpus: named, ..Takes::default() }
}
