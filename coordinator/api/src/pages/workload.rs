//! The page of a workload: its explanation, GPUs, attempts, timeline, request, actions and log.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::Path;
use axum::response::Response;
use engine::reasons::{Candidate, Explanation};
use engine::state::Attempt;
use engine::state::Workload;
use maud::{Markup, PreEscaped, html};
use protocol::api::reasons::Decision;
use protocol::api::reasons::state_text;
use protocol::control::AttemptState;
use protocol::ids::{UnixMs, WorkloadKey};
use protocol::lifecycle::Phase;
use protocol::workload::{GroupNeed, WorkloadSpec};

use super::dashboard::phase;
use super::frame::{self, time};
use super::{actions, gpus};
use crate::Api;
use crate::errors::ApiError;
use crate::format::{self, span};
use crate::objects::WorkloadCopy;
use crate::sign_in::Veil;
use crate::workloads::{key, no_workload};
use coordinator::handle::{Consistency, View};

/// `GET /workloads/{namespace}/{name}`
pub async fn get(api: Api, Path(path): Path<(String, String)>) -> Result<Response, ApiError> {
    let key = key(path)?;
    let parts = parts(&api, key.clone()).await?;
    let reader = api.clone();
    // These depend on the user or have inputs, so events never replace them.
    let fixed = api.look_aside(Consistency::Stale, key.clone(), move |_, workload| {
        (actions::of_workload(&reader, workload), super::log::section(workload))
    });
    let (actions, log) = fixed.await?.ok_or_else(|| no_workload(&key))?;
    let part = |id| html! { div id=(id) { (PreEscaped(parts.get(id).cloned().unwrap_or_default())) } };
    let body = html! { (part("summary")) (actions) (part("program")) (part("gpus")) (log) (part("workload")) };
    let events = format!("/events?workload={}/{}", key.namespace, key.name);
    Ok(frame::respond(frame::page(&api, (&format!("{key} · Tidewater"), "/ui/workloads"), &events, &body)))
}

/// Renders the parts that change, by the id of their element.
pub async fn parts(api: &Api, key: WorkloadKey) -> Result<BTreeMap<&'static str, String>, ApiError> {
    let (tenant, samples) = (api.tenant(), api.settings().samples.clone());
    let reader = api.clone();
    let found = api.look_aside(Consistency::Stale, key.clone(), move |view, workload| {
        let explanation = crate::explain::of(view, workload, tenant.as_deref());
        let has_gpus = workload.spec.gang().iter().any(|group| group.each.gpu_milli > 0);
        let series = crate::past::gpus::of_attempt(&samples, workload, None).ok().filter(|_| has_gpus);
        let veil = tenant.map(|tenant| Veil::of(&tenant, view.state, workload, []));
        let parts = [
            ("summary", summary(workload, &explanation)),
            ("gpus", series.as_ref().map(gpus::section).unwrap_or_default()),
            ("workload", details(&reader, view, workload, &explanation)),
            ("program", program(view, workload)),
        ];
        BTreeMap::from(parts.map(|(id, part)| {
            let mut text = part.into_string();
            veil.iter().for_each(|veil| veil.text(&mut text));
            (id, text)
        }))
    });
    found.await?.ok_or_else(|| no_workload(&key))
}

/// Returns the parts for a workload that has been deleted since its page was opened.
pub fn missing() -> BTreeMap<&'static str, String> {
    let summary = html! { p.problem.deleted role="alert" { "This workload no longer exists." } };
    [
        ("summary", summary.into_string()),
        ("program", String::new()),
        ("gpus", String::new()),
        ("workload", String::new()),
    ]
    .into()
}

fn summary(workload: &Workload, explanation: &Explanation) -> Markup {
    let last = workload.attempts.last().map(|attempt| attempt.number);
    let decision = explanation.decision.as_ref().filter(|_| explanation.waiting.is_none());
    let outline = explanation.outline();
    let choice = decision.and_then(|decision| decision.candidates.first().zip(decision.verdict(0)));
    html! {
        @let has_failed_tasks = workload.tasks.as_ref().is_some_and(|tasks| !tasks.failed.is_empty());
        div.title data-uid=(workload.uid) data-failed-tasks[has_failed_tasks] data-failed[matches!(workload.phase, Phase::Failed | Phase::Cancelled)] data-ended[workload.phase.is_terminal()] data-held[workload.spec.hold] data-attempt=[last] {
            h1 { small { (workload.key.namespace) "/" } (workload.key.name) }
            (phase(workload.phase))
        }
        p.lead {
            (outline.headline)
            @if let Some((chosen, verdict)) = choice { br; (chosen.cluster) " was chosen: " (verdict) }
        }
        @for (heading, items) in [("What you can do", &explanation.cures), ("Details", &outline.details)] {
            @if !items.is_empty() { div.advice { h2 { (heading) } ul { @for item in items { li { (with_code(item)) } } } } }
        }
    }
}

/// Renders the command, image, variables and other facts about what runs.
fn program(view: &View<'_>, workload: &Workload) -> Markup {
    let facts = WorkloadCopy::of(view, &Arc::new(workload.clone()), &BTreeMap::new()).object().provenance();
    html! {
        section {
            h2 { "Program" }
            dl.program { @for (name, values) in facts { dt { (name) } dd { @for value in values { code { (value) } } } } }
        }
    }
}

