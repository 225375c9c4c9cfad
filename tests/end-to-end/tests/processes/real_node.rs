//! Ray, Spark and batch workloads on a node that runs containers, with the real operators, through
//! a coordinator and an agent. Ray also runs from a `RayJob` manifest, and Spark also without its
//! operator. A second cluster has simulated nodes. Each workload prints a known result, which
//! remains in its log after its pods are gone.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use kube::Client;
use kube::api::{Api, ListParams};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};
use testbed::images::{RAY_ANSWER, RAY_SQUARES};
use testbed::{Component, ControlPlane, Image, Images, NodeSettings, Settings, drivers_may_make_executors, node};

use super::api::{phase, text};
use super::dashboard;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::fenced;
use super::native_ray;
use super::planes::{made, programs, runtime, with_h100_nodes};
use super::program::{CommandResult, Program};
use super::takeover::Takeover;
use crate::TestResult;

/// The time after which a workload counts as hung. Ray and Spark may wait for each other, and all pods together
/// have the CPU weight of one process of another test's control plane.
const HANG_TIMEOUT: Duration = Duration::from_secs(1_200);
const OPERATORS: [Component; 2] = [Component::KubeRay, Component::SparkOperator];
const FAKE_NODES: u32 = 2;

/// All three run in the cluster with the real node, once, and leave only their logs.
pub fn frameworks(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    node::check_with(&OPERATORS)?;
    let images = Images::provide(&[Image::Ray, Image::Spark], &|line| eprintln!("    {line}"))?;
    let real = Settings::with_real_node(test_env.path("plane-north"), NodeSettings::new(images)).and(&OPERATORS);
    let played = Settings::with_fake_nodes(test_env.path("plane-south"));
    let binaries = programs(&[real.tools(), played.tools()].concat())?;
    let runtime = runtime()?;
    let planes = runtime.block_on(async {
        let north = ControlPlane::start(&binaries, real).await?;
        eprintln!("    the cluster with the real node is ready after {:.1} s", north.ready_in().as_secs_f64());
        let south = with_h100_nodes(&binaries, played, FAKE_NODES).await?;
        drivers_may_make_executors(&north.client(), "default").await?;
        anyhow::Ok([north, south])
    })?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = planes.iter().map(ControlPlane::kubeconfig).collect();
    federation.start_coordinator(1)?;
    fenced::load_guard(test_env, &planes[0])?;
    let arguments = |place: usize| {
        // Simulated pods run until they are ended.
        let usual = ["--image-pull-policy", "never", "--pod-annotation", "testbed.tidewater.dev/runs-for=1h"];
        anyhow::Ok([usual.map(str::to_owned).to_vec(), fenced::arguments(&planes[place])?].concat())
    };
    let of_north = arguments(0)?;
    for (place, arguments) in [of_north.clone(), arguments(1)?].into_iter().enumerate() {
        federation.agent_arguments = arguments;
        federation.start_agent(place)?;
    }
    CLUSTERS.iter().try_for_each(|name| federation.until_cluster(name, "Ready"))?;

    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    an_image_that_nobody_has(&federation, &cli)?;
    let began = Instant::now();
    let mut followers = vec![];
    for (name, spec, _) in workloads() {
        federation.api.submit(&workload(name, spec))?;
        followers.push(test_env.start(name, &["--server", &servers, "logs", "--follow", name])?);
    }
    // The pods are on their node, but can't start.
    wait_for("the missing Secret to be named", TIMEOUT, || {
        Ok(cli(&["why", "batch"])?.with_code(0)?.out.contains("\"answer\" not found").then_some(()))
    })?;
    runtime.block_on(make_answer(&planes[0].client()))?;
    let scene = Scenario { api: federation.another_api()?, plane: &planes[0], cli: &cli, began };
    std::thread::scope(|threads| {
        // The page is available before all of Ray has started, and gone after the job has ended.
        let page = threads.spawn(|| dashboard::visit(test_env, &servers, "ray", "/api/version", HANG_TIMEOUT));
        let worker = |name: &str, number: &str| cli(&["logs", "--follow", "--attempt", "1", "--worker", number, name]);
        let second = worker("batch", "1")?.with_code(0)?.out;
        ensure!(second.contains("w-1 is done") && !second.contains("w-0"), "the log of worker 1 is {second}");
        worker("batch", "2")?.with_code(3)?.says("has workers 0 to 1")?;
        for ((name, _, says), follower) in workloads().into_iter().zip(followers) {
            scene.succeeds(name, &says, follower)?;
        }
        ensure!(worker("batch", "1")?.with_code(0)?.out == second, "the kept log of worker 1 differs");
        let response = page.join().map_err(|_| anyhow::anyhow!("the visit of Ray's dashboard panicked"))??;
        ensure!(response.contains("ray_version"), "Ray's dashboard says {response}");
        anyhow::Ok(())
    })?;
    federation.agent_arguments = of_north.clone();
    let takeover = Takeover { runtime: &runtime, plane: &planes[0], timeout: HANG_TIMEOUT };
    // A `RayJob` manifest, which starts after the first Ray workload has released its resources.
    let file = native_ray::file(test_env)?;
    takeover.of_ray(&mut federation, native_ray::NAME, || cli(&["submit", "-f", &file])?.with_code(0).map(drop))?;
    let follower = test_env.start("cubes", &["--server", &servers, "logs", "--follow", native_ray::NAME])?;
    wait_for("Ray's submitter", HANG_TIMEOUT, || {
        Ok(runtime.block_on(native_ray::lose_submitter(&planes[0].client()))?.then_some(()))
    })?;
    scene.succeeds(native_ray::NAME, &[native_ray::ANSWER], follower)?;
    // Spark without an operator that submits it.
    runtime.block_on(forget_spark_applications(&planes[0].client()))?;
    let (_, _, says) = workloads().into_iter().next_back().context("the last is Spark's")?;
    takeover.of_spark(&mut federation, "alone", || scene.api.submit(&workload("alone", spark())))?;
    let follower = test_env.start("alone", &["--server", &servers, "logs", "--follow", "alone"])?;
    scene.succeeds("alone", &says, follower)?;
    let pods = made(&planes[0], "create", "pods")?.into_iter().map(|entry| entry.name);
    let drivers: Vec<String> = pods.filter(|name| name.ends_with("-driver")).collect();
    ensure!(drivers.len() == 2 && drivers[1].starts_with("alone-1-"), "drivers: {drivers:?}");
    fenced::moves_once(&mut federation, &runtime, &planes, of_north)?;
    for plane in &planes {
        runtime.block_on(nothing_left(&plane.client()))?;
        for resource in ["jobs", "rayjobs", "sparkapplications"] {
            let names: Vec<String> = made(plane, "create", resource)?.into_iter().map(|entry| entry.name).collect();
            let distinct: BTreeSet<&String> = names.iter().collect();
            ensure!(distinct.len() == names.len(), "some {resource} were made twice: {names:?}");
        }
    }
    cli(&["logs", "--worker", "1", "ray"])?.with_code(0)?.prints("Ray runtime started")?;
    cli(&["logs", "--worker", "0", "spark"])?.with_code(0)?.prints("CoarseGrainedExecutorBackend")?;
    federation.stop()?;
    for plane in planes {
        plane.end()?;
    }
    Ok(TestResult::Passed)
}

