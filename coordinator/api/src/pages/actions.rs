//! Buttons that change something. `console.js` sends their requests to the routes that the CLI uses, which check the
//! rights and write the audit log. A page only leaves out the buttons that its user may not use.

use engine::access::Target;
use engine::state::Workload;
use maud::{Markup, html};
use protocol::access::Role;

use crate::{Api, ROOT};

/// Returns true if the request's user has a role.
pub fn may(api: &Api, role: Role, target: Target<'_>) -> bool {
    api.session().is_none_or(|session| session.with_state(|state| session.rights.allow(role, target, &state.pools)))
}

/// Renders the dialog that asks before an action, and shows why one has failed.
pub fn dialog() -> Markup {
    html! {
        dialog #confirm aria-labelledby="question" {
            form {
                p #question {}
                label #reason { "Reason (optional)" input name="reason" autocomplete="off"; }
                p.problem role="alert" {}
                div.actions {
                    button.primary type="submit" { "Confirm" }
                    button type="button" data-close { "Close" }
                }
            }
        }
    }
}

fn api_path(workload: &Workload) -> String {
    format!("{ROOT}/namespaces/{}/workloads/{}", workload.key.namespace, workload.key.name)
}

fn may_change(api: &Api, workload: &Workload) -> bool {
    may(api, Role::Submitter, Target::Workload(&workload.key.namespace, Some(&workload.pool)))
}

/// Renders the box that selects a workload for the actions [`of_selection`], unless it has ended.
pub fn checkbox(api: &Api, workload: &Workload) -> Markup {
    html! {
        @if may_change(api, workload) {
            input type="checkbox" data-select=(api_path(workload)) aria-label={ "Select " (workload.key) } disabled[workload.phase.is_terminal()];
        }
    }
}

/// Renders the actions on the selected workloads of a list.
pub fn of_selection(api: &Api) -> Markup {
    html! {
        @if may(api, Role::Submitter, Target::Shared) {
            form #selection .actions aria-label="Actions on the selected workloads" {
                label { input #select-all type="checkbox"; "Select all" }
                @for action in ["Hold", "Release", "Cancel"] { button type="button" data-each=(action) { (action) } }
                label { "Priority" input type="number" name="priority" required; }
                button { "Set priority" }
            }
        }
    }
}

/// Renders the actions of a workload. The style hides those that don't suit its current phase.
pub fn of_workload(api: &Api, workload: &Workload) -> Markup {
    let key = &workload.key;
    let path = api_path(workload);
    html! {
        @if may_change(api, workload) && workload.task.is_none() {
            div.actions role="group" aria-label="Actions" {
                button.if-active data-post={ (path) "/hold" } data-ask={ "Hold " (key) "? If it runs, it is stopped." } { "Hold" }
                button.if-held data-post={ (path) "/release" } { "Release" }
                button.if-live data-post={ (path) "/cancel" } data-ask={ "Cancel " (key) "? This is final." } data-reason { "Cancel" }
                @if workload.tasks.is_some() {
                    button.if-failed-tasks data-post={ (path) "/rerun" } data-ask={ "Run the failed tasks of " (key) " again?" } { "Rerun failed tasks" }
                } @else {
                    button.if-ended data-copy=(path) data-ask={ "Submit a copy of " (key) "?" } { "Rerun" }
                    button.if-failed data-copy=(path) data-replace
                        data-ask={ "Run " (key) " again under its own name? The workloads that depend on it can then start." } { "Rerun in place" }
                }
                form.if-live data-priority=(path) {
                    label { "Priority" input type="number" name="priority" value=(workload.spec.priority) required; }
                    button { "Set priority" }
                }
            }
        }
    }
}

/// Renders the actions of a cluster or a node. `path` follows `clusters/` in the API.
pub fn of_place(api: &Api, name: &str, path: &str, is_cordoned: bool) -> Markup {
    let path = format!("{ROOT}/clusters/{path}");
    html! {
        @if may(api, Role::Operator, Target::Everything) {
            div.actions {
                @if is_cordoned {
                    button data-post={ (path) "/uncordon" } aria-label={ "Uncordon " (name) } { "Uncordon" }
                } @else {
                    button data-post={ (path) "/cordon" } data-ask={ "Place nothing new on " (name) "?" } data-reason
                        aria-label={ "Cordon " (name) } { "Cordon" }
                }
                button data-post={ (path) "/drain" } data-ask={ "Drain " (name) "? Its preemptible workloads are stopped and queued again." }
                    data-reason aria-label={ "Drain " (name) } { "Drain" }
            }
        }
    }
}
