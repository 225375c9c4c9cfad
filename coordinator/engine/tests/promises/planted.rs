//! The oracle finds bugs that are planted in the planner.

use engine::planted::{BUGS_ON_FULL_FLEETS, select};

use super::cases::gang_against_small_borrowers;
use super::generated::fixed_histories;
use super::oracle::Promise;
use super::world::World;

const HISTORIES: usize = 1_000;
/// Generated fleets are too small for this bug.
const VICTIM_LIMIT: &str = "limit-victims";

/// Returns true if owed capacity does not arrive in a run, and the bug is to blame.
fn exposes(bug: &'static str, run: impl Fn() -> World) -> bool {
    select(Some(bug));
    let violation = run().violation;
    select(None);
    violation.is_some_and(|violation| violation.promise == Promise::OwedCapacityArrives) && run().violation.is_none()
}

#[test]
fn random_histories_expose_planted_bugs() {
    for (bug, _) in BUGS_ON_FULL_FLEETS.iter().filter(|(bug, _)| *bug != VICTIM_LIMIT) {
        let found = fixed_histories().take(HISTORIES).position(|history| exposes(bug, || history.run()));
        println!("{bug}: found after {} histories", found.unwrap_or_else(|| panic!("{bug} was not found")) + 1);
    }
}

#[test]
fn large_gang_exposes_a_limit_on_victims() {
    assert!(exposes(VICTIM_LIMIT, || gang_against_small_borrowers(33)));
}
