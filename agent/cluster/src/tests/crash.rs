//! A power failure at every write and sync of the journal, and restarts at every step. No attempt
//! runs twice or unowned, every attempt has a single end, and no report is ever retracted.

use std::collections::{BTreeMap, VecDeque};

use super::*;

/// A minimal coordinator and runtime. Both outlive the agent.
#[derive(Default)]
struct SimulatedPeers {
    commands: Vec<Order>,
    starts: BTreeMap<AttemptId, u32>,
    runtime: BTreeMap<AttemptId, AttemptState>,
    committed: BTreeMap<AttemptId, AttemptReport>,
    said: BTreeMap<(AttemptId, u64), AttemptState>,
    inputs: VecDeque<Input>,
    now: u64,
    broken: Vec<String>,
}

impl SimulatedPeers {
    fn new() -> Self {
        Self { commands: vec![launch(1, 2, 2), launch(2, 1, 2), stop(2), stop(7), launch(3, 1, 8)], ..Self::default() }
    }

    fn hear(&mut self, report: &AttemptReport) {
        let before = self.said.insert((report.attempt, report.revision), report.state.clone());
        if before.is_some_and(|b| b != report.state) {
            self.broken.push(format!("revision {} of {} was taken back", report.revision, report.attempt));
        }
        if self.committed.get(&report.attempt).is_some_and(|c| c.state.is_final() && c.state != report.state) {
            self.broken.push(format!("the end of {} was taken back", report.attempt));
        }
        let newest = self.committed.get(&report.attempt).is_none_or(|c| c.revision < report.revision);
        if newest {
            self.committed.insert(report.attempt, report.clone());
        }
        let message = CoordinatorMessage::ReportCommitted { attempt: report.attempt, revision: report.revision };
        self.inputs.push_back(Input::FromCoordinator { replica: R1, message });
    }

    fn carry_out(&mut self, out: Vec<Output>) {
        for o in out {
            match o {
                Output::Send { message: AgentMessage::Hello { attempts, .. }, .. } => {
                    attempts.iter().for_each(|r| self.hear(r));
                }
                Output::Send { message: AgentMessage::LeaseRequest { nonce }, .. } => {
                    self.inputs.push_back(lease(R1, nonce, 3, 30_000));
                    // A leader sends the outstanding commands once a session has started.
                    let open: Vec<_> = (1u64..).zip(self.commands.clone()).collect();
                    for (number, order) in open {
                        let id = match &order {
                            Order::Launch(l) => l.attempt,
                            Order::Stop(s) => s.attempt,
                            Order::Resize(r) => r.attempt,
                        };
                        if self.committed.get(&id).is_none_or(|c| !c.state.is_final()) {
                            self.inputs.push_back(command(R1, number, 3, order));
                        }
                    }
                }
                Output::Send { message: AgentMessage::Report(r), .. } => self.hear(&r),
                Output::Start { order, .. } => {
                    *self.starts.entry(order.attempt).or_default() += 1;
                    self.runtime.insert(order.attempt, AttemptState::Running);
                    self.inputs.push_back(Input::Runtime { attempt: order.attempt, state: AttemptState::Running });
                }
                Output::Stop { attempt, .. } if self.runtime.get(&attempt).is_some_and(|s| !s.is_final()) => {
                    self.end(attempt, AttemptState::Stopped);
                }
                Output::Forget { attempt } => {
                    self.runtime.remove(&attempt);
                }
                _ => {}
            }
        }
    }

    fn end(&mut self, attempt: AttemptId, state: AttemptState) {
        self.runtime.insert(attempt, state.clone());
        self.inputs.push_back(Input::Runtime { attempt, state });
    }

    /// Steps until nothing is left to do, but at most `steps` times. Returns false if the journal
    /// failed.
    fn drive(&mut self, agent: &mut Agent, steps: usize) -> bool {
        for _ in 0..steps {
            let input = match self.inputs.pop_front() {
                Some(input) => input,
                None => {
                    // Running attempts end by themselves eventually, except the one that waits to
                    // be stopped.
                    let Some((&id, _)) = self.runtime.iter().find(|(a, s)| !s.is_final() && **a != attempt(2)) else {
                        return true;
                    };
                    self.end(id, AttemptState::Succeeded);
                    continue;
                }
            };
            self.now += 10;
            match agent.step(MonotonicMs(self.now), UNIX, input) {
                Ok(out) => self.carry_out(out),
                Err(_) => return false,
            }
        }
        true
    }

    /// Ends the agent, which loses all messages on their way to it, and starts it again.
    fn restart(&mut self, disk: &Disk) -> Option<Agent> {
        self.inputs.clear();
        let journal = Journal::open(disk.clone(), Incarnation(9)).ok()?;
        let found = self.runtime.clone().into_iter().collect();
        let (agent, out) =
            Agent::open(journal, config(), found, MonotonicMs(self.now), UnixMs(UNIX.0 + self.now)).ok()?;
        self.carry_out(out);
        self.inputs.push_back(Input::Connected { replica: R1 });
        Some(agent)
    }

    fn faults(mut self) -> Vec<String> {
        for (attempt, times) in &self.starts {
            if *times > 1 {
                self.broken.push(format!("{attempt} started {times} times"));
            }
        }
        for workload in [1, 2, 3, 7] {
            if !self.committed.get(&attempt(workload)).is_some_and(|c| c.state.is_final()) {
                self.broken.push(format!("{} came to no end", attempt(workload)));
            }
        }
        for (attempt, state) in self.runtime {
            if !state.is_final() {
                self.broken.push(format!("{attempt} is left running"));
            }
        }
        self.broken
    }
}

