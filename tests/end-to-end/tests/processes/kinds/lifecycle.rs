//! What every kind must survive: a lost pod, a new agent, and a preemption. All kinds of a test run side by side.

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, EvictParams};
use serde_json::{Value, json};
use testbed::{Component, Operator, Settings};

use super::samples::{self, Sample};
use super::stage::Stage;
use crate::TestResult;
use crate::api::text;
use crate::environment::TestEnvironment;
use crate::planes::gang;

const NODES: u32 = 4;
const VOLCANO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/kinds/volcano.yaml");
const VOLCANO_SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/kinds/volcano-job.yaml");

pub fn of_kubernetes_and_kuberay(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = Settings::with_fake_nodes(test_env.path("plane")).and(&[Component::KubeRay]);
    let mut stage = Stage::start(test_env, settings, NODES, &[])?;
    let all = [samples::pod, samples::deployment, samples::stateful_set, samples::ray_cluster, samples::ray_service];
    run(&mut stage, &all.map(|sample| sample()))?;
    stage.until_clean(&["deployments", "rayclusters", "rayservices"])?;
    stage.end()
}

pub fn of_other_operators(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let operators =
        [Operator::Training, Operator::Trainer, Operator::Mpi, Operator::LeaderWorkerSet, Operator::Volcano];
    let settings =
        operators.into_iter().fold(Settings::with_fake_nodes(test_env.path("plane")), Settings::with_operator);
    let mut stage = Stage::start(test_env, settings, NODES, &[])?;
    stage.add_kind(VOLCANO, VOLCANO_SAMPLE)?;
    stage.tidewater(&["kinds", "apply", "-f", &stage.file(&stage.binaries.training_runtimes()?)?])?;
    let all = [
        samples::pytorch_job(),
        samples::job_set(),
        samples::mpi_job(),
        samples::train_job(),
        samples::leader_worker_set(),
        samples::volcano_job(),
    ];
    run(&mut stage, &all)?;
    stage.until_clean(&[&all.map(|sample| sample.resource)[..], &["trainingruntimes", "podgroups"]].concat())?;
    stage.end()
}

pub(super) fn run(stage: &mut Stage<'_>, all: &[Sample]) -> anyhow::Result<()> {
    stage.user.give(&["apply", "-f", "-"], &Vec::from_iter(all.iter().map(|sample| sample.object.clone())))?;
    let mut attempts = vec![1; all.len()];
    let mut pods = until_all_run(stage, all, &attempts)?;
    for sample in all {
        stage.until("the status for kubectl", || {
            let table = stage.user.run(&["get", sample.resource, sample.name()])?;
            ensure!(table.contains("Running"), "{table}");
            Ok(())
        })?;
    }

    // Controllers replace a lost pod within the attempt. A bare Pod has none.
    all.iter().zip(&mut attempts).for_each(|(sample, attempt)| *attempt += usize::from(sample.resource == "pod"));
    let lost = evict_last(stage, &pods)?;
    pods = until_replaced(stage, (all, &attempts), &lost)?;

    // The replacements of these wait at the gate until an agent leads again.
    let mut lost = vec![];
    stage.replace_agent(|stage| {
        let controlled =
            all.iter().zip(&pods).filter(|(sample, _)| sample.resource != "pod").map(|(_, pods)| pods.clone());
        lost = evict_last(stage, &Vec::from_iter(controlled))?;
        Ok(())
    })?;
    until_replaced(stage, (all, &attempts), &lost)?;

    let mut urgent = gang("urgent", (NODES, 8));
    urgent["spec"]["priority"] = json!(10);
    stage.federation.api.submit(&urgent)?;
    stage.until_phase("urgent", "Succeeded")?;
    attempts.iter_mut().for_each(|attempt| *attempt += 1);
    until_all_run(stage, all, &attempts)?;
    for sample in all {
        let workload = stage.federation.api.workload(sample.name())?;
        ensure!(workload["status"].to_string().contains("preemption for default/urgent"), "{workload:#}");
        end(stage, sample).with_context(|| sample.resource)?;
    }
    stage.federation.until_free(u64::from(NODES * 8))
}

fn until_all_run(stage: &Stage<'_>, all: &[Sample], attempts: &[usize]) -> anyhow::Result<Vec<Vec<Value>>> {
    all.iter()
        .zip(attempts)
        .map(|(sample, attempt)| stage.until_as_placed(sample.name(), *attempt, sample.pods))
        .collect()
}

/// Evicts the last pod of each workload, which is a worker, and returns their UIDs.
fn evict_last(stage: &Stage<'_>, pods: &[Vec<Value>]) -> anyhow::Result<Vec<String>> {
    let api = Api::<Pod>::namespaced(stage.plane.client(), "default");
    let evict = |pod: &Value| {
        stage.runtime.block_on(api.evict(&text(&pod["metadata"]["name"]), &EvictParams::default()))?;
        Ok(text(&pod["metadata"]["uid"]))
    };
    pods.iter()
        .filter_map(|pods| pods.iter().rfind(|pod| pod["metadata"]["labels"]["tidewater.dev/group"] != "head"))
        .map(evict)
        .collect()
}

fn until_replaced(
    stage: &Stage<'_>,
    (all, attempts): (&[Sample], &[usize]),
    lost: &[String],
) -> anyhow::Result<Vec<Vec<Value>>> {
    let pods = until_all_run(stage, all, attempts)?;
    ensure!(
        pods.iter().flatten().all(|pod| !lost.contains(&text(&pod["metadata"]["uid"]))),
        "an evicted pod still runs"
    );
    Ok(pods)
}

/// Lets a job succeed, or deletes a service.
fn end(stage: &Stage<'_>, sample: &Sample) -> anyhow::Result<()> {
    let Some(success) = sample.success else {
        return stage.user.run(&["delete", sample.resource, sample.name()]).map(drop);
    };
    let selector = format!("--selector=tidewater.dev/workload={}", sample.name());
    // The first pods to end may take the others with them.
    let _ = stage.cluster.run(&["annotate", "pods", &selector, "--overwrite", "testbed.tidewater.dev/runs-for=2s"]);
    stage.until_phase(sample.name(), "Succeeded")?;
    stage.user.run(&["wait", sample.resource, sample.name(), &format!("--for={success}"), "--timeout=10s"]).map(drop)
}
