//! The core of a replica: Raft, replicated state, agent sessions, capacity and planner, as one
//! state machine.
//!
//! [`Replica::handle`] takes an input. [`Replica::flush`] lets Raft persist what is due and returns
//! what the caller must do. The core has no thread, clock, socket or file of its own, so that the
//! process (`run`) and the simulation run the same code.

mod archive;
mod batches;
mod clock;
mod commit;
mod fleet_events;
mod forwards;
mod handover;
mod limits;
mod peer;
mod planned;
#[cfg(feature = "planted")]
pub mod planted;
mod proposals;
mod reads;
mod releases;
mod size;
mod snapshot;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use engine::Level;
use engine::commands::{Command, Outcome};
use engine::plan::RECLAIM_AFTER_MS;
use engine::state::{KEPT_ENDED, State};
use protocol::control::{AgentMessage, CoordinatorMessage};
use protocol::identity::Identity;
use protocol::ids::{ClusterName, LogIndex, MonotonicMs, Namespace, ReplicaId, Term, UnixMs};

use crate::event_counts::EventCounts;
use crate::fleet::{Fleet, IntakeError};
use crate::handle::{Change, Changes, ProposeError, ReadError, Release, ReplicaStatus, View};
use crate::planner::{FinishedPlan, PlanRequest, Planner};
use crate::raft::chunks::MAX_CHUNK_BYTES;
use crate::raft::store::Confirmation;
use crate::raft::{Driver, driver};
use crate::sessions::{LEASE_MS, SessionAction, SessionId, Sessions};

pub use archive::{ArchiveError, archived, store_archived};
use clock::LogClock;
pub use fleet_events::FleetEvent;
pub use limits::StorageLimits;
pub use peer::PeerFrame;
use planned::{PlannedCommand, planned};
pub(crate) use proposals::check_entry;
pub use proposals::{PendingProposals, ProposalId, commands_of};
use reads::PendingReads;
pub use snapshot::{Encoded, Encoding};
pub(crate) use snapshot::{renew_snapshot, snapshot_of};

/// Describes the stored types of commands and state.
pub fn describe(schema: &mut record::Schema) {
    schema.add::<snapshot::StateSnapshot>().add::<State>().add::<proposals::LoggedCommand>();
    schema.add::<engine::accounting::Page>();
}

/// The current time by the caller's clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The monotonic clock, for deadlines.
    pub mono: MonotonicMs,
    /// The wall clock, for timestamps in the state. A replica corrects it (`clock`).
    pub unix: UnixMs,
}

/// The ID of a request from a client in this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// An input of a replica.
#[derive(Debug)]
pub enum Input {
    /// One Raft tick has passed (`DriverConfig::tick_ms`).
    Tick,
    /// A message from another replica.
    Peer(ReplicaId, PeerFrame),
    /// A message to this replica could not be sent.
    PeerUnreachable(ReplicaId),
    /// An agent with this cluster's identity connected.
    AgentOpened(SessionId, ClusterName),
    /// An agent's connection ended.
    AgentClosed(SessionId),
    /// A message from an agent.
    Agent(SessionId, AgentMessage),
    /// A client's request to commit a command.
    Propose(RequestId, Command),
    /// A client's request to read everything that has been committed by now.
    Read(RequestId),
    /// The result of [`Output::Encode`].
    Encoded(Encoded),
    /// The result of [`Output::Plan`].
    Planned(Box<FinishedPlan>),
}

/// Work for the process that runs a replica.
#[derive(Debug)]
pub enum Output {
    /// Send a message to another replica. It may be lost.
    Peer(ReplicaId, PeerFrame),
    /// Send a message to an agent, in order.
    Agent(SessionId, CoordinatorMessage),
    /// Close an agent's connection, for this reason.
    CloseAgent(SessionId, String),
    /// Answer a request to commit.
    Proposed(RequestId, Result<Outcome, ProposeError>),
    /// Run the read of a request on the current state, or answer with the error.
    ReadReady(RequestId, Result<(), ReadError>),
    /// Tell watchers about changes of the state. It comes before all outputs that may show them.
    Changed(Changes),
    /// Encode a snapshot on another thread and return it as [`Input::Encoded`].
    Encode(Box<Encoding>),
    /// Make a plan or a review on another thread and return it as [`Input::Planned`]. One of each may run at once.
    Plan(Box<PlanRequest>),
}