/// The image's registry doesn't exist. The kubelet keeps trying, and its message is shown to users.
fn an_image_that_nobody_has(
    federation: &Federation<'_>,
    cli: &impl Fn(&[&str]) -> anyhow::Result<CommandResult>,
) -> anyhow::Result<()> {
    let (name, image) = ("imageless", "127.0.0.1:9/none:1");
    let takes = json!({"requests": {"cpu": "100m", "memory": "64Mi"}});
    let container = json!({"name": "main", "image": image, "imagePullPolicy": "Always", "resources": takes});
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
        "spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}},
    });
    let spec = json!({"placement": {"regions": {"require": ["eu"]}}, "manifest": job});
    federation.api.submit(&workload(name, spec))?;
    wait_for("the image to be named that can't be pulled", TIMEOUT, || {
        let why = cli(&["why", name])?.with_code(0)?.out;
        Ok((why.contains("ImagePull") && why.contains(image)).then_some(()))
    })?;
    federation.api.cancel(name)?;
    federation.api.until(name, &["Cancelled"], TIMEOUT)?;
    cli(&["logs", "--events", name])?.with_code(0)?.prints("Failed to pull image")
}

struct Scenario<'a, F> {
    api: super::api::Api,
    plane: &'a ControlPlane,
    cli: &'a F,
    began: Instant,
}

