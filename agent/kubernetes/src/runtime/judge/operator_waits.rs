//! What an attempt waits for if only a definition describes its kind. Its operator may replace any pod.

use k8s_openapi::api::core::v1::Pod;
use protocol::api::reasons::group_wait;
use protocol::errors::FailureClass;

use super::observation::{Observation, observed_root};
use super::waits::{Subject, Wait, silent_operator_text};
use crate::kube::NodeHealth;
use crate::runtime::layout::definition::Defined;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::pod_wait::{self, Blame, Limit, Patience, PodWait};
use crate::runtime::objects::pods::{
    group_of, has_gate, is_ending, is_live, is_terminating, name_of, node_of, phase, true_condition,
};
use crate::runtime::observe::ancestry::Ancestry;
use crate::runtime::observe::node_health::NodeTroubles;
use crate::runtime::observe::store::AttemptObjects;

/// Returns the waits of an attempt that is judged by its kind's definition alone.
pub(crate) fn find_waits(attempt: &Observation<'_>) -> Vec<Wait> {
    let Observation { manifests, objects, nodes, .. } = attempt;
    let Some(defined) = manifests.defined.as_deref() else { return vec![] };
    let is_established = attempt.is_established();
    let has_unconfirmed_pods = !attempt.unconfirmed_pods.is_empty();
    Observed { defined, manifests, objects, nodes, is_established, has_unconfirmed_pods }.waits()
}

/// An attempt as it is observed.
pub(crate) struct Observed<'a> {
    pub defined: &'a Defined,
    pub manifests: &'a Manifests,
    pub objects: &'a AttemptObjects,
    pub nodes: &'a NodeTroubles,
    /// True if it has run, or may have. Pods that have finished may be gone then.
    pub is_established: bool,
    /// True if a pod is gone that may still run.
    pub has_unconfirmed_pods: bool,
}