/// The constants of a replica.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The ID of this replica.
    pub id: ReplicaId,
    /// A random number that distinguishes this run of the process from all others.
    pub boot: u64,
    /// The number of applied commands after which a snapshot is taken and the log is compacted.
    pub snapshot_every: u64,
    /// The number of entries that stay in the log behind a snapshot, for followers that are
    /// slightly behind.
    pub keep_entries: u64,
    /// The size of a snapshot's chunks, in bytes.
    pub chunk_bytes: usize,
    /// The size of a new write-ahead log, in bytes.
    pub wal_bytes: u64,
    /// The number of waiting bindings and reports from which on they share an entry of the log.
    pub min_batch: usize,
    /// The duration of a cluster's lease, in ms.
    pub lease_ms: u64,
    /// Fences pass this many times faster than specifications say. It is 1 except in simulations,
    /// and must be the same for agents (`AgentConfig::fence_speed`).
    pub fence_speed: u64,
    /// How long a request may wait for a leader or a quorum, in ms.
    pub patience_ms: u64,
    /// How long a pool must have exceeded its entitlement before capacity is taken back, in ms.
    pub reclaim_after_ms: u64,
    /// The number of ended workloads that stay in memory, the latest ones. The others are archived.
    pub kept_ended: usize,
    /// The largest [`size`](engine::plan::size) at which a plan is a full pass. Larger fleets are planned in two lanes.
    pub small_fleet: usize,
    /// The limits on stored specifications.
    pub storage_limits: StorageLimits,
    /// The limit on the queued workloads of a user, for the runs of schedules. Submissions carry their own.
    pub max_queued: Option<u64>,
    /// The release of this process.
    pub release: Release,
}

impl Settings {
    /// Returns the defaults of a process.
    pub fn new(id: ReplicaId, boot: u64) -> Self {
        Self {
            id,
            boot,
            snapshot_every: 20_000,
            keep_entries: 5_000,
            min_batch: 8,
            lease_ms: LEASE_MS,
            fence_speed: 1,
            patience_ms: 2_000,
            reclaim_after_ms: RECLAIM_AFTER_MS,
            kept_ended: KEPT_ENDED,
            small_fleet: engine::plan::SMALL_FLEET,
            storage_limits: StorageLimits::default(),
            max_queued: None,
            release: Release { version: env!("CARGO_PKG_VERSION").into(), level: Level::LATEST },
            chunk_bytes: MAX_CHUNK_BYTES,
            wal_bytes: 4 * 1024 * 1024,
        }
    }
}

/// An error after which a replica can't continue. Its process ends at once, because a state that
/// may differ from the other replicas' must never be served.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// Raft or its storage failed.
    #[error(transparent)]
    Raft(#[from] driver::DriverError),
    /// The log could not be compacted.
    #[error(transparent)]
    Compact(#[from] driver::CompactError),
    /// A committed entry or snapshot can't be read.
    #[error("log entry {index} cannot be read: {cause}; this version may be older than the one that wrote it")]
    Unreadable {
        /// The entry.
        index: LogIndex,
        /// The decoder's error.
        cause: String,
    },
    /// The feature level in force is too high for this release.
    #[error(
        "the coordinators are at feature level {level}, but this release ({version}) only supports level {known}: start a later one"
    )]
    TooOld {
        /// The level in force.
        level: Level,
        /// The version of this process.
        version: String,
        /// The highest level that it supports.
        known: Level,
    },
}

