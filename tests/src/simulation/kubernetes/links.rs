//! Connections between the agents that lead and their coordinators. Messages arrive in order.

use coordinator::replica::{Input, Output};
use coordinator::sessions::SessionId;
use protocol::control::{AgentMessage, CoordinatorMessage, Order};
use tokio::sync::mpsc::Receiver;
use tokio::sync::mpsc::error::TryRecvError;

use super::coordinator::REPLICA;
use super::judge::short;
use super::process::cluster;
use super::world::{MS, SECOND, World, WorldEvent};

/// An agent's connection to its coordinator.
pub(super) struct Link {
    session: u64,
    messages: Receiver<AgentMessage>,
    /// When the last message in each direction arrives.
    up_us: u64,
    down_us: u64,
}

fn told(order: &Order) -> String {
    match order {
        Order::Launch(launch) => format!("launch {}", short(launch.attempt)),
        Order::Resize(resize) => format!("resize {}", short(resize.attempt)),
        Order::Stop(stop) => format!("stop {} ({:?})", short(stop.attempt), stop.cause),
    }
}

impl World {
    /// Sends what an agent has for its coordinator. Connects it first if necessary.
    pub fn carry_up(&mut self, agent: usize) {
        let now_us = self.now_us;
        if self.links[agent].is_none() && now_us >= self.agents[agent].without_coordinator_until_us {
            let messages = self.agents[agent].process().filter(|process| process.has_core());
            let Some(messages) = messages.and_then(|process| process.connect(REPLICA)) else { return };
            self.sessions += 1;
            let session = self.sessions;
            self.links[agent] = Some(Link { session, messages, up_us: now_us, down_us: now_us });
            self.agents[agent].wake(now_us);
            let opened = Input::AgentOpened(SessionId(session), cluster());
            self.coordinator_takes(self.agents[agent].federation, opened);
        }
        loop {
            let Some(link) = &mut self.links[agent] else { return };
            match link.messages.try_recv() {
                Ok(message) => {
                    link.up_us = link.up_us.max(now_us + self.network.between(500, 3_000));
                    let (at_us, session) = (link.up_us, link.session);
                    self.at(at_us, WorldEvent::Up { agent, session, message });
                }
                Err(TryRecvError::Empty) => return,
                Err(TryRecvError::Disconnected) => return self.disconnect(agent),
            }
        }
    }

    /// Breaks an agent's connection to its coordinator.
    pub fn disconnect(&mut self, agent: usize) {
        let Some(link) = self.links[agent].take() else { return };
        if let Some(process) = self.agents[agent].process() {
            process.disconnect(REPLICA);
            // It connects again after a while.
            let again_us = self.now_us + self.network.between(100, 1_000) * MS;
            let until_us = &mut self.agents[agent].without_coordinator_until_us;
            *until_us = again_us.max(*until_us);
            self.agents[agent].wake(self.now_us);
        }
        self.coordinator_takes(self.agents[agent].federation, Input::AgentClosed(SessionId(link.session)));
    }

    fn is_open(&self, agent: usize, session: u64) -> bool {
        self.links[agent].as_ref().is_some_and(|link| link.session == session)
    }

    pub fn arrive_up(&mut self, agent: usize, session: u64, message: AgentMessage) {
        if !self.is_open(agent, session) {
            return;
        }
        match &message {
            AgentMessage::Report(report) => {
                let (attempt, state) = (short(report.attempt), &report.state);
                let text = format!("agent {} reports {attempt}: {state:?}", agent + 1);
                self.judge.tell(self.now_us, &text);
            }
            AgentMessage::Hello { last_command, attempts, .. } => {
                let held: Vec<String> = attempts.iter().map(|report| short(report.attempt)).collect();
                let text = format!("agent {} says hello: command {last_command}, attempts {held:?}", agent + 1);
                self.judge.tell(self.now_us, &text);
            }
            AgentMessage::LeaseRequest { .. }
            | AgentMessage::Capacity(_)
            | AgentMessage::Readings(_)
            | AgentMessage::Setup(_)
            | AgentMessage::Facts(_) => {}
        }
        self.coordinator_takes(self.agents[agent].federation, Input::Agent(SessionId(session), message));
    }

    pub fn arrive_down(&mut self, agent: usize, session: u64, message: CoordinatorMessage) {
        if !self.is_open(agent, session) {
            return;
        }
        if let CoordinatorMessage::Command { number, order, .. } = &message {
            self.judge.tell(self.now_us, &format!("agent {} hears command {number}: {}", agent + 1, told(order)));
        }
        if self.agents[agent].process().is_some_and(|process| process.deliver(REPLICA, message)) {
            self.agents[agent].wake(self.now_us);
        } else {
            self.disconnect(agent);
        }
    }

    /// Lets a federation's coordinator process an input, and carries out its outputs.
    pub fn coordinator_takes(&mut self, federation: usize, input: Input) {
        let outputs = self.federations[federation].coordinator.handle(self.now_us, input);
        for output in outputs {
            match output {
                Output::Agent(session, message) => self.send_down(session.0, message),
                Output::CloseAgent(session, reason) => {
                    if let Some(agent) = (0..self.links.len()).find(|agent| self.is_open(*agent, session.0)) {
                        self.judge.tell(self.now_us, &format!("agent {} is disconnected: {reason}", agent + 1));
                        self.disconnect(agent);
                    }
                }
                // Without a leader, the user tries again.
                Output::Proposed(request, Err(error)) => {
                    let workload = request.0 as usize;
                    self.judge.tell(self.now_us, &format!("a user is refused: {error}"));
                    if workload < self.federations[federation].workloads.len() {
                        self.at(self.now_us + SECOND, WorldEvent::Submit { federation, workload });
                    }
                }
                Output::Proposed(_, Ok(_))
                | Output::Changed(_)
                | Output::ReadReady(..)
                | Output::Peer(..)
                | Output::Encode(_)
                | Output::Plan(_) => {}
            }
        }
    }

    fn send_down(&mut self, session: u64, message: CoordinatorMessage) {
        let now_us = self.now_us;
        let Some(agent) = (0..self.links.len()).find(|agent| self.is_open(*agent, session)) else { return };
        let delay_us = self.network.between(500, 3_000);
        let Some(link) = &mut self.links[agent] else { return };
        link.down_us = link.down_us.max(now_us + delay_us);
        let at_us = link.down_us;
        self.at(at_us, WorldEvent::Down { agent, session, message });
    }
}
