//! Merges chart values as Helm does, so that they can be checked before anything is applied.

use serde_json::{Value, json};

use super::Json;

/// Merges maps key by key. Anything else in `over` replaces what `base` has.
pub fn merge(base: &mut Value, over: &Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            for (key, value) in over {
                merge(base.entry(key).or_insert(Value::Null), value);
            }
        }
        (base, over) => *base = over.clone(),
    }
}

/// Merges layers, of which later ones win.
pub fn merged(layers: &[&Value]) -> Value {
    let mut result = json!({});
    layers.iter().filter(|layer| !layer.is_null()).for_each(|layer| merge(&mut result, layer));
    result
}

/// Sets the value at a path such as `agent.region`.
pub fn set(values: &mut Value, path: &str, value: impl Into<Value>) {
    merge(values, &path.rsplit('.').fold(value.into(), |inner, key| json!({key: inner})));
}

/// Removes and returns the value at a path, so that the chart's default applies.
pub fn take(values: &mut Value, path: &str) -> Option<Value> {
    match path.split_once('.') {
        Some((key, rest)) => take(values.get_mut(key)?, rest),
        None => values.as_object_mut()?.remove(path),
    }
}

/// Drops the nulls that have erased an earlier value. Helm needs only those that erase a default.
pub fn drop_nulls(values: &mut Value, defaults: &Value) {
    if let Value::Object(map) = values {
        map.retain(|key, value| !value.is_null() || defaults.get(key).is_some());
        map.iter_mut().for_each(|(key, value)| drop_nulls(value, &defaults[key]));
    }
}

/// Returns the values below `image` that name it.
pub fn image_of(values: &Value) -> Value {
    ["repository", "tag", "digest"].into_iter().map(|key| (key, values["image"].text(key))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn maps_merge_and_lists_replace() {
        let earlier = json!({"agent": {"prices": {"H100": 2}, "extraArgs": ["a"]}});
        let given = json!({"agent": {"prices": {"L4": 1}, "extraArgs": ["b"]}});
        let expected = json!({"agent": {"prices": {"H100": 2, "L4": 1}, "extraArgs": ["b"]}});
        assert_eq!(merged(&[&earlier, &Value::Null, &given]), expected);
    }

    #[test]
    fn nulls_remain_only_over_defaults() {
        let mut values = json!({"prices": {"H100": null}, "limits": {"memory": null}});
        drop_nulls(&mut values, &json!({"prices": {}, "limits": {"memory": "1Gi"}}));
        assert_eq!(values, json!({"prices": {}, "limits": {"memory": null}}));
    }
}
