//! Watches on workloads: a stream of events as lines of JSON. It begins with all workloads or after
//! a given version, and has bookmarks as heartbeats. No event is ever skipped: if some are no
//! longer available, the watch ends with `410 Expired`.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use engine::state::{State, WorkloadRecord, WorkloadRecords};
use futures_util::stream;
use protocol::api::WatchEvent;
use protocol::ids::{LogIndex, Namespace, WorkloadKey, WorkloadName};
use serde::Serialize;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Api;
use crate::client::Client;
use crate::errors::ApiError;
use crate::kubernetes::{Format, workload_object};
use crate::ring::{Expired, WorkloadEvent};
use crate::sign_in::Session;
pub use crate::workloads::scan::Batch;
use crate::workloads::scan::Scan;
use coordinator::handle::Consistency;

/// Selects workloads to watch or list. By default a task is only selected by its name, because an array may have 100,000.
#[derive(Clone, Default)]
pub struct WorkloadFilter {
    /// Selects one namespace.
    pub namespace: Option<Namespace>,
    /// Selects one name.
    pub name: Option<String>,
    /// Selects those that this user may see.
    pub tenant: Option<Arc<Session>>,
    /// True to also select the tasks of the selected workloads.
    pub with_tasks: bool,
}

impl WorkloadFilter {
    /// Returns true if the filter selects a workload.
    pub fn includes(&self, key: &WorkloadKey) -> bool {
        self.namespace.as_ref().is_none_or(|n| *n == key.namespace)
            && self.name.as_ref().is_none_or(|n| n == key.name.as_str())
    }

    fn reports(&self, event: &WorkloadEvent) -> bool {
        let Some(parent) = event.parent_key() else { return self.includes(&event.key) };
        (self.name.is_some() && self.includes(&event.key)) || (self.with_tasks && self.includes(&parent))
    }

    /// Returns the selected workloads after a key (`None`: from the first), ordered by key.
    pub fn list<'a>(&self, state: &'a State, after: Option<&WorkloadKey>) -> WorkloadRecords<'a> {
        let Some(tenant) = self.tenant.clone() else { return self.list_all(state, after) };
        let candidates = match tenant.rights.namespaces().filter(|_| self.namespace.is_none() && self.name.is_none()) {
            Some(own) => {
                let after = after.cloned();
                let list = if self.with_tasks { State::list } else { State::list_without_tasks };
                Box::new(own.into_iter().flat_map(move |namespace| list(state, Some(&namespace), after.as_ref())))
            }
            None => self.list_all(state, after),
        };
        Box::new(candidates.filter(move |record| tenant.sees_record(state, *record)))
    }

    fn list_all<'a>(&self, state: &'a State, after: Option<&WorkloadKey>) -> WorkloadRecords<'a> {
        let list = if self.with_tasks { State::list } else { State::list_without_tasks };
        let Some(name) = &self.name else { return list(state, self.namespace.as_ref(), after) };
        // No workload has an invalid name.
        let Ok(name) = WorkloadName::new(name) else { return Box::new(std::iter::empty()) };
        let named = state.named(&name).filter(|record| self.includes(record.key()));
        let lists: Vec<_> = named.flat_map(|record| self.with_own_tasks(state, record, after)).collect();
        Box::new(lists.into_iter().flatten())
    }

    /// Returns a workload and its selected tasks, as far as they come after a key, ordered by key.
    fn with_own_tasks<'a>(
        &self,
        state: &'a State,
        record: WorkloadRecord<'a>,
        after: Option<&WorkloadKey>,
    ) -> Vec<WorkloadRecords<'a>> {
        let key = record.key();
        let mut lists: Vec<WorkloadRecords<'a>> = vec![Box::new((Some(key) > after).then_some(record).into_iter())];
        if let Some(keys) = state.workload(key).filter(|_| self.with_tasks).and_then(|parent| parent.task_keys()) {
            let position = usize::from(*key < keys.start);
            // The first key of the range may be a task's, and lists begin after a key.
            let first = state.find(&keys.start).filter(|first| Some(first.key()) > after);
            let others = state.list(None, after.max(Some(&keys.start)));
            lists.insert(
                position,
                Box::new(first.into_iter().chain(others.take_while(move |task| *task.key() < keys.end))),
            );
        }
        lists
    }
}

