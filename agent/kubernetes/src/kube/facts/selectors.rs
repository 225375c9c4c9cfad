//! Reads Kubernetes' selectors, and combines sets of nodes.

use std::collections::BTreeSet;

use protocol::kubernetes::{LabelOperator, LabelRequirement, NODE_NAME, ObjectFacts};
use serde::Deserialize;
use serde_json::Value;

use super::json::{items, pairs, text, texts};

/// Reads a label selector. Returns `None` for a missing one, which selects nothing.
pub(super) fn label_selector(selector: &Value) -> Option<Vec<LabelRequirement>> {
    selector.as_object()?;
    let equal = pairs(&selector["matchLabels"]).map(|(key, value)| LabelRequirement::equals(key, value));
    Some(equal.chain(items(&selector["matchExpressions"]).map(requirement)).collect())
}

fn requirement(expression: &Value) -> LabelRequirement {
    // The expressions of a topology have no operator.
    let operator = LabelOperator::deserialize(&expression["operator"]).unwrap_or(LabelOperator::In);
    LabelRequirement { key: text(&expression["key"]).to_owned(), operator, values: texts(&expression["values"]) }
}

/// The nodes that meet all conditions of at least one term. Without terms, it is empty.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct NodeSet(pub Vec<Vec<LabelRequirement>>);

impl NodeSet {
    pub fn all() -> Self {
        Self(vec![vec![]])
    }

    /// Reads a node selector. A missing one selects all nodes, but an empty term selects none.
    pub fn of_selector(selector: &Value) -> Self {
        if selector.is_null() {
            return Self::all();
        }
        let by_name = |field| LabelRequirement { key: NODE_NAME.to_owned(), ..requirement(field) };
        let terms = items(&selector["nodeSelectorTerms"]).map(|term| -> Vec<_> {
            items(&term["matchExpressions"]).map(requirement).chain(items(&term["matchFields"]).map(by_name)).collect()
        });
        Self(terms.filter(|term| !term.is_empty()).collect())
    }

    /// Reads the `allowedTopologies` of a StorageClass.
    pub fn of_topologies(topologies: &Value) -> Self {
        if items(topologies).next().is_none() {
            return Self::all();
        }
        let read = |term: &Value| items(&term["matchLabelExpressions"]).map(requirement).collect::<Vec<_>>();
        Self(items(topologies).map(read).filter(|term| !term.is_empty()).collect())
    }

    pub fn intersection(&self, other: &Self) -> Self {
        Self(self.0.iter().flat_map(|own| other.0.iter().map(move |term| [&own[..], &term[..]].concat())).collect())
    }

    /// Returns the labels that decide whether a node is in the set.
    pub fn keys(&self) -> BTreeSet<String> {
        self.0.iter().flatten().map(|requirement| requirement.key.clone()).collect()
    }

    /// Returns the facts of an object that only these nodes can use. It has the problem if there are none.
    pub fn into_facts(mut self, problem: &str) -> ObjectFacts {
        if self.0.is_empty() {
            return unusable(problem);
        }
        if self.0.iter().any(Vec::is_empty) {
            return ObjectFacts::default();
        }
        self.0.sort();
        self.0.dedup();
        // Local volumes would otherwise have a term for each node.
        self.0.dedup_by(|next, kept| match (&mut next[..], &mut kept[..]) {
            ([next], [kept]) if next.key == kept.key && [next.operator, kept.operator] == [LabelOperator::In; 2] => {
                kept.values.append(&mut next.values);
                true
            }
            _ => false,
        });
        ObjectFacts { node_terms: self.0, ..ObjectFacts::default() }
    }
}

/// Returns the facts of an object that no node can use.
pub(super) fn unusable(problem: impl Into<String>) -> ObjectFacts {
    ObjectFacts { problem: Some(problem.into()), ..ObjectFacts::default() }
}
