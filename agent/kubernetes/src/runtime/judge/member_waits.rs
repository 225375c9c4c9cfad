//! What an attempt waits for if a hook knows the role of each member.

use k8s_openapi::api::core::v1::Pod;
use protocol::api::reasons::group_wait;
use protocol::errors::FailureClass;
use protocol::incident::IncidentKind;
use serde_json::Map;

use super::observation::Observation;
use super::waits::{Subject, Wait, silent_operator_text};
use crate::runtime::layout::gang::{Gang, MemberRole};
use crate::runtime::objects::pod_wait::{self, Blame, Limit, Patience, PodWait};
use crate::runtime::objects::pods::{group_of, has_ended, is_terminating, is_up, name_of, node_of, phase};
use crate::runtime::observe::node_health::NodeTroubles;
use crate::runtime::observe::store::AttemptObjects;

/// Returns the waits for the members' pods.
pub(crate) fn find_waits(attempt: &Observation<'_>) -> Vec<Wait> {
    let gang = ObservedGang { gang: &attempt.manifests.gang, objects: attempt.objects, nodes: attempt.nodes };
    attempt.manifests.members.iter().flat_map(|(group, wanted)| gang.waits_of(group.as_str(), *wanted)).collect()
}

/// An operator that creates the pods, and then submits a program to them.
pub(crate) struct SubmittingOperator {
    pub name: &'static str,
    /// Describes the wait for the submission, until the operator says that the program runs.
    pub pending_submission: Option<String>,
    pub submission_patience: Patience,
}

/// Returns the waits for an operator's first action, or else for the pods, or else for its submission.
pub(crate) fn find_waits_with_operator(attempt: &Observation<'_>, operator: SubmittingOperator) -> Vec<Wait> {
    let Observation { manifests, objects, .. } = attempt;
    if objects.pods.is_empty()
        && let Some(main) = manifests.owners().next()
    {
        let status = objects.owner(main.kind, &main.name).and_then(|owner| owner["status"].as_object());
        if status.is_none_or(Map::is_empty) {
            let object = format!("{} {}", main.kind, main.name);
            let waiting_for = silent_operator_text(operator.name, &object, &manifests.namespace);
            return vec![for_operator(waiting_for, Patience::Controller, false)];
        }
    }
    let mut waits = find_waits(attempt);
    if waits.is_empty()
        && let Some(waiting_for) = operator.pending_submission
    {
        waits.push(for_operator(waiting_for, operator.submission_patience, true));
    }
    waits
}

fn for_operator(waiting_for: String, patience: Patience, is_start_only: bool) -> Wait {
    let limit = Some(Limit::with_class(patience, FailureClass::Infrastructure));
    Wait { subject: Subject::Operator, group: String::new(), waiting_for, limit, is_start_only }
}

struct ObservedGang<'a> {
    gang: &'a Gang,
    objects: &'a AttemptObjects,
    nodes: &'a NodeTroubles,
}

