//! Asks the cluster's autoscaler for the nodes that the leader has ordered.
//!
//! One task compares the orders with the objects in the namespace [`PLACEHOLDERS`], and creates and deletes the
//! difference. Names follow from the orders, so a new agent or a repeated request adds nothing. It uses
//! ProvisioningRequests (`requests`) if the cluster serves them, the agent may list them and an autoscaler answers them,
//! else `placeholders`.

mod events;
pub(super) mod objects;
mod placeholders;
mod requests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use protocol::autoscaling::{Autoscaling, FailedOrder, ORDERS_EXPIRE_MS, PLACEHOLDERS, ScaleOrder};
use protocol::control::{AttemptState, GroupPlacement, LaunchOrder};
use protocol::ids::{AttemptId, NodeName};
use serde_json::json;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::events::AutoscalerEvents;
use self::objects::Demand;
use self::requests::Answers;
use super::api_client::writes::{UnknownFields, WriteMode};
use super::api_client::{ErrorKind, RequestError};
use super::context::shared::Shared;
use super::objects::kind::Manifest;
use crate::kube::labels::{CLUSTER, MANAGED_BY, MANAGER};

/// The number of concurrent writes.
const AT_ONCE: usize = 16;
/// How long an order may be rejected before it fails. A new namespace takes a moment.
const REJECTION_PATIENCE: Duration = Duration::from_secs(10);

/// The orders for nodes, and what has become of them.
#[derive(Default)]
pub(crate) struct Scaling {
    state: Mutex<ScalingState>,
    changed: Notify,
}

#[derive(Default)]
struct ScalingState {
    /// With the time of their arrival. `None` until a leader has sent any.
    orders: Option<(Arc<[ScaleOrder]>, Instant)>,
    /// The nodes of launches, which have no record at first.
    launched: BTreeMap<AttemptId, Vec<NodeName>>,
    failures: Vec<FailedOrder>,
    delays: Vec<FailedOrder>,
}

fn nodes_of(placement: &[GroupPlacement]) -> Vec<NodeName> {
    placement.iter().flat_map(|group| &group.nodes).map(|share| share.node.clone()).collect()
}

impl Scaling {
    fn lock(&self) -> MutexGuard<'_, ScalingState> {
        self.state.lock().expect("no holder of this lock panics")
    }

    pub(crate) fn set_orders(&self, orders: Vec<ScaleOrder>) {
        self.lock().orders = Some((orders.into(), Instant::now()));
        self.changed.notify_one();
    }

    /// Returns the orders that have not expired. Returns `None` while a leader may still want what an agent has asked
    /// for before this one began.
    fn current_orders(&self, began: Instant, now: Instant) -> Option<Arc<[ScaleOrder]>> {
        let is_expired = |since: Instant| now - since > Duration::from_millis(ORDERS_EXPIRE_MS);
        match self.lock().orders.clone() {
            Some((orders, received_at)) if !is_expired(received_at) => Some(orders),
            None if !is_expired(began) => None,
            _ => Some(Arc::default()),
        }
    }

    /// Notes that an attempt's nodes must be cleared of placeholders, and that its workload needs no others.
    pub(crate) fn note_launch(&self, order: &LaunchOrder) {
        let mut state = self.lock();
        state.launched.insert(order.attempt, nodes_of(&order.placement));
        // The leader may fail before it withdraws the order.
        if let Some((orders, _)) = &mut state.orders
            && orders.iter().any(|other| other.workload == order.attempt.workload)
        {
            *orders = orders.iter().filter(|other| other.workload != order.attempt.workload).cloned().collect();
        }
        self.changed.notify_one();
    }

    pub(crate) fn failures(&self) -> Vec<FailedOrder> {
        self.lock().failures.clone()
    }

    pub(crate) fn delays(&self) -> Vec<FailedOrder> {
        self.lock().delays.clone()
    }
}

/// The problem of a demand.
enum Trouble {
    /// The autoscaler has given up.
    Failed(String),
    /// The API server does not accept its objects, or the autoscaler has found no capacity so far.
    Rejected(String),
    /// The autoscaler is still trying, for this reason.
    Delayed(String),
}

