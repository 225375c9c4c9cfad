//! Derives an attempt's progress from its objects in the API server. Pure.

use protocol::control::AttemptState;
use protocol::ids::GroupName;

use super::hook::JudgeHook;
use super::observation::Observation;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure::DEADLINE_EXCEEDED;
use crate::runtime::objects::pods::{group_of, has_ended, phase};
use crate::runtime::observe::store::AttemptObjects;

/// The progress of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Progress {
    /// Some members of the gang are not up, or its operator has not started its program.
    Starting,
    /// Every member is up.
    Running,
    /// The attempt has ended with this state; its remaining objects are to be deleted.
    Ended(AttemptState),
}

/// Returns the progress of an attempt. Missing objects count as not created yet; the caller finds out whether they were
/// deleted.
pub(crate) fn judge_progress(hook: &dyn JudgeHook, attempt: &Observation<'_>) -> Progress {
    match hook.outcome(attempt) {
        Some(state) => Progress::Ended(state),
        None if hook.has_started(attempt) => Progress::Running,
        None => Progress::Starting,
    }
}

/// Returns true if a Job or RayJob ran for longer than its `activeDeadlineSeconds`. Its controller ends the pods for
/// that, so nothing that happens to them is the cause.
pub(crate) fn has_exceeded_deadline(objects: &AttemptObjects) -> bool {
    objects.owners.values().any(|owner| {
        let conditions = owner["status"]["conditions"].as_array().into_iter().flatten();
        let mut reasons = conditions.chain([&owner["status"]]).filter_map(|part| part["reason"].as_str());
        reasons.any(|reason| reason.ends_with(DEADLINE_EXCEEDED))
    })
}

/// Counts the guards in running pods of the gang's members.
pub(crate) fn running_guards(manifests: &Manifests, objects: &AttemptObjects) -> usize {
    let guards = |pod| {
        let group = group_of(pod)?;
        let own = manifests.guards.iter().find(|(name, _)| name.as_str() == group).map(|(_, guards)| *guards as usize);
        manifests.members.keys().any(|name| name.as_str() == group).then(|| own.unwrap_or(1))
    };
    objects.pods.values().filter(|pod| phase(pod) == "Running").filter_map(guards).sum()
}

/// Returns the group of a driver's executors if the driver runs and has not created all
/// of them.
pub(crate) fn missing_executors<'a>(manifests: &'a Manifests, objects: &AttemptObjects) -> Option<&'a str> {
    let count =
        |group: &str| objects.pods.values().filter(|pod| group_of(pod) == Some(group) && !has_ended(pod)).count();
    let is_incomplete = |(group, members): &(&'a GroupName, &u32)| {
        group.as_str() != "driver" && count(group.as_str()) < **members as usize
    };
    let executors = manifests.members.iter().find(is_incomplete)?.0;
    let driver_runs = objects.pods.values().any(|pod| group_of(pod) == Some("driver") && phase(pod) == "Running");
    (manifests.gang.has_driver && driver_runs).then_some(executors.as_str())
}
