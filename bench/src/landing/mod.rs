//! Fills simulated nodes with gangs through the real scheduler, once with Tidewater and once as plain Jobs. Both sides
//! get the same jobs in the same order and at the same pace, and none ends. Allocation is read from the API server,
//! and counts complete gangs only. kube-scheduler has its default profile.

pub mod cluster;
pub mod gangs;
pub mod gates;
mod plans;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use indicatif::ProgressIterator;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, ResourceExt};
use serde_json::{Map, json};

use self::cluster::{NAMESPACE, TIMEOUT, is_decided, node_of};
use self::gangs::Gang;
use self::plans::Plans;
use crate::clients::tidewater::Submitter;
use crate::result::{Figures, load_average, round, table};

/// The requested GPUs in percent of the fleet's, as in `quality`.
const DEMAND_PERCENT: usize = 130;
/// The time between two jobs. It keeps the pods of different gangs from interleaving, which would hurt the baseline.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(100);
/// A cluster has settled if its pods are the same after this time.
const QUIET_TIME: Duration = Duration::from_secs(3);

type PodsByGang = BTreeMap<String, Vec<Pod>>;

#[derive(Default)]
struct Outcome {
    complete_gangs: usize,
    partial_gangs: usize,
    /// The GPUs of complete gangs.
    allocated: usize,
    /// The GPUs of incomplete gangs.
    stranded: usize,
    pods_off_plan: Option<usize>,
}

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let nodes = if quick { 10 } else { 200 };
    let gpus = 8 * nodes as usize;
    let gangs = gangs::requesting(gpus * DEMAND_PERCENT / 100)?;
    let program = crate::built::tidewater()?;
    let mut json = Map::new();
    json.insert("load_before".into(), json!(round(load_average())));
    json.insert("nodes".into(), json!(nodes));
    json.insert("jobs".into(), json!(gangs.len()));
    let folder = tempfile::tempdir_in(program.parent().context("the program has no folder")?)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let ours = runtime.block_on(through_tidewater(&program, &folder.path().join("ours"), nodes, &gangs))?;
    let plain = runtime.block_on(as_plain_jobs(&folder.path().join("plain"), nodes, &gangs))?;
    json.insert("pods_off_plan".into(), json!(ours.pods_off_plan));

    let mut table = table(&["", "complete gangs", "their GPUs, %", "partial gangs", "their GPUs, %", "pods off plan"]);
    let percent = |part: usize| json!(round(100.0 * part as f64 / gpus as f64));
    for (title, prefix, outcome) in [("Tidewater", "", ours), ("kube-scheduler", "kube_scheduler_", plain)] {
        let figures = [
            ("complete_gangs", json!(outcome.complete_gangs)),
            ("allocated_percent", percent(outcome.allocated)),
            ("partial_gangs", json!(outcome.partial_gangs)),
            ("stranded_percent", percent(outcome.stranded)),
        ];
        let cells = figures.iter().map(|(_, value)| value.to_string());
        let off_plan = outcome.pods_off_plan.map(|pods| pods.to_string());
        table.add_row([title.to_owned()].into_iter().chain(cells).chain(off_plan));
        json.extend(figures.map(|(key, value)| (format!("{prefix}{key}"), value)));
    }
    Ok(Figures { table, json })
}

async fn through_tidewater(program: &Path, folder: &Path, nodes: u32, gangs: &[Gang]) -> Result<Outcome> {
    let plane = cluster::start(folder, nodes).await?;
    let federation = cluster::federate(program, folder, &plane, &[]).await?;
    let mut plans = Plans::watch(federation.replicas[0].http).await?;
    let mut submitter = Submitter::connect(federation.replicas[0].http, String::new()).await?;
    plans.during(arrive(gangs, async |gang| submitter.post(&gang.workload()).await)).await??;
    let pods = settle(async || {
        plans.during(tokio::time::sleep(QUIET_TIME)).await?;
        let pods = plans.during(cluster::pods(&plane)).await??;
        let mut placed = gangs.iter().filter(|gang| plans.is_placed(&gang.name));
        Ok(placed.all(|gang| is_scheduled(gang, &pods)).then_some(pods))
    })
    .await?;
    let outcome = count(gangs, &pods, |gang| plans.was_withdrawn(&gang.name));
    Ok(Outcome { pods_off_plan: Some(off_plan(&pods, &plans)?), ..outcome })
}

async fn as_plain_jobs(folder: &Path, nodes: u32, gangs: &[Gang]) -> Result<Outcome> {
    let plane = cluster::start(folder, nodes).await?;
    let jobs = Api::<Job>::namespaced(plane.client(), NAMESPACE);
    arrive(gangs, async |gang| {
        jobs.create(&Default::default(), &serde_json::from_value(gang.job())?).await?;
        Ok(())
    })
    .await?;
    let pods = settle(async || {
        tokio::time::sleep(QUIET_TIME).await;
        let pods = cluster::pods(&plane).await?;
        Ok(gangs.iter().all(|gang| is_scheduled(gang, &pods)).then_some(pods))
    })
    .await?;
    Ok(count(gangs, &pods, |_| false))
}

async fn arrive(gangs: &[Gang], mut submit: impl AsyncFnMut(&Gang) -> Result<()>) -> Result<()> {
    let mut arrivals = tokio::time::interval(ARRIVAL_INTERVAL);
    for gang in gangs.iter().progress() {
        arrivals.tick().await;
        submit(gang).await?;
    }
    Ok(())
}

/// Returns the pods once two polls in a row have found the same.
async fn settle(mut poll: impl AsyncFnMut() -> Result<Option<PodsByGang>>) -> Result<PodsByGang> {
    let began = Instant::now();
    let mut last = None;
    loop {
        match poll().await? {
            Some(pods) if last.as_ref() == Some(&pods) => return Ok(pods),
            other => last = other,
        }
        ensure!(began.elapsed() < TIMEOUT, "the pods have not settled within {TIMEOUT:?}");
    }
}

/// Returns true once the scheduler has bound or refused each member.
fn is_scheduled(gang: &Gang, pods: &PodsByGang) -> bool {
    pods.get(&gang.name).is_some_and(|pods| pods.len() == gang.members && pods.iter().all(is_decided))
}

/// A gang that had to be withdrawn counts as partial, even if its next attempt is complete.
fn count(gangs: &[Gang], pods: &PodsByGang, was_withdrawn: impl Fn(&Gang) -> bool) -> Outcome {
    let mut outcome = Outcome::default();
    for gang in gangs {
        let bound = pods.get(&gang.name).into_iter().flatten().filter_map(node_of).count();
        if bound == gang.members {
            outcome.complete_gangs += 1;
            outcome.allocated += bound * gang.gpus;
        } else {
            outcome.stranded += bound * gang.gpus;
        }
        outcome.partial_gangs += usize::from((1..gang.members).contains(&bound) || was_withdrawn(gang));
    }
    outcome
}

/// Counts the pods beyond those that were planned on their node.
fn off_plan(pods: &PodsByGang, plans: &Plans) -> Result<usize> {
    let mut landed: BTreeMap<(&String, &str), usize> = BTreeMap::new();
    for pod in pods.values().flatten() {
        let attempt = pod.labels().get("tidewater.dev/attempt").context("a pod belongs to no attempt")?;
        if let Some(node) = node_of(pod) {
            *landed.entry((attempt, node)).or_default() += 1;
        }
    }
    landed.into_iter().map(|((attempt, node), pods)| Ok(pods.saturating_sub(plans.members_on(attempt, node)?))).sum()
}
