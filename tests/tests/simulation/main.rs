//! The simulation as a test: fixed and fresh seeds without violations, reproducible runs, and
//! detection of all planted bugs.

mod kubernetes;

use std::sync::Mutex;
use std::thread::available_parallelism;
use std::time::{SystemTime, UNIX_EPOCH};

use tests::simulation::{
    Coverage, Detection, FIRST_SEED_WITH_NODES, Occurrence, SEEDS_A_BUG, Scenario, Sweep, Total, Trial, Variation,
    planted, sweep,
};

/// The number of fixed seeds. They show whether a change of the code breaks something.
const FIXED_SEEDS: u64 = 150;
/// The number of seeds from which mutations start.
const MUTATED_SEEDS: u64 = 50;
/// The number of mutations of those.
const MUTATIONS: u64 = 50;
/// The number of seeds with a busy fleet.
const BUSY_SEEDS: u64 = 12;
/// The number of seeds with arrays and Jobs.
const TASK_SEEDS: u64 = 40;
/// The number of seeds with schedules.
const SCHEDULE_SEEDS: u64 = 30;
/// The variable with the first fresh seed. Without it, the date determines the seeds.
const FIRST_FRESH_SEED: &str = "TIDEWATER_TEST_SEED";

fn jobs() -> usize {
    available_parallelism().map_or(1, usize::from)
}

fn check(total: &Total) {
    let Some(report) = total.violations.first() else { return };
    let Some(violation) = &report.violation else { return };
    let features = if planted::POSSIBLE { " --features planted" } else { "" };
    panic!(
        "{}\nseed {}: {}: {}\n  replay: cargo run --release -p tests{features} --bin sim -- --seeds {}..{}{} --trace",
        violation.story.join("\n"),
        report.seed,
        violation.invariant,
        violation.what,
        report.seed,
        report.seed + 1,
        report.variation.arguments()
    )
}

#[test]
fn mutated_seeds_break_no_invariant() {
    check_with_mutations(FIXED_SEEDS);
}

#[test]
fn faults_break_no_invariant() {
    let total = sweep(&Sweep { stop_early: true, ..Sweep::new(0..FIXED_SEEDS, jobs()) }, |_| {});
    check(&total);
    assert_eq!(total.seeds, FIXED_SEEDS);
    assert!(total.faults > 5 * FIXED_SEEDS && total.virtual_hours > 0.5, "{total:?}");
}

#[test]
fn node_drains_and_new_prices_break_no_invariant() {
    let seeds = FIRST_SEED_WITH_NODES..FIRST_SEED_WITH_NODES + 30;
    let drained = Mutex::new(0);
    let total = sweep(&Sweep { stop_early: true, ..Sweep::new(seeds, jobs()) }, |report| {
        *drained.lock().unwrap() += report.drained_from_nodes;
    });
    check(&total);
    let drained = drained.into_inner().unwrap();
    println!("drains of nodes ended {drained} attempts");
    assert!(drained > 0);
}

#[test]
fn busy_fleets_keep_the_promises() {
    let variation = Variation { scenario: Scenario::Busy, ..Variation::default() };
    let coverage = Mutex::new(Coverage::new());
    let total = sweep(&Sweep { variation, stop_early: true, ..Sweep::new(0..BUSY_SEEDS, jobs()) }, |report| {
        for (trial, count) in &report.coverage {
            *coverage.lock().unwrap().entry(*trial).or_default() += count;
        }
    });
    check(&total);
    let coverage = coverage.into_inner().unwrap();
    println!("{} faults, {coverage:?}", total.faults);
    assert!(total.faults > 0);
    for trial in [Trial::Owed, Trial::Borrowed, Trial::Handover] {
        assert!(coverage.get(&trial) >= Some(&(BUSY_SEEDS / 2)), "too few of {trial:?}");
    }
}

fn with_tasks(first: u64) -> Sweep {
    let variation = Variation { scenario: Scenario::Tasks, ..Variation::default() };
    Sweep { variation, stop_early: true, ..Sweep::new(first..first + TASK_SEEDS, jobs()) }
}

#[test]
fn finished_tasks_never_run_again() {
    let total = sweep(&with_tasks(0), |_| {});
    check(&total);
    println!("{} faults, {:?}", total.faults, total.occurrences);
    assert!(total.faults > 5 * TASK_SEEDS);
    for occurrence in Occurrence::OF_TASKS {
        assert!(total.occurrences.of(occurrence) >= 3, "too few of {occurrence:?}");
    }
}

