//! Watches. An object that begins or ceases to match the selectors is reported as added or deleted.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use axum::response::Response;
use engine::Level;
use protocol::ids::{LogIndex, Uid};
use serde_json::{Value, json};

use super::call::Call;
use super::configuration::ConfigStore;
use super::kinds::Store;
use super::object::{name_of, version_of};
use super::read::{Lister, selected};
use super::selector::Selector;
use super::views::{Projection, workload_object};
use super::workloads;
use crate::Api;
use crate::client::Client;
use crate::config::watch::{ConfigWatcher, ReadObjects, by_name, expired, last_change};
use crate::errors::ApiError;
use crate::listing::read_all;
use crate::objects::WorkloadCopy;
use crate::ring::WorkloadEvent;
use crate::watch::{self, EventWriter, WatchStart, WholeWorkloads};

/// The beginning of a watch.
#[derive(Clone, Copy)]
enum Start {
    /// All objects come first, and then a bookmark if the client waits for one.
    Objects {
        marks_end: bool,
    },
    Now,
    After(LogIndex),
}

pub async fn respond(call: Call) -> Result<Response, ApiError> {
    let (params, selector) = (&call.params, Selector::of(call.kind, &call.params)?);
    let version = params.parsed::<u64>("resourceVersion")?.filter(|version| *version > 0).map(LogIndex);
    let sends_initial = params.text("sendInitialEvents").map(|_| params.switch("sendInitialEvents")).transpose()?;
    let start = match (sends_initial, version) {
        (Some(true), _) => Start::Objects { marks_end: true },
        (_, Some(version)) => Start::After(version),
        (Some(false), None) => Start::Now,
        (None, None) => Start::Objects { marks_end: false },
    };
    let response = match call.kind.store {
        Store::Workloads(projection) => {
            of_workloads(&call, Lister { kind: call.kind, projection, selector, format: call.format }, start).await
        }
        Store::Configuration(store) => of_configuration(&call, store, selector, start).await,
    };
    match response {
        Err(error @ ApiError::Expired(_)) => {
            Ok(watch::response(watch::line("ERROR", &error.status()).to_string().into()))
        }
        response => response,
    }
}

async fn of_configuration(
    call: &Call,
    store: ConfigStore,
    selector: Selector,
    start: Start,
) -> Result<Response, ApiError> {
    let (api, format, kind) = (call.api.clone(), call.format, call.kind.name);
    let (everything, matching) = (selected(call, store, Selector::default()), selected(call, store, selector));
    let read: ReadObjects = Arc::new(move |view| by_name(matching(view)));
    let (changes, first) = (api.handle().watch_configuration(), read.clone());
    let begin = move |view: &coordinator::handle::View<'_>| {
        let (sent, state) = (first(view), view.state);
        let pending = match start {
            Start::Now => String::new(),
            Start::Objects { marks_end } => {
                let end = marks_end.then(|| format.end_of_initial_events(state.applied));
                sent.values().map(|object| format.line("ADDED", object)).chain(end).collect()
            }
            Start::After(since) => {
                // Deleted objects are not kept, but the others tell whether they have changed.
                let unknown = if state.level < Level(4) { last_change(view) } else { state.metadata.last_deletion };
                if since < unknown {
                    return Err(expired(since, unknown));
                }
                let mut changed = everything(view);
                changed.retain(|object| version_of(object) > since);
                changed.sort_by_key(version_of);
                let line = |object: &Value| {
                    let is_new = state.metadata.get(kind, name_of(object)).is_some_and(|stored| stored.created > since);
                    match (sent.contains_key(name_of(object)), is_new) {
                        (true, true) => format.line("ADDED", object),
                        (true, false) => format.line("MODIFIED", object),
                        (false, true) => String::new(),
                        (false, false) => format.line("DELETED", object),
                    }
                };
                changed.iter().map(line).collect()
            }
        };
        Ok((sent, state.applied, pending))
    };
    let (sent, applied, pending) = api.read_aside(call.params.consistency()?, begin).await??;
    if let Start::After(since) = start {
        watch::check_reached(&api, since).await?;
    }
    Ok(ConfigWatcher { api, format, read, changes, sent, applied, pending }.response(call.params.timeout()?))
}

