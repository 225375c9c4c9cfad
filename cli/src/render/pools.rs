//! The tree of pools with usage bars, and the table of ownership rules.

use std::collections::BTreeSet;

use protocol::pool::Quota;
use protocol::pool::objects::{OwnershipObject, PoolObject, PoolPart};
use protocol::pool::{Lending, Resource};

use super::Out;
use super::table::{Table, Tone, cell, known};

/// The width of a bar in characters.
const BAR: u128 = 24;

/// Formats the tree of pools.
pub fn tree(pools: &[PoolObject], resource: Option<&Resource>, out: &Out) -> String {
    let mut columns = vec!["POOL", "RESOURCE", "BAR", "#RESERVED", "#ENTITLED", "#HELD", "#IDLE", "#PENDING", "#LIMIT"];
    columns.extend(["#SHARE", "#QUEUED", "#RUNNING", "#BALANCE"]);
    let mut table = Table::new(&columns);
    for (line, pool) in lines(pools, None, "") {
        let shown = resources(pools, pool, resource, out);
        for (i, resource) in shown.iter().enumerate() {
            let name = if i == 0 { line.clone() } else { String::new() };
            table.row(row(name, pool, resource, fleet(pools, resource), i == 0));
        }
    }
    table.text(out) + &raised(pools) + &users(pools, out)
}

/// Formats the balances of users, if any pool has such balances.
fn users(pools: &[PoolObject], out: &Out) -> String {
    let mut table = Table::new(&["POOL", "USER", "#BALANCE"]);
    for pool in pools {
        for (user, balance) in pool.status.iter().flat_map(|status| &status.user_balances) {
            table.row(vec![cell(&pool.metadata.name), cell(user), cell(balance)]);
        }
    }
    if table.is_empty() { String::new() } else { format!("\n{}", table.text(out)) }
}

/// Prints the warnings of pools. Several may have the same one, which is printed once.
pub fn warn(pools: &[PoolObject], out: &Out) {
    let warnings: BTreeSet<_> =
        pools.iter().flat_map(|pool| &pool.status).flat_map(|status| &status.warnings).collect();
    warnings.into_iter().for_each(|warning| out.warn(warning));
}

/// Returns a line for each entitlement that is raised.
fn raised(pools: &[PoolObject]) -> String {
    let parts =
        pools.iter().flat_map(|pool| pool.status.iter().flat_map(|s| &s.resources).map(move |part| (pool, part)));
    let line = |(pool, (resource, part)): (&PoolObject, (&Resource, &PoolPart))| {
        let raised = part.raised.as_ref()?;
        let (name, to, until) = (&pool.metadata.name, &raised.to, &raised.until);
        Some(format!(
            "The entitlement of {name} is raised to {to} {resource} until {until}, to make up for what it missed.\n"
        ))
    };
    parts.filter_map(line).collect()
}

/// Returns the pools in the order of the tree, each with its name behind the lines of the tree.
fn lines<'a>(pools: &'a [PoolObject], parent: Option<&str>, indent: &str) -> Vec<(String, &'a PoolObject)> {
    let above = |p: &PoolObject| p.spec.parent.as_ref().map(ToString::to_string);
    let below: Vec<&PoolObject> = pools.iter().filter(|p| above(p).as_deref() == parent).collect();
    let mut found = vec![];
    for (i, pool) in below.iter().enumerate() {
        let last = i + 1 == below.len();
        let (branch, rest) = match (parent, last) {
            (None, _) => ("", ""),
            (_, true) => ("└─ ", "   "),
            (_, false) => ("├─ ", "│  "),
        };
        let name = pool.metadata.name.as_str();
        found.push((format!("{indent}{branch}{name}"), *pool));
        // The server allows fewer levels. The limit protects against cycles in responses of other
        // servers.
        if indent.chars().count() < 3 * 16 {
            found.extend(lines(pools, Some(name), &format!("{indent}{rest}")));
        }
    }
    found
}

