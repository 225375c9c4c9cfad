//! A complete control plane with simulated kubelets, and the pods that run in it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures_util::stream::LocalBoxStream;
use futures_util::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::{Api, ResourceExt};
use testbed::{Binaries, ControlPlane, FakeNodes, Settings, fake};

use crate::federation::Federation;

pub const NAMESPACE: &str = "bench";
/// The label that half of the nodes have.
pub const FABRIC: (&str, &str) = ("example.org/fabric", "ib");
/// The time limit of each step.
pub const TIMEOUT: Duration = Duration::from_secs(180);

/// Starts a control plane whose nodes have 8 GPUs each.
pub async fn start(folder: &Path, nodes: u32) -> Result<ControlPlane> {
    let settings = Settings::with_fake_nodes(folder.join("plane"));
    let binaries = Binaries::provide(&settings.tools(), &|line| eprintln!("{line}"))?;
    let plane = ControlPlane::start(&binaries, settings).await?;
    let client = plane.client();
    testbed::make_namespace(&client, NAMESPACE).await?;
    let labels = [(FABRIC.0.to_owned(), FABRIC.1.to_owned())].into();
    FakeNodes { labels, ..FakeNodes::h100("fabric", nodes / 2) }.make(&client).await?;
    FakeNodes::h100("plain", nodes.div_ceil(2)).make(&client).await?;
    if let Err(ready) = fake::until_ready(&client, nodes as usize, TIMEOUT).await? {
        bail!("only {ready} of {nodes} nodes are ready");
    }
    Ok(plane)
}

/// Starts a coordinator, and an agent with these arguments.
pub async fn federate(program: &Path, folder: &Path, plane: &ControlPlane, arguments: &[&str]) -> Result<Federation> {
    let mut federation = Federation::start_replicas(program, folder, 1).await?;
    federation.start_kubernetes_agents_with(&[plane.kubeconfig()], arguments).await?;
    Ok(federation)
}

/// Returns the pods by the name of their gang.
pub async fn pods(plane: &ControlPlane) -> Result<BTreeMap<String, Vec<Pod>>> {
    let mut gangs: BTreeMap<String, Vec<Pod>> = BTreeMap::new();
    for pod in Api::<Pod>::namespaced(plane.client(), NAMESPACE).list(&ListParams::default()).await? {
        gangs.entry(pod.labels().get("app").cloned().unwrap_or_default()).or_default().push(pod);
    }
    Ok(gangs)
}

/// Returns the node that the scheduler has bound a pod to.
pub fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// Returns true once the scheduler has bound or refused a pod.
pub fn is_decided(pod: &Pod) -> bool {
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    node_of(pod).is_some() || conditions.any(|condition| condition.reason.as_deref() == Some("Unschedulable"))
}

/// A watch of pods that begin to run.
pub struct Starts {
    pods: Api<Pod>,
    running: WatchParams,
    events: LocalBoxStream<'static, kube::Result<WatchEvent<Pod>>>,
}

impl Starts {
    /// Watches the pods of these gangs.
    pub async fn watch(plane: &ControlPlane, gangs: &[String]) -> Result<Self> {
        let running =
            WatchParams::default().fields("status.phase=Running").labels(&format!("app in ({})", gangs.join(",")));
        let pods = Api::<Pod>::namespaced(plane.client(), NAMESPACE);
        let events = pods.watch(&running, "0").await?.boxed_local();
        Ok(Self { pods, running, events })
    }

    /// Waits until this many pods run.
    pub async fn until(mut self, pods: usize) -> Result<()> {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let mut started = BTreeSet::new();
        while started.len() < pods {
            let event = tokio::time::timeout_at(deadline, self.events.try_next()).await;
            match event.with_context(|| format!("only {} of {pods} pods have started", started.len()))?? {
                Some(WatchEvent::Added(pod)) => drop(started.insert(pod.name_any())),
                Some(_) => {}
                // The API server may end a watch at any time. A new one begins with the pods that already run.
                None => self.events = self.pods.watch(&self.running, "0").await?.boxed_local(),
            }
        }
        Ok(())
    }
}
