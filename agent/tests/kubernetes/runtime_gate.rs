//! Pods land on their planned nodes, and what happens if those can't take them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::cluster::MemberAssignment;
use agent::runtime::Runtime;
use agent::runtime::kubernetes::Pin;
use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use kube::api::{DeleteParams, ListParams, Patch};
use kube::{Api, Client, Resource, ResourceExt};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::CommandNumber;
use serde_json::{Value, from_value, json};
use testbed::{Binaries, drivers_may_make_executors, make_namespace};

use super::gang::Gang;
use super::runtime_operators::{are_known, kind, say, spark};
use super::runtime_world::{Running, order, plane, settings_of, until};

pub async fn landing(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 0).await?;
    let client = plane.client();
    Box::pin(ranks_land_as_planned(&client)).await.context("ranks")?;
    Box::pin(executors_survive_takeover_and_cordon(&client)).await.context("executors")?;
    plane.serve(&binaries.operators_resources()?).await?;
    until("the kinds are known", async || Ok(are_known(&client).await.then_some(()))).await?;
    Box::pin(gate_resizes_dynamic_allocation(&client)).await.context("dynamic allocation")?;
    plane.stop();
    Ok(())
}

pub async fn refusals(binaries: Arc<Binaries>) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let plane = plane(&binaries, dir.path(), 0).await?;
    let client = plane.client();
    Box::pin(refused_gang_is_withdrawn_and_evicts_nobody(&client)).await.context("withdrawal")?;
    Box::pin(refused_completion_is_recreated(&client)).await.context("later completion")?;
    Box::pin(pinned_job_outlasts_a_cordon(&client)).await.context("pin")?;
    Box::pin(unpinned_pods_avoid_cordoned_nodes(&client)).await.context("cordons of Tidewater")?;
    plane.stop();
    Ok(())
}

/// Returns a gang with so many members on each of its two nodes, whose pods end at once when they are deleted.
async fn planned(client: &Client, number: u128, gpus: u32, members: [u32; 2]) -> anyhow::Result<Gang> {
    let mut gang = Gang::new(client, number).await?;
    gang.settings = settings_of(number, &[("runs-for", "600s")])?;
    gang.order = order(number, &format!("g{number}"), members.iter().sum(), gpus)?;
    let shares = (0..2).filter(|n| members[*n] > 0).map(|n| json!({"node": gang.node(n), "members": members[n]}));
    gang.order.placement[0].nodes = from_value(shares.collect())?;
    Ok(gang)
}

/// Makes a gang a Job that was handed in. `pod` has further fields of its pods.
fn hand_in(gang: &mut Gang, completions: u32, mut pod: Value) -> anyhow::Result<()> {
    let placement = &gang.order.placement[0];
    let limits = json!({"cpu": "1", "memory": "1Gi", "nvidia.com/gpu": placement.each.gpus()});
    pod["containers"] = json!([{"name": "main", "image": "i", "resources": {"limits": limits}}]);
    let template = json!({"metadata": {"labels": {"app": "a"}}, "spec": pod});
    gang.order.spec = from_value(json!({"manifest": {
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "theirs"},
        "spec": {"completions": completions, "parallelism": placement.members(), "template": template},
    }}))?;
    Ok(())
}

/// Waits until the pods of a group, by name, are on these nodes of the gang. `None` is a gated pod.
async fn expect_nodes(gang: &Gang, group: &str, nodes: &[Option<usize>]) -> anyhow::Result<()> {
    let expected: Vec<_> = nodes.iter().map(|n| (n.map(|n| gang.node(n)), n.is_none())).collect();
    let of_group = ListParams::default().labels(&format!("tidewater.dev/group={group}"));
    let mut found = vec![];
    let what = format!("pods are on {nodes:?}");
    let waited = until(&what, async || {
        let specs = gang.pods().list(&of_group).await?.items.into_iter().filter_map(|pod| pod.spec);
        found = specs.map(|spec| (spec.node_name, spec.scheduling_gates.is_some())).collect();
        Ok((found == expected).then_some(()))
    });
    waited.await.with_context(|| format!("{found:?}"))
}

async fn ranks_land_as_planned(client: &Client) -> anyhow::Result<()> {
    let mut gang = planned(client, 1, 2, [4, 1]).await?;
    let term = json!({"matchExpressions": [{"key": "karpenter.sh/capacity-type", "operator": "Exists"}]});
    let pod = json!({
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}},
        "topologySpreadConstraints": [{
            "topologyKey": "kubernetes.io/hostname", "maxSkew": 3, "minDomains": 2,
            "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": "a"}},
        }],
    });
    hand_in(&mut gang, 5, pod)?;
    gang.run().await?;
    expect_nodes(&gang, "workers", &[0, 0, 0, 0, 1].map(Some)).await
}

/// Returns a Spark application with an executor on each node.
async fn application(client: &Client, number: u128) -> anyhow::Result<Gang> {
    let mut gang = planned(client, number, 0, [1, 1]).await?;
    let namespace = format!("g{number}");
    make_namespace(client, &namespace).await?;
    drivers_may_make_executors(client, &namespace).await?;
    let nodes = gang.order.placement[0].nodes.clone();
    gang.replace_order(spark(number, &namespace)?)?;
    gang.order.placement[1].nodes = nodes;
    Ok(gang)
}

