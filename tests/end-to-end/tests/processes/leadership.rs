//! Replicas of a cluster's agent on a real control plane. One acts at a time, and another one takes
//! over after it ended in any way.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use agent::kube::leadership::LEASE_LOST;
use anyhow::{Context, ensure};
use k8s_openapi::api::batch::v1::Job;
use kube::api::{Api, ListParams};
use rustix::process::Signal;
use serde_json::Value;
use testbed::{ControlPlane, Settings};
use tokio::runtime::Runtime;

use super::api::phase;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::planes::{gang, made, nothing_left, programs, runtime, with_h100_nodes};
use super::program::Program;
use crate::TestResult;

const NODES: u32 = 24;
/// The run time of each gang, which is longer than the test's events.
const RUNS_FOR: &str = "90s";
/// The duration of the Lease, plus a polling interval.
const TAKE_OVER: Duration = Duration::from_secs(16);
/// The user name of the agents in the API server.
const AGENTS: &str = "admin";

/// The leader is killed, the next one is paused for longer than the Lease, and the third is ended.
/// Each time another one takes over in time, running workloads continue, and no object is created
/// twice.
///
/// It takes about 140 s longer if a leader is interrupted between an attempt's record and its Job. The
/// last leader inherits that attempt, and waits 70 s for a late request both before and after it deletes
/// the attempt's objects.
// Covers: fault 22.
pub fn moves(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (binaries, runtime) = (programs(&Settings::with_fake_nodes("").tools())?, runtime()?);
    let settings = Settings::with_fake_nodes(test_env.path("plane"));
    let plane = runtime.block_on(with_h100_nodes(&binaries, settings, NODES))?;
    let cluster = Cluster { plane, runtime };
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = vec![cluster.plane.kubeconfig()];
    federation.agent_arguments =
        vec!["--pod-annotation".to_owned(), format!("testbed.tidewater.dev/runs-for={RUNS_FOR}")];
    federation.start_coordinator(1)?;

    // The agents' namespace doesn't exist yet. An agent that may not create it reports that.
    federation.agent_arguments.push("--keep-namespaces".to_owned());
    let mut bare = federation.replica_of_agent(0, "bare")?;
    let status = bare.until_ended(TIMEOUT)?;
    ensure!(status.code() == Some(1), "it ended with {status}: {}", bare.err());
    bare.says("kubectl create namespace tidewater", TIMEOUT)?;
    federation.agent_arguments.pop();

    let mut first = federation.replica_of_agent(0, "first")?;
    first.says("leading: ", TIMEOUT)?;
    let mut second = federation.replica_of_agent(0, "second")?;
    second.says("waiting: ", TIMEOUT)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;

    // The leader is killed while some workloads run and others are launched.
    (0..6).try_for_each(|n| federation.api.submit(&workload("before", n)))?;
    (0..6).try_for_each(|n| federation.api.until(&format!("before{n}"), &["Running"], TIMEOUT).map(drop))?;
    let ran_before = cluster.jobs()?;
    (0..6).try_for_each(|n| federation.api.submit(&workload("killed", n)))?;
    first.kill();
    let after = takes_over(&mut second, Instant::now(), TAKE_OVER)?;
    eprintln!("    another leads {:.2} s after the leader was killed", after.as_secs_f64());
    goes_on(&federation, &cluster, &ran_before)?;

    // The leader is paused for longer than the Lease during launches.
    let mut third = federation.replica_of_agent(0, "third")?;
    third.says("waiting: ", TIMEOUT)?;
    (0..6).try_for_each(|n| federation.api.submit(&workload("stopped", n)))?;
    second.signal(Signal::STOP);
    let after = takes_over(&mut third, Instant::now(), TAKE_OVER)?;
    eprintln!("    another leads {:.2} s after the leader stood still", after.as_secs_f64());
    goes_on(&federation, &cluster, &ran_before)?;
    let quiet = cluster.until_quiet()?;
    second.signal(Signal::CONT);
    let status = second.until_ended(Duration::from_secs(10))?;
    let errors = second.err();
    ensure!(status.code() == Some(LEASE_LOST), "it ended with {status}: {errors}");
    ensure!(errors.matches("this replica of the agent ends").count() == 1, "not one line: {errors}");
    std::thread::sleep(Duration::from_secs(1));
    ensure!(cluster.changes()? == quiet, "it changed something after its time: {:#?}", cluster.last_changes());

    // The leader is ended.
    let mut fourth = federation.replica_of_agent(0, "fourth")?;
    fourth.says("waiting: ", TIMEOUT)?;
    let began = Instant::now();
    third.signal(Signal::TERM);
    let after = takes_over(&mut fourth, began, Duration::from_secs(1))?;
    let status = third.until_ended(Duration::from_secs(10))?;
    ensure!(status.success(), "it ended with {status}: {}", third.err());
    eprintln!("    another leads {:.2} s after the leader was asked to end", after.as_secs_f64());
    goes_on(&federation, &cluster, &ran_before)?;

    let tried = ends_well(&federation)?;
    cluster.ran_once(tried)?;
    fourth.terminate()?;
    federation.stop()?;
    cluster.plane.stop();
    Ok(TestResult::Passed)
}

/// Waits until this replica leads. Returns the time since `began`.
fn takes_over(replica: &mut Program, began: Instant, within: Duration) -> anyhow::Result<Duration> {
    replica.says("leading: ", TIMEOUT)?;
    let after = began.elapsed();
    ensure!(after <= within, "it took over after {:.2} s: {}", after.as_secs_f64(), replica.err());
    // It reports its leadership before it starts to act.
    replica.line("ready: ")?;
    Ok(after)
}

