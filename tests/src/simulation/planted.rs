//! Bugs that are planted to measure the simulation: each must be found within a fixed number of
//! seeds. Most of them are in the `planted` files of the product's crates, which only test builds
//! have. The bugs here are those of a program that does not wait for its disk, and those that only
//! change the commands for schedules.

use coordinator::raft::SimDisk;
use engine::commands::{Command, Tick};
use engine::state::Workload;
use protocol::workload::{Concurrency, WorkloadSpec};

use super::process::Process;
use super::variation::Scenario;

/// A planted bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bug {
    /// Its name.
    pub name: &'static str,
    /// The promise that it breaks.
    pub breaks: &'static str,
}

/// Acknowledges what a coordinator replica has not synced.
const SKIP_PERSIST: &str = "skip-persist";
/// Acknowledges what an agent has not synced.
const ACK_BEFORE_JOURNAL: &str = "ack-before-journal";
/// Proposes a tick again once the record of its run is gone.
const REPEAT_TICK: &str = "repeat-tick";
/// Treats every schedule as one with `Allow`.
const ALLOW_OVERLAP: &str = "allow-overlap";
/// Treats every schedule as one with `Replace`, which starts only the latest of the missed ticks.
const NO_CATCH_UP: &str = "no-catch-up";

/// Returns the bugs that measure a scenario. Only builds with the feature `planted` have any.
#[cfg(feature = "planted")]
pub fn all(scenario: Scenario) -> Vec<Bug> {
    if scenario == Scenario::Tasks {
        return engine::planted::BUGS_WITH_TASKS.iter().map(|&(name, breaks)| Bug { name, breaks }).collect();
    }
    if scenario == Scenario::Schedules {
        return vec![
            Bug { name: REPEAT_TICK, breaks: "a tick gets a second run after the first was deleted" },
            Bug { name: ALLOW_OVERLAP, breaks: "runs overlap despite `Forbid` or `Replace`" },
            Bug { name: NO_CATCH_UP, breaks: "ticks are lost in a short outage despite `Allow`" },
        ];
    }
    let crates = [
        engine::planted::BUGS,
        engine::planted::BUGS_WITH_AGENTS,
        coordinator::replica::planted::BUGS,
        agent::planted::BUGS,
    ];
    let here = [
        (SKIP_PERSIST, "a replica doesn't wait for its disk"),
        (ACK_BEFORE_JOURNAL, "an agent doesn't wait for its disk"),
        ("rule-before-level", "a rule of the next release applies before all replicas support it"),
    ];
    let all = crates.into_iter().flatten().copied().chain(here);
    all.map(|(name, breaks)| Bug { name, breaks }).collect()
}

/// Returns nothing: this build has no planted bugs.
#[cfg(not(feature = "planted"))]
pub fn all(_scenario: Scenario) -> Vec<Bug> {
    vec![]
}

/// True if this build can have planted bugs.
pub const POSSIBLE: bool = cfg!(feature = "planted");

/// Selects this bug alone for the code that this thread runs from now on.
#[cfg(feature = "planted")]
pub fn select(bug: Option<Bug>) {
    protocol::planted::select(bug.map(|bug| bug.name));
}

/// Does nothing: this build has no planted bugs.
#[cfg(not(feature = "planted"))]
pub fn select(_bug: Option<Bug>) {}

/// Lets this thread take rare paths of the product, chosen by this seed and except for some.
#[cfg(feature = "planted")]
pub(crate) fn take_rare_paths(paths: Option<(u64, &'static [&'static str])>) {
    protocol::planted::take_rare_paths(paths.map(|(seed, never)| {
        // Seeds are small numbers, and the upper half chooses the paths.
        let seed = (seed + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        protocol::planted::RarePaths { seed, never }
    }));
}

/// Does nothing: this build has no rare paths that can be chosen.
#[cfg(not(feature = "planted"))]
pub(crate) fn take_rare_paths(_paths: Option<(u64, &'static [&'static str])>) {}

/// Lets crashes of this process lose synced data, if that is the selected bug.
pub(crate) fn plant_on_disk(process: Process, disk: &SimDisk) {
    let bug = match process {
        Process::Replica(_) => SKIP_PERSIST,
        Process::Agent(_) => ACK_BEFORE_JOURNAL,
    };
    if protocol::planted::is(bug) {
        disk.ignore_syncs();
    }
}

/// Returns a submitted specification as the replicas get it.
pub(crate) fn as_received(spec: &WorkloadSpec) -> WorkloadSpec {
    let mut spec = spec.clone();
    for (bug, concurrency) in [(ALLOW_OVERLAP, Concurrency::Allow), (NO_CATCH_UP, Concurrency::Replace)] {
        if let Some(schedule) = spec.schedule.as_mut().filter(|_| protocol::planted::is(bug)) {
            schedule.concurrency = concurrency;
        }
    }
    spec
}

/// Returns the last tick of a schedule again, if that is the selected bug.
pub(crate) fn repeated_tick(schedule: &Workload) -> Option<Command> {
    let (_, runs) = schedule.schedule().filter(|_| protocol::planted::is(REPEAT_TICK))?;
    let after = runs.last_tick.filter(|last| !runs.by_tick.contains_key(last))?;
    Some(Command::Tick(Box::new(Tick {
        key: schedule.key.clone(),
        uid: schedule.uid,
        edits: schedule.edits,
        after,
        // The engine would ignore the very same time.
        at: Some(after.plus(1)),
        first_missed: None,
        next: schedule.next_tick(),
        is_storage_full: false,
        max_queued: None,
    })))
}
