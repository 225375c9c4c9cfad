//! `GET …/workloads/{name}/tasks?state=&indexes=&limit=&continue=`: the tasks of a workload, ordered by index.

use axum::Json;
use axum::extract::{Path, Query};
use coordinator::handle::View;
use engine::state::{TaskSet, Tasks, Workload};
use protocol::api::{List, TaskState, TaskSummary};
use protocol::ids::WorkloadKey;
use protocol::workload::IndexSet;

use crate::Api;
use crate::archive::{FoundWorkload, find, load_blocking};
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::paging::{Page, Remainder};
use crate::params::Params;
use crate::workloads::{key, no_workload};

/// The most tasks on a page. Ended ones are read from disk.
const MAX_PAGE: usize = 1_000;

struct TaskRequest {
    key: WorkloadKey,
    state: Option<TaskState>,
    indexes: Option<IndexSet>,
    page: Page,
}

/// `GET …/namespaces/{ns}/workloads/{name}/tasks`
pub async fn get(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Json<List<TaskSummary>>, ApiError> {
    let key = key(path)?;
    let page = Page::from_params(&params, format!("tasks of {key}"))?;
    page.check_reached(&api).await?;
    let request = TaskRequest { key, state: params.parsed("state")?, indexes: params.parsed("indexes")?, page };
    let seen = api.read_with_reasons(params.consistency()?, |view, _| Box::new(view.copy())).await?;
    let reader = api.clone();
    api.compute(move || request.read(&reader, &seen.view())).await?.map(Json)
}

impl TaskRequest {
    /// Reads the page. It blocks.
    fn read(&self, api: &Api, view: &View<'_>) -> Result<List<TaskSummary>, ApiError> {
        let key = &self.key;
        find(view.state, key, api.tenant().as_deref()).ok_or_else(|| no_workload(key))?;
        let parent = view.state.workload(key).and_then(|parent| Some((parent, parent.tasks.as_deref()?)));
        let (parent, tasks) = parent.ok_or_else(|| {
            ApiError::Conflict(format!("workload {key} has no tasks: `tidewater describe` shows its attempts"))
        })?;
        let selected = self.select(tasks)?;
        let indexes = selected.iter().take(self.page.limit().min(MAX_PAGE));
        let items = summaries(api, view, parent, indexes)?;
        let rest = items.last().and_then(|last| Remainder::after(last.index, selected.len() as usize - items.len()));
        Ok(self.page.list("TaskList", view.state.applied, items, rest))
    }

    /// Returns the indexes of this page and all later ones.
    fn select(&self, tasks: &Tasks) -> Result<IndexSet, ApiError> {
        let shown = self.page.parse_after(|last| last.parse::<u32>().ok())?.map(|last| 0..=last);
        let rest = in_state(tasks, self.state).difference(&IndexSet::from_ranges(shown));
        Ok(self.indexes.as_ref().map(|wanted| rest.intersection(wanted)).unwrap_or(rest))
    }
}

/// Describes some tasks of a parent. It blocks.
pub(crate) fn summaries(
    api: &Api,
    view: &View<'_>,
    parent: &Workload,
    indexes: impl Iterator<Item = u32>,
) -> Result<Vec<TaskSummary>, ApiError> {
    let Some(tasks) = &parent.tasks else { return Ok(vec![]) };
    let mut items: Vec<_> = indexes.map(|index| outline(parent, tasks, index)).collect();
    // The record of an index that waits for its rerun is that of the previous run.
    let created = items.iter_mut().filter(|item| !tasks.waiting.contains(item.index));
    let (found, recorded): (Vec<_>, Vec<_>) = api.reasons().with(view, |waiting| {
        let copy = |index| Some(FoundWorkload::of(view, view.state.find_task(parent, index)?, waiting));
        created.filter_map(|item| Some((copy(item.index)?, item))).unzip()
    });
    for (item, copy) in recorded.into_iter().zip(load_blocking(api.handle(), found)?) {
        if let Some(copy) = copy {
            add_record(item, &copy.shown_to(api));
        }
    }
    Ok(items)
}

/// Returns the indexes in a state, or all.
pub(crate) fn in_state(tasks: &Tasks, wanted: Option<TaskState>) -> IndexSet {
    let sets = by_state(tasks).into_iter().filter(|(state, _)| wanted.is_none_or(|wanted| wanted == *state));
    IndexSet::from_ranges(sets.flat_map(|(_, set)| set.ranges()))
}

fn by_state(tasks: &Tasks) -> [(TaskState, &TaskSet); 6] {
    [
        (TaskState::Queued, &tasks.waiting),
        (TaskState::Queued, &tasks.queued),
        (TaskState::Running, &tasks.running),
        (TaskState::Succeeded, &tasks.succeeded),
        (TaskState::Failed, &tasks.failed),
        (TaskState::Cancelled, &tasks.cancelled),
    ]
}

/// Describes a task that has no record of its own.
fn outline(parent: &Workload, tasks: &Tasks, index: u32) -> TaskSummary {
    let state = by_state(tasks).into_iter().find(|(_, set)| set.contains(index));
    let state = state.map_or(TaskState::Queued, |(state, _)| state);
    // A Job has no further attempt once an index has finished, so that happened in its last.
    let attempt = parent.attempts.last().filter(|_| matches!(state, TaskState::Succeeded | TaskState::Failed));
    TaskSummary {
        index,
        state,
        name: None,
        attempt: attempt.map(|attempt| attempt.number.0),
        cluster: attempt.map(|attempt| attempt.cluster.clone()),
        exit_code: None,
        parameters: parent.parameters_of(index, tasks.variant_of(index)),
        message: match (state, attempt) {
            (_, Some(attempt)) => format!("ended in attempt {} of the Job", attempt.number),
            (TaskState::Queued, None) => "waiting for its turn".into(),
            (TaskState::Cancelled, None) => "cancelled before its turn".into(),
            (_, None) => "its record is deleted".into(),
        },
    }
}

fn add_record(item: &mut TaskSummary, copy: &WorkloadCopy) {
    let status = copy.status();
    item.name = Some(copy.workload.key.name.clone());
    item.attempt = status.attempts.last().map(|attempt| attempt.id.number.0);
    item.exit_code = status.attempts.last().and_then(|attempt| attempt.exit_code);
    item.cluster = status.cluster;
    item.message = status.message;
}
