//! A coordinator starts with a damaged log. It either has everything that was acknowledged, or
//! refuses to start and describes the damage with a remedy.

use anyhow::{Context, ensure};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::api::batch;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::ledger::Ledger;
use super::program::Program;
use crate::TestResult;

const WORKLOADS: usize = 30;
/// The files of a log store.
const FILES: [&str; 2] = ["raft.redb", "raft.wal"];

/// The contents of [`FILES`].
type Contents = [Vec<u8>; 2];

/// The result of a start with a damaged log.
#[derive(Debug, PartialEq, Eq)]
enum Start {
    Served,
    Refused,
}

/// Starts a single coordinator with acknowledged, queued workloads, and then stops or kills it.
fn used(test_env: &TestEnvironment, closed: bool) -> anyhow::Result<(Federation<'_>, Contents)> {
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.start_coordinator(1)?;
    for n in 0..WORKLOADS {
        federation.api.submit(&batch(&format!("w{n}"), &["true"], 1, &[]))?;
    }
    match closed {
        true => federation.coordinator(1)?.terminate().map(drop)?,
        false => federation.kill_coordinator(1),
    }
    let [database, wal] = FILES.map(|file| std::fs::read(federation.data_dir(1).join(file)));
    Ok((federation, [database?, wal?]))
}

/// Starts it with these bytes as its log.
fn start(federation: &mut Federation<'_>, contents: [&[u8]; 2]) -> anyhow::Result<Start> {
    for (file, bytes) in FILES.into_iter().zip(contents) {
        std::fs::write(federation.data_dir(1).join(file), bytes)?;
    }
    federation.begin_coordinator(1)?;
    let coordinator = federation.coordinator(1)?;
    if let Some(error) = until_decided(coordinator)? {
        ensure!(!error.contains("panicked"), "it panicked: {error}");
        ensure!(error.lines().count() == 1, "more than one line: {error}");
        let clear = error.contains("log store") && (error.contains("damaged") || error.contains("can't be read"));
        ensure!(clear, "it does not say what is wrong and what to do: {error}");
        return Ok(Start::Refused);
    }
    let known = federation.api.workloads()?;
    let lost: Vec<String> = (0..WORKLOADS).map(|n| format!("w{n}")).filter(|n| !known.contains_key(n)).collect();
    ensure!(lost.is_empty(), "it serves without {lost:?}");
    federation.kill_coordinator(1);
    Ok(Start::Served)
}

/// Waits until it serves requests or exits with code 1. Returns its error in the second case.
fn until_decided(coordinator: &mut Program) -> anyhow::Result<Option<String>> {
    wait_for("a decision", TIMEOUT, || {
        if coordinator.out().contains("ready: ") {
            return Ok(Some(None));
        }
        match coordinator.until_ended(std::time::Duration::ZERO) {
            Err(_) => Ok(None),
            Ok(status) => {
                let error = coordinator.err();
                ensure!(status.code() == Some(1), "it ended with {status}: {error}");
                Ok(Some(Some(error.trim_end().to_owned())))
            }
        }
    })
}

