//! Elastic Ray workers: a running attempt gets more and fewer members. The test acts as KubeRay and
//! follows the counts and names in the `RayCluster`. Kubernetes' own scheduler places the pods.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent::cluster::MemberAssignment;
use agent::runtime::Runtime;
use agent::runtime::kubernetes::KubernetesSettings;
use anyhow::{Context, bail, ensure};
use futures_util::future::try_join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::core::DynamicObject;
use kube::{Api, Client, Resource};
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::{CommandNumber, GroupName, NodeName};
use serde_json::{Value, json};
use testbed::Binaries;

use super::runtime_crashes::{KillMoment, dying};
use super::runtime_operators::{self, kind};
use super::runtime_world::{Running, nothing_left, order, plane, settings, settings_of, until};

/// A worker's rank and node.
type Worker = (u32, &'static str);

pub async fn elastic(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 2).await?;
    plane.serve(&binaries.operators_resources()?).await?;
    let client = plane.client();
    until("the kinds are known", async || Ok(runtime_operators::are_known(&client).await.then_some(()))).await?;
    Box::pin(all(&client)).await?;
    plane.stop();
    Ok(())
}

/// Runs all tests on a cluster with two nodes of 8 GPUs that has Ray's kinds.
pub async fn all(client: &Client) -> anyhow::Result<()> {
    Box::pin(played(client, "sizes", grows_and_shrinks(client, "sizes"))).await?;
    Box::pin(played(client, "full", gives_up_what_finds_no_room(client, "full"))).await?;
    killed_at_each_change(client).await
}

/// Returns an attempt with a head and one worker on `gpu-0`, and up to three workers with this many
/// GPUs.
fn ray(uid: u128, namespace: &str, gpus: u32) -> anyhow::Result<LaunchOrder> {
    let mut made = serde_json::to_value(order(uid, namespace, 1, gpus)?)?;
    let worker = json!({"name": "workers", "min": 1, "max": 3, "cpu": "1", "memory": "1Gi", "gpus": gpus});
    made["spec"] = json!({"ray": {"image": "registry/ray:2.52.1", "entrypoint": "python t.py",
        "head": {"cpu": "1", "memory": "1Gi"}, "workers": [worker]}});
    let workers = made["placement"][0].clone();
    let mut head = workers.clone();
    (head["group"], head["sku"], head["each"]["gpuMilli"]) = (json!("head"), Value::Null, json!(0));
    made["placement"] = json!([head, workers]);
    Ok(serde_json::from_value(made)?)
}

fn group(name: &str) -> anyhow::Result<GroupName> {
    Ok(GroupName::new(name)?)
}

fn members(workers: &[Worker]) -> anyhow::Result<Vec<MemberAssignment>> {
    let member = |(rank, node): &Worker| {
        anyhow::Ok(MemberAssignment {
            group: group("workers")?,
            rank: *rank,
            node: NodeName::new(*node)?,
            devices: vec![],
        })
    };
    workers.iter().map(member).collect()
}

/// Orders these workers, and removes those in `leaving`.
async fn resize(
    running: &Running,
    number: u64,
    order: &LaunchOrder,
    there: &[Worker],
    leaving: &[Worker],
) -> anyhow::Result<()> {
    let head = MemberAssignment { group: group("head")?, rank: 0, node: NodeName::new("gpu-0")?, devices: vec![] };
    let there = [vec![head], members(there)?].concat();
    Ok(running.runtime.resize(CommandNumber(number), order, &there, &members(leaving)?, 1_000).await?)
}

/// Waits until exactly this many workers run and returns their nodes.
async fn workers(client: &Client, namespace: &str, count: usize) -> anyhow::Result<Vec<String>> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let these = ListParams::default().labels("tidewater.dev/group=workers");
    until(&format!("{count} workers run in {namespace}"), async || {
        let all = pods.list(&these).await?.items;
        let runs = |pod: &Pod| pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Running"));
        if all.len() != count || !all.iter().all(runs) {
            return Ok(None);
        }
        let mut nodes: Vec<String> = all.into_iter().filter_map(|pod| pod.spec?.node_name).collect();
        nodes.sort();
        Ok(Some(nodes))
    })
    .await
}

