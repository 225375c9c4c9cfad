//! Rules that derive a node's GPU model from its labels: those of a fleet file, then those for the clouds
//! (`cloud_labels`). Agents apply them to nodes, and coordinators to the selectors of manifests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use super::Sku;
use super::cloud_labels::{GKE_ACCELERATORS, GKE_MIG_MODELS, INSTANCE_TYPES, SHORT_NAMES};
use crate::kubernetes::{GKE_ACCELERATOR, INSTANCE_TYPE};

/// A rule that names the GPUs of all nodes with some labels.
///
/// ```
/// use protocol_types::sku::{ModelRule, Sku};
///
/// let labels = vec![("node.kubernetes.io/instance-type".to_owned(), "BM.GPU.H100.*".to_owned())];
/// let own = [ModelRule { labels, model: Sku::parse("H100")?, gpus: Some(8) }];
/// let node = [("node.kubernetes.io/instance-type".to_owned(), "BM.GPU.H100.8".to_owned())].into();
/// assert_eq!(ModelRule::find(&own, &node), Some(&own[0]));
/// # Ok::<(), protocol_types::sku::UnknownSku>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModelRule {
    /// Labels that a node must all have, each with a pattern for its value. `*` stands for any text, `|`
    /// separates alternatives, and case is ignored.
    pub labels: Vec<(String, String)>,
    /// The model of its GPUs.
    pub model: Sku,
    /// The number of its GPUs, if that is the same for all such nodes. A node that offers more has divided them.
    pub gpus: Option<u16>,
}

static BUILT_IN: LazyLock<Vec<ModelRule>> = LazyLock::new(|| {
    let rule = |labels: &[Option<(&str, &str)>], model: &str, gpus| ModelRule {
        labels: labels.iter().flatten().map(|(key, pattern)| ((*key).to_owned(), (*pattern).to_owned())).collect(),
        model: Sku(model.into()),
        gpus,
    };
    let mut rules = vec![];
    for (pattern, model, gpus) in INSTANCE_TYPES {
        rules.push(rule(&[Some((INSTANCE_TYPE, pattern))], model, Some(*gpus)));
    }
    for (pattern, model) in GKE_ACCELERATORS {
        rules.push(rule(&[Some((GKE_ACCELERATOR, pattern))], model, None));
    }
    for family in SHORT_NAMES {
        for (key, second_key) in family.keys {
            for (name, variant, model) in family.rows {
                rules.push(rule(&[Some((key, name)), variant.map(|variant| (*second_key, variant))], model, None));
            }
        }
    }
    rules
});

impl ModelRule {
    /// Returns the rules for the nodes of GKE, EKS and AKS.
    pub fn built_in() -> &'static [ModelRule] {
        &BUILT_IN
    }

    /// Returns the first rule for a node with these labels. A fleet's `own` rules go before the built-in ones.
    pub fn find<'r>(own: &'r [ModelRule], labels: &BTreeMap<String, String>) -> Option<&'r ModelRule> {
        let has = |(key, pattern): &(String, String)| labels.get(key).is_some_and(|value| matches(pattern, value));
        own.iter().chain(Self::built_in()).find(|rule| rule.labels.iter().all(has))
    }
}

/// Returns the models that a cloud's nodes with one of these values of a label can have, or `None` if that is unknown
/// for any of them.
pub(crate) fn models_with_label(key: &str, values: &[&str]) -> Option<BTreeSet<Sku>> {
    let mut models = BTreeSet::new();
    for value in values {
        let names_model = |rule: &&ModelRule| rule.labels[0].0 == key && matches(&rule.labels[0].1, value);
        let mut rules = ModelRule::built_in().iter().filter(names_model).peekable();
        rules.peek().filter(|rule| !rule.model.is_unknown())?;
        models.extend(rules.map(|rule| rule.model.clone()));
    }
    Some(models).filter(|models| !models.is_empty())
}

/// Returns the models that GKE can divide into MIG slices.
pub(crate) fn gke_mig_models() -> BTreeSet<Sku> {
    GKE_MIG_MODELS.into_iter().map(|model| Sku(model.into())).collect()
}

fn matches(pattern: &str, value: &str) -> bool {
    pattern.split('|').any(|alternative| matches_glob(alternative.as_bytes(), value.as_bytes()))
}

/// The first part of a pattern must begin the value, and the last must end it. Each part between them is taken at its
/// earliest place, so nothing is tried twice.
fn matches_glob(pattern: &[u8], value: &[u8]) -> bool {
    let mut parts = pattern.split(|byte| *byte == b'*');
    let first = parts.next().unwrap_or_default();
    let Some(last) = parts.next_back() else { return value.eq_ignore_ascii_case(first) };
    let Some(end) = value.len().checked_sub(last.len()).filter(|end| *end >= first.len()) else { return false };
    let mut rest = &value[first.len()..end];
    let mut skip_past = |part: &[u8]| {
        let found = rest.windows(part.len()).position(|window| window.eq_ignore_ascii_case(part));
        found.inspect(|at| rest = &rest[at + part.len()..]).is_some()
    };
    value[..first.len()].eq_ignore_ascii_case(first)
        && value[end..].eq_ignore_ascii_case(last)
        && parts.filter(|part| !part.is_empty()).all(&mut skip_past)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::kubernetes::REPORTED_LABELS;

    #[test]
    fn patterns_have_wildcards_and_alternatives() {
        for (pattern, value) in [("a", "A"), ("a*", "a"), ("*", ""), ("x|a*c", "abbc"), ("a*b**c*d", "a1b2c3d")] {
            assert!(matches(pattern, value), "{pattern} {value}");
        }
        for (pattern, value) in [("a", "ab"), ("ab*ba", "aba"), ("a*c*b*d", "abcd"), ("p5.*", "p5e.48xlarge")] {
            assert!(!matches(pattern, value), "{pattern} {value}");
        }
    }

    #[test]
    fn built_in_rules_use_canonical_models_and_reported_labels() {
        for ModelRule { labels, model, .. } in ModelRule::built_in() {
            assert!(model.is_unknown() || Sku::parse(model.as_str()).unwrap() == *model, "{model}");
            assert!(labels.iter().all(|(key, _)| REPORTED_LABELS.contains(&key.as_str())), "{labels:?}");
        }
    }
}
