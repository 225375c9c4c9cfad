//! Watches of stored objects. No history is kept, so a watch can't continue from before a deletion or a restore.

use std::collections::VecDeque;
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

/// The bytes of events that are formatted at once.
const CHUNK: usize = 64 * 1024;

pub async fn watch(call: &Call, selector: Selector, start: Start) -> Result<Response, ApiError> {
    let api = call.api.clone();
    let format = call.format;
    let selection = Arc::new(Selection::of(call, selector));
    let changes = api.handle().watch_configuration();
    let first = selection.clone();
    let begin = move |view: &View<'_>| {
        first_events(view.state, &first, start).map(|events| (events, view.state.objects.clone(), view.state.applied))
    };
    let (pending, sent, applied) = api.read_aside(call.params.consistency()?, begin).await??;
    if let Start::After(since) = start {
        crate::watch::check_reached(&api, since).await?;
    }
    let until = call.params.timeout()?.map(|timeout| Instant::now() + timeout);
    let marks_end = matches!(start, Start::Objects { marks_end: true });
    let watcher = Watcher { api, format, selection, changes, pending, marks_end, sent, applied, until };
    let all = stream::unfold(watcher, |mut watcher| async move { Some((watcher.next().await?, watcher)) });
    let all = all.filter(|lines| std::future::ready(!lines.is_empty()));
    Ok(crate::watch::response(Body::from_stream(all.map(Ok::<_, Infallible>))))
}

/// An event that is not sent yet. It shares its object with the state, so a slow client costs little memory.
struct Event {
    kind: &'static str,
    object: Arc<StoredObject>,
    version: LogIndex,
}

fn first_events(state: &State, selection: &Selection, start: Start) -> Result<VecDeque<Event>, ApiError> {
    match start {
        Start::Now => Ok(VecDeque::new()),
        Start::Objects { .. } => {
            let added =
                |object: &Arc<StoredObject>| Event { kind: "ADDED", object: object.clone(), version: object.version };
            Ok(selection.all(state, "").map(|(_, object)| added(object)).collect())
        }
        Start::After(since) => {
            check_complete(state, since, "ConfigMaps or Services", state.objects.last_deletion)?;
            let all = selection.kind.into_iter().flat_map(|kind| state.objects.all(kind, selection.namespace.as_ref()));
            let changed = all.map(|(_, object)| object).filter(|object| object.version > since);
            // An older object that does not match may have matched before.
            let events = changed.filter(|object| selection.is_visible(state, object)).filter_map(|object| {
                let kind = event(object.created <= since, selection.includes(state, object))?;
                Some(Event { kind, object: object.clone(), version: object.version })
            });
            Ok(by_version(events.collect()))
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
fn by_version(mut events: Vec<Event>) -> VecDeque<Event> {
    events.sort_by_key(|event| event.version);
    events.into()
}

struct Watcher {
    api: Api,
    format: Format,
    selection: Arc<Selection>,
    changes: Receiver<()>,
    pending: VecDeque<Event>,
    /// True until the end of the initial events is marked, if the client wants that.
    marks_end: bool,
    /// The objects of the state that the client knows once it has the pending events, and its version.
    sent: StoredObjects,
    applied: LogIndex,
    until: Option<Instant>,
}

impl Watcher {
    /// Returns the next lines, or `None` at the end.
    async fn next(&mut self) -> Option<String> {
        if !self.pending.is_empty() {
            return Some(self.next_lines());
        }
        if std::mem::take(&mut self.marks_end) {
            return Some(self.format.end_of_initial_events(self.applied));
        }
        let settings = self.api.settings();
        tokio::select! {
            changed = self.changes.changed() => changed.ok()?,
            () = tokio::time::sleep(settings.heartbeat) => return Some(self.format.bookmark(self.applied)),
            () = settings.stopping.cancelled() => return None,
            () = tokio::time::sleep_until(self.until.unwrap_or_else(Instant::now)), if self.until.is_some() => return None,
        }
        let sent = self.sent.clone();
        let selection = self.selection.clone();
        let compare = move |view: &View<'_>| {
            let state = view.state;
            let events = state.objects.changes_since(&sent).filter_map(|[old, new]| {
                let [was_selected, is_selected] =
                    [old, new].map(|one| one.is_some_and(|one| selection.includes(state, one)));
                let version = new.map_or(state.objects.last_deletion, |new| new.version);
                let object = if is_selected { new? } else { old? }.clone();
                Some(Event { kind: event(was_selected, is_selected)?, object, version })
            });
            (by_version(events.collect()), state.objects.clone(), state.applied)
        };
        (self.pending, self.sent, self.applied) = self.api.read_aside(Consistency::Stale, compare).await.ok()?;
        Some(self.next_lines())
    }

    /// Formats the next few pending events.
    fn next_lines(&mut self) -> String {
        let mut lines = String::new();
        while lines.len() < CHUNK
            && let Some(Event { kind, object, version }) = self.pending.pop_front()
        {
            let mut object = shown(&object);
            object["metadata"]["resourceVersion"] = version.to_string().into();
            lines += &self.format.line(kind, &object);
        }
        lines
    }
}
