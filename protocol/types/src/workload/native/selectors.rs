//! Tolerations, node selectors and node affinities of pods.

use serde::Deserialize;

use super::field::{Findings, ManifestField};
use super::level_6;
use super::reading::Reading;
use super::rules::REQUIRED;
use crate::kubernetes::{LabelOperator, LabelRequirement, NODE_NAME, PodConstraints, Toleration, is_label_key};

/// The most terms of a node affinity. A list of nodes needs one for each.
const MAX_NODE_TERMS: usize = 1024;
/// The most conditions of one selector or term.
pub(super) const MAX_CONDITIONS: usize = 1024;
const KEY_SYNTAX: &str = "write the key of a label, such as topology.kubernetes.io/zone";

/// Reads the constraints of a pod from its specification.
pub(super) fn of_pod(spec: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> PodConstraints {
    constraints(&[spec], &spec.get("nodeSelector").entries(), reading, findings)
}

/// Reads the constraints of a pod with this node selector. `specs` have fields of a pod's specification; the first
/// affinity counts.
pub(super) fn constraints(
    specs: &[&ManifestField<'_>],
    node_selector: &[(&str, ManifestField<'_>)],
    reading: Reading<'_>,
    findings: &mut Findings,
) -> PodConstraints {
    let mut constraints = PodConstraints::default();
    for spec in specs {
        constraints.tolerations.extend(spec.get("tolerations").list(findings).iter().map(toleration));
    }
    if let Some(first) = specs.first() {
        first.get("nodeSelector").limit(node_selector.len(), MAX_CONDITIONS, findings);
    }
    for (key, value) in node_selector {
        if !is_label_key(key) {
            findings.on_submission(|findings| value.report(KEY_SYNTAX, findings));
        }
        constraints.selector.extend(value.as_str().map(|value| LabelRequirement::equals(key, value)));
    }
    if let Some(affinity) = specs.iter().map(|spec| spec.get("affinity")).find(ManifestField::is_set) {
        let terms = affinity.get("nodeAffinity").get(REQUIRED).get("nodeSelectorTerms");
        let terms = terms.list_of_at_most(MAX_NODE_TERMS, findings);
        constraints.terms = terms.iter().map(|field| term(field, findings)).collect();
    }
    if reading.is_for_level_6 {
        level_6::keep_reported_labels(&mut constraints);
    }
    drop_empty_terms(&mut constraints.terms);
    constraints
}

/// An empty term matches no node in Kubernetes, but an empty list of conditions would match all.
fn drop_empty_terms(terms: &mut Vec<Vec<LabelRequirement>>) {
    if !terms.is_empty() && terms.iter().all(Vec::is_empty) {
        terms.push(vec![LabelRequirement { key: NODE_NAME.into(), operator: LabelOperator::In, values: vec![] }]);
    }
    terms.retain(|term| !term.is_empty());
}

fn term(field: &ManifestField<'_>, findings: &mut Findings) -> Vec<LabelRequirement> {
    let expressions = field.get("matchExpressions").list(findings);
    let mut conditions: Vec<_> = expressions.iter().filter_map(|field| requirement(field, findings)).collect();
    findings.on_submission(|findings| {
        let fields = field.get("matchFields").list(findings);
        conditions.extend(fields.iter().filter_map(|field| name_requirement(field, findings)));
    });
    field.limit(conditions.len(), MAX_CONDITIONS, findings);
    if conditions.is_empty() {
        field.warn("an empty term matches no node: add a condition, or leave it out", findings);
    }
    conditions
}

/// Reads an entry of `matchExpressions`.
pub(super) fn requirement(field: &ManifestField<'_>, findings: &mut Findings) -> Option<LabelRequirement> {
    let Some(operator) = field.get("operator").value().and_then(|name| LabelOperator::deserialize(name).ok()) else {
        field.get("operator").report("write In, NotIn, Exists, DoesNotExist, Gt or Lt", findings);
        return None;
    };
    let key = findings.on_submission(|findings| label_key(&field.get("key"), findings))?;
    let list = field.get("values");
    let values: Vec<_> = list.list(findings).iter().filter_map(ManifestField::as_str).map(str::to_owned).collect();
    let problem = match (operator, &values[..]) {
        (LabelOperator::In | LabelOperator::NotIn, []) => Some("needs values: list at least one, as text"),
        (LabelOperator::Exists | LabelOperator::DoesNotExist, [_, ..]) => Some("takes no values: leave them out"),
        (LabelOperator::Gt | LabelOperator::Lt, [bound]) if bound.parse::<i64>().is_ok() => None,
        (LabelOperator::Gt | LabelOperator::Lt, _) => Some("compares numbers: list one whole number, in quotes"),
        _ => None,
    };
    if let Some(problem) = problem {
        findings.on_submission(|findings| list.report(format!("{operator:?} {problem}"), findings));
    }
    Some(LabelRequirement { key: key.to_owned(), operator, values })
}

/// Reads an entry of `matchFields`.
fn name_requirement(field: &ManifestField<'_>, findings: &mut Findings) -> Option<LabelRequirement> {
    let valid = requirement(field, &mut Findings::default()).filter(|LabelRequirement { key, operator, values }| {
        key == "metadata.name" && matches!(operator, LabelOperator::In | LabelOperator::NotIn) && values.len() == 1
    });
    if valid.is_none() {
        field.report("write the key metadata.name, the operator In or NotIn, and one value", findings);
    }
    Some(LabelRequirement { key: NODE_NAME.into(), ..valid? })
}

/// Reads the key of a label, which is required.
pub(super) fn label_key<'a>(field: &ManifestField<'a>, findings: &mut Findings) -> Option<&'a str> {
    field.parse_required(|key| is_label_key(key).then_some(key).ok_or(KEY_SYNTAX), KEY_SYNTAX, findings)
}

fn toleration(field: &ManifestField<'_>) -> Toleration {
    let text = |name: &str| field.get(name).as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let is_any_value = text("operator").as_deref() == Some("Exists");
    Toleration {
        key: text("key"),
        value: (!is_any_value).then(|| text("value").unwrap_or_default()),
        effect: text("effect"),
    }
}

/// Returns the values that constraints allow for a label, or none if they don't list them.
pub(super) fn allowed_values<'c>(constraints: &'c PodConstraints, key: &str) -> Vec<&'c str> {
    let in_term = |term: &'c [LabelRequirement]| -> Option<Vec<&'c str>> {
        let of_label = || constraints.selector.iter().chain(term).filter(|requirement| requirement.key == key);
        let listed = of_label().find(|requirement| requirement.operator == LabelOperator::In)?;
        let is_allowed = |value: &&String| of_label().all(|requirement| requirement.allows(Some(value)));
        Some(listed.values.iter().filter(is_allowed).map(String::as_str).collect())
    };
    let by_terms = constraints.terms.iter().map(|term| in_term(term)).collect::<Option<Vec<_>>>();
    by_terms.filter(|terms| !terms.is_empty()).map(|terms| terms.concat()).or_else(|| in_term(&[])).unwrap_or_default()
}
