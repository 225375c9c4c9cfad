//! Checks and stores ConfigMaps and Services.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use engine::State;
use engine::commands::{Command, Expect};
use engine::state::WrittenObject;
use manifest::Digests;
use protocol::api::ClientMetadata;
use protocol::ids::Uid;
use protocol::workload::{Companion, CompanionKind, SpecError};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};

use super::super::call::Call;
use super::super::configuration::commit;
use super::super::document::{self, SentMetadata};
use super::super::object::{name_of, version_of};
use super::super::spark_submit;
use super::{get, shown};
use crate::errors::ApiError;
use crate::sign_in::Session;

/// The most bytes of an object's content, as in Kubernetes.
const MAX_CONTENT: usize = 1 << 20;
/// The longest key of a ConfigMap.
const MAX_KEY: usize = 253;
const MAPS: [&str; 2] = ["data", "binaryData"];

/// Checks the fields of an object, and returns its metadata with warnings.
pub fn decode(call: &Call, object: &mut Value) -> Result<(SentMetadata, Vec<String>), ApiError> {
    let mut head = json!({"apiVersion": "v1", "kind": call.kind.name, "metadata": object["metadata"], "spec": {}});
    let decoded = document::decode::<IgnoredAny>(call, &mut head)?;
    object["metadata"] = head["metadata"].take();
    // Go's decoder ignores line breaks, which `base64` writes.
    for value in object.get_mut("binaryData").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut) {
        if let Value::String(text) = value {
            text.retain(|letter| !matches!(letter, '\r' | '\n'));
        }
    }
    let mut faults = manifest::companion_problems(object);
    if faults.is_empty() {
        faults.extend(if call.kind.name == "Service" { service_problem(object) } else { data_problem(object) });
    }
    if faults.is_empty() { Ok(decoded) } else { Err(call.kind.invalid(name_of(object), faults)) }
}

/// Keeps the keys of a whole ConfigMap whose values are null, as Kubernetes does. Templates write them for empty texts.
pub fn keep_empty_values(call: &Call, object: &mut Value) {
    let data = object.get_mut("data").filter(|_| call.kind.name == "ConfigMap").and_then(Value::as_object_mut);
    data.into_iter().flat_map(Map::values_mut).filter(|value| value.is_null()).for_each(|value| *value = json!(""));
}

fn fault(field: impl ToString, problem: impl ToString) -> Option<SpecError> {
    Some(SpecError { field: field.to_string(), problem: problem.to_string() })
}

/// Finds what a cluster would refuse only once a job has waited in the queue.
fn data_problem(object: &Value) -> Option<SpecError> {
    let mut entries =
        MAPS.iter().flat_map(|map| object[map].as_object().into_iter().flatten().map(move |entry| (*map, entry)));
    entries.find_map(|(map, (key, value))| {
        let has_valid_letters = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        if !has_valid_letters || key.len() > MAX_KEY || ["", "."].contains(&key.as_str()) || key.starts_with("..") {
            fault(map, format!("the key {key:?} is invalid: write a file name of at most {MAX_KEY} letters, digits, '-', '_' and '.'"))
        } else if map == "binaryData" && object["data"].get(key).is_some() {
            fault(map, format!("data has the key {key:?} too: keep one"))
        } else if map == "binaryData" && value.as_str().is_none_or(|text| BASE64_STANDARD.decode(text).is_err()) {
            fault(format!("{map}[{key:?}]"), "it is not in base64: encode it, or move text to data")
        } else {
            None
        }
    })
}

fn service_problem(service: &Value) -> Option<SpecError> {
    let spec = &service["spec"];
    let name = name_of(service);
    let ports = spec["ports"].as_array().map_or(&[][..], Vec::as_slice);
    let is_invalid = |port: &Value| port["port"].as_u64().is_none_or(|number| !(1..=65_535).contains(&number));
    if name.len() > 63 || name.contains('.') || !name.starts_with(|first: char| first.is_ascii_lowercase()) {
        fault("metadata.name", "write at most 63 of a-z, 0-9 and '-', beginning with a letter")
    } else if !["ClusterIP", "NodePort", "LoadBalancer"].contains(&spec["type"].as_str().unwrap_or("ClusterIP")) {
        fault("spec.type", "write ClusterIP, NodePort or LoadBalancer, or create it in each cluster")
    } else if spec["selector"].as_object().is_none_or(|labels| labels.is_empty()) {
        fault("spec.selector", "it is missing, so no job would get the Service: select its pods")
    } else if ports.is_empty() && spec["clusterIP"] != "None" {
        fault("spec.ports", "Required value: list them, or write clusterIP: None")
    } else if let Some(index) = ports.iter().position(|port| ports.len() > 1 && port["name"].is_null()) {
        fault(format!("spec.ports[{index}].name"), "Required value: each of several ports needs a name")
    } else {
        fault(format!("spec.ports[{}].port", ports.iter().position(is_invalid)?), "write a number from 1 to 65535")
    }
}

