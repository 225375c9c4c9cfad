//! `managedFields`: which manager has set which field, for server-side apply. As in custom resources, each key of
//! a map has its own owners, and a list is one field.

use std::collections::BTreeSet;
use std::time::SystemTime;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::object::to_text;
use crate::errors::ApiError;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The number of conflicts that an error names.
const NAMED_CONFLICTS: usize = 64;
/// The parts of an object that have owners.
const MANAGED: [&[&str]; 9] = [
    &["spec"],
    &["data"],
    &["binaryData"],
    &["immutable"],
    &["metadata", "finalizers"],
    &["metadata", "labels"],
    &["metadata", "annotations"],
    &["metadata", "ownerReferences"],
    &["metadata", "generateName"],
];

type FieldPath = Vec<String>;
type FieldSet = BTreeSet<FieldPath>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Operation {
    Apply,
    Update,
}

/// The fields of one manager.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    manager: String,
    operation: Operation,
    api_version: String,
    #[serde(default, with = "time")]
    time: Option<SystemTime>,
    fields_type: FieldsType,
    #[serde(rename = "fieldsV1", with = "fields_v1")]
    fields: FieldSet,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum FieldsType {
    FieldsV1,
}

/// The managers of an object.
#[derive(Debug, Default)]
pub struct Managers(Vec<Entry>);

/// The sender of a change.
pub struct Manager<'a> {
    pub name: &'a str,
    pub api_version: &'a str,
}

impl Managers {
    /// Reads `managedFields`. Returns `None` if they are empty or invalid; `[{}]` clears them.
    pub fn parse(entries: &[Value]) -> Option<Self> {
        match entries {
            [] => None,
            [Value::Object(only)] if only.is_empty() => Some(Self::default()),
            _ => {
                entries.iter().map(|entry| serde_json::from_value(entry.clone()).ok()).collect::<Option<_>>().map(Self)
            }
        }
    }

    /// Returns the managers that an object has.
    pub fn of(object: &Value) -> Self {
        object["metadata"]["managedFields"].as_array().and_then(|entries| Self::parse(entries)).unwrap_or_default()
    }

    /// Returns them as JSON; empty if there are none.
    pub fn into_text(mut self) -> String {
        self.0.retain(|entry| !entry.fields.is_empty());
        if self.0.is_empty() { String::new() } else { to_text(&self.0) }
    }

    fn position(&self, manager: &Manager<'_>, operation: Operation) -> Option<usize> {
        let is_own = |entry: &Entry| {
            (&*entry.manager, &*entry.api_version, entry.operation) == (manager.name, manager.api_version, operation)
        };
        self.0.iter().position(is_own)
    }

    fn entry(&mut self, manager: &Manager<'_>, operation: Operation) -> &mut Entry {
        let index = self.position(manager, operation).unwrap_or_else(|| {
            let (manager, api_version) = (manager.name.to_owned(), manager.api_version.to_owned());
            self.0.push(Entry {
                manager,
                operation,
                api_version,
                time: None,
                fields_type: FieldsType::FieldsV1,
                fields: FieldSet::new(),
            });
            self.0.len() - 1
        });
        &mut self.0[index]
    }

    /// Takes the fields that a change sets or removes from all managers.
    fn release(&mut self, before: &Value, after: &Value) {
        let changed: FieldSet = self.differing(before, after).cloned().collect();
        self.0.iter_mut().for_each(|entry| entry.fields.retain(|path| !changed.contains(path)));
    }

    /// Returns the owned fields in which two objects differ. Each is compared once, however many own it.
    fn differing<'a>(&'a self, before: &'a Value, after: &'a Value) -> impl Iterator<Item = &'a FieldPath> {
        let owned: BTreeSet<_> = self.0.iter().flat_map(|entry| &entry.fields).collect();
        owned.into_iter().filter(|path| differs(before, after, path))
    }

    /// Records a change that is not an apply: its manager gets the fields that it sets.
    pub fn update(&mut self, manager: &Manager<'_>, before: &Value, after: &Value) {
        self.release(before, after);
        let changed: Vec<_> = leaves(after).into_iter().filter(|path| differs(before, after, path)).collect();
        if !changed.is_empty() {
            let entry = self.entry(manager, Operation::Update);
            entry.fields.extend(changed);
            entry.time = Some(SystemTime::now());
        }
    }

    /// Removes the fields that a manager applied before, unless it still does or others own them too.
    pub fn remove_dropped(&self, manager: &Manager<'_>, applied: &Value, object: &mut Value) {
        let Some(own) = self.position(manager, Operation::Apply) else { return };
        let others = self.0.iter().enumerate().filter(|(index, _)| *index != own);
        let shared: BTreeSet<_> = others.flat_map(|(_, entry)| &entry.fields).collect();
        for path in self.0[own].fields.iter().filter(|path| at(applied, path).is_none() && !shared.contains(path)) {
            remove(object, path);
        }
    }

    /// Records an apply.
    ///
    /// # Errors
    /// It changes fields of other managers, without `force`.
    pub fn apply(
        &mut self,
        manager: &Manager<'_>,
        applied: &Value,
        before: &Value,
        after: &Value,
        force: bool,
    ) -> Result<(), ApiError> {
        if self.0.is_empty() && !before.is_null() {
            self.update(&Manager { name: "before-first-apply", ..*manager }, &Value::Null, before);
        }
        let own = self.position(manager, Operation::Apply);
        // kubectl takes over what it has applied on the client side.
        let last_applied =
            before["metadata"]["annotations"][LAST_APPLIED].as_str().filter(|_| manager.name == "kubectl");
        let last_applied: Value = last_applied.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let others = self.0.iter().enumerate().filter(|(index, _)| Some(*index) != own && !force);
        let contested: BTreeSet<_> = self
            .differing(before, after)
            .filter(|path| {
                at(applied, path).is_some() && (last_applied.is_null() || differs(before, &last_applied, path))
            })
            .collect();
        let conflicts: Vec<_> = others
            .flat_map(|(_, entry)| entry.fields.iter().map(move |path| (entry, path)))
            .filter(|(_, path)| contested.contains(path))
            .collect();
        if !conflicts.is_empty() {
            return Err(conflict(&conflicts));
        }
        let fields: FieldSet = leaves(applied).into_iter().filter(|path| at(after, path).is_some()).collect();
        let is_same = own.is_some_and(|own| self.0[own].fields == fields)
            && !fields.iter().any(|path| differs(before, after, path));
        self.release(before, after);
        let entry = self.entry(manager, Operation::Apply);
        entry.fields = fields;
        entry.time = entry.time.filter(|_| is_same).or_else(|| Some(SystemTime::now()));
        Ok(())
    }
}

