//! Collects what is known of nodes, pods, ResourceSlices and ResourceClaims, and tells the cluster
//! role several times a second what has changed and how old the information is. It publishes the
//! scheduling facts at the same pace.

use std::sync::Arc;
use std::time::Duration;

use agent_cluster::{ClusterNode, KUBERNETES_SILENT_AFTER_MS, KubernetesInput};
use kube::Client;
use protocol::autoscaling::{Autoscaling, SPOT};
use protocol::kubernetes::{Interner, Toleration};
use protocol::sku::ModelRule;
use protocol::topology::LevelRule;
use tokio::sync::mpsc::error::SendError;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::dra::{ClaimUpdate, SliceUpdate, TaintRule, follow_devices};
use super::facts::{Facts, FactsStore, NodeRow, Ownership, PodRow, Update, Watches};
use super::follow::{WatchUpdate, follow_with};
use super::node_error::NodeError;
use super::node_health::{NodeHealthSender, WatchedNode};
use super::objects::{NodeObject, PodObject};
use super::store::Store;
use super::summary::{NODES, PODS, PodSummary, placed_node, pod};

/// How long changes are collected: a node that gets a hundred pods changes once.
const COLLECT: Duration = Duration::from_millis(75);
/// How often the cluster role is told the age of the information.
const REPORT_AGE: Duration = Duration::from_secs(1);
/// Updates that may wait in each channel. Reading from the API server pauses while it is full.
const QUEUED_UPDATES: usize = 1024;
/// How long the first capacity waits for the kinds that only facts need. They count as unknown afterwards.
const WAIT_FOR_FACTS: Duration = Duration::from_secs(15);

/// The updates of nodes and pods, with a summary for capacity and one for scheduling facts.
type NodeUpdate = WatchUpdate<(Option<Result<ClusterNode, NodeError>>, Option<NodeRow>)>;
type PodUpdate = WatchUpdate<(Option<PodSummary>, Option<PodRow>)>;

/// The settings that decide how objects are read.
#[derive(Debug, Default)]
pub struct FeedSettings {
    /// The tolerations that the agent gives to all pods.
    pub tolerations: Vec<Toleration>,
    /// The fleet's own rules for GPU models.
    pub rules: Vec<ModelRule>,
    /// The fleet's own levels of topology.
    pub levels: Vec<LevelRule>,
    /// The cluster's node groups.
    pub autoscaling: Option<Arc<Autoscaling>>,
    /// Whose pods are not foreign.
    pub ownership: Ownership,
    /// The runtime that shares the watch of nodes.
    pub node_health: Option<NodeHealthSender>,
}

/// Follows the cluster's nodes and pods, and its ResourceSlices and ResourceClaims where it has
/// them, until it is stopped or `inbox` is closed. Sends nothing to `inbox` before `enabled` is
/// true, and then everything at once.
pub async fn run(
    client: Client,
    tolerations: Vec<Toleration>,
    inbox: mpsc::Sender<KubernetesInput>,
    enabled: watch::Receiver<bool>,
    stop: CancellationToken,
) {
    run_with_rules(client, tolerations, vec![], inbox, enabled, stop).await;
}

/// Does the same as [`run`], with a fleet's own rules for GPU models.
pub async fn run_with_rules(
    client: Client,
    tolerations: Vec<Toleration>,
    rules: Vec<ModelRule>,
    inbox: mpsc::Sender<KubernetesInput>,
    enabled: watch::Receiver<bool>,
    stop: CancellationToken,
) {
    let settings = FeedSettings { tolerations, rules, ..FeedSettings::default() };
    run_with_facts(client, settings, inbox, watch::Sender::default(), enabled, stop).await;
}

