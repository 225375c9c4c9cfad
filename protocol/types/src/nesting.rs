//! The depth of JSON values. Parsers stop at 128 levels, and lists, tables and events add a few to each object.

use serde_json::Value;

/// The most levels of a request.
pub const MAX_DEPTH: usize = 64;
/// The most levels of a stored part that are shown. Releases before 0.3.0 accepted more.
const MAX_SHOWN: usize = 100;

/// Returns the number of nested lists and mappings.
pub fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Returns true if clients can parse a response that includes this stored JSON.
pub fn can_be_shown(text: &str) -> bool {
    text.bytes().filter(|byte| matches!(byte, b'{' | b'[')).count() <= MAX_SHOWN
        || serde_json::from_str(text).is_ok_and(|value| depth(&value) <= MAX_SHOWN)
}

/// Replaces the parts of a stored value that would keep clients from parsing a response.
pub fn shown(mut value: Value) -> Value {
    fn prune(value: &mut Value, levels: usize) {
        match value {
            Value::Array(_) | Value::Object(_) if levels == 0 => *value = "(nested too deeply to be shown)".into(),
            Value::Array(items) => items.iter_mut().for_each(|item| prune(item, levels - 1)),
            Value::Object(fields) => fields.values_mut().for_each(|field| prune(field, levels - 1)),
            _ => {}
        }
    }
    prune(&mut value, MAX_SHOWN);
    value
}
