//! Attempts that are stuck, at their start or later, and attempts that are only slow.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::{Client, Resource};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::incident::IncidentKind;
use protocol::resources::Span;
use serde_json::{Value, json};
use testbed::Binaries;

use super::gang::{Gang, exited, status, trainer};
use super::runtime_causes::{Scenario, together};
use super::runtime_operators::{are_known, kind, ray, say};
use super::runtime_world::{plane, until};

/// The limit of waits with an error.
const LIMIT: Duration = Duration::from_secs(5);

// Covers: fault 31.
pub async fn waits(client: &Client) -> anyhow::Result<()> {
    let scenarios: [Scenario<'_>; 7] = [
        ("sandbox", Box::pin(a_node_creates_no_sandbox(client))),
        ("slow start", Box::pin(a_slow_start_is_no_failure(client))),
        ("second pull", Box::pin(a_slow_pull_follows_a_failed_one(client))),
        ("sidecar", Box::pin(a_sidecar_outlives_the_program(client))),
        ("idle timeout", Box::pin(an_idle_timeout_still_applies(client))),
        ("crash loop", Box::pin(a_container_crashes_later(client))),
        ("silent node", Box::pin(a_gang_hangs_on_a_lost_node(client))),
    ];
    together(scenarios).await
}

/// The test plays KubeRay.
// Covers: fault 31.
pub async fn of_ray(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 0).await?;
    let client = &plane.client();
    plane.serve(&binaries.operators_resources()?).await?;
    until("the kinds are known", async || Ok(are_known(client).await.then_some(()))).await?;
    let scenarios: [Scenario<'_>; 4] = [
        ("deleted head", Box::pin(the_head_is_deleted(client))),
        ("silent operator", Box::pin(an_operator_does_nothing(client))),
        ("replaced worker", Box::pin(a_replaced_worker_gets_no_node(client))),
        ("evicted worker", Box::pin(a_job_fails_for_its_worker(client))),
    ];
    together(scenarios).await?;
    plane.stop();
    Ok(())
}

async fn impatient(client: &Client, number: u128) -> anyhow::Result<Gang> {
    let mut gang = Gang::new(client, number).await?;
    gang.settings.start_patience = LIMIT;
    Ok(gang)
}

/// Launches a gang whose pods kwok does not start.
async fn pending(client: &Client, number: u128) -> anyhow::Result<Gang> {
    let mut gang = impatient(client, number).await?;
    gang.settings.pod_annotations.push(("testbed.tidewater.dev/starts-after".into(), "600s".into()));
    gang.launch().await?;
    Ok(gang)
}

async fn fails(gang: &mut Gang, of: FailureClass, says: &str) -> anyhow::Result<()> {
    let end = gang.end().await?;
    ensure!(
        matches!(&end, AttemptState::Failed { class, message, .. } if *class == of && message.contains(says)),
        "{end:?}"
    );
    Ok(())
}

fn running() -> Value {
    json!({"running": {}})
}

async fn a_node_creates_no_sandbox(client: &Client) -> anyhow::Result<()> {
    let mut gang = pending(client, 141).await?;
    gang.event(("Pod", &gang.pod_name(0).await?), "Pulling", "Pulling image").await?;
    gang.event(("Pod", &gang.pod_name(1).await?), "FailedCreatePodSandBox", "no IP addresses available").await?;
    gang.shows("no IP addresses available").await?;
    gang.ends_by(1, IncidentKind::StartFailure).await
}

async fn a_slow_start_is_no_failure(client: &Client) -> anyhow::Result<()> {
    let mut gang = pending(client, 142).await?;
    let pods = [gang.pod_name(0).await?, gang.pod_name(1).await?];
    let main = status("main", json!({"waiting": {"reason": "PodInitializing"}}));
    gang.report(&pods[0], json!({"initContainerStatuses": [status("fetch", running())], "containerStatuses": [main]}))
        .await?;
    gang.event(("Pod", &pods[1]), "FailedCreatePodSandBox", "for a moment").await?;
    gang.event(("Pod", &pods[1]), "Pulling", "Pulling image \"trainer:1\"").await?;
    gang.shows("Pulling image").await?;
    tokio::time::sleep(LIMIT * 3 / 2).await;
    let up =
        json!({"phase": "Running", "initContainerStatuses": null, "containerStatuses": [status("main", running())]});
    gang.report(&pods[1], up.clone()).await?;
    gang.shows("init container fetch").await?;
    gang.report(&pods[0], up).await?;
    gang.runs().await
}

