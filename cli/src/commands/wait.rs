//! Waiting for workloads to end. On terminals each has a status line that is updated; otherwise
//! each change is printed as a line. Logs can be printed meanwhile.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::try_join_all;
use protocol::api::WorkloadObject;
use protocol::ids::WorkloadKey;
use protocol::workload::{Controls, IndexSet};
use tidewater_client::ClientError;
use tidewater_client::{Change, Client, Scope, default_namespace};
use tokio::sync::Notify;

use super::follow::{FirstAttempt, LogOptions, Sequel, TaskLogs, named_lines};
use crate::exit::Failure;
use crate::manifest::Entry;
use crate::render::Out;
use crate::render::log_text::LogFilter;
use crate::render::status_lines::StatusLines;
use crate::render::workload::{is_terminal, phase_of};

/// How long logs may continue after their workloads have ended.
const LOG_GRACE: Duration = Duration::from_secs(10);

/// Returns the current version if one of these workloads, which are about to be submitted, might expire before the
/// wait begins.
pub async fn version_before(client: &Client, entries: &[Entry]) -> anyhow::Result<Option<String>> {
    let expires = |WorkloadObject { spec, .. }: &&WorkloadObject| {
        spec.ttl_after_finished.or_else(|| Controls::of(&spec.manifest.as_ref()?.object()).ttl).is_some()
    };
    let Some(workload) = entries.iter().map(|entry| &entry.workload).find(expires) else { return Ok(None) };
    Ok(Some(client.list(&Scope::Workload(key_of(workload))).await?.metadata.resource_version))
}

fn key_of(object: &WorkloadObject) -> WorkloadKey {
    let namespace = object.metadata.namespace.clone().unwrap_or_else(default_namespace);
    WorkloadKey { namespace, name: object.metadata.name.clone() }
}

/// The logs that are printed during a wait.
#[derive(Default)]
pub struct Logs {
    /// Selects tasks of an array; by default all.
    pub indexes: Option<IndexSet>,
}

/// Waits until all workloads have ended. Fails unless all of them succeeded. `since` is from [`version_before`].
pub async fn until_ended(
    client: &Client,
    keys: &[WorkloadKey],
    since: Option<&str>,
    logs: Option<Logs>,
    out: &Out,
) -> anyhow::Result<()> {
    let mut lines = StatusLines::new(keys);
    // A reader takes the line with the result for the end of the log.
    lines.held_back = (logs.is_some() && keys.len() == 1).then(Cell::default);
    let over = Notify::new();
    let status = async {
        let results = results(client, keys, since, &lines, out).await;
        over.notify_one();
        results
    };
    let logs = async {
        let several = keys.len() > 1;
        let activity = Cell::new(0);
        let all = try_join_all(
            keys.iter().filter_map(|key| Some(show_logs(client, key, logs.as_ref()?, several, &activity, &lines, out))),
        );
        // The command ends with the workloads, even if a log does not end. But the last output may
        // arrive a little later.
        let overdue = async {
            over.notified().await;
            tokio::time::sleep(LOG_GRACE).await;
            // A long log, or those of many short tasks, can take longer to print than the work took.
            while activity.take() > 0 {
                tokio::time::sleep(LOG_GRACE).await;
            }
        };
        tokio::select! {
            shown = all => shown.map(|_| ()),
            () = overdue => lines.above(|| {
                out.warn("the log may be incomplete, because its end has not arrived: `tidewater logs` reads it again");
                Ok(())
            }),
        }
    };
    let work = futures_util::future::try_join(status, logs);
    let results = tokio::select! {
        done = work => done?.0,
        _ = tokio::signal::ctrl_c() => {
            lines.clear();
            let names: Vec<&str> = keys.iter().map(|key| key.name.as_str()).collect();
            let names = names.join(" ");
            return Err(Failure::Interrupted(format!("stopped waiting; {names} continues (`tidewater cancel {names}` ends it)")).into());
        }
    };
    lines.clear();
    lines.held_back.and_then(Cell::into_inner).into_iter().for_each(|line| out.note(&line));
    let failed: Vec<String> = results.into_values().filter_map(Result::err).collect();
    match failed.is_empty() {
        true => Ok(()),
        false => Err(Failure::Workload(failed.join("; ")).into()),
    }
}

