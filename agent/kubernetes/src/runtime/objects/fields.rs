//! Builds parts of manifests: variables, volumes, amounts, and lists and maps in JSON.

use agent_runtime::guard::plan::MEMBER;
use protocol::resources::Resources;
use serde_json::{Map, Value, json};

/// Escapes a text so that Kubernetes leaves it as it is. Otherwise it replaces each `$(NAME)` by
/// the value of a variable.
pub(crate) fn literal(text: &str) -> String {
    text.replace('$', "$$")
}

/// Returns a variable with a literal value.
pub(crate) fn variable(name: &str, value: &str) -> Value {
    json!({"name": name, "value": literal(value)})
}

/// Returns a variable in whose value Kubernetes replaces each `$(NAME)`.
fn expanded_variable(name: &str, value: &str) -> Value {
    json!({"name": name, "value": value})
}

/// Returns a variable with the value of one of the pod's fields.
pub(crate) fn field_variable(name: &str, path: &str) -> Value {
    json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}})
}

/// Returns the variable with a member's name in its attempt. The process runtime sets the same one.
pub(crate) fn member_variable(name: &str) -> Value {
    expanded_variable(MEMBER, name)
}

/// A volume of a pod, and its mount in a container.
pub(crate) struct Volume<'a> {
    pub name: &'a str,
    /// The volume's source, as in a pod's manifest.
    pub source: Value,
    /// The mount path.
    pub path: &'a str,
    pub access: Access,
}

/// A container's access to a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
}

impl Volume<'_> {
    /// Adds the volume to a pod, and mounts it in the pod's first container.
    pub(crate) fn mount(self, pod: &mut Value) {
        push(&mut pod["spec"]["volumes"], [self.volume()]);
        push(&mut pod["spec"]["containers"][0]["volumeMounts"], [self.volume_mount()]);
    }

    /// Returns the entry for a pod's `volumes`.
    pub(crate) fn volume(&self) -> Value {
        let mut volume = self.source.clone();
        volume["name"] = json!(self.name);
        volume
    }

    /// Returns the entry for a container's `volumeMounts`.
    pub(crate) fn volume_mount(&self) -> Value {
        let mut mount = json!({"name": self.name, "mountPath": self.path});
        if self.access == Access::Read {
            mount["readOnly"] = json!(true);
        }
        mount
    }
}

/// Returns CPU and memory as Kubernetes quantities.
pub(crate) fn amounts(resources: &Resources) -> Map<String, Value> {
    let mut amounts = Map::new();
    if resources.cpu_milli > 0 {
        amounts.insert("cpu".to_owned(), json!(format!("{}m", resources.cpu_milli)));
    }
    if resources.memory_mib > 0 {
        amounts.insert("memory".to_owned(), json!(format!("{}Mi", resources.memory_mib)));
    }
    amounts
}

/// Returns a value as a list. Any other value is replaced by an empty list.
pub(crate) fn list(value: &mut Value) -> &mut Vec<Value> {
    if !value.is_array() {
        *value = json!([]);
    }
    match value {
        Value::Array(list) => list,
        _ => unreachable!("the value is a list now"),
    }
}

/// Returns a value as a map. Any other value is replaced by an empty map.
pub(crate) fn map(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = json!({});
    }
    match value {
        Value::Object(map) => map,
        _ => unreachable!("the value is a map now"),
    }
}

/// Copies all entries of one map into another.
pub(crate) fn merge(into: &mut Value, entries: Value) {
    if let Value::Object(entries) = entries {
        map(into).extend(entries);
    }
}

/// Appends to a list, which may not exist yet.
pub(crate) fn push(to: &mut Value, entries: impl IntoIterator<Item = Value>) {
    list(to).extend(entries);
}

/// Removes fields of a map.
pub(crate) fn remove(value: &mut Value, fields: &[&str]) {
    if let Value::Object(map) = value {
        map.retain(|name, _| !fields.contains(&name.as_str()));
    }
}

/// Edits the init containers and the containers of a pod or a pod template.
pub(crate) fn for_each_container(pod: &mut Value, mut edit: impl FnMut(&mut Value)) {
    for field in ["initContainers", "containers"] {
        pod["spec"][field].as_array_mut().into_iter().flatten().for_each(&mut edit);
    }
}