/// Creates an object, or replaces `before`.
pub async fn put(
    call: &Call,
    before: &Value,
    new: &Value,
    metadata: ClientMetadata,
    warnings: &mut Vec<String>,
) -> Result<Value, ApiError> {
    let name = name_of(new);
    let written = read(call, before, new, metadata).map_err(|fault| call.kind.invalid(name, vec![fault]))?;
    let kind = written.companion.kind;
    let namespace = written.namespace.clone();
    let owner = written.owner;
    call.api.note_objects([(format!("{namespace}/{name}"), None)]);
    let expect = if before.is_null() { Expect::Absent } else { Expect::Version(version_of(before)) };
    let command = Command::SetObject { object: Box::new(written), expect };
    let (version, copy) = commit(call, &command).await.map_err(|error| match error {
        ApiError::AlreadyExists(_) => call.kind.exists(name),
        ApiError::Invalid { faults, .. } => call.kind.invalid(name, faults),
        other => other,
    })?;
    let stored =
        copy.state.objects.get(kind, &namespace, name).filter(|stored| Some(stored.version) >= version).cloned();
    let shown = match stored {
        Some(stored) => {
            let object = shown(&stored);
            if before.is_null() && kind == CompanionKind::Service && owner.is_none() {
                let tenant = call.api.tenant();
                let search = move || running_without(&copy.state, &stored.written, tenant.as_deref());
                warnings.extend(call.api.compute(search).await?);
            }
            object
        }
        None => get(call, kind, name).await?.unwrap_or_else(|| new.clone()),
    };
    if let Some(owner) = owner {
        warnings.extend(Box::pin(spark_submit::complete(call, owner)).await?);
    }
    Ok(shown)
}

fn read(call: &Call, before: &Value, new: &Value, metadata: ClientMetadata) -> Result<WrittenObject, SpecError> {
    let error = |field: &str, problem: String| SpecError { field: field.into(), problem };
    let changed = MAPS.into_iter().chain(["immutable"]).find(|field| before[field] != new[field]);
    if let Some(field) = changed.filter(|_| before["immutable"] == true) {
        return Err(error(field, "Forbidden: field is immutable when `immutable` is set".into()));
    }
    let namespace = call.namespace.clone().filter(|namespace| !namespace.is_of_control_plane());
    let namespace =
        namespace.ok_or_else(|| error("metadata.namespace", "no job can run there: choose another".into()))?;
    let mut companion = [Companion::new(new).map_err(|problem| error("metadata", problem))?];
    let content = companion[0].content.as_ref().ok_or_else(|| error("digest", "send the content instead".into()))?;
    if content.len() > MAX_CONTENT {
        return Err(error("data", format!("it has more than {} MiB: split it, or use a volume", MAX_CONTENT >> 20)));
    }
    Digests::default().send_once(&namespace, &mut companion, |_| false);
    let [companion] = companion;
    let owner = match new["metadata"]["ownerReferences"].as_array().map(Vec::as_slice) {
        Some([only]) => Uid::deserialize(&only["uid"]).ok(),
        _ => None,
    };
    Ok(WrittenObject {
        namespace,
        uid: Uid::deserialize(&before["metadata"]["uid"]).unwrap_or_else(|_| manifest::new_uid()),
        selector: BTreeMap::deserialize(&new["spec"]["selector"]).unwrap_or_default(),
        is_exposed: companion.exposed_as().is_some(),
        companion,
        metadata: Arc::new(metadata),
        owner,
    })
}

/// Warns of a workload that a new Service selects, but that is placed already.
fn running_without(state: &State, service: &WrittenObject, tenant: Option<&Session>) -> Option<String> {
    let live = state.clusters.keys().flat_map(|cluster| state.live_in(cluster)).map(|(workload, _)| workload);
    let mut live = live.filter(|workload| {
        workload.key.namespace == service.namespace && tenant.is_none_or(|tenant| tenant.sees(state, workload))
    });
    let name = &live.find(|workload| workload.spec.is_selected_by(&service.selector, &workload.key.name))?.key.name;
    Some(format!(
        "{name} is placed already, and gets this Service with its next attempt: `tidewater hold` and `tidewater release` \
         begin one"
    ))
}
