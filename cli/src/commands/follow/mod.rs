//! Reads and follows the logs of workloads and of their tasks.

mod tasks;

use std::time::Duration;

use protocol::api::WorkloadObject;
use protocol::ids::WorkloadKey;
use protocol::log_lines::LinePrefix;
use tidewater_client::{Client, ClientError, LogQuery, LogWindow};

use crate::exit::Failure;
use crate::render::progress;
use crate::render::workload::{is_terminal, tasks_of};
pub use tasks::TaskLogs;

/// How long after the end of its log an attempt may take to be reported as ended.
const END_PATIENCE: Duration = Duration::from_secs(10);

/// The attempts to follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FirstAttempt {
    /// All attempts from the first one.
    First,
    /// The last attempt and all later ones.
    Last,
    /// A single attempt.
    Only(u32),
}

/// The next step after a followed log has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sequel {
    /// The selected attempts have ended.
    Nothing,
    /// The workload goes on as tasks, which have logs of their own.
    Tasks,
    /// It is a schedule, whose runs have logs of their own.
    Runs,
}

/// Selects a part of a workload's log.
#[derive(Debug, Clone, Copy)]
pub struct LogOptions {
    pub from: FirstAttempt,
    pub worker: Option<u32>,
    /// Without it, only one attempt is read, as far as it has got.
    pub follow: bool,
    pub window: LogWindow,
}

/// Lets lines begin with `[name] `, if there is a name.
pub fn named_lines(name: Option<impl std::fmt::Display>) -> LinePrefix {
    LinePrefix::new(name.map(|name| format!("[{name}] ")).unwrap_or_default())
}

impl LogOptions {
    /// Passes this part of a log to `write` as it arrives.
    pub async fn read(
        self,
        client: &Client,
        key: &WorkloadKey,
        mut write: impl FnMut(&[u8]) -> anyhow::Result<()>,
    ) -> anyhow::Result<Sequel> {
        let Self { from, worker, follow, window } = self;
        if follow {
            let spec = client.get(key).await?.spec;
            if !spec.depends_on.is_empty() && spec.schedule.is_none() {
                // This fails if a stage before it has failed, so that its log would never begin.
                Box::pin(client.wait_until(key, has_left_queue)).await?;
            }
            if spec.schedule.is_some() || spec.array.is_some() {
                return Ok(if spec.schedule.is_some() { Sequel::Runs } else { Sequel::Tasks });
            }
        }
        let attempt = if let FirstAttempt::Only(number) = from { Some(number) } else { None };
        let first = (follow && from == FirstAttempt::First).then_some(1);
        let mut log = client.read_log(key, LogQuery { attempt, worker, follow }, window, first);
        let mut next = if follow {
            let start = log.next().await;
            if let (Err(ClientError::Refused { status, .. }), Some(number)) = (&start, attempt)
                && status.code == 404
            {
                check_has_attempt(client, key, number).await?;
            }
            start?
        } else {
            progress::with_spinner("waiting for the server", log.next()).await?
        };
        while let Some(chunk) = next {
            write(&chunk)?;
            next = log.next().await.map_err(|error| match error {
                ClientError::IncompleteLog { .. } => anyhow::Error::from(error),
                error => anyhow::Error::from(error).context("the log is incomplete"),
            })?;
        }
        if follow && log.may_be_incomplete() {
            confirm_end(client, key, attempt).await?;
        }
        if !follow || attempt.is_some() {
            return Ok(Sequel::Nothing);
        }
        let has_tasks = unless_expired(client, key).await?.is_some_and(|object| tasks_of(&object).is_some());
        Ok(if has_tasks { Sequel::Tasks } else { Sequel::Nothing })
    }
}

fn has_left_queue(object: &WorkloadObject) -> bool {
    object.status.iter().flat_map(|status| &status.timeline).any(|moment| moment.phase != "Queued")
}

/// Fails if an awaited attempt has never come. That is an outcome of the workload, with its own exit code.
async fn check_has_attempt(client: &Client, key: &WorkloadKey, number: u32) -> anyhow::Result<()> {
    let object = client.get(key).await?;
    if object.status.iter().flat_map(|status| &status.attempts).any(|attempt| attempt.id.number.0 >= number) {
        return Ok(());
    }
    Err(Failure::Workload(format!("{} has no attempt {number}", key.name)).into())
}

/// Fails unless the workload or the attempt has ended with the log that an old server has sent.
async fn confirm_end(client: &Client, key: &WorkloadKey, attempt: Option<u32>) -> anyhow::Result<()> {
    let has_ended = |object: &WorkloadObject| {
        let mut attempts = object.status.iter().flat_map(|status| &status.attempts);
        is_terminal(object)
            || tasks_of(object).is_some()
            || attempts.any(|own| Some(own.id.number.0) == attempt && own.ended_at.is_some())
    };
    let deadline = tokio::time::Instant::now() + END_PATIENCE;
    while unless_expired(client, key).await?.is_some_and(|object| !has_ended(&object)) {
        if tokio::time::Instant::now() > deadline {
            let cause = "this coordinator is older than 0.4.0, and can't resume it: run the command again".into();
            return Err(ClientError::IncompleteLog { cause }.into());
        }
        tokio::time::sleep(END_PATIENCE / 50).await;
    }
    Ok(())
}

/// Gets a workload again. With a short time to live, its record may be gone as soon as its log ends.
pub async fn unless_expired(client: &Client, key: &WorkloadKey) -> Result<Option<WorkloadObject>, ClientError> {
    match client.get(key).await {
        Err(ClientError::Refused { status, .. }) if status.code == 404 => Ok(None),
        other => other.map(Some),
    }
}