fn details(api: &Api, view: &View<'_>, workload: &Workload, explanation: &Explanation) -> Markup {
    html! {
        (super::tasks::section(api, view, workload))
        @if !workload.delegates() || explanation.waiting.is_some() { section { h2 { "Why" } (why(explanation)) } }
        @if workload.spec.array.is_none() && workload.runs.is_none() { section { h2 { "Attempts" } (attempts(workload, view.now)) } }
        div.columns {
            section { h2 { "Timeline" span.count { "UTC" } } (timeline(workload)) }
            section { h2 { "Request" } (request(workload)) }
        }
    }
}

/// Renders the parts of a text between backticks as code.
fn with_code(text: &str) -> Markup {
    html! { @for (position, part) in text.split('`').enumerate() { @if position % 2 == 1 { code { (part) } } @else { (part) } } }
}

fn why(explanation: &Explanation) -> Markup {
    html! {
        @if let Some(waiting) = &explanation.waiting {
            p { "Position " b { (format::number(waiting.place)) } " of " (format::number(waiting.of)) " in the queue." }
            (candidates(&waiting.candidates, None))
        }
        @if let Some(decision) = &explanation.decision {
            (candidates(&decision.candidates, Some(decision)))
            @if let Some(omitted) = decision.omitted { p { (omitted) } }
        }
        @if explanation.waiting.is_none() && explanation.decision.is_none() {
            p.empty { "It was never placed." }
        }
    }
}

/// Renders all evaluated clusters. With a decision, the first one was chosen.
fn candidates(candidates: &[Candidate], decision: Option<&Decision>) -> Markup {
    html! {
        @if candidates.is_empty() {
            p.empty { "No clusters were evaluated." }
        } @else {
            table {
                thead { tr { th { "Cluster" } th { "Result" } th { "Score or obstacle" } } }
                tbody {
                    @for (i, candidate) in candidates.iter().enumerate() {
                        tr.chosen[i == 0 && decision.is_some()] {
                            td.nowrap { (candidate.cluster) }
                            td.nowrap {
                                @match (&candidate.obstacle, decision.filter(|_| i == 0)) {
                                    (_, Some(_)) => { b { "✓ chosen" } }
                                    (None, None) => { "feasible" }
                                    (Some(_), None) => { "✕ not feasible" }
                                }
                            }
                            td {
                                @match &candidate.obstacle {
                                    Some(obstacle) => { (obstacle) }
                                    None => {
                                        @if let Some(verdict) = decision.and_then(|decision| decision.verdict(i)) {
                                            (verdict)
                                        } @else {
                                            span.terms { @for term in candidate.score() { span.term { (term) } } }
                                        }
                                    }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn attempts(workload: &Workload, now: UnixMs) -> Markup {
    let logs = |number: &dyn std::fmt::Display| {
        format!("/logs/{}/{}?attempt={number}", workload.key.namespace, workload.key.name)
    };
    html! {
        @if workload.attempts.is_empty() {
            p.empty { "None yet." }
        } @else {
            table {
                thead { tr { th.num { "Attempt" } th { "Cluster" } th { "Placement" } th { "Bound (UTC)" } th.num { "Duration" } th { "Status" } th { "Log" } } }
                tbody {
                    @for attempt in workload.attempts.iter().rev() {
                        tr {
                            td.num { (attempt.number) }
                            td.nowrap { (attempt.cluster) }
                            td { @for group in format::placements(attempt) { div { (group) } } }
                            td.nowrap { (time(attempt.bound_at)) }
                            td.num.nowrap { (span(attempt.ended_at.unwrap_or(now).0.saturating_sub(attempt.bound_at.0))) }
                            td.why { (attempt_status(attempt)) }
                            td { a href=(logs(&attempt.number)) { "log" } }
                        }
                    }
                }
            }
        }
    }
}

/// Describes an attempt in one line. The log above it has the traceback of a failure.
fn attempt_status(attempt: &Attempt) -> String {
    match &attempt.reported {
        Some(failed @ AttemptState::Failed { .. }) => state_text(failed),
        _ => format::attempt(attempt),
    }
}

fn timeline(workload: &Workload) -> Markup {
    html! {
        ol.timeline {
            @for moment in &workload.timeline {
                li { (time(moment.at)) " " (phase(moment.phase)) " " span { (moment.what) } }
            }
        }
    }
}

/// Describes the number of members of a group, as one number or as a range.
fn members(spec: &WorkloadSpec, group: &GroupNeed) -> String {
    let elastic = spec.elastic().find(|(name, ..)| **name == group.name);
    elastic.map_or_else(|| group.count.to_string(), |(_, least, most)| format!("{least} to {most}"))
}

fn request(workload: &Workload) -> Markup {
    let spec = &workload.spec;
    html! {
        table {
            thead { tr { th { "Group" } th.num { "Members" } th { "Each" } th { "GPU" } } }
            tbody {
                @for group in spec.gang() {
                    tr {
                        td { (group.name) }
                        td.num { (members(spec, &group)) }
                        td { (group.each) }
                        td { @for sku in &group.skus { span.term { (sku) } } }
                    }
                }
            }
        }
        p.note {
            "Submitted " (time(workload.submitted_at)) " · priority " (spec.priority) " · uid " code { (workload.uid) }
        }
    }
}