/// Checks that workloads from before the kill still run with the same objects, and that their
/// cluster was never lost.
fn goes_on(federation: &Federation<'_>, cluster: &Cluster, ran: &BTreeMap<String, String>) -> anyhow::Result<()> {
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let until = Instant::now() + Duration::from_secs(3);
    while Instant::now() < until {
        for (name, workload) in federation.api.workloads()? {
            ensure!(phase(&workload) != "Unknown", "{name}: {}", workload["status"]);
            if name.starts_with("before") {
                let attempts = workload["status"]["attempts"].as_array().map_or(0, Vec::len);
                ensure!(phase(&workload) == "Running" && attempts == 1, "{name}: {}", workload["status"]);
            }
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    let jobs = cluster.jobs()?;
    let gone: Vec<&String> =
        ran.iter().filter(|(name, uid)| jobs.get(*name) != Some(uid)).map(|(name, _)| name).collect();
    ensure!(gone.is_empty(), "these ran and are not what they were: {gone:?}");
    Ok(())
}

/// Waits until all workloads have succeeded. Returns the number of attempts. More than one is right
/// only if a launch was interrupted.
fn ends_well(federation: &Federation<'_>) -> anyhow::Result<usize> {
    let mut last = BTreeMap::new();
    wait_for("the end of every workload", TIMEOUT * 3, || {
        last = federation.api.workloads()?;
        let failed = last.values().find(|w| matches!(&*phase(w), "Failed" | "Unknown"));
        ensure!(failed.is_none(), "{failed:?}");
        Ok(last.values().all(|w| phase(w) == "Succeeded").then_some(()))
    })
    .with_context(|| format!("{:?}", last.iter().map(|(n, w)| (n, phase(w))).collect::<Vec<_>>()))?;
    ensure!(last.len() == 18, "{} workloads", last.len());
    let (mut tried, mut cut_off) = (0, 0);
    for (name, workload) in last {
        let attempts = workload["status"]["attempts"].as_array().cloned().unwrap_or_default();
        tried += attempts.len();
        cut_off += attempts.len() - 1;
        let errors = workload["status"].to_string();
        ensure!(attempts.len() <= 3, "{name} was tried {} times: {errors}", attempts.len());
        ensure!(attempts.len() == 1 || !name.starts_with("before"), "{name} ran and was tried again: {errors}");
        ensure!(attempts.len() == 1 || errors.contains("nfrastructure"), "{name} was tried again: {errors}");
    }
    eprintln!("    18 workloads, {tried} attempts; {cut_off} were cut off as they were made");
    Ok(tried)
}

/// Some workloads need one GPU, and some two nodes.
fn workload(name: &str, n: u32) -> Value {
    gang(&format!("{name}{n}"), [(1, 1), (2, 2), (2, 8)][(n % 3) as usize])
}

struct Cluster {
    plane: ControlPlane,
    runtime: Runtime,
}

impl Cluster {
    /// Returns the UIDs of all Jobs by name.
    fn jobs(&self) -> anyhow::Result<BTreeMap<String, String>> {
        let jobs = Api::<Job>::all(self.plane.client());
        let jobs = self.runtime.block_on(jobs.list(&ListParams::default()))?.items;
        Ok(jobs.into_iter().filter_map(|job| Some((job.metadata.name?, job.metadata.uid?))).collect())
    }

    /// Returns the number of changes that agents have made or tried.
    fn changes(&self) -> anyhow::Result<usize> {
        Ok(self.plane.audited()?.into_iter().filter(|entry| entry.user == AGENTS).count())
    }

    fn last_changes(&self) -> Vec<String> {
        let all = self.plane.audited().unwrap_or_default().into_iter();
        let all: Vec<String> = all.filter(|entry| entry.user == AGENTS).map(|entry| format!("{entry:?}")).collect();
        all[all.len().saturating_sub(8)..].to_vec()
    }

    /// Waits until the agents have made no changes for a while.
    fn until_quiet(&self) -> anyhow::Result<usize> {
        let (mut last, mut since) = (self.changes()?, Instant::now());
        wait_for("agents that have nothing to change", TIMEOUT, || {
            let now = self.changes()?;
            if now != last {
                (last, since) = (now, Instant::now());
            }
            Ok((since.elapsed() > Duration::from_secs(4)).then_some(last))
        })
    }

    /// Checks that nothing of any attempt remains, and nothing was created twice.
    fn ran_once(&self, tried: usize) -> anyhow::Result<()> {
        nothing_left(&self.runtime, &self.plane)?;
        let done = |verb: &str, resource: &str| -> anyhow::Result<Vec<String>> {
            let by_agents = made(&self.plane, verb, resource)?.into_iter().filter(|entry| entry.user == AGENTS);
            Ok(by_agents.map(|entry| entry.name).collect())
        };
        for resource in ["jobs", "services", "configmaps"] {
            let made = done("create", resource)?;
            let names: BTreeSet<&String> = made.iter().collect();
            ensure!(names.len() == made.len(), "some {resource} were made twice: {made:?}");
        }
        // If a client is killed during a creation, the API server may execute it without a log
        // entry.
        let jobs: BTreeSet<String> = done("create", "jobs")?.into_iter().chain(done("delete", "jobs")?).collect();
        ensure!((18..=tried).contains(&jobs.len()), "there were {} jobs of {tried} attempts", jobs.len());
        Ok(())
    }
}
