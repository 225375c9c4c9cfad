//! Finds out why pods don't exist or don't start, where their own status does not tell.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;
use protocol::errors::FailureClass;
use protocol::incident::IncidentKind;
use tokio::time::Instant;

use super::quotas;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::judge::progress;
use crate::runtime::judge::waits::{Subject, Wait};
use crate::runtime::kinds;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::failure::{self, PodObstacle, StartError, StartEvent};
use crate::runtime::objects::kind::Kind;
use crate::runtime::objects::pod_wait::{Blame, Limit, Patience, has_pull_error};
use crate::runtime::objects::pods::{has_gate, node_of};
use crate::runtime::observe::store::AttemptObjects;

/// The longest time between two checks.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The number of pods whose events one check reads. The pods of a larger gang take turns.
const PODS_PER_CHECK: usize = 8;

/// The obstacles that were found last.
pub(crate) struct PodObstacles {
    /// Of pods that don't exist.
    creation: RepeatedCheck<Option<PodObstacle>>,
    /// Of pods that have a node and do not start, by name.
    start: RepeatedCheck<BTreeMap<String, StartEvent>>,
    /// The pods whose last pull has not failed. This outlasts their events, which expire after an hour.
    pulling: BTreeSet<String>,
    /// The last pod that had its turn.
    last_checked: String,
}

impl PodObstacles {
    pub(crate) fn new(interval: Duration) -> Self {
        Self {
            creation: RepeatedCheck::new(interval),
            start: RepeatedCheck::new(interval),
            pulling: BTreeSet::new(),
            last_checked: String::new(),
        }
    }

    /// Adds the current obstacles to the waits that they explain.
    pub(crate) async fn explain(
        &mut self,
        context: &AttemptContext,
        manifests: &Manifests,
        objects: &AttemptObjects,
        waits: &mut [Wait],
    ) {
        let is_incomplete = waits.iter().any(|wait| matches!(wait.subject, Subject::MissingPods(_)));
        if self.creation.is_due(is_incomplete) {
            self.creation.finish(creation_obstacle(context, manifests, objects).await);
        }
        let unexplained: BTreeSet<&str> = waits
            .iter()
            .filter_map(|wait| unexplained_pod(wait).or_else(|| pod_with_pull_error(wait, objects)))
            .collect();
        self.pulling.retain(|pod| unexplained.contains(pod.as_str()));
        if self.start.is_due(!unexplained.is_empty()) {
            let mut found = BTreeMap::new();
            for pod in self.next_pods(&unexplained) {
                let mut events = events_of(context, manifests, pod).await;
                // The Spark driver of an earlier attempt had the same name.
                let uid = objects.pods.get(pod).and_then(|pod| pod.metadata.uid.as_ref());
                events.retain(|event| event.involved_object.uid.as_ref().is_none_or(|of| Some(of) == uid));
                let was_pulling = self.pulling.remove(pod);
                if failure::is_pulling(&events).unwrap_or(was_pulling) {
                    self.pulling.insert(pod.to_owned());
                }
                found.extend(failure::latest_start_event(events).map(|event| (pod.to_owned(), event)));
            }
            self.start.finish(found);
        }
        let gate_error = context.gate_error();
        for wait in waits {
            if let (Subject::Pod(pod), Some(error)) = (&wait.subject, &gate_error)
                && objects.pods.get(pod).is_some_and(has_gate)
            {
                wait.waiting_for = format!("{}: the agent can't release it: {error}", wait.waiting_for);
                wait.limit = Some(Limit::with_class(Patience::Error, FailureClass::Infrastructure));
            }
            if let (Subject::MissingPods(_), Some(obstacle)) = (&wait.subject, &self.creation.found) {
                wait.waiting_for = format!("{}: {}", wait.waiting_for, obstacle.message);
                wait.limit = Some(Limit::with_class(Patience::Error, obstacle.class));
            }
            if pod_with_pull_error(wait, objects).is_some_and(|pod| self.pulling.contains(pod))
                && let Some(limit) = &mut wait.limit
            {
                limit.patience = Patience::RepeatedPull;
                wait.waiting_for.push_str("; the node is pulling it again");
            }
            let Some((pod, event)) = unexplained_pod(wait).and_then(|pod| self.start.found.get_key_value(pod)) else {
                continue;
            };
            wait.waiting_for = format!("{}: {}", wait.waiting_for, event.message);
            if let Some((error, node)) = event.error.zip(objects.pods.get(pod).and_then(node_of)) {
                wait.limit = Some(Limit::new(Patience::Error, blame(error, node)));
            }
        }
    }

