//! Completes a manifest on submission, as an API server would: pods without requests get some, and what
//! only an earlier run or another controller needed is removed.

use std::fmt;
use std::str::FromStr;

use serde_json::{Value, json};

use super::field::{Findings, ManifestField};
use super::parts::{field_path, pod_templates, priority_class_uses};
use super::{pod, train_job};
use crate::kinds::{Hook, KindSpec};
use crate::kubernetes::{Quantity, Round};
use crate::resources::{Cpu, Memory};

/// The annotation of a pod template that lists the requests which its author did not write, such as
/// `cpu,memory`. They are in its first container, and give way to a LimitRange.
pub const DEFAULT_REQUESTS_ANNOTATION: &str = "tidewater.dev/default-requests";

/// The requests of pods that have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DefaultRequests {
    /// Cores.
    pub cpu: Cpu,
    /// Memory.
    pub memory: Memory,
}

impl Default for DefaultRequests {
    fn default() -> Self {
        Self { cpu: Cpu(1000), memory: Memory(1024) }
    }
}

impl fmt::Display for DefaultRequests {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cpu={},memory={}", self.cpu, self.memory)
    }
}

impl FromStr for DefaultRequests {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut requests = Self::default();
        for entry in text.split(',') {
            match entry.trim().split_once('=') {
                Some(("cpu", amount)) => requests.cpu = amount.parse::<Cpu>().map_err(|e| e.to_string())?,
                Some(("memory", amount)) => requests.memory = amount.parse::<Memory>().map_err(|e| e.to_string())?,
                _ => return Err(format!("{entry:?}: write cpu, memory or both, such as {}", Self::default())),
            }
        }
        if requests.cpu.0 == 0 || requests.memory.0 == 0 {
            Err("a request must be above 0".into())
        } else {
            Ok(requests)
        }
    }
}

/// Completes a manifest that has no errors.
pub(super) fn complete(object: &mut Value, kind: &KindSpec, defaults: DefaultRequests, findings: &mut Findings) {
    remove(object, "", &["status"]);
    remove(object, "/metadata", &["managedFields"]);
    if let Some((pointer, class)) =
        priority_class_uses(Some(kind), object).into_iter().find(|(_, class)| !class.is_empty())
    {
        let warning = format!(
            "{class} does not order Tidewater's queue, and is replaced where it could evict other jobs: set the \
             annotation {}",
            super::PRIORITY_ANNOTATION
        );
        ManifestField::root(&Value::Null, &field_path("", &pointer)).warn(warning, findings);
    }
    if kind.hook == Some(Hook::TrainJob) {
        train_job::note_defaults(object, defaults);
    }
    if let Some(framework) = kind.hook.and_then(Hook::framework) {
        let hook = framework.read_hook();
        hook.complete(object);
        if hook.has_default_requests() {
            return;
        }
    }
    for pointer in pod_templates(object).iter().filter(|pointer| !pointer.ends_with("submitterPodTemplate")) {
        let Some(template) = object.pointer_mut(pointer) else { continue };
        let added = add_requests(template, defaults);
        if !added.is_empty() {
            let warning = format!(
                "the pods get the default requests {}, unless their namespace has a LimitRange: set what they need",
                added.join(" and ")
            );
            ManifestField::root(template, &field_path("", if pointer.is_empty() { "/spec" } else { pointer }))
                .warn(warning, findings);
        }
    }
}

/// Adds the requests that no container of a template has. Returns them for people.
pub(super) fn add_requests(template: &mut Value, defaults: DefaultRequests) -> Vec<String> {
    let requested = pod::requests(&ManifestField::root(&template["spec"], ""), &mut Findings::default());
    let missing = [
        ("cpu", requested.cpu_milli, defaults.cpu.to_string()),
        ("memory", requested.memory_mib, defaults.memory.to_string()),
    ];
    let (mut names, mut added) = (vec![], vec![]);
    for (name, _, default) in missing.into_iter().filter(|(_, amount, _)| *amount == 0) {
        let Some(container) = template.pointer_mut("/spec/containers/0") else { break };
        // A request of 0 may have a limit below the default.
        let milli = |amount: &Value| Quantity::of_json(Some(amount)).ok()??.milli(Round::Up).ok().or(Some(u64::MAX));
        let limit = container["resources"]["limits"][name].clone();
        let is_lower = milli(&limit).is_some_and(|limit| limit > 0 && Some(limit) < milli(&json!(default)));
        let amount = if is_lower { limit } else { json!(default) };
        added.push(format!("{name}={}", amount.as_str().map_or_else(|| amount.to_string(), str::to_owned)));
        *entry(container, &["resources", "requests", name]) = amount;
        names.push(name);
    }
    if !names.is_empty() {
        *entry(template, &["metadata", "annotations", DEFAULT_REQUESTS_ANNOTATION]) = json!(names.join(","));
    }
    added
}

/// Returns a nested field. Whatever is on its path and not an object is replaced by one.
pub(super) fn entry<'v>(value: &'v mut Value, path: &[&str]) -> &'v mut Value {
    path.iter().fold(value, |value, name| {
        if !value.is_object() {
            *value = json!({});
        }
        &mut value[*name]
    })
}

pub(super) fn remove(value: &mut Value, pointer: &str, names: &[&str]) {
    if let Some(Value::Object(fields)) = value.pointer_mut(pointer) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}
