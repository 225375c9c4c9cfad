//! Independent Jobs under the real Job controller: replacements, returned members, and progress around a stop.

use agent::cluster::JobUpdate;
use agent::runtime::Runtime;
use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams};
use kube::{Client, ResourceExt};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::progress::JobVerdict;
use serde_json::{Value, from_value, json};

use super::gang::{Gang, status, trainer};
use super::runtime_world::until;

/// The controller's back-off counts from a pod's end, so it replaces pods with this time at once.
const LONG_AGO: &str = "2020-01-01T00:00:00Z";

pub async fn independent(client: &Client) -> anyhow::Result<()> {
    tokio::try_join!(
        async { Box::pin(sweep_survives_eviction_bad_index_and_takeover(client)).await.context("sweep") },
        async { Box::pin(exit_on_sigterm_is_no_success(client)).await.context("stop") },
        async { Box::pin(replacement_waits_for_proof(client)).await.context("lost node") },
        async { Box::pin(deleted_pod_uses_no_budget(client)).await.context("deletion") },
        async { Box::pin(finished_rank_is_reported_and_kept(client)).await.context("ranks") },
    )?;
    Ok(())
}

/// Runs an Indexed Job with a pod on each of two nodes.
async fn running(client: &Client, number: u128, mut spec: Value) -> anyhow::Result<Gang> {
    let mut gang = Gang::new(client, number).await?;
    spec["completionMode"] = json!("Indexed");
    spec["parallelism"] = json!(2);
    spec["template"] = json!({"spec": {"restartPolicy": "Never", "containers": [trainer()]}});
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "sweep"}, "spec": spec});
    gang.order.spec = from_value(json!({"manifest": job}))?;
    gang.run().await?;
    Ok(gang)
}

/// Waits until an index has a pod in this phase.
async fn pod(gang: &Gang, index: u32, phase: &str) -> anyhow::Result<Pod> {
    let wanted = ListParams::default()
        .labels(&format!("batch.kubernetes.io/job-completion-index={index}"))
        .fields(&format!("status.phase={phase}"));
    until(&format!("index {index} is {phase}"), async || Ok(gang.pods().list(&wanted).await?.items.pop())).await
}

async fn exit(gang: &Gang, index: u32, code: i32) -> anyhow::Result<()> {
    let container = status("main", json!({"terminated": {"exitCode": code, "finishedAt": LONG_AGO}}));
    let phase = if code == 0 { "Succeeded" } else { "Failed" };
    let name = pod(gang, index, "Running").await?.name_any();
    gang.report(&name, json!({"phase": phase, "containerStatuses": [container]})).await
}

async fn reports(gang: &mut Gang, what: &str, is_wanted: impl Fn(&JobUpdate) -> bool) -> anyhow::Result<()> {
    until(what, async || {
        ensure!(!gang.has_ended(), "{:?}", gang.running.said);
        Ok(is_wanted(&gang.running.job).then_some(()))
    })
    .await
}

async fn sweep_survives_eviction_bad_index_and_takeover(client: &Client) -> anyhow::Result<()> {
    let mut gang = running(client, 1, json!({"completions": 3, "backoffLimitPerIndex": 1})).await?;
    gang.evict(1).await?;
    for code in [143, 1, 1] {
        exit(&gang, 1, code).await?;
    }
    exit(&gang, 2, 0).await?;
    reports(&mut gang, "the idle member is returned", |job| job.returned.to_string() == "1").await?;
    gang.restart().await?;
    exit(&gang, 0, 0).await?;
    gang.ends_by_exit(1).await?;
    let JobUpdate { progress, returned } = &gang.running.job;
    let sets = [&progress.completed_indexes, &progress.failed_indexes, returned].map(ToString::to_string);
    ensure!(sets == ["0,2", "1", "1"], "{sets:?}");
    ensure!(progress.failed == 2 && progress.verdict == Some(JobVerdict::FailedIndexes), "{progress:?}");
    Ok(())
}

async fn exit_on_sigterm_is_no_success(client: &Client) -> anyhow::Result<()> {
    let mut gang = running(client, 2, json!({"completions": 2})).await?;
    exit(&gang, 0, 0).await?;
    gang.running.runtime.stop(gang.order.attempt, 600_000).await?;
    gang.grace_period(1).await?;
    gang.restart().await?;
    exit(&gang, 1, 0).await?;
    ensure!(gang.end().await? == AttemptState::Stopped);
    ensure!(gang.running.job.progress.completed_indexes.to_string() == "0", "{:?}", gang.running.job);
    Ok(())
}

async fn replacement_waits_for_proof(client: &Client) -> anyhow::Result<()> {
    let mut gang = running(client, 3, json!({"completions": 2})).await?;
    gang.silence(1).await?;
    gang.mark_unreachable(1).await?;
    // This is what Kubernetes' garbage collector does, while the containers may still run.
    let name = gang.pod_name(1).await?;
    let conditions = json!([
        {"type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC"},
        {"type": "Ready", "status": "False", "lastTransitionTime": LONG_AGO},
    ]);
    gang.report(&name, json!({"phase": "Failed", "conditions": conditions})).await?;
    gang.pods().delete(&name, &DeleteParams::default().grace_period(0)).await?;
    gang.shows(&format!("proof that pod {name}")).await?;
    exit(&gang, 0, 0).await?;
    reports(&mut gang, "the other index succeeds", |job| job.progress.succeeded == 1).await?;
    ensure!(pod(&gang, 1, "Pending").await?.spec.context("a spec")?.scheduling_gates.is_some());
    gang.taint(1, "node.kubernetes.io/out-of-service").await?;
    exit(&gang, 1, 0).await?;
    ensure!(gang.end().await? == AttemptState::Succeeded);
    Ok(())
}

async fn deleted_pod_uses_no_budget(client: &Client) -> anyhow::Result<()> {
    let mut gang = running(client, 4, json!({"completions": 2})).await?;
    exit(&gang, 0, 0).await?;
    gang.pods().delete(&gang.pod_name(1).await?, &DeleteParams::default()).await?;
    let end = gang.end().await?;
    ensure!(matches!(end, AttemptState::Failed { class: FailureClass::Infrastructure, .. }), "{end:?}");
    let progress = &gang.running.job.progress;
    ensure!((progress.succeeded, progress.failed, progress.verdict) == (1, 0, None), "{progress:?}");
    Ok(())
}

async fn finished_rank_is_reported_and_kept(client: &Client) -> anyhow::Result<()> {
    let mut gang = Gang::new(client, 5).await?;
    gang.hand_in(json!([trainer()]))?;
    gang.run().await?;
    exit(&gang, 0, 0).await?;
    reports(&mut gang, "the rank succeeds", |job| job.progress.succeeded == 1).await?;
    exit(&gang, 1, 1).await?;
    gang.ends_by_exit(1).await?;
    ensure!(gang.running.job.returned.is_empty() && gang.running.job.progress.failed == 1, "{:?}", gang.running.job);
    Ok(())
}
