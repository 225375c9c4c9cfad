//! Reading, watching and ending workloads.

use protocol::api::CancelTasksRequest;
use protocol::api::{Explanation, Forecast, ForgetRequest, List, WorkloadObject};
use protocol::ids::{Namespace, WorkloadKey};
use protocol::workload::IndexSet;
use reqwest::Method;
use serde_json::Value;

use crate::{ByteStream, Changes, Client, ClientError, ObjectOrStatus, Pages, ROOT, Reply, Watch};

/// Selects workloads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// The workloads of all namespaces.
    All,
    /// The workloads of one namespace.
    Namespace(Namespace),
    /// A single workload.
    Workload(WorkloadKey),
}

/// The server's explanation of a workload's phase.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadExplanation {
    /// The response as JSON.
    pub object: Value,
    /// The explanation as text.
    pub text: String,
    /// The typed explanation; `None` if a newer server sent something that this version does not
    /// know.
    pub explanation: Option<Explanation>,
}

/// Returns the namespace that is used if none is specified.
pub fn default_namespace() -> Namespace {
    Namespace::new("default").expect("a constant name is valid")
}

/// Selects a log of a workload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogQuery {
    /// The attempt, from 1; by default the last one.
    pub attempt: Option<u32>,
    /// The worker, from 0; by default the main process.
    pub worker: Option<u32>,
    /// Whether the log continues until the attempt ends.
    pub follow: bool,
}

impl LogQuery {
    pub(crate) fn parameters(self, window: LogWindow) -> Vec<(&'static str, String)> {
        let Self { attempt, worker, follow } = self;
        let mut query = vec![];
        query.extend(window.tail.map(|lines| ("tailLines", lines.to_string())));
        query.extend(window.since.map(|time| ("sinceTime", humantime::format_rfc3339_millis(time).to_string())));
        query.extend(window.timestamps.then(|| ("timestamps", "true".to_owned())));
        if let Some(worker) = worker {
            query.push(("worker", worker.to_string()));
        }
        if follow {
            query.push(("follow", "true".to_owned()));
        }
        if let Some(attempt) = attempt {
            query.push(("attempt", attempt.to_string()));
        }
        query
    }
}

/// Selects the recent part of a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogWindow {
    /// Only this many of the last lines of each member.
    pub tail: Option<u64>,
    /// Only the lines since this time.
    pub since: Option<std::time::SystemTime>,
    /// Whether each line begins with its time.
    pub timestamps: bool,
}

/// The details of a cancellation.
#[derive(Debug, Clone, Default)]
pub struct Cancellation {
    /// The tasks of an array; by default the whole workload.
    pub indexes: Option<IndexSet>,
    /// True to skip the grace period.
    pub is_immediate: bool,
    /// One line for the workload's status and timeline.
    pub reason: Option<String>,
}

impl Client {
    /// Returns a workload.
    pub async fn get(&self, key: &WorkloadKey) -> Result<WorkloadObject, ClientError> {
        self.read(&workload_path(key), &[]).await
    }

    /// Returns the selected workloads. A watch can continue from the version of the list.
    pub async fn list(&self, scope: &Scope) -> Result<List<WorkloadObject>, ClientError> {
        match scope {
            // The list has one workload at most.
            Scope::Workload(_) => self.read(&list_path(scope), &selector(scope)).await,
            Scope::All | Scope::Namespace(_) => self.pages(scope).whole().await,
        }
    }

    /// Returns the selected workloads page by page.
    pub fn pages(&self, scope: &Scope) -> Pages<WorkloadObject> {
        Pages::new(self.clone(), &list_path(scope), selector(scope))
    }

    /// Watches the selected workloads from a version, until the connection ends.
    /// [`Client::changes`] continues across connections.
    pub async fn watch(&self, scope: &Scope, after: &str) -> Result<Watch, ClientError> {
        let mut query = vec![("watch", "true".to_owned()), ("resourceVersion", after.to_owned())];
        query.extend(selector(scope));
        Ok(Watch::new(self.open(&list_path(scope), &query).await?, self.for_people))
    }

    /// Returns the selected workloads and all their changes, across lost connections.
    pub fn changes(&self, scope: Scope) -> Changes {
        Changes::new(self.clone(), scope)
    }

    /// Explains why a workload is queued, or why it runs where it does.
    pub async fn why(&self, key: &WorkloadKey) -> Result<WorkloadExplanation, ClientError> {
        let object: Value = self.read(&["explain", key.namespace.as_str(), key.name.as_str()], &[]).await?;
        let text = object["text"].as_str().unwrap_or_default().to_owned();
        let explanation = serde::Deserialize::deserialize(&object).ok();
        Ok(WorkloadExplanation { object, text, explanation })
    }