async fn replicas(client: &Client, namespace: &str) -> anyhow::Result<Value> {
    let clusters: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind("RayCluster"));
    let cluster = clusters.list(&ListParams::default()).await?.items.into_iter().next().context("no RayCluster")?;
    Ok(cluster.data["spec"]["workerGroupSpecs"][0]["replicas"].clone())
}

async fn grows_and_shrinks(client: &Client, namespace: &str) -> anyhow::Result<()> {
    let order = ray(51, namespace, 8)?;
    let mut running = Running::new(client.clone(), settings(&[("runs-for", "600s")]));
    running.runtime.recover().await?;
    running.start(&order).await?;
    running.until(order.attempt, "it runs", |state| *state == AttemptState::Running).await?;
    ensure!(workers(client, namespace, 1).await? == ["gpu-0"]);

    resize(&running, 2, &order, &[(0, "gpu-0"), (1, "gpu-1")], &[]).await?;
    ensure!(running.of_size(order.attempt).await? == (vec![], Some(CommandNumber(2))), "it is on record first");
    ensure!(workers(client, namespace, 2).await? == ["gpu-0", "gpu-1"]);

    // The next agent knows the added member and carries out the next order: the launched member is
    // removed, and the other one stays.
    drop(running);
    let mut running = Running::new(client.clone(), settings(&[("runs-for", "600s")]));
    let known = running.runtime.recover_known(2).await?;
    let launch = known.into_iter().find_map(|(known, _)| known.launch).context("it was launched")?;
    let ranks: Vec<(&str, u32)> = launch.assignment.members.iter().map(|m| (m.group.as_str(), m.rank)).collect();
    ensure!(ranks == [("head", 0), ("workers", 0), ("workers", 1)], "{ranks:?}");
    let sized = launch.sized.context("its size was changed")?;
    ensure!(sized.number == CommandNumber(2) && sized.next[&group("workers")?] == 2, "{sized:?}");
    ensure!(launch.order.placement[1].members() == 2 && launch.order.spec == order.spec);
    resize(&running, 3, &order, &[(1, "gpu-1")], &[(0, "gpu-0")]).await?;
    ensure!(running.of_size(order.attempt).await? == (vec![], Some(CommandNumber(3))));
    ensure!(running.of_size(order.attempt).await? == (vec![(group("workers")?, 0)], None));
    ensure!(workers(client, namespace, 1).await? == ["gpu-1"], "the node that was given up is free");
    ensure!(replicas(client, namespace).await? == 1);
    let said = &running.said[&order.attempt];
    ensure!(said.iter().all(|state| *state == AttemptState::Running), "{said:?}");

    running.runtime.stop(order.attempt, 30_000).await?;
    // It has no effect on an attempt that is being stopped.
    resize(&running, 4, &order, &[(1, "gpu-1"), (2, "gpu-0")], &[]).await?;
    ensure!(running.end(order.attempt).await? == AttemptState::Stopped);
    nothing_left(client, order.attempt).await?;
    running.runtime.forget(order.attempt).await?;
    Ok(())
}

