//! The logs of an array's tasks and of a Job's indexes, wherever each of them ran.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::{Stream, TryStreamExt, stream};
use protocol::api::{TaskState, TaskSummary};
use protocol::ids::WorkloadKey;
use protocol::workload::IndexSet;
use tidewater_client::{Client, ClientError, TaskQuery};

use super::{FirstAttempt, LogOptions, Sequel, named_lines};
use crate::commands::tasks::{find, no_index};
use crate::exit::Failure;
use crate::render::Out;
use crate::render::workload::tasks_of;

/// The most logs that are followed at once. Each takes one of a user's connections.
const MAX_FOLLOWED: usize = 32;
/// How often to check whether a task's turn has come.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Reads the logs of tasks. If there are several, each line begins with its index.
pub struct TaskLogs<'a, W> {
    pub client: &'a Client,
    pub parent: &'a WorkloadKey,
    pub options: LogOptions,
    pub out: &'a Out,
    pub write: RefCell<W>,
    /// Counts the logs that have ended.
    pub ended: &'a Cell<u32>,
}

/// An index whose log is wanted.
enum Source {
    Task(TaskSummary),
    /// An index of a Job that has no tasks.
    InJob(u32),
}

impl<W: FnMut(&[u8]) -> anyhow::Result<()>> TaskLogs<'_, W> {
    /// Writes the logs of all tasks, without the indexes that are in the log of their Job.
    pub async fn all(&self) -> anyhow::Result<()> {
        self.among(None).await
    }

    /// Works like [`Self::all`] for a selection, which may be too scattered for a URL.
    pub async fn among(&self, indexes: Option<&IndexSet>) -> anyhow::Result<()> {
        let is_selected = |task: &TaskSummary| indexes.is_none_or(|indexes| indexes.contains(task.index));
        let own = self.list(None).try_filter(|task| std::future::ready(is_selected(task) && !ended_in_job(task)));
        self.several(own.map_ok(Source::Task)).await
    }

    /// Writes the logs of some indexes.
    pub async fn of(&self, indexes: IndexSet) -> anyhow::Result<()> {
        let parent = self.client.get(self.parent).await?;
        let name = &self.parent.name;
        let job = parent.status.as_ref().and_then(|status| status.completions.as_ref());
        let existing = match (&parent.spec.array, job.filter(|job| job.indexed)) {
            (Some(array), _) => indexes.intersection(&array.indexes),
            (None, Some(job)) => indexes.intersection(&IndexSet::below(job.total)),
            (None, None) => {
                return Err(Failure::input(format!("{name} has no indexes: select a member with --worker")).into());
            }
        };
        let first = existing.iter().next().ok_or_else(|| no_index(self.parent, &indexes))?;
        let only = match (tasks_of(&parent), indexes.len()) {
            (Some(_), 1) => Source::Task(find(self.client, self.parent, first).await?),
            (None, 1) => Source::InJob(first),
            (Some(_), _) => return self.several(self.list(Some(indexes)).map_ok(Source::Task)).await,
            (None, _) => return self.several(stream::iter(existing.iter().map(Source::InJob).map(Ok))).await,
        };
        self.one(only, |bytes| self.write.borrow_mut()(bytes)).await
    }

    fn list(&self, indexes: Option<IndexSet>) -> impl Stream<Item = anyhow::Result<TaskSummary>> {
        let pages = self.client.tasks(self.parent, &TaskQuery { state: None, indexes });
        let items = stream::try_unfold(pages, |mut pages| async move {
            let page = pages.next().await?;
            anyhow::Ok(page.map(|page| (stream::iter(page.items.into_iter().map(anyhow::Ok)), pages)))
        });
        items.try_flatten()
    }

    /// A log that the server can't provide doesn't keep the others from being written.
    async fn several(&self, sources: impl Stream<Item = anyhow::Result<Source>>) -> anyhow::Result<()> {
        let unreadable = &Cell::new(0);
        let at_once = if self.options.follow { MAX_FOLLOWED } else { 1 };
        let show = |source: Source| async move {
            let (Source::Task(TaskSummary { index, .. }) | Source::InJob(index)) = source;
            let mut lines = named_lines(Some(index));
            let result = self.one(source, |bytes| self.write.borrow_mut()(&lines.pass(bytes))).await;
            self.write.borrow_mut()(&lines.end_line())?;
            self.ended.set(self.ended.get() + 1);
            match result {
                Err(error) if matches!(error.downcast_ref(), Some(Failure::NotFound(_))) => Ok(()),
                Err(error)
                    if matches!(
                        error.downcast_ref(),
                        Some(ClientError::Refused { .. } | ClientError::IncompleteLog { .. })
                    ) =>
                {
                    self.out.warn(&format!("index {index}: {error}"));
                    unreadable.set(unreadable.get() + 1);
                    Ok(())
                }
                other => other,
            }
        };
        sources.try_for_each_concurrent(at_once, show).await?;
        anyhow::ensure!(unreadable.get() == 0, "{} of the logs can't be read", unreadable.get());
        Ok(())
    }

    async fn one(&self, source: Source, mut write: impl FnMut(&[u8]) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let in_job = |index| LogOptions { worker: Some(index), ..self.options };
        let mut task = match source {
            Source::Task(task) if ended_in_job(&task) => {
                return in_job(task.index).read(self.client, self.parent, write).await.map(drop);
            }
            Source::Task(task) => task,
            Source::InJob(index) => match in_job(index).read(self.client, self.parent, &mut write).await? {
                Sequel::Nothing | Sequel::Runs => return Ok(()),
                Sequel::Tasks => find(self.client, self.parent, index).await?,
            },
        };
        // The page that listed it may be old, so the first check is at once.
        let mut pause = Duration::ZERO;
        while self.options.follow && task.name.is_none() && task.state == TaskState::Queued {
            tokio::time::sleep(std::mem::replace(&mut pause, POLL_INTERVAL)).await;
            task = find(self.client, self.parent, task.index).await?;
        }
        if ended_in_job(&task) {
            return Ok(());
        }
        let may_run = matches!(task.state, TaskState::Queued | TaskState::Running);
        let has_earlier = self.options.from == FirstAttempt::First && task.attempt > Some(1);
        let follow = self.options.follow && (may_run || has_earlier);
        let Some(name) = task.name.filter(|_| follow || task.attempt.is_some()) else {
            return Err(Failure::NotFound(format!("index {} has no log: {}", task.index, task.message)).into());
        };
        let key = WorkloadKey { namespace: self.parent.namespace.clone(), name };
        LogOptions { follow, ..self.options }.read(self.client, &key, write).await.map(drop)
    }
}

fn ended_in_job(task: &TaskSummary) -> bool {
    task.name.is_none() && task.attempt.is_some()
}
