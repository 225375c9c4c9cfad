//! Clusters are taken out of service and back from the command line.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;

use super::api::clusters_of;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::ledger::Ledger;
use crate::TestResult;

/// The job of a drained cluster ends, and starts in the other one as its second attempt, although
/// the leader is killed meanwhile. This doesn't count as a retry, and the other cluster's job isn't
/// affected. Then the drained cluster is removed, and joins again.
pub fn drained_and_removed(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let [north, south] = CLUSTERS;
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    let mut moves = ledger.workload("moves", 2, 300);
    moves["spec"]["placement"] = json!({"regions": {"prefer": ["eu"]}});
    let mut stays = ledger.workload("stays", 1, 600);
    stays["spec"]["placement"] = json!({"regions": {"require": ["us"]}});
    for workload in [&moves, &stays] {
        federation.api.submit(workload)?;
    }
    let began = federation.api.until("moves", &["Running"], TIMEOUT)?;
    ensure!(clusters_of(&began) == [north], "{}", began["status"]);
    federation.api.until("stays", &["Running"], TIMEOUT)?;
    wait_for("its members", TIMEOUT, || Ok((ledger.count("start", "moves") == 2).then_some(())))?;

    // On a cordoned cluster, running workloads continue, and waiting ones get an explanation.
    cli(&["cluster", "cordon", north, "--reason", "ann: new switches"])?
        .with_code(0)?
        .prints("cluster/north cordoned")?;
    let line = "tidewater cluster uncordon north";
    let list = cli(&["clusters"])?.with_code(0)?;
    ["Cordoned", "ann: new switches", line].iter().try_for_each(|word| list.prints(word))?;
    cli(&["capacity"])?.with_code(0)?.prints(line)?;
    let mut waits = ledger.workload("waits", 1, 5);
    waits["spec"]["placement"] = json!({"regions": {"require": ["eu"]}});
    federation.api.submit(&waits)?;
    let why = wait_for("a reason", TIMEOUT, || {
        let why = cli(&["why", "waits"])?.with_code(0)?;
        Ok(why.out.contains("ann: new switches").then_some(why))
    })?;
    why.prints(line)?;
    cli(&["cluster", "cordon", "noth"])?.with_code(3)?.says("known clusters: north, south")?;
    cli(&["cluster", "remove", north])?.with_code(1)?.says("tidewater cluster drain north")?;

    // The leader is killed during the drain.
    cli(&["cluster", "drain", north, "--dry-run"])?.with_code(0)?.prints("ends in north, starts in 30s in south")?;
    cli(&["cluster", "drain", north, "--no-wait"])?.with_code(0)?.prints("cluster/north is being drained")?;
    let leader = federation.api.leader()? as usize;
    federation.kill_coordinator(leader);
    cli(&["cluster", "drain", north])?.with_code(0)?.prints("cluster/north drained")?;
    ensure!(ledger.count("end", "moves") == 0, "the drained attempt went on to its end");
    let moved = federation.api.until("moves", &["Running", "Succeeded"], TIMEOUT)?;
    ensure!(clusters_of(&moved) == [north, south], "{}", moved["status"]);
    cli(&["describe", "moves"])?.with_code(0)?.prints("north is being drained (ann: new switches)")?;

    // The attempt outlives the agent and the coordinators.
    federation.kill_agent(0);
    federation.start_agent(0)?;
    federation.start_coordinator(leader)?;
    federation.until_cluster(north, "Drained")?;
    for name in ["moves", "stays"] {
        federation.api.until(name, &["Succeeded"], TIMEOUT)?;
    }
    let stayed = federation.api.workload("stays")?;
    ensure!(clusters_of(&stayed) == [south], "{}", stayed["status"]);

    // The cluster is removed, and joins again.
    cli(&["cluster", "remove", north, "--reason", "its lease ended"])?.with_code(0)?.prints("cluster/north removed")?;
    federation.agent(0)?.says("cluster north was removed (its lease ended)", TIMEOUT)?;
    ensure!(federation.api.cluster_phase(north)?.is_empty(), "it is still a member");
    cli(&["cluster", "uncordon", north])?.with_code(0)?.prints("cluster/north uncordoned")?;
    federation.until_cluster(north, "Ready")?;
    federation.api.until("waits", &["Succeeded"], TIMEOUT)?;
    ledger.check(&federation.api.workloads()?)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// A gang with one member on a drained node moves as a whole and without a retry, although the leader is killed.
pub fn node_drained(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    let mut gang = ledger.workload("gang", 2, 100_000);
    gang["spec"]["placement"] = json!({"regions": {"require": ["eu"]}, "spread": "nodes"});
    gang["spec"]["retries"] = json!({"limit": 0});
    federation.api.submit(&gang)?;
    wait_for("its members", TIMEOUT, || Ok((ledger.count("start", "gang") == 2).then_some(())))?;

    cli(&["nodes", "drain", "north/n-9"])?.with_code(3)?.says("cluster north has no node n-9")?;
    cli(&["nodes", "drain", "north/n-1", "--dry-run"])?.with_code(0)?.prints("gang")?;
    cli(&["nodes", "cordon", "north/n-1", "--reason", "new fans"])?.with_code(0)?;
    for command in [&["capacity"][..], &["clusters", "north"], &["nodes", "--cordoned"]] {
        cli(command)?.with_code(0)?.prints("new fans")?;
    }
    cli(&["nodes", "drain", "north/n-1", "--no-wait"])?.with_code(0)?;
    let leader = federation.api.leader()? as usize;
    federation.kill_coordinator(leader);
    cli(&["nodes", "drain", "north/n-1"])?.with_code(0)?.prints("node/north/n-1 drained")?;
    cli(&["describe", "gang"])?.with_code(0)?.prints("node north/n-1 is being drained (new fans)")?;

    federation.kill_agent(0);
    federation.start_agent(0)?;
    wait_for("a reason", TIMEOUT, || {
        Ok(cli(&["why", "gang"])?.out.contains("cordoned: n-1 (new fans)").then_some(()))
    })?;
    cli(&["nodes", "uncordon", "north/n-1"])?.with_code(0)?;
    wait_for("its second attempt", TIMEOUT, || Ok((ledger.count("start", "gang") == 4).then_some(())))?;
    cli(&["nodes", "unquarantine", "north/n-1"])?.with_code(0)?;
    cli(&["nodes", "--cordoned", "--quarantined"])?.with_code(0)?.prints("No nodes match")?;
    cli(&["cancel", "gang"])?.with_code(0)?;
    federation.api.until("gang", &["Cancelled"], TIMEOUT)?;
    ledger.check(&federation.api.workloads()?)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