/// A replica of the coordinator.
pub struct Replica {
    settings: Settings,
    driver: Driver,
    state: State,
    status: ReplicaStatus,
    sessions: Sessions,
    fleet: Fleet,
    planner: Planner,
    proposals: PendingProposals,
    /// Bindings and reports that wait to share an entry.
    batch: Vec<Command>,
    reads: PendingReads,
    /// The term in which this replica leads. Set once its `BeginTerm` command is applied.
    leading_term: Option<Term>,
    /// The last term that this process has led. It reports that term's events, even after it was deposed.
    last_led_term: Option<Term>,
    /// The last term for which this replica proposed `BeginTerm`.
    proposed_term: Option<Term>,
    /// Commands of the last plan that are not applied yet. There is no new plan before that.
    planned: BTreeSet<PlannedCommand>,
    /// Objects whose commands were too large.
    too_large: size::LoggedAt,
    /// When the leader last warned of each storage limit.
    warned_at: BTreeMap<Option<Namespace>, MonotonicMs>,
    ticks: u64,
    clock: LogClock,
    /// The last position of its log that this replica told the others.
    told: Confirmation,
    /// The tick at which each of the other replicas last announced its release.
    announced_at: BTreeMap<ReplicaId, u64>,
    handover: Option<handover::PendingHandover>,
    last_snapshot: LogIndex,
    /// By how many the commands since the last snapshot exceed their entries.
    extra_commands: u64,
    /// The tick at which this process began its last snapshot.
    snapshot_at: Option<u64>,
    /// The tick at which the last chunk of a snapshot was written.
    chunk_at: u64,
    /// The last entry in the snapshot that is being encoded.
    encoding: Option<LogIndex>,
    /// The size of the latest snapshot.
    snapshot_bytes: u64,
    outputs: Vec<Output>,
    /// The changes since the last flush.
    changes: Vec<Change>,
    event_listener: Option<EventListener>,
    /// The counts of the events that the listener gets.
    pub(crate) event_counts: EventCounts,
}

/// A function that receives the fleet's events. It must not block.
pub type EventListener = Box<dyn FnMut(FleetEvent) + Send>;

impl Replica {
    /// Opens a replica on its driver, with the state of the stored snapshot, if any.
    pub fn open(settings: Settings, driver: Driver) -> Result<Self, Fatal> {
        let voters = driver.config().voters.clone();
        let snapshot = driver.snapshot()?;
        let (state, last_snapshot) = match &snapshot {
            Some(s) => (snapshot::read_snapshot(LogIndex(s.index), &s.bytes)?, LogIndex(s.index)),
            None => (State::default(), LogIndex(0)),
        };
        settings.release.check(state.level)?;
        let id = settings.id;
        let planner =
            Planner::new(settings.reclaim_after_ms, settings.kept_ended).with_small_fleet(settings.small_fleet);
        let sessions = Sessions::new(id).with_times(settings.lease_ms, settings.fence_speed);
        Ok(Self {
            status: ReplicaStatus {
                id,
                leader: None,
                term: Term(driver.role().term),
                applied: state.applied,
                committed: state.applied,
                voters,
                awaits: driver.awaits(),
                is_inviting: driver.is_inviting(),
                is_copying: driver.is_copying(),
                snapshot: last_snapshot,
                snapshot_pending: false,
                clock_ahead_ms: 0,
                newer_cluster: None,
                releases: [(id, settings.release.clone())].into(),
                certificates: BTreeMap::new(),
                agent_setups: Default::default(),
                planning: Default::default(),
            },
            proposals: PendingProposals::new(id, settings.boot),
            settings,
            driver,
            state,
            sessions,
            fleet: Fleet::default(),
            planner,
            batch: Vec::new(),
            reads: PendingReads::default(),
            leading_term: None,
            last_led_term: None,
            proposed_term: None,
            planned: BTreeSet::new(),
            too_large: size::LoggedAt::new(),
            warned_at: BTreeMap::new(),
            ticks: 0,
            clock: LogClock::default(),
            told: Confirmation::default(),
            announced_at: BTreeMap::new(),
            handover: None,
            last_snapshot,
            extra_commands: 0,
            snapshot_at: None,
            encoding: None,
            chunk_at: 0,
            snapshot_bytes: snapshot.map_or(0, |s| s.bytes.len() as u64),
            outputs: Vec::new(),
            changes: Vec::new(),
            event_listener: None,
            event_counts: EventCounts::default(),
        })
    }

    /// Sets the function that receives the fleet's events while this replica leads, and the
    /// submissions that it rejects. Without one, no events are created.
    pub fn set_event_listener(&mut self, listener: EventListener) {
        self.event_listener = Some(listener);
    }

    fn report_events(&mut self, events: impl IntoIterator<Item = FleetEvent>) {
        if let Some(listener) = &mut self.event_listener {
            events.into_iter().for_each(listener);
        }
    }

