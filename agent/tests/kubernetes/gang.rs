//! A gang of two on nodes of its own, for tests of failures. kwok starts its pods and never ends them, so the test
//! decides when each kubelet reports what.

use agent::runtime::Runtime;
use agent::runtime::kubernetes::{KubernetesSettings, Pin};
use anyhow::{Context, bail, ensure};
use k8s_openapi::api::core::v1::{Event, Node, Pod};
use k8s_openapi::jiff::Timestamp;
use kube::api::{DeleteParams, EvictParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::incident::{IncidentKind, NodeIncident};
use serde_json::{Value, json};
use testbed::FakeNodes;
use testbed::fake::{FAKE_LABEL, is_ready};

use super::runtime_world::{Running, nothing_left, order, settings_of, until};

/// The gang, with the runtime that runs it.
pub struct Gang {
    pub client: Client,
    pub running: Running,
    pub order: LaunchOrder,
    pub settings: KubernetesSettings,
    number: u128,
}

impl Gang {
    /// Creates the nodes of a batch gang. `number` keeps it apart from others in the same API server.
    pub async fn new(client: &Client, number: u128) -> anyhow::Result<Self> {
        let mut nodes = FakeNodes::h100(&format!("g{number}"), 2);
        nodes.labels.insert("karpenter.sh/capacity-type".into(), "reserved".into());
        nodes.make(client).await?;
        let settings = settings_of(number, &[("runs-for", "600s"), ("ends-after", "600s")])?;
        let settings = KubernetesSettings { pin: Pin::Required, ..settings };
        let running = Running::new(client.clone(), settings.clone());
        let order = order(number, &format!("g{number}"), 2, 8)?;
        let mut gang = Self { client: client.clone(), running, order, settings, number };
        let shares = [0, 1].map(|n| json!({"node": gang.node(n), "members": 1}));
        gang.order.placement[0].nodes = serde_json::from_value(json!(shares))?;
        for n in 0..2 {
            until("the node is ready", async || Ok(is_ready(&gang.nodes().get(&gang.node(n)).await?).then_some(())))
                .await?;
        }
        Ok(gang)
    }

    /// Makes it a Job of two ranks that was handed in, with these containers.
    pub fn hand_in(&mut self, containers: Value) -> anyhow::Result<()> {
        let template = json!({"spec": {"restartPolicy": "Never", "containers": containers}});
        let job = json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "theirs", "annotations": {"tidewater.dev/restart": "together"}},
            "spec": {"completions": 2, "parallelism": 2, "template": template},
        });
        self.order.spec = serde_json::from_value(json!({"manifest": job}))?;
        Ok(())
    }

    /// Makes it the attempt of this order, with a member on each node.
    pub fn replace_order(&mut self, order: LaunchOrder) -> anyhow::Result<()> {
        self.order = order;
        for n in 0..2 {
            self.order.placement[n].nodes[0].node = self.node(n).parse()?;
        }
        Ok(())
    }

    /// Replaces the runtime, as a restart of the agent does.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        self.running = Running::new(self.client.clone(), self.settings.clone());
        self.running.runtime.recover().await?;
        Ok(())
    }

    pub async fn launch(&mut self) -> anyhow::Result<()> {
        self.restart().await?;
        self.running.start(&self.order).await
    }

    pub async fn run(&mut self) -> anyhow::Result<()> {
        self.launch().await?;
        self.runs().await
    }

    pub async fn runs(&mut self) -> anyhow::Result<()> {
        self.running.until(self.order.attempt, "it runs", |state| *state == AttemptState::Running).await.map(drop)
    }

    pub fn node(&self, n: usize) -> String {
        format!("g{}-{n}", self.number)
    }

    pub fn nodes(&self) -> Api<Node> {
        Api::all(self.client.clone())
    }

    pub fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), self.order.key.namespace.as_str())
    }

    /// Waits for the pod on a node.
    pub async fn pod(&self, n: usize) -> anyhow::Result<Pod> {
        let on_node = ListParams::default().fields(&format!("spec.nodeName={}", self.node(n)));
        until("the node has a pod", async || Ok(self.pods().list(&on_node).await?.items.pop())).await
    }

    pub async fn pod_name(&self, n: usize) -> anyhow::Result<String> {
        self.pod(n).await?.metadata.name.context("it has a name")
    }

    /// Waits until the pod on a node is being deleted, and returns its grace period in seconds.
    pub async fn grace_period(&self, n: usize) -> anyhow::Result<i64> {
        until("the pod is deleted", async || Ok(self.pod(n).await?.metadata.deletion_grace_period_seconds)).await
    }

    /// Writes the status of a pod as its kubelet would.
    pub async fn report(&self, pod: &str, status: Value) -> anyhow::Result<()> {
        self.pods().patch_status(pod, &PatchParams::default(), &Patch::Merge(json!({"status": status}))).await?;
        Ok(())
    }

    /// Lets the containers of the pod on a node exit.
    pub async fn exit(&self, n: usize, code: i32) -> anyhow::Result<()> {
        self.exit_pod(&self.pod(n).await?, code).await
    }

    async fn exit_pod(&self, pod: &Pod, code: i32) -> anyhow::Result<()> {
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let states: Vec<Value> = containers.map(|container| status(&container.name, exited(code))).collect();
        let name = pod.metadata.name.as_deref().context("it has a name")?;
        self.report(name, json!({"phase": "Failed", "containerStatuses": states})).await
    }

    /// Evicts the pod on a node, as a drain does.
    pub async fn evict(&self, n: usize) -> anyhow::Result<()> {
        self.pods().evict(&self.pod_name(n).await?, &EvictParams::default()).await?;
        Ok(())
    }

    /// Takes a node from kwok, so that it reports nothing any more.
    pub async fn silence(&self, n: usize) -> anyhow::Result<()> {
        self.change_node(n, json!({"metadata": {"labels": {FAKE_LABEL.0: null}}})).await
    }

    pub async fn change_node(&self, n: usize, patch: Value) -> anyhow::Result<()> {
        self.nodes().patch(&self.node(n), &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    pub async fn taint(&self, n: usize, key: &str) -> anyhow::Result<()> {
        self.change_node(n, json!({"spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}})).await
    }

    pub async fn set_condition(&self, n: usize, kind: &str, status: &str, message: &str) -> anyhow::Result<()> {
        let patch = json!({"status": {"conditions": [{"type": kind, "status": status, "message": message}]}});
        self.nodes().patch_status(&self.node(n), &PatchParams::default(), &Patch::Strategic(patch)).await?;
        Ok(())
    }

    /// Marks a silent node as Kubernetes' node controller does.
    pub async fn mark_unreachable(&self, n: usize) -> anyhow::Result<()> {
        self.set_condition(n, "Ready", "Unknown", "Kubelet stopped posting node status.").await
    }

    /// Declares an unreachable node off, and removes its pod without waiting for Kubernetes' garbage collector.
    pub async fn switch_off(&self, n: usize) -> anyhow::Result<()> {
        let pod = self.pod_name(n).await?;
        self.taint(n, "node.kubernetes.io/out-of-service").await?;
        self.pods().delete(&pod, &DeleteParams::default().grace_period(0)).await?;
        Ok(())
    }

    /// Writes an event about a pod or a node.
    pub async fn event(&self, (kind, name): (&str, &str), reason: &str, message: &str) -> anyhow::Result<()> {
        let namespace = (kind == "Pod").then(|| self.order.key.namespace.as_str());
        let event: Event = serde_json::from_value(json!({
            "metadata": {"generateName": "event-"}, "reason": reason, "message": message, "lastTimestamp": now(),
            "involvedObject": {"apiVersion": "v1", "kind": kind, "namespace": namespace, "name": name},
            "source": {"component": if kind == "Pod" { "kubelet" } else { "karpenter" }},
        }))?;
        let events = Api::namespaced(self.client.clone(), namespace.unwrap_or("default"));
        events.create(&PostParams::default(), &event).await?;
        Ok(())
    }

    /// Waits until the attempt shows this text, and has not ended.
    pub async fn shows(&mut self, text: &str) -> anyhow::Result<()> {
        let has_text =
            |state: &_| matches!(state, AttemptState::Starting { waiting_for } if waiting_for.contains(text));
        let state = self.running.until(self.order.attempt, text, |state| has_text(state) || state.is_final()).await?;
        ensure!(!state.is_final(), "it ended before it showed {text:?}: {state:?}");
        Ok(())
    }

    pub fn has_ended(&mut self) -> bool {
        self.running.has_ended(self.order.attempt)
    }

    /// Ends the pods that are being deleted until the attempt has ended. Returns its final state.
    pub async fn end(&mut self) -> anyhow::Result<AttemptState> {
        until("the attempt ends", async || {
            for pod in self.pods().list(&ListParams::default()).await?.items {
                let runs = pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));
                if runs && pod.metadata.deletion_timestamp.is_some() {
                    // The pod may be gone by now.
                    let _ = self.exit_pod(&pod, 143).await;
                }
            }
            Ok(self.has_ended().then_some(()))
        })
        .await?;
        nothing_left(&self.client, self.order.attempt).await?;
        self.running.last(self.order.attempt).await
    }

    /// Checks that the attempt ends because of this incident on a node.
    pub async fn ends_by(&mut self, n: usize, kind: IncidentKind) -> anyhow::Result<()> {
        let end = self.end().await?;
        let expected = NodeIncident { node: self.node(n).parse()?, kind };
        ensure!(NodeIncident::of(&end).is_some_and(|(incident, _)| incident == expected), "not {expected:?}: {end:?}");
        Ok(())
    }

    /// Checks that the attempt ends as a failure of its program on a node.
    pub async fn ends_by_exit(&mut self, n: usize) -> anyhow::Result<()> {
        let end = self.end().await?;
        let AttemptState::Failed { class: protocol::errors::FailureClass::User, message, exit_code: Some(1) } = &end
        else {
            bail!("{end:?}")
        };
        ensure!(message.contains(&self.node(n)), "{message}");
        Ok(())
    }
}

/// Returns the status of a container.
pub fn status(name: &str, state: Value) -> Value {
    json!({"name": name, "image": "x:1", "imageID": "", "ready": false, "restartCount": 0, "state": state})
}

/// Returns the state of a container that has just exited.
pub fn exited(code: i32) -> Value {
    json!({"terminated": {"exitCode": code, "reason": "Error", "finishedAt": now()}})
}

/// Returns a container that takes all GPUs of a node.
pub fn trainer() -> Value {
    json!({"name": "main", "image": "trainer:1", "resources": {"limits": {"cpu": 1, "memory": "1Gi", "nvidia.com/gpu": 8}}})
}

/// Returns the time in whole seconds, as in events.
pub fn now() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