impl Trouble {
    fn reason(&self) -> &String {
        let (Self::Failed(reason) | Self::Rejected(reason) | Self::Delayed(reason)) = self;
        reason
    }
}

/// The result of one comparison.
#[derive(Default)]
struct Outcome {
    /// By the name of the demand.
    troubles: BTreeMap<String, Trouble>,
    /// The names of the demands by the UIDs of their objects.
    objects: BTreeMap<String, String>,
    /// False if there were no objects, and none are wanted.
    is_active: bool,
}

/// Carries out the orders until dropped.
pub(crate) async fn run(shared: &Shared, scaling: &Scaling, autoscaling: &Autoscaling) {
    let mut rejected_since = BTreeMap::<String, Instant>::new();
    let mut is_active = false;
    let mut has_looked = None;
    let mut answers = Answers::default();
    let mut events = AutoscalerEvents::default();
    let began = Instant::now();
    loop {
        let pause = if is_active { shared.settings.look_every / 4 } else { shared.settings.sweep_every };
        let _ = tokio::time::timeout(pause, scaling.changed.notified()).await;
        // A launch precedes the end of its order, so it is among the nodes that are read afterwards.
        let Some(orders) = scaling.current_orders(began, Instant::now()) else { continue };
        let starting = starting_nodes(shared, scaling);
        let demands = Demand::all(&orders, autoscaling);
        // Most launches find nothing to clear. A late create request can still leave an object behind.
        let is_recent = has_looked.is_some_and(|at: Instant| at.elapsed() < shared.settings.sweep_every);
        if demands.is_empty() && !is_active && is_recent {
            continue;
        }
        has_looked = Some(Instant::now());
        let outcome = reconcile(shared, &demands, &starting, &mut answers).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "the requests for nodes can't be compared with their objects");
            Outcome { is_active: true, ..Outcome::default() }
        });
        is_active = outcome.is_active;
        rejected_since.retain(|name, _| matches!(outcome.troubles.get(name), Some(Trouble::Rejected(_))));
        let comments = events.latest(shared, &outcome.objects).await;
        let mut failures = vec![];
        let mut delays = vec![];
        for demand in &demands {
            let trouble = outcome.troubles.get(&demand.name);
            let cloud_failure = events.cloud_failure(demand.ordered_at(autoscaling));
            let causes = [trouble.map(Trouble::reason), comments.get(&demand.name), cloud_failure.as_ref()];
            let causes: Vec<&str> = causes.into_iter().flatten().map(String::as_str).collect();
            if causes.is_empty() {
                continue;
            }
            let report = demand.failure(&causes.join("; "));
            match trouble {
                Some(Trouble::Failed(_)) => failures.push(report),
                Some(Trouble::Rejected(_)) => {
                    let since = rejected_since.entry(demand.name.clone()).or_insert_with(Instant::now);
                    failures.extend((since.elapsed() >= REJECTION_PATIENCE).then_some(report));
                }
                Some(Trouble::Delayed(_)) | None => delays.push(report),
            }
        }
        let mut state = scaling.lock();
        state.failures = failures;
        state.delays = delays;
    }
}

