//! Derives an attempt's progress from its objects in the API server. Pure.

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::GroupName;
use protocol::workload::Framework;
use serde_json::{Map, Value};

use super::defined::lineage::Ancestry;
use super::failure::{self, DEADLINE_EXCEEDED};
use super::kinds::Kind;
use super::manifests::{DRIVER_CONTAINER, Manifests};
use super::observed::AttemptObjects;
use super::pods::{containers, group_of, has_ended, is_terminating, is_up, name_of, phase, true_condition};
use super::run_policy::status::JobStatus;
use super::run_policy::waits::has_started_all;

/// The progress of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Progress {
    /// Some members of the gang are not up, or its operator has not started its program.
    Starting,
    /// Every member is up.
    Running,
    /// The attempt has ended with this state; its remaining objects are to be deleted.
    Ended(AttemptState),
}

/// Returns the progress of an attempt. Missing objects count as not created yet; the caller finds
/// out whether they were deleted.
pub(super) fn of(manifests: &Manifests, objects: &AttemptObjects) -> Progress {
    if let Some(progress) = by_policy(manifests, objects) {
        return progress;
    }
    let ended = match manifests.framework {
        Framework::Batch => batch_ended(manifests, objects),
        Framework::Ray => ray_ended(manifests, objects),
        Framework::Spark if manifests.driver().is_some() => driver_ended(manifests, objects),
        Framework::Spark => spark_ended(manifests, objects),
    };
    if let Some(state) = ended {
        return Progress::Ended(state);
    }
    let is_complete = |(group, wanted): (&GroupName, &u32)| {
        let up = objects.pods.values().filter(|pod| group_of(pod) == Some(group.as_str()) && is_up(pod));
        up.count() as u32 >= *wanted
    };
    match manifests.members.iter().all(is_complete) && pending_submission(manifests, objects).is_none() {
        true => Progress::Running,
        false => Progress::Starting,
    }
}

/// Returns the progress of a Job where its author's policy decides it.
fn by_policy(manifests: &Manifests, objects: &AttemptObjects) -> Option<Progress> {
    manifests.gang.job.as_ref()?;
    let status = JobStatus::of(manifests, objects);
    // The controller now stops the remaining pods, whose failures mean nothing.
    if status.has_succeeded() {
        return Some(Progress::Ended(AttemptState::Succeeded));
    }
    let rules = manifests.gang.independent_job()?;
    Some(match status.failure_text() {
        Some(said) => Progress::Ended(failure::failed(FailureClass::User, said)),
        None if has_started_all(rules, manifests, objects) => Progress::Running,
        None => Progress::Starting,
    })
}

/// Names the operator of an attempt if it does not say that the program runs.
pub(super) fn pending_submission(manifests: &Manifests, objects: &AttemptObjects) -> Option<String> {
    match manifests.framework {
        Framework::Batch => None,
        Framework::Spark if manifests.driver().is_some() => None,
        Framework::Ray => match owner_text(manifests, objects, Kind::RayJob, "/status/jobDeploymentStatus").as_str() {
            "Running" | "Complete" => None,
            status => Some(format!("KubeRay to submit the job (it says {status:?})")),
        },
        Framework::Spark => {
            match owner_text(manifests, objects, Kind::SparkApplication, "/status/applicationState/state").as_str() {
                "RUNNING" | "SUCCEEDING" | "COMPLETED" => None,
                state => Some(format!("the Spark operator (it says {state:?})")),
            }
        }
    }
}

/// Returns true if a Job or RayJob ran for longer than its `activeDeadlineSeconds`. Its controller ends the pods for
/// that, so nothing that happens to them is the cause.
pub(super) fn has_exceeded_deadline(objects: &AttemptObjects) -> bool {
    objects.owners.values().any(|owner| {
        let conditions = owner["status"]["conditions"].as_array().into_iter().flatten();
        let mut reasons = conditions.chain([&owner["status"]]).filter_map(|part| part["reason"].as_str());
        reasons.any(|reason| reason.ends_with(DEADLINE_EXCEEDED))
    })
}