/// Returns all violations after a power failure at each write, and after a kill after each step.
fn faults_of_all_crashes() -> Vec<String> {
    let disk = Disk::default();
    let mut world = SimulatedPeers::new();
    let mut agent = world.restart(&disk).unwrap();
    assert!(world.drive(&mut agent, 1_000));
    drop(agent);
    let writes = disk.writes();
    assert!(writes > 50, "only {writes} writes: the scenario does nothing");
    let mut found = world.faults();
    for write in 0..writes {
        for keep_unsynced in [false, true] {
            let disk = Disk::default();
            disk.fail_from(write);
            let mut world = SimulatedPeers::new();
            if let Some(mut agent) = world.restart(&disk) {
                world.drive(&mut agent, 1_000);
            }
            let mut agent = world.restart(&disk.crash(keep_unsynced)).expect("the journal opens after a power cut");
            assert!(world.drive(&mut agent, 1_000));
            found.extend(world.faults().into_iter().map(|f| format!("write {write}: {f}")));
        }
    }
    for steps in 0..60 {
        let disk = Disk::default();
        let mut world = SimulatedPeers::new();
        let mut agent = world.restart(&disk).unwrap();
        world.drive(&mut agent, steps);
        drop(agent);
        let mut agent = world.restart(&disk.crash(false)).unwrap();
        assert!(world.drive(&mut agent, 1_000));
        found.extend(world.faults().into_iter().map(|f| format!("after {steps} steps: {f}")));
    }
    found
}

#[test]
fn crashes_never_lose_or_duplicate_attempts() {
    assert_eq!(faults_of_all_crashes(), Vec::<String>::new());
}

#[cfg(feature = "planted")]
#[test]
fn planted_journal_bugs_are_detected() {
    // Of a journal that lacks its last commit, only the simulation finds the consequences.
    for bug in ["launch-twice", "forget-stop"] {
        crate::planted::select(Some(bug));
        let found = faults_of_all_crashes();
        crate::planted::select(None);
        assert!(!found.is_empty(), "{bug} was not found");
    }
}

#[test]
fn crash_before_start_is_infrastructure_failure() {
    let disk = Disk::default();
    let mut a = open(&disk, vec![]).0;
    connect(&mut a, 0, R1, 1, 30_000);
    assert_eq!(starts(&step(&mut a, 1, command(R1, 1, 1, launch(1, 1, 8)))), [attempt(1)]);
    drop(a); // Killed before the start was carried out: the runtime doesn't know the attempt.
    let (mut a, out) = open(&disk.crash(false), vec![]);
    assert!(starts(&out).is_empty());
    let report = a.attempts().next().unwrap().clone();
    assert!(report.revision > 1);
    let AttemptState::Failed { class, .. } = report.state else { panic!("{report:?}") };
    assert_eq!(class, protocol::errors::FailureClass::Infrastructure);
    connect(&mut a, 1, R1, 1, 30_000);
    assert!(starts(&step(&mut a, 2, command(R1, 1, 1, launch(1, 1, 8)))).is_empty());
    assert_eq!(starts(&step(&mut a, 3, command(R1, 2, 1, launch(2, 1, 8)))), [attempt(2)], "its devices are free");
}

#[test]
fn recovery_keeps_allocations_and_stops_orphans() {
    let disk = Disk::default();
    let mut a = open(&disk, vec![]).0;
    connect(&mut a, 0, R1, 1, 30_000);
    step(&mut a, 1, command(R1, 1, 1, launch(1, 1, 6)));
    drop(a);
    let found = vec![
        (attempt(1), AttemptState::Running),
        (attempt(5), AttemptState::Running),
        (attempt(6), AttemptState::Succeeded),
    ];
    let disk = disk.crash(false);
    let (a, out) = open(&disk, found);
    let stops = [Output::Stop { attempt: attempt(5), grace_ms: 5_000 }];
    assert_eq!(out, stops);
    drop(a); // Killed before anybody heard of it.
    let found = vec![(attempt(1), AttemptState::Running), (attempt(5), AttemptState::Running)];
    let (mut a, out) = open(&disk.crash(false), found);
    assert_eq!(out, stops);
    let ended = |a: &Agent| a.attempts().filter(|r| r.state.is_final()).map(|r| r.attempt).collect::<Vec<_>>();
    assert_eq!(ended(&a), [attempt(6)]);
    connect(&mut a, 0, R1, 1, 30_000);
    for workload in [5_u32, 6] {
        let order = command(R1, u64::from(workload), 1, launch(workload.into(), 1, 1));
        assert_eq!(starts(&step(&mut a, 0, order)), [], "it was started before");
    }
    step(&mut a, 0, Input::Runtime { attempt: attempt(5), state: AttemptState::Stopped });
    assert_eq!(ended(&a), [attempt(5), attempt(6)]);
    let out = step(&mut a, 1, command(R1, 7, 1, launch(2, 1, 3)));
    assert!(starts(&out).is_empty(), "6 of 8 devices are still held");
    assert_eq!(starts(&step(&mut a, 2, command(R1, 8, 1, launch(3, 1, 2)))), [attempt(3)]);
    assert_eq!(a.assignment(attempt(3)).unwrap().members[0].devices, [6, 7]);
}

#[test]
fn journal_failure_halts_agent_without_output() {
    let disk = Disk::default();
    let mut a = open(&disk, vec![]).0;
    connect(&mut a, 0, R1, 1, 30_000);
    disk.fail_from(0);
    assert!(a.step(MonotonicMs(1), UNIX, command(R1, 1, 1, launch(1, 1, 1))).is_err());
    assert!(matches!(a.step(MonotonicMs(2), UNIX, Input::Tick), Err(StepError::Dead)));
}
