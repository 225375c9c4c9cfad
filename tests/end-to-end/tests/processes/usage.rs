//! Usage, budgets, past capacity and kept logs, on three replicas with real jobs.

use anyhow::{Context, ensure};
use serde_json::Value;

use super::environment::TestEnvironment;
use super::federation::{CLUSTERS, Federation};
use super::laptop::Laptop;
use crate::TestResult;

const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"
prices = { H100 = 3600 }
nodes = [{ name = "n", count = 1, sku = "H100", gpus = 4, cpu = 8, memory = "16Gi" }]

[[cluster]]
name = "south"
region = "us"
nodes = [{ name = "s", count = 1, cpu = 8, memory = "16Gi" }]
"#;

/// The GPUs and the seconds of each job. There are enough to fill a page of the accounts.
const TRACE: [(u64, f64); 6] = [(1, 0.3), (2, 1.0), (4, 0.2), (1, 2.0), (3, 0.1), (2, 0.5)];
const ROUNDS: usize = 3;

/// Returns the GPU-seconds that the attempts of all workloads have held, one number for each.
fn held(federation: &Federation<'_>) -> anyhow::Result<Vec<f64>> {
    let mut all = vec![];
    for workload in federation.api.workloads()?.values() {
        let gpus: f64 = workload["spec"]["batch"]["groups"][0]["gpus"].to_string().trim_matches('"').parse()?;
        for attempt in workload["status"]["attempts"].as_array().context("no attempts")? {
            let time = |field: &str| humantime::parse_rfc3339(attempt[field].as_str().unwrap_or_default());
            all.push(gpus * time("endedAt")?.duration_since(time("boundAt")?)?.as_secs_f64());
        }
    }
    Ok(all)
}

/// All of them outlive a leader, deleted workloads and a removed cluster.
pub fn outlives_its_sources(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start_on(test_env, FLEET)?;
    let laptop = Laptop::of(test_env, federation.api.places());
    let jobs = TRACE.into_iter().cycle().take(ROUNDS * TRACE.len()).enumerate();
    let submit = |(number, (gpus, seconds))| format!("submit --name job-{number} --gpus {gpus} -- sleep {seconds}\n");
    laptop.run(&jobs.map(submit).collect::<String>())?;
    let leader = federation.api.leader()? as usize;
    federation.kill_coordinator(leader);
    laptop.run("tidewater wait $(tidewater get -o name)")?;
    federation.start_coordinator(leader)?;

    let attempts = held(&federation)?;
    let seconds: f64 = attempts.iter().sum();
    laptop.run("tidewater delete $(tidewater get -o name)")?;
    for server in federation.api.places() {
        let usage = test_env.run(&["--server", server, "usage", "-o", "json"])?.with_code(0)?.out;
        let total = serde_json::from_str::<Value>(&usage)?["total"].take();
        // A GPU-second costs 1.
        let cost = total["cost"].as_f64().context("no cost")?;
        ensure!((cost - seconds).abs() < 0.001 && total["starts"] == attempts.len(), "{seconds}: {total}");
        ensure!(total["activeGpuHours"].is_null(), "nothing was measured: {total}");
    }

    laptop.run(
        r#"
        has "$(tidewater usage --by pool,user,model --since 1h)" 'default   default   H100'
        has "$(tidewater usage -o csv)" $'\ndefault,0.'
        fails 2 '--since="soon"' tidewater usage --since soon
        eventually prints ',,H100,4,' tidewater capacity --since 10m -o csv
        eventually prints north tidewater capacity --at now

        budget() {
          echo "{apiVersion: tidewater.dev/v1, kind: ResourcePool, metadata: {name: default}, spec: {budgets: [{period: year, cost: $1}]}}" >pool.yaml
          tidewater pool apply -f pool.yaml
        }
        budget 1
        has "$(tidewater budgets)" 'used up'
        has "$(submit --name last --count 2 --gpus 1 -- sh -c 'echo "result $RANK"' 2>&1)" 'is used up until'
        has "$(tidewater why last)" 'the budget of pool default (1 in cost a year) is used up'
        budget 100000
        tidewater wait last
        "#,
    )?;
    laptop.run(&format!("tidewater cluster drain {0}; tidewater cluster remove {0}", CLUSTERS[0]))?;
    federation.kill_agent(0);
    std::fs::remove_dir_all(federation.agent_dir(0))?;
    laptop.run(r#"has "$(tidewater logs last)" 'result 0'; has "$(tidewater logs last --worker 1)" 'result 1'"#)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
