//! The core's thread, which owns the replica: collects inputs, runs the replica, and carries out
//! its outputs.

use std::collections::HashMap;
use std::io::Write;
use std::time::{Duration, Instant, SystemTime};

use engine::commands::Command;
use protocol::control::LogRequest;
use protocol::ids::{ClusterName, MonotonicMs, ReplicaId};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::handle::{ChangeSender, Consistency, PageError, ProposalReply, ProposeError, ReadJob, Request};
use crate::replica::{Fatal, Input, Now, Output, Replica, RequestId};
use crate::sessions::SessionId;
use crate::transport::{AgentLink, PeerLinks, TransportEvent, open_page, read_log};

/// The maximum number of inputs that are handled in one Raft batch.
const MAX_BATCH: usize = 4096;
/// The maximum number of held commands. Further ones are rejected as overload.
const MAX_HELD: usize = 100_000;

/// The core and its connections.
pub struct Core {
    replica: Replica,
    events: mpsc::Receiver<TransportEvent>,
    requests: mpsc::UnboundedReceiver<Request>,
    changes: ChangeSender,
    peers: PeerLinks,
    agents: HashMap<SessionId, AgentLink>,
    proposals: HashMap<RequestId, ProposalReply>,
    reads: HashMap<RequestId, ReadJob>,
    /// Commands that arrived at the leader while earlier ones were being replicated. They form the
    /// next batch. A disk sync and the messages around it cost the same for one command as for a
    /// hundred, so large consecutive batches serve many clients faster than small concurrent ones.
    /// A single client never waits.
    held: Vec<(Command, ProposalReply)>,
    next_request: u64,
    /// The channel for the results of work on other threads.
    results: (mpsc::UnboundedSender<Input>, mpsc::UnboundedReceiver<Input>),
    /// The runtime for work that must not run on this thread.
    spawner: tokio::runtime::Handle,
    stop: CancellationToken,
    started: Instant,
}

impl Core {
    /// Creates the core of an opened replica.
    pub fn new(
        replica: Replica,
        events: mpsc::Receiver<TransportEvent>,
        requests: mpsc::UnboundedReceiver<Request>,
        changes: ChangeSender,
        peers: PeerLinks,
        spawner: tokio::runtime::Handle,
        stop: CancellationToken,
    ) -> Self {
        Self {
            replica,
            events,
            requests,
            changes,
            peers,
            agents: HashMap::new(),
            proposals: HashMap::new(),
            reads: HashMap::new(),
            held: Vec::new(),
            next_request: 0,
            results: mpsc::unbounded_channel(),
            spawner,
            stop,
            started: Instant::now(),
        }
    }

