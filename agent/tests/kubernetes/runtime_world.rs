//! Support for tests of the Kubernetes runtime: a control plane with fake nodes, and a runtime
//! whose events are recorded.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::cluster::JobUpdate;
use agent::runtime::kubernetes::{KubernetesRuntime, KubernetesSettings};
use agent::runtime::{Devices, Runtime, RuntimeEvent};
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service};
use kube::api::ListParams;
use kube::{Api, Client};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, AttemptNumber, ClusterName, CommandNumber, GroupName, Uid};
use serde_json::{Value, json};
use testbed::{Binaries, ControlPlane, FakeNodes, Settings, fake, make_namespace};
use tokio::sync::mpsc;

/// The timeout on a busy machine for steps whose duration doesn't matter.
pub const PATIENCE: Duration = Duration::from_secs(120);
const LOOK: Duration = Duration::from_millis(100);
/// The agent's own namespace.
const OWN: &str = "tidewater";

/// Starts a control plane with this many nodes of 8 GPUs, and creates the agent's namespace.
pub async fn plane(binaries: &Arc<Binaries>, dir: &std::path::Path, nodes: u32) -> anyhow::Result<ControlPlane> {
    plane_with(binaries, Settings::with_fake_nodes(dir), nodes).await
}

/// Does the same with these settings.
pub async fn plane_with(binaries: &Arc<Binaries>, settings: Settings, nodes: u32) -> anyhow::Result<ControlPlane> {
    let plane = ControlPlane::start(binaries, settings).await?;
    eprintln!("    a control plane is ready in {:.1} s", plane.ready_in().as_secs_f64());
    let client = plane.client();
    FakeNodes::h100("gpu", nodes).make(&client).await?;
    if let Err(ready) = fake::until_ready(&client, nodes as usize, PATIENCE).await? {
        bail!("only {ready} of {nodes} nodes are ready");
    }
    make_namespace(&client, OWN).await?;
    Ok(plane)
}

/// Returns settings for the cluster that most tests share. The annotations tell kwok how pods
/// behave.
pub fn settings(annotations: &[(&str, &str)]) -> KubernetesSettings {
    let annotations =
        annotations.iter().map(|(name, value)| (format!("testbed.tidewater.dev/{name}"), value.to_string()));
    KubernetesSettings {
        own_namespace: OWN.to_owned(),
        pod_annotations: annotations.collect(),
        start_patience: PATIENCE,
        request_timeout: Duration::from_secs(5),
        late_create: Duration::from_secs(2),
        kubelet_margin: Duration::from_secs(2),
        look_every: Duration::from_secs(1),
        sweep_every: Duration::from_secs(2),
        ..KubernetesSettings::new(ClusterName::new("eu-1").expect("a constant name is valid"))
    }
}

/// Returns settings for a separate cluster. It is needed if other attempts run at the same time or
/// agents are killed, because a new agent recovers all attempts of its cluster.
pub fn settings_of(number: u128, annotations: &[(&str, &str)]) -> anyhow::Result<KubernetesSettings> {
    Ok(KubernetesSettings { cluster: ClusterName::new(format!("eu-{number}"))?, ..settings(annotations) })
}

/// Returns the first attempt of workload `uid`: a batch gang of `members` with `gpus` each, packed from `gpu-0` on.
pub fn order(uid: u128, namespace: &str, members: u32, gpus: u32) -> anyhow::Result<LaunchOrder> {
    let attempt = AttemptId { workload: Uid(uid), number: AttemptNumber(1) };
    let group = json!({"name": "workers", "count": members, "cpu": "1", "memory": "1Gi", "gpus": gpus});
    let each = json!({"cpuMilli": 1000, "memoryMib": 1024, "gpuMilli": gpus * 1000});
    let per_node = 8_u32.checked_div(gpus).unwrap_or(members).max(1);
    let share = |n: u32| json!({"node": format!("gpu-{n}"), "members": per_node.min(members - n * per_node)});
    let nodes: Value = (0..members.div_ceil(per_node)).map(share).collect();
    let sku = if gpus > 0 { json!("H100") } else { Value::Null };
    Ok(serde_json::from_value(json!({
        "attempt": attempt,
        "key": {"namespace": namespace, "name": format!("w{uid}")},
        "spec": {"batch": {"image": "registry/none:1", "command": ["train"], "groups": [group]}},
        "placement": [{"group": "workers", "each": each, "sku": sku, "nodes": nodes}],
    }))?)
}

