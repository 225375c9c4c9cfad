//! The part of Kustomize that the operators' manifests use: lists of resources, and JSON patches for
//! the objects of a kind. The patches matter, since they limit webhooks to their operator's pods.

use std::fs;
use std::io;
use std::path::Path;

use serde_json::Value;

use super::{BuildError, unusable};

/// Returns the objects of a file or folder. Without a `kustomization.yaml`, all files of a folder
/// count.
pub(super) fn objects(place: &Path) -> Result<Vec<Value>, BuildError> {
    if !place.is_dir() {
        return documents(place);
    }
    let index = place.join("kustomization.yaml");
    if index.exists() {
        return kustomized(place, &documents(&index)?.pop().unwrap_or_default());
    }
    let files = fs::read_dir(place).and_then(|all| all.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>());
    let mut files = files.map_err(unusable(place))?;
    files.sort();
    let mut all = vec![];
    for file in files {
        all.extend(objects(&file)?);
    }
    Ok(all)
}

fn kustomized(folder: &Path, index: &Value) -> Result<Vec<Value>, BuildError> {
    let mut all = vec![];
    for resource in items(&index["resources"]).filter_map(Value::as_str) {
        all.extend(objects(&folder.join(resource))?);
    }
    for patch in items(&index["patches"]) {
        let file = folder.join(patch["path"].as_str().unwrap_or_default());
        let operations = documents(&file)?.pop().unwrap_or_default();
        for object in all.iter_mut().filter(|object| object["kind"] == patch["target"]["kind"]) {
            for operation in items(&operations) {
                let unsupported = || unusable(&file)(io::Error::other(format!("{operation} cannot be applied")));
                apply(object, operation).ok_or_else(unsupported)?;
            }
        }
    }
    Ok(all)
}

/// Replaces a value, or adds a field to an object.
fn apply(object: &mut Value, operation: &Value) -> Option<()> {
    let path = operation["path"].as_str()?;
    let value = operation["value"].clone();
    match operation["op"].as_str()? {
        "replace" => *object.pointer_mut(path)? = value,
        "add" => {
            let (parent, field) = path.rsplit_once('/')?;
            object.pointer_mut(parent)?.as_object_mut()?.insert(field.to_owned(), value);
        }
        _ => return None,
    }
    Some(())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn documents(file: &Path) -> Result<Vec<Value>, BuildError> {
    let text = fs::read_to_string(file).map_err(unusable(file))?;
    serde_saphyr::from_multiple(&text).map_err(|error| unusable(file)(io::Error::other(error.to_string())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn patched(patch: &str) -> Result<Vec<Value>, BuildError> {
        let dir = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).expect("written");
        write("kustomization.yaml", "resources: [two.yaml]\npatches: [{path: patch.yaml, target: {kind: B}}]");
        write("two.yaml", "---\nkind: A\n---\nkind: B\nlist: [1, {}]");
        write("unlisted.yaml", "kind: C");
        write("patch.yaml", patch);
        objects(dir.path())
    }

    #[test]
    fn patches_change_only_their_kind() {
        let found = patched("[{op: replace, path: /list/0, value: 2}, {op: add, path: /list/1/a, value: 3}]");
        assert_eq!(found.expect("read"), [json!({"kind": "A"}), json!({"kind": "B", "list": [2, {"a": 3}]})]);
    }

    #[test]
    fn unsupported_patch_is_an_error() {
        let error = patched("[{op: remove, path: /list}]").expect_err("refused");
        assert!(error.to_string().contains("patch.yaml"), "{error}");
    }
}