/// Names the operator of an attempt if it has neither written a status nor created a pod.
pub(super) fn silent_operator(manifests: &Manifests, objects: &AttemptObjects) -> Option<String> {
    let owner = manifests.owners().next().filter(|_| objects.pods.is_empty())?;
    let operator = match owner.kind {
        Kind::RayJob => "KubeRay",
        Kind::SparkApplication => "the Spark operator",
        _ => return None,
    };
    let status = objects.owner(owner.kind, &owner.name).and_then(|owner| owner["status"].as_object());
    status.is_none_or(Map::is_empty).then(|| {
        let (kind, name, namespace) = (owner.kind, &owner.name, &manifests.namespace);
        format!(
            "{operator} to act on {kind} {name} (if this lasts, check that it runs and watches namespace {namespace})"
        )
    })
}

/// Counts the guards in running pods of the gang's members.
pub(super) fn running_guards(manifests: &Manifests, objects: &AttemptObjects) -> usize {
    let guards = |pod| {
        let group = group_of(pod)?;
        let own = manifests.guards.iter().find(|(name, _)| name.as_str() == group).map(|(_, guards)| *guards as usize);
        manifests.members.keys().any(|name| name.as_str() == group).then(|| own.unwrap_or(1))
    };
    objects.pods.values().filter(|pod| phase(pod) == "Running").filter_map(guards).sum()
}

/// Returns the group of a Spark application's executors if the driver runs and has not created all
/// of them.
pub(super) fn missing_executors<'a>(manifests: &'a Manifests, objects: &AttemptObjects) -> Option<&'a str> {
    let count =
        |group: &str| objects.pods.values().filter(|pod| group_of(pod) == Some(group) && !has_ended(pod)).count();
    let is_incomplete = |(group, members): &(&'a GroupName, &u32)| {
        group.as_str() != "driver" && count(group.as_str()) < **members as usize
    };
    let executors = manifests.members.iter().find(is_incomplete)?.0;
    let driver_runs = objects.pods.values().any(|pod| group_of(pod) == Some("driver") && phase(pod) == "Running");
    (manifests.framework == Framework::Spark && driver_runs).then_some(executors.as_str())
}

/// Returns the objects whose controllers create the attempt's pods, as far as they are known yet.
pub(super) fn pod_owners(manifests: &Manifests, objects: &AttemptObjects) -> Vec<(Kind, String)> {
    if manifests.defined.is_some() {
        let children = objects.lineage.iter().filter_map(|(uid, ancestry)| match ancestry {
            Ancestry::Own(kind) => Some((*kind, uid.clone())),
            _ => None,
        });
        return manifests.root().map(|root| (root.kind, root.name.clone())).into_iter().chain(children).collect();
    }
    match manifests.framework {
        Framework::Batch => manifests.owners().map(|job| (Kind::Job, job.name.clone())).collect(),
        Framework::Ray => {
            let cluster = owner_text(manifests, objects, Kind::RayJob, "/status/rayClusterName");
            Some(cluster).filter(|name| !name.is_empty()).map(|name| (Kind::RayCluster, name)).into_iter().collect()
        }
        Framework::Spark => vec![],
    }
}

/// Returns a text in the status of the attempt's owner of this kind, by its JSON pointer. Empty if
/// there is none.
fn owner_text(manifests: &Manifests, objects: &AttemptObjects, kind: Kind, pointer: &str) -> String {
    let owner = manifests.owners().find(|m| m.kind == kind).and_then(|m| objects.owner(kind, &m.name));
    owner.and_then(|owner| owner.pointer(pointer)).and_then(Value::as_str).unwrap_or_default().to_owned()
}

