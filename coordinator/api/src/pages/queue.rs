//! The queue on the dashboard, in pages. Each page begins after the queue position of the previous
//! page's last workload, so that no workload is skipped or shown twice.

use engine::reasons::Waiting;
use engine::state::{QueueKey, Workload};
use maud::{Markup, html};
use protocol::ids::{Uid, UnixMs, WorkloadKey};

use super::dashboard::{link, since};
use super::model::{WorkloadRow, row};
use crate::Api;
use crate::errors::ApiError;
use crate::paging::Page;
use crate::params::Params;
use crate::sign_in::{Session, Veil};
use crate::workloads::tasks::status::{in_queue, listed_as, tasks};
use coordinator::handle::{Consistency, View};

/// The number of workloads on a page.
const PAGE_SIZE: usize = 50;
/// The query parameter with the token of a page.
const TOKEN_PARAMETER: &str = "queue";
/// The name of this list in tokens.
const LIST_NAME: &str = "queued workloads";

/// The queue position after which a page begins; `None` for the first page.
pub type QueueStart = Option<QueueKey>;

/// A page of the queue.
pub struct QueuePage {
    now: UnixMs,
    rows: Vec<WorkloadRow>,
    /// The number of queued workloads.
    pub count: usize,
    start: QueueStart,
    /// The start of the previous page.
    before: QueueStart,
    /// The start of the next page; `None` if this is the last one.
    next: QueueStart,
}

/// Returns the start of the requested page.
///
/// # Errors
/// [`ApiError::Malformed`] if the token is invalid.
pub fn requested_start(params: &Params) -> Result<QueueStart, ApiError> {
    Page::continued(params, TOKEN_PARAMETER, LIST_NAME)?.parse_after(|place| place.parse().ok())
}

/// Returns the URL of a page of the queue, below this path.
pub fn address(path: &str, start: QueueStart) -> String {
    match start {
        Some(place) => format!("{path}?{TOKEN_PARAMETER}={}", Page::whole(LIST_NAME).token_after(place)),
        None => path.to_owned(),
    }
}

impl QueuePage {
    /// Reads a page of the workloads that the request's user may see.
    pub async fn read(api: &Api, start: QueueStart) -> Result<Self, ApiError> {
        let tenant = api.tenant();
        // A tenant's workloads may be anywhere in the queue, so the search is not for the core's thread.
        let (page, keys) =
            api.read_aside(Consistency::Stale, move |view| Self::select(view, start, tenant.as_deref())).await?;
        let tenant = api.tenant();
        let rows = api.read_with_reasons(Consistency::Stale, move |view, waiting| {
            let workloads =
                keys.iter().filter_map(|(key, uid)| view.state.workload(key).filter(|workload| workload.uid == *uid));
            workloads
                .map(|workload| veiled_row(view, workload, waiting.get(&workload.uid), tenant.as_deref()))
                .collect()
        });
        Ok(Self { rows: rows.await?, ..page })
    }

    /// Returns a page without rows, and the workloads for them.
    fn select(view: &View<'_>, start: QueueStart, tenant: Option<&Session>) -> (Self, Vec<(WorkloadKey, Uid)>) {
        let state = view.state;
        // An array has one row, at the position of its next task.
        let has_row = |workload: &Workload| {
            in_queue(state, listed_as(state, workload)).is_some_and(|next| next.uid == workload.uid)
                && tenant.is_none_or(|tenant| tenant.sees(state, workload))
        };
        let visible = |start| state.behind(start).filter(|(_, workload)| has_row(workload));
        let has_tasks = state.parents().any(|parent| state.first_queued_task(parent).is_some());
        let mut line = visible(start);
        let page: Vec<(QueueKey, &Workload)> = line.by_ref().take(PAGE_SIZE).collect();
        let next = page.last().map(|(place, _)| *place).filter(|_| line.next().is_some());
        let (count, before) = match tenant {
            None if !has_tasks => (state.queue_length(), start.and_then(|place| state.ahead(place).nth(PAGE_SIZE))),
            _ => {
                let own: Vec<QueueKey> = visible(None).map(|(place, _)| place).collect();
                (own.len(), own.into_iter().rev().filter(|place| Some(*place) <= start).nth(PAGE_SIZE))
            }
        };
        let keys = page.into_iter().map(|(_, workload)| (workload.key.clone(), workload.uid)).collect();
        (Self { now: view.now, rows: vec![], count, start, before, next }, keys)
    }

    /// Renders the page.
    pub fn render(&self) -> Markup {
        html! {
            h2 { "Queue" span.count { (self.count) } }
            @if self.rows.is_empty() {
                p.empty { @if self.start.is_none() { "The queue is empty." } @else { "No workloads are queued after this position." } }
            } @else {
                table {
                    thead { tr { th.num { "Position" } th { "Pool" } th { "Workload" } th { "Request" } th.num { "Waiting" } th { "Reason" } } }
                    tbody { @for row in &self.rows { (self.render_row(row)) } }
                }
            }
            (self.links())
        }
    }

    fn render_row(&self, row: &WorkloadRow) -> Markup {
        html! {
            tr {
                td.num { (row.queue_position.map_or("·".to_owned(), |p| p.to_string())) }
                td.nowrap { (row.pool) }
                td.nowrap { (link(row)) }
                td.nowrap { (row.request) }
                td.num.nowrap { (since(self.now, row.submitted_at)) }
                td.why {
                    span.cause { (row.message) }
                    ul.obstacles {
                        @for obstacle in &row.obstacles.0 { li { (obstacle) } }
                        @if row.obstacles.1 > 0 { li { "and " (row.obstacles.1) " more clusters" } }
                    }
                }
            }
        }
    }

    /// Renders the links to other pages.
    fn links(&self) -> Markup {
        let to = |start: QueueStart| address("/", start) + "#queue";
        html! {
            @if self.start.is_some() || self.next.is_some() {
                p.note.pages {
                    @if self.start.is_none() { span { "and " (self.count - self.rows.len()) " more" } }
                    @if self.start.is_some() {
                        a href=(to(None)) { "First page" }
                        a rel="prev" href=(to(self.before)) { "Previous page" }
                    }
                    @if self.next.is_some() { a rel="next" href=(to(self.next)) { "Next page" } }
                }
            }
        }
    }
}

/// Renders the queue part of the dashboard from this start.
///
/// # Errors
/// The state can't be read.
pub async fn part(api: &Api, start: QueueStart) -> Result<String, ApiError> {
    Ok(QueuePage::read(api, start).await?.render().into_string())
}

fn veiled_row(
    view: &View<'_>,
    workload: &Workload,
    waiting: Option<&Waiting>,
    tenant: Option<&Session>,
) -> WorkloadRow {
    let mut row = row(workload, waiting);
    let listed = listed_as(view.state, workload);
    if let Some(progress) = tasks(listed) {
        row.key = listed.key.clone();
        row.message = format!("{progress}; next task: {}", row.message);
    }
    if let Some((tenant, waiting)) = tenant.zip(waiting) {
        let veil = Veil::of(tenant, view.state, workload, Veil::named_by(waiting));
        row.obstacles.0.iter_mut().chain([&mut row.message]).for_each(|text| veil.text(text));
    }
    row
}
