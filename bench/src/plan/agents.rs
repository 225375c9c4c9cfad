//! The clusters of `bench plan`. Each has the agent's real state machine, which checks every launch against
//! its own table, and a QUIC connection to every replica. Only the runtime is a mock, because no machine
//! starts thousands of jobs a second: an attempt runs at once, and succeeds when newer ones replace it.
//! A benchmark can also drive the runtime, and end the attempts itself.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use agent::cluster::{Agent, AgentConfig, DeclaredNode, ExternalState, Input, Journal, NodeInput, NodeSession, Output};
use anyhow::{Result, bail};
use protocol::codec::{IntegerLists, encode_agent_frame};
use protocol::control::{AgentMessage, AttemptReport, AttemptState, ClusterInfo, LaunchOrder};
use protocol::ids::{AttemptId, Incarnation, MonotonicMs, ReplicaId, Term, WorkloadName};
use protocol::node::NodeFrame;
use protocol::quic::{Credentials, agent_config, column_encoding, read_frame, replica_server_name};
use protocol::workload::{Features, Framework};
use quinn::{Endpoint, RecvStream, SendStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::federation::Federation;

/// The number of nodes in a cluster.
const CLUSTER: usize = 1_250;
/// The number of running attempts: two for each node, up to this many.
const MAX_RUNNING: usize = 20_000;
const TICK: Duration = Duration::from_millis(50);

/// The agents. They run as long as the runtime in which they were started.
#[derive(Clone)]
pub struct Agents(Arc<Mutex<Fleet>>);

/// What an agent has told a runtime that the benchmark drives.
pub enum RuntimeEvent {
    Started {
        cluster: usize,
        order: Box<LaunchOrder>,
        at: Instant,
    },
    /// This may be repeated.
    Stopping {
        attempt: AttemptId,
        at: Instant,
    },
}

struct Fleet {
    began: Instant,
    /// The agent of each cluster, with its connections by replica.
    clusters: Vec<(Agent, Vec<UnboundedSender<AgentMessage>>)>,
    /// Running attempts with their clusters, the oldest first.
    running: VecDeque<(usize, AttemptId)>,
    max_running: usize,
    /// Set if the benchmark ends the attempts.
    driver: Option<UnboundedSender<RuntimeEvent>>,
    starts: Vec<(WorkloadName, Instant)>,
    rejected: usize,
    error: Option<anyhow::Error>,
}

impl Agents {
    /// Starts clusters with this many nodes in all.
    pub async fn start(
        federation: &Federation,
        nodes: usize,
        node: impl Fn(usize) -> Result<DeclaredNode>,
    ) -> Result<Self> {
        let agents = Self(Arc::new(Mutex::new(Fleet {
            began: Instant::now(),
            clusters: vec![],
            running: VecDeque::new(),
            max_running: MAX_RUNNING.min(2 * nodes),
            driver: None,
            starts: vec![],
            rejected: 0,
            error: None,
        })));
        let mut sessions = vec![];
        for (cluster, first) in (0..nodes).step_by(CLUSTER).enumerate() {
            let name = format!("cluster-{cluster:03}");
            let config = agent_config(&Credentials::load(&federation.identity("--cluster", &name)?)?)?;
            let (endpoint, mut links) = (Endpoint::client((Ipv4Addr::LOCALHOST, 0).into())?, vec![]);
            for replica in &federation.replicas {
                let id = ReplicaId(replica.id as u64);
                let connection = endpoint.connect_with(config.clone(), replica.quic, &replica_server_name(id))?.await?;
                let ((send, receive), (link, messages)) = (connection.open_bi().await?, unbounded_channel());
                agents.spawn(write(send, messages, column_encoding(&connection)));
                links.push(link);
                sessions.push(agents.clone().read(cluster, id, receive));
            }
            let own = (first..nodes.min(first + CLUSTER)).map(&node).collect::<Result<_>>()?;
            agents.fleet().clusters.push((open(&name, own)?, links));
        }
        sessions.into_iter().for_each(|session| agents.spawn(session));
        agents.spawn(agents.clone().tick());
        Ok(agents)
    }

    /// Starts clusters whose attempts run until [`Self::end`] is called. No workload may be queued yet.
    pub async fn start_driven(
        federation: &Federation,
        nodes: usize,
        node: impl Fn(usize) -> Result<DeclaredNode>,
    ) -> Result<(Self, UnboundedReceiver<RuntimeEvent>)> {
        let agents = Self::start(federation, nodes, node).await?;
        let (driver, events) = unbounded_channel();
        agents.fleet().driver = Some(driver);
        Ok((agents, events))
    }

    /// Ends an attempt in this state.
    pub fn end(&self, cluster: usize, attempt: AttemptId, state: AttemptState) -> Result<()> {
        self.fleet().step(cluster, Input::Runtime { attempt, state })
    }

    /// Returns the number of attempts that were started, or the first error of any agent.
    pub fn started(&self) -> Result<usize> {
        let mut fleet = self.fleet();
        fleet.error.take().map_or(Ok(fleet.starts.len()), Err)
    }

    /// Gives a node's readings to its agent.
    pub fn report(&self, node: usize, frame: NodeFrame) -> Result<()> {
        let opened = frame.full.then(|| NodeInput::Opened { node: frame.node.clone() });
        let (session, mut inputs) = (NodeSession(node as u64 + 1), opened.into_iter().chain([NodeInput::Frame(frame)]));
        inputs.try_for_each(|input| self.fleet().step(node / CLUSTER, Input::Node { session, input }))
    }

    /// Returns when each workload was started.
    pub fn starts(&self) -> Vec<(WorkloadName, Instant)> {
        self.fleet().starts.clone()
    }

    /// Returns the number of launches that did not fit.
    pub fn rejected(&self) -> usize {
        self.fleet().rejected
    }

    fn fleet(&self) -> MutexGuard<'_, Fleet> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn spawn(&self, task: impl Future<Output = Result<()>> + Send + 'static) {
        let agents = self.clone();
        tokio::spawn(async move {
            if let Err(error) = task.await {
                agents.fleet().error.get_or_insert(error);
            }
        });
    }

    async fn read(self, cluster: usize, replica: ReplicaId, stream: RecvStream) -> Result<()> {
        let mut stream = tokio::io::BufReader::new(stream);
        self.fleet().step(cluster, Input::Connected { replica })?;
        while let Some(message) = read_frame(&mut stream).await? {
            self.fleet().step(cluster, Input::FromCoordinator { replica, message })?;
        }
        bail!("replica {replica} has ended a session")
    }

    async fn tick(self) -> Result<()> {
        loop {
            tokio::time::sleep(TICK).await;
            let mut fleet = self.fleet();
            (0..fleet.clusters.len()).try_for_each(|cluster| fleet.step(cluster, Input::Tick))?;
        }
    }
}

