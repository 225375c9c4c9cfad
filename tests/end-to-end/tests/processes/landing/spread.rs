//! Checks topology spread. The scheduler's own check is vacuous for a pod that is pinned to one node, because it
//! compares only the domains that the pod's node affinity allows.

use std::collections::BTreeMap;

use anyhow::ensure;
use serde_json::Value;

use super::layout::{Layout, number};
use super::objects::{Gang, REQUIRED, hard_taints, items};
use crate::api::text;

/// Checks the constraints as the gang's author wrote them. No counted pod may have come or gone since it started.
pub fn check(gang: &Gang, layout: &Layout) -> anyhow::Result<()> {
    let spec = &gang.template["spec"];
    for constraint in items(&spec["topologySpreadConstraints"]) {
        let is_eligible = |node: &&Value| {
            (constraint["nodeAffinityPolicy"] == "Ignore" || selects(spec, node))
                && (constraint["nodeTaintsPolicy"] != "Honor" || tolerates(spec, node))
        };
        let key = text(&constraint["topologyKey"]);
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        let mut used = vec![];
        for node in layout.nodes.iter().filter(is_eligible) {
            let Some(domain) = node["metadata"]["labels"][&key].as_str() else { continue };
            let counted = layout.pods_on(node).filter(|pod| matches(&constraint["labelSelector"], pod));
            *counts.entry(domain).or_default() += counted.count() as u64;
            let members = layout.pods_on(node).filter(|pod| pod["metadata"]["labels"]["app"] == gang.name);
            used.extend(members.map(|_| domain));
        }
        ensure!(used.len() == gang.members, "some members are in no domain of {key}");
        let has_enough_domains = counts.len() as u64 >= number(&constraint["minDomains"]);
        let fewest = counts.values().copied().min().filter(|_| has_enough_domains).unwrap_or(0);
        let limit = fewest + number(&constraint["maxSkew"]);
        ensure!(used.iter().all(|domain| counts[domain] <= limit), "its spread over {key} is {counts:?}");
    }
    Ok(())
}

fn selects(spec: &Value, node: &Value) -> bool {
    let mut selector = spec["nodeSelector"].as_object().into_iter().flatten();
    let terms = items(&spec["affinity"]["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]);
    selector.all(|(key, value)| node["metadata"]["labels"][key] == *value)
        && (terms.is_empty() || terms.iter().any(|term| matches(term, node)))
}

fn tolerates(spec: &Value, node: &Value) -> bool {
    let is_tolerated = |taint: &Value| items(&spec["tolerations"]).iter().any(|one| one["key"] == taint["key"]);
    hard_taints(node).all(is_tolerated)
}

fn matches(selector: &Value, object: &Value) -> bool {
    items(&selector["matchExpressions"]).iter().all(|expression| {
        let label = &object["metadata"]["labels"][text(&expression["key"])];
        let values = items(&expression["values"]);
        match &*text(&expression["operator"]) {
            "In" => values.contains(label),
            "NotIn" => !values.contains(label),
            "Exists" => label.is_string(),
            "DoesNotExist" => label.is_null(),
            "Gt" => label.is_string() && number(label) > number(&values[0]),
            "Lt" => label.is_string() && number(label) < number(&values[0]),
            other => unreachable!("the API server accepts no operator {other}"),
        }
    })
}
