//! Finds and replaces the priority classes that a manifest names.

use std::collections::BTreeSet;

use protocol::kinds::{KindSpec, set_at};
use protocol::workload::{NativeManifest, WorkloadSpec, priority_class_uses};
use serde_json::{Value, json};

use crate::runtime::layout::input::{ClassSubstitutes, Layout};
use crate::runtime::objects::fields::{map, remove};

const FIELD: &str = "/priorityClassName";
/// The annotation of pods with the classes of their manifest that were replaced.
const REPLACED: &str = "tidewater.dev/replaced-priority-classes";

/// Returns the classes that a workload's manifest names.
pub(crate) fn priority_classes(spec: &WorkloadSpec) -> BTreeSet<String> {
    let object = spec.pod_source().unwrap_or_default();
    let uses = priority_class_uses(spec.manifest.as_ref().and_then(NativeManifest::kind), &object);
    uses.into_iter().map(|(_, class)| class.to_owned()).collect()
}

pub(crate) fn replace_classes(kind: Option<&KindSpec>, object: &mut Value, substitutes: &ClassSubstitutes) {
    let uses = priority_class_uses(kind, object).into_iter();
    let replaced: Vec<_> = uses.filter_map(|(pointer, class)| Some((pointer, substitutes.get(class)?))).collect();
    for (pointer, substitute) in replaced {
        set_at(object, &pointer, json!(substitute));
        if let Some(parent) = pointer.strip_suffix(FIELD).and_then(|parent| object.pointer_mut(parent)) {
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

impl Layout<'_> {
    /// Gives a pod without a priority class the one that the settings have for such workloads.
    pub(crate) fn set_priority(&self, template: &mut Value) {
        if template["spec"]["priorityClassName"].is_null()
            && let Some(class) = self.settings.priority_class_for(self.order.spec.preemptible)
        {
            template["spec"]["priorityClassName"] = json!(class);
        }
    }
}