impl<F: Fn(&[&str]) -> anyhow::Result<CommandResult>> Scenario<'_, F> {
    /// Checks that a workload succeeded in the first cluster at its first attempt, with these lines
    /// in its followed and in its kept log.
    fn succeeds(&self, name: &str, says: &[&str], mut follower: Program) -> anyhow::Result<()> {
        let ended = wait_for(&format!("the end of {name}"), HANG_TIMEOUT, || {
            if let Some(crash) = self.plane.crash() {
                bail!("{crash}");
            }
            let workload = self.api.workloads()?.remove(name).context("it is not there")?;
            match &*phase(&workload) {
                "Succeeded" => Ok(Some(workload)),
                "Failed" | "Unknown" => bail!("{workload:#}"),
                _ => Ok(None),
            }
        });
        let ended = ended.map_err(|error| {
            let response = |words: &[&str]| (self.cli)(words).map(|ran| ran.out).unwrap_or_default();
            anyhow::anyhow!("{error:#}\n{}\nIts log:\n{}", response(&["describe", name]), response(&["logs", name]))
        })?;
        let attempts = ended["status"]["attempts"].as_array().cloned().unwrap_or_default();
        ensure!(attempts.len() == 1 && text(&attempts[0]["cluster"]) == CLUSTERS[0], "{ended:#}");
        eprintln!("    {name} has succeeded {:.1} s after the first was submitted", self.began.elapsed().as_secs_f64());
        let status = follower.until_ended(TIMEOUT)?;
        ensure!(status.success(), "the follower of {name} ended with {status}: {}", follower.err());
        let followed = follower.out();
        // Its pods are gone.
        let stored_log = (self.cli)(&["logs", name])?.with_code(0)?.out;
        for line in says {
            for (what, log) in [("followed", &followed), ("kept", &stored_log)] {
                ensure!(log.contains(line), "the {what} log of {name} has no {line:?}: {log}");
            }
        }
        Ok(())
    }
}

