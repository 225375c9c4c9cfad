//! The thread that owns the cluster role: it collects inputs, steps the role and carries out its
//! outputs.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::{Duration, SystemTime};

use protocol::control::{AgentMessage, AttemptState, CoordinatorMessage};
use protocol::ids::{AttemptId, ReplicaId, UnixMs};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::cordons::Cordons;
use super::health::Health;
use super::nodes::NodeHandle;
use super::orders::RuntimeOrder;
use crate::clock;
use crate::cluster::{Agent, AgentConfig, Input, Journal, NodeInput, NodeSession, OpenError, Output, StepError};
use crate::kube::leadership::{self, Terms};

/// Time between two ticks.
const TICK: Duration = Duration::from_millis(50);

/// An event from a connection or the runtime.
pub enum CoreEvent {
    /// A connection to a coordinator replica is established. Messages to the replica go into this
    /// queue.
    LinkUp(ReplicaId, mpsc::Sender<AgentMessage>),
    /// A node's session started. The handle sends requests to that node.
    NodeUp(NodeSession, NodeHandle),
    /// An input for the cluster role.
    Input(Input),
}

/// The cluster role with its connections.
pub struct Core {
    agent: Agent,
    first: Vec<Output>,
    events: mpsc::Receiver<CoreEvent>,
    orders: mpsc::UnboundedSender<RuntimeOrder>,
    /// The leadership term, if the agent has replicas. It permits this one to act.
    terms: Option<Terms>,
    links: BTreeMap<ReplicaId, mpsc::Sender<AgentMessage>>,
    nodes: BTreeMap<NodeSession, NodeHandle>,
    health: Health,
}

impl Core {
    /// Resumes from the journal.
    pub fn open(
        journal: Journal,
        config: AgentConfig,
        recovered: Vec<(AttemptId, AttemptState)>,
        events: mpsc::Receiver<CoreEvent>,
        orders: mpsc::UnboundedSender<RuntimeOrder>,
        terms: Option<Terms>,
        health: Health,
    ) -> Result<Self, OpenError> {
        let (agent, first) = Agent::open(journal, config, recovered, clock::monotonic(), unix_now())?;
        Ok(Self { agent, first, events, orders, terms, links: BTreeMap::new(), nodes: BTreeMap::new(), health })
    }

    /// Starts the thread and returns it. If the journal fails, the whole process ends: only the
    /// durable state counts, and the next start reads it.
    pub fn start(mut self, stop: CancellationToken) -> std::io::Result<Option<std::thread::JoinHandle<()>>> {
        #[cfg(feature = "planted")]
        if crate::simulated::is_current() {
            // A simulated process has a single thread.
            tokio::spawn(async move {
                if let Err(error) = self.run_until_stopped(&stop).await {
                    crate::simulated::end(&error.to_string());
                }
            });
            return Ok(None);
        }
        let thread = std::thread::Builder::new().name("agent-core".into()).spawn(move || {
            let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.run(&stop)));
            match outcome {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    // `eprintln!` would panic if stderr is on the same full disk. The line is
                    // written in one piece, because another role may end this process at any
                    // moment.
                    let line = format!("the agent can't continue: {error}\n");
                    let _ = std::io::stderr().write_all(line.as_bytes());
                    // The line explains the error, so no core dump is needed as after a panic.
                    std::process::exit(1);
                }
                Err(_) => std::process::abort(),
            }
        })?;
        Ok(Some(thread))
    }

    fn run(&mut self, stop: &CancellationToken) -> Result<(), StepError> {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => runtime,
            Err(error) => panic!("no timer for the agent's core: {error}"),
        };
        runtime.block_on(self.run_until_stopped(stop))
    }

    async fn run_until_stopped(&mut self, stop: &CancellationToken) -> Result<(), StepError> {
        self.exit_unless_leader();
        for output in std::mem::take(&mut self.first) {
            self.carry_out(output);
        }
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut cordons = Cordons::default();
        // A new leader sends its orders before the agent has a lease from it.
        let mut orders_term = self.agent.term();
        while !stop.is_cancelled() {
            self.health.record_step(self.nodes.len(), self.events.len());
            let input = tokio::select! {
                biased;
                _ = ticks.tick() => Input::Tick,
                event = self.events.recv() => match event {
                    None => return Ok(()),
                    Some(CoreEvent::LinkUp(replica, queue)) => {
                        self.links.insert(replica, queue);
                        Input::Connected { replica }
                    }
                    Some(CoreEvent::NodeUp(session, handle)) => {
                        let input = NodeInput::Opened { node: handle.node.clone() };
                        self.nodes.insert(session, handle);
                        Input::Node { session, input }
                    }
                    Some(CoreEvent::Input(input)) => {
                        match &input {
                            Input::Disconnected { replica } => drop(self.links.remove(replica)),
                            Input::Node { session, input: NodeInput::Closed } => drop(self.nodes.remove(session)),
                            _ => {}
                        }
                        input
                    }
                },
                () = stop.cancelled() => return Ok(()),
            };
            if let Some(nodes) = cordons.observe(&input) {
                let _ = self.orders.send(RuntimeOrder::Cordon(nodes));
            }
            if let Input::FromCoordinator { message: CoordinatorMessage::NodeOrders { term, orders }, .. } = &input
                && *term >= orders_term.max(self.agent.term())
            {
                orders_term = *term;
                let _ = self.orders.send(RuntimeOrder::Nodes(orders.clone()));
            }
            let now = clock::monotonic();
            // After a pause of the process, its leadership may have expired by now.
            self.exit_unless_leader();
            let outputs = self.agent.step(now, unix_now(), input)?;
            let term = self.agent.term();
            if let Some(terms) = self.terms.as_mut().filter(|terms| !terms.has(term)) {
                // The next leader must know a newer term before anything of that term is carried
                // out.
                tokio::select! {
                    () = terms.write(term) => {}
                    () = stop.cancelled() => return Ok(()),
                }
            }
            self.exit_unless_leader();
            for output in outputs {
                self.carry_out(output);
            }
        }
        Ok(())
    }

    /// Ends the process if another replica may act.
    fn exit_unless_leader(&self) {
        if self.terms.as_ref().is_some_and(|terms| !terms.may_act()) {
            leadership::end("its leadership expired before it was renewed");
        }
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Send { replica, message } => {
                // A connection that lags too far behind is dropped. The next session starts with a
                // hello and a snapshot.
                if let Some(queue) = self.links.get(&replica)
                    && queue.try_send(message).is_err()
                {
                    self.links.remove(&replica);
                }
            }
            Output::WantFullFrame { session } if session != NodeSession::OWN => {
                if let Some(node) = self.nodes.get(&session) {
                    node.request_full_frame();
                }
            }
            Output::EndNode { session, why, reason } => {
                tracing::error!(reason, "closing a node's connection");
                if let Some(node) = self.nodes.get(&session) {
                    node.end(why, &reason);
                }
            }
            // The receiver only ends with the process.
            other => _ = self.orders.send(RuntimeOrder::Output(Box::new(other))),
        }
    }
}

pub(super) fn unix_now() -> UnixMs {
    SystemTime::now().into()
}
