//! JSON pointers (RFC 6901) with a wildcard.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// Names fields of an object, such as `/spec/tasks/*/replicas`. Without a leading slash it begins at the entry that a
/// group was found in. `~1` stands for a slash within a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(transparent)]
#[n(name = "FieldPointer")]
pub struct Pointer(pub String);

impl Pointer {
    /// Returns the pointer as it was written.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn has_wildcard(&self) -> bool {
        self.0.split('/').any(|step| step.ends_with('*'))
    }

    /// Returns the pointer from the object's root. `scope` is that of the group's entry.
    pub(super) fn within(&self, scope: &str) -> String {
        match self.0.as_str() {
            "" => scope.to_owned(),
            absolute if absolute.starts_with('/') => absolute.to_owned(),
            relative => format!("{scope}/{relative}"),
        }
    }

    /// Returns a plain pointer for each entry that the wildcards match. The fields after the last wildcard need not exist.
    pub fn expand(&self, object: &Value, scope: &str) -> Vec<String> {
        let mut found = vec![String::new()];
        for step in self.within(scope).split('/').skip(1) {
            found = match step.strip_suffix('*') {
                Some(start) => {
                    let matches = |entry: &String| entry.rsplit('/').next().is_some_and(|name| name.starts_with(start));
                    found.iter().flat_map(|parent| entries(object, parent)).filter(matches).collect()
                }
                None => found.iter().map(|parent| format!("{parent}/{step}")).collect(),
            };
        }
        found
    }

    /// Returns the value of a pointer without wildcards, unless it is missing or `null`.
    pub fn get<'v>(&self, object: &'v Value, scope: &str) -> Option<&'v Value> {
        object.pointer(&self.within(scope)).filter(|value| !value.is_null())
    }
}

/// Returns the pointers of the entries of a list or a map.
pub(super) fn entries(object: &Value, parent: &str) -> Vec<String> {
    match object.pointer(parent) {
        Some(Value::Array(entries)) => (0..entries.len()).map(|index| format!("{parent}/{index}")).collect(),
        Some(Value::Object(fields)) => fields.keys().map(|name| format!("{parent}/{}", escape(name))).collect(),
        _ => vec![],
    }
}

pub(super) fn escape(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}

pub(crate) fn unescape(step: &str) -> String {
    step.replace("~1", "/").replace("~0", "~")
}

/// Sets a field, and creates the maps above it. It does nothing if one of those is a value of another type.
pub fn set_at(object: &mut Value, pointer: &str, new: Value) {
    let mut value = object;
    for step in pointer.split('/').skip(1) {
        if value.is_null() {
            *value = Map::new().into();
        }
        let next = match value {
            Value::Object(fields) => Some(fields.entry(unescape(step)).or_insert(Value::Null)),
            Value::Array(entries) => step.parse().ok().and_then(|index: usize| entries.get_mut(index)),
            _ => None,
        };
        let Some(next) = next else { return };
        value = next;
    }
    *value = new;
}

/// Removes a field of a map, and returns its value.
pub fn remove_at(object: &mut Value, pointer: &str) -> Option<Value> {
    let (parent, name) = pointer.rsplit_once('/')?;
    object.pointer_mut(parent)?.as_object_mut()?.remove(&unescape(name))
}
