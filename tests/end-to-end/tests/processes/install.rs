//! Installs `deploy/` unchanged on the test bed's real node: the image of this build, three
//! coordinators, an agent and the node role in pods. A batch job runs before and after the leader's
//! pod is deleted and restarted with another address.
//!
//! The node has no GPUs. The runtime class `nvidia` is an ordinary one, and the test adds to pods
//! what NVIDIA's runtime would. NVIDIA's own device plugin offers simulated GPUs of the fake driver
//! library. The coordinators must know exactly who uses each of them.

use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::images::program::{ProgramImage, USER, pack};
use testbed::node::{NODE_NAME, check};
use testbed::{ControlPlane, Image, Images, NodeSettings, Settings, Tool};

use super::ageing;
use super::api::Api;
use super::deploy::{Kubectl, NAMESPACE, folder};
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{free_port, identity};
use super::gpus::{DeviceNames, Gpus, foreign_pod, until_states, withdraw};
use super::planes::{programs, runtime};
use super::program::{Program, pod_guard, tidewater};
use crate::TestResult;

const CLUSTER: &str = "here";
/// The namespace of the node role.
const NODES: &str = "tidewater-nodes";
const GPUS: usize = 4;
/// The image's reference in the manifests.
pub const IMAGE: &str = concat!("localhost/tidewater:", env!("CARGO_PKG_VERSION"));

/// The installed federation runs jobs, also after a replica has moved, and months later.
pub fn as_it_is(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    check()?;
    if ageing::library().is_none() {
        return Ok(TestResult::Unsupported("it needs the Debian package libfaketime".into()));
    }
    let images = Images::provide(&[Image::Batch], &|line| eprintln!("    {line}"))?;
    let settings = Settings::with_real_node(test_env.path("plane"), NodeSettings::new(images));
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl, Tool::DevicePlugin]].concat())?;
    let image = image(test_env)?;
    let runtime = runtime()?;
    let plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    plane.load_image(&image)?;
    let kubectl = Kubectl::of(test_env, &binaries, &plane)?;
    let gpus = Gpus::make(test_env, GPUS, DeviceNames::Uuids)?;
    let installed = install(test_env, &kubectl, &gpus).and_then(|()| {
        is_roots(&plane)?;
        let plugin = gpus.offer(test_env, &binaries, &plane, &kubectl, NODE_NAME)?;
        used(test_env, &kubectl, &gpus).with_context(|| plugin.err())?;
        withdraw(plugin, &kubectl, NODE_NAME)?;
        let of_gke = Gpus::make(test_env, GPUS, DeviceNames::Gke)?;
        let plugin = of_gke.offer(test_env, &binaries, &plane, &kubectl, NODE_NAME)?;
        let (_forwarding, api) = forward(test_env, &kubectl)?;
        whose_gpus(&kubectl, &api, &gpus, &of_gke, "gpu-of-gke").with_context(|| plugin.err())?;
        ageing::survives(test_env, &kubectl)
    });
    if installed.is_err() {
        // The port forwarding ends with the test.
        tell(&kubectl);
    }
    installed?;
    plane.end()?;
    Ok(TestResult::Passed)
}

/// Makes the image of this build with the reference of the manifests. Returns its archive.
pub fn image(test_env: &TestEnvironment) -> anyhow::Result<PathBuf> {
    image_as(test_env, IMAGE, &tidewater())
}

/// Makes an image with another reference or program.
pub fn image_as(test_env: &TestEnvironment, reference: &str, program: &Path) -> anyhow::Result<PathBuf> {
    let guard = pod_guard()?;
    let licence = folder().join("../LICENSE");
    let image = ProgramImage { reference, program, beside: &[&guard], licence: &licence };
    let packed = pack(&image, &test_env.path(&reference.replace(['/', ':'], "-")))?;
    eprintln!("    the image: {} MiB, {}", packed.bytes >> 20, packed.digest);
    Ok(packed.archive)
}

