//! Rules on the pods in a topology domain: the nodes that have one value of a label.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::kubernetes::{AffinityTerm, ObjectUse, SpreadConstraint};

use super::cause::Cause;
use super::node::{NodeView, uses};
use crate::capacity::Nodes;
use crate::facts::ClusterFacts;
use crate::pods::{Members, Pod, covers_namespace, selects, term_selects};

/// The domains of a cluster by one label.
#[derive(Debug)]
pub(super) struct Domains {
    /// The index of each row's domain, if the node has the label.
    by_row: Vec<Option<u32>>,
    pub(super) count: usize,
}

impl Domains {
    pub(super) fn new(nodes: &Nodes, key: &str) -> Self {
        let mut indices: BTreeMap<&str, u32> = BTreeMap::new();
        let domain = |node| {
            let next = indices.len() as u32;
            Some(*indices.entry(NodeView::of(nodes, node).label(key)?).or_insert(next))
        };
        let by_row = nodes.iter().map(domain).collect();
        Self { by_row, count: indices.len() }
    }

    pub(super) fn of(&self, row: u32) -> Option<usize> {
        self.by_row[row as usize].map(|domain| domain as usize)
    }
}

/// The demand of a rule on a member's domain.
#[derive(Debug)]
pub(super) enum Demand {
    /// It has no pod that the term selects.
    AntiAffinity(AffinityTerm),
    /// It has no pod whose anti-affinity by this label selects the member.
    NotRepelled(String),
    /// It has a pod that all terms of the affinity select, unless the member is the first such pod.
    Affinity(AffinityTerm),
    /// It has few more selected pods than the emptiest domain.
    Spread(SpreadConstraint),
    /// It has the object's other users, by this label.
    WithUsers(ObjectUse, String),
    /// The whole cluster has fewer than this number of the object's users.
    FewUsers(ObjectUse, u32),
}

impl Demand {
    /// Returns the label that defines the domains.
    pub(super) fn key(&self) -> &str {
        match self {
            Demand::AntiAffinity(term) | Demand::Affinity(term) => &term.topology_key,
            Demand::Spread(constraint) => &constraint.topology_key,
            Demand::NotRepelled(key) | Demand::WithUsers(_, key) => key,
            Demand::FewUsers(..) => protocol::kubernetes::NODE_NAME,
        }
    }

    /// Returns true if members need the pods that it counts, instead of avoiding them.
    pub(super) fn attracts(&self) -> bool {
        matches!(self, Demand::Affinity(_) | Demand::WithUsers(..))
    }

    /// Returns false if it counts no pod of this namespace.
    pub(super) fn covers(&self, own: &Members, namespace: &str, facts: &ClusterFacts) -> bool {
        match self {
            Demand::AntiAffinity(term) | Demand::Affinity(term) => covers_namespace(term, own, namespace, facts),
            Demand::NotRepelled(_) => true,
            Demand::Spread(_) | Demand::WithUsers(..) | Demand::FewUsers(..) => namespace == own.namespace(),
        }
    }

    /// Returns true if it counts this pod.
    pub(super) fn counts(&self, own: &Members, pod: &dyn Pod, facts: &ClusterFacts) -> bool {
        match self {
            Demand::AntiAffinity(term) => term_selects(term, own, pod, facts),
            Demand::NotRepelled(key) => repelling_terms(pod, own, facts).any(|term| term.topology_key == *key),
            Demand::Affinity(_) => {
                let terms = own.rules().map_or(&[][..], |rules| &rules.affinity);
                let is_selected = |pod: &dyn Pod| terms.iter().all(|term| term_selects(term, own, pod, facts));
                // A member that can't be the first pod is refused if the one that it follows is late, or gone.
                is_selected(pod) && (pod.is_settled() || pod.owner() == own.owner() || is_selected(own))
            }
            Demand::Spread(constraint) => {
                // Unlike in an affinity, an empty selector counts nothing here.
                let selector = constraint.selector.as_deref().filter(|selector| !selector.is_empty());
                !pod.is_terminating() && pod.namespace() == own.namespace() && selects(selector, own, pod)
            }
            Demand::WithUsers(object, _) | Demand::FewUsers(object, _) => uses(own.namespace(), object)(pod),
        }
    }

    pub(super) fn cause(&self) -> Cause<'_> {
        match self {
            Demand::AntiAffinity(term) => Cause::AntiAffinity(term),
            Demand::NotRepelled(key) => Cause::Repelled { key },
            Demand::Affinity(term) => Cause::Affinity(term),
            Demand::Spread(constraint) => Cause::Spread(constraint),
            Demand::WithUsers(object, key) => Cause::Shared { object, key },
            Demand::FewUsers(object, most) => Cause::InUse { object, most: *most },
        }
    }
}

/// Returns the terms by which the anti-affinity of `pod` keeps `other` away.
pub(super) fn repelling_terms<'p>(
    pod: &'p dyn Pod,
    other: &'p Members,
    facts: &'p ClusterFacts,
) -> impl Iterator<Item = &'p AffinityTerm> {
    pod.anti_affinity().iter().filter(move |term| term_selects(term, pod, other, facts))
}

/// A demand of one group, with the pods that it counts before a plan changes anything.
#[derive(Debug)]
pub(super) struct DomainRule {
    pub(super) demand: Demand,
    pub(super) domains: Arc<Domains>,
    /// True if it counts the group's own members.
    pub(super) counts_self: bool,
    /// For a spread constraint, whether each row takes part.
    pub(super) eligible: Option<Vec<bool>>,
    /// The rows and numbers of the foreign pods.
    pub(super) foreign: Vec<(u32, i64)>,
    /// The rows and numbers of the members of live attempts.
    pub(super) members: Vec<(u32, i64)>,
}

impl DomainRule {
    /// Returns true if the group needs other pods than its own.
    pub(super) fn follows_others(&self) -> bool {
        self.demand.attracts() && !self.counts_self
    }
}
