//! The kinds of faults. Their times are drawn from the seed before the simulation starts
//! (`schedule`), and their details when they occur.

use super::clock::{MS, SECOND};
use super::facts::Fact;
use super::federation::Simulation;
use super::hazards::Hazard;
use super::machine_faults::{DiskError, FURTHEST_JUMP_MS};
use super::network::{Trouble, Weather};
use super::process::{AGENTS, Boundary, OrderBoundary, Process, REPLICAS};
use super::queue::SimulationEvent;
use super::random::Random;
use super::schedule::Schedule;

/// A kind of fault.
// Covers: faults 1, 2, 3, 4, 6, 7, 8, 9, 10, 12, 14, 17, 18, 19, 21, 23, 27.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Two groups of processes can't communicate.
    Partition,
    /// Messages from one group to another are blocked in one direction.
    OneWay,
    /// Two replicas can't communicate with each other, but both can with the third.
    Bridge,
    /// The leader is isolated from its peers, and its streams to agents stall.
    IsolateLeader,
    /// The leader's streams to agents stall. Then it is isolated from its peers, and its earlier
    /// messages to agents arrive.
    StaleLeader,
    /// A cluster's agent is isolated from all replicas.
    IsolateAgent,
    /// Messages are lost, delayed, duplicated and reordered.
    Weather,
    /// A process crashes at a random boundary.
    Crash,
    /// The leader crashes at a random boundary.
    CrashLeader,
    /// An agent crashes while it gives an order to its runtime.
    CrashAtOrder,
    /// All processes crash at once.
    CrashAll,
    /// A process is paused.
    Pause,
    /// Connections of agents break.
    BreakLinks,
    /// A process crashes, and bits on its disk flip before it restarts.
    FlipBits,
    /// A disk is full at one of its next writes. An agent's stays full for up to 80 s.
    DiskFull,
    /// A sync of a disk fails.
    SyncFails,
    /// A replica's disk is replaced by an empty one.
    LoseDisk,
    /// The date of a machine jumps.
    DateJumps,
    /// A cluster's machine is replaced, and the agent's records are lost.
    ReplaceAgent,
    /// An old copy of a replica's disk is put back.
    OldReplicaDisk,
    /// An old copy of an agent's disk is put back.
    OldAgentDisk,
    /// The date of a machine is off by days.
    FarDate,
    /// The syncs of a replica's disk take up to a second.
    SlowDisk,
    /// Queues of messages to agents are short, and agents whose queue is full are disconnected.
    ShortQueues,
    /// A leader plans placements that it will only propose after it was deposed.
    LatePlan,
}

use Fault as F;

/// The kinds with their relative frequencies.
pub(crate) const KINDS: [(Fault, u64); 24] = [
    (F::Partition, 3),
    (F::OneWay, 2),
    (F::Bridge, 1),
    (F::IsolateLeader, 3),
    (F::StaleLeader, 2),
    (F::IsolateAgent, 2),
    (F::Weather, 3),
    (F::Crash, 8),
    (F::CrashLeader, 3),
    (F::CrashAtOrder, 4),
    (F::CrashAll, 1),
    (F::Pause, 3),
    (F::BreakLinks, 3),
    (F::FlipBits, 2),
    (F::DiskFull, 2),
    (F::SyncFails, 2),
    (F::LoseDisk, 2),
    (F::DateJumps, 2),
    (F::ReplaceAgent, 2),
    (F::OldReplicaDisk, 2),
    (F::OldAgentDisk, 2),
    (F::FarDate, 1),
    (F::SlowDisk, 2),
    (F::ShortQueues, 2),
];

impl Fault {
    /// Returns the kind with this name.
    pub fn named(name: &str) -> Option<Fault> {
        KINDS.iter().map(|(kind, _)| *kind).find(|kind| format!("{kind:?}") == name)
    }