async fn a_slow_pull_follows_a_failed_one(client: &Client) -> anyhow::Result<()> {
    let mut gang = pending(client, 147).await?;
    // Of equal waits, that of the first pod is shown, and the scheduler may put it on either node.
    let pod = gang.pod_name(0).await?.min(gang.pod_name(1).await?);
    gang.event(("Pod", &pod), "Pulling", "Pulling image").await?;
    gang.shows("Pulling image").await?;
    let main = status("main", json!({"waiting": {"reason": "ImagePullBackOff"}}));
    gang.report(&pod, json!({"containerStatuses": [main]})).await?;
    tokio::time::sleep(LIMIT * 3 / 2).await;
    ensure!(!gang.has_ended(), "it was given up during the pull");
    gang.event(("Pod", &pod), "Failed", "Failed to pull image").await?;
    fails(&mut gang, FailureClass::User, "ImagePullBackOff").await
}

async fn a_sidecar_outlives_the_program(client: &Client) -> anyhow::Result<()> {
    let mut gang = impatient(client, 143).await?;
    gang.hand_in(json!([trainer(), {"name": "istio-proxy", "image": "proxy:1"}]))?;
    gang.run().await?;
    let containers = [status("istio-proxy", running()), status("main", exited(1))];
    gang.report(&gang.pod_name(1).await?, json!({"containerStatuses": containers})).await?;
    gang.shows("container istio-proxy to exit, because container main").await?;
    gang.ends_by_exit(1).await
}

async fn an_idle_timeout_still_applies(client: &Client) -> anyhow::Result<()> {
    let mut gang = impatient(client, 146).await?;
    gang.hand_in(json!([trainer(), {"name": "istio-proxy", "image": "proxy:1"}]))?;
    gang.order.spec.idle_timeout = Some(Span(600_000));
    gang.run().await?;
    let containers = [status("istio-proxy", running()), status("main", exited(0))];
    gang.report(&gang.pod_name(1).await?, json!({"containerStatuses": containers})).await?;
    tokio::time::sleep(LIMIT).await;
    ensure!(!gang.has_ended());
    let said = &gang.running.said[&gang.order.attempt];
    ensure!(said.last() == Some(&AttemptState::Running), "{said:?}");
    Ok(())
}

async fn a_container_crashes_later(client: &Client) -> anyhow::Result<()> {
    let mut gang = impatient(client, 144).await?;
    gang.run().await?;
    let pod = gang.pod_name(0).await?;
    let crashing =
        json!({"initContainerStatuses": [status("sync", json!({"waiting": {"reason": "CrashLoopBackOff"}}))]});
    gang.report(&pod, crashing.clone()).await?;
    gang.shows("CrashLoopBackOff").await?;
    gang.report(&pod, json!({"initContainerStatuses": [status("sync", running())]})).await?;
    gang.runs().await?;
    gang.report(&pod, crashing).await?;
    tokio::time::sleep(LIMIT * 3 / 2).await;
    ensure!(gang.pod(0).await?.metadata.deletion_timestamp.is_none(), "the program is ended for its sidecar");
    gang.exit(0, 1).await?;
    gang.ends_by_exit(0).await
}

async fn a_gang_hangs_on_a_lost_node(client: &Client) -> anyhow::Result<()> {
    let mut gang = impatient(client, 145).await?;
    gang.run().await?;
    gang.silence(1).await?;
    gang.mark_unreachable(1).await?;
    gang.shows("Kubelet stopped posting node status").await?;
    tokio::time::sleep(LIMIT * 3 / 2).await;
    ensure!(gang.pod(0).await?.metadata.deletion_timestamp.is_none(), "Kubernetes has not given the node up");
    gang.evict(1).await?;
    gang.shows("does not respond").await?;
    gang.switch_off(1).await?;
    gang.ends_by(1, IncidentKind::Loss).await
}