    /// Returns the pods to check now: one that had an error, whose time must keep running, and those next in turn.
    fn next_pods<'p>(&mut self, pods: &BTreeSet<&'p str>) -> BTreeSet<&'p str> {
        let has_error = |pod: &&str| self.start.found.get(*pod).is_some_and(|event| event.error.is_some());
        let failing = pods.iter().copied().find(has_error);
        let (earlier, later): (Vec<&str>, Vec<&str>) = pods.iter().partition(|pod| **pod <= self.last_checked.as_str());
        let in_turn: Vec<&str> = later.into_iter().chain(earlier).take(PODS_PER_CHECK).collect();
        self.last_checked = in_turn.last().copied().unwrap_or_default().to_owned();
        in_turn.into_iter().chain(failing).collect()
    }
}

/// Returns the pod of a wait if it has a node and does not start, although its status gives no reason.
fn unexplained_pod(wait: &Wait) -> Option<&str> {
    match &wait.subject {
        Subject::Pod(pod) if wait.patience() == Some(Patience::Pull) => Some(pod),
        _ => None,
    }
}

/// Returns the pod of a wait for an image whose pull has failed, unless the node is to blame.
fn pod_with_pull_error<'w>(wait: &'w Wait, objects: &AttemptObjects) -> Option<&'w str> {
    match (&wait.subject, &wait.limit) {
        (Subject::Pod(pod), Some(Limit { patience: Patience::Error, blame: Blame::Class(_), .. })) => {
            objects.pods.get(pod).is_some_and(has_pull_error).then_some(pod)
        }
        _ => None,
    }
}

fn blame(error: StartError, node: &str) -> Blame {
    match error {
        StartError::Workload => Blame::Class(FailureClass::User),
        StartError::Storage => Blame::Node(node.to_owned(), IncidentKind::Disruption),
        StartError::Node => Blame::Node(node.to_owned(), IncidentKind::StartFailure),
    }
}

/// A check that is repeated at growing intervals, because thousands of attempts may need it at
/// once.
struct RepeatedCheck<T> {
    found: T,
    next: Instant,
    interval: Duration,
    first_interval: Duration,
}

impl<T: Default> RepeatedCheck<T> {
    fn new(first_interval: Duration) -> Self {
        Self { found: T::default(), next: Instant::now() + first_interval, interval: first_interval, first_interval }
    }

    /// Returns whether the check has to run now. `is_needed` is false if there is nothing to explain; then the check
    /// starts anew.
    fn is_due(&mut self, is_needed: bool) -> bool {
        if !is_needed {
            *self = Self::new(self.first_interval);
        }
        is_needed && Instant::now() >= self.next
    }

    fn finish(&mut self, found: T) {
        self.found = found;
        self.next = Instant::now() + self.interval;
        self.interval = (self.interval * 2).min(MAX_INTERVAL.max(self.interval));
    }
}

/// Returns why pods are not created. Controllers report it in events. A Spark driver reports it in
/// its log only, so quotas are checked for its executors.
async fn creation_obstacle(
    context: &AttemptContext,
    manifests: &Manifests,
    objects: &AttemptObjects,
) -> Option<PodObstacle> {
    if let Some(executors) = progress::missing_executors(manifests, objects) {
        return quotas::obstacle(context, manifests, executors).await;
    }
    let errors = &context.shared.pod_creation_errors;
    for (kind, name) in kinds::hook_named(manifests.hook_name).pod_owners(manifests, objects) {
        // Events outlive their object, whose name the next attempt may use again.
        let owner = manifests.uid_of(kind, &name).unwrap_or(&name);
        if let Some(obstacle) = errors.obstacle_for_owner(context.api(), &manifests.namespace, kind, owner).await {
            return Some(obstacle);
        }
    }
    None
}

/// Returns a pod's events. The kubelet reports pulls, and errors of volumes and sandboxes, nowhere else.
async fn events_of(context: &AttemptContext, manifests: &Manifests, pod: &str) -> Vec<Event> {
    let api = context.api();
    let events: Api<Event> = Api::namespaced(api.client(), &manifests.namespace);
    let of_pod = format!("involvedObject.kind={},involvedObject.name={pod}", Kind::Pod);
    let listed = api.send(events.list(&ListParams::default().fields(&of_pod))).await;
    // If the events can't be read, the obstacle stays unknown.
    listed.map(|listed| listed.items).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_rotate_through_all_pods() {
        let names: Vec<String> = (0..3 * PODS_PER_CHECK - 1).map(|n| format!("p{n}")).collect();
        let pods: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let mut obstacles = PodObstacles::new(Duration::ZERO);
        let failure = StartEvent { message: String::new(), error: Some(StartError::Node) };
        obstacles.start.found.insert("p5".to_owned(), failure);
        let turns: Vec<_> = (0..3).map(|_| obstacles.next_pods(&pods)).collect();
        assert!(turns.iter().all(|turn| turn.contains("p5") && turn.len() <= PODS_PER_CHECK + 1));
        assert_eq!(turns.into_iter().flatten().collect::<BTreeSet<_>>(), pods);
    }
}
