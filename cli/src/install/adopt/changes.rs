//! A three-way comparison of an object as it is, as it was shipped, and as it would become.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{is_restart_marker, join_flags};
use crate::install::{Json, values};

/// Describes the differences between `live` and `stock` that `new` does not keep.
pub fn undone(live: &Value, stock: Option<&Value>, new: &Value) -> Vec<String> {
    let live = fields(live);
    let stock = stock.map(fields).unwrap_or_default();
    let new = fields(new);
    let added: Vec<_> = live.difference(&new).filter(|field| !stock.contains(field)).collect();
    let is_removed =
        |field: &&(String, String)| !live.contains(field) && added.iter().all(|(path, _)| *path != field.0);
    let removed = stock.intersection(&new).filter(is_removed).map(|field| describe("lacks", field));
    added.iter().map(|field| describe("has", field)).chain(removed).collect()
}

fn describe(verb: &str, (path, value): &(String, String)) -> String {
    let path = path.trim_start_matches('.');
    // Variables may hold passwords.
    if path.contains(".env[") { format!("{verb} {path}") } else { format!("{verb} {path}: {value}") }
}

/// Returns the paths and values of an object's settings, without those that an upgrade is meant to change.
fn fields(object: &Value) -> BTreeSet<(String, String)> {
    let mut object = object.clone();
    for path in ["metadata", "status", "spec.replicas"] {
        values::take(&mut object, path);
    }
    if let Some(Value::Object(data)) = object.get_mut("data") {
        data.retain(|key, _| !matches!(&**key, "fleet.toml" | "ca.pem") && !key.starts_with("coordinator-"));
    }
    if let Some(Value::Object(annotations)) = object.pointer_mut("/spec/template/metadata/annotations") {
        annotations.retain(|key, _| !is_restart_marker(key));
    }
    if let Some(container) = object.pointer_mut("/spec/template/spec/containers/0") {
        let own_guard = format!("--guard-image={}", container.text("image"));
        let is_setting = |arg: &String| *arg != own_guard && !arg.starts_with("--guard-image=localhost/tidewater:");
        container["args"] = join_flags(&container.texts("args")).into_iter().filter(is_setting).collect();
        values::take(container, "image");
    }
    let mut fields = BTreeSet::new();
    flatten(&object, "", &mut fields);
    fields
}

fn flatten(value: &Value, path: &str, fields: &mut BTreeSet<(String, String)>) {
    match value {
        Value::Null => {}
        Value::Object(map) => map.iter().for_each(|(key, value)| flatten(value, &format!("{path}.{key}"), fields)),
        Value::Array(items) => {
            for item in items {
                match item["name"].as_str().or(item.at("metadata.name").as_str()) {
                    Some(name) => flatten(item, &format!("{path}[{name}]"), fields),
                    None => fields.extend([(path.to_owned(), item.to_string())]),
                }
            }
        }
        scalar => fields.extend([(path.to_owned(), scalar.to_string())]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_user_changes_are_reported() {
        let stock = json!({"rules": ["old", "secrets"], "size": 1});
        let new = json!({"rules": ["new", "secrets"], "size": 1, "kept": true});
        assert!(undone(&stock, Some(&stock), &new).is_empty());
        let live = json!({"rules": ["old"], "size": 2, "kept": true});
        assert_eq!(undone(&live, Some(&stock), &new), ["has size: 2", "lacks rules: \"secrets\""]);
    }

    #[test]
    fn variables_are_not_printed() {
        let live = json!({"sidecar": {"env": [{"name": "PASSWORD", "value": "hidden"}]}});
        let report = undone(&live, None, &json!({})).join("\n");
        assert!(report.contains("PASSWORD") && !report.contains("hidden"), "{report}");
    }
}