async fn gives_up_what_finds_no_room(client: &Client, namespace: &str) -> anyhow::Result<()> {
    let order = ray(52, namespace, 8)?;
    let patience = KubernetesSettings { start_patience: Duration::from_secs(4), ..settings(&[("runs-for", "600s")]) };
    let mut running = Running::new(client.clone(), patience.clone());
    running.runtime.recover().await?;
    running.start(&order).await?;
    running.until(order.attempt, "it runs", |state| *state == AttemptState::Running).await?;
    // The two nodes only have room for two.
    let three = [(0, "gpu-0"), (1, "gpu-1"), (2, "gpu-1")];
    resize(&running, 2, &order, &three, &[]).await?;
    ensure!(running.of_size(order.attempt).await?.1 == Some(CommandNumber(2)));
    let gone = (vec![(group("workers")?, 2)], None);
    ensure!(running.of_size(order.attempt).await? == gone);
    ensure!(workers(client, namespace, 2).await? == ["gpu-0", "gpu-1"]);
    ensure!(replicas(client, namespace).await? == 2, "one that came late would take what others were given");

    // Neither the next agent nor the coordinator may have been informed.
    drop(running);
    let mut running = Running::new(client.clone(), patience);
    running.runtime.recover().await?;
    resize(&running, 2, &order, &three, &[]).await?;
    ensure!(running.of_size(order.attempt).await?.1 == Some(CommandNumber(2)));
    ensure!(running.of_size(order.attempt).await? == gone);
    ensure!(workers(client, namespace, 2).await? == ["gpu-0", "gpu-1"]);
    running.runtime.stop(order.attempt, 30_000).await?;
    ensure!(running.end(order.attempt).await? == AttemptState::Stopped);
    running.runtime.forget(order.attempt).await?;
    Ok(())
}

/// Kills the agent at each change of a resize that adds one member and removes another, before and
/// after the change is carried out. The next agent completes the resize.
async fn killed_at_each_change(client: &Client) -> anyhow::Result<()> {
    for at in 0.. {
        let both = [KillMoment::Before, KillMoment::After].map(|when| async move {
            let uid = 600 + 2 * at as u128 + matches!(when, KillMoment::After) as u128;
            let namespace = format!("killed-{uid}");
            Box::pin(played(client, &namespace, killed(client, uid, &namespace, at, when))).await
        });
        let died = try_join_all(both).await?;
        if !died.contains(&true) {
            // Its record, the cluster, and the record again.
            ensure!(at >= 3, "it changed only {at} things");
            return Ok(());
        }
    }
    Ok(())
}

/// Returns true if the agent was killed.
async fn killed(client: &Client, uid: u128, namespace: &str, at: usize, when: KillMoment) -> anyhow::Result<bool> {
    let order = ray(uid, namespace, 0)?;
    let settings = settings_of(uid, &[("runs-for", "600s")])?;
    let mut first = Running::new(client.clone(), settings.clone());
    first.runtime.recover().await?;
    first.start(&order).await?;
    first.until(order.attempt, "it runs", |state| *state == AttemptState::Running).await?;
    resize(&first, 2, &order, &[(0, "gpu-0"), (1, "gpu-1")], &[]).await?;
    workers(client, namespace, 2).await?;
    drop(first);

    let (mortal, dead) = dying(client.clone(), at, when);
    let second = Running::new(mortal, settings.clone());
    second.runtime.recover().await?;
    let (there, leaving) = ([(0, "gpu-0"), (2, "gpu-0")], [(1, "gpu-1")]);
    resize(&second, 3, &order, &there, &leaving).await?;
    let died = tokio::time::timeout(Duration::from_secs(10), dead.notified()).await.is_ok();
    drop(second);

    let mut third = Running::new(client.clone(), settings);
    let known = third.runtime.recover_known(2).await?;
    let launch =
        known.into_iter().filter(|(known, _)| known.attempt == order.attempt).find_map(|(known, _)| known.launch);
    let launch = launch.context("it was launched")?;
    match launch.sized.filter(|sized| sized.number == CommandNumber(3)) {
        // As the agent does with recovered attempts.
        Some(sized) => {
            let members = &launch.assignment.members;
            third.runtime.resize(sized.number, &launch.order, members, &sized.leaving, sized.grace_ms).await?;
            ensure!(third.of_size(order.attempt).await?.1 == Some(CommandNumber(3)));
            if !sized.leaving.is_empty() {
                ensure!(third.of_size(order.attempt).await?.0 == [(group("workers")?, 1)]);
            }
        }
        // The resize was not recorded, so it is ordered again.
        None => {
            resize(&third, 3, &order, &there, &leaving).await?;
            ensure!(third.of_size(order.attempt).await?.1 == Some(CommandNumber(3)));
            ensure!(third.of_size(order.attempt).await?.0 == [(group("workers")?, 1)]);
        }
    }
    workers(client, namespace, 2).await?;
    third.runtime.stop(order.attempt, 30_000).await?;
    ensure!(third.end(order.attempt).await? == AttemptState::Stopped);
    nothing_left(client, order.attempt).await?;
    third.runtime.forget(order.attempt).await?;
    Ok(died)
}

