//! Scaling and rollouts within one attempt, on a fleet with little room.

use anyhow::ensure;
use serde_json::{Value, json};
use testbed::{Component, Operator, Settings};

use super::samples::{self, Sample};
use super::stage::{Stage, gpus_of};
use crate::TestResult;
use crate::api::text;
use crate::environment::TestEnvironment;

const NAME: &str = "deployment";

pub fn scale_and_roll_out(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = Settings::with_fake_nodes(test_env.path("plane")).and(&[Component::KubeRay]);
    let stage = Stage::start(test_env, settings, 2, &[])?;
    rolls_out(&stage, &samples::stateful_set(), "/spec/template", 4)?;
    for (sample, at) in [(samples::ray_cluster(), "/spec"), (samples::ray_service(), "/spec/rayClusterConfig")] {
        stage.user.give(&["apply", "-f", "-"], std::slice::from_ref(&sample.object))?;
        stage.until_as_placed(sample.name(), 1, sample.pods)?;
        for (replicas, pods) in [(3, 7), (0, 1), (1, 3)] {
            patch(&stage, &sample, &format!("{at}/workerGroupSpecs/0/replicas"), json!(replicas))?;
            stage.until_as_placed(sample.name(), 1, pods)?;
        }
        stage.user.run(&["delete", sample.resource, sample.name()])?;
    }
    with_services(&stage)?;
    within_quota(&stage)?;
    stage.user.run(&["delete", "deployment", NAME, "--timeout=120s"])?;
    stage.until_clean(&["deployments", "rayclusters", "rayservices"])?;
    stage.end()
}

pub fn of_leader_worker_sets(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = Settings::with_fake_nodes(test_env.path("plane")).with_operator(Operator::LeaderWorkerSet);
    let stage = Stage::start(test_env, settings, 4, &[])?;
    rolls_out(&stage, &samples::leader_worker_set(), "/spec/leaderWorkerTemplate/workerTemplate", 12)?;
    stage.until_clean(&["lws"])?;
    stage.end()
}

/// A Service that is open to the outside needs the consent of the platform team.
fn with_services(stage: &Stage<'_>) -> anyhow::Result<()> {
    let spec = json!({"type": "NodePort", "selector": {"app": NAME}, "ports": [{"port": 80}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "front"}, "spec": spec});
    let file = stage.file(&[samples::deployment().object, service])?;
    stage.try_tidewater(&["submit", "--wait", "-f", &file])?.with_code(2)?.says("runs until it is deleted")?;
    stage.tidewater(&["submit", "-f", &file])?;
    stage.until_told(&["describe", NAME], "allows no Services of the type NodePort")?;
    stage.user.run(&["delete", "deployment", NAME])?;
    stage.cluster.run(&["annotate", "namespace", "default", "tidewater.dev/service-types=NodePort"])?;
    // The agent may still know the namespace as it was.
    stage.until("a launch in the annotated namespace", || {
        stage.user.run(&["delete", "deployment", NAME, "--ignore-not-found"])?;
        stage.tidewater(&["submit", "-f", &file])?;
        stage.federation.api.until(NAME, &["Running"], std::time::Duration::from_secs(15))
    })?;
    stage.until_as_placed(NAME, 1, 2)?;
    stage.until_told(&["describe", NAME], "Ready: yes (2 of 2 pods) Address: front.default.svc:80")?;
    stage.user.run(&["wait", "deployment", NAME, "--for=condition=Available", "--timeout=60s"]).map(drop)
}