    /// Predicts when a workload will start.
    pub async fn forecast(&self, key: &WorkloadKey) -> Result<Forecast, ClientError> {
        self.read(&["forecast", key.namespace.as_str(), key.name.as_str()], &[]).await
    }

    /// Returns the log of an attempt.
    pub async fn logs(&self, key: &WorkloadKey, log: LogQuery) -> Result<ByteStream, ClientError> {
        self.logs_within(key, log, LogWindow::default()).await
    }

    /// Returns a part of the log of an attempt.
    pub async fn logs_within(
        &self,
        key: &WorkloadKey,
        log: LogQuery,
        window: LogWindow,
    ) -> Result<ByteStream, ClientError> {
        self.open(&["logs", key.namespace.as_str(), key.name.as_str()], &log.parameters(window)).await
    }

    /// Cancels a workload and returns its record. If `is_immediate`, it gets no grace period.
    pub async fn cancel(&self, key: &WorkloadKey, is_immediate: bool) -> Result<Reply<WorkloadObject>, ClientError> {
        self.cancel_with(key, &Cancellation { is_immediate, ..Cancellation::default() }).await
    }

    /// Cancels a workload or some of its tasks, and returns the workload.
    pub async fn cancel_with(
        &self,
        key: &WorkloadKey,
        how: &Cancellation,
    ) -> Result<Reply<WorkloadObject>, ClientError> {
        let mut query = vec![];
        query.extend(how.is_immediate.then(|| ("now", "true".to_owned())));
        query.extend(std::env::var("USER").ok().map(|user| ("user", user)));
        query.extend(how.reason.clone().map(|reason| ("reason", reason)));
        let request = how.indexes.clone().map(|indexes| CancelTasksRequest { indexes });
        let body = request.map(|request| serde_json::to_vec(&request).expect("a request has only text keys"));
        let action: &[&str] = if body.is_some() { &["tasks", "cancel"] } else { &["cancel"] };
        self.request(Method::POST, &[&workload_path(key)[..], action].concat(), &query, body.as_deref()).await?.read()
    }

    /// Keeps a workload in the queue until it is released. A running one is stopped, which costs no retry.
    pub async fn hold(&self, key: &WorkloadKey) -> Result<Reply<WorkloadObject>, ClientError> {
        self.request(Method::POST, &[&workload_path(key)[..], &["hold"]].concat(), &[], None).await?.read()
    }

    /// Lets a held or suspended workload run.
    pub async fn release(&self, key: &WorkloadKey) -> Result<Reply<WorkloadObject>, ClientError> {
        self.request(Method::POST, &[&workload_path(key)[..], &["release"]].concat(), &[], None).await?.read()
    }

    /// Cancels a workload and deletes its record. Returns the workload while it is still ending, a status once
    /// it is gone, and `None` if the response was lost.
    pub async fn delete(
        &self,
        key: &WorkloadKey,
    ) -> Result<Option<Reply<ObjectOrStatus<WorkloadObject>>>, ClientError> {
        match self.request(Method::DELETE, &workload_path(key), &[], None).await {
            // An earlier attempt deleted it, but its response was lost.
            Err(ClientError::Refused { status, retried: true }) if status.code == 404 => Ok(None),
            other => other?.read().map(Some),
        }
    }

    /// Declares that an attempt is gone. Returns the server's warnings.
    pub async fn forget(&self, key: &WorkloadKey, request: &ForgetRequest) -> Result<Vec<String>, ClientError> {
        let path = [&workload_path(key)[..], &["forget"]].concat();
        let body = serde_json::to_vec(request).expect("a request has only text keys");
        match self.request(Method::POST, &path, &[], Some(&body)).await {
            Ok(reply) => Ok(reply.warnings),
            // An earlier attempt ended and thereby deleted the workload, but its response was lost.
            Err(ClientError::Refused { status, retried: true }) if status.code == 404 => Ok(vec![]),
            Err(e) => Err(e),
        }
    }
}

fn list_path(scope: &Scope) -> Vec<&str> {
    match scope {
        Scope::All => [ROOT, &["workloads"]].concat(),
        Scope::Namespace(namespace) | Scope::Workload(WorkloadKey { namespace, .. }) => {
            [ROOT, &["namespaces", namespace.as_str(), "workloads"]].concat()
        }
    }
}

fn selector(scope: &Scope) -> Vec<(&'static str, String)> {
    match scope {
        Scope::Workload(key) => vec![("fieldSelector", format!("metadata.name={}", key.name))],
        Scope::All | Scope::Namespace(_) => vec![],
    }
}

pub(crate) fn workload_path(key: &WorkloadKey) -> Vec<&str> {
    [ROOT, &["namespaces", key.namespace.as_str(), "workloads", key.name.as_str()]].concat()
}
