//! Kubernetes' strategic merge: a merge patch in which some lists are merged by a key.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

/// How the lists of one type of object are merged.
#[derive(Debug, Clone, Copy)]
pub struct MergeRules {
    /// Returns the field that identifies the items of a list, given the list's name and its items in the patch. A list
    /// without such a field is replaced.
    pub merge_key: fn(&str, &Value) -> Option<&'static str>,
    /// Returns true if an item of the patch replaces the item with its key, instead of being merged into that.
    pub replaces_item: fn(&Value) -> bool,
    /// True if a change is for the last of the items that share its key, instead of the first.
    pub changes_last_item: bool,
    /// The most bytes of keys that may be read, which bounds the work.
    pub max_indexed_bytes: usize,
}

/// A patch that has the lists of one item indexed again and again.
#[derive(Debug, thiserror::Error)]
#[error("it names the same item of a list too often: name each once")]
pub struct Repetitive;

/// A merge in progress.
#[derive(Debug)]
pub struct StrategicMerge {
    rules: MergeRules,
    indexed_bytes: usize,
}

impl StrategicMerge {
    /// Begins a merge.
    pub fn new(rules: MergeRules) -> Self {
        Self { rules, indexed_bytes: 0 }
    }

    /// Merges a patch into a value. A field that the patch sets to `null` stays, until [`remove_nulls`].
    ///
    /// # Errors
    /// The patch exceeds [`MergeRules::max_indexed_bytes`].
    pub fn merge(&mut self, value: &mut Value, patch: &Value) -> Result<(), Repetitive> {
        let Value::Object(changes) = patch else {
            value.clone_from(patch);
            return Ok(());
        };
        if patch["$patch"] == "delete" {
            *value = Map::new().into();
            return Ok(());
        }
        if !value.is_object() || patch["$patch"] == "replace" {
            *value = Map::new().into();
        }
        // This clears the alternatives, such as the former source of a volume.
        if let (Some(retained), Some(fields)) = (patch["$retainKeys"].as_array(), value.as_object_mut()) {
            let retained: HashSet<&str> = retained.iter().filter_map(Value::as_str).collect();
            fields.retain(|name, _| retained.contains(name.as_str()));
        }
        for (name, change) in changes.iter().filter(|(name, _)| !name.starts_with('$')) {
            match ((self.rules.merge_key)(name, change), &mut value[name], change) {
                (None, Value::Array(names), Value::Array(added)) if name == "finalizers" => {
                    let known: HashSet<Value> = names.iter().cloned().collect();
                    names.extend(added.iter().filter(|name| !known.contains(name)).cloned());
                }
                (Some(key), Value::Array(items), Value::Array(changes)) if !changes.iter().any(replaces_list) => {
                    self.merge_list(items, changes, key)?;
                }
                (Some(_), list, Value::Array(changes)) => *list = self.new_list(changes)?,
                (_, field, _) => self.merge(field, change)?,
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
                && let (Some(key), Some(Value::Array(items))) =
                    ((self.rules.merge_key)(name, order), value.get_mut(name))
            {
                self.indexed_bytes += items.iter().map(|item| item[key].to_string().len()).sum::<usize>();
                sort_list(items, order.as_array().map_or(&[], Vec::as_slice), key);
            }
        }
        if self.indexed_bytes > self.rules.max_indexed_bytes { Err(Repetitive) } else { Ok(()) }
    }

    /// Returns the items of a patch without their directives. Those that share a key all stay.
    fn new_list(&mut self, changes: &[Value]) -> Result<Value, Repetitive> {
        let mut items = vec![];
        for change in changes.iter().filter(|change| change["$patch"] != "delete" && !replaces_list(change)) {
            let mut item = Value::Null;
            self.merge(&mut item, change)?;
            items.push(item);
        }
        Ok(items.into())
    }

    fn merge_list(&mut self, items: &mut Vec<Value>, changes: &[Value], key: &str) -> Result<(), Repetitive> {
        // Items may share a key, as ports of two protocols do.
        let mut positions = HashMap::<String, Vec<usize>>::new();
        for (position, item) in items.iter().enumerate().rev() {
            let name = item[key].to_string();
            self.indexed_bytes += name.len();
            positions.entry(name).or_default().push(position);
        }
        if self.indexed_bytes > self.rules.max_indexed_bytes {
            return Err(Repetitive);
        }
        if self.rules.changes_last_item {
            positions.values_mut().for_each(|same| same.reverse());
        }
        let mut slots: Vec<_> = items.drain(..).map(Some).collect();
        for change in changes {
            let same = positions.entry(change[key].to_string()).or_default();
            if change["$patch"] == "delete" {
                same.pop().into_iter().for_each(|position| slots[position] = None);
            } else if let Some(item) = same.last().and_then(|position| slots[*position].as_mut()) {
                if (self.rules.replaces_item)(change) {
                    *item = Value::Null;
                }
                self.merge(item, change)?;
            } else {
                let mut item = Value::Null;
                self.merge(&mut item, change)?;
                same.push(slots.len());
                slots.push(Some(item));
            }
        }
        items.extend(slots.into_iter().flatten());
        Ok(())
    }
}

/// Returns true for the item that marks a list as a replacement.
fn replaces_list(item: &Value) -> bool {
    item["$patch"] == "replace" && item.as_object().is_some_and(|fields| fields.len() == 1)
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

    fn merged(mut value: Value, patch: &Value, changes_last_item: bool) -> Value {
        let rules = MergeRules {
            merge_key: |_, _| Some("name"),
            replaces_item: |_| false,
            changes_last_item,
            max_indexed_bytes: 100,
        };
        assert!(StrategicMerge::new(rules).merge(&mut value, patch).is_ok());
        value
    }

    #[test]
    fn items_may_share_a_key() {
        let env = |values: &[u32]| json!({"env": Vec::from_iter(values.iter().map(|value| json!({"name": "A", "value": value})))});
        assert_eq!(merged(env(&[1, 2]), &env(&[3]), false), env(&[3, 2]));
        assert_eq!(merged(env(&[1, 2]), &env(&[3]), true), env(&[1, 3]));
        assert_eq!(merged(json!({}), &env(&[1, 2]), false), env(&[1, 2]));
    }

    #[test]
    fn directives_replace_a_list_and_empty_a_map() {
        let value = json!({"env": [{"name": "A"}], "labels": {"a": "b"}});
        let patch = json!({"env": [{"$patch": "replace"}, {"name": "B"}], "labels": {"$patch": "delete"}});
        assert_eq!(merged(value, &patch, false), json!({"env": [{"name": "B"}], "labels": {}}));
    }
}