    /// Handles one input. Nothing is persisted or sent before [`Replica::flush`].
    pub fn handle(&mut self, now: Now, input: Input) -> Result<(), Fatal> {
        let now = self.with_log_time(now);
        #[cfg(feature = "planted")]
        let input = self.with_planted_bug(input);
        match input {
            Input::Tick => self.tick(now),
            Input::Peer(from, frame) => self.peer(now, from, frame)?,
            Input::PeerUnreachable(peer) => self.driver.report_unreachable(peer),
            Input::AgentOpened(session, cluster) => {
                let mut actions = self.sessions.opened(session, cluster);
                actions.extend(self.sessions.reject_removed(&self.state));
                self.carry_out(now, actions);
            }
            Input::AgentClosed(session) => {
                let actions = self.sessions.closed(session);
                self.carry_out(now, actions);
            }
            Input::Agent(session, message) => {
                let actions = self.sessions.received(&self.state, session, message);
                self.carry_out(now, actions);
            }
            Input::Propose(request, command) => self.propose_for(now, request, command),
            Input::Read(request) => self.read_for(now, request),
            Input::Encoded(encoded) => self.encoded(encoded)?,
            Input::Planned(plan) => self.propose_plan(now, *plan),
        }
        Ok(())
    }

    /// Lets Raft persist what is due, applies committed entries, and returns what the caller must do.
    pub fn flush(&mut self, now: Now) -> Result<Vec<Output>, Fatal> {
        let mut all = Vec::new();
        let later = self.flush_sending(now, &mut |to, frame| all.push(Output::Peer(to, frame)))?;
        all.extend(later);
        Ok(all)
    }

    /// Flushes like [`Self::flush`], but passes Raft's messages to `send` as soon as they may leave: a
    /// leader's entries before its own sync, and a follower's confirmation before it applies anything.
    pub fn flush_sending(
        &mut self,
        now: Now,
        send: &mut dyn FnMut(ReplicaId, PeerFrame),
    ) -> Result<Vec<Output>, Fatal> {
        let now = self.with_log_time(now);
        self.propose_batch(now);
        while self.ready(now, send)? {}
        // Releases before this level can't read a WAL, and a downgrade to them is possible until it is in force.
        if self.state.level >= Level(5) {
            self.driver.enable_wal(self.settings.wal_bytes);
        }
        self.plan_if_due(now);
        self.snapshot_if_due();
        self.status.snapshot = LogIndex(self.driver.store().snapshot_index());
        self.status.is_copying = self.driver.is_copying();
        self.status.snapshot_pending = self.encoding.is_some() || self.driver.is_writing_snapshot();
        let changed = (!self.changes.is_empty()).then(|| Output::Changed(self.changes.drain(..).collect()));
        Ok(changed.into_iter().chain(self.outputs.drain(..)).collect())
    }

    fn tick(&mut self, now: Now) {
        self.driver.tick();
        #[cfg(feature = "planted")]
        self.take_rare_paths();
        self.request_peer_states();
        self.announce_release();
        self.announce_confirmation();
        self.announce_agents();
        self.begin_term(now);
        self.expire(now);
        let mut actions = self.sessions.reject_removed(&self.state);
        actions.extend(self.sessions.tick(&self.state, now.mono));
        actions.extend(self.sessions.announce_cordons(&self.state));
        self.fleet.check_health(now);
        self.status.agent_setups = self.sessions.setups().clone();
        self.status.newer_cluster = self.sessions.newer_cluster().cloned();
        self.carry_out(now, actions);
    }

    fn carry_out(&mut self, now: Now, actions: Vec<SessionAction>) {
        for action in actions {
            match action {
                SessionAction::Send(session, message) => self.outputs.push(Output::Agent(session, message)),
                SessionAction::Close(session, reason) => self.outputs.push(Output::CloseAgent(session, reason)),
                SessionAction::Propose(command) => self.propose_in_batch(now, command),
                SessionAction::Confirm(token) => self.confirm_lease(now, token),
                SessionAction::Capacity(cluster, session, frame) => {
                    let outcome = self.fleet.intake(&cluster, session.0, frame, now.mono);
                    self.after_intake(&cluster, session, outcome);
                }
                SessionAction::Facts(cluster, session, frame) => {
                    let outcome = self.fleet.intake_facts(&cluster, session.0, frame);
                    self.after_intake(&cluster, session, outcome);
                }
                SessionAction::Readings(cluster, nodes) => self.fleet.intake_readings(cluster, nodes, now.mono),
                SessionAction::ForgetCapacity(cluster, session) => self.fleet.forget_session(&cluster, session.0),
            }
        }
    }

