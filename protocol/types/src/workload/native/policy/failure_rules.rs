//! Checks a Job's `podFailurePolicy`.

use super::super::field::{Findings, ManifestField};
use crate::kubernetes::is_label_key;

/// Kubernetes' limit on rules, and on the conditions of one.
const MAX_RULES: usize = 20;
/// Kubernetes' limit on the exit codes of a rule.
const MAX_EXIT_CODES: usize = 255;

pub(super) fn check(spec: &ManifestField<'_>, findings: &mut Findings) {
    let policy = spec.get("podFailurePolicy");
    if !policy.is_set() {
        return;
    }
    let pod = spec.get("template").get("spec");
    for (field, forbidden, wanted) in [
        (pod.get("restartPolicy"), "OnFailure", "Never"),
        (spec.get("podReplacementPolicy"), "TerminatingOrFailed", "Failed"),
    ] {
        if field.as_str() == Some(forbidden) {
            field.report(format!("podFailurePolicy applies only to pods that have failed: write {wanted}"), findings);
        }
    }
    for rule in policy.get("rules").list_of_at_most(MAX_RULES, findings).iter().take(MAX_RULES) {
        let action = rule.get("action");
        let word = required_word(&action, &["Count", "FailIndex", "FailJob", "Ignore"], findings);
        if word == Some("FailIndex") && !spec.get("backoffLimitPerIndex").is_set() {
            action.report("FailIndex needs backoffLimitPerIndex: set that, or write FailJob", findings);
        }
        let exit_codes = rule.get("onExitCodes");
        let conditions = rule.get("onPodConditions").list_of_at_most(MAX_RULES, findings);
        match (exit_codes.is_set(), conditions.is_empty()) {
            (true, true) => check_exit_codes(&exit_codes, &pod, findings),
            (false, false) => conditions.iter().for_each(|condition| check_condition(condition, findings)),
            _ => rule.report("set either onExitCodes or onPodConditions", findings),
        }
    }
}

fn required_word<'a>(field: &ManifestField<'a>, words: &[&str], findings: &mut Findings) -> Option<&'a str> {
    field.require(&format!("write one of {}", words.join(", ")), findings);
    field.one_of(words, findings)
}

fn check_condition(condition: &ManifestField<'_>, findings: &mut Findings) {
    let kind = condition.get("type");
    if !kind.as_str().is_some_and(is_label_key) {
        kind.report("write the type of a pod's condition, such as DisruptionTarget", findings);
    }
    condition.get("status").one_of(&["True", "False", "Unknown"], findings);
}

fn check_exit_codes(requirement: &ManifestField<'_>, pod: &ManifestField<'_>, findings: &mut Findings) {
    let operator = required_word(&requirement.get("operator"), &["In", "NotIn"], findings);
    let container = requirement.get("containerName");
    if let Some(name) = container.text(findings) {
        let containers = ["containers", "initContainers"].map(|kind| pod.get(kind).list(findings));
        if !containers.iter().flatten().any(|known| known.get("name").as_str() == Some(name)) {
            container.report(format!("there is no container {name:?}: name one of the pod, or leave it out"), findings);
        }
    }
    let values = requirement.get("values");
    let entries = values.list_of_at_most(MAX_EXIT_CODES, findings);
    let codes: Option<Vec<i64>> = entries.iter().map(|code| code.value()?.as_i64()).collect();
    let problem = match codes.as_deref() {
        None | Some([]) => "write a list of exit codes, such as [1, 42]",
        Some(codes) if operator == Some("In") && codes.contains(&0) => "0 means success: remove it from the list",
        Some(codes) if !codes.is_sorted_by(|a, b| a < b) => "write each exit code once, in ascending order",
        Some(_) => return,
    };
    values.report(problem, findings);
}