/// A bit in an agent's journal is flipped. The agent either continues normally, or refuses to start
/// with a reason. No attempt starts twice.
pub fn journal(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    for n in 0..6 {
        federation.api.submit(&ledger.workload(&format!("w{n}"), 1, 3000))?;
    }
    for n in 0..6 {
        federation.api.until(&format!("w{n}"), &["Running"], TIMEOUT)?;
    }
    federation.agent(0)?.terminate()?;
    // An agent with a damaged journal can't report anything now. With the intact journal it
    // continues normally.
    federation.kill_coordinator(1);
    let place = federation.agent_dir(0).join("agent.redb");
    let whole = std::fs::read(&place)?;
    let written: Vec<usize> = (0..whole.len()).filter(|at| whole[*at] != 0).collect();
    let mut random = ChaCha8Rng::seed_from_u64(6);
    let tries = 16;
    let mut damaged: Vec<(String, Vec<u8>)> = vec![(
        "in every order".into(), // A variable's name that every order has.
        with_flipped(&whole, b"BEATS", 6)?,
    )];
    for _ in 0..tries {
        let (at, bit) = (written[random.random_range(0..written.len())], random.random_range(0..8u8));
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << bit;
        damaged.push((format!("bit {bit} of byte {at}"), bytes));
    }
    let mut refused = Vec::new();
    for (where_, bytes) in damaged {
        std::fs::write(&place, &bytes)?;
        federation.start_agent(0)?;
        let error = until_decided(federation.agent(0)?).with_context(|| format!("flipped: {where_}"))?;
        if let Some(error) = error {
            let clear = error.contains("agent.redb") && error.contains("damaged") && error.contains("move the data");
            ensure!(clear && error.lines().count() == 1, "flipped: {where_}: it says {error}");
            refused.push(where_);
        }
        federation.kill_agent(0);
    }
    std::fs::write(&place, &whole)?;
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.api.submit(&ledger.workload("after", 1, 1))?;
    federation.api.until("after", &["Succeeded"], TIMEOUT)?;
    for n in 0..6 {
        federation.api.cancel(&format!("w{n}"))?;
        federation.api.until(&format!("w{n}"), &["Cancelled"], TIMEOUT)?;
        ensure!(ledger.count("start", &format!("w{n}")) == 1, "w{n} was started again");
    }
    ledger.check(&federation.api.workloads()?)?;
    ensure!(refused.first().is_some_and(|r| r == "in every order"), "a flipped bit in every order was not found");
    let found = refused.len() - 1;
    eprintln!("    of {tries} flipped bits of a journal {found} were found, the others meant nothing");
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Flips a bit in every occurrence of this text in the file: in current records, and in old copies
/// without references.
fn with_flipped(whole: &[u8], text: &[u8], at_least: usize) -> anyhow::Result<Vec<u8>> {
    let mut bytes = whole.to_vec();
    let found: Vec<usize> = (0..whole.len() - text.len()).filter(|at| whole[*at..].starts_with(text)).collect();
    ensure!(found.len() >= at_least, "{} places of {at_least} are in the file", found.len());
    found.into_iter().for_each(|at| bytes[at] ^= 1);
    Ok(bytes)
}

/// One of three coordinators loses its disk. It copies the data of the others, after which another
/// one may fail.
// Covers: fault 14.
pub fn lost(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start(test_env)?;
    for n in 0..WORKLOADS {
        federation.api.submit(&batch(&format!("w{n}"), &["true"], 1, &[]))?;
    }
    let leader = federation.api.leader()? as usize;
    let lost = (1..=3).find(|id| *id != leader).context("a follower")?;
    let other = 6 - leader - lost;
    federation.kill_coordinator(lost);
    federation.kill_coordinator(other);
    std::fs::remove_dir_all(federation.data_dir(lost))?;
    federation.begin_coordinator(lost)?;
    // It must not be part of a majority before it knows what it had confirmed.
    let waits =
        format!("disk: it is new or older than it was, and replica {lost} joins once it has heard from {other}\n");
    wait_for("the word that it waits for the other", TIMEOUT, || {
        let (ready, error) = federation.api.readiness(lost - 1);
        ensure!(!ready, "it is ready without replica {other}: {error}");
        Ok(error.contains(&waits).then_some(()))
    })?;
    federation.start_coordinator(other)?;
    wait_for("the copy", TIMEOUT, || Ok(federation.api.readiness(lost - 1).0.then_some(())))?;

    federation.kill_coordinator(leader);
    let known = federation.api.workloads()?;
    let missing: Vec<String> = (0..WORKLOADS).map(|n| format!("w{n}")).filter(|n| !known.contains_key(n)).collect();
    ensure!(missing.is_empty(), "{missing:?} are lost");
    federation.api.submit(&batch("after", &["true"], 1, &[]))?;
    federation.api.until("after", &["Succeeded"], TIMEOUT)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// The end of the file is missing.
// Covers: fault 11.
pub fn shortened(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut federation, [whole, wal]) = used(test_env, false)?;
    ensure!(start(&mut federation, [&whole, &wal])? == Start::Served, "a log that was only killed is served");
    for length in [0, wal.len() - 1] {
        ensure!(start(&mut federation, [&whole, &wal[..length]])? == Start::Refused, "a shortened WAL was served");
    }
    let damaged = with_flipped(&wal, b"w20", 1)?;
    ensure!(start(&mut federation, [&whole, &damaged])? == Start::Refused, "a flipped bit in the WAL was not found");
    let mut refused = 0;
    for missing in [1, 100, 4096, 70_000, whole.len() / 2, whole.len() - 1] {
        let outcome = start(&mut federation, [&whole[..whole.len() - missing], &wal]);
        let outcome = outcome.with_context(|| format!("without its last {missing} of {} bytes", whole.len()))?;
        refused += usize::from(outcome == Start::Refused);
    }
    ensure!(refused > 0, "half a log was served");
    eprintln!("    of 6 shortened logs {refused} were refused, the others served whole");
    Ok(TestResult::Passed)
}

/// A random bit in the used part is flipped.
// Covers: fault 12; invariant 18.
pub fn flipped(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut federation, [whole, wal]) = used(test_env, true)?;
    let written: Vec<usize> = (0..whole.len()).filter(|at| whole[*at] != 0).collect();
    let mut random = ChaCha8Rng::seed_from_u64(5);
    let mut refused = 0;
    const FLIPS: usize = 14;
    for _ in 0..FLIPS {
        let (at, bit) = (written[random.random_range(0..written.len())], random.random_range(0..8u8));
        let mut bytes = whole.clone();
        bytes[at] ^= 1 << bit;
        let outcome =
            start(&mut federation, [&bytes, &wal]).with_context(|| format!("with bit {bit} of byte {at} flipped"))?;
        refused += usize::from(outcome == Start::Refused);
    }
    // Random flips may miss important data. This one doesn't: it changes the command in every entry
    // of the file.
    let everywhere = start(&mut federation, [&with_flipped(&whole, b"true", WORKLOADS)?, &wal])?;
    ensure!(everywhere == Start::Refused, "a flipped bit in every entry was not found");
    eprintln!("    of {FLIPS} flipped bits {refused} were found, the others meant nothing");
    Ok(TestResult::Passed)
}
