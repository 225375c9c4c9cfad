//! Processes are paused for a while and then continue, as on a machine that swaps, or during the
//! migration of a virtual machine.

use std::time::{Duration, Instant};

use anyhow::ensure;
use rustix::process::Signal;

use super::api::{phase, text};
use super::environment::{TIMEOUT, TestEnvironment, signal, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::ledger::Ledger;
use crate::TestResult;

/// The leader is paused for 5 s. The others elect a new one, and the old leader learns that before
/// it acts.
// Covers: faults 7, 17.
pub fn leader(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    for n in 0..3 {
        federation.api.submit(&ledger.workload(&format!("before{n}"), 2, 40))?;
    }
    federation.api.until("before2", &["Running"], TIMEOUT)?;
    let old = federation.api.leader()? as usize;
    federation.coordinator(old)?.signal(Signal::STOP);
    let began = Instant::now();
    // Half of these are submitted during the pause, and the others after it.
    for n in 0..3 {
        federation.api.submit(&ledger.workload(&format!("during{n}"), 1, 5))?;
    }
    let acknowledged = began.elapsed();
    std::thread::sleep(Duration::from_secs(5).saturating_sub(began.elapsed()));
    federation.coordinator(old)?.signal(Signal::CONT);
    for n in 0..3 {
        federation.api.submit(&ledger.workload(&format!("after{n}"), 1, 5))?;
    }
    for name in ["before", "during", "after"] {
        for n in 0..3 {
            let ended = federation.api.until(&format!("{name}{n}"), &["Succeeded"], TIMEOUT)?;
            let attempts = ended["status"]["attempts"].as_array().map_or(0, Vec::len);
            ensure!(attempts == 1, "{name}{n} needed {attempts} attempts: {}", ended["status"]);
        }
    }
    eprintln!("    3 submissions were acknowledged {:.1} s after the leader stood still", acknowledged.as_secs_f64());
    wait_for("the old leader to follow", TIMEOUT, || Ok(federation.api.readiness(old - 1).0.then_some(())))?;
    ledger.check(&federation.api.workloads()?)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// An agent is paused for longer than its lease of 30 s. Its cluster is `Lost` and its workload
/// `Unknown`, but not replaced. After the pause everything is as before.
// Covers: faults 7, 23.
pub fn agent(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    federation.api.submit(&ledger.workload("w", 2, 3000))?;
    let running = federation.api.until("w", &["Running"], TIMEOUT)?;
    let cluster = text(&running["status"]["cluster"]);
    let place = usize::from(cluster != CLUSTERS[0]);
    federation.agent(place)?.signal(Signal::STOP);
    let began = Instant::now();
    federation.until_cluster(&cluster, "Lost")?;
    let lost_after = began.elapsed();
    ensure!(lost_after >= Duration::from_secs(25), "it was called lost after {:.1} s", lost_after.as_secs_f64());
    let unknown = federation.api.until("w", &["Unknown"], TIMEOUT)?;
    // Longer than the first backoff, after which a replacement would have started.
    let written = ledger.len();
    std::thread::sleep(Duration::from_secs(4));
    let still = federation.api.workload("w")?;
    for seen in [&unknown, &still] {
        let attempts = seen["status"]["attempts"].as_array().map_or(0, Vec::len);
        ensure!(attempts == 1 && phase(seen) == "Unknown", "{}", seen["status"]);
    }
    ensure!(ledger.len() > written, "what runs there goes on");

    federation.agent(place)?.signal(Signal::CONT);
    let began = Instant::now();
    federation.until_cluster(&cluster, "Ready")?;
    federation.api.until("w", &["Running"], TIMEOUT)?;
    eprintln!(
        "    lost after {:.1} s, back {:.1} s after it went on",
        lost_after.as_secs_f64(),
        began.elapsed().as_secs_f64()
    );
    ensure!(ledger.count("start", "w") == 2, "it was started again");
    federation.api.cancel("w")?;
    federation.api.until("w", &["Cancelled"], TIMEOUT)?;
    ledger.check(&federation.api.workloads()?)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The whole machine is paused, as if it was suspended. Everything continues afterwards.
pub fn everything(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    for n in 0..3 {
        federation.api.submit(&ledger.workload(&format!("w{n}"), 2, 30))?;
    }
    federation.api.until("w2", &["Running"], TIMEOUT)?;
    for stop in [Signal::STOP, Signal::CONT] {
        test_env.processes().iter().for_each(|found| signal(found.pid, stop));
        // Longer than the idle timeout of connections.
        let still = if stop == Signal::STOP { 12 } else { 0 };
        std::thread::sleep(Duration::from_secs(still));
    }
    federation.api.submit(&ledger.workload("after", 1, 1))?;
    for name in ["w0", "w1", "w2", "after"] {
        let ended = federation.api.until(name, &["Succeeded"], TIMEOUT)?;
        let attempts = ended["status"]["attempts"].as_array().map_or(0, Vec::len);
        ensure!(attempts == 1, "{name} needed {attempts} attempts: {}", ended["status"]);
    }
    ledger.check(&federation.api.workloads()?)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30))?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
