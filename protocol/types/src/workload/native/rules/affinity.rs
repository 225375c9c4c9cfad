//! Required pod affinity and anti-affinity, and topology spread constraints.

use super::super::field::{Findings, ManifestField};
use super::super::labels::SAME_VALUE;
use super::super::selectors::{MAX_CONDITIONS, label_key, requirement};
use super::REQUIRED;
use crate::kubernetes::{
    AffinityTerm, LabelOperator, LabelRequirement, SpreadConstraint, is_label_key, is_label_value,
};

/// The most terms of a pod affinity or anti-affinity, and the most spread constraints.
const MAX_TERMS: usize = 64;
const LABEL_SYNTAX: &str = "it is not a valid label: write up to 63 of a-z, A-Z, 0-9, '-', '_' and '.'";

/// Reads the required terms of a `podAffinity` or `podAntiAffinity`.
pub(super) fn terms(affinity: &ManifestField<'_>, findings: &mut Findings) -> Vec<AffinityTerm> {
    let terms = affinity.get(REQUIRED).list_of_at_most(MAX_TERMS, findings);
    terms.iter().filter_map(|field| term(field, findings)).collect()
}

fn term(field: &ManifestField<'_>, findings: &mut Findings) -> Option<AffinityTerm> {
    let namespaces = field.get("namespaces").list_of_at_most(MAX_CONDITIONS, findings);
    Some(AffinityTerm {
        topology_key: label_key(&field.get("topologyKey"), findings)?.to_owned(),
        selector: pod_selector(field, findings),
        namespaces: namespaces.iter().filter_map(|name| name.text(findings)).map(str::to_owned).collect(),
        namespace_selector: selector(&field.get("namespaceSelector"), findings),
    })
}

/// Warns of the first rule that only changes the scheduler's scores. A pinned pod has one node to choose from.
pub(super) fn warn_of_preferences(affinity: &ManifestField<'_>, spec: &ManifestField<'_>, findings: &mut Findings) {
    let kinds = ["nodeAffinity", "podAffinity", "podAntiAffinity"];
    let preferred = kinds.map(|kind| affinity.get(kind).get("preferredDuringSchedulingIgnoredDuringExecution"));
    let preferred = preferred.into_iter().filter(|field| field.value().is_some_and(|terms| !terms[0].is_null()));
    let constraints = spec.get("topologySpreadConstraints").list(&mut Findings::default());
    let soft =
        constraints.into_iter().filter(|field| field.get("whenUnsatisfiable").as_str() == Some("ScheduleAnyway"));
    if let Some(field) = preferred.chain(soft).next() {
        field.warn("Tidewater chooses the nodes without this preference: make it a hard rule if it matters", findings);
    }
}

/// Reads the spread constraints of a pod that can keep it from being scheduled.
pub(super) fn spread(spec: &ManifestField<'_>, findings: &mut Findings) -> Vec<SpreadConstraint> {
    let constraints = spec.get("topologySpreadConstraints").list_of_at_most(MAX_TERMS, findings);
    constraints.iter().filter_map(|field| spread_constraint(field, findings)).collect()
}

fn spread_constraint(field: &ManifestField<'_>, findings: &mut Findings) -> Option<SpreadConstraint> {
    let action = field.get("whenUnsatisfiable");
    action.require("write DoNotSchedule or ScheduleAnyway", findings);
    if action.one_of(&["DoNotSchedule", "ScheduleAnyway"], findings)? != "DoNotSchedule" {
        return None;
    }
    let max_skew = field.get("maxSkew");
    max_skew.require("write 1 or more", findings);
    let policies = ["Honor", "Ignore"];
    Some(SpreadConstraint {
        topology_key: label_key(&field.get("topologyKey"), findings)?.to_owned(),
        selector: pod_selector(field, findings),
        max_skew: max_skew.positive_count(findings)?,
        min_domains: field.get("minDomains").positive_count(findings).unwrap_or(1),
        ignores_node_affinity: field.get("nodeAffinityPolicy").one_of(&policies, findings) == Some("Ignore"),
        honors_taints: field.get("nodeTaintsPolicy").one_of(&policies, findings) == Some("Honor"),
    })
}

/// Reads the `labelSelector` of a term, with the keys whose values come from the pod itself.
fn pod_selector(term: &ManifestField<'_>, findings: &mut Findings) -> Option<Vec<LabelRequirement>> {
    let mut conditions = selector(&term.get("labelSelector"), findings);
    for (name, operator) in [("matchLabelKeys", LabelOperator::In), ("mismatchLabelKeys", LabelOperator::NotIn)] {
        let field = term.get(name);
        for key in field.list_of_at_most(MAX_CONDITIONS, findings) {
            let Some(conditions) = &mut conditions else {
                field.report("it needs a selector: add labelSelector: {}", findings);
                return None;
            };
            let same = label_key(&key, findings).map(|key| LabelRequirement::equals(key, SAME_VALUE));
            conditions.extend(same.map(|same| LabelRequirement { operator, ..same }));
        }
    }
    conditions
}

fn selector(field: &ManifestField<'_>, findings: &mut Findings) -> Option<Vec<LabelRequirement>> {
    field.value()?;
    let mut conditions = vec![];
    for (key, value) in field.get("matchLabels").entries() {
        let text = value.text(findings).unwrap_or_default();
        if !is_label_key(key) || !is_label_value(text) {
            value.report(LABEL_SYNTAX, findings);
        }
        conditions.push(LabelRequirement::equals(key, text));
    }
    for expression in field.get("matchExpressions").list(findings) {
        let operator = expression.get("operator");
        if !matches!(operator.as_str(), Some("In" | "NotIn" | "Exists" | "DoesNotExist")) {
            operator.report("write In, NotIn, Exists or DoesNotExist", findings);
        } else if let Some(condition) = requirement(&expression, findings) {
            if !condition.values.iter().all(|value| is_label_value(value)) {
                expression.get("values").report(LABEL_SYNTAX, findings);
            }
            conditions.push(condition);
        }
    }
    field.limit(conditions.len(), MAX_CONDITIONS, findings);
    Some(conditions)
}
