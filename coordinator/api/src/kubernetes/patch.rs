//! JSON patches, merge patches and strategic merge patches.

use std::collections::{HashMap, HashSet};

use json_patch::PatchOperation;
use protocol::nesting::{MAX_DEPTH, depth};
use serde_json::{Map, Value};

use super::call::Call;
use super::document::{parse_json, parse_yaml};
use crate::body::{MAX_BODY, RequestBody};
use crate::errors::ApiError;

/// The most operations of a JSON patch. Each may move all items of a list.
const MAX_OPERATIONS: usize = 1_000;

/// A change of an object.
pub enum Patch {
    Json(json_patch::Patch),
    Merge(Value),
    /// A merge patch that merges some lists by a key. kubectl sends it for Jobs and CronJobs.
    Strategic(Value),
    /// The fields that a manager wants the object to have.
    Apply(Value),
}

impl Patch {
    /// Parses the body of a request. As in Kubernetes, only built-in kinds have strategic merge patches.
    pub fn of(call: &Call, body: &RequestBody) -> Result<Self, ApiError> {
        let body = body.bytes()?;
        match call.content_type() {
            "application/json-patch+json" => parse_json(body).map(Self::Json),
            "application/merge-patch+json" => parse_json(body).map(Self::Merge),
            "application/strategic-merge-patch+json" if call.kind.is_built_in() => parse_json(body).map(Self::Strategic),
            "application/apply-patch+yaml" => parse_yaml(body).map(Self::Apply),
            _ => Err(ApiError::UnsupportedMediaType(
                "the body of the request was in an unknown format - accepted media types include: application/json-patch+json, \
                 application/merge-patch+json, application/apply-patch+yaml"
                    .into(),
            )),
        }
    }

    /// Changes an object. Fields that a manager has stopped applying are not removed here.
    pub fn apply(&self, object: &mut Value) -> Result<(), String> {
        match self {
            Self::Json(operations) => return apply_operations(object, operations),
            Self::Merge(patch) | Self::Apply(patch) => json_patch::merge(object, patch),
            Self::Strategic(patch) => merge_strategically(object, patch, &mut 0).map_err(|error| error.to_string())?,
        }
        Ok(())
    }
}

fn apply_operations(object: &mut Value, operations: &[PatchOperation]) -> Result<(), String> {
    if operations.len() > MAX_OPERATIONS {
        return Err(format!("a patch may have {MAX_OPERATIONS} operations: send several"));
    }
    let mut copied = 0;
    for (index, operation) in operations.iter().enumerate() {
        let value = match operation {
            PatchOperation::Add(add) => Some(&add.value),
            PatchOperation::Replace(replace) => Some(&replace.value),
            PatchOperation::Copy(copy) => object.pointer(copy.from.as_str()),
            PatchOperation::Move(moved) => object.pointer(moved.from.as_str()),
            PatchOperation::Remove(_) | PatchOperation::Test(_) => None,
        };
        // Each copy could double the object.
        copied += value.map_or(0, |value| value.to_string().len());
        if copied > MAX_BODY || operation.path().count() + value.map_or(0, depth) > MAX_DEPTH {
            return Err(format!("operation {index}: the object would become too large or too deep"));
        }
        json_patch::patch_unsafe(object, std::slice::from_ref(operation))
            .map_err(|error| format!("operation {index} at {}: {}", error.path, error.kind))?;
    }
    Ok(())
}

/// Returns the field that identifies the items of a list in a built-in kind, if they are merged. `sent` are those of
/// the patch.
fn merge_key(list: &str, sent: &Value) -> Option<&'static str> {
    match list {
        "ports" if sent[0].get("port").is_some() => Some("port"),
        "containers" | "initContainers" | "env" | "volumes" | "imagePullSecrets" | "resourceClaims" => Some("name"),
        "ephemeralContainers" | "schedulingGates" => Some("name"),
        "hostAliases" => Some("ip"),
        "topologySpreadConstraints" => Some("topologyKey"),
        "volumeDevices" => Some("devicePath"),
        "volumeMounts" => Some("mountPath"),
        "ports" => Some("containerPort"),
        "ownerReferences" => Some("uid"),
        _ => None,
    }
}

/// A patch that has the lists of one item indexed again and again.
#[derive(Debug, thiserror::Error)]
#[error("it names the same item of a list too often: name each once")]
struct Repetitive;