fn within_quota(stage: &Stage<'_>) -> anyhow::Result<()> {
    let limit = |gpus: u32| stage.set_pool(json!({"resources": {"gpu": {"limit": gpus}}}));
    let scale = |count: u32| stage.user.run(&["scale", "deployment", NAME, &format!("--replicas={count}")]);
    limit(4)?;
    scale(6)?;
    stage.until_told(&["why", NAME], "4 of 6 pods are ready, 2 more of group replicas wait for room")?;
    stage.until_told(&["why", NAME], "pool default gets more quota")?;
    ensure!(stage.pods(NAME)?.iter().filter(|pod| pod["spec"]["nodeName"].is_string()).count() == 4);
    scale(4)?;
    stage.until_as_placed(NAME, 1, 4)?;

    // Three replicas may have no unavailable pod, so their rollout needs a fourth GPU.
    scale(3)?;
    let old = stage.until_as_placed(NAME, 1, 3)?;
    limit(3)?;
    stage.user.run(&["set", "image", "deployment", NAME, "main=none:2"])?;
    stage.until_told(&["why", NAME], "roll out without surge")?;
    let pods = stage.pods(NAME)?;
    ensure!(old.iter().all(|pod| pods.contains(pod)), "an old pod has changed: {pods:#?}");
    limit(4)?;
    stage.user.run(&["rollout", "status", "deployment", NAME, "--timeout=120s"])?;
    let pods = stage.until_as_placed(NAME, 1, 3)?;
    ensure!(pods.iter().all(|pod| pod["spec"]["containers"][0]["image"] == "none:2"), "{pods:#?}");

    // Without surge, pods with other needs take the places of the old ones.
    limit(3)?;
    let strategy = |strategy: Value| patch(stage, &samples::deployment(), "/spec/strategy", strategy);
    for (memory, how) in
        [("2Gi", json!({"type": "Recreate"})), ("3Gi", json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}}))]
    {
        strategy(how)?;
        stage.user.run(&["set", "resources", "deployment", NAME, &format!("--requests=memory={memory}")])?;
        stage.user.run(&["rollout", "status", "deployment", NAME, "--timeout=120s"])?;
        let pods = stage.until_as_placed(NAME, 1, 3)?;
        ensure!(pods.iter().all(|pod| pod["spec"]["containers"][0]["resources"]["requests"]["memory"] == memory));
    }
    strategy(json!({}))?;
    limit(8)?;
    stage.user.run(&["set", "resources", "deployment", NAME, "--limits=nvidia.com/gpu=2"])?;
    stage.user.run(&["rollout", "status", "deployment", NAME, "--timeout=120s"])?;
    ensure!(stage.until_as_placed(NAME, 1, 3)?.iter().all(|pod| gpus_of(pod) == 2));

    scale(0)?;
    stage.federation.until_free(16)?;
    scale(1)?;
    let only = stage.until_as_placed(NAME, 2, 1)?;

    // The other node has the labels of another cloud.
    let node = text(&only[0]["spec"]["nodeName"]);
    stage.cluster.run(&["drain", &node])?;
    stage.until_as_placed(NAME, 2, 1)?;
    stage.cluster.run(&["uncordon", &node])?;

    // No kubelet confirms the end of this pod, which must not hold up the deletion.
    let only = stage.until_as_placed(NAME, 2, 1)?;
    stage.cluster.run(&["delete", "node", &text(&only[0]["spec"]["nodeName"])])?;
    stage.cluster.run(&["delete", "pod", &text(&only[0]["metadata"]["name"]), "--force", "--grace-period=0"])?;
    stage.until_as_placed(NAME, 2, 1)?;
    stage.user.run(&["describe", "deployment", NAME]).map(drop)
}

/// Scales a sample to 4 replicas, gives the pods of a template more GPUs, and scales it down again.
fn rolls_out(stage: &Stage<'_>, sample: &Sample, template: &str, pods: usize) -> anyhow::Result<()> {
    let name = sample.name();
    stage.user.give(&["apply", "-f", "-"], std::slice::from_ref(&sample.object))?;
    stage.until_as_placed(name, 1, sample.pods)?;
    stage.user.run(&["scale", sample.resource, name, "--replicas=4"])?;
    stage.until_as_placed(name, 1, pods)?;
    patch(stage, sample, &format!("{template}/spec/containers/0/resources/limits/nvidia.com~1gpu"), json!("2"))?;
    stage.until("the rollout", || {
        let mut all = stage.pods(name)?;
        all.retain(|pod| pod["spec"]["containers"][0]["name"] != "leader");
        let told = stage.tidewater(&["describe", name])?;
        ensure!(all.iter().all(|pod| gpus_of(pod) == 2), "{told}");
        Ok(())
    })?;
    stage.until_as_placed(name, 1, pods)?;
    stage.user.run(&["scale", sample.resource, name, "--replicas=1"])?;
    stage.until_as_placed(name, 1, pods / 4)?;
    stage.user.run(&["delete", sample.resource, name]).map(drop)
}

fn patch(stage: &Stage<'_>, sample: &Sample, path: &str, value: Value) -> anyhow::Result<()> {
    let patch = json!([{"op": "add", "path": path, "value": value}]).to_string();
    stage.user.run(&["patch", sample.resource, sample.name(), "--type=json", "--patch", &patch]).map(drop)
}