/// The start of a watch.
pub enum WatchStart {
    /// Begins with the changes after this version.
    After(LogIndex),
    /// Begins with these lines, and continues with the changes after this version.
    With(String, LogIndex),
}

/// Turns events into the lines that a client expects.
pub trait EventWriter: Send {
    /// Takes workloads that exist when the watch begins, and returns their lines.
    fn begin_with(&mut self, _api: &Api, _batch: Batch) -> String {
        String::new()
    }

    /// Appends the lines of an event, for a watch that has reported everything up to `since`.
    fn write(&mut self, api: &Api, event: &WorkloadEvent, since: LogIndex, lines: &mut String);

    /// Returns a bookmark, or nothing if the client wants none.
    fn bookmark(&self, version: LogIndex) -> String;
}

/// Writes each workload as it is. All such watches share the text of an event.
pub(crate) struct WholeWorkloads(pub Format);

impl EventWriter for WholeWorkloads {
    fn begin_with(&mut self, api: &Api, batch: Batch) -> String {
        let mut lines = String::new();
        for copy in &batch.copies {
            lines += &match api.client() {
                Client::Kubernetes => line("ADDED", &workload_object(copy, None)),
                Client::EarlierCli | Client::PreviousCli | Client::Level7Cli | Client::Other => {
                    line("ADDED", &copy.object())
                }
            };
        }
        lines
    }

    fn write(&mut self, api: &Api, event: &WorkloadEvent, since: LogIndex, lines: &mut String) {
        lines.push_str(event.line_for(api, since).as_deref().unwrap_or_default());
    }

    fn bookmark(&self, version: LogIndex) -> String {
        self.0.bookmark(version)
    }
}