#[test]
#[cfg_attr(not(feature = "planted"), ignore = "bugs are planted only with `--features planted`")]
fn planted_bugs_of_tasks_violate_the_invariant_of_indexes() {
    let bugs = planted::all(Scenario::Tasks);
    assert!(!bugs.is_empty());
    for bug in bugs {
        let found = Detection::of(bug, 0, &sweep(&Sweep { bug: Some(bug), ..with_tasks(0) }, |_| {}));
        println!("{}: {} seeds", bug.name, found.seeds);
        assert_eq!(found.invariant, Some("28 no finished index runs again"), "{}", bug.name);
    }
}

fn with_schedules(first: u64) -> Sweep {
    let variation = Variation { scenario: Scenario::Schedules, ..Variation::default() };
    Sweep { variation, stop_early: true, ..Sweep::new(first..first + SCHEDULE_SEEDS, jobs()) }
}

#[test]
fn each_tick_gets_one_run() {
    let total = sweep(&with_schedules(0), |_| {});
    check(&total);
    println!("{} faults, {:?}", total.faults, total.occurrences);
    assert!(total.faults > 5 * SCHEDULE_SEEDS);
    for occurrence in Occurrence::OF_SCHEDULES {
        assert!(total.occurrences.of(occurrence) >= 3, "too few of {occurrence:?}");
    }
    assert!(total.occurrences.of(Occurrence::MissedEntries) <= SCHEDULE_SEEDS / 10);
    let symptoms = ["a second run", "is alive, despite", "follows a lost one"];
    for (bug, symptom) in planted::all(Scenario::Schedules).into_iter().zip(symptoms) {
        // In some seeds a bug breaks another rule first.
        let shows_symptom = |seed: u64| {
            let total = sweep(&Sweep { bug: Some(bug), seeds: seed..seed + 1, ..with_schedules(0) }, |_| {});
            let found = total.violations.first().and_then(|report| report.violation.as_ref()).map(|found| &found.what);
            println!("{}: seed {seed}, {found:?}", bug.name);
            found.is_some_and(|what| what.contains(symptom))
        };
        assert!((0..SCHEDULE_SEEDS).any(shows_symptom), "{}", bug.name);
    }
}

/// Unchanged code is tried anew in every run. The first seed is printed, so that a failure can be
/// repeated.
#[test]
#[ignore = "in `tests/run --full`"]
fn fresh_seeds_break_no_invariant() {
    let first = match std::env::var(FIRST_FRESH_SEED) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{FIRST_FRESH_SEED}={text} is no number")),
        Err(_) => SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()),
    };
    println!("{FIRST_FRESH_SEED}={first}");
    check_with_mutations(first);
    check(&sweep(&with_tasks(first), |_| {}));
    check(&sweep(&with_schedules(first), |_| {}));
}

fn check_with_mutations(first: u64) {
    let seeds = first..first + MUTATED_SEEDS;
    let total = sweep(&Sweep { stop_early: true, mutations: MUTATIONS, ..Sweep::new(seeds, jobs()) }, |_| {});
    check(&total);
}

#[test]
fn sweep_is_deterministic_regardless_of_parallelism() {
    let what = Sweep { mutations: 4, ..Sweep::new(7..17, 1) };
    let alone = sweep(&what, |_| {});
    let parallel = sweep(&Sweep { jobs: 4, ..what.clone() }, |_| {});
    assert_eq!((alone.hash, alone.events, alone.faults), (parallel.hash, parallel.events, parallel.faults));
    let others = sweep(&Sweep { seeds: 17..18, ..what }, |_| {});
    assert_ne!(alone.hash, others.hash);
}

#[test]
#[cfg_attr(not(feature = "planted"), ignore = "bugs are planted only with `--features planted`")]
fn every_planted_bug_is_found() {
    let bugs = planted::all(Scenario::Gangs);
    assert!(bugs.len() >= 25, "{bugs:?}");
    let mut missed = vec![];
    for bug in bugs {
        let what = Sweep { bug: Some(bug), stop_early: true, ..Sweep::new(0..SEEDS_A_BUG, jobs()) };
        let found = Detection::of(bug, 0, &sweep(&what, |_| {}));
        println!("{}: {} seeds, {}", bug.name, found.seeds, found.invariant.unwrap_or("not found"));
        if found.invariant.is_none() {
            missed.push(bug.name);
        }
    }
    assert!(missed.is_empty(), "not found in {SEEDS_A_BUG} seeds: {}", missed.join(", "));
}
