//! Quotas on a full fleet. The tests check order and outcome, and set no upper bounds that a busy machine could miss.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::api::{batch, phase};
use super::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use crate::TestResult;

const API: &str = "/apis/tidewater.dev/v1";
/// Only a test build can shorten the delay.
const RECLAIM_DELAY: Duration = Duration::from_secs(if cfg!(feature = "planted") { 2 } else { 30 });
/// A job ignores SIGTERM, and exits once its file exists.
const SCRIPT: &str = r#"trap '' TERM; touch "$FILE.ready"; until [ -e "$FILE" ]; do sleep 0.2; done"#;

/// Jobs that keep ending in the same cluster don't hold up a reclaim.
pub fn reclaim_under_churn(test_env: &TestEnvironment) -> Result<TestResult> {
    let fleet = Fleet::start(test_env, 0, json!({"resources": {"gpu": {"reservation": 8}}}))?;
    fleet.run(&fleet.job("borrower", "b", 8))?;
    let api = &fleet.federation.api;
    let mut ends = 0;
    let mut churn = || {
        ends += 1;
        let name = format!("short-{ends}");
        api.submit(&batch(&name, &["true"], 1, &[]))?;
        api.until(&name, &["Succeeded"], TIMEOUT)
    };
    churn()?;
    api.submit(&fleet.job("owner", "a", 8))?;
    wait_for("the owner's start while other jobs keep ending", TIMEOUT, || {
        churn()?;
        if fleet.phase("borrower")? == "Draining" {
            fleet.let_exit("borrower")?;
        }
        Ok((fleet.phase("owner")? == "Running").then_some(()))
    })?;
    fleet.finish(&["owner"])
}

/// Neither demand for a scarce model nor a mistyped region keeps GPUs idle.
pub fn unplaceable_demand(test_env: &TestEnvironment) -> Result<TestResult> {
    let fleet = Fleet::start(test_env, 3, json!({}))?;
    let on_model = |name: &str, pool, model: &str| {
        let mut job = fleet.job(name, pool, 8);
        group(&mut job)["gpu"] = json!([model]);
        job
    };
    let mut mistyped = on_model("mistyped", "default", "L4");
    mistyped["spec"]["placement"] = json!({"regions": {"require": ["ue"]}});
    fleet.federation.api.submit(&mistyped)?;
    let scarce = names("h100", 4);
    scarce.iter().try_for_each(|name| fleet.federation.api.submit(&on_model(name, "a", "H100")))?;
    let plentiful = names("l4", 3);
    plentiful.iter().try_for_each(|name| fleet.run(&on_model(name, "b", "L4")))?;
    fleet.federation.until_free(0)?;
    fleet.federation.api.cancel("mistyped")?;
    fleet.finish(&[scarce, plentiful].concat())
}

/// Eight jobs reclaim side by side.
pub fn parallel_reclaim(test_env: &TestEnvironment) -> Result<TestResult> {
    preempt_in_parallel(Fleet::start(test_env, 0, json!({"resources": {"gpu": {"reservation": 8}}}))?, "b", 8)
}

/// Four urgent jobs preempt within their pool side by side.
pub fn parallel_priorities(test_env: &TestEnvironment) -> Result<TestResult> {
    preempt_in_parallel(Fleet::start(test_env, 0, json!({"preemptionWithin": "byPriority"}))?, "a", 4)
}

/// All victims are told to stop before the first has exited.
fn preempt_in_parallel(fleet: Fleet<'_>, victims_pool: &str, count: u32) -> Result<TestResult> {
    let victims = names("victim", count);
    victims.iter().try_for_each(|name| fleet.run(&fleet.job(name, victims_pool, 8 / count)))?;
    let urgent = names("urgent", count);
    for name in &urgent {
        let mut job = fleet.job(name, "a", 8 / count);
        job["spec"]["priority"] = json!(10);
        fleet.federation.api.submit(&job)?;
    }
    victims.iter().try_for_each(|name| fleet.until(name, "Draining"))?;
    for name in &urgent {
        ensure!(fleet.phase(name)? == "Queued", "{name} has started on the GPUs of a live victim");
    }
    victims.iter().try_for_each(|name| fleet.let_exit(name))?;
    urgent.iter().try_for_each(|name| fleet.until(name, "Running"))?;
    fleet.finish(&urgent)
}

/// A job without GPUs gives up the cores that the owner of the node's GPUs needs.
pub fn cpu_job_in_the_way(test_env: &TestEnvironment) -> Result<TestResult> {
    let fleet = Fleet::start(test_env, 0, json!({"resources": {"gpu": {"reservation": 8, "type": "STATIC"}}}))?;
    let mut cpu_job = fleet.job("cpu", "b", 0);
    group(&mut cpu_job)["cpu"] = json!(60);
    fleet.run(&cpu_job)?;
    let mut owner = fleet.job("owner", "a", 8);
    group(&mut owner)["cpu"] = json!(32);
    fleet.federation.api.submit(&owner)?;
    fleet.until("cpu", "Draining")?;
    fleet.let_exit("cpu")?;
    fleet.until("owner", "Running")?;
    fleet.finish(&["owner"])
}

