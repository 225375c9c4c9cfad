//! Reads a Job's `successPolicy`.

use super::super::field::{Findings, ManifestField};
use super::{SuccessRule, count};
use crate::workload::IndexSet;

/// Kubernetes' limit on rules.
const MAX_RULES: usize = 20;
/// Kubernetes' limit on `succeededIndexes`, in bytes.
const MAX_INDEXES_TEXT: usize = 64 * 1024;

pub(super) fn read(policy: &ManifestField<'_>, completions: u32, findings: &mut Findings) -> Vec<SuccessRule> {
    let rules = policy.get("rules").list_of_at_most(MAX_RULES, findings);
    if policy.is_set() && rules.is_empty() {
        policy.get("rules").report("it is empty: add a rule, or leave successPolicy out", findings);
    }
    rules.iter().filter_map(|written| rule(written, completions, findings)).collect()
}

/// Returns `None` for a rule that is never met.
fn rule(rule: &ManifestField<'_>, completions: u32, findings: &mut Findings) -> Option<SuccessRule> {
    let listed = rule.get("succeededIndexes");
    let counted = rule.get("succeededCount");
    if !listed.is_set() && !counted.is_set() {
        rule.report("set succeededIndexes, succeededCount or both", findings);
    }
    let indexes = if listed.is_set() { Some(indexes(&listed, completions, findings)?) } else { None };
    let candidates = indexes.as_ref().map_or(completions, IndexSet::len);
    match count(&counted, findings) {
        Some(count) if count > candidates => {
            counted.report(format!("it exceeds the number of indexes: write at most {candidates}"), findings);
            None
        }
        _ if candidates == 0 => None,
        // The Job controller evaluates the rules only once some index has succeeded.
        Some(0) => Some(SuccessRule { indexes: None, count: Some(1) }),
        count => Some(SuccessRule { indexes, count }),
    }
}

fn indexes(field: &ManifestField<'_>, completions: u32, findings: &mut Findings) -> Option<IndexSet> {
    let text = field.text(findings)?;
    if text.is_empty() {
        return Some(IndexSet::default());
    }
    // Kubernetes is stricter than `IndexSet`.
    let bounds: Option<Vec<u32>> = text.split([',', '-']).map(|bound| bound.parse().ok()).collect();
    let highest = bounds.filter(|bounds| bounds.is_sorted_by(|a, b| a < b)).and_then(|mut bounds| bounds.pop());
    let problem = match highest.zip(text.parse::<IndexSet>().ok()) {
        _ if text.len() > MAX_INDEXES_TEXT => format!("it exceeds {MAX_INDEXES_TEXT} bytes: write ranges"),
        Some((highest, indexes)) if highest < completions => return Some(indexes),
        Some((highest, _)) => format!("there is no index {highest}: write indexes below {completions}"),
        None => "write ascending indexes and ranges without spaces, such as 0,2-5".into(),
    };
    field.report(problem, findings);
    None
}
