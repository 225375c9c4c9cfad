//! Real controllers make the pods of each kind, and their webhooks change and refuse objects.

mod cluster;
mod objects;

use anyhow::{Context, ensure};
use kube::ResourceExt;
use testbed::{Component, Tool};

use super::environment::TestEnvironment;
use cluster::Cluster;

/// The processes of all operators.
pub const ALL: &[Component] = &[
    Component::TrainingOperator,
    Component::JobSet,
    Component::LeaderWorkerSet,
    Component::MpiOperator,
    Component::Trainer,
    Component::VolcanoWebhooks,
    Component::VolcanoControllers,
    Component::VolcanoScheduler,
];

pub async fn built_in(env: &TestEnvironment) -> anyhow::Result<()> {
    let cluster = Cluster::start(env).await?;
    cluster.runs(&objects::replicated("Deployment"), &[("deployment-", "ReplicaSet < Deployment"); 2]).await?;
    let pods = [("statefulset-0", "StatefulSet"), ("statefulset-1", "StatefulSet")];
    cluster.runs(&objects::replicated("StatefulSet"), &pods).await?;
    let definitions = env.binaries.as_ref().context("no programs")?.custom_resources(Tool::KubeRay)?;
    for kind in ["RayCluster", "RayService"] {
        ensure!(definitions.iter().any(|definition| definition["spec"]["names"]["kind"] == kind), "no {kind}");
    }
    cluster.end()
}

pub async fn pytorch(env: &TestEnvironment) -> anyhow::Result<()> {
    let cluster = Cluster::start(env).await?;
    check_pytorch(&cluster).await?;
    cluster.end()
}

pub async fn job_set(env: &TestEnvironment) -> anyhow::Result<()> {
    let cluster = Cluster::start(env).await?;
    check_job_set(&cluster).await?;
    // The webhooks must move to the new port.
    let cluster = cluster.restart(env).await?;
    cluster.create(&objects::job_set()).await?;
    cluster.end()
}

pub async fn lws(env: &TestEnvironment) -> anyhow::Result<()> {
    let cluster = Cluster::start(env).await?;
    check_lws(&cluster).await?;
    cluster.end()
}

pub async fn mpi(env: &TestEnvironment) -> anyhow::Result<()> {
    let cluster = Cluster::start(env).await?;
    check_mpi(&cluster).await?;
    cluster.end()
}

pub async fn trainer(env: &TestEnvironment) -> anyhow::Result<()> {
    let cluster = Cluster::start(env).await?;
    check_trainer(env, &cluster).await?;
    cluster.end()
}

pub async fn volcano(env: &TestEnvironment) -> anyhow::Result<()> {
    let cluster = Cluster::start(env).await?;
    check_volcano(&cluster).await?;
    cluster.end()
}

pub async fn real_node(env: &TestEnvironment) -> anyhow::Result<()> {
    let cluster = Cluster::start(env).await?;
    check_pytorch(&cluster).await?;
    check_job_set(&cluster).await?;
    check_lws(&cluster).await?;
    check_mpi(&cluster).await?;
    check_trainer(env, &cluster).await?;
    check_volcano(&cluster).await?;
    cluster.end()
}

async fn check_pytorch(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.webhook_refuses(&objects::pytorch_job("misnamed")).await?;
    let pods = [("torch-master-0", "PyTorchJob"), ("torch-worker-0", "PyTorchJob")];
    cluster.runs(&objects::pytorch_job("pytorch"), &pods).await.map(drop)
}

async fn check_job_set(cluster: &Cluster) -> anyhow::Result<()> {
    let mut invalid = objects::job_set();
    invalid["spec"]["successPolicy"] = serde_json::json!({"operator": "All", "targetReplicatedJobs": ["missing"]});
    cluster.webhook_refuses(&invalid).await?;
    // The names have indexes because the mutating webhook sets the completion mode.
    let pods = [("set-work-0-0-", "Job < JobSet"), ("set-work-0-1-", "Job < JobSet")];
    cluster.runs(&objects::job_set(), &pods).await.map(drop)
}

async fn check_lws(cluster: &Cluster) -> anyhow::Result<()> {
    let mut invalid = objects::leader_worker_set();
    invalid["spec"]["leaderWorkerTemplate"]["subGroupPolicy"] = serde_json::json!({"subGroupSize": 3});
    cluster.webhook_refuses(&invalid).await?;
    let pods =
        [("lws-0", "StatefulSet < LeaderWorkerSet"), ("lws-0-1", "StatefulSet < Pod < StatefulSet < LeaderWorkerSet")];
    let pods = cluster.runs(&objects::leader_worker_set(), &pods).await?;
    let index = pods[1].labels().get("leaderworkerset.sigs.k8s.io/worker-index");
    ensure!(index.is_some_and(|index| index == "1"), "the webhook for pods has set the index {index:?}");
    Ok(())
}

async fn check_mpi(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.runs(&objects::mpi_job(), &[("mpi-launcher-", "Job < MPIJob"), ("mpi-worker-0", "MPIJob")]).await.map(drop)
}

async fn check_trainer(env: &TestEnvironment, cluster: &Cluster) -> anyhow::Result<()> {
    for runtime in env.binaries.as_ref().context("no programs")?.training_runtimes()? {
        cluster.create(&runtime).await?;
    }
    cluster.webhook_refuses(&objects::train_job("missing")).await?;
    let pods = [("train-node-0-0-", "Job < JobSet < TrainJob"), ("train-node-0-1-", "Job < JobSet < TrainJob")];
    cluster.runs(&objects::train_job("torch-distributed"), &pods).await.map(drop)
}

async fn check_volcano(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.webhook_refuses(&objects::volcano_job(3)).await?;
    let pods = cluster.runs(&objects::volcano_job(2), &[("volcano-work-0", "Job"), ("volcano-work-1", "Job")]).await?;
    let scheduler = pods[0].spec.as_ref().and_then(|spec| spec.scheduler_name.as_deref());
    ensure!(scheduler == Some("volcano"), "the mutating webhook has set the scheduler {scheduler:?}");
    Ok(())
}
