//! Attempts whose agent or guard is killed.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde_json::Value;

use super::api::{phase, text};
use super::environment::{SmallDisk, TIMEOUT, TestEnvironment, is_running, signal, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::laptop::Laptop;
use super::ledger::Ledger;
use crate::TestResult;

fn attempts(workload: &Value) -> Vec<Value> {
    workload["status"]["attempts"].as_array().cloned().unwrap_or_default()
}

/// Returns the index of the cluster with the last attempt.
fn place_of(workload: &Value) -> anyhow::Result<usize> {
    let cluster = text(&workload["status"]["cluster"]);
    CLUSTERS.iter().position(|name| *name == cluster).with_context(|| workload["status"].to_string())
}

/// An attempt continues under its guard. The restarted agent finds it, and reports its end once.
pub fn outlive_their_agent(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    federation.api.submit(&ledger.workload("ends-later", 2, 100))?;
    let running = federation.api.until("ends-later", &["Running"], TIMEOUT)?;
    let place = place_of(&running)?;
    // A second attempt in the same cluster ends while the agent is down.
    let mut short = ledger.workload("ends-unseen", 1, 20);
    short["spec"]["placement"] = serde_json::json!({"regions": {"require": [running["status"]["region"]]}});
    federation.api.submit(&short)?;
    wait_for("the second one to run", TIMEOUT, || Ok((ledger.count("start", "ends-unseen") == 1).then_some(())))?;

    federation.kill_agent(place);
    let written = ledger.count("beat", "ends-later");
    wait_for("attempts that go on", TIMEOUT, || {
        let on = ledger.count("beat", "ends-later") > written + 4 && ledger.count("end", "ends-unseen") == 1;
        Ok(on.then_some(()))
    })?;
    federation.start_agent(place)?;
    for name in ["ends-later", "ends-unseen"] {
        let ended = federation.api.until(name, &["Succeeded"], TIMEOUT)?;
        ensure!(attempts(&ended).len() == 1, "{name}: {}", ended["status"]);
        let timeline = ended["status"]["timeline"].as_array().cloned().unwrap_or_default();
        let ends = timeline.iter().filter(|moment| moment["phase"] == "Succeeded").count();
        ensure!(ends == 1, "its end is told {ends} times: {}", ended["status"]);
    }
    ledger.check(&federation.api.workloads()?)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// An agent loses its disk. The state of its attempts is unknown until an operator confirms that
/// they are gone.
pub fn forgotten(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    federation.api.submit(&ledger.workload("w", 1, 3000))?;
    let place = place_of(&federation.api.until("w", &["Running"], TIMEOUT)?)?;
    wait_for("its member", TIMEOUT, || Ok((ledger.count("start", "w") == 1).then_some(())))?;
    let servers = federation.api.places().join(",");
    let cli = |arguments: &[&str]| test_env.run(&[&["--server", &servers], arguments].concat());
    let forget = ["forget", "w", "--reason", "its machine was replaced"];
    cli(&forget)?.with_code(1)?.says("tidewater cancel w")?;

    federation.kill_agent(place);
    std::fs::rename(federation.agent_dir(place), test_env.path("lost-disk"))?;
    federation.start_agent(place)?;
    federation.api.until("w", &["Unknown"], TIMEOUT)?;
    cli(&["why", "w"])?.with_code(0)?.prints("tidewater forget w --reason TEXT")?;
    ensure!(attempts(&federation.api.workload("w")?).len() == 1, "it was replaced though it runs");
    // The machine and all that ran on it are gone, which only the operator knows.
    let known = federation.pids();
    wait_for("what it left", TIMEOUT, || {
        let left: Vec<i32> = test_env.processes().iter().map(|f| f.pid).filter(|pid| !known.contains(pid)).collect();
        left.iter().for_each(|pid| signal(*pid, Signal::KILL));
        Ok(left.is_empty().then_some(()))
    })?;
    let ran = cli(&forget)?.with_code(0)?;
    ran.says("counts as gone because you said so")?;
    ran.prints("workload/w: attempt forgotten")?;
    let again = federation.api.until("w", &["Running"], TIMEOUT)?;
    ensure!(attempts(&again).len() == 2, "{}", again["status"]);
    cli(&["describe", "w"])?.with_code(0)?.prints("its machine was replaced")?;
    federation.api.cancel("w")?;
    federation.api.until("w", &["Cancelled"], TIMEOUT)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The agent is killed at different times after it has created an attempt's folder.
// Covers: fault 21; invariant 4.
pub fn killed_in_mid_launch(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let folders = |federation: &Federation<'_>| count_folders(&federation.agent_dir(0).join("attempts"));
    for (round, wait_ms) in [0, 3, 10, 30, 80].into_iter().enumerate() {
        let before = folders(&federation);
        let mut workload = ledger.workload(&format!("w{round}"), 2, 5);
        workload["spec"]["placement"] = serde_json::json!({"regions": {"require": ["eu"]}});
        federation.api.submit(&workload)?;
        let began = Instant::now();
        while folders(&federation) == before {
            ensure!(began.elapsed() < TIMEOUT, "no launch: {}", federation.api.workload(&format!("w{round}"))?);
            std::thread::yield_now();
        }
        std::thread::sleep(Duration::from_millis(wait_ms));
        federation.kill_agent(0);
        federation.start_agent(0)?;
        federation.until_cluster(CLUSTERS[0], "Ready")?;
    }
    for round in 0..5 {
        federation.api.until(&format!("w{round}"), &["Succeeded"], TIMEOUT)?;
    }
    ledger.check(&federation.api.workloads()?)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

fn count_folders(place: &Path) -> usize {
    std::fs::read_dir(place).map_or(0, |entries| entries.flatten().count())
}

/// The attempt of a killed guard ends too. The workload is tried again, because it didn't cause the
/// failure.
pub fn guard_killed(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    federation.api.submit(&ledger.workload("w", 2, 60))?;
    let running = federation.api.until("w", &["Running"], TIMEOUT)?;
    wait_for("both members", TIMEOUT, || Ok((ledger.count("start", "w") == 2).then_some(())))?;
    let place = place_of(&running)?;
    let id = &attempts(&running)[0]["id"];
    let folder = format!("{}-{}", text(&id["workload"]), id["number"]);
    let record = federation.agent_dir(place).join("attempts").join(folder).join("started.json");
    let started: Value = serde_json::from_str(&std::fs::read_to_string(&record)?)?;
    let guard = started["guard_pid"].as_i64().context("a guard's pid")? as i32;
    let mut known = federation.pids();
    known.push(guard);
    let members: Vec<i32> = test_env.processes().iter().map(|f| f.pid).filter(|pid| !known.contains(pid)).collect();
    ensure!(members.len() >= 2, "its members are not found: {members:?}");

    signal(guard, Signal::KILL);
    let began = Instant::now();
    wait_for("the end of its members", TIMEOUT, || Ok(members.iter().all(|pid| !is_running(*pid)).then_some(())))?;
    eprintln!("    a killed guard's processes were gone after {} ms", began.elapsed().as_millis());
    let ended = federation.api.until("w", &["Succeeded"], TIMEOUT)?;
    let attempts = attempts(&ended);
    ensure!(attempts.len() == 2, "{}", ended["status"]);
    ensure!(text(&attempts[0]["state"]).contains("the process that supervises it was killed"), "{}", attempts[0]);
    ensure!(phase(&ended) == "Succeeded" && ledger.count("start", "w") == 4, "{}", ended["status"]);
    ledger.check(&federation.api.workloads()?)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// A cancellation that is acknowledged while the agent is down takes effect after its restart. This
/// includes a workload that ignores SIGTERM, and a queued one.
pub fn cancelled_without_agent(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let in_place = |mut workload: Value| {
        workload["spec"]["placement"] = serde_json::json!({"regions": {"require": ["eu"]}});
        workload
    };
    let mut stubborn = in_place(ledger.workload("stubborn", 1, 3000));
    stubborn["spec"]["batch"]["command"] = serde_json::json!(["sh", "-c", "trap '' TERM; while :; do sleep 1; done"]);
    federation.api.submit(&stubborn)?;
    federation.api.submit(&in_place(ledger.workload("long", 2, 3000)))?;
    for name in ["stubborn", "long"] {
        federation.api.until(name, &["Running"], TIMEOUT)?;
    }
    federation.kill_agent(0);
    federation.api.submit(&in_place(ledger.workload("bound-or-queued", 1, 3000)))?;
    for name in ["stubborn", "long", "bound-or-queued"] {
        federation.api.cancel(name)?;
    }
    let still = federation.api.workload("long")?;
    ensure!(phase(&still) != "Cancelled", "it is called cancelled while it runs: {}", still["status"]);
    federation.start_agent(0)?;
    for name in ["stubborn", "long", "bound-or-queued"] {
        federation.api.until(name, &["Cancelled"], TIMEOUT)?;
    }
    ensure!(ledger.count("start", "bound-or-queued") == 0, "a cancelled workload was started");
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    ledger.check(&federation.api.workloads()?)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// `--end-attempts`: an agent ends its attempts before it exits. They are tried again, without a
/// cost to their retries.
pub fn ended_with_their_agent(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    federation.end_attempts = true;
    federation.kill_agent(0);
    federation.kill_agent(1);
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let mut workload = ledger.workload("w", 2, 20);
    workload["spec"]["placement"] = serde_json::json!({"regions": {"require": ["eu"]}});
    federation.api.submit(&workload)?;
    wait_for("both members", TIMEOUT, || Ok((ledger.count("start", "w") == 2).then_some(())))?;
    let duration = federation.agent(0)?.terminate()?;
    federation.kill_agent(0);
    let coordinators = federation.pids();
    test_env.until_only(&coordinators, Duration::from_secs(2)).context("the attempt ends with its agent")?;
    eprintln!("    an agent ended with its attempts after {:.1} s", duration.as_secs_f64());
    federation.start_agent(0)?;
    let ended = federation.api.until("w", &["Succeeded"], TIMEOUT)?;
    ensure!(attempts(&ended).len() == 2, "{}", ended["status"]);
    ledger.check(&federation.api.workloads()?)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// A second agent with the same certificate and another folder: they repeatedly replace each other,
/// but nothing runs twice.
// Covers: fault 22; invariant 4.
pub fn two_agents_of_one_cluster(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    federation.kill_agent(1);
    let mut second = federation.twin_of_agent(0)?;
    let began = Instant::now();
    let mut handed_in = 0;
    while began.elapsed() < Duration::from_secs(12) {
        let mut workload = ledger.workload(&format!("w{handed_in}"), 1, 5);
        workload["spec"]["placement"] = serde_json::json!({"regions": {"require": ["eu"]}});
        federation.api.submit(&workload)?;
        handed_in += 1;
        std::thread::sleep(Duration::from_millis(300));
    }
    // Both agents are ended. The attempts of each continue under their guards, and the one that is
    // restarted finds its own again.
    federation.agent(0)?.terminate()?;
    second.terminate()?;
    ledger.check(&federation.api.workloads()?)?;
    drop(second);
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    // The state of attempts that only the other agent knows remains `Unknown`. They are never
    // restarted on a guess.
    wait_for("all but what the twin holds", TIMEOUT, || {
        let known = federation.api.workloads()?;
        let open = known.values().filter(|w| !matches!(phase(w).as_str(), "Succeeded" | "Unknown")).count();
        Ok((known.len() == handed_in && open == 0).then_some(()))
    })?;
    let known = federation.api.workloads()?;
    ledger.check(&known)?;
    let unknown = known.values().filter(|w| phase(w) == "Unknown").count();
    eprintln!("    of {handed_in} workloads {unknown} stay unknown: only the twin's folder knows of them");
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// No log fills the agent's disk. While a file does, attempts still end and can be stopped, new ones wait, and the disk is
/// reported. Nothing is lost or runs twice.
// Covers: fault 9.
pub fn full_disk(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::prepare(test_env, 1)?;
    let Some(disk) = SmallDisk::mount(federation.agent_dir(0), 16 * 1024)? else {
        return Ok(TestResult::Unsupported("a small file system can't be mounted here".into()));
    };
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let laptop = Laptop::of(test_env, federation.api.places());
    laptop.run(
        r#"
        submit --name loud -- sh -c 'head -c 50000000 /dev/zero; echo; echo done; exec sleep 600'
        submit --name before --env DIR="$PWD" -- sh -ec 'echo up; until [ -e "$DIR/full" ]; do sleep 0.1; done; seq 5000; echo ran >>"$DIR/runs"'
        eventually prints done tidewater logs loud --tail 1
        eventually prints up tidewater logs before
        "#,
    )?;
    ensure!(disk.free_bytes()? > 8 << 20, "a log has filled the disk");
    let filler = disk.place().join("filler");
    // Each file that is replaced frees a block, which a job that goes on writing would take.
    let mut filling =
        laptop.start(&format!("exec 3>{}; while :; do cat /dev/zero >&3 || sleep 0.01; done", filler.display()))?;
    wait_for("a full disk", TIMEOUT, || Ok((disk.free_bytes()? == 0).then_some(())))?;
    laptop.run(
        r#"
        touch full
        tidewater wait before --timeout 100s
        same "$(cat runs)" ran
        has "$(tidewater logs before)" 'not kept'
        tidewater cancel loud
        fails 1 cancelled tidewater wait loud
        for command in clusters doctor; do eventually prints "north's agent is full" tidewater $command; done
        eventually prints 'the disk of its agent is full' tidewater nodes
        has "$(curl -sf --noproxy '*' "$TIDEWATER_SERVER/metrics")" 'tidewater_cluster_agent_disk_full{member_cluster="north"} 1'
        "#,
    )?;
    federation.api.submit(&ledger.workload("after", 1, 1))?;
    laptop.run(
        r#"eventually prints "north's agent is full" tidewater why after; has "$(tidewater why after | tr -s ' ')" 'north 1 0 '"#,
    )?;
    filling.kill();
    std::fs::remove_file(filler)?;
    let after = federation.api.until("after", &["Succeeded"], TIMEOUT)?;
    ensure!(attempts(&after).len() == 1, "it was placed on a full disk: {}", after["status"]);
    ledger.check(&[("after".to_owned(), after)].into())?;
    let before = federation.api.workload("before")?;
    ensure!(attempts(&before).len() == 1, "it ran again: {}", before["status"]);
    laptop.run(r#"same "$(cat runs)" ran"#)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
