//! The address from which an agent's packets come changes in the middle of a connection, as behind
//! a NAT that forgets it.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::ledger::Ledger;
use super::relay::Relay;
use crate::TestResult;

/// The time for a new connection: the idle timeout of the old one, and a margin. It is shorter than
/// a lease, so the cluster is never lost.
const CONNECTED_AGAIN: Duration = Duration::from_secs(25);
/// The time for the true capacity to be known again.
const CAPACITY_KNOWN: Duration = Duration::from_secs(10);

/// The agent connects again, its workload continues, and the coordinator soon knows the capacity.
// Covers: fault 5; invariant 13.
pub fn changed(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::prepare(test_env, 1)?;
    let relay = Relay::to(federation.quic_port(1))?;
    federation.relays.insert(0, relay.port());
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    federation.api.submit(&ledger.workload("goes-on", 2, 20))?;
    federation.api.until("goes-on", &["Running"], TIMEOUT)?;

    relay.change_address()?;
    let began = Instant::now();
    federation.api.submit(&ledger.workload("after", 1, 1))?;
    for name in ["after", "goes-on"] {
        let ended = federation.api.until(name, &["Succeeded"], CONNECTED_AGAIN)?;
        let attempts = ended["status"]["attempts"].as_array().map_or(0, Vec::len);
        ensure!(attempts == 1, "{name} needed {attempts} attempts: {}", ended["status"]);
    }
    let connected = began.elapsed();
    wait_for("the whole cluster as free", CAPACITY_KNOWN, || {
        let rows = federation.api.get("/capacity")?["rows"].clone();
        Ok((rows[0]["freeCpuMilli"] == 16_000 && rows[0]["ageMs"].as_u64() < Some(5_000)).then_some(()))
    })?;
    eprintln!("    a workload was done {:.1} s after the address had changed", connected.as_secs_f64());
    ledger.check(&federation.api.workloads()?)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