/// Returns the resources that the rows of a pool show.
fn resources(pools: &[PoolObject], pool: &PoolObject, requested: Option<&Resource>, out: &Out) -> Vec<Resource> {
    if let Some(requested) = requested {
        return vec![requested.clone()];
    }
    if out.wide() {
        return pool.status.iter().flat_map(|s| s.resources.keys().cloned()).collect();
    }
    let gpus = fleet(pools, &Resource::Gpu) > 0;
    let named =
        pools.iter().any(|p| p.spec.resources.0.keys().any(|r| matches!(r, Resource::Gpu | Resource::Model(_))));
    vec![if gpus || named { Resource::Gpu } else { Resource::Cpu }]
}

fn part<'a>(pool: &'a PoolObject, resource: &Resource) -> Option<&'a PoolPart> {
    pool.status.as_ref()?.resources.get(resource)
}

/// Parses an amount of the server; 0 if it is invalid.
fn amount(resource: &Resource, text: Option<&str>) -> u64 {
    text.and_then(|text| resource.parse(text).ok()).unwrap_or(0)
}

/// Returns the entitlement of all top-level pools together.
fn fleet(pools: &[PoolObject], resource: &Resource) -> u64 {
    let top = pools.iter().filter(|p| p.spec.parent.is_none());
    let of = |p: &PoolObject| {
        let part = part(p, resource);
        let entitled = amount(resource, part.map(|p| p.entitlement.as_str()));
        entitled.max(amount(resource, part.map(|p| p.allocated.as_str())))
    };
    top.map(of).fold(0, u64::saturating_add)
}

fn row(name: String, pool: &PoolObject, resource: &Resource, fleet: u64, first: bool) -> Vec<(String, Tone)> {
    let status = pool.status.clone().unwrap_or_default();
    let part = part(pool, resource).cloned().unwrap_or_default();
    let of = |text: &str| amount(resource, Some(text));
    let (held, entitled) = (of(&part.allocated), of(&part.entitlement));
    let idle = amount(resource, part.idle.as_deref());
    let fixed = if part.lending == Lending::Static { " static" } else { "" };
    let held_tone = if held > entitled { Tone::Pending } else { Tone::Plain };
    let count = |n: u64| known(first.then_some(n));
    let text = |text: &str| cell(if text.is_empty() { "0" } else { text });
    // The row of all GPUs also stands for the quotas of single models.
    let with_models =
        |field: fn(&Quota) -> Option<u64>| pool.spec.describe_gpus(field).filter(|_| *resource == Resource::Gpu);
    let reserved = with_models(|quota| Some(quota.reservation).filter(|amount| *amount > 0));
    vec![
        cell(name),
        cell(resource),
        cell(bar(held, idle, entitled, fleet)),
        cell(format!("{}{fixed}", text(reserved.as_ref().unwrap_or(&part.reservation)).0)),
        text(&part.entitlement),
        (text(&part.allocated).0, held_tone),
        known(part.idle.as_deref()),
        text(&part.pending),
        known(with_models(|quota| quota.limit).or(part.limit.clone())),
        cell(part.share.max(1)),
        count(status.queued),
        count(status.running),
        known(part.balance.as_deref()),
    ]
}

/// Draws a bar that stands for the whole fleet: used, idle, beyond the entitlement, and unused
/// entitlement.
fn bar(held: u64, idle: u64, entitled: u64, fleet: u64) -> String {
    let at = |amount: u64| match fleet {
        0 => 0,
        fleet => (u128::from(amount.min(fleet)) * BAR).div_ceil(u128::from(fleet)),
    };
    let (used, in_zones) = (at(held.saturating_sub(idle)), at(entitled));
    let held = at(held);
    let mark = |i: u128| match i {
        _ if i >= held && i < in_zones => '-',
        _ if i >= held => '.',
        _ if i >= in_zones => '!',
        _ if i >= used => 'o',
        _ => '#',
    };
    format!("[{}]", (0..BAR).map(mark).collect::<String>())
}

/// Formats a table of ownership rules.
pub fn rules(rules: &[OwnershipObject], out: &Out) -> String {
    let mut table = Table::new(&["OWNER", "POOL", "PARENT", "LEADS TO"]);
    for rule in rules {
        table.row(vec![
            cell(&rule.metadata.name),
            known(rule.spec.pool.as_ref()),
            known(rule.spec.parent.as_ref()),
            known(rule.status.as_ref().map(|s| &s.pool)),
        ]);
    }
    if table.is_empty() {
        "No ownership rules: workloads without a pool use default.\n".into()
    } else {
        table.text(out)
    }
}
