//! Lays out a `Job` that was handed in. Its pods are one group.

use serde_json::{Value, json};

use super::super::super::kinds::{Kind, Manifest};
use super::super::batch::{INDEX, MAX_JOB_NAME, failure_policy, sample};
use super::super::error::ManifestError;
use super::super::fields::{field_variable, push, remove};
use super::super::guard::DefaultCommand;
use super::super::layout::{FrameworkObjects, Layout};
use super::super::names::name;

/// Fields that would retry failed pods, leave the Job to another controller, or delete it before
/// its end is recorded.
const REMOVED_FIELDS: [&str; 6] = [
    "backoffLimitPerIndex",
    "maxFailedIndexes",
    "suspend",
    "managedBy",
    "ttlSecondsAfterFinished",
    "podReplacementPolicy",
];

pub(super) fn objects(layout: &Layout<'_>, mut object: Value) -> Result<FrameworkObjects, ManifestError> {
    let Some(placement) = layout.order.placement.first() else {
        return Err(ManifestError::NoPlacement("workers".into()));
    };
    let group = placement.group.as_str();
    let keeps_name =
        layout.order.spec.manifest.as_ref().and_then(|manifest| manifest.gang()).is_some_and(|gang| gang.keeps_name);
    let name = match layout.order.key.name.as_str() {
        // The host names of its pods begin with it.
        own if keeps_name && !own.contains('.') => own.to_owned(),
        _ => name(layout.order, group, MAX_JOB_NAME),
    };
    object["metadata"] = layout.native_metadata(&object, &name, layout.labels_of(group));
    let is_counted = object["spec"]["completions"].is_u64() || object["spec"]["parallelism"].is_null();
    let spec = &mut object["spec"];
    remove(spec, &REMOVED_FIELDS);
    spec["parallelism"] = json!(placement.members());
    spec["backoffLimit"] = json!(0);
    spec["podReplacementPolicy"] = json!("Failed");
    spec["podFailurePolicy"] = failure_policy();
    if layout.follows_plan && layout.gang.has_later_completions {
        // Lets the gate recreate a pod that the scheduler refuses. Such a pod has not run.
        let unscheduled = json!({"type": "PodScheduled", "status": "False"});
        push(&mut spec["podFailurePolicy"]["rules"], [json!({"action": "Ignore", "onPodConditions": [unscheduled]})]);
    }
    let (member_name, env) = match is_counted {
        true => {
            // An index lets users select a pod's log.
            spec["completionMode"] = json!("Indexed");
            if spec["completions"].is_null() {
                spec["completions"] = json!(1);
            }
            (format!("{group}-$(TIDEWATER_INDEX)"), vec![field_variable("TIDEWATER_INDEX", INDEX)])
        }
        false => (group.to_owned(), vec![]),
    };
    let default = DefaultCommand::Unknown("spec.manifest.spec.template.spec.containers[].command");
    layout.adapt_template(&mut spec["template"], placement, &member_name, default, env)?;
    remove(&mut object, &["status"]);
    let samples = vec![sample(layout, &name, &object["spec"]["template"])];
    Ok(FrameworkObjects { objects: vec![Manifest { kind: Kind::Job, name, object }], samples })
}