    /// Returns the hazard that this kind of fault belongs to, if any.
    pub fn hazard(self) -> Option<Hazard> {
        match self {
            F::OldReplicaDisk => Some(Hazard::OldReplicaDisk),
            F::OldAgentDisk => Some(Hazard::OldAgentDisk),
            F::FarDate => Some(Hazard::FarDate),
            _ => None,
        }
    }
}

/// A day in ms.
const DAY_MS: u64 = 86_400_000;
/// The random stream of the first fault. Lower numbers belong to parts of the simulation.
const FIRST_STREAM: u64 = 1_000;

fn both_ways(left: &[Process], right: &[Process]) -> Vec<(Process, Process)> {
    left.iter().flat_map(|l| right.iter().flat_map(move |r| [(*l, *r), (*r, *l)])).collect()
}

impl Simulation {
    fn length(&mut self) -> u64 {
        Schedule::length(&mut self.dice.faults)
    }

    pub(super) fn any_process(&mut self) -> Process {
        match self.dice.faults.index(REPLICAS + AGENTS) {
            n if n < REPLICAS => Process::Replica(n),
            n => Process::Agent(n - REPLICAS),
        }
    }

    fn leader(&self) -> Option<usize> {
        self.replicas.iter().position(|r| r.core.as_ref().is_some_and(|core| core.leading_term().is_some()))
    }

    /// Blocks these directions for a while.
    fn block(&mut self, what: &str, pairs: Vec<(Process, Process)>) {
        let length = self.length();
        let seconds = length as f64 / SECOND as f64;
        let shown: Vec<String> = pairs.iter().map(|(from, to)| format!("{from} to {to}")).collect();
        let what = format!("{what} for {seconds:.1} s: {}", shown.join(", "));
        self.judge.record_fact(self.now_us, &Fact::Fault { what });
        let number = self.net.add(Trouble::Blocked(pairs));
        self.queue.add(self.now_us + length, SimulationEvent::Heal(number));
    }