/// Does the same as [`run`], and publishes the scheduling facts. Those of a node precede the node in `inbox`.
pub async fn run_with_facts(
    client: Client,
    settings: FeedSettings,
    inbox: mpsc::Sender<KubernetesInput>,
    published: watch::Sender<Facts>,
    enabled: watch::Receiver<bool>,
    stop: CancellationToken,
) {
    let FeedSettings { tolerations, rules, levels, autoscaling, ownership, node_health } = settings;
    let (node_updates, nodes) = mpsc::channel(QUEUED_UPDATES);
    let (pod_updates, pods) = mpsc::channel(QUEUED_UPDATES);
    let (slice_updates, slices) = mpsc::channel(QUEUED_UPDATES);
    let (claim_updates, claims) = mpsc::channel(QUEUED_UPDATES);
    let (rule_updates, taint_rules) = mpsc::channel(QUEUED_UPDATES);
    let (updates, other_kinds) = mpsc::channel(QUEUED_UPDATES);
    let watches = Watches { client: client.clone(), updates };
    let feed = Feed {
        nodes,
        pods,
        slices,
        claims,
        taint_rules,
        other_kinds,
        inbox,
        published,
        enabled,
        store: Store::tolerating(tolerations.clone()),
        facts: FactsStore::default(),
        freshness: Freshness::default(),
        listed_at: None,
        last_error: String::new(),
        reported_lost: false,
        reported_pending: false,
    };
    // Objects are interned page by page, so that a list never holds all their labels.
    let mut node_interner = Interner::default();
    let read_node = |mut object: NodeObject| {
        if let Some(autoscaling) = &autoscaling
            && autoscaling.group_of(|key| object.metadata.label(key)).is_some_and(|at| autoscaling.groups[at].is_spot)
        {
            object.metadata.labels.get_or_insert_default().insert(SPOT.0.into(), SPOT.1.into());
        }
        let health = node_health.is_some().then(|| WatchedNode::read(&object));
        let summary = placed_node(&object, &rules, &levels);
        let row = NodeRow::read(object, &tolerations, &mut node_interner);
        Some((health, Some((Some(summary), Some(row)))))
    };
    let (watched_nodes, mut unshared_nodes) = mpsc::channel(1);
    let share_nodes = async {
        // A receiver is only dropped when the agent stops.
        while let Some(update) = unshared_nodes.recv().await {
            let (health, capacity) = WatchUpdate::split(update);
            if let Some(NodeHealthSender(runtime)) = &node_health {
                let _ = runtime.send(health).await;
            }
            let _ = node_updates.send(capacity).await;
        }
    };
    let mut pod_interner = Interner::default();
    let read_pod = |object: PodObject| {
        let summary = pod(&object)?;
        let row = PodRow::read(object, summary.node.clone(), &ownership, &mut pod_interner);
        Some((Some(summary), Some(row)))
    };
    tokio::select! {
        biased;
        () = follow_with(client.clone(), NODES, watched_nodes, read_node) => {}
        () = share_nodes => {}
        () = follow_with(client.clone(), PODS, pod_updates, read_pod) => {}
        () = Box::pin(follow_devices(client, slice_updates, claim_updates, rule_updates, &watches, &ownership)) => {}
        () = watches.follow_common() => {}
        () = feed.run() => {}
        () = stop.cancelled() => {}
    }
}

/// Up to when all objects of a kind are known.
#[derive(Debug, Clone, Copy, Default)]
enum CurrentAt {
    /// Before the first list.
    #[default]
    Never,
    Time(Instant),
    /// The server doesn't have this kind.
    Always,
}

impl CurrentAt {
    /// Takes an update into account. Returns the error of a failed one.
    fn observe<Summary>(&mut self, update: WatchUpdate<Summary>) -> Result<WatchUpdate<Summary>, String> {
        match (&update, *self) {
            (WatchUpdate::Failed(_), _) => {}
            (WatchUpdate::NotServed, _) => *self = CurrentAt::Always,
            (WatchUpdate::Listed(_), _) | (_, CurrentAt::Time(_)) => *self = CurrentAt::Time(Instant::now()),
            (_, CurrentAt::Never | CurrentAt::Always) => {}
        }
        match update {
            WatchUpdate::Failed(error) => Err(error),
            update => Ok(update),
        }
    }
}

#[derive(Debug, Default)]
struct Freshness {
    nodes: CurrentAt,
    pods: CurrentAt,
    slices: CurrentAt,
    claims: CurrentAt,
}

impl Freshness {
    /// Returns the age of the oldest kind's information, or `None` while a kind has not been listed
    /// yet.
    fn age(&self) -> Option<Duration> {
        let ages = [self.nodes, self.pods, self.slices, self.claims].map(|kind| match kind {
            CurrentAt::Never => None,
            CurrentAt::Time(at) => Some(at.elapsed()),
            CurrentAt::Always => Some(Duration::ZERO),
        });
        ages.into_iter().try_fold(Duration::ZERO, |oldest, age| Some(oldest.max(age?)))
    }
}