/// A borrower is preempted, but not before its minimum run time.
pub fn min_run_time(test_env: &TestEnvironment) -> Result<TestResult> {
    let fleet = Fleet::start(test_env, 0, json!({"resources": {"gpu": {"reservation": 8}}}))?;
    let minimum = RECLAIM_DELAY + Duration::from_secs(8);
    fleet.create_pool("protected", json!({"minRunTime": format!("{}s", minimum.as_secs())}))?;
    let submitted = Instant::now();
    fleet.run(&fleet.job("borrower", "protected", 8))?;
    fleet.federation.api.submit(&fleet.job("owner", "a", 8))?;
    fleet.until("borrower", "Draining")?;
    ensure!(submitted.elapsed() >= minimum, "it was preempted after {:?}", submitted.elapsed());
    fleet.let_exit("borrower")?;
    fleet.until("owner", "Running")?;
    fleet.finish(&["owner"])
}

/// The job of a user who holds nothing overtakes another user's sweep.
pub fn fair_share(test_env: &TestEnvironment) -> Result<TestResult> {
    let fleet = Fleet::start(test_env, 0, json!({"order": "fairShare"}))?;
    let api = &fleet.federation.api;
    let mut jobs = names("sweep", 4);
    for name in &jobs {
        let mut job = fleet.job(name, "a", 4);
        job["metadata"]["namespace"] = json!("sweeper");
        api.post(&format!("{API}/namespaces/sweeper/workloads"), &job)?;
    }
    jobs[..2].iter().try_for_each(|name| fleet.until_ready(name))?;
    api.submit(&fleet.job("late", "a", 4))?;
    fleet.let_exit(&jobs[0])?;
    fleet.until("late", "Running")?;
    jobs.push("late".into());
    fleet.finish(&jobs)
}

fn names(prefix: &str, count: u32) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}-{number}")).collect()
}

fn group(job: &mut Value) -> &mut Value {
    &mut job["spec"]["batch"]["groups"][0]
}

/// One cluster whose nodes have 8 GPUs and 64 cores, and the pools `a` and `b`.
struct Fleet<'t> {
    test_env: &'t TestEnvironment,
    federation: Federation<'t>,
}

impl<'t> Fleet<'t> {
    /// Starts it with one H100 node and this many L4 nodes.
    fn start(test_env: &'t TestEnvironment, l4_nodes: u64, pool_a: Value) -> Result<Self> {
        let mut file = String::from("[[cluster]]\nname = 'north'\nregion = 'eu'\n");
        for (name, sku, count) in [("h", "H100", 1), ("l", "L4", l4_nodes)] {
            if count > 0 {
                file += &format!("[[cluster.nodes]]\nname = '{name}'\nsku = '{sku}'\ncount = {count}\n");
                file += "gpus = 8\ncpu = 64\nmemory = '64Gi'\n";
            }
        }
        let mut federation = Federation::prepare_of(test_env, 1, &["north"], &file)?;
        federation.coordinator_variables = vec![("TIDEWATER_TEST_RECLAIM_MS", "2000")];
        let fleet = Self { test_env, federation: federation.start_all()? };
        fleet.federation.until_free(8 * (1 + l4_nodes))?;
        fleet.create_pool("a", pool_a)?;
        fleet.create_pool("b", json!({}))?;
        Ok(fleet)
    }

    fn create_pool(&self, name: &str, spec: Value) -> Result<()> {
        let pool =
            json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": name}, "spec": spec});
        self.federation.api.post(&format!("{API}/resourcepools"), &pool).map(drop)
    }

    /// Makes a job that runs until [`Self::let_exit`], even if it is preempted.
    fn job(&self, name: &str, pool: &str, gpus: u32) -> Value {
        let env = [("FILE", self.test_env.path(name).display().to_string()), (MARK, self.test_env.mark().to_owned())];
        let mut job = batch(name, &["sh", "-c", SCRIPT], 1, &env);
        job["spec"]["pool"] = json!(pool);
        job["spec"]["gracePeriod"] = json!("1h");
        group(&mut job)["gpus"] = json!(gpus);
        job
    }

    fn run(&self, job: &Value) -> Result<()> {
        let name = job["metadata"]["name"].as_str().context("a job has a name")?;
        self.federation.api.submit(job)?;
        self.until(name, "Running")?;
        self.until_ready(name)
    }

    /// Waits until a job ignores SIGTERM.
    fn until_ready(&self, name: &str) -> Result<()> {
        let file = self.test_env.path(&format!("{name}.ready"));
        wait_for(&format!("the start of {name}"), TIMEOUT, || Ok(file.exists().then_some(())))
    }

    fn let_exit(&self, name: &str) -> Result<()> {
        self.test_env.write(name, "").map(drop)
    }

    fn phase(&self, name: &str) -> Result<String> {
        Ok(phase(&self.federation.api.workload(name)?))
    }

    fn until(&self, name: &str, phase: &str) -> Result<()> {
        self.federation.api.until(name, &[phase], TIMEOUT).map(drop)
    }

    /// Lets the remaining jobs exit. All that are not cancelled must then succeed, victims included.
    fn finish(mut self, remaining: &[impl AsRef<str>]) -> Result<TestResult> {
        remaining.iter().try_for_each(|name| self.let_exit(name.as_ref()))?;
        wait_for("the success of all jobs", TIMEOUT, || {
            let list = self.federation.api.get(&format!("{API}/workloads"))?;
            let mut jobs = list["items"].as_array().context("a list has items")?.iter();
            Ok(jobs.all(|job| matches!(phase(job).as_str(), "Succeeded" | "Cancelled")).then_some(()))
        })?;
        self.federation.stop()?;
        Ok(TestResult::Passed)
    }
}
