//! Waits until an attempt whose objects are gone has certainly ended. Usually its kubelets have
//! reported that. Pods that were deleted earlier ([`DepartedPod`]) may still run, perhaps for ever
//! on a node without a connection, while another attempt of the workload would already start.
//!
//! The end is proved by the nodes ([`NodeProof`]), by the attempt's own fence, or by a user.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use agent_runtime::clock;
use k8s_openapi::api::core::v1::Event;
use kube::Api;
use kube::api::ListParams;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::{MonotonicMs, UnixMs};
use protocol::resources::Span;
use tokio::time::timeout;

use crate::kube::Backoff;
use crate::runtime::api_client::RequestError;
use crate::runtime::context::attempt::{AttemptContext, shorten};
use crate::runtime::objects::departed::{DepartedPod, NodeProof, NodeState, OUT_OF_SERVICE};
use crate::runtime::observe::node_health::{NODE_EVENTS, read_node};
use crate::runtime::records::found::{FoundObjects, missing_pods};

/// The longest time between two looks at the nodes.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// The longest time by which watches usually lag behind.
const MAX_WATCH_LAG: Duration = Duration::from_secs(30);
/// The time after which watches are checked again.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// The time that a guard needs to end an attempt after its deadline, and as much again, in ms.
const FENCE_END_MS: u64 = 20_000;
/// Two monotonic clocks may differ in speed by one part in this many.
const DRIFT: u64 = 100;
/// The number of nodes that a message names.
const MAX_NAMED: usize = 5;

/// Collects proofs about pods that disappear while the attempt runs, such as a Ray worker whose
/// node was taken away. Hours later, nobody could tell any more what became of that node.
pub(crate) async fn follow_departed(context: &AttemptContext) -> Infallible {
    let seen = &context.shared.seen;
    let mut proofs = ProofsByNode::default();
    loop {
        let mut changes = seen.changes(context.attempt);
        if proofs.is_settled && seen.departed(context.attempt).is_empty() {
            let _ = changes.changed().await;
            continue;
        }
        // Boxed, because most attempts lose no pod and need no memory for this.
        Box::pin(proofs.step(context)).await;
        tokio::time::sleep(context.shared.settings.look_every).await;
    }
}

/// Finds the pods of an attempt that has not succeeded that disappeared before this runtime watched
/// them, and may still run. Call it while the attempt has its other objects.
pub(crate) async fn find_vanished(context: &AttemptContext) {
    let seen = &context.shared.seen;
    let Some(record) = context.shared.records.get(context.attempt) else { return };
    if seen.departed(context.attempt).is_empty() {
        let objects = seen.objects(context.attempt);
        let found = FoundObjects::watched(objects.pods.values(), seen.ended_pods(context.attempt));
        add_vanished(context, missing_pods(&record, Some(&found))).await;
    }
}

/// Adds the pods among these that may still run, although they disappeared before this runtime
/// watched them. A working kubelet has ended them, or they were never created.
pub(crate) async fn add_vanished(context: &AttemptContext, missing: Vec<DepartedPod>) {
    let mut by_node: BTreeMap<String, Vec<DepartedPod>> = BTreeMap::new();
    for pod in missing {
        by_node.entry(pod.node.clone()).or_default().push(pod);
    }
    for (node, pods) in by_node {
        let since = pods.iter().map(|pod| pod.created_at).max().unwrap_or_default();
        let mut backoff = Backoff::new();
        let state = loop {
            match node_state(context, &node, since).await {
                Ok(state) => break state,
                Err(error) => {
                    tracing::warn!(attempt = %context.attempt, %error, "the node of missing pods can't be read yet");
                    backoff.wait().await;
                }
            }
        };
        if matches!(state, NodeState::NotReady | NodeState::Deleted | NodeState::Reclaimed) {
            context.shared.seen.add_departed(context.attempt, pods);
        }
    }
}

