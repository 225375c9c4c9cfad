//! Lays out a `Job` that was handed in. Its pods are one group.

use serde_json::{Value, json};

use super::super::super::kinds::{Kind, Manifest};
use super::super::super::run_policy::rules::JobRules;
use super::super::batch::{INDEX, failure_policy, sample};
use super::super::error::ManifestError;
use super::super::fields::{field_variable, push, remove, variable};
use super::super::guard::DefaultCommand;
use super::super::layout::{FrameworkObjects, Layout};
use super::task::{INDEX_VARIABLE, add_index_variable};

/// The most rules that Kubernetes accepts in a `podFailurePolicy`.
const MAX_FAILURE_RULES: usize = 20;

pub(super) fn objects(layout: &Layout<'_>, mut object: Value) -> Result<FrameworkObjects, ManifestError> {
    let Some(placement) = layout.order.placement.first() else {
        return Err(ManifestError::NoPlacement("workers".into()));
    };
    let group = placement.group.as_str();
    let name = layout.object_name();
    object["metadata"] = layout.native_metadata(&object, &name, layout.labels_of(group));
    let spec = &mut object["spec"];
    let env = set_completions(spec, layout);
    let member_name = if env.is_empty() { group.to_owned() } else { format!("{group}-$(TIDEWATER_INDEX)") };
    spec["parallelism"] = json!(placement.members());
    spec["podReplacementPolicy"] = json!("Failed");
    match layout.gang.independent_job() {
        Some(rules) => retry_in_place(spec, rules),
        None => fail_with_first_pod(spec, layout),
    }
    let default = DefaultCommand::Unknown("spec.manifest.spec.template.spec.containers[].command");
    layout.adapt_template(&mut spec["template"], placement, &member_name, default, env)?;
    remove(&mut object, &["status"]);
    let samples = vec![sample(layout, &name, &object["spec"]["template"])];
    Ok(FrameworkObjects { objects: vec![Manifest { kind: Kind::Job, name, object }], samples })
}

/// Sets the completions of this attempt. Returns the variables with a pod's index, if it has one.
fn set_completions(spec: &mut Value, layout: &Layout<'_>) -> Vec<Value> {
    let written = spec["completions"].as_u64().or(spec["parallelism"].is_null().then_some(1));
    spec["completions"] = layout.gang.job.as_ref().map_or(json!(written), |rules| json!(rules.completions));
    if layout.order.spec.run_policy().map_or(written.is_some(), |policy| policy.is_indexed) {
        spec["completionMode"] = json!("Indexed");
        return vec![field_variable("TIDEWATER_INDEX", INDEX)];
    }
    if written != Some(1) {
        return vec![];
    }
    add_index_variable(&mut spec["template"]["spec"], &variable(INDEX_VARIABLE, "0"));
    vec![variable("TIDEWATER_INDEX", "0")]
}

/// Lets the controller retry pods as the author wrote. Evictions are free unless one of the author's rules matches.
fn retry_in_place(spec: &mut Value, rules: &JobRules) {
    spec["backoffLimit"] = json!(rules.backoff_limit);
    let written = spec["podFailurePolicy"]["rules"].as_array().map_or(0, Vec::len);
    // Kubernetes allows no rules with `OnFailure`. The agent's own count excuses those failures then.
    if !rules.restarts_on_failure && written < MAX_FAILURE_RULES {
        let conditions = [json!({"type": "DisruptionTarget", "status": "True"}), unscheduled()];
        push(&mut spec["podFailurePolicy"]["rules"], [json!({"action": "Ignore", "onPodConditions": conditions})]);
    }
}

/// Leaves all retries to the coordinator.
fn fail_with_first_pod(spec: &mut Value, layout: &Layout<'_>) {
    remove(spec, &["backoffLimitPerIndex", "maxFailedIndexes"]);
    spec["backoffLimit"] = json!(0);
    spec["podFailurePolicy"] = failure_policy();
    if layout.follows_plan && layout.gang.has_later_completions {
        push(&mut spec["podFailurePolicy"]["rules"], [json!({"action": "Ignore", "onPodConditions": [unscheduled()]})]);
    }
}

/// Returns the condition of a pod that the gate recreates because the scheduler refuses it. Such a pod has not run.
fn unscheduled() -> Value {
    json!({"type": "PodScheduled", "status": "False"})
}