async fn of_workloads(call: &Call, lister: Lister, start: Start) -> Result<Response, ApiError> {
    let (api, timeout) = (call.api.clone(), call.params.timeout()?);
    let filter = workloads::filter(call, lister.projection, &lister.selector);
    // The buffer keeps lines in this form only for these clients. A change of pool may hide a workload from a tenant.
    let may_lose_sight = api.tenant().is_some_and(|tenant| tenant.rights.depend_on_pools());
    let is_plain = lister.is_plain() && api.client() == Client::Kubernetes && !may_lose_sight;
    if let (Start::After(since), true) = (start, is_plain) {
        return watch::respond(api, filter, WatchStart::After(since), timeout, Box::new(WholeWorkloads(lister.format)))
            .await;
    }
    let (copies, listed_at) = read_all(&api, filter.clone(), call.params.consistency()?).await?;
    let since = if let Start::After(since) = start { since } else { listed_at };
    let earlier = if since < listed_at { api.ring().latest_up_to(since) } else { HashMap::new() };
    let begin = move || {
        let (format, mut lines) = (lister.format, String::new());
        let mut differences = Differences { lister, sent: HashMap::new(), listed_at, changed: HashSet::new(), earlier };
        let lists = matches!(start, Start::Objects { .. });
        for copy in &copies {
            if is_plain {
                lines += &if lists { watch::line("ADDED", &workload_object(copy, None)) } else { "".into() };
            } else if copy.workload.version > since {
                differences.changed.insert(copy.workload.uid);
            } else {
                let objects = differences.lister.objects(copy);
                lines.extend(objects.iter().filter(|_| lists).map(|object| format.line("ADDED", object)));
                differences.remember(copy.workload.uid, &objects);
            }
        }
        let start = match start {
            Start::After(since) => WatchStart::After(since),
            Start::Objects { marks_end: true } => {
                WatchStart::With(lines + &format.end_of_initial_events(listed_at), listed_at)
            }
            Start::Objects { .. } | Start::Now => WatchStart::With(lines, listed_at),
        };
        let writer: Box<dyn EventWriter> =
            if is_plain { Box::new(WholeWorkloads(format)) } else { Box::new(differences) };
        (start, writer)
    };
    let (start, writer) = api.compute(begin).await?;
    watch::respond(api, filter, start, timeout, writer).await
}

/// Fingerprints of objects by their names.
type Fingerprints = BTreeMap<String, u64>;

/// Writes the differences between a workload's selected objects and those that the client has.
struct Differences {
    lister: Lister,
    /// The objects that the client has of each workload, if any.
    sent: HashMap<Uid, Fingerprints>,
    /// The version from which `sent` was filled. A watch that continues has older objects of some workloads.
    listed_at: LogIndex,
    /// Those workloads, except for deleted ones.
    changed: HashSet<Uid>,
    /// The last events before such a watch began.
    earlier: HashMap<Uid, Arc<WorkloadEvent>>,
}

impl Differences {
    fn fingerprint(&self, object: &Value) -> u64 {
        let mut hasher = DefaultHasher::new();
        match self.lister.projection {
            Projection::Workload | Projection::Native(_) => version_of(object).hash(&mut hasher),
            // These have their workload's version, but change less often.
            Projection::Pods | Projection::Events => {
                (&object["metadata"]["labels"], &object["spec"], &object["status"], &object["message"])
                    .hash(&mut hasher);
            }
        }
        hasher.finish()
    }

    fn fingerprints(&self, objects: &[Value]) -> Fingerprints {
        objects.iter().map(|object| (name_of(object).to_owned(), self.fingerprint(object))).collect()
    }

    fn remember(&mut self, uid: Uid, objects: &[Value]) {
        if !objects.is_empty() {
            self.sent.insert(uid, self.fingerprints(objects));
        }
    }

    /// Returns what the client has of an event's workload.
    fn take_sent(&mut self, api: &Api, event: &WorkloadEvent, since: LogIndex, all: &[Value]) -> Fingerprints {
        let kind = event.type_after(since);
        let is_unknown = self.changed.remove(&event.uid) || (kind == "DELETED" && event.position <= self.listed_at);
        if let Some(sent) = self.sent.remove(&event.uid) {
            return sent;
        }
        if !is_unknown || kind == "ADDED" || !event.is_visible(api) {
            return Fingerprints::new();
        }
        // If the event also stands for changes that the client has seen, that has a later state than any event.
        let earlier = self.earlier.remove(&event.uid).filter(|_| event.first > since);
        match earlier.as_ref().and_then(|earlier| earlier.copy_for(api)) {
            Some(copy) => self.fingerprints(&self.lister.objects(&copy)),
            // It may have any of them. A deletion too many does no harm, but a missing one would leave an object behind.
            None => all.iter().map(|object| (name_of(object).to_owned(), 0)).collect(),
        }
    }
}

impl EventWriter for Differences {
    fn write(&mut self, api: &Api, event: &WorkloadEvent, since: LogIndex, lines: &mut String) {
        let Lister { kind, projection, selector, format } = self.lister.clone();
        let copy = event.copy_for(api).filter(|_| event.is_visible(api));
        let objects = |copy: &WorkloadCopy| projection.objects(kind, copy, &selector);
        let all = copy.as_deref().map(objects).unwrap_or_default();
        let mut sent = self.take_sent(api, event, since, &all);
        let is_deleted = event.type_after(since) == "DELETED";
        let (matching, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|object| !is_deleted && selector.matches(object));
        for object in &matching {
            match sent.remove(name_of(object)) {
                None => *lines += &format.line("ADDED", object),
                Some(before) if before != self.fingerprint(object) => *lines += &format.line("MODIFIED", object),
                Some(_) => {}
            }
        }
        let mut others = by_name(others);
        for name in sent.into_keys() {
            let metadata = json!({"name": name, "namespace": event.key.namespace});
            let mut last = others
                .remove(&name)
                .unwrap_or(json!({"apiVersion": kind.api_version, "kind": kind.name, "metadata": metadata}));
            last["metadata"]["resourceVersion"] = event.position.to_string().into();
            *lines += &format.line("DELETED", &last);
        }
        self.remember(event.uid, &matching);
    }

    fn bookmark(&self, version: LogIndex) -> String {
        self.lister.format.bookmark(version)
    }
}
