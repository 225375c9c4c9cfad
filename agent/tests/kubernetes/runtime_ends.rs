//! Ends that an agent must not believe or cause: of pods whose node is lost, and of another
//! federation's attempts.

use std::sync::Arc;
use std::time::Duration;

use agent::runtime::Runtime;
use agent::runtime::kubernetes::KubernetesSettings;
use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{Event, Node, Pod};
use kube::api::{DeleteParams, PostParams};
use kube::{Api, Client};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::errors::FailureClass;
use serde_json::json;
use testbed::{Binaries, make_namespace};

use super::gang::now;
use super::runtime_world::{Running, job, nothing_left, order, placed_pod, plane, settings, settings_of};

/// A time in which the agent would have reported or deleted something.
const WHILE: Duration = Duration::from_secs(5);

pub async fn ends(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 3).await?;
    a_pod_that_is_deleted_with_its_node_may_still_run(&plane.client()).await?;
    a_user_can_say_that_it_is_gone(&plane.client()).await?;
    plane.stop();
    Ok(())
}

pub async fn federations(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 1).await?;
    another_federation_with_the_same_cluster_name_is_left_alone(&plane.client()).await?;
    plane.stop();
    Ok(())
}

fn is_unconfirmed(state: &AttemptState) -> bool {
    state.unconfirmed().is_some()
}

/// Starts an attempt, and then deletes the node of its pod, and the pod by force. A Job's finalizer
/// holds the pod until Kubernetes' pod garbage collector calls it failed, about a minute later.
async fn lose_pod(client: &Client, running: &mut Running, order: &LaunchOrder) -> anyhow::Result<String> {
    let namespace = order.key.namespace.as_str();
    running.runtime.recover().await?;
    running.start(order).await?;
    running.until(order.attempt, "it runs", |state| *state == AttemptState::Running).await?;
    let pod = placed_pod(client, namespace).await?;
    let node = pod.spec.and_then(|spec| spec.node_name).context("it has a node")?;
    Api::<Node>::all(client.clone()).delete(&node, &DeleteParams::default()).await?;
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let by_force = DeleteParams::default().grace_period(0);
    pods.delete(&pod.metadata.name.context("it has a name")?, &by_force).await?;
    Ok(node)
}

async fn a_pod_that_is_deleted_with_its_node_may_still_run(client: &Client) -> anyhow::Result<()> {
    let order = order(61, "lost", 1, 0)?;
    let mut running = Running::new(client.clone(), settings(&[("runs-for", "600s")]));
    let node = lose_pod(client, &mut running, &order).await?;
    let state = running.until(order.attempt, "it may still run", is_unconfirmed).await?;
    let why = state.unconfirmed().unwrap_or_default();
    ensure!(why.contains(&node) && why.contains("tidewater forget w61 --namespace lost"), "{why}");
    tokio::time::sleep(WHILE).await;
    ensure!(!running.has_ended(order.attempt), "its node said nothing");
    drop(running);

    // The next agent sees neither the pod nor its deletion.
    let mut running = Running::new(client.clone(), settings(&[]));
    running.runtime.recover().await?;
    tokio::time::sleep(WHILE).await;
    ensure!(!running.has_ended(order.attempt), "the next agent knows nothing of its pod");
    // Kubernetes' cloud controller reports this before it deletes a node.
    let event: Event = serde_json::from_value(json!({
        "metadata": {"name": "gone", "namespace": "default"}, "reason": "DeletingNode", "lastTimestamp": now(),
        "involvedObject": {"kind": "Node", "name": node}, "source": {"component": "cloud-node-lifecycle-controller"},
    }))?;
    Api::namespaced(client.clone(), "default").create(&PostParams::default(), &event).await?;
    let end = running.end(order.attempt).await?;
    ensure!(matches!(&end, AttemptState::Failed { class: FailureClass::Infrastructure, .. }), "{end:?}");
    Ok(running.runtime.forget(order.attempt).await?)
}

async fn a_user_can_say_that_it_is_gone(client: &Client) -> anyhow::Result<()> {
    let mut order = order(62, "forgotten", 1, 0)?;
    // The case before has deleted the first node.
    order.placement[0].nodes[0].node = "gpu-1".parse()?;
    let mut running = Running::new(client.clone(), settings(&[("runs-for", "600s")]));
    lose_pod(client, &mut running, &order).await?;
    running.until(order.attempt, "it may still run", is_unconfirmed).await?;
    running.runtime.forget(order.attempt).await?;
    running.end(order.attempt).await?;
    running.runtime.forget(order.attempt).await?;
    Ok(())
}

async fn another_federation_with_the_same_cluster_name_is_left_alone(client: &Client) -> anyhow::Result<()> {
    let order = order(64, "shared", 1, 0)?;
    let of = |federation: &str, own: &str| -> anyhow::Result<KubernetesSettings> {
        let (federation, own_namespace) = (federation.into(), own.to_owned());
        Ok(KubernetesSettings { federation, own_namespace, ..settings_of(64, &[("runs-for", "600s")])? })
    };
    make_namespace(client, "other").await?;
    let mut first = Running::new(client.clone(), of("one", "tidewater")?);
    first.runtime.recover().await?;
    first.start(&order).await?;
    first.until(order.attempt, "it runs", |state| *state == AttemptState::Running).await?;
    let second = Running::new(client.clone(), of("two", "other")?);
    ensure!(second.runtime.recover().await?.is_empty(), "it is not its own");
    // It searches for orphans several times.
    tokio::time::sleep(WHILE).await;
    ensure!(job(client, "shared").await?.metadata.deletion_timestamp.is_none(), "its Job is deleted");
    ensure!(!first.has_ended(order.attempt));
    first.runtime.stop(order.attempt, 30_000).await?;
    ensure!(first.end(order.attempt).await? == AttemptState::Stopped);
    nothing_left(client, order.attempt).await?;
    first.runtime.forget(order.attempt).await?;
    Ok(())
}