impl Fleet {
    fn step(&mut self, cluster: usize, input: Input) -> Result<()> {
        let now = MonotonicMs(self.began.elapsed().as_millis() as u64);
        let mut events = vec![];
        let (agent, links) = &mut self.clusters[cluster];
        for output in agent.step(now, SystemTime::now().into(), input)? {
            match output {
                Output::Send { replica, message } => {
                    if let AgentMessage::Report(AttemptReport { state: AttemptState::Failed { .. }, .. }) = message {
                        self.rejected += 1;
                    }
                    links[replica.0 as usize - 1].send(message)?;
                }
                Output::Start { order, .. } => {
                    self.starts.push((order.key.name.clone(), Instant::now()));
                    events.extend(
                        [AttemptState::Accepted, AttemptState::Running].map(|state| ((cluster, order.attempt), state)),
                    );
                    match &self.driver {
                        // The driver is gone once the measurement is over.
                        Some(driver) => _ = driver.send(RuntimeEvent::Started { cluster, order, at: Instant::now() }),
                        None => self.running.push_back((cluster, order.attempt)),
                    }
                    if self.running.len() > self.max_running {
                        events.extend(self.running.pop_front().map(|oldest| (oldest, AttemptState::Succeeded)));
                    }
                }
                Output::Stop { attempt, .. } => match &self.driver {
                    Some(driver) => _ = driver.send(RuntimeEvent::Stopping { attempt, at: Instant::now() }),
                    None => events.push(((cluster, attempt), AttemptState::Stopped)),
                },
                _ => {}
            }
        }
        events
            .into_iter()
            .try_for_each(|((cluster, attempt), state)| self.step(cluster, Input::Runtime { attempt, state }))
    }
}

/// Opens an agent without a journal on disk, like those in Kubernetes.
fn open(name: &str, nodes: Vec<DeclaredNode>) -> Result<Agent> {
    let info = ClusterInfo {
        name: name.parse()?,
        region: "here".parse()?,
        frameworks: vec![Framework::Batch],
        fences: true,
        secrets: true,
        manifests: vec![],
        prices: vec![],
        separates_jobs: true,
        autoscaling: None,
        named_only: Default::default(),
        features: Features::OF_PROCESSES,
        kinds: Default::default(),
    };
    let config = AgentConfig::new(info, nodes);
    let (now, incarnation) = (SystemTime::now().into(), Incarnation(1));
    let journal = Journal::rebuilt(ExternalState { incarnation, term: Term(0), revision: 1, attempts: vec![] }, now);
    Ok(Agent::open(journal, config, vec![], MonotonicMs(0), now)?.0)
}

async fn write(
    mut stream: SendStream,
    mut messages: UnboundedReceiver<AgentMessage>,
    encoding: IntegerLists,
) -> Result<()> {
    let mut waiting = vec![];
    while messages.recv_many(&mut waiting, 4096).await > 0 {
        let frames =
            waiting.drain(..).map(|message| encode_agent_frame(&message, encoding)).collect::<Result<Vec<_>, _>>()?;
        stream.write_all(&frames.concat()).await?;
    }
    Ok(())
}