/// Returns the response with the lines of a watch.
pub fn response(lines: Body) -> Response {
    ([(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")], lines).into_response()
}

/// Returns one line of a watch.
pub fn line<T: Serialize>(kind: &str, object: &T) -> Arc<str> {
    let mut text = serde_json::to_string(&WatchEvent { kind: kind.into(), object })
        .expect("the API's objects have text keys only, so they serialise");
    text.push('\n');
    text.into()
}

fn expired(since: LogIndex, e: Expired) -> ApiError {
    ApiError::Expired(format!(
        "some changes since version {since} are no longer available (the oldest version to watch from is {}): list again and \
         watch from the list's version",
        e.oldest
    ))
}

/// Returns true if this version was reached. Others belong to other data, or are mistyped.
///
/// # Errors
/// The state can't be read.
pub async fn is_reached(api: &Api, version: LogIndex) -> Result<bool, ApiError> {
    // This replica may be behind the one that returned the version, so only a quorum can tell.
    for consistency in [Consistency::Stale, Consistency::Linearizable] {
        if api.read(consistency, |view| view.state.applied).await? >= version {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Checks that a version was reached. Otherwise the watch would be silent until this federation
/// reaches it, and would miss all changes before.
///
/// # Errors
/// [`ApiError::Expired`] if the version was never reached.
pub async fn check_reached(api: &Api, since: LogIndex) -> Result<(), ApiError> {
    if is_reached(api, since).await? {
        return Ok(());
    }
    Err(ApiError::Expired(format!(
        "version {since} was never reached here; it belongs to other data or is mistyped: list again and watch from the list's version"
    )))
}

/// Responds to a watch, which ends after `timeout` if one is given.
///
/// # Errors
/// [`ApiError::Expired`] if the start is too old, or was never reached.
pub async fn respond(
    api: Api,
    filter: WorkloadFilter,
    start: WatchStart,
    timeout: Option<Duration>,
    writer: Box<dyn EventWriter>,
) -> Result<Response, ApiError> {
    respond_after(None, api, filter, start, timeout, writer).await
}

/// Responds in the same way, after it has passed the workloads of a scan to the writer.
pub(crate) async fn respond_after(
    scan: Option<Scan>,
    api: Api,
    filter: WorkloadFilter,
    start: WatchStart,
    timeout: Option<Duration>,
    writer: Box<dyn EventWriter>,
) -> Result<Response, ApiError> {
    let mut heads = api.ring().heads();
    let begun = tokio::time::timeout(api.settings().timeout, heads.wait_for(Option::is_some)).await;
    if !begun.is_ok_and(|seen| seen.is_ok()) {
        return Err(ApiError::Unavailable("this replica does not follow changes yet: try again".into()));
    }
    let (pending, cursor, repeat_last) = match start {
        WatchStart::With(lines, at) => (Some(lines), at, false),
        WatchStart::After(at) => {
            if heads.borrow().is_none_or(|head| head < at) {
                check_reached(&api, at).await?;
            }
            api.ring().since(at, true).map_err(|e| expired(at, e))?;
            (None, at, true)
        }
    };
    let next_bookmark = Instant::now() + api.settings().heartbeat;
    let until = timeout.map(|d| Instant::now() + d);
    let watcher = WorkloadWatcher {
        api,
        filter,
        writer,
        heads,
        pending,
        cursor,
        repeat_last,
        next_bookmark,
        until,
        ended: false,
    };
    let body = Body::from_stream(stream::try_unfold((watcher, scan), |(mut watcher, scan)| async move {
        let Some(mut scan) = scan.filter(|scan| !scan.is_done()) else {
            return Ok::<_, ApiError>(watcher.next().await.map(|lines| (lines, (watcher, None))));
        };
        let api = watcher.api.clone();
        let next = move || {
            let lines = watcher.writer.begin_with(&watcher.api, scan.next_batch()?);
            Ok(Some((lines.into(), (watcher, Some(scan)))))
        };
        api.compute(next).await?
    }));
    Ok(response(body))
}

struct WorkloadWatcher {
    api: Api,
    filter: WorkloadFilter,
    writer: Box<dyn EventWriter>,
    heads: watch::Receiver<Option<LogIndex>>,
    pending: Option<String>,
    cursor: LogIndex,
    repeat_last: bool,
    next_bookmark: Instant,
    until: Option<Instant>,
    ended: bool,
}

impl WorkloadWatcher {
    /// Returns the next lines, or `None` at the end.
    async fn next(&mut self) -> Option<Bytes> {
        if let Some(lines) = self.pending.take().filter(|l| !l.is_empty()) {
            return Some(lines.into());
        }
        while !self.ended {
            self.heads.mark_unchanged();
            match self.api.ring().since(self.cursor, self.repeat_last) {
                Ok((events, head)) => {
                    // The buffer may not have reached the start of the watch yet.
                    let since = self.cursor;
                    (self.cursor, self.repeat_last) = (head.max(since), self.repeat_last && head < since);
                    let mut lines = String::new();
                    for event in events.iter().filter(|event| self.filter.reports(event)) {
                        self.writer.write(&self.api, event, since, &mut lines);
                    }
                    if !lines.is_empty() {
                        return Some(lines.into());
                    }
                }
                Err(e) => {
                    self.ended = true;
                    return Some(Bytes::from(line("ERROR", &expired(self.cursor, e).status()).to_string()));
                }
            }
            let end = self.until.unwrap_or_else(|| self.next_bookmark + Duration::from_secs(1));
            let stopping = self.api.settings().stopping.clone();
            tokio::select! {
                changed = self.heads.changed() => self.ended = changed.is_err(),
                () = stopping.cancelled() => self.ended = true,
                () = tokio::time::sleep_until(self.next_bookmark) => {
                    self.next_bookmark = Instant::now() + self.api.settings().heartbeat;
                    let bookmark = self.writer.bookmark(self.cursor);
                    if !bookmark.is_empty() {
                        return Some(bookmark.into());
                    }
                }
                () = tokio::time::sleep_until(end) => self.ended = self.until.is_some(),
            }
        }
        None
    }
}
