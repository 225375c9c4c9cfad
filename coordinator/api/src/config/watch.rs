//! Watches on configuration objects, of which there are few and which change rarely.
//!
//! No history is kept: after each change the objects are read again, and the differences from what
//! was sent are sent. A watch that is to continue from a version before the last change gets
//! `410 Expired`, and its client has to list again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use engine::State;
use futures_util::stream;
use protocol::ids::LogIndex;
use serde_json::Value;
use tokio::sync::watch::Receiver;
use tokio::time::Instant;

use crate::errors::ApiError;
use crate::kubernetes::{Format, Selection, name_of, version_of};
use crate::{Api, watch};
use coordinator::handle::{Consistency, View};

/// Returns objects by name.
pub(crate) fn by_name(objects: impl IntoIterator<Item = Value>) -> BTreeMap<String, Value> {
    objects.into_iter().map(|object| (name_of(&object).to_owned(), object)).collect()
}

/// Checks that a watch from `since` would miss nothing. `changed` is the last change of `what` that left no trace.
pub(crate) fn check_complete(state: &State, since: LogIndex, what: &str, changed: LogIndex) -> Result<(), ApiError> {
    let changed = changed.max(state.first_version());
    if since >= changed {
        return Ok(());
    }
    Err(ApiError::Expired(format!(
        "{what} changed at version {changed}, after version {since}: list again and watch from the list's version"
    )))
}

/// Returns the version of the last change of any configuration object.
pub(crate) fn last_change(view: &View<'_>) -> LogIndex {
    let state = view.state;
    state.pools.version.max(state.data.version).max(state.access.version).max(state.definitions.version)
}

/// An open watch.
pub(crate) struct ConfigWatcher {
    pub api: Api,
    pub format: Format,
    pub selection: Arc<Selection>,
    pub changes: Receiver<()>,
    /// The objects as the client knows them, once it has the pending lines.
    pub sent: BTreeMap<String, Value>,
    pub applied: LogIndex,
    pub pending: String,
}

impl ConfigWatcher {
    /// Returns the response, which ends after `timeout` if one is given.
    pub(crate) fn response(self, timeout: Option<Duration>) -> Response {
        let until = timeout.map(|timeout| Instant::now() + timeout);
        let heartbeat = self.api.settings().heartbeat;
        let mut bookmarks = tokio::time::interval_at(Instant::now() + heartbeat, heartbeat);
        bookmarks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        watch::response(Body::from_stream(stream::unfold(
            (self, bookmarks),
            move |(mut watcher, mut bookmarks)| async move {
                let chunk = watcher.next(&mut bookmarks, until).await?;
                Some((Ok::<_, std::convert::Infallible>(chunk), (watcher, bookmarks)))
            },
        )))
    }

    /// Returns the next lines, or `None` at the end.
    async fn next(&mut self, bookmarks: &mut tokio::time::Interval, until: Option<Instant>) -> Option<Bytes> {
        let (mut lines, stopping) = (std::mem::take(&mut self.pending), self.api.settings().stopping.clone());
        while lines.is_empty() {
            tokio::select! {
                changed = self.changes.changed() => {
                    changed.ok()?;
                    lines = self.differences().await?;
                }
                () = stopping.cancelled() => return None,
                _ = bookmarks.tick() => lines = self.format.bookmark(self.applied),
                () = tokio::time::sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => return None,
            }
        }
        Some(lines.into())
    }

    /// Returns the events that bring the client up to date.
    async fn differences(&mut self) -> Option<String> {
        let selection = self.selection.clone();
        let found = self.api.read_aside(Consistency::Stale, move |view| {
            (by_name(selection.all(view)), last_change(view).max(view.state.metadata.last_deletion), view.state.applied)
        });
        let (objects, changed, applied) = found.await.ok()?;
        let mut events = vec![];
        for (name, object) in &objects {
            match self.sent.get(name) {
                None => events.push(("ADDED", object)),
                Some(sent) if version_of(sent) != version_of(object) => events.push(("MODIFIED", object)),
                Some(_) => {}
            }
        }
        for (_, deleted) in self.sent.iter_mut().filter(|(name, _)| !objects.contains_key(*name)) {
            deleted["metadata"]["resourceVersion"] = changed.max(version_of(deleted)).to_string().into();
            events.push(("DELETED", deleted));
        }
        // Clients continue from the version of the last event that they received.
        events.sort_by_key(|(_, object)| version_of(object));
        let lines = events.into_iter().map(|(event, object)| self.format.line(event, object)).collect();
        (self.sent, self.applied) = (objects, applied);
        Some(lines)
    }
}