/// Removes the custom resource definition, so that the cluster seems to have no Spark operator.
async fn forget_spark_applications(client: &Client) -> anyhow::Result<()> {
    let definition = resource("apiextensions.k8s.io", "v1", "CustomResourceDefinition");
    let definitions: Api<DynamicObject> = Api::all_with(client.clone(), &definition);
    definitions.delete("sparkapplications.sparkoperator.k8s.io", &Default::default()).await?;
    let began = Instant::now();
    while knows_spark_applications(client).await? {
        ensure!(began.elapsed() < TIMEOUT, "the kind SparkApplication is still there");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

async fn knows_spark_applications(client: &Client) -> anyhow::Result<bool> {
    match client.list_api_group_resources("sparkoperator.k8s.io/v1beta2").await {
        Ok(known) => Ok(known.resources.iter().any(|resource| resource.name == "sparkapplications")),
        Err(kube::Error::Api(error)) if error.code == 404 => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Returns the workloads with their expected output. In Ray's and Spark's pods, a guard starts the
/// image's program. Ray can only run in the cluster with its operator, and the others are told to
/// use it. The node doesn't have enough resources for Ray and Spark together.
fn workloads() -> [(&'static str, Value, Vec<&'static str>); 3] {
    let ray = json!({"onClusterLoss": "failover", "ray": {
        "image": Image::Ray.reference(),
        "entrypoint": format!("python3 -c \"{RAY_SQUARES}\""),
        "head": {"cpu": "700m", "memory": "3Gi"},
        "workers": [{"name": "workers", "count": 2, "cpu": "400m", "memory": "2Gi"}],
    }});
    let command = "echo rank $RANK of $WORLD_SIZE on $TIDEWATER_NODE; sleep 5; \
                   echo \"$TIDEWATER_MEMBER is done with $(cat /run/answer/number) and $NUMBER\"";
    let batch = json!({
        "placement": {"regions": {"require": ["eu"]}},
        "secrets": [
            {"name": "answer", "mountPath": "/run/answer"}, {"name": "answer", "env": "NUMBER", "key": "number"},
        ],
        "batch": {
            "image": Image::Batch.reference(),
            "command": ["sh", "-c", command],
            "groups": [{"name": "w", "count": 2, "cpu": "100m", "memory": "64Mi"}],
        },
    });
    [
        ("batch", batch, vec!["w-0 | rank 0 of 2 on ", "w-1 | rank 1 of 2 on ", "w-1 | w-1 is done with 42 and 42"]),
        ("ray", ray, vec![RAY_ANSWER]),
        ("spark", spark_as_it_is(), vec!["SUM 332833500 EXECUTORS 2"]),
    ]
}

/// Makes a Spark workload for a cluster without an operator.
fn spark() -> Value {
    json!({
        "onClusterLoss": "failover",
        "placement": {"regions": {"require": ["eu"]}},
        "spark": {
            "image": Image::Spark.reference(),
            "main": "local:///opt/tidewater/squares.py",
            "arguments": ["1000", "2"],
            "driver": {"cpu": "700m", "memory": "1Gi"},
            "executors": {"name": "executors", "count": 2, "cpu": "400m", "memory": "1Gi"},
        },
    })
}

/// Makes a `SparkApplication` manifest as a user of the operator would write it. The operator would
/// retry and delete it.
fn spark_as_it_is() -> Value {
    // Spark adds 384 MiB to each heap, which results in 1 GiB.
    let part = |cpu: &str| json!({"cores": 1, "coreRequest": cpu, "coreLimit": cpu, "memory": "640m", "labels": {"team": "etl"}});
    let mut executor = part("400m");
    // The program waits for the second executor, which starts only once the workload has grown.
    executor["instances"] = json!(2);
    let allocation = json!({"enabled": true, "minExecutors": 1, "initialExecutors": 2, "maxExecutors": 2});
    let patience = json!({"spark.dynamicAllocation.executorIdleTimeout": "1h"});
    json!({
        "onClusterLoss": "failover",
        "placement": {"regions": {"require": ["eu"]}},
        // It overrides the manifest's, so that the record can be checked.
        "ttlAfterFinished": "1h",
        "manifest": {
            "apiVersion": "sparkoperator.k8s.io/v1beta2", "kind": "SparkApplication", "metadata": {"name": "squares"},
            "spec": {
                "type": "Python", "mode": "cluster", "sparkVersion": "4.0.1", "image": Image::Spark.reference(),
                "mainApplicationFile": "local:///opt/tidewater/squares.py", "arguments": ["1000", "2"],
                "restartPolicy": {"type": "OnFailure", "onFailureRetries": 3}, "timeToLiveSeconds": 1,
                "driver": part("700m"), "executor": executor, "dynamicAllocation": allocation, "sparkConf": patience,
            },
        },
    })
}

fn workload(name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "tidewater.dev/v1", "kind": "Workload",
        "metadata": {"name": name, "namespace": "default"}, "spec": spec,
    })
}

fn resource(group: &str, version: &str, kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind))
}

/// Creates the Secret of the batch workload.
async fn make_answer(client: &Client) -> anyhow::Result<()> {
    let secret = json!({"metadata": {"name": "answer"}, "stringData": {"number": "42"}});
    let secrets: Api<DynamicObject> = Api::namespaced_with(client.clone(), "default", &resource("", "v1", "Secret"));
    secrets.create(&Default::default(), &serde_json::from_value(secret)?).await?;
    Ok(())
}

/// Waits until no object of a workload remains.
async fn nothing_left(client: &Client) -> anyhow::Result<()> {
    let kinds = [
        ("", "v1", "Pod"),
        ("", "v1", "Service"),
        ("", "v1", "ConfigMap"),
        ("batch", "v1", "Job"),
        ("ray.io", "v1", "RayJob"),
        ("ray.io", "v1", "RayCluster"),
        ("sparkoperator.k8s.io", "v1beta2", "SparkApplication"),
    ];
    // Records are deleted once the end is acknowledged.
    let began = Instant::now();
    loop {
        let mut left = vec![];
        for (group, version, kind) in kinds {
            let api: Api<DynamicObject> = Api::all_with(client.clone(), &resource(group, version, kind));
            let listed = match api.list(&ListParams::default().labels("tidewater.dev/attempt")).await {
                // The cluster with simulated nodes has no operators.
                Err(kube::Error::Api(error)) if error.code == 404 => continue,
                listed => listed?,
            };
            left.extend(listed.items.into_iter().map(|o| format!("{kind} {}", o.metadata.name.unwrap_or_default())));
        }
        if left.is_empty() {
            return Ok(());
        }
        ensure!(began.elapsed() < TIMEOUT, "left: {left:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}
