//! The labels and annotations of pods.

use protocol::placement::all_members;
use serde_json::{Value, json};

use crate::runtime::layout::input::Layout;
use crate::runtime::layout::names::name;
use crate::runtime::objects::fields::merge;

impl Layout<'_> {
    /// Adds the labels of a group's pods, and the labels and annotations of the agent's settings.
    pub(crate) fn add_labels(&self, template: &mut Value, group: &str) {
        let labels = &mut template["metadata"]["labels"];
        merge(labels, self.scheduler_hints(&self.settings.pod_labels));
        merge(labels, self.labels_of(group));
        merge(&mut template["metadata"]["annotations"], self.scheduler_hints(&self.settings.pod_annotations));
    }

    /// Returns labels or annotations from the settings, with the gang's name and size filled in for
    /// the cluster's scheduler.
    fn scheduler_hints(&self, all: &[(String, String)]) -> Value {
        let gang = name(self.order, "gang", 63);
        // A driver creates the other pods after its start, so it must not wait for them.
        let at_once = if self.gang.has_driver { 1 } else { all_members(&self.order.placement) };
        let fill = |value: &String| value.replace("{gang}", &gang).replace("{size}", &at_once.to_string());
        all.iter().map(|(name, value)| (name.clone(), json!(fill(value)))).collect()
    }
}