impl Observed<'_> {
    /// Returns the waits, group by group. The attempt runs once it has none.
    pub(crate) fn waits(&self) -> Vec<Wait> {
        let live: Vec<&Pod> = self.objects.pods.values().filter(|pod| is_live(pod)).collect();
        let mut waits: Vec<Wait> = if self.defined.is_serving() {
            self.service_waits(&live)
        } else {
            self.manifests
                .members
                .iter()
                .flat_map(|(group, wanted)| self.group_waits(group.as_str(), *wanted))
                .collect()
        };
        let is_idle = live.iter().all(|pod| self.defined.is_serving() && has_gate(pod));
        let is_failing = |wait: &Wait| matches!(wait.subject, Subject::FailingPods(_));
        if is_idle && !waits.iter().any(is_failing) {
            waits = vec![self.for_operator()];
        }
        waits
    }

    /// Returns the wait of an attempt that has no pod at work.
    fn for_operator(&self) -> Wait {
        let Defined { kind, .. } = self.defined;
        let name = self.manifests.root().map_or("", |root| &root.name);
        let unlisted = self.objects.lineage.values().find_map(|ancestry| match ancestry {
            Ancestry::Foreign(kind) => kind.as_ref(),
            _ => None,
        });
        let has_status =
            observed_root(self.manifests, self.objects)["status"].as_object().is_some_and(|all| !all.is_empty());
        let operator = &kind.operator;
        let object = format!("{} {name}", kind.kind);
        let waiting_for = match unlisted {
            Some(owner) => format!(
                "pods of {object}: those that exist belong to a {owner}, which spec.children of WorkloadKind {} must list",
                kind.name()
            ),
            None if has_status || !self.objects.pods.is_empty() => {
                format!("{operator} to start pods for {object}, or to end it")
            }
            None => silent_operator_text(operator, &object, &self.manifests.namespace),
        };
        // Pods that are being deleted have their grace period.
        let limit =
            (!self.has_ending_pods()).then(|| Limit::with_class(Patience::Controller, FailureClass::Infrastructure));
        Wait {
            subject: Subject::MissingPods(String::new()),
            group: String::new(),
            waiting_for,
            limit,
            is_start_only: false,
        }
    }

    /// A service goes on for as long as any of its pods is ready: a rollout with a wrong image must not end it.
    fn service_waits(&self, live: &[&Pod]) -> Vec<Wait> {
        let is_ready = |pod: &&Pod| true_condition(pod, "Ready").is_some() && self.pod_wait(pod).is_none();
        let is_serving = live.iter().any(is_ready);
        let released = live.iter().filter(|pod| !has_gate(pod));
        let waits = released.filter_map(|pod| {
            let PodWait { waiting_for, limit } = self.pod_wait(pod)?;
            let is_error = limit.as_ref().is_some_and(|limit| limit.patience == Patience::Error);
            Some(Wait {
                subject: Subject::Pod(name_of(pod).to_owned()),
                group: group_of(pod).unwrap_or_default().to_owned(),
                waiting_for,
                limit: limit.filter(|_| !is_serving),
                is_start_only: is_serving && !is_error,
            })
        });
        let mut waits: Vec<Wait> = waits.collect();
        waits.sort_by(|one, other| one.group.cmp(&other.group));
        waits
    }

    fn group_waits(&self, group: &str, wanted: u32) -> Vec<Wait> {
        let pods = || self.objects.pods.values().filter(|pod| group_of(pod) == Some(group));
        let succeeded = pods().filter(|pod| phase(pod) == "Succeeded").count();
        let live: Vec<&Pod> = pods().filter(|pod| is_live(pod)).collect();
        let waiting: Vec<_> = live.iter().filter_map(|pod| Some((name_of(pod), self.wait_of_member(pod)?))).collect();
        let up = (live.len() - waiting.len() + succeeded).min(wanted as usize);
        let wait = |subject, PodWait { waiting_for, limit }| Wait {
            subject,
            group: group.to_owned(),
            waiting_for: group_wait(up, wanted as usize, group, &waiting_for),
            limit,
            is_start_only: false,
        };
        let mut waits: Vec<Wait> =
            waiting.into_iter().map(|(pod, why)| wait(Subject::Pod(pod.to_owned()), why)).collect();
        if live.len() + succeeded >= wanted as usize {
            return waits;
        }
        let failed =
            pods().filter(|pod| phase(pod) == "Failed" && !is_terminating(pod)).find_map(|pod| self.pod_wait(pod));
        if let Some(PodWait { waiting_for, limit }) = failed {
            let limit = limit.map(|limit| Limit { patience: Patience::BackOff, ..limit });
            waits.push(wait(Subject::FailingPods(group.to_owned()), PodWait { waiting_for, limit }));
        } else if self.expects_all(group) {
            let waiting_for = format!("pods that {} has not created yet", self.defined.kind.operator);
            let limit = (!self.has_ending_pods())
                .then(|| Limit::with_class(Patience::Controller, FailureClass::Infrastructure));
            waits.push(wait(Subject::MissingPods(group.to_owned()), PodWait { waiting_for, limit }));
        }
        waits
    }

    /// Returns true if a group with too few pods lacks some. It may also wait for its turn, or have finished.
    fn expects_all(&self, group: &str) -> bool {
        let is_its = |pod: &&Pod| group_of(pod) == Some(group);
        let has_lost_some = self.objects.incidents.iter().map(|incident| &incident.pod).any(|pod| is_its(&pod));
        let mut known = self.objects.pods.values().chain(self.objects.removed.iter().map(|pod| &**pod)).filter(is_its);
        if self.is_established {
            has_lost_some && !known.any(|pod| phase(pod) == "Succeeded")
        } else {
            self.defined.later_groups.iter().all(|later| later.as_str() != group)
        }
    }

    fn wait_of_member(&self, pod: &Pod) -> Option<PodWait> {
        let mut wait = self.pod_wait(pod)?;
        if has_gate(pod) && !self.has_ending_pods() {
            let why = if self.has_unconfirmed_pods || self.objects.pods.values().any(is_ending) {
                "an earlier pod may still run on a node that does not respond"
            } else {
                "if this lasts, its operator creates more pods than the definition of its kind counts"
            };
            wait.waiting_for = format!("a member for pod {} ({why})", name_of(pod));
            wait.limit = Some(Limit::with_class(Patience::Error, FailureClass::Infrastructure));
        } else if let Some(Limit { patience, blame: Blame::Node(..), .. }) = &mut wait.limit {
            // Kubernetes evicts the pod after five minutes, and only then is it replaced.
            *patience = Patience::Controller.max(*patience);
        }
        Some(wait)
    }

    fn pod_wait(&self, pod: &Pod) -> Option<PodWait> {
        pod_wait::find_wait(pod, node_of(pod).and_then(|node| self.nodes.get(node)))
    }

    /// Returns true if a pod is being deleted on a node that responds.
    fn has_ending_pods(&self) -> bool {
        let responds = |node: &str| !matches!(self.nodes.get(node), Some(NodeHealth::Lost(_)));
        self.objects.pods.values().any(|pod| is_ending(pod) && node_of(pod).is_some_and(responds))
    }
}
