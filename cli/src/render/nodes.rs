//! The table of the fleet's nodes.

use protocol::api::{FleetNode, NodeCondition, NodeConditionKind as Kind};

use super::table::{Table, Tone, cell, known};
use super::{Out, age};

/// Formats a table with one line for each node. Several conditions have the same order in all columns.
pub fn list(nodes: &[FleetNode], out: &Out) -> String {
    if nodes.is_empty() {
        return "No nodes match.\n".into();
    }
    let mut columns = vec!["NODE", "STATE", "GPU", "#GPUS", "#RUNNING"];
    columns.extend(out.wide().then_some("ZONE"));
    let shows_domains = out.wide() && nodes.iter().any(|node| !node.domains.is_empty());
    columns.extend(shows_domains.then_some("DOMAINS"));
    columns.extend(["SINCE", "REASON"]);
    let mut table = Table::new(&columns);
    for node in nodes {
        let name = format!("{}/{}", node.cluster, node.name);
        let mut cells = vec![cell(name), state(node), known(node.sku.as_ref()), cell(node.gpus), cell(node.running)];
        cells.extend(out.wide().then(|| known(node.zone.as_ref())));
        let domains: Vec<String> = node.domains.iter().map(|(level, path)| format!("{level}={path}")).collect();
        cells.extend(shows_domains.then(|| known(Some(domains.join(",")).filter(|text| !text.is_empty()))));
        cells.push(known(joined(node, ",", |condition| age::since(Some(&condition.since)).unwrap_or_default())));
        cells.push(known(joined(node, "; ", |condition| condition.reason.clone())));
        table.row(cells);
    }
    table.text(out)
}

fn joined(node: &FleetNode, separator: &str, text: impl Fn(&NodeCondition) -> String) -> Option<String> {
    let parts: Vec<String> = node.conditions.iter().map(text).filter(|part| !part.is_empty()).collect();
    (!parts.is_empty()).then(|| parts.join(separator))
}

fn state(node: &FleetNode) -> (String, Tone) {
    let is_fault =
        |condition: &NodeCondition| matches!(condition.kind, Kind::Unhealthy | Kind::Unreachable | Kind::Quarantined);
    match joined(node, ",", |condition| condition.kind.to_string()) {
        None => ("Ready".into(), Tone::Good),
        Some(kinds) if node.conditions.iter().any(is_fault) => (kinds, Tone::Bad),
        Some(kinds) => (kinds, Tone::Pending),
    }
}
