//! Tells a waiting workload which nodes are on their way, or why none are.

use itertools::Itertools;
use protocol::ids::UnixMs;
use protocol::resources::Span;

use super::{Arrivals, Inventory, Offer, PossibleFleet};
use crate::capacity::Capacity;
use crate::plan::PlannerMemory;
use crate::queue::scale_up::Prospect;
use crate::queue::scale_up::ScaleSearch;
use crate::state::{ScaleUp, State, Workload};

/// The most node groups whose obstacles are named.
const NAMED_GROUPS: usize = 4;

fn span(from: UnixMs, until: UnixMs) -> Span {
    Span(until.0.saturating_sub(from.0)).about()
}

fn nodes(count: u32) -> String {
    if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") }
}

fn demands(scale_up: &ScaleUp) -> String {
    let one = |group, count| format!("{} of group {}/{group}", nodes(count), scale_up.cluster);
    scale_up.demands.iter().map(|demand| one(&demand.group, demand.nodes)).join(" and ")
}

/// Returns the parts of a queued workload's summary that concern growth.
pub(crate) fn describe(
    state: &State,
    (capacity, memory): (&Capacity, &PlannerMemory),
    workload: &Workload,
    now: UnixMs,
) -> Vec<String> {
    let fleet = PossibleFleet::new(state, capacity, Offer::Allowed, now);
    let inventory = &fleet.inventory;
    if let Some(own) = inventory.arrivals.iter().find(|arrivals| arrivals.workload.uid == workload.uid) {
        return vec![progress(own, now)];
    }
    let pass = ScaleSearch::new(state, &fleet.capacity, memory, now);
    let mut parts = match pass.plan_scale_ups(&fleet, Some(workload.uid)).prospect {
        Some(Prospect::Requests(scale_up)) => vec![format!("it is about to request {}", demands(&scale_up))],
        Some(Prospect::Shares(cluster)) => vec![format!("it fits on nodes that are on their way to {cluster}")],
        Some(Prospect::StartsSooner) => {
            vec!["no nodes are requested, because it can start before they would boot".into()]
        }
        Some(Prospect::NeedsNone) => vec!["no nodes are requested, because existing ones have room for it".into()],
        Some(Prospect::OverLimit(limit)) => vec![format!("no nodes are requested: {limit}")],
        None => obstacles(state, (capacity, memory), inventory, workload, now),
    };
    let held: usize = inventory.arrivals.iter().map(|arrivals| arrivals.held_rows().count()).sum();
    if held > 0 {
        parts.push(format!("gangs that wait for more nodes hold {}", nodes(held as u32)));
    }
    parts
}

fn progress(arrivals: &Arrivals<'_>, now: UnixMs) -> String {
    let ScaleUp { requested_at, expected_at, deadline, .. } = *arrivals.scale_up;
    let arrived = arrivals.rows().count();
    let rest = match expected_at > now && arrived < arrivals.requested() {
        true => format!("all are expected in {}", span(now, expected_at)),
        false => format!("they are released in {} unless it can start", span(now, deadline)),
    };
    format!(
        "it requested {} {} ago: {arrived} of {} have arrived{}, and {rest}",
        demands(arrivals.scale_up),
        span(requested_at, now),
        arrivals.requested(),
        arrivals.without_gpus()
    )
}

/// Explains why the groups that suit a gang don't grow for it.
fn obstacles(
    state: &State,
    (capacity, memory): (&Capacity, &PlannerMemory),
    inventory: &Inventory<'_>,
    workload: &Workload,
    now: UnixMs,
) -> Vec<String> {
    let fleet = PossibleFleet::unbounded(state, capacity, &workload.spec);
    let mut pass = ScaleSearch::new(state, &fleet.capacity, memory, now);
    let needed = pass.needed_growth(&fleet, workload).into_iter().map(|(stock, count)| {
        let stock = &inventory.stocks[stock];
        let obstacle =
            inventory.obstacle(stock, count).unwrap_or_else(|| "workloads ahead of it get what is left".into());
        format!("group {}/{} can't add {}: {obstacle}", stock.cluster.info.name, stock.group.name, nodes(count))
    });
    let mut parts: Vec<String> = needed.unique().take(NAMED_GROUPS).collect();
    if parts.is_empty() {
        parts.push("no node group could add nodes that suit it".into());
    }
    parts
}