async fn create_executor(gang: &Gang, template: &Pod, driver: Option<&Pod>, number: u32) -> anyhow::Result<()> {
    let mut pod = template.clone();
    pod.metadata.name = Some(format!("exec-{number}"));
    pod.metadata.owner_references = driver.and_then(|driver| driver.owner_ref(&())).map(|owner| vec![owner]);
    let selector = [("kubernetes.io/hostname".to_owned(), gang.node(1))];
    // The last one may move, but not to the nodes of other tests.
    pod.spec.as_mut().context("a spec")?.node_selector = (number == 9).then(|| selector.into());
    gang.pods().create(&Default::default(), &pod).await?;
    Ok(())
}

async fn executors_survive_takeover_and_cordon(client: &Client) -> anyhow::Result<()> {
    let mut gang = application(client, 2).await?;
    gang.launch().await?;
    let driver = gang.pod(0).await?;
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "g2");
    let files = maps.get(driver.name_any().trim_end_matches("-driver")).await?.data.context("files")?;
    let template: Pod = serde_json::from_str(&files["executor.yaml"])?;
    create_executor(&gang, &template, None, 0).await?;
    create_executor(&gang, &template, Some(&driver), 1).await?;
    expect_nodes(&gang, "executors", &[None, Some(0)]).await?;

    // A runtime that has not recovered is a standby replica.
    gang.running = Running::new(client.clone(), gang.settings.clone());
    create_executor(&gang, &template, Some(&driver), 2).await?;
    create_executor(&gang, &template, Some(&driver), 9).await?;
    expect_nodes(&gang, "executors", &[None, Some(0), None, None]).await?;
    gang.restart().await?;
    gang.runs().await?;
    expect_nodes(&gang, "executors", &[None, Some(0), Some(1), None]).await?;

    let cordon = Patch::Merge(json!({"spec": {"unschedulable": true}}));
    gang.nodes().patch(&gang.node(0), &Default::default(), &cordon).await?;
    // Nodes and pods have separate watches.
    tokio::time::sleep(Duration::from_secs(1)).await;
    gang.pods().delete("exec-1", &DeleteParams::default()).await?;
    expect_nodes(&gang, "executors", &[None, Some(1), Some(1)]).await?;
    ensure!(!gang.running.has_ended(gang.order.attempt));
    Ok(())
}

async fn gate_resizes_dynamic_allocation(client: &Client) -> anyhow::Result<()> {
    let mut gang = application(client, 3).await?;
    gang.order.placement[1].nodes.truncate(1);
    let part = json!({"cores": 1, "memory": "1g"});
    gang.order.spec = from_value(json!({"manifest": {
        "apiVersion": "sparkoperator.k8s.io/v1beta2", "kind": "SparkApplication", "metadata": {"name": "etl"},
        "spec": {
            "type": "Python", "sparkVersion": "4.0.1", "image": "i", "mainApplicationFile": "local:///pi.py",
            "dynamicAllocation": {"enabled": true, "minExecutors": 1, "maxExecutors": 3},
            "driver": part, "executor": part,
        },
    }}))?;
    gang.launch().await?;
    let status = json!({"applicationState": {"state": "RUNNING"}, "driverInfo": {}});
    let object = say(client, &gang.order, &kind("SparkApplication"), status).await?;
    let mut driver: Pod = from_value(object.data["spec"]["driver"]["template"].clone())?;
    driver.metadata.name = Some(format!("{}-driver", object.name_any()));
    let driver = gang.pods().create(&Default::default(), &driver).await?;
    let template: Pod = from_value(object.data["spec"]["executor"]["template"].clone())?;
    for number in 1..=3 {
        create_executor(&gang, &template, Some(&driver), number).await?;
    }
    expect_nodes(&gang, "executors", &[Some(0), None, None]).await?;

    let member = |group: &str, rank: u32| {
        let node = gang.node(rank as usize).parse()?;
        anyhow::Ok(MemberAssignment { group: group.parse()?, rank, node, devices: vec![] })
    };
    let all = [member("executors", 0)?, member("executors", 1)?, member("driver", 0)?];
    gang.running.runtime.resize(CommandNumber(2), &gang.order, &all, &[], 1_000).await?;
    expect_nodes(&gang, "executors", &[Some(0), Some(1), None]).await?;
    gang.running.runtime.resize(CommandNumber(3), &gang.order, &all[1..], &all[..1], 1_000).await?;
    while gang.running.of_size(gang.order.attempt).await?.0.is_empty() {}
    ensure!(gang.pods().get_opt("exec-1").await?.is_none(), "it is reported as gone");
    expect_nodes(&gang, "executors", &[Some(1), None]).await
}

