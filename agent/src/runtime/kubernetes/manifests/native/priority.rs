//! Finds and replaces the priority classes that a manifest names.

use std::collections::{BTreeMap, BTreeSet};

use protocol::workload::priority_class_uses;
use serde_json::{Value, json};

use super::super::fields::{map, remove};

const FIELD: &str = "priorityClassName";
/// The annotation of pods with the classes of their manifest that were replaced.
const REPLACED: &str = "tidewater.dev/replaced-priority-classes";
/// The substitutes of priority classes. `None` is the cluster's default.
pub type ClassSubstitutes = BTreeMap<String, Option<String>>;

/// Returns the classes that a manifest names.
pub(in crate::runtime::kubernetes) fn priority_classes(object: &Value) -> BTreeSet<String> {
    priority_class_uses(object).into_iter().map(|(class, ..)| class).collect()
}

pub(super) fn replace_classes(object: &mut Value, substitutes: &ClassSubstitutes) {
    for (class, pointer, field) in priority_class_uses(object) {
        let Some((substitute, parent)) = substitutes.get(&class).zip(object.pointer_mut(&pointer)) else { continue };
        parent[field] = json!(substitute);
        if field == FIELD {
            // The API server rejects values that differ from those of the class.
            remove(parent, &["priority", "preemptionPolicy"]);
        }
    }
}

/// Tells the user in a pod's annotations which classes were replaced.
pub(super) fn note_replaced(template: &mut Value, substitutes: &ClassSubstitutes) {
    if !substitutes.is_empty() {
        let classes: Vec<&str> = substitutes.keys().map(String::as_str).collect();
        map(&mut template["metadata"]["annotations"]).insert(REPLACED.to_owned(), json!(classes.join(",")));
    }
}
