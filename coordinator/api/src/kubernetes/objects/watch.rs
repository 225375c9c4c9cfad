//! Watches of stored objects. No history is kept, so a watch can't continue from before a deletion or a restore.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use coordinator::handle::{Consistency, View};
use engine::State;
use engine::state::{StoredObject, StoredObjects};
use futures_util::{StreamExt, stream};
use protocol::ids::LogIndex;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use super::super::call::Call;
use super::super::format::Format;
use super::super::selector::Selector;
use super::super::watch::Start;
use super::{Selection, shown};
use crate::Api;
use crate::config::watch::check_complete;
use crate::errors::ApiError;

pub async fn watch(call: &Call, selector: Selector, start: Start) -> Result<Response, ApiError> {
    let api = call.api.clone();
    let format = call.format;
    let selection = Arc::new(Selection::of(call, selector));
    let changes = api.handle().watch_configuration();
    let first = selection.clone();
    let begin = move |view: &View<'_>| {
        first_lines(view.state, &first, format, start)
            .map(|lines| (lines, view.state.objects.clone(), view.state.applied))
    };
    let (lines, sent, applied) = api.read_aside(call.params.consistency()?, begin).await??;
    if let Start::After(since) = start {
        crate::watch::check_reached(&api, since).await?;
    }
    let until = call.params.timeout()?.map(|timeout| Instant::now() + timeout);
    let watcher = Watcher { api, format, selection, changes, sent, applied, until };
    let later = stream::unfold(watcher, |mut watcher| async move { Some((watcher.next().await?, watcher)) });
    let all = stream::iter([lines]).chain(later).filter(|lines| std::future::ready(!lines.is_empty()));
    Ok(crate::watch::response(Body::from_stream(all.map(Ok::<_, Infallible>))))
}

fn first_lines(state: &State, selection: &Selection, format: Format, start: Start) -> Result<String, ApiError> {
    match start {
        Start::Now => Ok(String::new()),
        Start::Objects { marks_end } => {
            let all = selection.all(state, "").map(|(_, object)| format.line("ADDED", &shown(object)));
            Ok(all.chain(marks_end.then(|| format.end_of_initial_events(state.applied))).collect())
        }
        Start::After(since) => {
            check_complete(state, since, "ConfigMaps or Services", state.objects.last_deletion)?;
            let all = selection.kind.into_iter().flat_map(|kind| state.objects.all(kind, selection.namespace.as_ref()));
            let changed = all.map(|(_, object)| object).filter(|object| object.version > since);
            // An older object that does not match may have matched before.
            let events = changed.filter(|object| selection.is_visible(state, object)).filter_map(|object| {
                Some((event(object.created <= since, selection.includes(state, object))?, object, object.version))
            });
            Ok(lines(format, events.collect()))
        }
    }
}

/// Returns the type of the event for an object that has changed.
fn event(was_selected: bool, is_selected: bool) -> Option<&'static str> {
    match (was_selected, is_selected) {
        (false, true) => Some("ADDED"),
        (true, true) => Some("MODIFIED"),
        (true, false) => Some("DELETED"),
        (false, false) => None,
    }
}

/// Returns events by version, because clients continue from that of the last one.
fn lines(format: Format, mut events: Vec<(&str, &Arc<StoredObject>, LogIndex)>) -> String {
    events.sort_by_key(|(.., version)| *version);
    let line = |(event, object, version): (&str, &Arc<StoredObject>, LogIndex)| {
        let mut object = shown(object);
        object["metadata"]["resourceVersion"] = version.to_string().into();
        format.line(event, &object)
    };
    events.into_iter().map(line).collect()
}

struct Watcher {
    api: Api,
    format: Format,
    selection: Arc<Selection>,
    changes: Receiver<()>,
    /// The objects of the state that the client knows, and its version.
    sent: StoredObjects,
    applied: LogIndex,
    until: Option<Instant>,
}

impl Watcher {
    /// Returns the next lines, or `None` at the end.
    async fn next(&mut self) -> Option<String> {
        let settings = self.api.settings();
        tokio::select! {
            changed = self.changes.changed() => changed.ok()?,
            () = tokio::time::sleep(settings.heartbeat) => return Some(self.format.bookmark(self.applied)),
            () = settings.stopping.cancelled() => return None,
            () = tokio::time::sleep_until(self.until.unwrap_or_else(Instant::now)), if self.until.is_some() => return None,
        }
        let sent = self.sent.clone();
        let selection = self.selection.clone();
        let format = self.format;
        let compare = move |view: &View<'_>| {
            let state = view.state;
            let events = state.objects.changes_since(&sent).filter_map(|[old, new]| {
                let [was_selected, is_selected] =
                    [old, new].map(|one| one.is_some_and(|one| selection.includes(state, one)));
                let version = new.map_or(state.objects.last_deletion, |new| new.version);
                Some((event(was_selected, is_selected)?, if is_selected { new? } else { old? }, version))
            });
            (lines(format, events.collect()), state.objects.clone(), state.applied)
        };
        let lines;
        (lines, self.sent, self.applied) = self.api.read_aside(Consistency::Stale, compare).await.ok()?;
        Some(lines)
    }
}
