//! The waits of a Job whose controller replaces its pods. Failed pods and the back-off after them are normal there.

use k8s_openapi::api::core::v1::Pod;
use protocol::api::reasons::group_wait;
use protocol::errors::FailureClass;
use protocol::incident::IncidentKind;

use crate::kube::NodeHealth;
use crate::runtime::judge::observation::job_status;
use crate::runtime::judge::waits::{Subject, Wait};
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::departed::DepartedPod;
use crate::runtime::objects::failure::names_missing_object;
use crate::runtime::objects::pod_wait::{self, Blame, Limit, Patience, PodWait};
use crate::runtime::objects::pods::{containers, has_ended, has_gate, has_started, is_up, main_exit, name_of, node_of};
use crate::runtime::observe::node_health::NodeTroubles;
use crate::runtime::observe::store::AttemptObjects;
use crate::runtime::run_policy::rules::JobRules;

/// Returns how many pods should run now.
fn wanted(rules: &JobRules, manifests: &Manifests, objects: &AttemptObjects) -> usize {
    job_status(manifests, objects).unfinished(rules).min(manifests.members.values().sum()) as usize
}

/// Returns true once as many pods have started as should run at once, whatever became of them.
pub(super) fn has_started_all(rules: &JobRules, manifests: &Manifests, objects: &AttemptObjects) -> bool {
    let has_run = |pod: &&Pod| is_up(pod) || (has_ended(pod) && containers(pod).any(has_started));
    objects.pods.values().filter(has_run).count() >= wanted(rules, manifests, objects).max(1)
}

/// Returns the Job's waits. `unconfirmed` are the pods that hold up their replacements.
pub(crate) fn find_waits(
    rules: &JobRules,
    manifests: &Manifests,
    objects: &AttemptObjects,
    nodes: &NodeTroubles,
    unconfirmed: &[DepartedPod],
) -> Vec<Wait> {
    let live: Vec<&Pod> = objects.pods.values().filter(|pod| !has_ended(pod)).collect();
    let predecessor = unconfirmed.iter().max_by_key(|pod| is_lost(&pod.node, nodes));
    let of_pod = |pod: &Pod| match predecessor {
        Some(predecessor) if has_gate(pod) => Some(for_predecessor(predecessor, nodes)),
        _ => pod_wait::find_wait(pod, node_of(pod).and_then(|node| nodes.get(node))),
    };
    let mut waits: Vec<_> =
        live.iter().filter_map(|pod| Some((Subject::Pod(name_of(pod).to_owned()), of_pod(pod)?))).collect();
    let up = live.len() - waits.len();
    let wanted = wanted(rules, manifests, objects).max(live.len()).max(1);
    if live.len() < wanted {
        let patience = if objects.pods.is_empty() && objects.removed.is_empty() {
            Patience::Controller
        } else {
            Patience::BackOff
        };
        let waiting_for = match patience {
            Patience::Controller => "pods that its controller has not created yet",
            _ => "its controller to complete the Job or create its next pods, which it delays after a failure",
        };
        let limit = live.is_empty().then(|| Limit::with_class(patience, FailureClass::Infrastructure));
        waits.push((Subject::MissingPods(group(manifests)), PodWait { waiting_for: waiting_for.to_owned(), limit }));
    }
    let group = group(manifests);
    let wait = |(subject, PodWait { waiting_for, limit }): (Subject, PodWait)| Wait {
        is_start_only: up > 0 && matches!(subject, Subject::MissingPods(_)),
        subject,
        group: group.clone(),
        waiting_for: group_wait(up, wanted, group.as_str(), &waiting_for),
        limit,
    };
    waits.into_iter().map(wait).collect()
}

fn group(manifests: &Manifests) -> String {
    manifests.members.keys().next().map(ToString::to_string).unwrap_or_default()
}

fn is_lost(node: &str, nodes: &NodeTroubles) -> bool {
    matches!(nodes.get(node), Some(NodeHealth::Lost(_)))
}

fn for_predecessor(pod: &DepartedPod, nodes: &NodeTroubles) -> PodWait {
    // A fence or a user can only confirm the end of a whole attempt.
    let limit = Limit::new(Patience::Brief, Blame::Node(pod.node.clone(), IncidentKind::Loss));
    PodWait {
        waiting_for: format!("proof that pod {} on {} has ended, before it is replaced", pod.name, pod.node),
        limit: is_lost(&pod.node, nodes).then_some(limit),
    }
}

/// Lifts the limits of the restarts that the author asked for.
pub(crate) fn allow_restarts(waits: &mut [Wait], rules: &JobRules) {
    for wait in waits {
        wait.limit.take_if(|limit| match limit.blame {
            Blame::Class(FailureClass::User) => limit.is_loop && rules.restarts_containers,
            Blame::Member(_) => rules.restarts_on_failure,
            _ => false,
        });
    }
}

/// Adjusts the limits of a Job that has started. While a pod is at work, ending the attempt would lose that work.
/// Otherwise nothing is lost, and the planner may know room that the cluster's scheduler does not find.
pub(crate) fn weigh_limits(waits: &mut [Wait], rules: &JobRules, objects: &AttemptObjects, nodes: &NodeTroubles) {
    let running = || objects.pods.values().filter(|pod| !has_ended(pod)).filter_map(|pod| Some((pod, node_of(pod)?)));
    let has_work = running().any(|(pod, node)| is_up(pod) && main_exit(pod).is_none() && !is_lost(node, nodes));
    let is_empty = running().next().is_none();
    for wait in waits {
        wait.limit
            .take_if(|limit| has_work && (rules.tolerates_failures() || !matches!(limit.blame, Blame::Member(_))));
        if let Some(Limit { patience, blame: Blame::Class(FailureClass::Capacity), .. }) = &mut wait.limit
            && is_empty
            && !names_missing_object(&wait.waiting_for)
        {
            *patience = Patience::Brief;
        }
    }
}