/// Runs a test while KubeRay is simulated in this namespace.
async fn played<T>(
    client: &Client,
    namespace: &str,
    scene: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::select! {
        ended = Box::pin(scene) => ended.with_context(|| format!("in namespace {namespace}")),
        Err(error) = play(client, namespace) => Err(error),
    }
}

/// Simulates the relevant parts of KubeRay. It is an error if KubeRay would have to choose itself
/// which worker to remove.
async fn play(client: &Client, namespace: &str) -> anyhow::Result<()> {
    let jobs: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind("RayJob"));
    let clusters: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &kind("RayCluster"));
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        for job in listed(&jobs).await? {
            let name = job.metadata.name.clone().unwrap_or_default();
            if clusters.get_opt(&name).await?.is_none() {
                let mut cluster = DynamicObject::new(&name, &kind("RayCluster"));
                cluster.metadata.labels = job.metadata.labels.clone();
                cluster.data = json!({"spec": job.data["spec"]["rayClusterSpec"]});
                let cluster = clusters.create(&PostParams::default(), &cluster).await?;
                let head = &job.data["spec"]["rayClusterSpec"]["headGroupSpec"]["template"];
                make(client, namespace, &cluster, head).await?;
                let status = json!({"status": {"jobDeploymentStatus": "Running", "rayClusterName": name}});
                jobs.patch_status(&name, &PatchParams::default(), &Patch::Merge(status)).await?;
            }
        }
        for cluster in listed(&clusters).await? {
            for group in cluster.data["spec"]["workerGroupSpecs"].as_array().into_iter().flatten() {
                keep(client, namespace, &cluster, group).await?;
            }
        }
    }
}

/// Returns the objects that are not being deleted. A busy API server may not know a new kind for a
/// moment.
async fn listed(all: &Api<DynamicObject>) -> anyhow::Result<Vec<DynamicObject>> {
    match all.list(&ListParams::default()).await {
        Err(kube::Error::Api(status)) if status.code == 429 => Ok(vec![]),
        found => Ok(found?.items.into_iter().filter(|object| object.metadata.deletion_timestamp.is_none()).collect()),
    }
}

async fn keep(client: &Client, namespace: &str, cluster: &DynamicObject, group: &Value) -> anyhow::Result<()> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let label = format!("tidewater.dev/group={}", group["groupName"].as_str().context("a name")?);
    let mut there: BTreeMap<String, Pod> = BTreeMap::new();
    for pod in pods.list(&ListParams::default().labels(&label)).await?.items {
        there.insert(pod.metadata.name.clone().unwrap_or_default(), pod);
    }
    for named in group["scaleStrategy"]["workersToDelete"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        if there.remove(named).is_some() {
            // It may be gone by now.
            let _ = pods.delete(named, &DeleteParams::default()).await;
        }
    }
    let wanted = group["replicas"].as_u64().context("a count")? as usize;
    if there.len() > wanted {
        bail!("{} workers are there, {wanted} are to be, and nobody says who goes: {:?}", there.len(), there.keys());
    }
    for _ in there.len()..wanted {
        make(client, namespace, cluster, &group["template"]).await?;
    }
    Ok(())
}

async fn make(client: &Client, namespace: &str, cluster: &DynamicObject, template: &Value) -> anyhow::Result<()> {
    let mut pod: Pod = serde_json::from_value(template.clone())?;
    pod.metadata.generate_name = Some("ray-".to_owned());
    pod.metadata.owner_references = cluster.controller_owner_ref(&kind("RayCluster")).map(|owner| vec![owner]);
    Api::namespaced(client.clone(), namespace).create(&PostParams::default(), &pod).await?;
    Ok(())
}
