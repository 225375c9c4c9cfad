//! Gives a live object a new revision of its manifest.

use protocol::kinds::set_at;
use protocol::workload::NativeManifest;
use serde_json::{Value, json};

use super::names::hash;
use super::pod::slot::PodSlot;
use crate::kube::labels::{REVISION, TEMPLATES};
use crate::runtime::objects::fields::{map, merge};

/// Returns the live object with the specification, labels and annotations of a newly laid out one. Templates that their
/// author has not changed stay as they are: other nodes or another release of the agent must not start a rollout.
pub(crate) fn revised(mut live: Value, mut new: Value) -> Value {
    let fingerprints = |object: &Value| {
        let text = object["metadata"]["annotations"][TEMPLATES].as_str().unwrap_or_default();
        serde_json::from_str::<serde_json::Map<String, Value>>(text).unwrap_or_default()
    };
    let before = fingerprints(&live);
    for (group, now) in fingerprints(&new) {
        let same = before.get(&group).filter(|before| before["hash"] == now["hash"]);
        let template = same.and_then(|before| live.pointer(before["at"].as_str()?));
        if let Some((template, pointer)) = template.zip(now["at"].as_str()) {
            set_at(&mut new, pointer, template.clone());
        }
    }
    live["spec"] = new["spec"].take();
    for part in ["labels", "annotations"] {
        merge(&mut live["metadata"][part], new["metadata"][part].take());
    }
    live
}

/// Returns the text by which an object tells which revision of its manifest it has. After a restore of the coordinators
/// a number may be used again.
pub(crate) fn revision_mark(manifest: &NativeManifest) -> String {
    format!("{}-{}", manifest.revision(), hash(&manifest.object().to_string()))
}

/// Notes an object's revision in its annotations, with a fingerprint of each template as its author wrote it.
pub(super) fn note_revision(object: &mut Value, manifest: &NativeManifest, slots: &[PodSlot]) {
    let mut fingerprints = serde_json::Map::new();
    for PodSlot { pointer, placement, .. } in slots {
        if let Some(template) = object.pointer(pointer) {
            let fingerprint = hash(&format!("{template}{:?}", placement.sku));
            fingerprints.insert(placement.group.to_string(), json!({"hash": fingerprint, "at": pointer}));
        }
    }
    let annotations = map(&mut object["metadata"]["annotations"]);
    annotations.insert(REVISION.to_owned(), json!(revision_mark(manifest)));
    annotations.insert(TEMPLATES.to_owned(), json!(Value::from(fingerprints).to_string()));
}