/// Follows `docs/tasks/kustomize.md`. Also creates disks, as an administrator would.
fn install(test_env: &TestEnvironment, kubectl: &Kubectl<'_>, gpus: &Gpus) -> anyhow::Result<()> {
    kubectl.install("namespace")?;
    give_disks(test_env, kubectl, "first")?;
    let create = |what: &[&str], from: &[String]| {
        let from: Vec<&str> = from.iter().map(String::as_str).collect();
        kubectl.run(&[&["create", "--namespace", NAMESPACE], what, &from].concat()).map(drop)
    };
    for id in ["1", "2", "3"] {
        let made = identity(test_env, "ca", ["--replica", id])?;
        create(&["secret", "generic", &format!("coordinator-{id}")], &[format!("--from-file={made}")])?;
    }
    let made = identity(test_env, "ca", ["--cluster", CLUSTER])?;
    create(&["secret", "generic", "agent-identity"], &[format!("--from-file={made}")])?;
    let fleet = test_env.write("fleet.toml", &format!("[[cluster]]\nname = \"{CLUSTER}\"\nregion = \"eu\"\n"))?;
    let at = |id| format!("--from-literal=coordinator-{id}=coordinator-{id}.coordinators:7600");
    let cluster = format!("--from-literal=cluster={CLUSTER}");
    create(&["configmap", "agent"], &[cluster, format!("--from-file=fleet.toml={fleet}"), at(1), at(2), at(3)])?;
    // Like a node of EKS: there is no GPU operator, and no RuntimeClass.
    kubectl.run(&["label", "node", NODE_NAME, "node.kubernetes.io/instance-type=p5.48xlarge"])?;
    // The last folder has a load balancer, which isn't available here. Only its acceptance is
    // checked.
    for part in ["coordinator", "agent", "node", "outside"] {
        kubectl.install(part)?;
    }
    kubectl.run(&[
        "patch",
        "daemonset",
        "node",
        "--namespace",
        NODES,
        "--patch",
        &gpus.in_pods_of("node").to_string(),
    ])?;
    let ca = format!("--from-file={}", test_env.path("ca/ca.pem").display());
    let cluster = format!("--from-literal=cluster={CLUSTER}");
    kubectl.run(&["create", "--namespace", NODES, "configmap", "node", &cluster, &ca])?;
    let all = [("statefulset/coordinator", NAMESPACE), ("deployment/agent", NAMESPACE), ("daemonset/node", NODES)];
    for (what, namespace) in all {
        kubectl.run(&["rollout", "status", what, "--namespace", namespace, "--timeout=150s"])?;
    }
    Ok(())
}

/// Checks why the node role's pods run as root with a host path: the kubelet's socket is accessible
/// only to root.
fn is_roots(plane: &ControlPlane) -> anyhow::Result<()> {
    let folder = plane.folder().join("node/kubelet/pod-resources");
    for (place, closed) in [(folder.clone(), 0o007), (folder.join("kubelet.sock"), 0o022)] {
        let meta = place.metadata().with_context(|| place.display().to_string())?;
        let (mode, user, group) = (meta.mode() & 0o777, meta.uid(), meta.gid());
        eprintln!("    {} has mode {mode:o} and is of {user}:{group}", place.display());
        ensure!((user, group, mode & closed) == (0, 0, 0), "it is not as deploy/node has it");
    }
    Ok(())
}

/// Creates a disk for each coordinator, as an administrator would.
pub fn give_disks(test_env: &TestEnvironment, kubectl: &Kubectl<'_>, series: &str) -> anyhow::Result<()> {
    let claims = ["data-coordinator-1", "data-coordinator-2", "data-coordinator-3"];
    let disks = claims.iter().map(|claim| disk(test_env, claim, series)).collect::<anyhow::Result<Vec<_>>>()?;
    kubectl.give(&["create", "-f", "-"], &disks).map(drop)
}

/// Makes a disk that is reserved for this claim.
fn disk(test_env: &TestEnvironment, claim: &str, series: &str) -> anyhow::Result<Value> {
    let name = format!("{series}-{claim}");
    let place = test_env.path(&format!("disk-{name}"));
    std::fs::create_dir(&place)?;
    chown(&place, Some(USER), Some(USER))?;
    Ok(json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name},
        "spec": {
            "capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": place},
            "claimRef": {"namespace": NAMESPACE, "name": claim},
        },
    }))
}