    /// Starts a fault. Its details are drawn from a separate stream, so that they don't change if
    /// another fault is left out.
    pub(super) fn strike(&mut self, number: usize, fault: Fault) {
        if self.calm {
            return;
        }
        self.dice.faults = Random::new(self.seed, FIRST_STREAM + number as u64);
        if fault != F::LatePlan {
            self.struck.push(fault);
            self.judge.fault_began(fault);
        }
        match fault {
            F::Partition => self.partition(),
            F::OneWay => self.one_way(),
            F::Bridge => {
                let middle = self.dice.faults.index(REPLICAS);
                let (a, b) = (Process::Replica((middle + 1) % 3), Process::Replica((middle + 2) % 3));
                self.block("a bridge", vec![(a, b), (b, a)]);
            }
            F::IsolateLeader => self.isolate_leader(),
            F::StaleLeader => self.stale_leader(),
            F::IsolateAgent => {
                let agent = Process::Agent(self.dice.faults.index(AGENTS));
                let replicas: Vec<Process> = (0..REPLICAS).map(Process::Replica).collect();
                self.block("an agent is cut off", both_ways(&[agent], &replicas));
            }
            F::Weather => self.weather(),
            F::Crash => {
                let process = self.any_process();
                self.crash_somewhere(process);
            }
            F::CrashLeader => {
                if let Some(leader) = self.leader() {
                    self.crash_somewhere(Process::Replica(leader));
                }
            }
            F::CrashAtOrder => {
                let chosen = self.dice.faults.index(AGENTS);
                let all = [OrderBoundary::BeforeGiven, OrderBoundary::BeforeStop, OrderBoundary::Taken];
                let at = all[self.dice.faults.index(3)];
                let (down, loses_power) = (self.down_time(), self.dice.faults.chance(500));
                // Stops are so rare that a single agent would hardly ever get one in time.
                let agents = (0..AGENTS).filter(|agent| *agent == chosen || at == OrderBoundary::BeforeStop);
                for process in agents.map(Process::Agent) {
                    let what = format!("{process} is to crash: {at:?}");
                    self.judge.record_fact(self.now_us, &Fact::Fault { what });
                    self.arm_crash(process, Boundary::Order(at), down, loses_power);
                }
            }
            F::CrashAll => self.crash_all(),
            F::Pause => self.pause_one(),
            F::BreakLinks => {
                self.judge.record_fact(self.now_us, &Fact::Fault { what: "connections break".into() });
                let per_mille = [300, 1000][self.dice.faults.index(2)];
                self.break_links(per_mille);
            }
            F::FlipBits => {
                let process = self.any_process();
                let down = self.down_time();
                self.machine_mut(process).flip_bits = true;
                self.arm_crash(process, Boundary::Now, down, false);
            }
            F::DiskFull => self.disk_fails(DiskError::Full),
            F::SyncFails => self.disk_fails(DiskError::Sync),
            F::LoseDisk => self.lose_disk(),
            F::DateJumps => {
                let furthest_ms = [2_000, 60_000, FURTHEST_JUMP_MS][self.dice.faults.index(3)];
                self.date_jumps(furthest_ms);
            }
            F::FarDate => {
                let days = self.dice.faults.between(1, 10);
                self.date_jumps(days * DAY_MS);
            }
            F::OldReplicaDisk => {
                let replica = self.dice.faults.index(REPLICAS);
                self.copy_disk(Process::Replica(replica));
            }
            F::OldAgentDisk => {
                let agent = self.dice.faults.index(AGENTS);
                self.copy_disk(Process::Agent(agent));
            }
            F::SlowDisk => {
                let (replica, length_us) = (self.dice.faults.index(REPLICAS), self.length());
                let what = format!("the disk of {} is slow", Process::Replica(replica));
                self.judge.record_fact(self.now_us, &Fact::Fault { what });
                self.replicas[replica].machine.slow_until_us = self.now_us + length_us;
            }
            F::ShortQueues => {
                let (most, length_us) = (self.dice.faults.index(4), self.length());
                let what = format!("queues to agents have room for {} messages", most + 1);
                self.judge.record_fact(self.now_us, &Fact::Fault { what });
                let number = self.net.add(Trouble::ShortQueues(most + 1));
                self.queue.add(self.now_us + length_us, SimulationEvent::Heal(number));
            }
            F::ReplaceAgent => self.replace_agent(),
            F::LatePlan => self.hold_binding(),
        }
    }

    fn partition(&mut self) {
        let sides: u64 = self.dice.faults.between(1, (1 << (REPLICAS + AGENTS)) - 2);
        let (left, right): (Vec<Process>, Vec<Process>) = Process::all().partition(|p| sides >> p.row() & 1 == 1);
        self.block("a partition", both_ways(&left, &right));
    }

    fn one_way(&mut self) {
        let from = self.any_process();
        let others: Vec<Process> = Process::all().filter(|p| *p != from).collect();
        let to: Vec<Process> = match self.dice.faults.index(3) {
            0 => others,
            1 => others.into_iter().filter(|p| matches!(p, Process::Replica(_))).collect(),
            _ => vec![others[self.dice.faults.index(others.len())]],
        };
        let outward = self.dice.faults.chance(500);
        let pairs = to.into_iter().map(|to| if outward { (from, to) } else { (to, from) }).collect();
        self.block("a one-way partition", pairs);
    }

    fn isolate_leader(&mut self) {
        let Some(leader) = self.leader() else { return };
        let me = Process::Replica(leader);
        let peers: Vec<Process> = (0..REPLICAS).filter(|n| *n != leader).map(Process::Replica).collect();
        let mut pairs = both_ways(&[me], &peers);
        if self.dice.faults.chance(700) {
            pairs.extend((0..AGENTS).map(|n| (me, Process::Agent(n))));
        }
        self.block("the leader is cut off", pairs);
    }