async fn reconcile(
    shared: &Shared,
    demands: &[Demand<'_>],
    starting: &BTreeMap<NodeName, String>,
    answers: &mut Answers,
) -> Result<Outcome, RequestError> {
    // Placeholders can't stand in for a group's own class, because such a group doesn't grow for pods.
    let needs_request = |demand: &Demand<'_>| demand.class(&shared.settings).is_some();
    answers.forget_others(demands);
    let (mut of_pods, of_requests): (Vec<_>, Vec<_>) =
        demands.iter().partition(|demand| !needs_request(demand) && answers.is_overdue(demand));
    let by_requests = requests::reconcile(shared, &of_requests, answers).await?.unwrap_or_else(|| {
        let (stranded, others): (Vec<_>, Vec<_>) = of_requests.into_iter().partition(|demand| needs_request(demand));
        of_pods.extend(others);
        let rejected = |demand: &Demand<'_>| (demand.name.clone(), Trouble::Rejected(requests::UNAVAILABLE.into()));
        Outcome { troubles: stranded.into_iter().map(rejected).collect(), ..Outcome::default() }
    });
    let mut outcome = placeholders::reconcile(shared, &of_pods, starting).await?;
    outcome.is_active |= by_requests.is_active || !demands.is_empty();
    outcome.troubles.extend(by_requests.troubles);
    outcome.objects.extend(by_requests.objects);
    Ok(outcome)
}

/// Returns the nodes of the attempts whose pods may not all be there yet, each with a name for its keeper.
fn starting_nodes(shared: &Shared, scaling: &Scaling) -> BTreeMap<NodeName, String> {
    let is_starting = |state: &AttemptState| matches!(state, AttemptState::Accepted | AttemptState::Starting { .. });
    let starting: Vec<AttemptId> = {
        let attempts = shared.lock_attempts();
        let starting = attempts.iter().filter(|(_, handle)| is_starting(&handle.state.borrow()));
        let starting: Vec<AttemptId> = starting.map(|(attempt, _)| *attempt).collect();
        scaling.lock().launched.retain(|attempt, _| starting.binary_search(attempt).is_ok());
        starting
    };
    let mut nodes = BTreeMap::new();
    for attempt in starting {
        let launched = scaling.lock().launched.get(&attempt).cloned();
        let recorded = || Some(nodes_of(&shared.records.get(attempt)?.order.as_ref()?.placement));
        for (index, node) in launched.or_else(recorded).into_iter().flatten().enumerate() {
            nodes.entry(node).or_insert_with(|| format!("keeper-{attempt}-{index}"));
        }
    }
    nodes
}

/// Creates objects that may exist already. Returns the rejections by the names that go with the objects.
async fn create_all(shared: &Shared, objects: Vec<(String, Manifest)>) -> BTreeMap<String, Trouble> {
    let create = |(name, manifest): (String, Manifest)| async move { (name, create(shared, &manifest).await) };
    let results: Vec<_> = stream::iter(objects).map(create).buffer_unordered(AT_ONCE).collect().await;
    let mut errors = BTreeMap::new();
    errors.extend(results.into_iter().filter_map(|(name, result)| Some((name, result.err()?))));
    let trouble = |(name, error): (String, RequestError)| {
        tracing::warn!(%error, name, "an object that asks for nodes can't be created");
        let reason = format!("the agent can't ask for nodes in namespace {PLACEHOLDERS}: {error}");
        (error.kind() != ErrorKind::Transient).then_some((name, Trouble::Rejected(reason)))
    };
    errors.into_iter().filter_map(trouble).collect()
}

async fn create(shared: &Shared, manifest: &Manifest) -> Result<(), RequestError> {
    let api = &shared.api;
    let send = async || {
        api.create(api.permit().await, PLACEHOLDERS, manifest, UnknownFields::Ignore, WriteMode::Persist).await
    };
    let mut created = send().await;
    if created.as_ref().is_err_and(RequestError::is_not_found) && shared.settings.make_namespaces {
        create_namespace(shared).await?;
        created = send().await;
    }
    unless_existing(created)
}

async fn create_namespace(shared: &Shared) -> Result<(), RequestError> {
    let api = &shared.api;
    let labels = json!({
        MANAGED_BY: MANAGER, CLUSTER: shared.settings.cluster, "pod-security.kubernetes.io/enforce": "restricted",
    });
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": PLACEHOLDERS, "labels": labels}});
    unless_existing(api.post(api.permit().await, &Api::<Namespace>::all(api.client()), &namespace).await)
}

fn unless_existing<T>(created: Result<T, RequestError>) -> Result<(), RequestError> {
    match created {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restarted_agent_without_leader_withdraws_requests() {
        let began = Instant::now();
        let after = |ms| Scaling::default().current_orders(began, began + Duration::from_millis(ms));
        assert_eq!(after(ORDERS_EXPIRE_MS), None);
        assert_eq!(after(ORDERS_EXPIRE_MS + 1), Some(Arc::default()));
    }
}
