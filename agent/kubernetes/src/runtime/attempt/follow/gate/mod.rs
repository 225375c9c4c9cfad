//! Releases an attempt's pods from the scheduling gate, each to its planned node, and no more than are admitted.
//!
//! Only the leading agent releases pods. So the watch, together with the releases that it does not show yet, never
//! counts too few. The pods themselves tell the next agent which nodes they were given.

pub(crate) mod assignment;
pub(crate) mod independent;
mod releases;
pub(crate) mod serving;
mod surplus;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use agent_cluster::Assignment;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, ListParams, Preconditions};
use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::ids::GroupName;
use protocol::log_excerpt::MAX_WORKERS;
use protocol::placement::all_members;
use tokio::time::{Instant, sleep};

use self::assignment::{Occupant, Tie, assign};
use self::releases::Releases;
use self::serving::Spare;
use self::surplus::Surplus;
use super::own_pods::{own_objects, retain_own_pods};
use crate::kube::Backoff;
use crate::kube::labels::attempt_selector;
use crate::runtime::api_client::{ErrorKind, RequestError};
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::kinds::{self, index_of};
use crate::runtime::layout::gang::Gang;
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::objects::pods::{group_of, has_ended, has_gate, is_ending, is_terminating, name_of, node_of};
use crate::runtime::observe::refusal::{RefusalClock, RefusedPod, refused_pods};
use crate::runtime::observe::store::AttemptObjects;
use crate::runtime::observe::watched::trimmed;
use crate::runtime::run_policy::slots::unconfirmed;

/// The shortest time between two steps. The first change after a quiet time is handled at once.
const STEP_INTERVAL: Duration = Duration::from_millis(10);
/// The time between two lists while the watch is catching up or members are leaving.
const LIST_INTERVAL: Duration = Duration::from_millis(500);
/// How long replacements are not pinned to a node that has refused a pod.
const AVOID_TIME: Duration = Duration::from_secs(300);

/// Runs the gate for as long as the attempt lives.
pub(crate) async fn run(
    context: &AttemptContext,
    order: &LaunchOrder,
    manifests: &Manifests,
    gang: &Gang,
) -> Infallible {
    let mut changes = context.shared.seen.changes(context.attempt);
    let mut orders = context.handle.size.subscribe();
    orders.mark_changed();
    let mut rollouts = context.rollout.subscribe();
    let mut gate = Gate {
        context,
        order,
        manifests,
        gang,
        is_in_sync: !context.was_taken_over(),
        releases: Releases::default(),
        surplus: Surplus::default(),
        spare: Spare::default(),
        refusals: RefusalClock::default(),
        avoided: BTreeMap::new(),
    };
    let mut backoff = Backoff::new();
    loop {
        changes.borrow_and_update();
        let mut pause = None;
        if gate.has_work() {
            // Boxed, because most attempts have no gate and need no memory for this.
            let step = Box::pin(gate.step()).await;
            context.set_gate_error(step.clone().err().filter(|error| error.kind() != ErrorKind::Transient));
            match step {
                Ok(next) => {
                    backoff.reset();
                    pause = Some(next);
                }
                Err(error) => {
                    tracing::warn!(attempt = %context.attempt, %error, "pods can't be released or removed yet");
                    backoff.wait().await;
                    pause = Some(Duration::ZERO);
                }
            }
            sleep(STEP_INTERVAL).await;
        }
        tokio::select! {
            biased;
            Ok(()) = orders.changed(), if gang.is_sized_by_gate || order.spec.is_serving() => {
                gate.surplus.ordered = orders.borrow_and_update().clone();
            }
            _ = changes.changed() => {}
            Ok(()) = rollouts.changed() => {}
            () = sleep(pause.unwrap_or_default()), if pause.is_some() => {}
        }
    }
}