/// Returns once nothing of the attempt can run any more. Call it once the attempt has no pods.
pub(super) async fn confirm_end(context: &AttemptContext) {
    if context.shared.seen.departed(context.attempt).is_empty() {
        return;
    }
    let order = context.shared.records.get(context.attempt).and_then(|record| record.order);
    // The controller of a service has replaced such pods long ago, as it does without Tidewater.
    if order.as_ref().is_some_and(|order| order.spec.is_serving()) {
        return;
    }
    // No guard gets a permission any more, so an attempt with a fence ends itself.
    context.shared.guard_leases.forget(context.attempt);
    let fence = order.as_ref().and_then(|order| order.spec.fence());
    let fence_passes = fence.map(|after| fence_end(after, clock::monotonic()));
    let mut proofs = ProofsByNode::default();
    let mut pause = context.shared.settings.look_every;
    loop {
        proofs.step(context).await;
        let departed = context.shared.seen.departed(context.attempt);
        if departed.is_empty() || fence_passes.is_some_and(|at| clock::monotonic() >= at) {
            tracing::info!(attempt = %context.attempt, "the attempt has certainly ended now");
            return;
        }
        let why = proofs.explain(&departed, order.as_ref());
        let state = shorten(AttemptState::unconfirmed_end(&why));
        if *context.handle.state.borrow() != state {
            tracing::warn!(attempt = %context.attempt, "the attempt may still run: {why}");
            context.report(state).await;
        }
        tokio::select! {
            () = context.handle.is_forgotten.cancelled() => return,
            () = tokio::time::sleep(pause) => pause = (pause * 2).min(MAX_PAUSE.max(pause)),
        }
    }
}

/// Waits until the watches report no pod of the attempt any more: they lag behind the lists that
/// found no objects. Returns false if they still do after a while, as when the API server's data was
/// restored from a copy with these pods.
pub(super) async fn has_no_pods(context: &AttemptContext) -> bool {
    let seen = &context.shared.seen;
    let all_gone = async {
        loop {
            let mut changes = seen.changes(context.attempt);
            if !seen.has_pods(context.attempt) {
                return;
            }
            let _ = timeout(WATCH_INTERVAL, changes.changed()).await;
        }
    };
    timeout(MAX_WATCH_LAG, all_gone).await.is_ok()
}

/// Returns when an attempt has certainly ended itself whose guards get no permission from `now` on.
fn fence_end(Span(after): Span, now: MonotonicMs) -> MonotonicMs {
    let inner = after.saturating_add(FENCE_END_MS);
    now.plus(inner.saturating_add(inner / DRIFT))
}

/// The known states of the nodes with departed pods of one attempt.
struct ProofsByNode {
    nodes: BTreeMap<String, NodeRecord>,
    /// True if the attempt's record has the current departed pods.
    is_settled: bool,
}

struct NodeRecord {
    proof: NodeProof,
    state: NodeState,
    /// The number of departed pods that the proof is about.
    pods: usize,
}

impl Default for ProofsByNode {
    fn default() -> Self {
        Self { nodes: BTreeMap::new(), is_settled: true }
    }
}

impl ProofsByNode {
    /// Reads the nodes, forgets the pods that have certainly ended, and records the others: another
    /// agent would find neither their objects nor their watch events.
    async fn step(&mut self, context: &AttemptContext) {
        let attempt = context.attempt;
        let shared = &context.shared;
        if let Err(error) = self.look(context, &shared.seen.departed(attempt)).await {
            tracing::warn!(%attempt, %error, "the nodes of pods that may still run can't be read");
        }
        let recorded = shared.records.note_departed(attempt, &shared.seen.departed(attempt)).await;
        self.is_settled = recorded.is_ok();
        if let Err(error) = recorded {
            tracing::warn!(%attempt, %error, "pods that may still run are not recorded as such yet");
        }
    }

