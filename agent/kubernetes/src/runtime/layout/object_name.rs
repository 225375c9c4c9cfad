//! Names a submitted object, and adapts it if the name is not the one that its author wrote.

use protocol::control::LaunchOrder;
use protocol::workload::{NativeManifest, Task, check_name_of_kind};
use serde_json::{Value, json};

use super::input::{Layout, Naming};

/// The labels of a pod with the name of its Job.
pub(crate) const JOB_NAME: [&str; 2] = ["job-name", "batch.kubernetes.io/job-name"];

/// Returns the task of an order if that is one index of a Job.
pub(crate) fn job_index(order: &LaunchOrder) -> Option<&Task> {
    order.task.as_deref().filter(|task| task.is_job_index)
}

/// Returns the name that a submitted object gets unless it is taken. `None` if the name follows from the order, as that
/// of a manifest that was submitted below feature level 7 does.
pub(crate) fn preferred_name(order: &LaunchOrder, naming: &Naming) -> Option<String> {
    let kind = order.spec.manifest.as_ref()?.kind()?;
    let policy = order.spec.run_policy();
    if !naming.may_keep_name || (policy.is_none() && order.spec.defined_kind().is_none()) {
        return None;
    }
    let in_host_names = job_index(order).map_or(&order.key.name, |task| &task.parent);
    let indexes = match policy {
        Some(policy) if policy.is_indexed => policy.completions,
        _ => None,
    };
    match check_name_of_kind(kind, in_host_names.as_str(), indexes) {
        Ok(()) => Some(order.key.name.to_string()),
        Err(_) => Some(naming.generated.clone()),
    }
}

impl Layout<'_> {
    /// Returns the name of the submitted object.
    pub(crate) fn object_name(&self) -> String {
        let own = self.order.key.name.as_str();
        let gang = self.order.spec.manifest.as_ref().and_then(NativeManifest::gang);
        match self.launch.object_name.as_deref() {
            Some(name) => name.to_owned(),
            None if gang.is_some_and(|gang| gang.keeps_name) && !own.contains('.') => own.to_owned(),
            None => self.naming.generated.clone(),
        }
    }

    /// Returns the name by which the author knows the object.
    pub(crate) fn written_name(&self) -> &str {
        self.order.task.as_ref().map_or(&self.order.key.name, |task| &task.parent).as_str()
    }

    /// Returns the name in the labels and host names of its pods.
    pub(crate) fn name_in_pods(&self) -> String {
        let name = self.object_name();
        match job_index(self.order) {
            Some(task) if name == self.order.key.name.as_str() => task.parent.to_string(),
            _ => name,
        }
    }

    /// Adapts an object that does not have its written name, so that it neither selects the pods of the one that has
    /// it nor competes for other names.
    pub(crate) fn adapt_to_name(&self, object: &mut Value) {
        if self.launch.object_name.is_none() || self.name_in_pods() == self.written_name() {
            return;
        }
        self.rename_in_selectors(&mut object["spec"]);
        for pointer in self.naming.fixed_names {
            protocol::kinds::remove_at(object, pointer);
        }
    }

    fn rename_in_selectors(&self, value: &mut Value) {
        if let Some(labels) = value.pointer_mut("/labelSelector/matchLabels") {
            self.rename_in_labels(labels, self.written_name());
        }
        let expressions = value.pointer_mut("/labelSelector/matchExpressions").and_then(Value::as_array_mut);
        let is_on_name = |expression: &&mut Value| self.name_labels().any(|label| expression["key"] == label);
        for expression in expressions.into_iter().flatten().filter(is_on_name) {
            let names = expression["values"].as_array_mut().into_iter().flatten();
            names.filter(|name| **name == self.written_name()).for_each(|name| *name = json!(self.name_in_pods()));
        }
        match value {
            Value::Array(entries) => entries.iter_mut().for_each(|entry| self.rename_in_selectors(entry)),
            Value::Object(fields) => fields.values_mut().for_each(|field| self.rename_in_selectors(field)),
            _ => {}
        }
    }

    /// Makes labels that select the pods of an object named `written` select those of the attempt.
    pub(crate) fn rename_in_labels(&self, labels: &mut Value, written: &str) {
        for label in self.name_labels() {
            if labels[label] == written {
                labels[label] = json!(self.name_in_pods());
            }
        }
    }

    fn name_labels(&self) -> impl Iterator<Item = &str> {
        self.kind.name_labels.iter().map(String::as_str).chain(self.naming.labels.iter().copied())
    }
}
