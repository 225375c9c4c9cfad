//! Invariants that hold in every random history. Planted bugs prove that the checks find
//! violations.

use crate::support::cures::{start, waiting};
use crate::support::histories::History;
use crate::support::histories::run;
use crate::support::operations::Op;
use crate::support::operations::{draining, editing, lending, op, replaying, stretching};
use proptest::prelude::*;

/// In the histories of `lending`, capacity is reclaimed.
#[test]
fn lending_histories_exercise_preemption() {
    use proptest::strategy::ValueTree;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let histories = lending();
    let victims: usize =
        (0..100).map(|_| run(&histories.new_tree(&mut runner).unwrap().current()).unwrap().victims).sum();
    assert!(victims >= 10, "only {victims} attempts were preempted");
}

/// In the histories of `stretching`, elastic workloads grow and shrink.
#[test]
fn elastic_histories_exercise_growing_and_shrinking() {
    use proptest::strategy::ValueTree;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let histories = stretching();
    let (mut came, mut went) = (0, 0);
    for _ in 0..150 {
        let seen = run(&histories.new_tree(&mut runner).unwrap().current()).unwrap();
        (came, went) = (came + seen.resized.0, went + seen.resized.1);
    }
    assert!(came >= 50 && went >= 10, "only {came} members were added, and {went} taken for others");
}

/// In the histories of `draining`, attempts are ended because their cluster is drained.
#[test]
fn drain_histories_exercise_eviction() {
    use proptest::strategy::ValueTree;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let histories = draining();
    let drained: usize =
        (0..100).map(|_| run(&histories.new_tree(&mut runner).unwrap().current()).unwrap().drained).sum();
    assert!(drained >= 10, "only {drained} attempts were ended for a drain");
}

/// Resolves the reasons of all workloads that wait at the end of a history until each starts.
/// Returns what was resolved.
fn cures(ops: &[Op]) -> Result<Vec<&'static str>, String> {
    let mut history = History::new();
    ops.iter().try_for_each(|op| history.step(op))?;
    let cured = waiting(&history).into_iter().map(|uid| start(history.clone(), uid));
    Ok(cured.collect::<Result<Vec<_>, _>>()?.concat())
}

/// The reason for which a workload waits is true and complete: once it is resolved, the workload
/// starts or has a different reason.
#[test]
fn remedy_histories_cover_all_wait_reasons() {
    use proptest::strategy::ValueTree;
    let mut runner = proptest::test_runner::TestRunner::deterministic();
    let histories = prop_oneof![prop::collection::vec(op(), 1..80), lending(), stretching(), draining()];
    let mut cured = std::collections::BTreeMap::<&str, usize>::new();
    for n in 0..800 {
        let cures = cures(&histories.new_tree(&mut runner).unwrap().current());
        let cures = cures.unwrap_or_else(|e| panic!("history {n}: {e}"));
        cures.into_iter().for_each(|cure| *cured.entry(cure).or_default() += 1);
    }
    let all = [
        "capacity",
        "backoff",
        "dependency",
        "data",
        "limit",
        "reservation",
        "entitlement",
        "cluster",
        "behind",
        "impossible",
    ];
    all.iter().for_each(|cure| assert!(cured.contains_key(cure), "{cure} was never the reason: {cured:?}"));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn invariants_hold_in_random_histories(ops in prop::collection::vec(op(), 1..80)) {
        run(&ops).map_err(TestCaseError::fail).map(drop)?;
    }

    #[test]
    fn suggested_remedy_unblocks_workload(ops in prop::collection::vec(op(), 1..80)) {
        cures(&ops).map_err(TestCaseError::fail).map(drop)?;
    }

    #[test]
    fn invariants_hold_with_resizing(ops in stretching()) {
        run(&ops).map_err(TestCaseError::fail).map(drop)?;
    }

    #[test]
    fn invariants_hold_with_drains(ops in draining()) {
        run(&ops).map_err(TestCaseError::fail).map(drop)?;
    }

    #[test]
    fn invariants_hold_with_edits(ops in editing()) {
        run(&ops).map_err(TestCaseError::fail).map(drop)?;
    }

    #[test]
    fn invariants_hold_with_repeated_bindings(ops in replaying()) {
        run(&ops).map_err(TestCaseError::fail).map(drop)?;
    }

    #[test]
    fn invariants_hold_with_lending_and_reclaim(ops in lending()) {
        run(&ops).map_err(TestCaseError::fail).map(drop)?;
    }
}

/// Returns the first history that breaks an invariant while a bug is active, and how. Uses all
/// cores.
#[cfg(feature = "planted")]
fn first_broken(histories: &[Vec<Op>], bug: &'static str) -> Option<(usize, String)> {
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

    let next = AtomicUsize::new(0);
    let found = Mutex::new(None::<(usize, String)>);
    let search = || {
        engine::planted::select(Some(bug));
        // The histories are taken in order, so all earlier ones have been tried when one fails.
        loop {
            let n = next.fetch_add(1, Relaxed);
            let Some(ops) = histories.get(n) else { return };
            if let Err(error) = run(ops) {
                next.store(histories.len(), Relaxed);
                let mut found = found.lock().unwrap();
                if found.as_ref().is_none_or(|(first, _)| n < *first) {
                    *found = Some((n, error));
                }
            }
        }
    };
    std::thread::scope(|threads| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            threads.spawn(search);
        }
    });
    found.into_inner().unwrap()
}

/// Prints how many random histories each planted bug survives. Needs `--features planted`.
#[cfg(feature = "planted")]
#[test]
fn every_planted_bug_is_found() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;

    const HISTORIES: usize = 3000;
    let strategy = prop_oneof![prop::collection::vec(op(), 1..80), lending(), stretching(), draining(), replaying()];
    let mut runner = TestRunner::deterministic();
    let histories: Vec<_> = (0..HISTORIES).map(|_| strategy.new_tree(&mut runner).unwrap().current()).collect();
    for (bug, _) in engine::planted::BUGS {
        let (n, found) = first_broken(&histories, bug).unwrap_or_else(|| panic!("{bug} was not found"));
        println!("{bug}: found after {} histories: {}", n + 1, found.lines().next().unwrap());
        engine::planted::select(None);
        run(&histories[n]).expect("without the bug, the history breaks no invariant");
    }
}
