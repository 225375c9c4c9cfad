//! Watches on configuration objects, of which there are few and which change rarely.
//!
//! No history is kept: after each change the objects are read again, and the differences from what
//! was sent are sent. A watch that is to continue from a version before the last change gets
//! `410 Expired`, and its client has to list again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream;
use protocol::api::API_VERSION;
use protocol::ids::LogIndex;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::time::Instant;

use super::ConfigObject;
use crate::errors::ApiError;
use crate::params::Params;
use crate::{Api, watch};
use coordinator::handle::{Change, Consistency, View};

/// All objects of a kind by name.
pub(super) type Objects = BTreeMap<String, Versioned>;

/// An object as JSON, with its version.
pub(super) struct Versioned {
    version: String,
    object: serde_json::Value,
}

type ReadObjects = Arc<dyn Fn(&View<'_>) -> Objects + Send + Sync>;

/// Returns objects by name.
pub(super) fn by_name<T: ConfigObject>(objects: Vec<T>) -> Objects {
    let versioned = objects.into_iter().map(|object| {
        let metadata = object.metadata();
        let (name, version) = (metadata.name.to_string(), metadata.resource_version.clone().unwrap_or_default());
        let object = serde_json::to_value(&object).expect("the API's objects have text keys only, so they serialise");
        (name, Versioned { version, object })
    });
    versioned.collect()
}

/// Responds to a watch on `kind`.
///
/// # Errors
/// [`ApiError::Expired`] if objects changed after the version from which the watch is to continue,
/// or if that version was never reached.
pub(super) async fn respond(
    api: Api,
    kind: &'static str,
    params: &Params,
    read: impl Fn(&View<'_>) -> Objects + Send + Sync + 'static,
) -> Result<Response, ApiError> {
    let read: ReadObjects = Arc::new(read);
    let changes = api.handle().watch();
    let first = read.clone();
    let found = api.read_aside(params.consistency()?, move |view| (first(view), last_change(view), view.state.applied));
    let (objects, changed, applied) = found.await?;
    let pending = match params.parsed::<u64>("resourceVersion")?.filter(|v| *v > 0) {
        Some(since) if since < changed.0 => {
            return Err(ApiError::Expired(format!(
                "pools, ownership rules, data locations or bindings changed at version {changed}, after version {since}: list again and watch from the \
                 list's version"
            )));
        }
        Some(since) => {
            watch::check_reached(&api, LogIndex(since)).await?;
            String::new()
        }
        None => {
            let mut lines: String = objects.values().map(|o| watch::line("ADDED", &o.object).to_string()).collect();
            lines.push_str(&bookmark(kind, applied));
            lines
        }
    };
    let until = params.parsed::<u64>("timeoutSeconds")?.map(|s| Instant::now() + Duration::from_secs(s));
    let next_bookmark = Instant::now() + api.settings().heartbeat;
    let watcher = ConfigWatcher {
        api,
        kind,
        read,
        changes,
        sent: objects,
        applied,
        pending: Some(pending),
        next_bookmark,
        until,
    };
    let body = Body::from_stream(stream::unfold(watcher, |mut w| async move {
        let chunk = w.next().await?;
        Some((Ok::<_, std::convert::Infallible>(chunk), w))
    }));
    Ok(([(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")], body).into_response())
}

/// Returns the version of the last change of any configuration object.
fn last_change(view: &View<'_>) -> LogIndex {
    view.state.pools.version.max(view.state.data.version).max(view.state.access.version)
}

fn bookmark(kind: &str, version: LogIndex) -> Arc<str> {
    let metadata = serde_json::json!({"resourceVersion": version.to_string()});
    watch::line("BOOKMARK", &serde_json::json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata}))
}

struct ConfigWatcher {
    api: Api,
    kind: &'static str,
    read: ReadObjects,
    changes: broadcast::Receiver<Change>,
    /// The objects as the client knows them.
    sent: Objects,
    applied: LogIndex,
    pending: Option<String>,
    next_bookmark: Instant,
    until: Option<Instant>,
}

impl ConfigWatcher {
    /// Returns the next lines, or `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(lines) = self.pending.take().filter(|l| !l.is_empty()) {
            return Some(lines.into());
        }
        loop {
            let stopping = self.api.settings().stopping.clone();
            let end = self.until.unwrap_or_else(|| self.next_bookmark + Duration::from_secs(1));
            tokio::select! {
                changed = self.changes.recv() => match changed {
                    Ok(change) if !change.changed.has_configuration() => {}
                    Ok(_) | Err(RecvError::Lagged(_)) => {
                        let lines = self.differences().await?;
                        if !lines.is_empty() {
                            return Some(lines.into());
                        }
                    }
                    Err(RecvError::Closed) => return None,
                },
                () = stopping.cancelled() => return None,
                () = tokio::time::sleep_until(self.next_bookmark) => {
                    self.next_bookmark = Instant::now() + self.api.settings().heartbeat;
                    return Some(Bytes::from(bookmark(self.kind, self.applied).to_string()));
                }
                () = tokio::time::sleep_until(end) => if self.until.is_some() { return None },
            }
        }
    }

    /// Returns the events that bring the client up to date.
    async fn differences(&mut self) -> Option<String> {
        let read = self.read.clone();
        let found =
            self.api.read_aside(Consistency::Stale, move |view| (read(view), last_change(view), view.state.applied));
        let (objects, changed, applied) = found.await.ok()?;
        let mut lines = String::new();
        for (name, Versioned { version, object }) in &objects {
            match self.sent.get(name) {
                None => lines.push_str(&watch::line("ADDED", object)),
                Some(sent) if sent.version != *version => lines.push_str(&watch::line("MODIFIED", object)),
                Some(_) => {}
            }
        }
        for (_, deleted) in self.sent.iter_mut().filter(|(name, _)| !objects.contains_key(*name)) {
            // Clients continue from the version of the last event that they received.
            deleted.object["metadata"]["resourceVersion"] = changed.to_string().into();
            lines.push_str(&watch::line("DELETED", &deleted.object));
        }
        (self.sent, self.applied) = (objects, applied);
        Some(lines)
    }
}
