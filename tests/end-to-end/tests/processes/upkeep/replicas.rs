//! One replica becomes three, and then each of them gets a new disk.

use anyhow::ensure;

use super::{Jobs, restart_agent, restart_replica, until_ready};
use crate::TestResult;
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::federation::Federation;

pub fn grow_and_replace_disks(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 3)?;
    federation.known_replicas = 1;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    let mut jobs = Jobs::submit(test_env, &federation)?;

    // Replica 3 is missing, and the operator goes back.
    federation.known_replicas = 3;
    federation.start_coordinator(2)?;
    restart_replica(&mut federation, 1)?;
    wait_for("the reason", TIMEOUT, || Ok(federation.api.readiness(0).1.contains("waits for 3 to").then_some(())))?;
    federation.known_replicas = 1;
    restart_replica(&mut federation, 1)?;
    federation.known_replicas = 3;
    federation.start_coordinator(3)?;
    jobs.check(&federation)?;

    let began = std::time::Instant::now();
    restart_replica(&mut federation, 1)?;
    (1..=3).try_for_each(|id| until_ready(&federation, id))?;
    eprintln!("    three replicas are ready after {:.1} s", began.elapsed().as_secs_f64());
    jobs.check(&federation)?;

    federation.kill_coordinator(1);
    federation.known_replicas = 1;
    federation.begin_coordinator(1)?;
    ensure!(!federation.coordinator(1)?.until_ended(TIMEOUT)?.success());
    federation.coordinator(1)?.says("belongs to replicas 1, 2, 3", TIMEOUT)?;
    // This read needs another leader, which the agent doesn't know yet.
    federation.api.workloads()?;
    federation.known_replicas = 3;
    federation.start_coordinator(1)?;
    jobs.check(&federation)?;

    restart_agent(&mut federation)?;
    for id in 1..=3 {
        federation.kill_coordinator(id);
        std::fs::remove_dir_all(federation.data_dir(id))?;
        jobs.check(&federation)?;
        federation.start_coordinator(id)?;
        until_ready(&federation, id)?;
    }
    jobs.finish(&federation)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