    /// Starts the thread. After a panic or a fatal error the whole process ends, because a state
    /// that may be wrong must not be served.
    pub fn start(mut self, id: ReplicaId, tick_ms: u64) -> std::io::Result<std::thread::JoinHandle<()>> {
        std::thread::Builder::new().name(format!("core-{id}")).spawn(move || {
            #[cfg(feature = "planted")]
            select_planted_bug();
            let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.run(tick_ms)));
            match outcome {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    // `eprintln!` panics if stderr is on the same full disk. The line is written in
                    // one piece, because another replica may end this process at any moment.
                    let line = format!("coordinator {id} can't continue: {error}\n");
                    let _ = std::io::stderr().write_all(line.as_bytes());
                    // The message explains the error, so there is no need for the core dump of a
                    // panic.
                    std::process::exit(1);
                }
                Err(_) => std::process::abort(),
            }
        })
    }

    fn run(&mut self, tick_ms: u64) -> Result<(), Fatal> {
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => runtime,
            Err(error) => panic!("no timer for the core: {error}"),
        };
        runtime.block_on(self.run_until_stopped(tick_ms))
    }

    async fn run_until_stopped(&mut self, tick_ms: u64) -> Result<(), Fatal> {
        let mut ticks = tokio::time::interval(Duration::from_millis(tick_ms));
        // After a pause there is only one tick, because a burst would look like a long silence of
        // the leader.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut events, mut requests) = (Vec::new(), Vec::new());
        while !self.stop.is_cancelled() {
            let mut ticked = false;
            tokio::select! {
                biased;
                _ = ticks.tick() => ticked = true,
                n = self.events.recv_many(&mut events, MAX_BATCH) => if n == 0 { return Ok(()) },
                n = self.requests.recv_many(&mut requests, MAX_BATCH) => if n == 0 { return Ok(()) },
                Some(result) = self.results.1.recv() => self.replica.handle(self.now(), result)?,
                () = self.stop.cancelled() => return Ok(()),
            }
            // Inputs that are already waiting join the batch.
            while events.len() < MAX_BATCH
                && let Ok(event) = self.events.try_recv()
            {
                events.push(event);
            }
            while requests.len() < MAX_BATCH
                && let Ok(request) = self.requests.try_recv()
            {
                requests.push(request);
            }
            let now = self.now();
            if ticked {
                self.replica.handle(now, Input::Tick)?;
            }
            for event in events.drain(..) {
                self.event(now, event)?;
            }
            for request in requests.drain(..) {
                self.request(now, request)?;
            }
            // Under load the other inputs never pause, and would keep a finished plan waiting.
            while let Ok(result) = self.results.1.try_recv() {
                self.replica.handle(now, result)?;
            }
            // The last batch is answered first, so that its clients go on while the disk syncs the next.
            if !self.held.is_empty() && !self.replica.is_replicating() && !self.replica.has_proposals() {
                self.flush(now)?;
            }
            // If the leader has entries of its own to write, holding commands back saves no sync.
            if !self.replica.is_replicating() || self.replica.has_proposals() {
                for (command, reply) in std::mem::take(&mut self.held) {
                    self.propose(now, command, reply)?;
                }
            }
            self.flush(now)?;
        }
        Ok(())
    }

    fn flush(&mut self, now: Now) -> Result<(), Fatal> {
        // Raft repeats messages that were dropped.
        let outputs = self.replica.flush_sending(now, &mut |to, frame| _ = self.peers.send(to, frame))?;
        outputs.into_iter().for_each(|output| self.carry_out(now, output));
        Ok(())
    }

    fn now(&self) -> Now {
        Now { mono: MonotonicMs(self.started.elapsed().as_millis() as u64), unix: SystemTime::now().into() }
    }

    fn event(&mut self, now: Now, event: TransportEvent) -> Result<(), Fatal> {
        match event {
            TransportEvent::Agent(session, link) => {
                self.agents.insert(session, link);
                Ok(())
            }
            TransportEvent::Certificate(identity, expires) => {
                self.replica.set_certificate(identity, expires);
                Ok(())
            }
            TransportEvent::Input(input) => {
                if let Input::AgentClosed(session) = &input {
                    self.agents.remove(session);
                }
                self.replica.handle(now, input)
            }
        }
    }

    fn next_id(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }

    fn propose(&mut self, now: Now, command: Command, reply: ProposalReply) -> Result<(), Fatal> {
        let id = self.next_id();
        self.proposals.insert(id, reply);
        self.replica.handle(now, Input::Propose(id, command))
    }

    fn request(&mut self, now: Now, request: Request) -> Result<(), Fatal> {
        match request {
            Request::Propose { reply, .. } if self.held.len() >= MAX_HELD => {
                self.replica.view(now, |view| reply(Err(ProposeError::Overloaded), view));
                Ok(())
            }
            Request::Propose { command, reply } => {
                self.held.push((command, reply));
                Ok(())
            }
            Request::Read { consistency: Consistency::Stale, job } => {
                self.replica.view(now, |view| job(Ok(view)));
                Ok(())
            }
            Request::Read { consistency: Consistency::Linearizable, job } => {
                let id = self.next_id();
                self.reads.insert(id, job);
                self.replica.handle(now, Input::Read(id))
            }
            Request::Logs { question, hints, chunks } => {
                let link = self.link_of(&question.cluster);
                let crate::handle::LogQuery { attempt, follow, worker, timestamps, container, events, .. } = question;
                let request = LogRequest { attempt, follow, worker, timestamps, container, events, hints: Some(hints) };
                self.spawner.spawn(async move {
                    match link {
                        Some(link) => read_log(link, request, chunks).await,
                        None => drop(chunks.send(Err(crate::handle::LogFailure::NotConnected(question.cluster))).await),
                    }
                });
                Ok(())
            }
            Request::Page { cluster, request, mut answer } => {
                let link = self.link_of(&cluster);
                self.spawner.spawn(async move {
                    let opening = async {
                        let no_link =
                            || PageError::NoAgent("its cluster is not connected to this coordinator".to_owned());
                        let link = link.ok_or_else(no_link)?;
                        open_page(link, request).await
                    };
                    tokio::select! {
                        opened = opening => drop(answer.send(opened)),
                        () = answer.closed() => {}
                    }
                });
                Ok(())
            }
        }
    }

    /// Returns the connection to a cluster's agent, if it is connected to this replica.
    fn link_of(&self, cluster: &ClusterName) -> Option<AgentLink> {
        self.replica.session_of(cluster).and_then(|session| self.agents.get(&session)).cloned()
    }

    /// Runs work on another thread. Its result is an input of the replica.
    fn run_aside(&self, work: impl FnOnce() -> Input + Send + 'static) {
        let results = self.results.0.clone();
        self.spawner.spawn_blocking(move || {
            match std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)) {
                // The send only fails while the replica shuts down.
                Ok(result) => drop(results.send(result)),
                // The replica would wait for the result for ever.
                Err(_) => std::process::abort(),
            }
        });
    }

    fn carry_out(&mut self, now: Now, output: Output) {
        match output {
            // Raft repeats messages that were dropped.
            Output::Peer(to, frame) => {
                self.peers.send(to, frame);
            }
            Output::Agent(session, message) => {
                if let Some(link) = self.agents.get(&session) {
                    link.send(message);
                }
            }
            Output::CloseAgent(session, reason) => {
                if let Some(link) = self.agents.remove(&session) {
                    link.close(&reason);
                }
            }
            Output::Proposed(id, result) => {
                if let Some(reply) = self.proposals.remove(&id) {
                    self.replica.view(now, |view| reply(result, view));
                }
            }
            Output::ReadReady(id, result) => {
                if let Some(job) = self.reads.remove(&id) {
                    match result {
                        Ok(()) => self.replica.view(now, |view| job(Ok(view))),
                        Err(error) => job(Err(error)),
                    }
                }
            }
            Output::Encode(encoding) => self.run_aside(move || Input::Encoded(encoding.run())),
            Output::Plan(request) => self.run_aside(move || Input::Planned(Box::new(request.run()))),
            Output::Changed(changes) => self.changes.send(changes),
        }
    }
}

/// Selects the planted bug in `TIDEWATER_PLANTED_BUG` for this thread. Tests set the variable for
/// processes that they start.
#[cfg(feature = "planted")]
fn select_planted_bug() {
    let name = std::env::var("TIDEWATER_PLANTED_BUG").unwrap_or_default();
    let mut bugs = crate::replica::planted::BUGS.iter().map(|(bug, _)| *bug);
    protocol::planted::select(bugs.find(|bug| *bug == name));
}
