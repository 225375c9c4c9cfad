//! The simulation of the agent's Kubernetes mode as a test: seeds without violations, reproducible
//! runs, and detection of all planted bugs.
#![cfg(feature = "planted")]

use agent::planted::KUBERNETES_BUGS;
use tests::simulation::Report;
use tests::simulation::kubernetes::{HAZARDS, Hazard, run, run_with};
use tracing_subscriber::filter::LevelFilter;

/// The number of seeds in a test run. Each takes about 0.4 s of CPU time in a debug build.
const SEEDS: u64 = 40;
/// The seeds in which a planted bug must be found.
const SEEDS_A_BUG: std::ops::Range<u64> = 0..100;

fn told(report: &Report) -> String {
    let Some(violation) = &report.violation else { return format!("seed {}: nothing", report.seed) };
    format!("{}\nseed {}: {}: {}", violation.story.join("\n"), report.seed, violation.invariant, violation.what)
}

#[test]
fn faults_break_no_invariant() {
    // `tests/run --full` sets a fresh one.
    let first: u64 = std::env::var("TIDEWATER_TEST_SEED").map_or(0, |seed| seed.parse().expect("a number"));
    for seed in first..first + SEEDS {
        let report = run(seed, false);
        assert!(report.violation.is_none(), "{}", told(&report));
    }
}

// Covers: faults 29, 30; invariant 26.
#[test]
fn lost_peers_cost_no_retries() {
    for seed in 0..SEEDS / 4 {
        let report = run_with(seed, false, Some(Hazard::LostPeers));
        assert!(report.violation.is_none(), "{}", told(&report));
    }
}

#[test]
fn new_leaders_and_agents_buy_nothing_twice() {
    for seed in 0..SEEDS / 2 {
        let report = run_with(seed, false, Some(Hazard::ScaleFromZero));
        assert!(report.violation.is_none(), "{}", told(&report));
    }
}

#[test]
fn the_same_seed_gives_the_same_hash() {
    for seed in 0..3 {
        assert_eq!(run(seed, false), run(seed, false));
    }
    assert_ne!(run(0, false).hash, run(1, false).hash);
}

#[test]
fn every_planted_bug_is_found() {
    for (bug, _) in KUBERNETES_BUGS {
        agent::planted::select(Some(bug));
        let found = SEEDS_A_BUG.map(|seed| run(seed, false)).find(|report| report.violation.is_some());
        agent::planted::select(None);
        let violation = found.as_ref().and_then(|report| Some((report.seed, report.violation.as_ref()?.invariant)));
        println!("{bug}: {violation:?}");
        assert!(violation.is_some(), "{bug} was not found in seeds {SEEDS_A_BUG:?}");
    }
}

/// Runs the seeds of `TIDEWATER_TEST_SEEDS`, such as `7..8`, and prints what they violate. A single
/// seed tells its whole story. `TIDEWATER_TEST_HAZARD` and `TIDEWATER_TEST_BUG` name a hazard and a
/// planted bug that they are to have.
#[test]
#[ignore = "for people"]
fn report_violations_for_seed_range() {
    let variable = |name: &str| std::env::var(format!("TIDEWATER_TEST_{name}")).unwrap_or_default();
    let seeds = variable("SEEDS");
    let (first, end) = seeds.split_once("..").unwrap_or(("0", "20"));
    let (first, end): (u64, u64) = (first.parse().expect("a number"), end.parse().expect("a number"));
    let hazard = HAZARDS.into_iter().find(|hazard| format!("{hazard:?}") == variable("HAZARD"));
    let bug = KUBERNETES_BUGS.iter().map(|(bug, _)| *bug).find(|bug| *bug == variable("BUG"));
    agent::planted::select(bug);
    if end - first == 1 {
        tracing_subscriber::fmt().with_max_level(LevelFilter::WARN).init();
    }
    for seed in first..end {
        let started = std::time::Instant::now();
        let report = run_with(seed, end - first == 1, hazard);
        let violation =
            report.violation.as_ref().map(|violation| format!("{}: {}", violation.invariant, violation.what));
        let (ms, virtual_s) = (started.elapsed().as_millis(), report.virtual_us / 1_000_000);
        println!("seed {seed} ({ms} ms, {virtual_s} s): {}", violation.unwrap_or_else(|| "nothing".to_owned()));
    }
    agent::planted::select(None);
}
