//! The fleet file's rules that name the GPUs of Kubernetes nodes by their labels.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use protocol::kubernetes::is_label_key;
use protocol::sku::{ModelRule, Sku, UnknownSku};
use serde::Deserialize;

/// A `[[gpu-model]]` of the fleet file. It is checked as it is read, so that errors have its line.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "Written")]
pub struct GpuModel(pub ModelRule);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    model: String,
    labels: BTreeMap<String, String>,
    gpus: Option<NonZeroU16>,
}

#[derive(Debug, thiserror::Error)]
enum InvalidRule {
    #[error("{0}; for a new model write its driver's name, such as \"NVIDIA L20\"")]
    Model(#[from] UnknownSku),
    #[error("model {0} is the resource of another vendor, whose nodes need no rule: remove this one")]
    OtherVendor(Sku),
    #[error(
        "labels is empty, so the rule would name the GPUs of all nodes: write one, such as \
         labels = {{ \"node.kubernetes.io/instance-type\" = \"p5.*\" }}"
    )]
    NoLabels,
    #[error("{0:?} is not the key of a label: write it as `kubectl get nodes --show-labels` shows it")]
    Key(String),
    #[error(
        "no label can have the value {0:?}: write letters, digits, `-`, `_` and `.`, with `*` for any text and `|` \
         between alternatives"
    )]
    Pattern(String),
}

impl TryFrom<Written> for GpuModel {
    type Error = InvalidRule;

    fn try_from(Written { model, labels, gpus }: Written) -> Result<Self, InvalidRule> {
        let model = Sku::parse(&model)?;
        if model.resource().is_some() {
            return Err(InvalidRule::OtherVendor(model));
        }
        if labels.is_empty() {
            return Err(InvalidRule::NoLabels);
        }
        for (key, pattern) in &labels {
            if !is_label_key(key) {
                return Err(InvalidRule::Key(key.clone()));
            }
            if !pattern.chars().all(|c| c.is_ascii_alphanumeric() || "-_.*|".contains(c)) {
                return Err(InvalidRule::Pattern(pattern.clone()));
            }
        }
        Ok(Self(ModelRule { labels: labels.into_iter().collect(), model, gpus: gpus.map(NonZeroU16::get) }))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::super::fleet::Fleet;

    fn read(rule: &str) -> Result<Fleet, toml::de::Error> {
        toml::from_str(&format!("[[cluster]]\nname = \"a\"\nregion = \"r\"\n\n[[gpu-model]]\n{rule}"))
    }

    #[test]
    fn a_rule_gets_the_canonical_model() {
        let fleet = read("model = \"NVIDIA L4\"\ngpus = 2\nlabels = { \"example.com/gpu\" = \"ada-*\" }").unwrap();
        let rule = &fleet.gpu_models[0].0;
        assert_eq!((rule.model.as_str(), rule.gpus, &*rule.labels[0].1), ("L4", Some(2), "ada-*"));
    }

    #[test]
    fn invalid_rule_error_gives_line_and_hint() {
        for (rule, remedy) in [
            ("model = \"H10O\"\nlabels = { a = \"b\" }", "did you mean H100?"),
            ("model = \"amd.com/gpu\"\nlabels = { a = \"b\" }", "need no rule"),
            ("model = \"H100\"\nlabels = {}", "would name the GPUs of all nodes"),
            ("model = \"H100\"\nlabels = { \"a b\" = \"c\" }", "--show-labels"),
            ("model = \"H100\"\nlabels = { a = \"^p5.+$\" }", "`*` for any text"),
            ("model = \"H100\"\nlabels = { a = \"b\" }\ngpus = 0", "nonzero"),
        ] {
            let error = read(rule).unwrap_err().to_string();
            assert!(error.contains(remedy) && !error.contains("line 1,"), "{error}");
        }
    }
}
