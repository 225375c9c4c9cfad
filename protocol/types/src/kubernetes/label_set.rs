//! The labels of a node, a pod or a namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use record::Record;
use serde::{Deserialize, Serialize};

use super::LabelRequirement;

/// A key and its value. A GPU node has over a hundred labels, most of which it shares with others.
pub type Label = Arc<(String, String)>;

/// Labels, sorted by key.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record)]
pub struct LabelSet(pub(super) Vec<Label>);

impl LabelSet {
    /// Returns `None` unless the keys are strictly ascending.
    pub(super) fn from_sorted(labels: Vec<Label>) -> Option<Self> {
        labels.is_sorted_by(|first, second| first.0 < second.0).then_some(Self(labels))
    }

    /// Returns the value of a label.
    pub fn get(&self, key: &str) -> Option<&String> {
        let index = self.0.binary_search_by(|label| label.0.as_str().cmp(key)).ok()?;
        Some(&self.0[index].1)
    }

    /// Returns true if the labels meet all conditions.
    pub fn matches(&self, selector: &[LabelRequirement]) -> bool {
        selector.iter().all(|requirement| requirement.allows(self.get(&requirement.key)))
    }

    /// Returns the labels in order.
    pub fn iter(&self) -> impl Iterator<Item = &Label> {
        self.0.iter()
    }
}

impl<K: Into<String>, V: Into<String>> FromIterator<(K, V)> for LabelSet {
    /// Keeps the last value of a repeated key.
    fn from_iter<I: IntoIterator<Item = (K, V)>>(labels: I) -> Self {
        let sorted: BTreeMap<String, String> =
            labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
        Self(sorted.into_iter().map(Arc::new).collect())
    }
}
