//! The tasks of an array or Job: the first ones on its own page, and all on `/ui/tasks/{namespace}/{name}`.

use axum::extract::{Path, Query};
use axum::response::Response;
use coordinator::handle::{Consistency, View};
use engine::state::Workload;
use maud::{Markup, html};
use protocol::api::{TaskState, TaskSummary};
use protocol::lifecycle::Phase;

use super::dashboard::phase;
use super::model::path;
use super::{forms, frame};
use crate::errors::ApiError;
use crate::params::Params;
use crate::workloads::tasks::list::{in_state, summaries};
use crate::workloads::tasks::status;
use crate::workloads::{key, no_workload};
use crate::{Api, format};

/// The number of tasks on the page of their array.
const SECTION_SIZE: usize = 20;
const PAGE_SIZE: usize = 100;

/// Renders the first tasks of a workload, beginning with the failed ones, or for a task the link to its array or Job. It
/// blocks.
pub fn section(api: &Api, view: &View<'_>, workload: &Workload) -> Markup {
    if let Some((task, parent)) = workload.task.as_ref().zip(view.state.parent_of(&workload.key)) {
        return html! { p { "Task " (task.index) " of " a href=(path(&parent.key)) { (parent.key.name) } } };
    }
    let Some(tasks) = &workload.tasks else { return html! {} };
    let sets = [&tasks.failed, &tasks.running, &tasks.queued, &tasks.waiting, &tasks.succeeded, &tasks.cancelled];
    let first = sets.into_iter().flat_map(|set| set.iter()).take(SECTION_SIZE);
    html! {
        section {
            h2 { "Tasks" span.count { (format::number(tasks.count.into())) } }
            (links_by_state(workload))
            @match summaries(api, view, workload, first) {
                Ok(rows) => { (table(workload, &rows)) }
                Err(error) => { p.problem { (error) } }
            }
        }
    }
}

/// `GET /ui/tasks/{namespace}/{name}?state=&after=`
pub async fn get(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Response, ApiError> {
    let key = key(path)?;
    let reader = api.clone();
    let page =
        api.look_aside(Consistency::Stale, key.clone(), move |view, parent| content(&reader, view, parent, &params));
    let page = page.await?.ok_or_else(|| no_workload(&key))?;
    Ok(frame::view(&api, (&format!("Tasks of {key}"), "/ui/workloads"), &html! {}, page))
}

fn content(api: &Api, view: &View<'_>, parent: &Workload, params: &Params) -> Result<Markup, ApiError> {
    let Some(tasks) = &parent.tasks else { return Ok(html! { p.empty { "This workload has no tasks." } }) };
    let after: Option<u32> = params.parsed("after")?;
    let selected = in_state(tasks, params.parsed("state")?);
    let mut indexes = selected.iter().skip_while(|index| Some(*index) <= after);
    let rows = summaries(api, view, parent, indexes.by_ref().take(PAGE_SIZE))?;
    let last = indexes.next().and(rows.last()).map(|last| last.index.to_string());
    Ok(html! {
        p { a href=(path(&parent.key)) { "Back to the workload" } }
        (links_by_state(parent))
        (table(parent, &rows))
        (forms::pages(params, &format!("/ui/tasks/{}", parent.key), last))
    })
}

fn links_by_state(parent: &Workload) -> Markup {
    let Some(counts) = status::tasks(parent) else { return html! {} };
    html! {
        p.note.pages.states {
            a href={ "/ui/tasks/" (parent.key) } { "All " (format::number(counts.total.into())) }
            @for state in TaskState::ALL.into_iter().filter(|state| counts.count(*state) > 0) {
                a href={ "/ui/tasks/" (parent.key) "?state=" (state) } { (state) " " (format::number(counts.count(state).into())) }
            }
        }
    }
}

fn table(parent: &Workload, tasks: &[TaskSummary]) -> Markup {
    let has_parameters = tasks.iter().any(|task| !task.parameters.is_empty());
    let mut headers = vec!["#Index", "State"];
    headers.extend(has_parameters.then_some("Parameters"));
    headers.extend(["Cluster", "#Attempts", "Status", "Log"]);
    let rows = html! {
        @for task in tasks {
            @let key = task.name.as_ref().map(|name| parent.key.sibling(name));
            tr {
                td.num { @if let Some(key) = &key { a href=(path(key)) { (task.index) } } @else { (task.index) } }
                td { (phase(as_phase(task.state))) }
                @if has_parameters { td { span.terms { @for (name, value) in &task.parameters { span.term { (name) "=" (value) } } } } }
                td.nowrap { (task.cluster.as_ref().map_or("–", |cluster| cluster.as_str())) }
                td.num { (task.attempt.unwrap_or(0)) }
                td.why { span.brief title=(task.message) { (task.message) } }
                td { @if let Some(key) = task.attempt.and(key) { a href={ "/ui/logs/" (key) } aria-label={ "Log of task " (task.index) } { "log" } } }
            }
        }
    };
    forms::table("Tasks", &headers, &rows)
}

fn as_phase(state: TaskState) -> Phase {
    match state {
        TaskState::Queued => Phase::Queued,
        TaskState::Running => Phase::Running,
        TaskState::Succeeded => Phase::Succeeded,
        TaskState::Failed => Phase::Failed,
        TaskState::Cancelled => Phase::Cancelled,
    }
}