fn conflict(conflicts: &[(&Entry, &FieldPath)]) -> ApiError {
    let named = conflicts.iter().take(NAMED_CONFLICTS).map(|(entry, path)| match entry.operation {
        Operation::Apply => format!("conflict with {:?}: .{}", entry.manager, path.join(".")),
        Operation::Update => {
            format!("conflict with {:?} using {}: .{}", entry.manager, entry.api_version, path.join("."))
        }
    });
    let plural = if conflicts.len() == 1 { "" } else { "s" };
    ApiError::Conflict(format!(
        "Apply failed with {} conflict{plural}: {}",
        conflicts.len(),
        Vec::from_iter(named).join("; ")
    ))
}

fn at<'a>(object: &'a Value, path: &[impl AsRef<str>]) -> Option<&'a Value> {
    path.iter().try_fold(object, |value, field| value.get(field.as_ref()))
}

/// Compares a field of two objects. The keys of a map are fields of their own.
fn differs(before: &Value, after: &Value, path: &[String]) -> bool {
    match (at(before, path), at(after, path)) {
        (Some(Value::Object(_)), Some(Value::Object(_))) => false,
        (before, after) => before != after,
    }
}

/// Removes a field unless it has others, and the maps that it leaves empty.
fn remove(value: &mut Value, path: &[String]) {
    let (Some(fields), [first, rest @ ..]) = (value.as_object_mut(), path) else { return };
    let Some(field) = fields.get_mut(first) else { return };
    remove(field, rest);
    if field.as_object().map_or(rest.is_empty(), Map::is_empty) {
        fields.remove(first);
    }
}

fn leaves(object: &Value) -> Vec<FieldPath> {
    fn add<'a>(value: &'a Value, path: &mut Vec<&'a str>, all: &mut Vec<FieldPath>) {
        let Some(fields) = value.as_object().filter(|fields| !fields.is_empty()) else {
            all.push(path.iter().copied().map(str::to_owned).collect());
            return;
        };
        for (name, field) in fields {
            path.push(name);
            add(field, path, all);
            path.pop();
        }
    }
    let (mut all, mut path) = (Vec::with_capacity(16), Vec::with_capacity(8));
    for root in MANAGED {
        if let Some(value) = at(object, root).filter(|value| !value.as_object().is_some_and(Map::is_empty)) {
            root.clone_into(&mut path);
            add(value, &mut path, &mut all);
        }
    }
    all
}

/// The format `FieldsV1`: a tree whose keys are `f:NAME`.
mod fields_v1 {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use serde_json::Value;

    use super::{FieldPath, FieldSet};

    /// Sorted paths that begin with the same `depth` names.
    struct Subtree<'a> {
        paths: &'a [&'a FieldPath],
        depth: usize,
    }

    impl Serialize for Subtree<'_> {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let depth = self.depth;
            let children = self.paths.chunk_by(|one, other| one.get(depth) == other.get(depth));
            serializer.collect_map(
                children.filter_map(|paths| {
                    Some((["f:", paths[0].get(depth)?].concat(), Subtree { paths, depth: depth + 1 }))
                }),
            )
        }
    }

    pub fn serialize<S: Serializer>(fields: &FieldSet, serializer: S) -> Result<S::Ok, S::Error> {
        Subtree { paths: &Vec::from_iter(fields), depth: 0 }.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<FieldSet, D::Error> {
        let mut all = FieldSet::new();
        add(&Value::deserialize(deserializer)?, vec![], &mut all);
        Ok(all)
    }

    fn add(node: &Value, path: FieldPath, all: &mut FieldSet) {
        let children = node.as_object().into_iter().flatten();
        let mut children = children.filter_map(|(key, child)| Some((key.strip_prefix("f:")?, child))).peekable();
        if children.peek().is_none() && !path.is_empty() {
            all.insert(path);
            return;
        }
        children.for_each(|(name, child)| add(child, [&path[..], &[name.to_owned()]].concat(), all));
    }
}

/// Times in whole seconds.
mod time {
    use std::time::SystemTime;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(time: &Option<SystemTime>, serializer: S) -> Result<S::Ok, S::Error> {
        time.map(|time| humantime::format_rfc3339_seconds(time).to_string()).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<SystemTime>, D::Error> {
        Ok(Option::<String>::deserialize(deserializer)?.and_then(|text| humantime::parse_rfc3339(&text).ok()))
    }
}