async fn an_operator_does_nothing(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 151).await?;
    gang.replace_order(ray(151, "g151")?)?;
    gang.settings.controller_patience = LIMIT;
    gang.launch().await?;
    gang.shows("KubeRay to act on RayJob").await?;
    fails(&mut gang, FailureClass::Infrastructure, "KubeRay to act on RayJob").await
}

/// Starts a Ray job with a head and a worker. Returns it, and a further worker that fits on no node.
async fn running_ray(client: &Client, number: u128) -> anyhow::Result<(Gang, Pod)> {
    let mut gang = impatient(client, number).await?;
    gang.replace_order(ray(number, &format!("g{number}"))?)?;
    gang.launch().await?;
    let kind = kind("RayJob");
    let job = say(client, &gang.order, &kind, json!({"jobDeploymentStatus": "Running"})).await?;
    let pod = |name: &str, template: &str| -> anyhow::Result<Pod> {
        let template = job.data["spec"]["rayClusterSpec"].pointer(template).context("it has a template")?;
        let mut pod: Pod = serde_json::from_value(template.clone())?;
        pod.metadata.name = Some(name.to_owned());
        pod.metadata.owner_references = Some(vec![job.owner_ref(&kind).context("it owns")?]);
        Ok(pod)
    };
    gang.pods().create(&Default::default(), &pod("head", "/headGroupSpec/template")?).await?;
    gang.pods().create(&Default::default(), &pod("worker", "/workerGroupSpecs/0/template")?).await?;
    gang.runs().await?;
    let mut replacement = pod("replacement", "/workerGroupSpecs/0/template")?;
    replacement.spec.as_mut().context("it has a spec")?.node_selector = Some([("no".into(), "node".into())].into());
    Ok((gang, replacement))
}

async fn a_replaced_worker_gets_no_node(client: &Client) -> anyhow::Result<()> {
    let (mut gang, replacement) = running_ray(client, 152).await?;
    gang.evict(1).await?;
    gang.exit(1, 143).await?;
    gang.pods().create(&Default::default(), &replacement).await?;
    gang.shows("a node for pod replacement").await?;
    gang.grace_period(0).await?;
    tokio::time::sleep(Duration::from_secs(1)).await;
    ensure!(gang.grace_period(0).await? == 30, "the head has no time to save its work");
    fails(&mut gang, FailureClass::Capacity, "a node for pod replacement").await
}

async fn a_job_fails_for_its_worker(client: &Client) -> anyhow::Result<()> {
    let (mut gang, _) = running_ray(client, 153).await?;
    gang.evict(1).await?;
    gang.exit(1, 143).await?;
    until("the worker is gone", async || Ok(gang.pods().get_opt("worker").await?.is_none().then_some(()))).await?;
    let failed = json!({"jobDeploymentStatus": "Failed", "jobStatus": "FAILED", "reason": "AppFailed"});
    say(client, &gang.order, &kind("RayJob"), failed).await?;
    gang.ends_by(1, IncidentKind::Disruption).await
}

async fn the_head_is_deleted(client: &Client) -> anyhow::Result<()> {
    let (mut gang, _) = running_ray(client, 154).await?;
    // Without a finalizer, kwok removes the failed pod before the agent has judged it.
    let with_finalizers = |names: &[&str]| kube::api::Patch::Merge(json!({"metadata": {"finalizers": names}}));
    gang.pods().patch("head", &Default::default(), &with_finalizers(&["example.org/test"])).await?;
    gang.pods().delete("head", &Default::default()).await?;
    gang.exit(0, 137).await?;
    gang.grace_period(1).await?;
    gang.pods().patch("head", &Default::default(), &with_finalizers(&[])).await?;
    fails(&mut gang, FailureClass::Infrastructure, "was deleted by somebody else").await
}