/// Opens a port forwarding to the API, as users do.
pub fn forward(test_env: &TestEnvironment, kubectl: &Kubectl<'_>) -> anyhow::Result<(Program, Api)> {
    let port = free_port()?;
    let ports = format!("{port}:7700");
    let command = kubectl.command(&["port-forward", "--namespace", NAMESPACE, "service/tidewater", &ports]);
    let mut forwarding = Program::start("port-forward", command, &test_env.path("tmp"))?;
    forwarding.line("Forwarding from 127.0.0.1")?;
    Ok((forwarding, Api::new(vec![format!("http://127.0.0.1:{port}")])?))
}

fn used(test_env: &TestEnvironment, kubectl: &Kubectl<'_>, gpus: &Gpus) -> anyhow::Result<()> {
    let (forwarding, api) = forward(test_env, kubectl)?;
    wait_for("the cluster as Ready", TIMEOUT, || Ok((api.cluster_phase(CLUSTER)? == "Ready").then_some(())))?;
    wait_for("the node role's stream", TIMEOUT, || {
        let node_log = kubectl.run(&["logs", "--namespace", NODES, "daemonset/node"])?;
        Ok(node_log.contains("streams to the agent at").then_some(()))
    })?;
    whose_gpus(kubectl, &api, gpus, gpus, "gpu")?;
    submit(&api, "before")?;
    api.until("before", &["Succeeded"], TIMEOUT)?;
    let leader = format!("coordinator-{}", api.leader()?);
    drop(forwarding);

    let before = address(kubectl, &leader)?;
    kubectl.run(&["delete", "pod", &leader, "--namespace", NAMESPACE])?;
    let after = address(kubectl, &leader)?;
    ensure!(before != after, "{leader} is back at {before}: that it is found where it is now can't be seen");
    // Another replica is down. The moved one and the third are a majority only if they can find
    // each other.
    let other = if leader == "coordinator-1" { "coordinator-2" } else { "coordinator-1" };
    kubectl.run(&["cordon", NODE_NAME])?;
    kubectl.run(&["delete", "pod", other, "--namespace", NAMESPACE])?;
    let (forwarding, api) = forward(test_env, kubectl)?;
    submit(&api, "after")?;
    kubectl.run(&["uncordon", NODE_NAME])?;
    api.until("after", &["Succeeded"], TIMEOUT)?;
    ensure!(api.workloads()?.len() == 3, "a workload was lost");
    eprintln!("    {leader} moved from {before} to {after}");
    drop(forwarding);
    Ok(())
}

/// The coordinators know the user of each GPU as the kubelet does: a pod outside Tidewater, a
/// workload, and a process that bypasses both.
fn whose_gpus(kubectl: &Kubectl<'_>, api: &Api, gpus: &Gpus, offered: &Gpus, name: &str) -> anyhow::Result<()> {
    let node = || {
        let list = api.get(&format!("/apis/tidewater.dev/v1/clusters/{CLUSTER}/nodes"))?;
        let nodes = list["items"].as_array().cloned().unwrap_or_default();
        Ok(nodes.into_iter().find(|node| node["name"] == NODE_NAME).unwrap_or_default())
    };
    until_states("four free GPUs", &["free"; GPUS], node)?;
    kubectl.give(&["create", "-f", "-"], &[foreign_pod("theirs", &Image::Batch.reference())])?;
    let theirs = wait_for("the other's GPU", TIMEOUT, || {
        // There is no log before the pod runs.
        let log = kubectl.run(&["logs", "theirs", "--namespace", "default"]).unwrap_or_default();
        Ok(log.contains("has ").then_some(log))
    })?;
    let theirs = offered.named_in(&theirs)?;
    let group = json!({"name": "w", "count": 1, "cpu": "100m", "memory": "32Mi", "gpus": 1, "gpu": ["H100"]});
    let command = "echo \"has $NVIDIA_VISIBLE_DEVICES\"; sleep 600";
    api.submit(&job(name, json!(["sh", "-c", command]), group))?;
    api.until(name, &["Running"], TIMEOUT)?;
    let pods = kubectl.get(&["pods", "--namespace", "default", "-l", &format!("tidewater.dev/workload={name}")])?;
    let ours = pods["items"][0]["metadata"]["name"].as_str().context("the workload has no pod")?.to_owned();
    let ours = wait_for("the workload's GPU", TIMEOUT, || {
        let log = kubectl.run(&["logs", &ours, "--namespace", "default"]).unwrap_or_default();
        Ok(log.contains("has ").then_some(log))
    })?;
    let ours = offered.named_in(&ours)?;
    let somebodys = (0..GPUS).find(|at| ![theirs, ours].contains(at)).context("a GPU that nobody has")?;
    gpus.used(&[theirs, ours, somebodys])?;
    let state = |at: usize| match at {
        at if at == theirs => "foreign",
        at if at == ours => "held",
        at if at == somebodys => "ghost",
        _ => "free",
    };
    until_states("each GPU as its own", &[0, 1, 2, 3].map(state), node)?;
    gpus.used(&[ours, somebodys])?;
    kubectl.run(&["delete", "pod", "theirs", "--namespace", "default"])?;
    let state = |at: usize| if at == theirs { "free" } else { state(at) };
    until_states("the other's GPU as free", &[0, 1, 2, 3].map(state), node)?;
    eprintln!("    GPU {theirs} was another's, {ours} the workload's, {somebodys} in use past both");
    api.cancel(name)?;
    api.until(name, &["Cancelled"], TIMEOUT)?;
    gpus.used(&[])?;
    until_states("four free GPUs again", &["free"; GPUS], node)
}

