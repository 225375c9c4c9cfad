//! A workload's log: its end on the workload's page, and `/ui/logs/{namespace}/{name}`, which fills the window. `log.js`
//! reads the text, and searches it.

use axum::extract::{Path, Query};
use axum::response::Response;
use coordinator::handle::Consistency;
use engine::state::Workload;
use maud::{Markup, html};

use super::{forms, frame};
use crate::Api;
use crate::errors::ApiError;
use crate::logs::{check_has_logs, numbered_workers};
use crate::params::Params;
use crate::workloads::{key, no_workload};

/// The most workers that the menu offers. The URL can name any.
const LISTED_WORKERS: u32 = 1_024;
const SECTION_LINES: u32 = 1_000;
const PAGE_LINES: u32 = 20_000;

/// Renders the log on the page of a workload.
pub fn section(workload: &Workload) -> Markup {
    html! {
        @if check_has_logs(workload).is_ok() {
            section {
                h2 { "Log" span.count { "the last lines of the last attempt · " a href={ "/ui/logs/" (workload.key) } { "full size and search" } } }
                (text(workload, None, SECTION_LINES))
            }
        }
    }
}

fn text(workload: &Workload, worker: Option<u32>, lines: u32) -> Markup {
    html! {
        pre #log tabindex="0" role="log" aria-label="Log" aria-live="off" data-path={ "/logs/" (workload.key) }
            data-worker=[worker] data-lines=(lines) {}
        p #log-problem .problem role="status" {}
        noscript { a href={ "/logs/" (workload.key) } { "Open the log" } }
    }
}

/// `GET /ui/logs/{namespace}/{name}?attempt=&worker=&q=`
pub async fn get(
    api: Api,
    Path(path): Path<(String, String)>,
    Query(params): Query<Params>,
) -> Result<Response, ApiError> {
    let key = key(path)?;
    let page = api.look_aside(Consistency::Stale, key.clone(), move |_, workload| content(workload, &params));
    let page = page.await?.ok_or_else(|| no_workload(&key))?;
    Ok(frame::view(&api, (&format!("Log of {key}"), "/ui/workloads"), &html! {}, page))
}

fn content(workload: &Workload, params: &Params) -> Result<Markup, ApiError> {
    check_has_logs(workload)?;
    let last = workload.attempts.last();
    let attempt = params.parsed("attempt")?.or(last.map(|last| last.number.0)).unwrap_or(1);
    let worker = params.parsed("worker")?;
    let attempts = Vec::from_iter(workload.attempts.iter().rev().map(|attempt| attempt.number.to_string()));
    let workers = last.map_or(0, |last| numbered_workers(workload, last)).min(LISTED_WORKERS);
    let workers = Vec::from_iter((0..workers).map(|worker| (worker.to_string(), format!("worker {worker}"))));
    let members = [("", "main log")].into_iter().chain(workers.iter().map(|(value, label)| (&value[..], &label[..])));
    let fields = html! {
        (forms::choice(params, "attempt", "Attempt", attempts.iter().map(|number| (&number[..], &number[..]))))
        (forms::choice(params, "worker", "Member", members))
        (forms::text(params, "q", "Search", "text in a line"))
    };
    Ok(html! {
        div.title data-uid=(workload.uid) data-attempt=(attempt) hidden {}
        (forms::filters("Show", &fields))
        p.note.pages {
            a href={ "/workloads/" (workload.key) } { "Back to the workload" }
            a href=(params.with("q", "").link(&format!("/logs/{}", workload.key))) { "Whole log as text" }
            span { "This page has up to " (crate::format::number(PAGE_LINES.into())) " of the last lines." }
            span #log-count role="status" {}
        }
        div.full-log { pre #log-matches tabindex="0" aria-label="Matching lines" hidden {} (text(workload, worker, PAGE_LINES)) }
    })
}