/// Returns the final state once all Jobs are complete or one has failed.
fn batch_ended(manifests: &Manifests, objects: &AttemptObjects) -> Option<AttemptState> {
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
            (DEADLINE_EXCEEDED, _) => failure::failed(FailureClass::User, said),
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

fn ray_ended(manifests: &Manifests, objects: &AttemptObjects) -> Option<AttemptState> {
    let text = |at: &str| owner_text(manifests, objects, Kind::RayJob, at);
    let job = text("/status/jobStatus");
    let deployment = text("/status/jobDeploymentStatus");
    if job == "SUCCEEDED" {
        return Some(AttemptState::Succeeded);
    }
    let said = text("/status/message");
    let (reason, failed) = (text("/status/reason"), matches!(deployment.as_str(), "Failed" | "ValidationFailed"));
    if failed && reason.ends_with(DEADLINE_EXCEEDED) {
        return Some(failure::failed(FailureClass::User, format!("the Ray job failed ({reason}): {said}")));
    }
    let head = |pod: &&Pod| group_of(pod) == Some("head");
    // The head's containers fail only if something ends them: the exit code of the program is in
    // the status of the job.
    if let Some(state) = failure::root_cause(objects.pods.values().filter(head)) {
        return Some(state);
    }
    if !failed && !matches!(job.as_str(), "FAILED" | "STOPPED") {
        return rejected_submission(objects).filter(|_| job.is_empty());
    }
    let message = format!("the Ray job failed ({}): {said}", if reason.is_empty() { job } else { reason.clone() });
    Some(match reason.as_str() {
        "AppFailed" | "ValidationFailed" | "" => {
            AttemptState::Failed { class: FailureClass::User, message, exit_code: ray_exit_code(&said) }
        }
        _ => failure::infrastructure(message),
    })
}

/// Reads the exit code of a Ray job's driver from Ray's message, because KubeRay has no field for it.
fn ray_exit_code(message: &str) -> Option<i32> {
    let rest = message.strip_prefix("Job entrypoint command failed with exit code ")?;
    let code: i16 = rest.split([',', '.']).next()?.parse().ok()?;
    // Python negates the number of a signal, while shells add 128.
    Some(if code < 0 { 128 - i32::from(code) } else { code.into() })
}

/// Returns the failure of a job that Ray does not accept, such as one with an invalid runtime environment.
/// KubeRay would go on replacing its submitter.
fn rejected_submission(objects: &AttemptObjects) -> Option<AttemptState> {
    // The first submitters may fail because Ray's dashboard is not reachable yet.
    const FAILURES: usize = 3;
    let submitters = objects.pods.values().filter(|pod| group_of(pod).is_none() && !is_terminating(pod));
    let mut failures = submitters.filter_map(|pod| match failure::of_pod(pod)? {
        AttemptState::Failed { class: FailureClass::User, message, .. } => Some(message),
        _ => None,
    });
    let last = failures.nth(FAILURES - 1)?;
    let message = format!("Ray did not accept the job: check its runtime environment, and see its log ({last})");
    Some(failure::failed(FailureClass::User, message))
}

fn spark_ended(manifests: &Manifests, objects: &AttemptObjects) -> Option<AttemptState> {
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
                _ => driver.and_then(failure::of_pod).unwrap_or_else(|| {
                    failure::failed(FailureClass::User, format!("the Spark application failed: {said}"))
                }),
            })
        }
        _ => None,
    }
}

/// Returns the final state once the driver that the agent created has ended. Its container decides,
/// whatever else runs in its pod.
fn driver_ended(manifests: &Manifests, objects: &AttemptObjects) -> Option<AttemptState> {
    let driver = objects.pods.get(&manifests.driver()?.name)?;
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
    let exited = || {
        end.map(|end| failure::user(format!("the driver, pod {name}, exited with {}", end.exit_code), end.exit_code))
    };
    failure::of_pod(driver).or_else(exited)
}
