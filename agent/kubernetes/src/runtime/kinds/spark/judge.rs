//! Judges the attempt of a Spark application by its operator's status, or by its driver where no operator takes part.

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;

use super::SparkHook;
use super::application::DRIVER_CONTAINER;
use crate::runtime::judge::hook::JudgeHook;
use crate::runtime::judge::member_waits::{self, SubmittingOperator};
use crate::runtime::judge::observation::{Observation, owner_text};
use crate::runtime::judge::ownership;
use crate::runtime::judge::waits::Wait;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure;
use crate::runtime::objects::kind::Kind;
use crate::runtime::objects::pod_wait::Patience;
use crate::runtime::objects::pods::{containers, group_of, is_terminating, name_of, phase, true_condition};
use crate::runtime::observe::store::AttemptObjects;

impl JudgeHook for SparkHook {
    fn retain_own_pods(&self, manifests: &Manifests, objects: &mut AttemptObjects) {
        // The driver creates the executors.
        let operators_driver = manifests.derived_names.iter().filter(|(kind, _)| *kind == Kind::Pod);
        ownership::retain_created_by(manifests, objects, operators_driver.cloned().collect());
    }

    fn outcome(&self, attempt: &Observation<'_>) -> Option<AttemptState> {
        match attempt.manifests.own_pod() {
            Some(driver) => driver_outcome(attempt.objects.pods.get(&driver.name)?),
            None => application_outcome(attempt.manifests, attempt.objects),
        }
    }

    fn has_started(&self, attempt: &Observation<'_>) -> bool {
        attempt.are_all_members_up() && (attempt.manifests.own_pod().is_some() || pending_submission(attempt).is_none())
    }

    fn waits(&self, attempt: &Observation<'_>) -> Vec<Wait> {
        if attempt.manifests.own_pod().is_some() {
            return member_waits::find_waits(attempt);
        }
        let operator = SubmittingOperator {
            name: "the Spark operator",
            pending_submission: pending_submission(attempt),
            submission_patience: Patience::Controller,
        };
        member_waits::find_waits_with_operator(attempt, operator)
    }

    fn relax_limits(&self, attempt: &Observation<'_>, waits: &mut [Wait]) {
        member_waits::lift_needless_limits(waits, &attempt.manifests.gang, attempt.objects);
    }

    /// Neither the operator nor the driver writes events about the pods that it can't create.
    fn pod_owners(&self, _manifests: &Manifests, _objects: &AttemptObjects) -> Vec<(Kind, String)> {
        vec![]
    }
}

fn pending_submission(attempt: &Observation<'_>) -> Option<String> {
    let state =
        owner_text(attempt.manifests, attempt.objects, Kind::SparkApplication, "/status/applicationState/state");
    match state.as_str() {
        "RUNNING" | "SUCCEEDING" | "COMPLETED" => None,
        state => Some(format!("the Spark operator (it says {state:?})")),
    }
}

fn application_outcome(manifests: &Manifests, objects: &AttemptObjects) -> Option<AttemptState> {
    let state = owner_text(manifests, objects, Kind::SparkApplication, "/status/applicationState/state");
    let said = owner_text(manifests, objects, Kind::SparkApplication, "/status/applicationState/errorMessage");
    match state.as_str() {
        "COMPLETED" => Some(AttemptState::Succeeded),
        "FAILED" | "SUBMISSION_FAILED" | "FAILING" => {
            // Spark replaces failed executors; the application fails with its driver.
            let driver = objects.pods.values().find(|pod| group_of(pod) == Some("driver"));
            let not_submitted = format!("the Spark operator could not submit it: {said}");
            Some(match (state.as_str(), driver) {
                ("SUBMISSION_FAILED", _) if failure::names_missing_object(&said) => {
                    AttemptState::missing_object(&not_submitted)
                }
                ("SUBMISSION_FAILED", _) if said.contains("exceeded quota") => {
                    failure::failed(FailureClass::Capacity, not_submitted)
                }
                ("SUBMISSION_FAILED", _) if failure::is_denied_admission(&said) => {
                    failure::failed(FailureClass::User, not_submitted)
                }
                ("SUBMISSION_FAILED", _) => failure::infrastructure(not_submitted),
                // The operator keeps the pod of a driver that has failed.
                (_, Some(pod)) if is_terminating(pod) => {
                    failure::infrastructure(format!("pod {} was deleted: {said}", name_of(pod)))
                }
                (_, None) if said.to_ascii_lowercase().contains("pod not found") => {
                    failure::infrastructure(format!("the Spark driver was lost: {said}"))
                }
                // The pod's status tells whose failure it is, and the operator saw it before this agent.
                (_, Some(pod)) if state == "FAILING" && phase(pod) != "Failed" => return None,
                _ => driver.and_then(failure::member_failure).unwrap_or_else(|| {
                    failure::failed(FailureClass::User, format!("the Spark application failed: {said}"))
                }),
            })
        }
        _ => None,
    }
}

/// Returns the final state once the driver that the agent created has ended. Its container decides,
/// whatever else runs in its pod.
fn driver_outcome(driver: &Pod) -> Option<AttemptState> {
    let end =
        containers(driver).find(|c| c.name == DRIVER_CONTAINER).and_then(|c| c.state.as_ref()?.terminated.as_ref());
    if end.is_some_and(|end| end.exit_code == 0) {
        return Some(AttemptState::Succeeded);
    }
    let name = name_of(driver);
    let is_disrupted = true_condition(driver, "DisruptionTarget").is_some();
    if (end.is_some() || phase(driver) == "Failed") && is_terminating(driver) && !is_disrupted {
        return Some(failure::infrastructure(format!("pod {name} was deleted by somebody else")));
    }
    if end.is_some() { failure::member_failure(driver) } else { failure::pod_failure(driver) }
}
