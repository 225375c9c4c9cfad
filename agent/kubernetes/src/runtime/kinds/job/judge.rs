//! Judges the attempt of one or more Jobs by their conditions.

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use serde_json::Value;

use super::{JobHook, independent};
use crate::runtime::judge::hook::JudgeHook;
use crate::runtime::judge::observation::{Observation, job_status};
use crate::runtime::judge::waits::Wait;
use crate::runtime::judge::{member_waits, ownership};
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure;
use crate::runtime::objects::kind::Kind;
use crate::runtime::objects::pods::{has_ended, is_terminating};
use crate::runtime::observe::store::AttemptObjects;

impl JudgeHook for JobHook {
    fn retain_own_pods(&self, manifests: &Manifests, objects: &mut AttemptObjects) {
        ownership::retain_created_by(manifests, objects, vec![]);
    }

    fn outcome(&self, attempt: &Observation<'_>) -> Option<AttemptState> {
        let Observation { manifests, objects, .. } = attempt;
        let status = job_status(manifests, objects);
        // After its author's policy is met, the controller stops the remaining pods, whose failures mean nothing.
        if manifests.gang.job.is_some() && status.has_succeeded() {
            return Some(AttemptState::Succeeded);
        }
        if manifests.gang.independent_job().is_some() {
            return status.failure_text().map(|text| failure::failed(FailureClass::User, text));
        }
        gang_outcome(manifests, objects)
    }

    fn has_started(&self, attempt: &Observation<'_>) -> bool {
        match attempt.manifests.gang.independent_job() {
            Some(rules) => independent::has_started_all(rules, attempt.manifests, attempt.objects),
            None => attempt.are_all_members_up(),
        }
    }

    fn waits(&self, attempt: &Observation<'_>) -> Vec<Wait> {
        let Observation { manifests, objects, nodes, unconfirmed_pods, .. } = attempt;
        let mut waits = match manifests.gang.independent_job() {
            Some(rules) => independent::find_waits(rules, manifests, objects, nodes, unconfirmed_pods),
            None => member_waits::find_waits(attempt),
        };
        if let Some(rules) = &manifests.gang.job {
            independent::allow_restarts(&mut waits, rules);
        }
        waits
    }

    fn relax_limits(&self, attempt: &Observation<'_>, waits: &mut [Wait]) {
        let gang = &attempt.manifests.gang;
        match gang.independent_job() {
            Some(rules) => independent::weigh_limits(waits, rules, attempt.objects, attempt.nodes),
            None => member_waits::lift_needless_limits(waits, gang, attempt.objects),
        }
    }

    fn pod_owners(&self, manifests: &Manifests, _objects: &AttemptObjects) -> Vec<(Kind, String)> {
        manifests.owners().map(|job| (Kind::Job, job.name.clone())).collect()
    }
}

/// Returns the final state once all Jobs are complete or one has failed.
fn gang_outcome(manifests: &Manifests, objects: &AttemptObjects) -> Option<AttemptState> {
    let mut complete = true;
    for job in manifests.owners() {
        let conditions = objects.owner(Kind::Job, &job.name).and_then(|job| job.pointer("/status/conditions"));
        let condition = |wanted: &str| {
            let mut all = conditions.and_then(Value::as_array).into_iter().flatten();
            all.find(|c| c["type"] == wanted && c["status"] == "True")
        };
        complete &= condition("Complete").is_some();
        // `FailureTarget` comes first. `Failed` follows only once all pods have ended.
        let Some(failed) = condition("Failed").or_else(|| condition("FailureTarget")) else { continue };
        let text = |field: &str| failed[field].as_str().unwrap_or_default().to_owned();
        let said = format!("job {} failed ({}): {}", job.name, text("reason"), text("message"));
        return Some(match (text("reason").as_str(), failure::root_cause(objects.pods.values())) {
            // The controller ends the pods for that, so their failures are only its effect.
            (failure::DEADLINE_EXCEEDED, _) => failure::failed(FailureClass::User, said),
            (_, Some(state)) => state,
            // The watch of pods lags behind that of Jobs. The controller deletes all that have not ended.
            (_, None) if objects.pods.values().any(|pod| !is_terminating(pod) && !has_ended(pod)) => return None,
            // The Job's only pod failure rule is about disrupted pods.
            ("PodFailurePolicy", None) => failure::infrastructure(said),
            // Failed pods stay until they are deleted, so somebody else deleted them.
            (_, None) => failure::infrastructure(format!("{said}; its pods no longer exist")),
        });
    }
    complete.then_some(AttemptState::Succeeded)
}
