//! `/ui/pools`: the tree of pools with their GPUs, and the budgets.

use std::collections::BTreeMap;

use axum::response::Response;
use coordinator::handle::{Consistency, View};
use engine::plan::{self, PoolSummary};
use maud::{Markup, html};
use protocol::api::history::{BudgetState, BudgetStatus};
use protocol::budget::{EACH_USER, Unit};
use protocol::ids::PoolName;
use protocol::pool::{Amounts, PoolSpec, Resource};
use protocol::resources::Gpus;

use super::forms::{self, amount};
use super::frame;
use crate::config::pools::{hours, user_balances};
use crate::past::budgets;
use crate::sign_in::Session;
use crate::{Api, format};

pub async fn get(api: Api) -> Response {
    let tenant = api.tenant();
    let content = move |view: &View<'_>| html! { (tree(view, tenant.as_deref())) (budget_table(&budgets::visible(view, tenant.as_deref()))) };
    frame::view(&api, ("Pools", "/ui/pools"), &html! {}, api.read_aside(Consistency::Stale, content).await)
}

fn tree(view: &View<'_>, tenant: Option<&Session>) -> Markup {
    let summaries = plan::pools(view.state, view.capacity, view.now);
    let mut children: BTreeMap<Option<&PoolName>, Vec<_>> = BTreeMap::new();
    for (name, spec) in view.state.pools.all().into_iter().rev() {
        children.entry(spec.parent.as_ref()).or_default().push((name, spec));
    }
    let mut stack: Vec<_> = children.remove(&None).into_iter().flatten().map(|pool| (pool, 0)).collect();
    let mut rows = vec![];
    while let Some(((name, spec), depth)) = stack.pop() {
        rows.push(row(name, spec, depth, &summaries.get(name).cloned().unwrap_or_default()));
        stack.extend(children.remove(&Some(name)).into_iter().flatten().map(|child| (child, depth + 1)));
    }
    let headers = [
        "Pool",
        "#Reserved",
        "#Limit",
        "#Share",
        "#Entitled",
        "#Held",
        "#Idle",
        "#Waiting",
        "#Balance",
        "#Running",
        "#Queued",
        "Usage",
    ];
    html! {
        p.lead { "Amounts are GPUs, and include the pools below. Running and Queued count workloads. "
            "A balance is the GPU-hours by which a pool has fallen behind its entitlement." }
        section { (forms::table("Pools", &headers, &html! { @for row in rows { (row) } })) }
        (user_table(&summaries, tenant))
    }
}

fn user_table(summaries: &BTreeMap<PoolName, PoolSummary>, tenant: Option<&Session>) -> Markup {
    let all = summaries.iter().flat_map(|(pool, summary)| user_balances(summary, tenant).map(move |user| (pool, user)));
    let all = Vec::from_iter(all);
    let rows = html! { @for (pool, (user, balance)) in &all { tr { td.nowrap { (pool) } td { (user) } td.num { (balance) } } } };
    html! {
        @if !all.is_empty() {
            section { h2 { "Balances of users" } (forms::table("Balances of users", &["Pool", "User", "#Balance"], &rows)) }
        }
    }
}

fn row(name: &PoolName, spec: &PoolSpec, depth: usize, summary: &PoolSummary) -> Markup {
    let gpus = |amounts: &Amounts| Gpus(amounts.of(&Resource::Gpu));
    let quota = spec.quota(&Resource::Gpu);
    html! {
        tr {
            td.nowrap.branch[depth > 0] style={ "--depth:" (depth) } { a href={ "/ui/workloads?pool=" (name) } { (name) } }
            td.num.nowrap { (spec.describe_gpus(|quota| Some(quota.reservation).filter(|amount| *amount > 0)).unwrap_or("0".into())) }
            td.num.nowrap { (spec.describe_gpus(|quota| quota.limit).unwrap_or("none".into())) }
            td.num { (quota.share) }
            td.num { (gpus(&summary.entitled)) }
            td.num { (gpus(&summary.held)) }
            // Without measurements, 0 would be a guess.
            td.num { @if gpus(&summary.idle).0 > 0 { (gpus(&summary.idle)) } @else { "–" } }
            td.num { (gpus(&summary.pending)) }
            td.num { (summary.balances.get(&Resource::Gpu).map_or("–".into(), |balance| hours(&Resource::Gpu, *balance))) }
            td.num { (format::number(summary.running)) }
            td.num { (format::number(summary.queued)) }
            td.nowrap { a href={ "/ui/usage?by=user&pool=" (name) } aria-label={ "Usage of " (name) } { "by user" } }
        }
    }
}

fn budget_table(budgets: &[BudgetStatus]) -> Markup {
    let rows = html! {
        @for budget in budgets {
            tr {
                td.nowrap { (budget.pool) }
                td { (match budget.user.as_deref() { None => "all together", Some(EACH_USER) => "each other user", Some(user) => user }) }
                td.num.nowrap { (amount(budget.used)) " of " (amount(budget.limit)) }
                td.nowrap { (if budget.unit == Unit::Cost { "cost" } else { "GPU-hours" }) " a " (budget.period) }
                td { progress value=(budget.used) max=(budget.limit) aria-label="Used" {} }
                td.nowrap {
                    @match budget.state {
                        BudgetState::Ok => { span.tag.ready { "ok" } }
                        BudgetState::Warning => { span.tag.stale { "nearly used up" } }
                        BudgetState::Exhausted => { span.tag.lost { "new work waits" } }
                    }
                }
                td.nowrap { (format::timestamp(budget.renews_at).get(..10).unwrap_or_default()) }
            }
        }
    };
    html! {
        section {
            h2 { "Budgets" }
            @if budgets.is_empty() {
                p.empty { "There are none that you may see. A pool lists its budgets in " code { "spec.budgets" } "." }
            } @else {
                (forms::table("Budgets", &["Pool", "User", "#Used", "Unit", "Progress", "State", "Renews"], &rows))
            }
        }
    }
}
