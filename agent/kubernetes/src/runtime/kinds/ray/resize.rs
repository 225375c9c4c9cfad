//! Keeps a running attempt at the size that was ordered last, by the number of workers in each
//! group of the `RayCluster` that KubeRay created for it.
//!
//! A size is recorded before the `RayCluster` is changed, so that a later agent can continue: each
//! step reads the current state and does what is missing. Members are reported as gone once the
//! `RayCluster` no longer asks for them and their pods are gone.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use agent_cluster::MemberAssignment;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, ListParams};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::GroupName;
use tokio::sync::watch;
use tokio::time::Instant;

use super::RayJobHook;
use super::resized_cluster::{pods_named_for_deletion, resized_cluster};
use crate::kube::Backoff;
use crate::kube::labels::attempt_selector;
use crate::runtime::api_client::RequestError;
use crate::runtime::api_client::writes::UnknownFields;
use crate::runtime::context::attempt::AttemptContext;
use crate::runtime::context::layout_inputs;
use crate::runtime::context::member_reports::{report, report_gone};
use crate::runtime::layout::manifests::Manifests;
use crate::runtime::layout::pod::grace::grace_seconds;
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::observe::watched::trimmed;
use crate::runtime::records::AttemptRecord;
use crate::runtime::records::size::{AttemptSize, WorkerTarget, WorkerWait};

/// Changes within this time are handled together.
const SETTLE_TIME: Duration = Duration::from_millis(50);
/// How long KubeRay may still act on a `RayCluster` that it read before the last change.
const KUBERAY_DELAY: Duration = Duration::from_secs(2);

/// Why a step failed. It is tried again.
#[derive(Debug, thiserror::Error)]
enum ResizeError {
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("the agent may not update RayClusters; apply deploy/agent/access of this version: {0}")]
    Forbidden(RequestError),
    #[error("the workers can't be laid out: {0}")]
    Layout(String),
    #[error("the attempt's RayCluster does not exist; if somebody deleted it, the attempt ends with its RayJob")]
    NoCluster,
}

/// Carries out each ordered size while the attempt runs.
pub(crate) async fn keep_size(context: &AttemptContext) -> Infallible {
    let mut orders = context.handle.size.subscribe();
    if orders.wait_for(Option::is_some).await.is_err() {
        // The sender is gone, so no order can come.
        return std::future::pending().await;
    }
    // Boxed, because most attempts are never resized and need no memory for this.
    Box::pin(follow_orders(context, orders)).await
}

async fn follow_orders(context: &AttemptContext, mut orders: watch::Receiver<Option<Arc<AttemptSize>>>) -> Infallible {
    let mut changes = context.shared.seen.changes(context.attempt);
    let mut backoff = Backoff::new();
    // The last order until it is recorded.
    let mut new_order = orders.borrow_and_update().clone();
    let mut resize: Option<Resize> = None;
    loop {
        changes.borrow_and_update();
        let pause = match proceed(context, &mut new_order, &mut resize).await {
            Ok(pause) => {
                backoff.reset();
                pause
            }
            // KubeRay changed the `RayCluster` at the same time.
            Err(ResizeError::Request(error)) if error.is_conflict() => backoff.next(None),
            Err(error) => {
                tracing::warn!(attempt = %context.attempt, %error, "an attempt does not have its new size yet");
                backoff.next(None)
            }
        };
        tokio::select! {
            Ok(()) = orders.changed() => new_order = orders.borrow_and_update().clone(),
            () = tokio::time::sleep(pause) => {}
            _ = changes.changed() => {}
        }
        tokio::time::sleep(SETTLE_TIME).await;
    }
}

/// Records a new order, and takes one step towards it. Returns when to continue if nothing changes.
async fn proceed(
    context: &AttemptContext,
    new_order: &mut Option<Arc<AttemptSize>>,
    resize: &mut Option<Resize>,
) -> Result<Duration, ResizeError> {
    if let Some(size) = new_order {
        *resize = Resize::begin(context, size).await?;
        *new_order = None;
    }
    match resize {
        Some(resize) => resize.step(context).await,
        // The attempt is ending.
        None => Ok(context.shared.settings.look_every),
    }
}

/// Progress towards the size that was ordered last.
struct Resize {
    size: AttemptSize,
    /// The order as the attempt was launched.
    order: LaunchOrder,
    /// The objects of an attempt that is launched with this size.
    manifests: Manifests,
    /// The pods that the `RayCluster` names for deletion. `None` before it was read.
    named: Option<BTreeSet<String>>,
    /// The numbers of workers in the `RayCluster`. `None` before it was read.
    replicas: Option<ClusterReplicas>,
    /// Pods that may never start, and since when they are waited for.
    waits: BTreeMap<WorkerWait, Instant>,
    is_reported: bool,
}