/// A runtime with all of its events.
pub struct Running {
    pub runtime: KubernetesRuntime,
    events: mpsc::Receiver<RuntimeEvent>,
    pub said: BTreeMap<AttemptId, Vec<AttemptState>>,
    /// The latest progress of any Job.
    pub job: JobUpdate,
}

impl Running {
    /// Creates a new one, as after a restart of the agent.
    pub fn new(client: Client, settings: KubernetesSettings) -> Self {
        let (sender, events) = mpsc::channel(1024);
        Self {
            runtime: KubernetesRuntime::new(client, settings, sender),
            events,
            said: BTreeMap::new(),
            job: JobUpdate::default(),
        }
    }

    fn note(&mut self, event: &RuntimeEvent) {
        if let Some(update) = &event.job {
            self.job.clone_from(update);
        }
        if event.job.is_none() || event.state.is_final() {
            self.said.entry(event.attempt).or_default().push(event.state.clone());
        }
    }

    pub async fn start(&self, order: &LaunchOrder) -> anyhow::Result<()> {
        // As the agent might assign them. Nothing in the cluster depends on it.
        let groups = order.placement.iter().map(|g| (g.group.clone(), vec![vec![0, 1], vec![2, 3]]));
        let devices = Devices { by_group: groups.collect() };
        Ok(self.runtime.start(CommandNumber(1), order, &devices).await?)
    }

    /// Waits for an attempt's first state that matches and was not returned before.
    pub async fn until(
        &mut self,
        attempt: AttemptId,
        what: &str,
        wanted: impl Fn(&AttemptState) -> bool,
    ) -> anyhow::Result<AttemptState> {
        let all = async {
            while let Some(event) = self.events.recv().await {
                self.note(&event);
                if event.attempt == attempt && wanted(&event.state) {
                    return Some(event.state);
                }
            }
            None
        };
        let found = tokio::time::timeout(PATIENCE, all).await;
        match found {
            Ok(Some(state)) => Ok(state),
            _ => bail!("{what}: not within {} s; it said {:?}", PATIENCE.as_secs(), self.said.get(&attempt)),
        }
    }

    /// Returns the next event on an attempt's size: members that are gone, or a recorded resize.
    pub async fn of_size(
        &mut self,
        attempt: AttemptId,
    ) -> anyhow::Result<(Vec<(GroupName, u32)>, Option<CommandNumber>)> {
        let next = async {
            while let Some(event) = self.events.recv().await {
                self.note(&event);
                if event.attempt == attempt && (!event.gone.is_empty() || event.sized.is_some()) {
                    return Some((event.gone, event.sized));
                }
            }
            None
        };
        let said = tokio::time::timeout(PATIENCE, next).await.ok().flatten();
        said.with_context(|| format!("nothing was said of its size, but {:?}", self.said.get(&attempt)))
    }

    /// Waits for the final state of an attempt.
    pub async fn end(&mut self, attempt: AttemptId) -> anyhow::Result<AttemptState> {
        self.until(attempt, "the attempt has ended", AttemptState::is_final).await
    }