impl ObservedGang<'_> {
    fn pod_wait(&self, pod: &Pod, role: MemberRole) -> Option<PodWait> {
        let mut wait = pod_wait::find_wait(pod, node_of(pod).and_then(|node| self.nodes.get(node)))?;
        if let Some(Limit { patience, blame: Blame::Node(_, IncidentKind::Loss), .. }) = &mut wait.limit
            && role != MemberRole::Essential
        {
            // Kubernetes evicts the pod after five minutes, and only then is it replaced.
            *patience = Patience::Controller.max(*patience);
        }
        Some(wait)
    }

    /// Returns the waits of a group that was launched with `wanted` members.
    fn waits_of(&self, group: &str, wanted: u32) -> Vec<Wait> {
        let role = self.gang.role(group);
        let is_replaced = |pod: &Pod| role != MemberRole::Essential && (is_terminating(pod) || has_ended(pod));
        let of_group = self.objects.pods.values().filter(|pod| group_of(pod) == Some(group));
        let (replaced, pods): (Vec<&Pod>, Vec<&Pod>) = of_group.partition(|pod| is_replaced(pod));
        let pod_wait = |pod: &Pod| self.pod_wait(pod, role);
        let waiting: Vec<(&Pod, PodWait)> = pods.iter().filter_map(|pod| Some((*pod, pod_wait(pod)?))).collect();
        let up = (pods.len() - waiting.len()) as u32;
        let has_enough = role != MemberRole::Essential && up >= self.gang.needed(group);
        // Finished pods have passed their places on to later completions.
        let shown = if self.gang.has_later_completions {
            pods.iter().filter(|pod| !has_ended(pod) && pod_wait(pod).is_none()).count() as u32
        } else {
            up
        };
        let wait = |subject, PodWait { waiting_for, limit }, is_start_only| Wait {
            subject,
            group: group.to_owned(),
            waiting_for: group_wait(shown.min(wanted) as usize, wanted as usize, group, &waiting_for),
            limit,
            is_start_only,
        };
        let mut waits = vec![];
        // Members beyond those of the launch are given up if they don't start, and the attempt goes on.
        if role == MemberRole::Essential || up < wanted {
            for (pod, pod_wait) in waiting {
                let is_start_only = has_enough && !is_up(pod) && pod_wait.limit.is_none();
                waits.push(wait(Subject::Pod(name_of(pod).to_owned()), pod_wait, is_start_only));
            }
        }
        let is_batch_idle = self.gang.keeps_its_members && self.objects.pods.values().all(has_ended);
        if (pods.len() as u32) < wanted || (is_batch_idle && waits.is_empty()) {
            let is_needed = if self.gang.keeps_its_members {
                // Finished pods of a Job may be gone.
                is_batch_idle
            } else if self.gang.has_driver {
                // A driver runs before and after its executors.
                role == MemberRole::Essential
            } else {
                !has_enough
            };
            let maker = if self.gang.has_driver && !is_needed { "driver" } else { "controller" };
            let waiting_for = if (pods.len() as u32) < wanted {
                format!("pods that its {maker} has not created yet")
            } else {
                "its controller to complete the Job or create its next pods".to_owned()
            };
            let limit = is_needed.then(|| Limit::with_class(Patience::Controller, FailureClass::Infrastructure));
            let failed = replaced.into_iter().filter(|pod| is_needed && phase(pod) == "Failed").find_map(pod_wait);
            waits.extend(failed.map(|failed| wait(Subject::FailingPods(group.to_owned()), looping(failed), false)));
            waits.push(wait(Subject::MissingPods(group.to_owned()), PodWait { waiting_for, limit }, !is_needed));
        }
        waits
    }
}

/// Turns the wait for a failed worker into that for a crash loop, since KubeRay replaces it again and again.
fn looping(wait: PodWait) -> PodWait {
    let as_loop = |blame: Blame| Limit { patience: Patience::Error, blame, is_loop: true };
    PodWait { limit: wait.limit.map(|limit| as_loop(limit.blame)), ..wait }
}

/// Lifts the limits in groups that have enough members to go on: ending the attempt would lose more than waiting does.
pub(crate) fn lift_needless_limits(waits: &mut [Wait], gang: &Gang, objects: &AttemptObjects) {
    for group in waits.chunk_by_mut(|a, b| a.group == b.group) {
        let name = group[0].group.as_str();
        let waiting =
            |pod: &Pod| group.iter().any(|wait| matches!(&wait.subject, Subject::Pod(p) if p == name_of(pod)));
        // In a Job with more completions than members, a retry would repeat the work of the pods that have succeeded.
        let counts = |pod: &&Pod| {
            group_of(pod) == Some(name) && is_up(pod) && (gang.keeps_its_members || !has_ended(pod)) && !waiting(pod)
        };
        if name.is_empty() || (objects.pods.values().filter(counts).count() as u32) < gang.needed(name) {
            continue;
        }
        let is_dispensable = gang.role(name) == MemberRole::Dispensable;
        for wait in group {
            // Nothing replaces a Job's pod that has failed, or whose node is broken.
            let may_pass = matches!(wait.limit, Some(Limit { blame: Blame::Class(_), .. }));
            if is_dispensable || (gang.keeps_its_members && may_pass) {
                wait.limit = None;
            }
        }
    }
}
