//! Lays out the ConfigMaps and Services that come with a manifest.
//!
//! ConfigMaps get names of their attempt, because jobs often use one name for different contents. Services keep
//! theirs, which programs look up.

use protocol::workload::{Companion, CompanionKind, visit_config_maps};
use serde_json::{Value, json};

use super::super::super::kinds::{Kind, Manifest};
use super::super::super::labels::ATTEMPT;
use super::super::layout::Layout;
use super::super::names::name;

/// The labels of a pod with the name of its Job.
const JOB_NAME: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

impl Layout<'_> {
    fn config_map_name(&self, written: &str) -> String {
        name(self.order, &written.replace('.', "-"), 59)
    }

    /// Makes a manifest refer to the attempt's own ConfigMaps.
    pub(super) fn use_own_config_maps(&self, object: &mut Value) {
        let own = || self.order.spec.objects.iter().filter(|own| own.kind == CompanionKind::ConfigMap);
        visit_config_maps(object, &mut |name| {
            if own().any(|own| own.name == *name) {
                *name = self.config_map_name(name);
            }
        });
    }

    /// Returns the objects that come with the manifest. `main` is the name of its own object.
    pub(in super::super) fn companions(&self, main: &str) -> Vec<Manifest> {
        self.order.spec.objects.iter().filter_map(|companion| self.companion(companion, main)).collect()
    }

    fn companion(&self, companion: &Companion, main: &str) -> Option<Manifest> {
        let mut object = companion.object()?;
        let (kind, name) = match companion.kind {
            CompanionKind::ConfigMap => (Kind::ConfigMap, self.config_map_name(&companion.name)),
            CompanionKind::Service => (Kind::Service, companion.name.clone()),
        };
        object["metadata"] = self.native_metadata(&object, &name, self.labels());
        if let Some(Value::Object(selector)) = object.pointer_mut("/spec/selector") {
            selector
                .iter_mut()
                .filter(|(label, _)| JOB_NAME.contains(&label.as_str()))
                .for_each(|(_, job)| *job = json!(main));
            selector.insert(ATTEMPT.to_owned(), json!(self.order.attempt.to_string()));
        }
        Some(Manifest { kind, name, object })
    }
}
