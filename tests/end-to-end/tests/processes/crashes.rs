//! Random processes are killed (`kill -9`) at random times while workloads are submitted. No
//! acknowledged workload is lost, none runs twice at a time, all of them end, and no process
//! without an owner remains.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rustix::process::Signal;

use super::api::{Api, is_terminal, phase};
use super::environment::{TestEnvironment, signal, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::ledger::Ledger;
use crate::TestResult;

/// The time limit for all workloads to end after the last kill.
const CONVERGES: Duration = Duration::from_secs(200);

/// The smallest number of submitted workloads, however slow the machine is.
const FEW: usize = 5;

/// The processes that are killed.
#[derive(Debug, Clone, Copy)]
enum Victim {
    Leader,
    Follower,
    Agent,
    AllCoordinators,
    /// An agent, and the guards of all clusters.
    AgentAndGuards,
    /// All coordinators and agents. Guards and workloads continue.
    AllRoles,
    /// All processes, including guards and workloads.
    Machine,
}

/// Coordinators, one at a time or all together.
// Covers: faults 6, 17; invariants 1, 4, 22.
pub fn coordinators(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    use Victim::{AllCoordinators, Follower, Leader};
    rounds(test_env, 1, &[Leader, Follower, Leader, AllCoordinators, Leader])
}

/// Agents, alone or together with the leader.
pub fn agents(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    use Victim::{Agent, AgentAndGuards, Leader};
    rounds(test_env, 2, &[Agent, AgentAndGuards, Leader, Agent, AgentAndGuards])
}

/// All processes at once.
// Covers: fault 19; invariants 1, 4, 22.
pub fn everything(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    use Victim::{AllRoles, Machine};
    rounds(test_env, 3, &[AllRoles, Machine, AllRoles, Machine])
}

/// The other replicas contact a restarted one immediately, without waiting for the idle timeout of
/// its old connections.
pub fn back_at_once(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    // The idle timeout of connections is 10 s. A shorter time shows that the restart was noticed in
    // another way.
    const AT_ONCE: Duration = Duration::from_secs(7);
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let leader = federation.api.leader()? as usize;
    let follower = (1..=3).find(|id| *id != leader).context("a follower")?;
    federation.kill_coordinator(follower);
    federation.start_coordinator(follower)?;
    let began = Instant::now();
    wait_for("the follower", CONVERGES, || Ok(federation.api.readiness(follower - 1).0.then_some(())))?;
    let follows = began.elapsed();

    (1..=3).for_each(|id| federation.kill_coordinator(id));
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    let began = Instant::now();
    federation.api.submit(&ledger.workload("w", 1, 0))?;
    federation.api.until("w", &["Succeeded"], CONVERGES)?;
    let serves = began.elapsed();
    eprintln!(
        "    a follower followed {:.1} s after its start; a workload was done {:.1} s after the start of all",
        follows.as_secs_f64(),
        serves.as_secs_f64()
    );
    ensure!(follows < AT_ONCE, "the follower took {:.1} s", follows.as_secs_f64());
    ensure!(serves < AT_ONCE * 2, "all three took {:.1} s", serves.as_secs_f64());
    federation.stop()?;
    Ok(TestResult::Passed)
}

fn rounds(test_env: &TestEnvironment, offset: u64, victims: &[Victim]) -> anyhow::Result<TestResult> {
    let seed = match std::env::var("TIDEWATER_SEED") {
        Ok(seed) => seed.parse().context("TIDEWATER_SEED is a number")?,
        Err(_) => 1,
    };
    let done = one_run(test_env, seed, ChaCha8Rng::seed_from_u64(seed * 1000 + offset), victims);
    done.with_context(|| format!("with TIDEWATER_SEED={seed}"))
}

fn one_run(
    test_env: &TestEnvironment,
    seed: u64,
    mut random: ChaCha8Rng,
    victims: &[Victim],
) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::start(test_env)?;
    let stop = AtomicBool::new(false);
    let began = Instant::now();
    let (acknowledged, killed) = std::thread::scope(|scope| {
        let api = federation.another_api()?;
        let (ledger, stop) = (&ledger, &stop);
        let submitting = scope.spawn(move || submit(&api, ledger, stop, seed));
        let killed = kill(test_env, &mut federation, &mut random, victims);
        stop.store(true, Ordering::Relaxed);
        let acknowledged = submitting.join().map_err(|_| anyhow::anyhow!("the submitting thread panicked"))?;
        anyhow::Ok((acknowledged?, killed))
    })?;
    killed?;
    let over = Instant::now();
    all_done(test_env, &federation, &ledger, &acknowledged)?;
    eprintln!(
        "    {} workloads through {} kills in {:.1} s, all done {:.1} s after the last",
        acknowledged.len(),
        victims.len(),
        began.elapsed().as_secs_f64(),
        over.elapsed().as_secs_f64()
    );
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Submits short gangs until it is stopped and has submitted a few. Returns the names of the
/// acknowledged ones.
fn submit(api: &Api, ledger: &Ledger, stop: &AtomicBool, seed: u64) -> anyhow::Result<Vec<String>> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut acknowledged = Vec::new();
    while !stop.load(Ordering::Relaxed) || acknowledged.len() < FEW {
        let name = format!("w{}", acknowledged.len());
        let (members, beats) = (random.random_range(1..=2), random.random_range(2..15));
        api.submit(&ledger.workload(&name, members, beats))?;
        acknowledged.push(name);
        std::thread::sleep(Duration::from_millis(random.random_range(0..700)));
    }
    Ok(acknowledged)
}

