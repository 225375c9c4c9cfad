//! A cluster is isolated. Workloads with `failover` end there before they start in the other
//! cluster, and others wait.

use std::time::{Duration, Instant};

use anyhow::ensure;
use rustix::process::Signal;
use serde_json::json;

use super::api::{clusters_of, phase};
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::ledger::Ledger;
use crate::TestResult;

/// An agent is paused for longer than its workload's `failoverAfter`. Before that, all coordinators
/// are down for a shorter time, and nothing ends.
pub fn of_a_cluster_that_is_cut_off(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let [north, south] = CLUSTERS;
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    let mut moves = ledger.workload("moves", 2, 3000);
    moves["spec"]["placement"] = json!({"regions": {"prefer": ["eu"]}});
    moves["spec"]["onClusterLoss"] = json!("failover");
    moves["spec"]["failoverAfter"] = json!("1m");
    let mut waits = ledger.workload("waits", 1, 3000);
    waits["spec"]["placement"] = json!({"regions": {"require": ["eu"]}});
    for workload in [&moves, &waits] {
        federation.api.submit(workload)?;
    }
    for name in ["moves", "waits"] {
        let runs = federation.api.until(name, &["Running"], TIMEOUT)?;
        ensure!(clusters_of(&runs) == [north], "{name}: {}", runs["status"]);
    }
    wait_for("its members", TIMEOUT, || Ok((ledger.count("start", "moves") == 2).then_some(())))?;

    federation.agent(0)?.signal(Signal::STOP);
    let began = Instant::now();
    federation.api.until("moves", &["Unknown"], TIMEOUT)?;
    cli(&["why", "moves"])?.with_code(0)?.prints("spec.failoverAfter")?;
    let moved = federation.api.until("moves", &["Running"], TIMEOUT)?;
    let after = began.elapsed();
    ensure!(clusters_of(&moved) == [north, south], "{}", moved["status"]);
    // A minute, and the time that the end may take, counted from a lease that was at most five
    // seconds old.
    ensure!(after >= Duration::from_secs(75), "it was started elsewhere after {:.1} s", after.as_secs_f64());
    wait_for("its members there", TIMEOUT, || Ok((ledger.count("start", "moves") == 4).then_some(())))?;
    cli(&["describe", "moves"])?.with_code(0)?.prints("ended itself: north was not heard from")?;
    let written = ledger.count("beat", "waits");
    let unknown = federation.api.workload("waits")?;
    ensure!(phase(&unknown) == "Unknown" && clusters_of(&unknown) == [north], "{}", unknown["status"]);

    // The cluster is connected again. One workload is unchanged there, and the other one stays
    // where it is now.
    federation.agent(0)?.signal(Signal::CONT);
    federation.until_cluster(north, "Ready")?;
    federation.api.until("waits", &["Running"], TIMEOUT)?;
    ensure!(ledger.count("beat", "waits") > written, "what waits did not go on");
    ledger.check(&federation.api.workloads()?)?;

    // For less than a minute there are no leases.
    (1..=3).for_each(|id| federation.kill_coordinator(id));
    std::thread::sleep(Duration::from_secs(12));
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    CLUSTERS.iter().try_for_each(|name| federation.until_cluster(name, "Ready"))?;
    let still = federation.api.until("moves", &["Running"], TIMEOUT)?;
    ensure!(clusters_of(&still) == [north, south], "{}", still["status"]);
    ensure!(ledger.count("start", "moves") == 4 && ledger.count("start", "waits") == 1, "something was started again");
    eprintln!("    it ran in the other cluster {:.1} s after its own was cut off", after.as_secs_f64());
    for name in ["moves", "waits"] {
        federation.api.cancel(name)?;
        federation.api.until(name, &["Cancelled"], TIMEOUT)?;
    }
    ledger.check(&federation.api.workloads()?)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