/// Waits until a workload runs, or has succeeded already.
pub async fn until_running(client: &Client, key: &WorkloadKey, out: &Out) -> anyhow::Result<()> {
    let lines = StatusLines::new(std::slice::from_ref(key));
    let runs = |object: &WorkloadObject| {
        lines.show(key, object, out);
        phase_of(object) == "Running"
    };
    let object = client.wait_until(key, runs).await;
    lines.clear();
    match object? {
        object if is_terminal(&object) => Ok(result_of(client, &object).await.map_err(Failure::Workload)?),
        _ => Ok(()),
    }
}

/// The result of each workload, with an error for those that did not succeed.
type Results = BTreeMap<WorkloadKey, Result<(), String>>;

async fn results(
    client: &Client,
    keys: &[WorkloadKey],
    since: Option<&str>,
    lines: &StatusLines,
    out: &Out,
) -> anyhow::Result<Results> {
    let scope = match keys {
        [one] => Scope::Workload(one.clone()),
        [first, rest @ ..] if rest.iter().all(|key| key.namespace == first.namespace) => {
            Scope::Namespace(first.namespace.clone())
        }
        _ => Scope::All,
    };
    let (mut changes, mut results) = (client.changes(scope), Results::new());
    if let Some(version) = since {
        changes.catch_up(keys, version).await?;
    }
    while results.len() < keys.len() {
        let change = changes.next().await?;
        let (Change::Updated(object) | Change::Deleted(object)) = &change;
        let key = key_of(object);
        if !keys.contains(&key) || results.contains_key(&key) {
            continue;
        }
        let end = match &change {
            // Its record has expired.
            Change::Deleted(object) if matches!(phase_of(object), "Succeeded" | "Failed") => {
                Some(result_of(client, object).await)
            }
            Change::Deleted(_) => Some(Err(format!("{} was deleted", key.name))),
            Change::Updated(object) if is_terminal(object) => Some(result_of(client, object).await),
            Change::Updated(object) => Box::pin(client.check_not_blocked(&key, object)).await.err().map(|blocked| {
                Err(format!("{blocked}. It stays queued, and `tidewater why {}` says how to go on", key.name))
            }),
        };
        lines.show(&key, object, out);
        if let Some(end) = end {
            results.insert(key, end);
        }
    }
    Ok(results)
}

async fn result_of(client: &Client, object: &WorkloadObject) -> Result<(), String> {
    let phase = phase_of(object);
    if phase == "Succeeded" {
        return Ok(());
    }
    let cause = Box::pin(client.cause_of_end(&key_of(object), object)).await;
    let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
    Err(format!("{} {}{cause}", object.metadata.name, phase.to_lowercase()))
}

/// Prints the log of a workload above the status lines. If it can't be read, a warning is printed
/// and the command continues to wait.
async fn show_logs(
    client: &Client,
    key: &WorkloadKey,
    logs: &Logs,
    prefixed: bool,
    activity: &Cell<u32>,
    lines: &StatusLines,
    out: &Out,
) -> anyhow::Result<()> {
    let mut filter = LogFilter::for_stdout();
    let mut named = named_lines(prefixed.then_some(&key.name));
    let mut write = |bytes: &[u8]| {
        activity.set(1);
        lines.write(&named.pass(&filter.pass(bytes)), out)
    };
    let options = LogOptions { from: FirstAttempt::First, worker: None, follow: true, window: Default::default() };
    let shown = match options.read(client, key, &mut write).await {
        Ok(Sequel::Tasks) => {
            let tasks = TaskLogs { client, parent: key, options, out, write: write.into(), ended: activity };
            tasks.among(logs.indexes.as_ref()).await
        }
        other => other.map(drop),
    };
    lines.write(&named.end_line(), out)?;
    match shown {
        // The result of the wait says so.
        Err(e) if matches!(e.downcast_ref(), Some(ClientError::Blocked { .. })) => Ok(()),
        Err(e) if !matches!(e.downcast_ref(), Some(Failure::ReaderGone)) => lines.above(|| {
            out.warn(&format!("{}: its log can't be followed: {e:#}", key.name));
            Ok(())
        }),
        shown => shown,
    }
}