fn kill(
    test_env: &TestEnvironment,
    federation: &mut Federation<'_>,
    random: &mut ChaCha8Rng,
    victims: &[Victim],
) -> anyhow::Result<()> {
    let pause = |random: &mut ChaCha8Rng, most| std::thread::sleep(Duration::from_millis(random.random_range(0..most)));
    for victim in victims {
        pause(random, 3000);
        let (mut coordinators, mut agents): (Vec<usize>, Vec<usize>) = (vec![], vec![]);
        match victim {
            Victim::Leader => coordinators.push(federation.api.leader()? as usize),
            Victim::Follower => {
                let leader = federation.api.leader()? as usize;
                coordinators.extend((1..=3).find(|id| *id != leader));
            }
            Victim::Agent | Victim::AgentAndGuards => agents.push(random.random_range(0..CLUSTERS.len())),
            Victim::AllCoordinators => coordinators.extend(1..=3),
            Victim::AllRoles | Victim::Machine => {
                coordinators.extend(1..=3);
                agents.extend(0..CLUSTERS.len());
            }
        }
        if matches!(victim, Victim::Machine) {
            test_env.processes().iter().for_each(|found| signal(found.pid, Signal::KILL));
        }
        if matches!(victim, Victim::AgentAndGuards) {
            let guards = test_env.processes().into_iter().filter(|found| found.command.contains("tidewater guard "));
            guards.for_each(|found| signal(found.pid, Signal::KILL));
        }
        coordinators.iter().for_each(|id| federation.kill_coordinator(*id));
        agents.iter().for_each(|place| federation.kill_agent(*place));
        pause(random, 800);
        coordinators.iter().try_for_each(|id| federation.begin_coordinator(*id))?;
        agents.iter().try_for_each(|place| federation.start_agent(*place))?;
    }
    Ok(())
}

fn all_done(
    test_env: &TestEnvironment,
    federation: &Federation<'_>,
    ledger: &Ledger,
    acknowledged: &[String],
) -> anyhow::Result<()> {
    let mut open = Vec::new();
    let done = wait_for("the end of every workload", CONVERGES, || {
        let known = federation.api.workloads()?;
        if let Some(lost) = acknowledged.iter().find(|name| !known.contains_key(*name)) {
            bail!("{lost} was acknowledged and is lost");
        }
        open = known.values().filter(|w| !is_terminal(&phase(w))).map(|w| w["status"].to_string()).collect();
        Ok(open.is_empty().then_some(known))
    });
    let known = done.with_context(|| open.join("\n"))?;
    for (name, workload) in &known {
        ensure!(phase(workload) == "Succeeded", "{name} ended as {}", workload["status"]);
    }
    ledger.check(&known)?;
    test_env.until_only(&federation.pids(), Duration::from_secs(30)).context("what runs is owned")
}