/// The numbers of workers that a `RayCluster` asks for.
struct ClusterReplicas {
    by_group: BTreeMap<GroupName, u32>,
    since: Instant,
}

impl Resize {
    /// Records an order and reports that. Returns `None` if the attempt is ending.
    async fn begin(context: &AttemptContext, ordered: &AttemptSize) -> Result<Option<Self>, ResizeError> {
        let size = |before: Option<&AttemptSize>| AttemptSize::after_order(ordered.clone(), before);
        let Some(record) = context.shared.records.resize(context.attempt, size).await? else { return Ok(None) };
        report(context, vec![], Some(ordered.number)).await;
        Self::from_record(context, &record)
    }

    fn from_record(context: &AttemptContext, record: &AttemptRecord) -> Result<Option<Self>, ResizeError> {
        let (Some(order), Some(size)) = (record.order.clone(), record.size.clone()) else { return Ok(None) };
        let manifests =
            layout_inputs::lay_out_again(&RayJobHook, context, &size.applied_to(&order), &record.launch_context());
        let manifests = manifests.map_err(|state| match state {
            AttemptState::Failed { message, .. } => ResizeError::Layout(message),
            other => ResizeError::Layout(format!("{other:?}")),
        })?;
        let waits = BTreeMap::new();
        Ok(Some(Self { size, order, manifests, named: None, replicas: None, waits, is_reported: false }))
    }

    fn namespace(&self) -> &str {
        self.order.key.namespace.as_str()
    }

    /// Does what can be done now. Returns when to continue if nothing changes.
    async fn step(&mut self, context: &AttemptContext) -> Result<Duration, ResizeError> {
        let settings = &context.shared.settings;
        let pods = context.shared.seen.objects(context.attempt).pods;
        if let Some(size) = self.without_overdue_members(&pods, settings.start_patience) {
            tracing::warn!(attempt = %context.attempt, missing = size.missing.len(), "workers that never started are given up");
            let Some(record) = context.shared.records.resize(context.attempt, |_| size.clone()).await? else {
                return Ok(settings.look_every);
            };
            if let Some(next) = Self::from_record(context, &record)? {
                *self = next;
            }
        }
        let mut targets = self.targets(&pods);
        if !self.is_applied(&targets) {
            targets = self.update_cluster(context).await?;
        }
        self.shorten_grace(context, &pods, &targets).await?;
        if self.is_reported {
            return Ok(settings.look_every);
        }
        let has_news = is_complete(&targets) || !self.departed(&targets, &pods).is_empty();
        let Some(replicas) = self.replicas.as_ref().filter(|_| has_news) else {
            return Ok(settings.look_every);
        };
        if replicas.since.elapsed() < KUBERAY_DELAY {
            return Ok(KUBERAY_DELAY.saturating_sub(replicas.since.elapsed()));
        }
        // Watches may lag, so the API server has the last word.
        let pods = self.list_pods(context).await?;
        let targets = self.targets(&pods);
        let mut gone = self.departed(&targets, &pods);
        if is_complete(&targets) {
            gone.extend_from_slice(&self.size.missing);
        }
        self.size = report_gone(context, self.size.clone(), gone).await?;
        self.is_reported = is_complete(&targets);
        Ok(settings.look_every)
    }

    fn departed(
        &self,
        targets: &BTreeMap<GroupName, WorkerTarget>,
        pods: &BTreeMap<String, Pod>,
    ) -> Vec<MemberAssignment> {
        self.size.departed(targets.values().flat_map(|target| &target.to_delete).filter_map(|name| pods.get(name)))
    }

    fn targets(&self, pods: &BTreeMap<String, Pod>) -> BTreeMap<GroupName, WorkerTarget> {
        self.size.targets(pods, self.named.as_ref().unwrap_or(&BTreeSet::new()))
    }

    /// Lists the attempt's pods.
    async fn list_pods(&self, context: &AttemptContext) -> Result<BTreeMap<String, Pod>, RequestError> {
        let pods: Api<Pod> = Api::namespaced(context.api().client(), self.namespace());
        let (pods, _) = context.api().pages(&pods, &attempt_selector(context.attempt)).await?;
        Ok(pods.into_iter().map(|pod| (pod.metadata.name.clone().unwrap_or_default(), trimmed(pod))).collect())
    }

    /// Returns whether the `RayCluster` is known to have these targets.
    fn is_applied(&self, targets: &BTreeMap<GroupName, WorkerTarget>) -> bool {
        let (Some(named), Some(replicas)) = (&self.named, &self.replicas) else { return false };
        targets.iter().all(|(group, target)| {
            replicas.by_group.get(group) == Some(&target.replicas) && target.to_delete.is_subset(named)
        })
    }