    async fn look(&mut self, context: &AttemptContext, departed: &[DepartedPod]) -> Result<(), RequestError> {
        let margin_ms = u64::try_from(context.shared.settings.kubelet_margin.as_millis()).unwrap_or(u64::MAX);
        for name in departed.iter().map(|pod| &pod.node).collect::<BTreeSet<_>>() {
            let here: Vec<&DepartedPod> = departed.iter().filter(|pod| pod.node == *name).collect();
            let grace_s = here.iter().map(|pod| pod.grace_s).max().unwrap_or(0);
            let since = here.iter().map(|pod| pod.created_at).max().unwrap_or_default();
            let state = node_state(context, name, since).await?;
            let new = || NodeRecord { proof: NodeProof::default(), state, pods: here.len() };
            let record = self.nodes.entry(name.clone()).or_insert_with(new);
            if record.pods < here.len() {
                // The kubelet's time for the latest pod begins now.
                *record = new();
            }
            record.state = state;
            if record.proof.is_complete(state, grace_s, margin_ms, clock::monotonic()) {
                self.nodes.remove(name);
                context.shared.seen.forget_departed(context.attempt, &here);
            }
        }
        Ok(())
    }

    /// Explains where the attempt may still run, and what would prove its end.
    fn explain(&self, departed: &[DepartedPod], order: Option<&LaunchOrder>) -> String {
        let nodes: BTreeSet<&str> = departed.iter().map(|pod| &*pod.node).collect();
        let is_ready = |node: &&str| self.nodes.get(*node).is_some_and(|record| record.state == NodeState::Ready);
        let (ready, silent): (Vec<&str>, Vec<&str>) = nodes.into_iter().partition(is_ready);
        let pods = match departed {
            [pod] => format!("pod {} was deleted before its node had ended it", pod.name),
            pods => format!("{} of its pods were deleted before their nodes had ended them", pods.len()),
        };
        if silent.is_empty() {
            return format!("{pods}. The kubelet of {} does so now, which takes a minute or two", named(&ready));
        }
        let is_reclaimed =
            |node: &&str| self.nodes.get(*node).is_some_and(|record| record.state == NodeState::Reclaimed);
        if silent.iter().all(is_reclaimed) {
            return format!("{pods}. The cloud is shutting down {}, which takes at most five minutes", named(&silent));
        }
        let (name, namespace) =
            order.map_or(("NAME", "NAMESPACE"), |o| (o.key.name.as_str(), o.key.namespace.as_str()));
        format!(
            "{pods}, and {} did not respond since. If the machine is off, or nothing of the attempt runs there, say so: \
             `tidewater forget {name} --namespace {namespace} --reason TEXT`. Otherwise it waits until the node is ready, \
             or has the taint {OUT_OF_SERVICE}",
            named(&silent)
        )
    }
}

fn named(nodes: &[&str]) -> String {
    let named = nodes.iter().take(MAX_NAMED).copied().collect::<Vec<_>>().join(", ");
    match nodes.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Returns the state of a node with pods that were created at this time.
async fn node_state(context: &AttemptContext, name: &str, since: UnixMs) -> Result<NodeState, RequestError> {
    match NodeState::from_node(read_node(context.api(), name).await?.as_ref()) {
        NodeState::Deleted => {
            let events = deletions(context, name).await?;
            Ok(NodeState::from_deleted_node(&events, context.shared.nodes.terminated_at(name), since))
        }
        state => Ok(state),
    }
}

/// Returns the events of a deleted node, which may say that its machine is gone.
async fn deletions(context: &AttemptContext, node: &str) -> Result<Vec<Event>, RequestError> {
    let events: Api<Event> = Api::namespaced(context.api().client(), NODE_EVENTS);
    let of_node = format!("involvedObject.kind=Node,involvedObject.name={node}");
    Ok(context.api().send(events.list(&ListParams::default().fields(&of_node))).await?.items)
}
