//! Watches. An object that begins or ceases to match the selectors is reported as added or deleted.

use std::sync::Arc;

use axum::response::Response;
use engine::Level;
use futures_util::{TryStreamExt, stream};
use protocol::ids::LogIndex;
use serde_json::Value;

use super::call::Call;
use super::configuration::ConfigStore;
use super::differences::Differences;
use super::kinds::Store;
use super::object::{name_of, version_of};
use super::read::Lister;
use super::selector::Selector;
use super::{objects, workloads};
use crate::client::Client;
use crate::config::watch::{ConfigWatcher, by_name, check_complete, last_change};
use crate::errors::ApiError;
use crate::http::websocket::WebSocket;
use crate::watch::{self, EventWriter, WatchStart, WholeWorkloads};
use crate::workloads::scan::Scan;

/// The beginning of a watch.
#[derive(Clone, Copy)]
pub enum Start {
    /// All objects come first, and then a bookmark if the client waits for one.
    Objects {
        marks_end: bool,
    },
    Now,
    After(LogIndex),
}

pub async fn respond(call: Call) -> Result<Response, ApiError> {
    let (params, selector) = (&call.params, Selector::of(call.kind, &call.params)?);
    let version = requested_version(&call)?;
    let sends_initial = params.text("sendInitialEvents").map(|_| params.switch("sendInitialEvents")).transpose()?;
    let start = match (sends_initial, version) {
        (Some(true), _) => Start::Objects { marks_end: true },
        (_, Some(version)) => Start::After(version),
        (Some(false), None) => Start::Now,
        (None, None) => Start::Objects { marks_end: false },
    };
    match open(&call, selector, start).await {
        Err(error @ ApiError::Expired(_)) => {
            Ok(watch::response(watch::line("ERROR", &error.status()).to_string().into()))
        }
        response => response,
    }
}

/// Sends each event of a watch as a message, as the fabric8 client expects.
pub async fn over_websocket(call: Call, socket: WebSocket) -> Result<Response, ApiError> {
    let api = call.api.clone();
    let mut rest = vec![];
    let lines = respond(call).await?.into_body().into_data_stream().map_ok(move |chunk| {
        rest.extend_from_slice(&chunk);
        let complete = rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
        let text = String::from_utf8_lossy(rest.drain(..complete).as_slice()).into_owned();
        stream::iter(Vec::from_iter(text.lines().map(|line| Ok::<_, axum::Error>(line.to_owned()))))
    });
    Ok(socket.send(api, lines.try_flatten()))
}

/// Returns the version after which a watch is to continue. As in Kubernetes, 0 means none.
pub fn requested_version(call: &Call) -> Result<Option<LogIndex>, ApiError> {
    Ok(call.params.parsed("resourceVersion")?.filter(|version| *version > 0).map(LogIndex))
}

/// Starts a watch, or fails with [`ApiError::Expired`] if it would miss changes.
pub async fn open(call: &Call, selector: Selector, start: Start) -> Result<Response, ApiError> {
    match call.kind.store {
        Store::Workloads(projection) => {
            of_workloads(call, Lister { projection, selector, format: call.format }, start).await
        }
        Store::Objects(_) | Store::Secrets => objects::watch(call, selector, start).await,
        Store::Configuration(store) => of_configuration(call, store, selector, start).await,
    }
}

async fn of_configuration(
    call: &Call,
    store: ConfigStore,
    selector: Selector,
    start: Start,
) -> Result<Response, ApiError> {
    let (api, format, kind) = (call.api.clone(), call.format, call.kind.name);
    let everything = store.select(call, Selector::default());
    let selection = Arc::new(store.select(call, selector));
    let (changes, first) = (api.handle().watch_configuration(), selection.clone());
    let begin = move |view: &coordinator::handle::View<'_>| {
        let (sent, state) = (by_name(first.all(view)), view.state);
        let pending = match start {
            Start::Now => String::new(),
            Start::Objects { marks_end } => {
                let end = marks_end.then(|| format.end_of_initial_events(state.applied));
                sent.values().map(|object| format.line("ADDED", object)).chain(end).collect()
            }
            Start::After(since) => {
                // Deleted objects are not kept, but the others tell whether they have changed.
                let catches_up = state.level >= Level(4) && !format.is_legacy();
                let unknown = if catches_up { state.metadata.last_deletion } else { last_change(view) };
                check_complete(state, since, "pools, ownership rules, data locations or bindings", unknown)?;
                let mut changed = if format.is_legacy() { vec![] } else { everything.all(view) };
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
        Ok::<_, ApiError>((sent, state.applied, pending))
    };
    let (sent, applied, pending) = api.read_aside(call.params.consistency()?, begin).await??;
    if let Start::After(since) = start {
        watch::check_reached(&api, since).await?;
    }
    Ok(ConfigWatcher { api, format, selection, changes, sent, applied, pending }.response(call.params.timeout()?))
}

async fn of_workloads(call: &Call, lister: Lister, start: Start) -> Result<Response, ApiError> {
    let (api, timeout) = (call.api.clone(), call.params.timeout()?);
    let consistency = call.params.consistency()?;
    let filter = workloads::filter(call, lister.projection, &lister.selector).await?;
    // The buffer keeps lines in this form only for these clients. A change of pool may hide a workload from a tenant.
    let may_lose_sight = api.tenant().is_some_and(|tenant| tenant.rights.depend_on_pools());
    let is_plain =
        call.format.is_legacy() || (lister.is_plain() && api.client() == Client::Kubernetes && !may_lose_sight);
    if let (Start::After(since), true) = (start, is_plain) {
        return watch::respond(api, filter, WatchStart::After(since), timeout, Box::new(WholeWorkloads(lister.format)))
            .await;
    }
    let format = lister.format;
    let scan = Scan::begin(&api, filter.clone(), None, consistency).await?;
    let listed_at = scan.version();
    let since = if let Start::After(since) = start { since } else { listed_at };
    let lists = matches!(start, Start::Objects { .. });
    let writer: Box<dyn EventWriter> = match is_plain {
        true => Box::new(WholeWorkloads(format)),
        false => Box::new(Differences::new(&api, lister, (!lists).then_some(since), listed_at)),
    };
    let start = match start {
        Start::After(since) => WatchStart::After(since),
        Start::Objects { marks_end: true } => WatchStart::With(format.end_of_initial_events(listed_at), listed_at),
        Start::Objects { .. } | Start::Now => WatchStart::With(String::new(), listed_at),
    };
    watch::respond_after((lists || !is_plain).then_some(scan), api, filter, start, timeout, writer).await
}