struct Gate<'a> {
    context: &'a AttemptContext,
    order: &'a LaunchOrder,
    manifests: &'a Manifests,
    gang: &'a Gang,
    /// True once the watch shows all pods that earlier agents have released.
    is_in_sync: bool,
    releases: Releases,
    surplus: Surplus,
    spare: Spare,
    refusals: RefusalClock,
    /// The nodes that have refused a pod, and when.
    avoided: BTreeMap<String, Instant>,
}

impl Gate<'_> {
    fn has_work(&self) -> bool {
        let needs_gate = |pod: &Pod| has_gate(pod) || RefusedPod::from_pod(pod).is_some();
        !self.releases.is_empty()
            || self.order.spec.is_serving()
            || (self.gang.independent_job().is_some() && all_members(&self.order.placement) > 1)
            || (self.gang.is_sized_by_gate && self.surplus.has_work())
            || self.context.shared.seen.has_pod(self.context.attempt, needs_gate)
    }

    /// Does what can be done now. Returns when to continue if nothing changes.
    async fn step(&mut self) -> Result<Duration, RequestError> {
        let context = self.context;
        let is_serving = self.order.spec.is_serving();
        if is_serving {
            self.record_revision().await?
        } else {
            self.surplus.record(context).await?
        }
        // Releasing on a stale view could give one member to two pods.
        if !self.is_in_sync && !self.has_watch_caught_up().await? {
            sleep(LIST_INTERVAL).await;
            return Ok(Duration::ZERO);
        }
        self.is_in_sync = true;
        let objects = own_objects(context, self.manifests).await?;
        self.releases.forget_settled(&objects);
        let mut pause = self.recreate_refused(&objects).await?;
        // A release that is under way could still take the place of a member that is reported as gone.
        if self.gang.is_sized_by_gate && self.surplus.has_work() && self.releases.is_empty() {
            let mut admitted = self.list().await?;
            admitted.retain(|_, pod| !has_gate(pod) && self.needs_capacity(pod));
            self.surplus.remove(context, &self.pods(), admitted).await?;
            if self.surplus.has_work() {
                sleep(LIST_INTERVAL).await;
            }
        }
        match self.gang.independent_job() {
            Some(rules) => self.admit_independent(rules, &objects),
            None if is_serving => pause = pause.min(self.admit_serving(&objects).await?),
            None if self.awaits_predecessors(&objects) => {}
            None => self.placement().iter().for_each(|placement| self.admit(placement, &objects)),
        }
        self.releases.send(context.api(), &self.pods()).await?;
        self.delete_late_executors(&objects).await?;
        Ok(pause)
    }

    /// Deletes the ended executors whose logs are not kept. A long application may replace thousands.
    async fn delete_late_executors(&self, objects: &AttemptObjects) -> Result<(), RequestError> {
        if !kinds::hook_for(&self.order.spec).leaves_ended_workers(&self.order.spec) {
            return Ok(());
        }
        let is_useless = |pod: &&Pod| has_ended(pod) && !is_terminating(pod) && index_of(pod) >= Some(MAX_WORKERS);
        for pod in objects.pods.values().filter(is_useless) {
            delete_pod(self.context, &self.pods(), name_of(pod), &DeleteParams::default()).await?;
        }
        Ok(())
    }

    /// Returns true while a pod of an operator's job may still run although it is replaced. Which of the new pods takes
    /// its place is unknown, so all of them wait.
    fn awaits_predecessors(&self, objects: &AttemptObjects) -> bool {
        let departed = || self.context.shared.seen.departed(self.context.attempt);
        self.manifests.defined.is_some()
            && (objects.pods.values().any(is_ending) || !unconfirmed(objects.pods.values(), departed()).is_empty())
    }

    /// Returns the members of the recorded size, on the nodes where their room is kept.
    fn placement(&self) -> Vec<GroupPlacement> {
        let record = self.context.shared.records.get(self.context.attempt);
        let (size, order) = record.map_or((None, None), |record| (record.size, record.order));
        let relocated = self.context.handle.relocated.borrow();
        let Some(mut members) = size.map(|size| size.members) else {
            // A move may already include members whose resize is not recorded yet.
            let moved = relocated.as_ref().filter(|_| self.context.handle.size.borrow().is_none());
            return moved.map_or_else(|| self.order.placement.clone(), |moved| moved.placement(self.order));
        };
        let moved = relocated.iter().flat_map(|moved| &moved.members);
        let nodes: BTreeMap<_, _> = moved.map(|member| ((member.group.clone(), member.rank), &member.node)).collect();
        for member in &mut members {
            if let Some(node) = nodes.get(&(member.group.clone(), member.rank)) {
                member.node.clone_from(node);
            }
        }
        // A serving attempt may have other groups than at its launch.
        Assignment { members }.placement(order.as_ref().unwrap_or(self.order))
    }

    fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.context.api().client(), &self.manifests.namespace)
    }

    /// Lists the attempt's own pods.
    async fn list(&self) -> Result<BTreeMap<String, Pod>, RequestError> {
        let pods = self.list_labelled().await?.into_iter().map(|pod| (name_of(&pod).to_owned(), trimmed(pod)));
        let mut objects = self.context.shared.seen.objects(self.context.attempt);
        objects.pods = pods.collect();
        retain_own_pods(self.manifests, &mut objects);
        Ok(objects.pods)
    }

    async fn list_labelled(&self) -> Result<Vec<Pod>, RequestError> {
        Ok(self.context.api().pages(&self.pods(), &attempt_selector(self.context.attempt)).await?.0)
    }

    async fn has_watch_caught_up(&self) -> Result<bool, RequestError> {
        let listed = self.list_labelled().await?;
        let seen = self.context.shared.seen.objects(self.context.attempt).pods;
        let mut released = listed.iter().filter(|pod| !has_gate(pod) && !has_ended(pod));
        Ok(released.all(|pod| seen.get(name_of(pod)).is_some_and(|seen| !has_gate(seen))))
    }

    /// Returns true until a pod has ended. A deleted pod on a lost node never does, and must not block its replacement.
    fn needs_capacity(&self, pod: &Pod) -> bool {
        let is_stranded =
            is_terminating(pod) && node_of(pod).is_none_or(|node| self.context.shared.nodes.is_lost(node));
        !has_ended(pod) && !is_stranded
    }

    /// Returns true if pods of a group may use other nodes when theirs can't take them.
    fn may_move(&self, group: &str) -> bool {
        // Where the planned nodes are required, the template allows no others.
        let has_several = |placement: &GroupPlacement| placement.group.as_str() == group && placement.nodes.len() > 1;
        self.gang.gets_later_pods(group)
            && (!self.context.shared.settings.requires_planned_nodes(&self.order.spec)
                || (!self.order.spec.is_serving() && self.order.placement.iter().any(has_several)))
    }

    fn is_unusable(&self, node: &str) -> bool {
        self.avoided.contains_key(node) || self.context.shared.nodes.is_closed(node)
    }

    /// Chooses the pods of a group to release.
    fn admit(&mut self, placement: &GroupPlacement, objects: &AttemptObjects) {
        let (waiting, occupants) = self.pods_of(&placement.group, objects);
        let assigned = assign(placement, &occupants, waiting);
        if !assigned.is_empty() {
            tracing::debug!(group = %placement.group, pods = assigned.len(), "releasing pods to their nodes");
        }
        self.release(placement, assigned);
    }

    /// Returns the pods of a group that wait at the gate, and those that have a member.
    fn pods_of<'s, 'o: 's>(
        &'s self,
        group: &GroupName,
        objects: &'o AttemptObjects,
    ) -> (Vec<&'o Pod>, Vec<Occupant<'s>>) {
        let pods =
            objects.pods.values().filter(|pod| group_of(pod) == Some(group.as_str()) && self.needs_capacity(pod));
        let (waiting, released): (Vec<&Pod>, Vec<&Pod>) = pods.partition(|pod| self.is_waiting(pod));
        (waiting, released.into_iter().map(|pod| self.occupant(pod)).collect())
    }

    fn is_waiting(&self, pod: &Pod) -> bool {
        has_gate(pod) && self.releases.node_of(pod).is_none()
    }

    fn occupant<'p>(&'p self, pod: &'p Pod) -> Occupant<'p> {
        self.releases
            .node_of(pod)
            .map_or_else(|| Occupant::from_pod(pod), |node| Occupant { bound: None, assigned: Some(node) })
    }

    /// Prepares the release of these pods to their nodes.
    fn release(&mut self, placement: &GroupPlacement, assigned: Vec<(&Pod, &str)>) {
        let group = placement.group.as_str();
        let cordoned = self.context.shared.nodes.cordoned_for(placement);
        for (pod, node) in assigned {
            let is_serving = self.order.spec.is_serving();
            let is_loose = match self.manifests.follows_plan {
                // A serving attempt exchanges the member instead.
                true => !is_serving && self.is_unusable(node) && self.may_move(group),
                // Its template names no nodes, so only labels can keep a pod on its GPU model.
                false if is_serving => self.may_move(group) && is_confined(pod, placement),
                // Only the templates of these groups say which other nodes will do.
                false => self.gang.gets_later_pods(group),
            };
            self.releases.add(pod, node, if is_loose { Tie::Preferred(&cordoned) } else { Tie::Pinned });
        }
    }

    /// Deletes refused pods that their controller replaces, since a released pod can't be given another node. Returns
    /// when to look again.
    async fn recreate_refused(&mut self, objects: &AttemptObjects) -> Result<Duration, RequestError> {
        let settings = &self.context.shared.settings;
        let mut refused = refused_pods(objects, &[]);
        refused.retain(|refused| group_of(refused.pod).is_some_and(|group| self.may_move(group)));
        let now = Instant::now();
        self.avoided.retain(|_, since| now - *since < AVOID_TIME);
        // A gang that has nothing to lose is withdrawn before this, and gets a new plan.
        let times_left = self.refusals.update(&refused, settings.refusal_patience() * 5 / 4, now);
        let mut pause = settings.look_every;
        for (refused, left) in refused.iter().zip(times_left) {
            if !left.is_zero() {
                pause = pause.min(left);
                continue;
            }
            if self.avoided.insert(refused.node.to_owned(), now).is_none() {
                tracing::debug!(pod = name_of(refused.pod), node = refused.node, "avoiding a refusing node");
            }
            if !refused.is_final() {
                // It must stay if it was bound in the meantime.
                let resource_version = refused.pod.metadata.resource_version.clone();
                let unchanged = DeleteParams::default().preconditions(Preconditions { uid: None, resource_version });
                delete_pod(self.context, &self.pods(), name_of(refused.pod), &unchanged).await?;
            }
        }
        Ok(pause)
    }
}

/// Returns true if any node that a gated pod may use has the devices of its group.
fn is_confined(pod: &Pod, placement: &GroupPlacement) -> bool {
    let affinity = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref()?.node_affinity.as_ref());
    placement.sku.is_none()
        || affinity.is_some_and(|own| own.required_during_scheduling_ignored_during_execution.is_some())
}

/// Deletes a pod, unless a precondition fails. The agent has the right to do so only by selector.
async fn delete_pod(
    context: &AttemptContext,
    pods: &Api<Pod>,
    name: &str,
    parameters: &DeleteParams,
) -> Result<(), RequestError> {
    let this =
        ListParams::default().labels(&attempt_selector(context.attempt)).fields(&format!("metadata.name={name}"));
    match context.api().send(pods.delete_collection(parameters, &this)).await {
        Err(error) if !error.is_conflict() => Err(error),
        _ => Ok(()),
    }
}