/// Merges a patch into a value. `indexed` counts the bytes of the merge keys that were read.
fn merge_strategically(value: &mut Value, patch: &Value, indexed: &mut usize) -> Result<(), Repetitive> {
    let Value::Object(changes) = patch else {
        value.clone_from(patch);
        return Ok(());
    };
    if !value.is_object() || patch["$patch"] == "replace" {
        *value = Map::new().into();
    }
    // This clears the alternatives, such as the former source of a volume.
    if let (Some(retained), Some(fields)) = (patch["$retainKeys"].as_array(), value.as_object_mut()) {
        let retained: HashSet<&str> = retained.iter().filter_map(Value::as_str).collect();
        fields.retain(|name, _| retained.contains(name.as_str()));
    }
    for (name, change) in changes.iter().filter(|(name, _)| !name.starts_with('$')) {
        match (merge_key(name, change), &mut value[name], change) {
            (None, Value::Array(names), Value::Array(added)) if name == "finalizers" => {
                let known: HashSet<Value> = names.iter().cloned().collect();
                names.extend(added.iter().filter(|name| !known.contains(name)).cloned());
            }
            (Some(key), list, Value::Array(changes)) => {
                let mut items = if let Value::Array(items) = list.take() { items } else { vec![] };
                merge_list(&mut items, changes, key, indexed)?;
                *list = items.into();
            }
            (_, field, _) => merge_strategically(field, change, indexed)?,
        }
    }
    if let (Some(Value::Array(removed)), Some(Value::Array(names))) =
        (changes.get("$deleteFromPrimitiveList/finalizers"), value.get_mut("finalizers"))
    {
        let removed: HashSet<&Value> = removed.iter().collect();
        names.retain(|name| !removed.contains(name));
    }
    for (directive, order) in changes {
        if let Some(name) = directive.strip_prefix("$setElementOrder/")
            && let (Some(key), Some(Value::Array(items))) = (merge_key(name, order), value.get_mut(name))
        {
            *indexed += items.iter().map(|item| item[key].to_string().len()).sum::<usize>();
            sort_list(items, order.as_array().map_or(&[], Vec::as_slice), key);
        }
    }
    if *indexed > MAX_BODY { Err(Repetitive) } else { Ok(()) }
}

/// Gives the items that `order` names its order. Others keep their positions. Init containers and variables depend on it.
fn sort_list(items: &mut [Value], order: &[Value], key: &str) {
    let ranks: HashMap<String, usize> =
        order.iter().enumerate().map(|(rank, item)| (item[key].to_string(), rank)).collect();
    let rank = |item: &Value| ranks.get(&item[key].to_string()).copied();
    let mut slots: Vec<&mut Value> = items.iter_mut().filter(|item| rank(item).is_some()).collect();
    let mut named: Vec<Value> = slots.iter_mut().map(|slot| slot.take()).collect();
    named.sort_by_cached_key(rank);
    slots.into_iter().zip(named).for_each(|(slot, item)| *slot = item);
}

fn merge_list(items: &mut Vec<Value>, changes: &[Value], key: &str, indexed: &mut usize) -> Result<(), Repetitive> {
    // Items may share a key, as ports of two protocols do. A change is for the first of them.
    let mut positions = HashMap::<String, Vec<usize>>::new();
    for (position, item) in items.iter().enumerate().rev() {
        let name = item[key].to_string();
        *indexed += name.len();
        positions.entry(name).or_default().push(position);
    }
    if *indexed > MAX_BODY {
        return Err(Repetitive);
    }
    let mut slots: Vec<_> = items.drain(..).map(Some).collect();
    for change in changes {
        let same = positions.entry(change[key].to_string()).or_default();
        if change["$patch"] == "delete" {
            same.pop().into_iter().for_each(|position| slots[position] = None);
        } else if let Some(item) = same.last().and_then(|position| slots[*position].as_mut()) {
            merge_strategically(item, change, indexed)?;
        } else {
            let mut item = Value::Null;
            merge_strategically(&mut item, change, indexed)?;
            same.push(slots.len());
            slots.push(Some(item));
        }
    }
    items.extend(slots.into_iter().flatten());
    Ok(())
}

/// Removes all fields that are `null`, which Kubernetes treats as missing.
pub fn remove_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Object(fields) => fields.retain(|_, field| {
            remove_nulls(field);
            !field.is_null()
        }),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_strategic_patch_merges_containers_by_name() {
        let mut object =
            json!({"containers": [{"name": "a", "image": "1"}, {"name": "b"}, {"name": "c"}], "args": [1, 2]});
        let containers = json!([{"name": "a", "args": []}, {"name": "b", "$patch": "delete"}]);
        let patch = json!({"$setElementOrder/containers": [], "containers": containers, "args": [3]});
        Patch::Strategic(patch).apply(&mut object).unwrap();
        assert_eq!(
            object,
            json!({"containers": [{"name": "a", "image": "1", "args": []}, {"name": "c"}], "args": [3]})
        );
    }

    #[test]
    fn strategic_patch_orders_items_and_clears_alternatives() {
        let mut object = json!({"env": [{"name": "B"}, {"name": "X"}], "volumes": [{"name": "v", "emptyDir": {}}]});
        let patch = json!({
            "$setElementOrder/env": [{"name": "A"}, {"name": "B"}],
            "env": [{"name": "A"}],
            "volumes": [{"$retainKeys": ["name", "nfs"], "name": "v", "nfs": {}}],
        });
        Patch::Strategic(patch).apply(&mut object).unwrap();
        let env = json!([{"name": "A"}, {"name": "X"}, {"name": "B"}]);
        assert_eq!(object, json!({"env": env, "volumes": [{"name": "v", "nfs": {}}]}));
    }

    #[test]
    fn json_patch_rejects_oversized_result() {
        let copies: Value = (0..60).map(|n| json!({"op": "copy", "from": "/a", "path": format!("/a/{n}")})).collect();
        let patch = Patch::Json(serde_json::from_value(copies).unwrap());
        assert!(patch.apply(&mut json!({"a": {}})).unwrap_err().contains("too large"));
    }
}
