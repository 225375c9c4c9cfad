//! A process runs out of file descriptors or memory, while its machine has enough for the others.

use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use serde_json::json;

use super::api::{Api, batch};
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::ledger::Ledger;
use super::program::Program;
use crate::TestResult;

/// The memory that a limited process may still map.
const SPARE_MEMORY: u64 = 16 << 20;
/// The number of submissions that certainly need more than that. Each has 600 kB.
const SUBMISSIONS: usize = 100;

/// Sets a limit of a process. Returns the previous one.
pub fn limit(process: &Program, resource: Resource, current: u64) -> anyhow::Result<u64> {
    let pid = Pid::from_raw(process.pid());
    let before = rustix::process::getrlimit(resource);
    let before = prlimit(pid, resource, Rlimit { current: Some(current), ..before })?;
    Ok(before.current.unwrap_or(u64::MAX))
}

fn open_files(process: &Program) -> anyhow::Result<u64> {
    Ok(std::fs::read_dir(format!("/proc/{}/fd", process.pid()))?.count() as u64)
}

/// Returns a size from the status of a process, such as `VmSize:`.
pub fn status_bytes(process: &Program, field: &str) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.pid()))?;
    let size = status.lines().find_map(|line| line.strip_prefix(field)).with_context(|| format!("no {field}"))?;
    Ok(size.trim().trim_end_matches(" kB").parse::<u64>()? << 10)
}

/// A leader and an agent without file descriptors continue once they have some again. A leader
/// without memory ends and is replaced. Nothing is lost or run twice.
// Covers: fault 28.
pub fn files_and_memory(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::prepare(test_env, 3)?;
    // The allocator maps 1 GiB in advance, to which a limit that is set later doesn't apply.
    federation.coordinator_variables.push(("MIMALLOC_ARENA_RESERVE", "0"));
    let mut federation = federation.start_all()?;
    let leader = federation.api.leader()? as usize;
    let urls = federation.api.places().to_vec();
    let others = Api::new(urls.iter().enumerate().filter(|(n, _)| n + 1 != leader).map(|(_, u)| u.clone()).collect())?;

    let process = federation.coordinator(leader)?;
    let usual = limit(process, Resource::Nofile, open_files(process)? + 4)?;
    let address = urls[leader - 1].trim_start_matches("http://");
    let visitors: Vec<TcpStream> = (0..30).map(|_| TcpStream::connect(address)).collect::<Result<_, _>>()?;
    others.submit(&ledger.workload("beside", 2, 5))?;
    others.until("beside", &["Succeeded"], TIMEOUT)?;
    drop(visitors);
    wait_for("the leader to answer again", TIMEOUT, || Ok(federation.api.readiness(leader - 1).0.then_some(())))?;
    limit(federation.coordinator(leader)?, Resource::Nofile, usual)?;

    // The agents can't start anything for a while.
    let mut usual = vec![];
    for place in 0..2 {
        let agent = federation.agent(place)?;
        usual.push(limit(agent, Resource::Nofile, open_files(agent)?)?);
    }
    federation.api.submit(&ledger.workload("there", 2, 5))?;
    sleep(Duration::from_secs(2));
    for (place, usual) in usual.into_iter().enumerate() {
        limit(federation.agent(place)?, Resource::Nofile, usual)?;
    }
    let ended = federation.api.until("there", &["Succeeded"], TIMEOUT)?;
    eprintln!("    without files it took {} attempts", ended["status"]["attempts"].as_array().map_or(0, Vec::len));

    let process = federation.coordinator(leader)?;
    limit(process, Resource::As, status_bytes(process, "VmSize:")? + SPARE_MEMORY)?;
    let padding: Vec<(String, String)> = (0..10).map(|n| (format!("PADDING{n}"), "x".repeat(60_000))).collect();
    let padding: Vec<(&str, String)> = padding.iter().map(|(name, text)| (name.as_str(), text.clone())).collect();
    let mut acknowledged = vec![];
    while federation.coordinator(leader)?.until_ended(Duration::ZERO).is_err() {
        ensure!(acknowledged.len() < SUBMISSIONS, "it still has memory");
        let name = format!("large{}", acknowledged.len());
        let mut workload = batch(&name, &["true"], 1, &padding);
        workload["spec"]["dependsOn"] = json!([{"workload": "never"}]);
        federation.api.submit(&workload)?;
        acknowledged.push(name);
    }
    let said = federation.coordinator(leader)?.err();
    eprintln!("    ended after {} submissions: {}", acknowledged.len(), said.lines().last().unwrap_or_default());
    ensure!(said.contains("memory"), "it doesn't say why it ended: {said}");
    federation.start_coordinator(leader)?;
    wait_for("its return", TIMEOUT, || Ok(federation.api.readiness(leader - 1).0.then_some(())))?;
    let known = federation.api.workloads()?;
    let lost = acknowledged.iter().find(|name| !known.contains_key(*name));
    ensure!(lost.is_none(), "{lost:?} was acknowledged and is lost");
    ledger.check(&known)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
