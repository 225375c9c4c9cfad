//! Lays out a `Job`. Its pods are one group.

use std::sync::Arc;

use protocol::control::LaunchOrder;
use protocol::kubernetes::GROUP;
use protocol::placement::all_members;
use serde_json::{Value, json};

use super::JobHook;
use super::task::{COMPLETION_INDEX, INDEX_VARIABLE, add_index_variable, reduce_to_index};
use super::translate::{self, INDEX, MAX_JOB_NAME};
use crate::runtime::layout::draft::{Draft, Translation};
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::gang::{Gang, GroupRole, MemberRole};
use crate::runtime::layout::hook::LayoutHook;
use crate::runtime::layout::input::{Layout, Naming};
use crate::runtime::layout::names::name;
use crate::runtime::layout::object_name::job_index;
use crate::runtime::layout::pod::slot::{DefaultCommand, PodSlot};
use crate::runtime::objects::fields::{field_variable, map, member_variable, push, remove, variable};
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::run_policy::rules::{JobRules, Retrier};

/// The most rules that Kubernetes accepts in a `podFailurePolicy`.
const MAX_FAILURE_RULES: usize = 20;

impl LayoutHook for JobHook {
    fn gang(&self, order: &LaunchOrder) -> Gang {
        let job = JobRules::for_order(order).map(Arc::new);
        let completions = match (&job, &order.spec.manifest) {
            (Some(rules), _) => rules.completions.map(u64::from),
            (None, Some(manifest)) => manifest.object()["spec"]["completions"].as_u64(),
            (None, None) => None,
        };
        let replaces_pods = job.as_ref().is_some_and(|rules| rules.retrier == Retrier::Controller);
        let members = u64::from(all_members(&order.placement));
        Gang {
            keeps_its_members: true,
            has_later_completions: replaces_pods || completions.is_some_and(|completions| completions > members),
            job,
            ..Gang::new(order, |placement| GroupRole::whole(MemberRole::Essential, placement))
        }
    }

    fn naming(&self, order: &LaunchOrder) -> Naming {
        let group = order.placement.first().map_or("", |placement| placement.group.as_str());
        Naming::new(name(order, group, MAX_JOB_NAME))
    }

    fn translate(&self, layout: &Layout<'_>) -> Result<Translation, ManifestError> {
        translate::to_jobs(layout)
    }

    fn edit_before_pods(&self, layout: &Layout<'_>, draft: &mut Draft) -> Result<Vec<PodSlot>, ManifestError> {
        let Some(placement) = draft.members.as_ref().or(layout.order.placement.first()) else {
            return Err(ManifestError::NoPlacement("workers".into()));
        };
        let group = placement.group.as_str();
        draft.object["metadata"]["labels"][GROUP] = json!(group);
        let spec = &mut draft.object["spec"];
        spec["podReplacementPolicy"] = json!("Failed");
        match layout.gang.independent_job() {
            Some(rules) => retry_in_place(spec, rules),
            None => fail_with_first_pod(spec, layout),
        }

        let mut slot = PodSlot::new("/spec/template", placement);
        slot.sample_name = Some(draft.name.clone());
        slot.needs_shared_memory |= layout.order.spec.launcher().is_some();
        if layout.is_translated() {
            // The translation has counted and named the members.
            slot.env.clear();
            slot.default_command = DefaultCommand::Unknown("spec.batch.command");
        } else {
            if let Some(index) = set_completions(spec, layout) {
                slot.env = vec![index, member_variable(&format!("{group}-$(TIDEWATER_INDEX)"))];
            }
            spec["parallelism"] = json!(placement.members());
            slot.default_command = DefaultCommand::Unknown("spec.manifest.spec.template.spec.containers[].command");
        }
        Ok(vec![slot])
    }

    fn edit_after_pods(&self, layout: &Layout<'_>, draft: &mut Draft) -> Result<(), ManifestError> {
        if let Some(task) = job_index(layout.order) {
            reduce_to_index(layout, task, &mut draft.object["spec"]);
        }
        Ok(())
    }

    /// The controller sets the annotation with the index, and a variable can't refer to a missing field.
    fn edit_sample(&self, pod: &mut Value) {
        map(&mut pod["metadata"]["annotations"]).entry(COMPLETION_INDEX).or_insert(json!("0"));
    }

    /// The pod of a single index would pass for one of a Job with its parent's name.
    fn derived_names(&self, order: &LaunchOrder, _main: &Manifest) -> Vec<(Kind, String)> {
        Vec::from_iter(job_index(order).map(|task| (Kind::Job, task.parent.to_string())))
    }
}

/// Returns the policy by which a disrupted pod fails its Job, with a reason that distinguishes it
/// from a failed program.
fn failure_policy() -> Value {
    json!({"rules": [{"action": "FailJob", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]})
}

/// Sets the completions of this attempt. Returns the variable with a pod's index, if it has one.
fn set_completions(spec: &mut Value, layout: &Layout<'_>) -> Option<Value> {
    let written = spec["completions"].as_u64().or(spec["parallelism"].is_null().then_some(1));
    spec["completions"] = layout.gang.job.as_ref().map_or(json!(written), |rules| json!(rules.completions));
    if layout.order.spec.run_policy().map_or(written.is_some(), |policy| policy.is_indexed) {
        spec["completionMode"] = json!("Indexed");
        return Some(field_variable("TIDEWATER_INDEX", INDEX));
    }
    if written != Some(1) {
        return None;
    }
    add_index_variable(&mut spec["template"]["spec"], &variable(INDEX_VARIABLE, "0"));
    Some(variable("TIDEWATER_INDEX", "0"))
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
    if layout.launch.follows_plan && layout.gang.has_later_completions {
        push(&mut spec["podFailurePolicy"]["rules"], [json!({"action": "Ignore", "onPodConditions": [unscheduled()]})]);
    }
}

/// Returns the condition of a pod that the gate recreates because the scheduler refuses it. Such a pod has not run.
fn unscheduled() -> Value {
    json!({"type": "PodScheduled", "status": "False"})
}