    /// Waits for this failure with this message. Checks that nothing of the attempt is left, and
    /// forgets it.
    pub async fn fails(
        &mut self,
        client: &Client,
        order: &LaunchOrder,
        of: FailureClass,
        says: &str,
    ) -> anyhow::Result<()> {
        let end = self.end(order.attempt).await?;
        let AttemptState::Failed { class, message, .. } = &end else { anyhow::bail!("{end:?}") };
        ensure!(*class == of && message.contains(says), "{end:?}");
        nothing_left(client, order.attempt).await?;
        Ok(self.runtime.forget(order.attempt).await?)
    }

    /// Does the same if the event may already have been received.
    pub async fn last(&mut self, attempt: AttemptId) -> anyhow::Result<AttemptState> {
        let before = self.said.get(&attempt).and_then(|all| all.iter().find(|s| s.is_final()).cloned());
        match before {
            Some(state) => Ok(state),
            None => self.end(attempt).await,
        }
    }

    /// Returns true if the end of an attempt was reported by now.
    pub fn has_ended(&mut self, attempt: AttemptId) -> bool {
        while let Ok(event) = self.events.try_recv() {
            self.note(&event);
        }
        self.said.get(&attempt).is_some_and(|all| all.iter().any(AttemptState::is_final))
    }
}

/// Fails if an object of an attempt is left.
pub async fn nothing_left(client: &Client, attempt: AttemptId) -> anyhow::Result<()> {
    let labels = ListParams::default().labels(&format!("tidewater.dev/attempt={attempt}"));
    let pods = Api::<Pod>::all(client.clone()).list(&labels).await?.items.len();
    let jobs = Api::<Job>::all(client.clone()).list(&labels).await?.items.len();
    let services = Api::<Service>::all(client.clone()).list(&labels).await?.items.len();
    let secrets = Api::<Secret>::all(client.clone()).list(&labels).await?.items.len();
    let left = (pods, jobs, services, secrets);
    ensure!(left == (0, 0, 0, 0), "{pods} pods, {jobs} jobs, {services} services, {secrets} Secrets are left");
    Ok(())
}

/// Returns the config maps that contain records.
pub async fn sheets(client: &Client) -> anyhow::Result<Vec<ConfigMap>> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), OWN);
    Ok(maps.list(&ListParams::default().labels("tidewater.dev/record")).await?.items)
}

/// Returns the number of records.
pub async fn records(client: &Client) -> anyhow::Result<usize> {
    Ok(sheets(client).await?.into_iter().map(|map| map.binary_data.unwrap_or_default().len()).sum())
}

/// Returns the names of the objects of a kind that were created in a namespace, by the API server's
/// audit log. Failed creations don't count.
pub fn made(plane: &ControlPlane, resource: &str, namespace: &str) -> anyhow::Result<Vec<String>> {
    let entries = plane.audited()?.into_iter().filter(|e| e.verb == "create" && e.code == 201 && !e.dry_run);
    Ok(entries.filter(|e| e.resource == resource && e.namespace == namespace).map(|e| e.name).collect())
}

/// Polls until `look` returns something.
pub async fn until<T>(what: &str, mut look: impl AsyncFnMut() -> anyhow::Result<Option<T>>) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        let looked_at = Instant::now();
        if let Some(found) = look().await? {
            return Ok(found);
        }
        if began.elapsed() > PATIENCE {
            bail!("{what}: not within {} s", PATIENCE.as_secs());
        }
        tokio::time::sleep(testbed::pause_after(looked_at.elapsed(), LOOK)).await;
    }
}

/// Returns the only Job of a namespace.
pub async fn job(client: &Client, namespace: &str) -> anyhow::Result<Job> {
    let jobs = Api::<Job>::namespaced(client.clone(), namespace).list(&ListParams::default()).await?.items;
    jobs.into_iter().next().context("no job")
}

/// Waits until a namespace has a pod with a node, and returns it.
pub async fn placed_pod(client: &Client, namespace: &str) -> anyhow::Result<Pod> {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    until("its pod has a node", async || {
        let all = pods.list(&ListParams::default()).await?.items;
        Ok(all.into_iter().find(|pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some())))
    })
    .await
}
