//! Follows `docs/tasks/upkeep.md` while a job runs, one waits, and one has ended.

pub mod ca;
pub mod installed;
pub mod replicas;

use anyhow::ensure;
use serde_json::{Value, json};

use super::api::{batch, clusters_of, phase};
use super::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::planes::gang;

/// The jobs that a procedure must not disturb.
struct Jobs<'a> {
    test_env: &'a TestEnvironment,
    ended: Value,
    probes: u32,
}

impl<'a> Jobs<'a> {
    fn submit(test_env: &'a TestEnvironment, federation: &Federation<'_>) -> anyhow::Result<Self> {
        let mut jobs = Self { test_env, ended: Value::Null, probes: 0 };
        federation.api.submit(&jobs.workload(federation, "running", 3600))?;
        let mut queued = jobs.workload(federation, "queued", 0);
        queued["spec"]["dependsOn"] = json!([{"workload": "last"}]);
        federation.api.submit(&queued)?;
        jobs.ended = jobs.run(federation, "ended")?;
        federation.api.until("running", &["Running"], TIMEOUT)?;
        Ok(jobs)
    }

    fn workload(&self, federation: &Federation<'_>, name: &str, seconds: u32) -> Value {
        if federation.kubeconfigs.is_empty() {
            return batch(name, &["sleep", &seconds.to_string()], 1, &[(MARK, self.test_env.mark().to_owned())]);
        }
        let mut workload = gang(name, (1, 1));
        workload["metadata"]["uid"] = json!(uuid::Uuid::new_v4().to_string());
        let annotations = json!({"testbed.tidewater.dev/runs-for": format!("{}s", seconds.max(1))});
        workload["spec"]["podTemplate"] = json!({"metadata": {"annotations": annotations}});
        workload
    }

    fn run(&self, federation: &Federation<'_>, name: &str) -> anyhow::Result<Value> {
        federation.api.submit(&self.workload(federation, name, 0))?;
        federation.api.until(name, &["Succeeded"], TIMEOUT)
    }

    /// Checks that a new job runs, and that the others are as they were.
    fn check(&mut self, federation: &Federation<'_>) -> anyhow::Result<()> {
        self.probes += 1;
        self.run(federation, &format!("probe-{}", self.probes))?;
        let running = federation.api.until("running", &["Running"], TIMEOUT)?;
        ensure!(clusters_of(&running).len() == 1, "it began again: {running:#}");
        ensure!(phase(&federation.api.workload("queued")?) == "Queued");
        ensure!(federation.api.workload("ended")?["status"]["timeline"] == self.ended["status"]["timeline"]);
        ensure!(federation.api.workloads()?.len() == 3 + self.probes as usize);
        Ok(())
    }

    /// Checks that the queued job starts without a `resume`, and that the running one can be ended.
    fn finish(mut self, federation: &Federation<'_>) -> anyhow::Result<()> {
        self.check(federation)?;
        self.run(federation, "last")?;
        federation.api.until("queued", &["Succeeded"], TIMEOUT)?;
        federation.api.cancel("running")?;
        federation.api.until("running", &["Cancelled"], TIMEOUT).map(drop)
    }
}

fn until_ready(federation: &Federation<'_>, id: usize) -> anyhow::Result<()> {
    wait_for(&format!("replica {id}"), TIMEOUT, || Ok(federation.api.readiness(id - 1).0.then_some(())))
}

fn restart_replica(federation: &mut Federation<'_>, id: usize) -> anyhow::Result<()> {
    federation.coordinator(id)?.terminate()?;
    federation.start_coordinator(id)
}

fn restart_agent(federation: &mut Federation<'_>) -> anyhow::Result<()> {
    federation.agent(0)?.terminate()?;
    federation.start_agent(0)?;
    federation.agent(0)?.line("ready: ").map(drop)
}