/// The plan of a gang with a high priority class is outdated: a non-preemptible job has one of its nodes.
async fn refused_gang_is_withdrawn_and_evicts_nobody(client: &Client) -> anyhow::Result<()> {
    let class: PriorityClass = from_value(json!({"metadata": {"name": "high"}, "value": 1000}))?;
    Api::all(client.clone()).create(&Default::default(), &class).await?;
    let mut firm = planned(client, 4, 8, [1, 0]).await?;
    firm.order.spec.preemptible = protocol::workload::Preemptible::No;
    firm.run().await?;
    let mut gang = planned(client, 5, 8, [1, 1]).await?;
    gang.order.placement[0].nodes[1].node = firm.node(0).parse()?;
    hand_in(&mut gang, 2, json!({"priorityClassName": "high"}))?;
    gang.launch().await?;
    let started = gang.pod(0).await?;
    let began = Instant::now();
    ensure!(started.annotations()["tidewater.dev/replaced-priority-classes"] == "high");
    until("the other member is withdrawn", async || {
        let pod = gang.pods().get_opt(&started.name_any()).await?;
        Ok(pod.is_none_or(|pod| pod.metadata.deletion_timestamp.is_some()).then_some(()))
    })
    .await?;
    eprintln!("    withdrawn after {:.1} s", began.elapsed().as_secs_f64());
    ensure!(began.elapsed() < Duration::from_secs(15));
    let says = "the scheduler refused g4-0: 0/4 nodes are available: 1 Insufficient nvidia.com/gpu";
    gang.running.fails(client, &gang.order, FailureClass::Capacity, says).await?;
    ensure!(firm.pod(0).await?.metadata.deletion_timestamp.is_none() && !firm.running.has_ended(firm.order.attempt));

    gang.order.attempt.number.0 += 1;
    hand_in(&mut gang, 2, json!({"priorityClassName": "absent"}))?;
    gang.launch().await?;
    let missing = AttemptState::missing_object("no PriorityClass with name absent was found");
    ensure!(gang.running.end(gang.order.attempt).await? == missing);
    Ok(())
}

async fn refused_completion_is_recreated(client: &Client) -> anyhow::Result<()> {
    let mut gang = planned(client, 6, 8, [1, 0]).await?;
    gang.settings = settings_of(6, &[("runs-for", "5s")])?;
    hand_in(&mut gang, 2, json!({}))?;
    gang.run().await?;
    let taint = Patch::Merge(json!({"spec": {"taints": [{"key": "taken", "effect": "NoSchedule"}]}}));
    gang.nodes().patch(&gang.node(0), &Default::default(), &taint).await?;
    let end = gang.running.end(gang.order.attempt).await?;
    ensure!(end == AttemptState::Succeeded, "{end:?}");
    let said = format!("{:?}", gang.running.said);
    ensure!(said.contains("untolerated taint"), "{said}");
    Ok(())
}

async fn pinned_job_outlasts_a_cordon(client: &Client) -> anyhow::Result<()> {
    let mut gang = planned(client, 7, 4, [1, 1]).await?;
    gang.settings = settings_of(7, &[("runs-for", "5s")])?;
    hand_in(&mut gang, 4, json!({}))?;
    gang.order.spec.placement.pin = true;
    gang.run().await?;
    let cordon = Patch::Merge(json!({"spec": {"unschedulable": true}}));
    gang.nodes().patch(&gang.node(0), &Default::default(), &cordon).await?;
    let end = gang.running.end(gang.order.attempt).await?;
    ensure!(end == AttemptState::Succeeded, "{end:?}");
    Ok(())
}

/// Kubernetes closes the planned node, and the only other one that the pod accepts is cordoned in Tidewater.
async fn unpinned_pods_avoid_cordoned_nodes(client: &Client) -> anyhow::Result<()> {
    for (number, pin) in [(21, Pin::Preferred), (22, Pin::Planned)] {
        let mut gang = planned(client, number, 8, [1, 0]).await?;
        gang.settings.pin = pin;
        let own = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [gang.node(0), gang.node(1)]});
        let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [own]}]});
        let affinity = json!({"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}});
        hand_in(&mut gang, 2, json!({"affinity": affinity}))?;
        let unschedulable = |value: bool| Patch::Merge(json!({"spec": {"unschedulable": value}}));
        gang.nodes().patch(&gang.node(0), &Default::default(), &unschedulable(true)).await?;
        gang.restart().await?;
        // Nodes and pods have separate watches.
        tokio::time::sleep(Duration::from_secs(1)).await;
        gang.running.runtime.set_cordoned(vec![gang.node(1).parse()?]);
        gang.running.start(&gang.order).await?;
        let pod = until("the scheduler has decided", async || {
            let pod = json!(gang.pods().list(&ListParams::default()).await?.items.first());
            let is_refused = pod["status"]["conditions"][0]["reason"] == "Unschedulable";
            Ok((is_refused || pod["spec"]["nodeName"].is_string()).then_some(pod))
        })
        .await?;
        ensure!(pod["spec"]["nodeName"].is_null() && pod["spec"]["affinity"].to_string().contains("NotIn"), "{pod}");
        gang.nodes().patch(&gang.node(0), &Default::default(), &unschedulable(false)).await?;
        expect_nodes(&gang, "workers", &[Some(0)]).await?;
    }
    Ok(())
}
