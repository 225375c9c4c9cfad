//! What admission adds to the pods of a RuntimeClass.

use protocol::kubernetes::{LabelRequirement, ObjectFacts, Round, Toleration};
use serde::Deserialize;
use serde_json::Value;

use super::json::{items, optional_text, pairs, text};
use super::nodes::counted;
use super::table::Row;
use crate::kube::amounts::takes;
use crate::kube::objects::Amounts;

#[derive(PartialEq)]
pub(in crate::kube) struct RuntimeClass(pub ObjectFacts);

impl Row for RuntimeClass {}

impl RuntimeClass {
    pub fn read(class: &Value) -> Self {
        let scheduling = &class["scheduling"];
        let selector = pairs(&scheduling["nodeSelector"]);
        let term: Vec<_> = selector.map(|(key, value)| LabelRequirement::equals(key, value)).collect();
        let amounts = Amounts::deserialize(&class["overhead"]["podFixed"]).unwrap_or_default();
        let overhead = takes(&amounts, Round::Up, "overhead.podFixed");
        let resources = counted(Some(&amounts), Round::Up).gpus;
        Self(ObjectFacts {
            problem: overhead.as_ref().err().map(|error| format!("has an invalid {error}")),
            node_terms: if term.is_empty() { vec![] } else { vec![term] },
            tolerations: items(&scheduling["tolerations"]).map(toleration).collect(),
            overhead_cpu_milli: overhead.as_ref().map_or(0, |overhead| overhead.cpu_milli),
            overhead_memory_mib: overhead.as_ref().map_or(0, |overhead| overhead.memory_mib),
            resources: resources.into_iter().map(|(name, units)| (name.into(), units)).collect(),
            ..ObjectFacts::default()
        })
    }
}

fn toleration(toleration: &Value) -> Toleration {
    Toleration {
        key: optional_text(&toleration["key"]),
        value: (toleration["operator"] != "Exists").then(|| text(&toleration["value"]).to_owned()),
        effect: optional_text(&toleration["effect"]),
    }
}
