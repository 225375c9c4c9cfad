//! The requests that a simulated API server knows: all that the agent sends for batch workloads.

use std::rc::Rc;

use serde_json::{Value, json};

use super::store::{Change, Creator, Key, Store, text};

/// The kinds that the server has, by their plural names.
const KINDS: [&str; 10] =
    ["configmaps", "events", "jobs", "leases", "namespaces", "nodes", "pods", "resourcequotas", "secrets", "services"];

/// The objects that a request is about.
#[derive(Debug, Clone)]
pub(super) struct ListTarget {
    pub plural: String,
    namespace: Option<String>,
    name: Option<String>,
    labels: Vec<String>,
    fields: Vec<String>,
}

/// A parsed request.
#[derive(Debug, Clone)]
pub(super) struct Call {
    pub method: String,
    /// `None` if it is about a group of kinds.
    pub place: Option<ListTarget>,
    body: Value,
    pub is_dry_run: bool,
    pub is_watch: bool,
    /// The version from which to watch.
    pub since: u64,
    /// True if the events of its watch are to be in protobuf.
    pub wants_protobuf: bool,
}

/// The status code and body of a response.
pub(super) type Answer = (u16, Value);

fn decoded(text: &str) -> String {
    let (mut bytes, mut rest) = (vec![], text.as_bytes());
    while let Some((first, after)) = rest.split_first() {
        let code = (*first == b'%').then(|| text_of(after.get(..2)?)).flatten();
        match code {
            Some(code) => {
                bytes.push(code);
                rest = &after[2..];
            }
            None => {
                bytes.push(if *first == b'+' { b' ' } else { *first });
                rest = after;
            }
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn text_of(digits: &[u8]) -> Option<u8> {
    u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
}

impl Call {
    pub fn parse(method: &str, uri: &str, body: &[u8]) -> Self {
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let parameter = |name: &str| {
            let mut all = query.split('&').filter_map(|part| part.split_once('='));
            all.find(|(known, _)| *known == name).map(|(_, value)| decoded(value)).unwrap_or_default()
        };
        let selector = |name: &str| parameter(name).split(',').filter(|s| !s.is_empty()).map(str::to_owned).collect();
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        // The prefix is `api/VERSION` or `apis/GROUP/VERSION`.
        let rest = &parts[parts.len().min(if parts[0] == "api" { 2 } else { 3 })..];
        let (namespace, rest) = match rest {
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (Some((*namespace).to_owned()), rest),
            rest => (None, rest),
        };
        let place = rest.first().map(|plural| ListTarget {
            plural: (*plural).to_owned(),
            namespace,
            name: rest.get(1).map(|name| (*name).to_owned()),
            labels: selector("labelSelector"),
            fields: selector("fieldSelector"),
        });
        Self {
            method: method.to_owned(),
            place,
            body: serde_json::from_slice(body).unwrap_or_default(),
            is_dry_run: parameter("dryRun") == "All",
            is_watch: parameter("watch") == "true",
            since: parameter("resourceVersion").parse().unwrap_or(0),
            wants_protobuf: false,
        }
    }

    /// Returns true if it may change an object.
    pub fn is_write(&self) -> bool {
        self.method != "GET" && !self.is_dry_run
    }

    pub fn plural(&self) -> &str {
        self.place.as_ref().map_or("", |place| &place.plural)
    }

    /// Returns the name of its object. Empty if it is about several.
    pub fn name(&self) -> &str {
        match self.place.as_ref().and_then(|place| place.name.as_deref()) {
            Some(name) => name,
            None => text(&self.body, "/metadata/name"),
        }
    }
}

impl ListTarget {
    /// Returns true if the object is one of those selected.
    pub fn selects(&self, object: &Value) -> bool {
        let is = |field: &str, wanted: &Option<String>| {
            wanted.as_deref().is_none_or(|wanted| text(object, &format!("/metadata/{field}")) == wanted)
        };
        let has_label = |wanted: &String| {
            let labels = &object["metadata"]["labels"];
            match wanted.split_once('=') {
                Some((label, value)) => labels[label] == value,
                None => !labels[wanted.as_str()].is_null(),
            }
        };
        let has_field = |wanted: &String| {
            let (field, value, equal) = match wanted.split_once("!=") {
                Some((field, value)) => (field, value, false),
                None => wanted.split_once('=').map_or((wanted.as_str(), "", true), |(f, v)| (f, v, true)),
            };
            (text(object, &format!("/{}", field.replace('.', "/"))) == value) == equal
        };
        is("namespace", &self.namespace)
            && is("name", &self.name)
            && self.labels.iter().all(has_label)
            && self.fields.iter().all(has_field)
    }

    /// Returns the type and object of the event with which a watch reports a change.
    pub fn event(&self, change: &Change) -> Option<(&'static str, Rc<Value>)> {
        if change.plural != self.plural {
            return None;
        }
        let was = change.before.as_ref().is_some_and(|before| self.selects(before));
        let is = !change.is_deleted && self.selects(&change.after);
        let kind = match (was, is) {
            (false, true) => "ADDED",
            (true, true) => "MODIFIED",
            (true, false) => "DELETED",
            (false, false) => return None,
        };
        Some((kind, change.after.clone()))
    }
}

/// Returns true if the server has this kind.
pub(super) fn is_served(plural: &str) -> bool {
    KINDS.contains(&plural)
}

pub(super) fn refusal(code: u16, reason: &str) -> Answer {
    (code, json!({"kind": "Status", "status": "Failure", "code": code, "reason": reason, "message": reason}))
}

/// Applies a JSON merge patch.
fn merge(value: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return value.clone_from(patch) };
    for (name, field) in fields {
        merge(&mut value[name], field);
    }
    if let Some(merged) = value.as_object_mut() {
        merged.retain(|_, field| !field.is_null());
    }
}

/// Carries out a request. `touch` is called with each existing object that it changes.
pub(super) fn answer(
    store: &mut Store,
    call: &Call,
    creator: Creator,
    now_us: u64,
    mut touch: impl FnMut(&Key, Creator),
) -> Answer {
    let Some(place) = call.place.as_ref().filter(|place| is_served(&place.plural)) else {
        return refusal(404, "NotFound");
    };
    let key = |name: &str| (place.plural.clone(), place.namespace.clone().unwrap_or_default(), name.to_owned());
    let not_found = || refusal(404, "NotFound");
    match (call.method.as_str(), &place.name) {
        ("GET", None) => {
            let all = store.all(&place.plural);
            let items: Vec<&Value> = all.iter().map(|(_, o)| &*o.value).filter(|o| place.selects(o)).collect();
            (200, json!({"metadata": {"resourceVersion": store.version.to_string()}, "items": items}))
        }
        ("GET", Some(name)) => store.get(&key(name)).map_or_else(not_found, |found| (200, Value::clone(&found.value))),
        ("POST", _) => {
            let key = key(call.name());
            let home = ("namespaces".to_owned(), String::new(), key.1.clone());
            if !key.1.is_empty() && store.get(&home).is_none() {
                return not_found();
            }
            match store.get(&key) {
                Some(_) => refusal(409, "AlreadyExists"),
                None if call.is_dry_run => (201, call.body.clone()),
                None => {
                    let mut object = call.body.clone();
                    if place.plural == "pods" {
                        object["status"] = json!({"phase": "Pending"});
                    }
                    (201, Value::clone(&store.create(key, object, creator, now_us)))
                }
            }
        }
        ("PUT" | "PATCH", Some(name)) => {
            let key = key(name);
            let Some(found) = store.get(&key) else { return not_found() };
            let is_same = |field: &str| {
                let (wanted, current) = (&call.body["metadata"][field], &found.value["metadata"][field]);
                wanted.is_null() || wanted == current
            };
            if !is_same("resourceVersion") || !is_same("uid") {
                return refusal(409, "Conflict");
            }
            touch(&key, found.creator);
            let replaced = store.update(&key, |value| {
                if call.method == "PATCH" {
                    return merge(value, &call.body);
                }
                let metadata = std::mem::take(&mut value["metadata"]);
                *value = call.body.clone();
                for field in ["uid", "creationTimestamp", "resourceVersion", "namespace", "deletionTimestamp"] {
                    if !metadata[field].is_null() {
                        value["metadata"][field] = metadata[field].clone();
                    }
                }
            });
            replaced.map_or_else(not_found, |value| (200, Value::clone(&value)))
        }
        ("DELETE", name) => {
            let found: Vec<(Key, Creator)> = store
                .all(&place.plural)
                .into_iter()
                .filter(|(_, object)| place.selects(&object.value))
                .map(|(key, object)| (key.clone(), object.creator))
                .collect();
            if found.is_empty() && name.is_some() {
                return not_found();
            }
            let uid = &call.body["preconditions"]["uid"];
            let mut objects = found.iter().filter_map(|(key, _)| store.get(key));
            if !uid.is_null() && objects.any(|object| object.value["metadata"]["uid"] != *uid) {
                return refusal(409, "Conflict");
            }
            for (key, creator) in found {
                touch(&key, creator);
                store.delete(&key, &call.body, now_us);
            }
            (200, json!({"kind": "Status", "status": "Success"}))
        }
        _ => refusal(405, "MethodNotAllowed"),
    }
}