/// Returns a pod's address once it is ready.
fn address(kubectl: &Kubectl<'_>, pod: &str) -> anyhow::Result<String> {
    wait_for(&format!("{pod} as ready"), TIMEOUT, || {
        // The pod may not exist for a while.
        let Ok(pod) = kubectl.get(&["pod", pod, "--namespace", NAMESPACE]) else { return Ok(None) };
        let conditions = pod["status"]["conditions"].as_array().cloned().unwrap_or_default();
        let ready = conditions.iter().any(|c| c["type"] == "Ready" && c["status"] == "True");
        let going = !pod["metadata"]["deletionTimestamp"].is_null();
        Ok(pod["status"]["podIP"].as_str().filter(|_| ready && !going).map(str::to_owned))
    })
}

/// Submits a batch job with two members. A majority must acknowledge it.
fn submit(api: &Api, name: &str) -> anyhow::Result<()> {
    api.submit(&hello(name))
}

/// Makes a batch job with two members.
pub fn hello(name: &str) -> Value {
    batch(name, json!(["echo", "hello"]))
}

/// Makes a batch job with two members that run this command.
pub fn batch(name: &str, command: Value) -> Value {
    job(name, command, json!({"name": "w", "count": 2, "cpu": "100m", "memory": "32Mi"}))
}

fn job(name: &str, command: Value, group: Value) -> Value {
    json!({
        "apiVersion": "tidewater.dev/v1",
        "kind": "Workload",
        "metadata": {"name": name, "namespace": "default", "uid": uuid::Uuid::new_v4().to_string()},
        "spec": {"batch": {"image": Image::Batch.reference(), "command": command, "groups": [group]}},
    })
}

/// Prints what a user would look at after a failure.
pub fn tell(kubectl: &Kubectl<'_>) {
    let looks: [&[&str]; 7] = [
        &["get", "pods,services,pvc,pv", "--all-namespaces", "-o", "wide"],
        &["describe", "pods", "--namespace", NAMESPACE],
        &["logs", "--namespace", NAMESPACE, "-l", "app.kubernetes.io/component=coordinator", "--prefix", "--tail=20"],
        &["logs", "--namespace", NAMESPACE, "-l", "app.kubernetes.io/component=agent", "--tail=40"],
        &["describe", "pods", "--namespace", NODES],
        &["logs", "--namespace", NODES, "daemonset/node"],
        &["get", "events", "--namespace", NAMESPACE],
    ];
    for look in looks {
        let node_log = kubectl.run(look).with_context(|| look.join(" "));
        eprintln!("{}", node_log.unwrap_or_else(|error| format!("{error:#}")));
    }
}
