//! Finds and replaces the priority classes that a manifest names.

use std::collections::{BTreeMap, BTreeSet};

use protocol::workload::pod_templates;
use serde_json::{Value, json};

use super::super::fields::{map, remove};

const FIELD: &str = "priorityClassName";
/// The annotation of pods with the classes of their manifest that were replaced.
const REPLACED: &str = "tidewater.dev/replaced-priority-classes";
/// The objects and their fields from which operators take a class.
const OF_OPERATORS: [(&str, &str); 4] = [
    ("/metadata/labels", "ray.io/priority-class-name"),
    ("/spec/batchSchedulerOptions", FIELD),
    ("/spec/driver", FIELD),
    ("/spec/executor", FIELD),
];

/// The substitutes of priority classes. `None` is the cluster's default.
pub type ClassSubstitutes = BTreeMap<String, Option<String>>;

/// Returns each class with the pointer to the object that names it, and its field there.
fn uses(object: &Value) -> Vec<(String, String, &'static str)> {
    let of_pods = pod_templates(object).into_iter().map(|template| (format!("{template}/spec"), FIELD));
    let places = of_pods.chain(OF_OPERATORS.map(|(pointer, field)| (pointer.to_owned(), field)));
    let found = places.filter_map(|(at, field)| Some((object.pointer(&at)?[field].as_str()?.to_owned(), at, field)));
    found.collect()
}

/// Returns the classes that a manifest names.
pub(in crate::runtime::kubernetes) fn priority_classes(object: &Value) -> BTreeSet<String> {
    uses(object).into_iter().map(|(class, ..)| class).collect()
}

pub(super) fn replace_classes(object: &mut Value, substitutes: &ClassSubstitutes) {
    for (class, pointer, field) in uses(object) {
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