struct Feed {
    nodes: mpsc::Receiver<NodeUpdate>,
    pods: mpsc::Receiver<PodUpdate>,
    slices: mpsc::Receiver<SliceUpdate>,
    claims: mpsc::Receiver<ClaimUpdate>,
    taint_rules: mpsc::Receiver<WatchUpdate<TaintRule>>,
    other_kinds: mpsc::Receiver<Update>,
    inbox: mpsc::Sender<KubernetesInput>,
    published: watch::Sender<Facts>,
    enabled: watch::Receiver<bool>,
    store: Store,
    facts: FactsStore,
    freshness: Freshness,
    /// When the kinds that capacity needs were first complete.
    listed_at: Option<Instant>,
    last_error: String,
    /// True while the log's last word is that the API server can't be followed.
    reported_lost: bool,
    /// True once the log says that capacity no longer waits for the other kinds.
    reported_pending: bool,
}

impl Feed {
    async fn run(mut self) {
        let mut ticks = interval(COLLECT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut age_reported_at: Option<Instant> = None;
        loop {
            let store = &mut self.store;
            let facts = &mut self.facts;
            let freshness = &mut self.freshness;
            let observed = tokio::select! {
                // Also while there are more updates than can be taken in.
                biased;
                _ = ticks.tick() => {
                    if self.tick(&mut age_reported_at).await.is_err() {
                        return;
                    }
                    Ok(())
                }
                Some(update) = self.nodes.recv() => freshness.nodes.observe(update).map(|update| {
                    let (summaries, rows) = update.split();
                    store.nodes(summaries);
                    facts.apply(Update::Nodes(rows.into()));
                }),
                Some(update) = self.pods.recv() => freshness.pods.observe(update).map(|update| {
                    let (summaries, rows) = update.split();
                    store.pods(summaries);
                    facts.apply(Update::Pods(rows.into()));
                }),
                Some(update) = self.slices.recv() => freshness.slices.observe(update).map(|update| {
                    let (summaries, rows) = update.split();
                    store.slices(summaries);
                    facts.apply(Update::DeviceSlices(rows.into()));
                }),
                Some(update) = self.claims.recv() => freshness.claims.observe(update).map(|update| {
                    let (summaries, rows) = update.split();
                    store.claims(summaries);
                    facts.apply(Update::DeviceClaims(rows.into()));
                }),
                Some(update) = self.taint_rules.recv() => {
                    store.taint_rules(update.clone());
                    facts.apply(Update::DeviceTaintRules(update.into()));
                    Ok(())
                }
                Some(update) = self.other_kinds.recv() => {
                    facts.apply(update);
                    Ok(())
                }
            };
            if let Err(error) = observed {
                self.last_error = error;
            }
        }
    }

    /// Sends what has changed. Fails once the inbox is closed.
    async fn tick(&mut self, age_reported_at: &mut Option<Instant>) -> Result<(), SendError<KubernetesInput>> {
        for warning in self.store.take_warnings() {
            tracing::error!("{warning}");
        }
        self.log_connection();
        if self.waits_for_lists() {
            return Ok(());
        }
        // A standby keeps its facts current too, for a fast takeover.
        if let Some(facts) = self.facts.refresh() {
            self.published.send_replace(facts);
        }
        if !*self.enabled.borrow() {
            return Ok(());
        }
        // Changes go before the age, which includes them.
        if let Some(changes) = self.store.take_changes() {
            self.inbox.send(changes).await?;
        }
        if age_reported_at.is_none_or(|at| at.elapsed() >= REPORT_AGE)
            && let Some(age) = self.freshness.age()
        {
            *age_reported_at = Some(Instant::now());
            let age_ms = u64::try_from(age.as_millis()).unwrap_or(u64::MAX);
            self.inbox.send(KubernetesInput::Current { age_ms }).await?;
        }
        Ok(())
    }

    fn waits_for_lists(&mut self) -> bool {
        if self.freshness.age().is_none() {
            return true;
        }
        if !self.facts.is_pending() {
            return false;
        }
        let is_overdue = self.listed_at.get_or_insert_with(Instant::now).elapsed() >= WAIT_FOR_FACTS;
        if is_overdue && !std::mem::replace(&mut self.reported_pending, true) {
            tracing::error!("volumes, classes or namespaces can't be listed yet: placements ignore them meanwhile");
        }
        !is_overdue
    }

    /// Logs when the API server is lost and when it is back.
    fn log_connection(&mut self) {
        let (age, error) = (self.freshness.age(), &*self.last_error);
        let lost = age.is_none_or(|age| age > Duration::from_millis(KUBERNETES_SILENT_AFTER_MS));
        match (lost, self.reported_lost) {
            (true, false) if age.is_some() || !error.is_empty() => {
                self.reported_lost = true;
                tracing::error!(error, "the API server can't be followed: nothing is placed on its nodes meanwhile");
            }
            (false, true) => {
                self.reported_lost = false;
                tracing::info!("the API server can be followed again");
            }
            _ => {}
        }
    }
}
