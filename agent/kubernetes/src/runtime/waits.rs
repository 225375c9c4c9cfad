//! Everything that an attempt waits for, at its start or later. Pure.

use k8s_openapi::api::core::v1::Pod;
use protocol::errors::FailureClass;
use protocol::incident::IncidentKind;
use protocol::workload::Framework;

use super::gang::{Gang, MemberRole};
use super::manifests::Manifests;
use super::nodes::NodeTroubles;
use super::observed::AttemptObjects;
use super::pod_wait::{self, Blame, Limit, Patience, PodWait};
use super::pods::{group_of, has_ended, is_terminating, is_up, name_of, node_of, phase};
use super::progress;

/// Identifies a wait for as long as it lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// This pod.
    Pod(String),
    /// The missing pods of this group.
    MissingPods(String),
    /// Pods of this group that fail and are replaced, each under a new name.
    FailingPods(String),
    /// The attempt's operator.
    Operator,
}

/// One thing that an attempt waits for.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Wait {
    pub subject: Subject,
    /// The group that it concerns. Empty for the operator.
    pub group: String,
    /// The wait's object, for people.
    pub waiting_for: String,
    /// `None` if the attempt may wait for ever.
    pub limit: Option<Limit>,
    /// True if it is normal once all members were up, like executors that are gone before their driver.
    pub is_start_only: bool,
}

impl Wait {
    /// Returns the patience of its limit.
    pub(super) fn patience(&self) -> Option<Patience> {
        self.limit.as_ref().map(|limit| limit.patience)
    }
}

/// Returns the waits of an attempt that has not ended.
pub(super) fn of(manifests: &Manifests, gang: &Gang, objects: &AttemptObjects, nodes: &NodeTroubles) -> Vec<Wait> {
    if let Some(waiting_for) = progress::silent_operator(manifests, objects) {
        return vec![for_operator(waiting_for, Patience::Controller, false)];
    }
    let gang = ObservedGang { framework: manifests.framework, gang, objects, nodes };
    let groups = manifests.members.iter().flat_map(|(group, wanted)| gang.waits_of(group.as_str(), *wanted));
    let mut waits: Vec<Wait> = groups.collect();
    if waits.is_empty()
        && let Some(waiting_for) = progress::pending_submission(manifests, objects)
    {
        // KubeRay waits for Ray's dashboard, which never responds if it was too slow to start.
        let patience = if manifests.framework == Framework::Ray { Patience::Error } else { Patience::Controller };
        waits.push(for_operator(waiting_for, patience, true));
    }
    waits
}

/// Describes the most urgent wait of each group.
pub(super) fn summary(waits: &[Wait]) -> String {
    let urgency = |wait: &&Wait| (wait.limit.is_none(), wait.patience());
    let most_urgent = waits.chunk_by(|a, b| a.group == b.group).filter_map(|group| group.iter().min_by_key(urgency));
    most_urgent.map(|wait| wait.waiting_for.as_str()).collect::<Vec<_>>().join("; ")
}

fn for_operator(waiting_for: String, patience: Patience, is_start_only: bool) -> Wait {
    let limit = Some(Limit::of_class(patience, FailureClass::Infrastructure));
    Wait { subject: Subject::Operator, group: String::new(), waiting_for, limit, is_start_only }
}

struct ObservedGang<'a> {
    framework: Framework,
    gang: &'a Gang,
    objects: &'a AttemptObjects,
    nodes: &'a NodeTroubles,
}

impl ObservedGang<'_> {
    fn pod_wait(&self, pod: &Pod, role: MemberRole) -> Option<PodWait> {
        let mut wait = pod_wait::of(pod, node_of(pod).and_then(|node| self.nodes.get(node)))?;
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
        let shown = match self.gang.has_later_completions {
            true => pods.iter().filter(|pod| !has_ended(pod) && pod_wait(pod).is_none()).count() as u32,
            false => up,
        };
        let wait = |subject, PodWait { waiting_for, limit }, is_start_only| Wait {
            subject,
            group: group.to_owned(),
            waiting_for: format!("{} of {wanted} {group} up, waiting for {waiting_for}", shown.min(wanted)),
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
        let is_batch_idle = self.gang.is_batch && self.objects.pods.values().all(has_ended);
        if (pods.len() as u32) < wanted || (is_batch_idle && waits.is_empty()) {
            // Finished pods of a Job may be gone, and a Spark driver runs before and after its executors.
            let is_needed = match self.framework {
                Framework::Batch => is_batch_idle,
                Framework::Ray => !has_enough,
                Framework::Spark => role == MemberRole::Essential,
            };
            let maker = if self.framework == Framework::Spark && !is_needed { "driver" } else { "controller" };
            let waiting_for = match (pods.len() as u32) < wanted {
                true => format!("pods that its {maker} has not created yet"),
                false => "its controller to complete the Job or create its next pods".to_owned(),
            };
            let limit = is_needed.then(|| Limit::of_class(Patience::Controller, FailureClass::Infrastructure));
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

/// Removes what does not hold up an attempt whose members were all up once.
pub(super) fn retain_later_waits(waits: &mut Vec<Wait>) {
    waits.retain(|wait| !wait.is_start_only);
}

/// Lifts the limits in groups that have enough members to go on: ending the attempt would lose more than waiting does.
pub(super) fn lift_needless_limits(waits: &mut [Wait], gang: &Gang, objects: &AttemptObjects) {
    for group in waits.chunk_by_mut(|a, b| a.group == b.group) {
        let name = group[0].group.as_str();
        let waiting =
            |pod: &Pod| group.iter().any(|wait| matches!(&wait.subject, Subject::Pod(p) if p == name_of(pod)));
        // In a Job with more completions than members, a retry would repeat the work of the pods that have succeeded.
        let counts = |pod: &&Pod| {
            group_of(pod) == Some(name) && is_up(pod) && (gang.is_batch || !has_ended(pod)) && !waiting(pod)
        };
        if name.is_empty() || (objects.pods.values().filter(counts).count() as u32) < gang.needed(name) {
            continue;
        }
        let is_dispensable = gang.role(name) == MemberRole::Dispensable;
        for wait in group {
            // Nothing replaces a Job's pod that has failed, or whose node is broken.
            let may_pass = matches!(wait.limit, Some(Limit { blame: Blame::Class(_), .. }));
            if is_dispensable || (gang.is_batch && may_pass) {
                wait.limit = None;
            }
        }
    }
}

/// Shortens the wait for pods that a quota rejects, if the gang needs them and others already hold their nodes.
pub(super) fn limit_partial_start(waits: &mut [Wait], gang: &Gang, objects: &AttemptObjects) {
    for wait in waits.iter_mut().filter(|wait| matches!(wait.subject, Subject::MissingPods(_))) {
        if let Some(Limit { patience, blame: Blame::Class(FailureClass::Capacity), .. }) = &mut wait.limit
            && gang.role(&wait.group) != MemberRole::Dispensable
            && objects.pods.values().any(|pod| node_of(pod).is_some())
        {
            *patience = Patience::PartialStart;
        }
    }
}
