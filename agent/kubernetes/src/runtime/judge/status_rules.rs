//! Decides by the status rules of a kind's definition whether an attempt has ended.

use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::kinds::Predicate;

use super::observation::{Observation, observed_root};
use crate::runtime::objects::failure;
use crate::runtime::objects::pods::{is_terminating, phase};
use crate::runtime::observe::incidents::Cause;

/// Returns the final state of an attempt whose object has ended. A recent eviction may be the reason.
pub(crate) fn outcome(attempt: &Observation<'_>) -> Option<AttemptState> {
    let Observation { manifests, objects, .. } = attempt;
    let defined = manifests.defined.as_deref()?;
    let root = observed_root(manifests, objects);
    if Predicate::any(&defined.kind.status.succeeded, &root) {
        // A program that saves a checkpoint on SIGTERM often exits with 0, which its operator takes for a success.
        let mut recent =
            objects.incidents.iter().filter(|incident| incident.seen_at.elapsed() <= attempt.max_incident_age);
        let interrupted = recent.find(|incident| {
            let is_from_outside = incident.cause == Cause::Disruption || defined.kind.is_pod();
            is_from_outside && phase(&incident.pod) == "Succeeded"
        });
        return Some(interrupted.map_or(AttemptState::Succeeded, |incident| incident.failure.clone()));
    }
    let words = defined.kind.status.failure(&root)?;
    // Operators delete the other pods of a failed job, which says nothing about the cause.
    let failed_pods = objects.pods.values().filter(|pod| defined.kind.is_pod() || !is_terminating(pod));
    let said = format!("{} {} failed ({words})", defined.kind.kind, manifests.root()?.name);
    Some(match failure::root_cause(failed_pods) {
        Some(cause) if defined.kind.is_pod() => cause,
        Some(AttemptState::Failed { class: FailureClass::User, message, exit_code }) => {
            AttemptState::Failed { class: FailureClass::User, message: format!("{message}; {said}"), exit_code }
        }
        // Whether an eviction explains the failure depends on its age, which `Evidence` knows.
        _ => failure::failed(FailureClass::User, said),
    })
}
