//! The questions about an attempt that the code of its kind may answer.

use protocol::control::AttemptState;
use protocol::progress::JobVerdict;
use protocol::workload::WorkloadSpec;
use serde_json::Value;

use super::observation::Observation;
use super::waits::Wait;
use super::{operator_waits, ownership, status_rules};
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::kind::Kind;
use crate::runtime::observe::store::AttemptObjects;

/// A kind's part in judging an attempt. Each default follows the kind's definition.
pub(crate) trait JudgeHook {
    /// Removes the pods that have the attempt's labels, but don't descend from its objects.
    fn retain_own_pods(&self, manifests: &Manifests, objects: &mut AttemptObjects) {
        ownership::retain_descendants(manifests, objects);
    }

    /// Returns the final state of an attempt whose main object has ended.
    fn outcome(&self, attempt: &Observation<'_>) -> Option<AttemptState> {
        status_rules::outcome(attempt)
    }

    /// Returns true if the attempt's program runs.
    fn has_started(&self, attempt: &Observation<'_>) -> bool {
        // An attempt that was running under an earlier agent would not report the waits of a start.
        attempt.was_up || self.waits(attempt).iter().all(|wait| wait.is_start_only && attempt.was_taken_over)
    }

    /// Returns what the attempt waits for, group by group.
    fn waits(&self, attempt: &Observation<'_>) -> Vec<Wait> {
        operator_waits::find_waits(attempt)
    }

    /// Lifts the limits of the waits for which an attempt that has been at work should not be ended.
    fn relax_limits(&self, _attempt: &Observation<'_>, _waits: &mut [Wait]) {}

    /// Returns the objects whose controllers create the pods, as far as they are known yet. Their events say why pods
    /// are missing.
    fn pod_owners(&self, manifests: &Manifests, objects: &AttemptObjects) -> Vec<(Kind, String)> {
        ownership::root_and_children(manifests, objects)
    }

    /// Returns a verdict if this status of the main object rules out a retry.
    fn final_verdict(&self, _spec: &WorkloadSpec, _status: &Value) -> Option<JobVerdict> {
        None
    }
}
