//! Faults of machines apart from crashes: full disks, failed syncs, jumping dates, and replaced
//! machines.
//!
//! A failed write must end its process, which must not try it again: after a failed fsync the
//! content of the disk is unknown, because the kernel drops the pages and forgets the error ("Can
//! Applications Recover from fsync Failures?", USENIX ATC '20). The next start reads what is there.
//! The simulated disk fails only once and would accept a second write, so that a wrong retry is
//! detected.

use agent::cluster::Input;
use coordinator::raft::SimDisk;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::Incarnation;

use super::clock::{MS, SECOND};
use super::facts::Fact;
use super::federation::Simulation;
use super::network::Trouble;
use super::process::{AGENTS, Boundary, Process, REPLICAS};
use super::queue::SimulationEvent;

/// A disk error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskError {
    /// ENOSPC: everything that was written before is there.
    Full,
    /// EIO of an fsync: any write since the last sync may be lost.
    Sync,
}

/// The largest jump of a date in ms.
pub(crate) const FURTHEST_JUMP_MS: u64 = 600_000;

impl Simulation {
    /// Schedules the failure of a disk at one of its next writes.
    pub(super) fn disk_fails(&mut self, error: DiskError) {
        let process = self.any_process();
        if self.is_down(process) {
            return;
        }
        let after = self.dice.faults.below(40);
        if let (Process::Agent(agent), DiskError::Full) = (process, error) {
            self.fill_agent_disk(agent, after * 2 * SECOND);
            // Its journal has reserved space, which is enough in half of the cases.
            if after.is_multiple_of(2) {
                return;
            }
        }
        let down_us = self.down_time();
        self.judge
            .record_fact(self.now_us, &Fact::Fault { what: format!("the disk of {process} is to fail: {error:?}") });
        let machine = self.machine_mut(process);
        machine.down_us = down_us;
        machine.loses_power = error == DiskError::Sync;
        machine.fails_at = Some(machine.disk.changes() + after);
        machine.disk.arm_error(after);
    }

    /// Lets the disk of an agent's attempts be full for a while. None starts there meanwhile, but all can end.
    fn fill_agent_disk(&mut self, agent: usize, length_us: u64) {
        let what = format!("the disk of {} is full for {} s", Process::Agent(agent), length_us / SECOND);
        self.judge.record_fact(self.now_us, &Fact::Fault { what });
        let until_us = self.now_us + length_us;
        self.runtimes[agent].disk_full_until_us = until_us;
        for at_us in [self.now_us + SECOND, until_us + SECOND] {
            self.queue.add(at_us, SimulationEvent::MeasureDisk { agent });
        }
    }

    /// Tells an agent whether its disk is full.
    pub(super) fn measure_disk(&mut self, agent: usize) {
        let is_full = self.now_us < self.runtimes[agent].disk_full_until_us;
        self.agent_takes(agent, Input::Disk { is_full });
    }

    /// Returns true if a process's disk has failed since the process started. Then the process must
    /// end.
    pub(super) fn disk_has_failed(&self, process: Process) -> bool {
        let machine = self.machine(process);
        machine.fails_at.is_some_and(|at| machine.disk.changes() > at)
    }

    /// Checks after a successful step of a process that its disk hasn't failed.
    pub(super) fn went_on(&mut self, process: Process) {
        if self.disk_has_failed(process) {
            self.machine_mut(process).fails_at = None;
            self.judge.record_fact(self.now_us, &Fact::WentOn { process });
        }
    }

    /// Interrupts some transfers of snapshots: the path between the two replicas is blocked for a
    /// while, or one of them crashes during the transfer.
    pub(super) fn copying_breaks(&mut self, from: usize, to: usize) {
        if self.calm || !self.dice.disk.chance(10) {
            return;
        }
        let (random, ends) = (&mut self.dice.disk, [Process::Replica(from), Process::Replica(to)]);
        let length_us = random.between(10 * MS, 4 * SECOND);
        let (dies, after, loses_power) = (random.index(3), random.below(20), random.chance(500));
        self.judge.record_fact(
            self.now_us,
            &Fact::Fault { what: format!("the copying of a snapshot to {} breaks", ends[1]) },
        );
        match ends.get(dies) {
            Some(process) => self.arm_crash(*process, Boundary::Persist(after), length_us, loses_power),
            None => {
                let number = self.net.add(Trouble::Blocked(vec![(ends[0], ends[1]), (ends[1], ends[0])]));
                self.queue.add(self.now_us + length_us, SimulationEvent::Heal(number));
            }
        }
    }

    /// Changes the date of a machine, or corrects it. Its monotonic clock isn't affected.
    pub(super) fn date_jumps(&mut self, furthest_ms: u64) {
        let process = self.any_process();
        let ahead_ms = self.dice.faults.between(0, 2 * furthest_ms) as i64 - furthest_ms as i64;
        self.judge.record_fact(
            self.now_us,
            &Fact::Fault { what: format!("the date of {process} is wrong by {ahead_ms} ms") },
        );
        self.machine_mut(process).clock.ahead_ms = ahead_ms;
    }

    /// Replaces a replica's disk, including its log and votes, by an empty one. This waits until an
    /// earlier replacement is complete, because data that a majority has lost can't be restored.
    pub(super) fn lose_disk(&mut self) {
        let replica = self.dice.faults.index(REPLICAS);
        if !self.all_vote() {
            return;
        }
        let down = self.down_time();
        self.arm_crash(Process::Replica(replica), Boundary::Now, down, false);
        self.judge.record_fact(self.now_us, &Fact::DiskLost { replica });
        self.replicas[replica].new_disk();
    }

    /// Replaces the machine of a cluster, with all that ran on it. The new one has the agent's
    /// certificate, but not its records.
    pub(super) fn replace_agent(&mut self) {
        let agent = self.dice.faults.index(AGENTS);
        let process = Process::Agent(agent);
        self.judge.record_fact(self.now_us, &Fact::Replaced { agent });
        if !self.is_down(process) {
            let down = self.down_time();
            self.arm_crash(process, Boundary::Now, down, false);
        }
        let gone = AttemptState::Failed {
            class: FailureClass::Infrastructure,
            message: "its machine is gone".into(),
            exit_code: None,
        };
        for attempt in self.runtimes[agent].vanish() {
            self.judge.record_fact(self.now_us, &Fact::Gone { cluster: agent, attempt, state: &gone });
        }
        let process = &mut self.agents[agent];
        process.incarnation = Incarnation(process.incarnation.0 + 1_000);
        process.machine.disk = SimDisk::new();
        process.machine.flip_bits = false;
        process.machine.has_old_disk = false;
    }

    /// Corrects all dates, and frees space on all disks.
    pub(super) fn mend_machines(&mut self) {
        for process in Process::all() {
            let ahead_ms = self.dice.setup.between(0, 1_000) as i64 - 500;
            let machine = self.machine_mut(process);
            machine.clock.ahead_ms = ahead_ms;
            machine.fails_at = None;
            machine.slow_until_us = 0;
        }
        for agent in 0..AGENTS {
            if std::mem::take(&mut self.runtimes[agent].disk_full_until_us) > self.now_us {
                self.queue.add(self.now_us, SimulationEvent::MeasureDisk { agent });
            }
        }
    }
}

/// The longest delay of a retry after a jump of the date, in µs. Time in the state never goes back.
pub(crate) const JUMP_US: u64 = FURTHEST_JUMP_MS * MS;
