//! Agents: the real cluster role and journal on a simulated disk. They run on every input and every
//! 50 ms.

use std::collections::VecDeque;

use agent::cluster::{Agent, AgentConfig, Input, Journal, Output};
use protocol::control::{AgentMessage, AttemptState, CoordinatorMessage, Order};
use protocol::ids::{AttemptId, CommandNumber, Incarnation, ReplicaId, Term};

use super::clock::Clock;
use super::facts::Fact;
use super::federation::Simulation;
use super::process::{Machine, OrderBoundary, Process, guarded};
use super::queue::SimulationEvent;
use super::runtime::RuntimeOrder;

/// The process of an agent.
pub(crate) struct AgentProcess {
    pub machine: Machine,
    pub core: Option<Agent>,
    pub config: AgentConfig,
    pub incarnation: Incarnation,
    /// The inputs that arrived during a pause.
    pub inbox: VecDeque<Input>,
}

/// An input of an agent that shows who leads.
struct LeaderMessage {
    replica: ReplicaId,
    term: Term,
    command: Option<(CommandNumber, Order)>,
}

/// Opens a journal and the cluster role.
pub(crate) fn open(
    disk: coordinator::raft::SimDisk,
    incarnation: Incarnation,
    config: &AgentConfig,
    recovered: Vec<(AttemptId, AttemptState)>,
    clock: Clock,
    at_us: u64,
) -> Result<(Agent, Vec<Output>), String> {
    let config = config.clone();
    let opened = guarded(move || -> Result<_, String> {
        let journal = Journal::open(disk, incarnation).map_err(|e| e.to_string())?;
        let (mono, unix) = (clock.mono(at_us), clock.unix(at_us));
        Agent::open(journal, config, recovered, mono, unix).map_err(|e| e.to_string())
    });
    opened.and_then(|opened| opened)
}

impl AgentProcess {
    /// Ends the process.
    pub fn die(&mut self) {
        self.machine.disk.crash();
        let core = self.core.take();
        // redb closes the database when it is dropped. That fails on a dead disk, which doesn't
        // matter.
        let _ = guarded(move || drop(core));
        self.inbox.clear();
    }
}

impl Simulation {
    /// Starts an agent. Returns false if its disk failed meanwhile.
    pub(super) fn start_agent(&mut self, agent: usize) -> bool {
        let recovered = self.runtimes[agent].recover();
        let process = &mut self.agents[agent];
        let (disk, clock) = (process.machine.disk.clone(), process.machine.clock);
        match open(disk, process.incarnation, &process.config, recovered, clock, self.now_us) {
            Ok((core, outputs)) => {
                process.core = Some(core);
                self.asked_nothing(agent);
                self.open_nodes(agent);
                if self.now_us < self.runtimes[agent].disk_full_until_us {
                    self.queue.add(self.now_us, SimulationEvent::MeasureDisk { agent });
                }
                self.carry_out_agent(agent, outputs);
                for attempt in Vec::from_iter(self.runtimes[agent].live()) {
                    self.tell_progress(agent, attempt);
                }
                true
            }
            Err(_) if process.machine.disk.has_crashed() || self.disk_has_failed(Process::Agent(agent)) => false,
            Err(cause) => {
                self.judge.record_fact(self.now_us, &Fact::Died { process: Process::Agent(agent), cause });
                false
            }
        }
    }

    /// Delivers an input now, or after the process has resumed.
    pub(super) fn agent_takes(&mut self, agent: usize, input: Input) {
        let process = &mut self.agents[agent];
        if process.machine.paused {
            process.inbox.push_back(input);
            return;
        }
        let heard = self.heard(agent, &input);
        let process = &mut self.agents[agent];
        let (clock, at_us) = (process.machine.clock, self.now_us);
        let Some(core) = process.core.as_mut() else { return };
        match guarded(|| core.step(clock.mono(at_us), clock.unix(at_us), input)) {
            Ok(Ok(outputs)) => {
                let leader = core.leader();
                if let Some(LeaderMessage { replica, term, command }) = &heard {
                    let command = command.as_ref().map(|(number, order)| (*number, order));
                    let (replica, term) = (*replica, *term);
                    self.judge.record_fact(at_us, &Fact::AgentHeard { agent, replica, term, command });
                }
                self.judge.record_fact(at_us, &Fact::AgentFollows { agent, leader });
                self.went_on(Process::Agent(agent));
                self.carry_out_agent(agent, outputs);
            }
            Ok(Err(error)) => self.dies(Process::Agent(agent), error.to_string()),
            Err(panic) => self.dies(Process::Agent(agent), panic),
        }
    }

    fn heard(&mut self, agent: usize, input: &Input) -> Option<LeaderMessage> {
        match input {
            Input::FromCoordinator { replica, message: CoordinatorMessage::Command { number, term, order } } => {
                Some(LeaderMessage { replica: *replica, term: *term, command: Some((*number, order.clone())) })
            }
            Input::FromCoordinator { replica, message: CoordinatorMessage::Lease { nonce, term, .. } } => {
                let answers = self.answers_request(agent, *replica, *nonce);
                answers.then_some(LeaderMessage { replica: *replica, term: *term, command: None })
            }
            Input::Disconnected { replica } => {
                self.gives_up_requests(agent, *replica);
                None
            }
            _ => None,
        }
    }

    fn carry_out_agent(&mut self, agent: usize, outputs: Vec<Output>) {
        let life = self.agents[agent].machine.life;
        for output in outputs {
            if self.agents[agent].machine.life != life || self.dies_before_output(Process::Agent(agent)) {
                return;
            }
            match output {
                Output::Send { replica, message } => {
                    let said = match &message {
                        AgentMessage::LeaseRequest { .. } => None,
                        message => Some(message.clone()),
                    };
                    let session = self.send_up(agent, replica, message);
                    if let (Some(message), Some(session)) = (said, session) {
                        self.judge.record_fact(self.now_us, &Fact::AgentSays { agent, session, message: &message });
                    }
                }
                Output::Start { order, assignment, .. } => {
                    let attempt = order.attempt;
                    self.judge.record_fact(self.now_us, &Fact::StartOrdered { agent, attempt });
                    if self.dies_at_order(agent, OrderBoundary::BeforeGiven) {
                        return;
                    }
                    self.give_order(agent, RuntimeOrder::Start(order, assignment));
                }
                Output::Resize { order, assignment, leaving, grace_ms, .. } => {
                    if self.dies_at_order(agent, OrderBoundary::BeforeGiven) {
                        return;
                    }
                    self.give_order(agent, RuntimeOrder::Resize(order, assignment, leaving, grace_ms));
                }
                Output::Relocate { .. } => unreachable!("only pods leave their planned nodes"),
                Output::Stop { attempt, grace_ms } => {
                    self.judge.record_fact(self.now_us, &Fact::StopOrdered { agent, attempt });
                    let boundaries = [OrderBoundary::BeforeGiven, OrderBoundary::BeforeStop];
                    if boundaries.into_iter().any(|at| self.dies_at_order(agent, at)) {
                        return;
                    }
                    self.give_order(agent, RuntimeOrder::Stop(attempt, grace_ms));
                }
                Output::ExtendPermission { attempt, until } => {
                    let until_us = self.in_virtual_time(agent, until);
                    self.give_order(agent, RuntimeOrder::LetGoOn(attempt, until_us));
                }
                Output::Forget { attempt } => self.give_order(agent, RuntimeOrder::Forget(attempt)),
                // The simulation has no node role, because nodes are declared.
                Output::WantFullFrame { .. } | Output::EndNode { .. } => {}
            }
        }
    }
}