    fn after_intake(&mut self, cluster: &ClusterName, session: SessionId, outcome: Result<(), IntakeError>) {
        match outcome {
            Ok(()) => self.planner.capacity_changed(),
            Err(IntakeError::SnapshotWanted) => {
                self.outputs.push(Output::Agent(session, CoordinatorMessage::SnapshotWanted));
            }
            Err(refused) => {
                let reason = format!("capacity of cluster {cluster} rejected: {refused}");
                self.outputs.push(Output::Agent(session, CoordinatorMessage::Refused { reason: reason.clone() }));
                self.outputs.push(Output::CloseAgent(session, reason));
            }
        }
    }

    /// Requests the next review and the next plan. The commands of the last plan must be applied, because a plan only sees
    /// what is in the state.
    fn plan_if_due(&mut self, now: Now) {
        let is_ready = self.leading_term == Some(self.state.term) && self.planned.is_empty();
        if is_ready && self.planner.may_review(&self.state, now.mono) {
            let request = self.planner.request_review(&self.state, self.fleet.capacity(now.mono), now);
            self.outputs.extend(request.map(|request| Output::Plan(Box::new(request))));
        }
        if is_ready && self.planner.is_due(&self.state, now.mono) {
            let capacity = self.fleet.capacity(now.mono);
            let request = self.planner.request(&self.state, capacity, now);
            self.outputs.push(Output::Plan(Box::new(request)));
        }
    }

    fn propose_plan(&mut self, now: Now, plan: FinishedPlan) {
        for mut command in self.planner.take(plan, &self.state, now.mono) {
            if let Command::Tick(tick) = &mut command {
                tick.is_storage_full = !self.settings.storage_limits.has_room_for_run(&self.state, &tick.key);
                tick.max_queued = self.settings.max_queued.filter(|_| self.state.level >= engine::Level(8));
            }
            self.sessions.quote_autoscaler(&self.state, &mut command);
            self.planned.extend(planned(&command));
            self.propose_in_batch(now, command);
        }
        self.status.planning = self.planner.totals();
    }

    /// Runs a read on the current state.
    pub fn view<T>(&mut self, now: Now, look: impl FnOnce(&View<'_>) -> T) -> T {
        let now = self.with_log_time(now);
        self.fleet.capacity(now.mono);
        look(&View {
            state: &self.state,
            capacity: self.fleet.last_capacity(),
            plan: self.planner.last_plan().filter(|_| self.leading_term.is_some()),
            memory: if self.leading_term.is_some() { self.planner.memory() } else { &self.state.memory },
            fleet: Some(&self.fleet),
            status: &self.status,
            agents: self.sessions.versions(),
            now: now.unix,
        })
    }

    /// Returns the replicated state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Sets when the certificate of a replica or agent expires.
    pub fn set_certificate(&mut self, whose: Identity, expires: UnixMs) {
        self.status.certificates.insert(whose, expires);
    }

    /// Returns this replica's status in the coordinator cluster.
    pub fn status(&self) -> &ReplicaStatus {
        &self.status
    }

    /// Returns the Raft driver, for checks in tests.
    pub fn driver(&self) -> &Driver {
        &self.driver
    }

    /// Returns true if this replica leads and some entries of its log are not committed yet.
    pub fn is_replicating(&self) -> bool {
        self.status.leads() && self.driver.store().last() > self.driver.commit_index()
    }

    /// Returns the term in which this replica leads, if it does.
    pub fn leading_term(&self) -> Option<Term> {
        self.leading_term
    }

    /// Returns the session of a cluster's agent with this replica.
    pub fn session_of(&self, cluster: &ClusterName) -> Option<SessionId> {
        self.sessions.session_of(cluster)
    }
}
