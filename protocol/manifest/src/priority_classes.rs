//! Kueue's `WorkloadPriorityClass` objects in submitted files. They apply to the jobs of these files, and are not stored.

use std::collections::BTreeMap;

use protocol::workload::{Controls, PRIORITY_ANNOTATION, SpecError, WorkloadSpec};
use serde_json::json;

use crate::object::Object;
use crate::problem::Problem;

pub(crate) const KIND: &str = "WorkloadPriorityClass";

/// The priorities of the classes in all files, by name.
#[derive(Default)]
pub(crate) struct PriorityClasses(BTreeMap<String, i32>);

impl PriorityClasses {
    pub(crate) fn add(&mut self, object: &Object<'_>) -> Result<(), Vec<Problem>> {
        let class = object.kubernetes()?;
        let error =
            |field: &str, problem: &str| object.locate([SpecError { field: field.into(), problem: problem.into() }]);
        let name = class["metadata"]["name"]
            .as_str()
            .ok_or_else(|| error("metadata.name", "it is missing: name the class"))?;
        let value = class["value"].as_i64().and_then(|value| i32::try_from(value).ok());
        let value = value.ok_or_else(|| error("value", "write a whole number between -2^31 and 2^31"))?;
        match self.0.insert(name.to_owned(), value) {
            Some(other) if other != value => {
                Err(error("value", &format!("another class of this name has {other}: keep one of them")))
            }
            _ => Ok(()),
        }
    }

    /// Gives a workload the priority of its class, unless it states one.
    pub(crate) fn apply(&self, spec: &mut WorkloadSpec) {
        let Some(manifest) = spec.manifest.as_mut().filter(|_| !self.0.is_empty() && spec.priority == 0) else {
            return;
        };
        let mut object = manifest.object();
        let Some(&priority) = Controls::of(&object).priority_class.and_then(|name| self.0.get(&name)) else { return };
        spec.priority = priority;
        // The server can't tell a priority of 0 from none, and would look for the class in the pools.
        let annotations = &mut object["metadata"]["annotations"];
        if priority == 0 && (annotations.is_null() || annotations.is_object()) {
            annotations[PRIORITY_ANNOTATION] = json!("0");
            manifest.set_object(&object);
        }
    }
}