    /// Reads the `RayCluster`, and replaces it if it differs from the targets. Returns the targets.
    async fn update_cluster(
        &mut self,
        context: &AttemptContext,
    ) -> Result<BTreeMap<GroupName, WorkerTarget>, ResizeError> {
        let api = context.api();
        let found = api.list(Kind::RayCluster, Some(self.namespace()), &attempt_selector(context.attempt)).await?;
        let found = found.into_iter().find(|cluster| cluster.metadata.deletion_timestamp.is_none());
        let found = found.ok_or(ResizeError::NoCluster)?;
        let name = found.metadata.name.clone().unwrap_or_default();
        // The object keeps its resource version, because KubeRay may change it at the same time.
        let mut cluster = serde_json::to_value(&found).map_err(|error| ResizeError::Layout(error.to_string()))?;
        (cluster["apiVersion"], cluster["kind"]) =
            (Kind::RayCluster.api_version().into(), Kind::RayCluster.name().into());
        let mut named: BTreeSet<String> = pods_named_for_deletion(&cluster).map(str::to_owned).collect();
        let targets = self.size.targets(&self.list_pods(context).await?, &named);
        let mut since = Instant::now();
        match resized_cluster(cluster, &targets, &self.manifests) {
            Some(object) => {
                let manifest = Manifest { kind: Kind::RayCluster, name, object };
                api.replace(self.namespace(), &manifest, UnknownFields::Ignore).await.map_err(|error| {
                    if error.is_forbidden() { ResizeError::Forbidden(error) } else { ResizeError::Request(error) }
                })?;
                let counts = targets.iter().map(|(group, target)| format!("{group}: {}", target.replicas));
                let counts = counts.collect::<Vec<_>>().join(", ");
                let leaving = self.size.leaving.len();
                tracing::info!(attempt = %context.attempt, counts, leaving, "a Ray cluster gets another size");
            }
            // An earlier agent or step has made the change.
            None => since = self.replicas.as_ref().map_or(since, |replicas| replicas.since),
        }
        named.extend(targets.values().flat_map(|target| target.to_delete.iter().cloned()));
        self.named = Some(named);
        let by_group = targets.iter().map(|(group, target)| (group.clone(), target.replicas)).collect();
        self.replicas = Some(ClusterReplicas { by_group, since });
        Ok(targets)
    }

    /// Deletes leaving pods again with the ordered grace period if KubeRay gave them a longer one.
    async fn shorten_grace(
        &self,
        context: &AttemptContext,
        pods: &BTreeMap<String, Pod>,
        targets: &BTreeMap<GroupName, WorkerTarget>,
    ) -> Result<(), RequestError> {
        let grace = grace_seconds(self.size.grace_ms);
        let api: Api<Pod> = Api::namespaced(context.api().client(), self.namespace());
        for name in targets.values().flat_map(|target| &target.to_delete) {
            let current = pods.get(name).and_then(|pod| pod.metadata.deletion_grace_period_seconds);
            if current.is_some_and(|current| current > i64::from(grace)) {
                let labels = attempt_selector(context.attempt);
                let this_pod = ListParams::default().labels(&labels).fields(&format!("metadata.name={name}"));
                let parameters = DeleteParams::default().grace_period(grace);
                context.api().send(api.delete_collection(&parameters, &this_pod)).await?;
            }
        }
        Ok(())
    }

    /// Returns the size without members whose pods did not start in time. `None` if there are no
    /// such members.
    fn without_overdue_members(&mut self, pods: &BTreeMap<String, Pod>, patience: Duration) -> Option<AttemptSize> {
        let waits = self.size.waits(pods);
        self.waits.retain(|wait, _| waits.contains(wait));
        for wait in waits {
            self.waits.entry(wait).or_insert_with(Instant::now);
        }
        let mut overdue: BTreeMap<GroupName, usize> = BTreeMap::new();
        for (wait, _) in self.waits.iter().filter(|(_, since)| since.elapsed() >= patience) {
            *overdue.entry(wait.group.clone()).or_default() += 1;
        }
        let launched = |group: &GroupName| {
            let placement = self.order.placement.iter().find(|placement| placement.group == *group);
            placement.map_or(0, |placement| placement.members())
        };
        let mut size = self.size.clone();
        let given_up = overdue.iter().map(|(group, count)| size.give_up(group, *count, launched(group), pods));
        (given_up.sum::<usize>() > 0).then_some(size)
    }
}

/// Returns whether no pod is left that is to be deleted.
fn is_complete(targets: &BTreeMap<GroupName, WorkerTarget>) -> bool {
    targets.values().all(|target| target.to_delete.is_empty())
}