    fn stale_leader(&mut self) {
        // Commands are rare, so a stall at a random time would seldom delay one.
        if self.dice.faults.chance(700) {
            self.links.stall_at_command = Some(self.dice.faults.clone());
        } else if let Some(leader) = self.leader() {
            self.stall_and_depose(leader, self.dice.faults.clone());
        }
    }

    /// Delays a leader's messages to the agents until another replica leads.
    pub(super) fn stall_and_depose(&mut self, leader: usize, mut random: Random) {
        let me = Process::Replica(leader);
        let agents = (0..AGENTS).map(|n| (me, Process::Agent(n))).collect();
        let peers: Vec<Process> = (0..REPLICAS).filter(|n| *n != leader).map(Process::Replica).collect();
        self.judge.record_fact(self.now_us, &Fact::Fault { what: format!("what {me} says as a leader comes late") });
        // Another replica leads within a second. The streams must not time out before that.
        let deposed_us = self.now_us + random.between(100 * MS, 800 * MS);
        let heard_us = deposed_us + random.between(800 * MS, 1_600 * MS);
        let back_us = heard_us + random.between(300 * MS, 4 * SECOND);
        let stall = self.net.add(Trouble::Blocked(agents));
        self.queue.add(heard_us, SimulationEvent::Heal(stall));
        let apart = both_ways(&[me], &peers);
        self.queue.add(deposed_us, SimulationEvent::Trouble { trouble: Trouble::Blocked(apart), until_us: back_us });
    }

    /// Starts the delayed part of a fault.
    pub(super) fn trouble(&mut self, trouble: Trouble, until_us: u64) {
        if !self.calm {
            let number = self.net.add(trouble);
            self.queue.add(until_us, SimulationEvent::Heal(number));
        }
    }

    fn weather(&mut self) {
        let random = &mut self.dice.faults;
        let weather = Weather {
            lost: [0, 50, 300][random.index(3)],
            twice: [0, 50, 300][random.index(3)],
            slowest_us: [2 * MS, 50 * MS, 400 * MS][random.index(3)],
        };
        let length = self.length();
        self.judge.record_fact(self.now_us, &Fact::Fault { what: format!("{weather:?}") });
        let number = self.net.add(Trouble::Weather(weather));
        self.queue.add(self.now_us + length, SimulationEvent::Heal(number));
    }

    fn crash_somewhere(&mut self, process: Process) {
        let random = &mut self.dice.faults;
        let boundary = match (random.index(6), process) {
            (0, _) => Boundary::Now,
            (1 | 2, _) => Boundary::Persist(random.below(40)),
            (3, _) | (_, Process::Replica(_)) => Boundary::Send(random.index(8)),
            (4, _) => Boundary::Order(OrderBoundary::BeforeGiven),
            _ => Boundary::Order(OrderBoundary::Taken),
        };
        let loses_power = random.chance(500);
        let down = self.down_time();
        self.judge.record_fact(self.now_us, &Fact::Fault { what: format!("{process} is to crash: {boundary:?}") });
        self.arm_crash(process, boundary, down, loses_power);
    }

    fn crash_all(&mut self) {
        self.judge.record_fact(self.now_us, &Fact::Fault { what: "everything crashes".into() });
        let loses_power = self.dice.faults.chance(500);
        for process in Process::all() {
            let down = self.down_time();
            self.arm_crash(process, Boundary::Now, down, loses_power);
        }
    }

    fn pause_one(&mut self) {
        let process = match self.leader().filter(|_| self.dice.faults.chance(400)) {
            Some(leader) => Process::Replica(leader),
            None => self.any_process(),
        };
        let length = self.length();
        let what = format!("{process} pauses for {:.1} s", length as f64 / SECOND as f64);
        self.judge.record_fact(self.now_us, &Fact::Fault { what });
        self.pause(process, length);
    }
}
