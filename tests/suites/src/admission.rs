//! Decides when the next test may start.
//!
//! Most tests wait for processes or timers for much of their time. So tests have no slots: another
//! one starts whenever the CPU is not busy, and a sleeping test keeps no other from running.

use std::time::Duration;

use crate::classes::Load;

/// The share of the CPU above which no more tests start, in percent. The rest is for their peaks.
const MAX_BUSY_PERCENT: u64 = 70;
/// The time that a test takes until its load can be measured.
const RAMP_UP: Duration = Duration::from_secs(3);
/// The most tests for each core. They take memory, and may all wake up at once.
const TESTS_PER_CORE: usize = 5;
/// The most control planes for each core, each with 500 MiB of memory.
const CONTROL_PLANES_PER_CORE: usize = 2;

/// A test that runs.
#[derive(Debug, Clone, Copy)]
pub struct Running {
    pub load: Load,
    pub age: Duration,
}

/// The state of the machine.
#[derive(Debug, Clone, Copy)]
pub struct Machine<'a> {
    pub cores: usize,
    /// The recent use of all cores by processes of normal priority.
    pub busy_percent: u64,
    pub running: &'a [Running],
}

impl Machine<'_> {
    /// Returns true if a test with this load may start now.
    pub fn admits(&self, load: Load) -> bool {
        let with_same_load = self.running.iter().filter(|test| test.load == load).count();
        match load {
            // Each program has a thread for each core. The second one covers the first one's last test.
            Load::CpuBound => with_same_load < 2,
            Load::Heavy => with_same_load < self.cores.div_ceil(2) && self.has_room(),
            Load::Timed | Load::ControlPlane => {
                let planes = self.running.iter().filter(|test| matches!(test.load, Load::Timed | Load::ControlPlane));
                planes.count() < CONTROL_PLANES_PER_CORE * self.cores && self.has_room()
            }
            Load::Light => self.has_room(),
        }
    }

    fn has_room(&self) -> bool {
        let foreground = || self.running.iter().filter(|test| test.load != Load::CpuBound);
        let count = foreground().count();
        let starting = foreground().filter(|test| test.age < RAMP_UP).count();
        // One test for each core runs in any case, because other programs may keep the machine busy.
        count < self.cores
            || (count < TESTS_PER_CORE * self.cores
                && starting < self.cores.div_ceil(2)
                && self.busy_percent < MAX_BUSY_PERCENT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admits(running: &[Running], busy_percent: u64, load: Load) -> bool {
        Machine { cores: 2, busy_percent, running }.admits(load)
    }

    fn old(load: Load) -> Running {
        Running { load, age: RAMP_UP }
    }

    #[test]
    fn sleeping_tests_keep_no_other_from_starting() {
        assert!(admits(&[old(Load::Light); 9], 10, Load::Light));
        assert!(!admits(&[old(Load::Light); 10], 10, Load::Light));
    }

    #[test]
    fn busy_machine_runs_one_test_per_core() {
        assert!(admits(&[old(Load::Light), old(Load::CpuBound)], 100, Load::Light));
        assert!(!admits(&[old(Load::Light); 2], 100, Load::Light));
        assert!(admits(&[old(Load::Light); 2], 100, Load::CpuBound));
    }

    #[test]
    fn next_test_waits_for_the_load_of_the_last() {
        let new = Running { load: Load::Light, age: Duration::ZERO };
        assert!(!admits(&[old(Load::Light), new], 0, Load::Light));
    }

    #[test]
    fn heavy_tests_and_control_planes_are_limited() {
        assert!(!admits(&[old(Load::Heavy)], 0, Load::Heavy));
        assert!(admits(&[old(Load::ControlPlane); 3], 0, Load::ControlPlane));
        assert!(!admits(&[old(Load::ControlPlane); 4], 0, Load::ControlPlane));
    }
}
