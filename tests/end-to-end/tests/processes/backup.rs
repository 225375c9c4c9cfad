//! An old backup is restored while agents and jobs continue. The jobs' own records show that
//! nothing ran twice and nothing was ended.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;

use super::api::{phase, text};
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::ledger::Ledger;
use crate::TestResult;

/// The time for several plans, and for agents to get a lease.
const A_WHILE: Duration = Duration::from_secs(5);

/// The coordinators lose their disks, and an outdated backup is restored.
// Covers: fault 15.
pub fn restored_while_jobs_run(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    let file = test_env.path("tw.backup").display().to_string();

    federation.api.submit(&ledger.workload("done", 1, 1))?;
    federation.api.until("done", &["Succeeded"], TIMEOUT)?;
    for (name, beats) in [("goes-on", 6_000), ("finishes", 150)] {
        federation.api.submit(&ledger.workload(name, 1, beats))?;
        federation.api.until(name, &["Running"], TIMEOUT)?;
    }
    // These workloads are queued when the backup is made.
    CLUSTERS.iter().try_for_each(|cluster| cli(&["cluster", "cordon", cluster])?.with_code(0).map(drop))?;
    let mut never = ledger.workload("never", 1, 1);
    never["spec"]["dependsOn"] = json!([{"workload": "gate"}]);
    for workload in [ledger.workload("began", 1, 600), ledger.workload("over", 1, 1), never] {
        federation.api.submit(&workload)?;
    }
    cli(&["backup", &file])?.with_code(0)?.prints("workloads 3 queued, 2 live, 1 ended; clusters 2")?;

    // These changes aren't in the backup.
    CLUSTERS.iter().try_for_each(|cluster| cli(&["cluster", "uncordon", cluster])?.with_code(0).map(drop))?;
    let later = ledger.workload("later", 1, 600);
    federation.api.submit(&later)?;
    for (name, reached) in
        [("over", "Succeeded"), ("finishes", "Succeeded"), ("began", "Running"), ("later", "Running")]
    {
        federation.api.until(name, &[reached], TIMEOUT)?;
    }
    (1..=3).for_each(|id| federation.kill_coordinator(id));
    for id in 1..=3 {
        let (dir, id) = (federation.data_dir(id), id.to_string());
        std::fs::remove_dir_all(&dir)?;
        let restore = ["restore", &file, "--data-dir", &dir.display().to_string(), "--id", &id].map(str::to_owned);
        let restore: Vec<&str> = restore.iter().map(String::as_str).collect();
        let restored = test_env.run(&restore)?.with_code(0)?;
        ["may be missing", "default/began, default/finishes, default/goes-on, default/never, default/over"]
            .iter()
            .try_for_each(|words| restored.prints(words))?;
        test_env.run(&restore)?.with_code(2)?.says("already holds data (raft.redb)")?;
    }
    (1..=3).try_for_each(|id| federation.begin_coordinator(id))?;

    // Running workloads continue and are recognized. The clusters were cordoned when the backup was
    // made.
    for cluster in CLUSTERS {
        federation.until_cluster(cluster, "Cordoned")?;
        cli(&["cluster", "uncordon", cluster])?.with_code(0)?;
    }
    for name in ["goes-on", "began"] {
        let workload = federation.api.until(name, &["Running"], TIMEOUT)?;
        let attempts = workload["status"]["attempts"].as_array().map_or(0, Vec::len);
        ensure!(attempts == 1, "{name} has {attempts} attempts");
    }
    let uid = text(&later["metadata"]["uid"]);
    let open = wait_for("what is open", TIMEOUT, || {
        let open = cli(&["resume"])?.with_code(0)?;
        Ok((open.out.contains(&uid) && !open.out.contains("Clusters not connected")).then_some(open))
    })?;
    ["finishes", "never", "over"].iter().try_for_each(|name| open.prints(name))?;
    ensure!(!open.out.contains("goes-on") && !open.out.contains("began"), "{}", open.out);
    let why = cli(&["why", "over"])?.with_code(0)?;
    ["may have run since", "tidewater resume over"].iter().try_for_each(|words| why.prints(words))?;

    // There is free capacity. Workloads with an uncertain state don't use it, but new ones do.
    federation.api.submit(&ledger.workload("gate", 1, 1))?;
    federation.api.until("gate", &["Succeeded"], TIMEOUT)?;
    std::thread::sleep(A_WHILE);
    for (name, starts) in [("done", 1), ("finishes", 1), ("over", 1), ("never", 0), ("began", 1), ("later", 1)] {
        let count = ledger.count("start", name);
        ensure!(count == starts, "{name} was started {count} times");
    }

    // A running workload that is submitted again with its UID is recognized. One that never ran may
    // now start.
    federation.api.submit(&later)?;
    cli(&["resume", "never"])?.with_code(0)?.prints("workload/never resumed")?;
    for name in ["began", "later", "never"] {
        federation.api.until(name, &["Succeeded"], Duration::from_secs(120))?;
        let (starts, ends) = (ledger.count("start", name), ledger.count("end", name));
        ensure!((starts, ends) == (1, 1), "{name} was started {starts} times, and ended {ends} times by itself");
    }
    ensure!(phase(&federation.api.workload("over")?) == "Queued", "over went on");

    // The restored coordinators can end attempts that earlier ones started.
    for name in ["goes-on", "finishes", "over"] {
        federation.api.cancel(name)?;
        federation.api.until(name, &["Cancelled"], TIMEOUT)?;
    }
    ensure!(ledger.count("start", "goes-on") == 1, "goes-on was started again");
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// All coordinators lose their data, and there is no backup. New ones must not end what runs, and
/// can take it over.
pub fn of_new_coordinators(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    let runs = ledger.workload("runs", 1, 600);
    federation.api.submit(&runs)?;
    federation.api.until("runs", &["Running"], TIMEOUT)?;
    let lose_all = |federation: &mut Federation| -> anyhow::Result<()> {
        (1..=3).for_each(|id| federation.kill_coordinator(id));
        Ok((1..=3).try_for_each(|id| std::fs::remove_dir_all(federation.data_dir(id)))?)
    };
    lose_all(&mut federation)?;
    (1..=3).try_for_each(|id| federation.begin_coordinator(id))?;
    wait_for("the warning", TIMEOUT, || {
        let all = (0..3).map(|place| federation.api.readiness(place));
        Ok(all.into_iter().any(|(ready, text)| ready && text.contains("[!] data: it is older than")).then_some(()))
    })?;

    let file = test_env.path("new.backup").display().to_string();
    cli(&["backup", &file])?.with_code(0)?;
    lose_all(&mut federation)?;
    for id in 1..=3 {
        let (dir, id) = (federation.data_dir(id).display().to_string(), id.to_string());
        test_env.run(&["restore", &file, "--data-dir", &dir, "--id", &id])?.with_code(0)?;
    }
    (1..=3).try_for_each(|id| federation.begin_coordinator(id))?;
    CLUSTERS.iter().try_for_each(|cluster| federation.until_cluster(cluster, "Ready"))?;
    federation.api.submit(&runs)?;
    federation.api.until("runs", &["Running"], TIMEOUT)?;
    federation.api.until("runs", &["Succeeded"], Duration::from_secs(120))?;
    let (starts, ends) = (ledger.count("start", "runs"), ledger.count("end", "runs"));
    ensure!((starts, ends) == (1, 1), "it was started {starts} times, and ended {ends} times by itself");
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Two of three replicas are lost, and the third is restarted. Its backup brings the federation back.
pub fn of_a_lone_replica(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let servers = federation.api.places().join(",");
    let backup = |file: &str| test_env.run(&["--server", &servers, "backup", file]);
    let [file, later] = ["tw.backup", "later.backup"].map(|name| test_env.path(name).display().to_string());
    federation.api.submit(&ledger.workload("done", 1, 1))?;
    federation.api.until("done", &["Succeeded"], TIMEOUT)?;
    std::thread::sleep(A_WHILE);
    federation.kill_coordinator(2);
    federation.api.post("/apis/tidewater.dev/v1/clusters/south/cordon", &json!({}))?;
    ensure!(!backup(&later)?.with_code(0)?.err.contains("no quorum"));
    [1, 3].into_iter().for_each(|id| federation.kill_coordinator(id));
    federation.start_coordinator(2)?;

    backup(&later)?.with_code(1)?.says("write to another file")?;
    let saved = backup(&file)?.with_code(0)?;
    saved.says("no quorum of coordinators has confirmed")?;
    saved.prints("0 live, 1 ended")?;
    federation.kill_coordinator(2);
    for id in 1..=3 {
        let dir = federation.data_dir(id);
        std::fs::remove_dir_all(&dir)?;
        test_env
            .run(&["restore", &file, "--data-dir", &dir.display().to_string(), "--id", &id.to_string()])?
            .with_code(0)?;
        federation.start_coordinator(id)?;
    }
    federation.api.submit(&ledger.workload("next", 1, 1))?;
    federation.api.until("next", &["Succeeded"], TIMEOUT)?;
    ledger.check(&federation.api.workloads()?)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
