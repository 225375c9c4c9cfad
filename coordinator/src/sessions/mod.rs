//! Agent sessions as a state machine: which agents are connected, which clusters have joined in
//! this term, and which ones have a lease.
//!
//! It owns no socket and no clock. The core passes it messages and carries out the actions that it
//! returns. Every replica has sessions, for capacity. Only the leader lets clusters join, grants
//! leases, sends commands, and declares clusters lost.

mod cordons;
mod fences;
mod join;
mod leases;
mod node_orders;
mod open_reports;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::commands::{Command, Refusal};
use engine::effects::Effect;
use engine::level::Level;
use engine::state::{NodeCordons, State};
use protocol::capacity::CapacityFrame;
use protocol::control::{AgentMessage, AgentSetup, AttemptReport, ClusterInfo, CoordinatorMessage};
use protocol::ids::{ClusterName, CommandNumber, Incarnation, MonotonicMs, ReplicaId, Term};
use protocol::kubernetes::FactsFrame;
use protocol::readings::NodeReadings;
use protocol::workload::Features;

use fences::Fences;
pub use leases::{LEASE_MS, Leases};
use node_orders::AnnouncedOrders;
use open_reports::OpenReports;

/// The time after which an agent is asked for another hello if its join was too large, in ms.
const ASK_AGAIN_MS: u64 = 60_000;

/// The ID of an agent's connection to this replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// An action for the core.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionAction {
    /// Send a message to an agent.
    Send(SessionId, CoordinatorMessage),
    /// Close a session, for this reason.
    Close(SessionId, String),
    /// Commit a command (leader only).
    Propose(Command),
    /// Let a quorum confirm that this replica leads, then call [`Sessions::leadership_confirmed`]
    /// with this token.
    Confirm(u64),
    /// Take in a capacity frame.
    Capacity(ClusterName, SessionId, CapacityFrame),
    /// Take in scheduling facts.
    Facts(ClusterName, SessionId, FactsFrame),
    /// Take in the readings of held GPUs.
    Readings(ClusterName, Vec<NodeReadings>),
    /// Let the capacity from this session age: there will be no more updates.
    ForgetCapacity(ClusterName, SessionId),
}

/// The first message of an agent.
#[derive(Debug, Clone)]
struct Hello {
    info: ClusterInfo,
    incarnation: Incarnation,
    last_command: CommandNumber,
    attempts: Vec<AttemptReport>,
    /// The highest term that the agent has followed.
    term: Term,
}

impl Hello {
    /// Returns true if the agent has followed a later term, or got later commands, than the
    /// coordinators have on record. A leader that a quorum still follows knows all of them, unless
    /// its data was replaced by an older copy. After a restore that is expected once.
    fn is_newer(&self, state: &State, term: Term) -> bool {
        let cluster = &self.info.name;
        self.term > term || (self.last_command > state.last_command(cluster) && !state.is_restored_without(cluster))
    }

    /// Returns the cluster's description, as far as the log can hold it at a feature level.
    fn info_at(&self, level: Level) -> ClusterInfo {
        let mut info = self.info.clone();
        if level < Level(8) {
            info.named_only.clear();
        }
        info.features = self.features_at(level);
        if level >= Level(7) {
            return info;
        }
        ClusterInfo { kinds: Default::default(), autoscaling: None, ..info }
    }

    fn features_at(&self, level: Level) -> Features {
        match level {
            Level(..7) => Features::default(),
            Level(7) => self.info.features.before_level_8(),
            _ => self.info.features,
        }
    }
}

#[derive(Debug)]
struct Session {
    cluster: ClusterName,
    hello: Option<Hello>,
    /// True if a join was proposed since the last hello in this term.
    join_proposed: bool,
    /// When the agent is asked for another hello, because that join was too large for the log.
    ask_again_at: Option<MonotonicMs>,
    /// True if that join is committed. Commands are only sent after it.
    joined: bool,
    /// The highest command number sent since the join. The stream keeps the order, so lower ones
    /// are not sent again.
    sent: CommandNumber,
    /// The cordons of nodes that the agent was told in this session.
    cordons: Arc<NodeCordons>,
    /// The orders for nodes that it was told since the join.
    node_orders: Option<AnnouncedOrders>,
}

/// All sessions of this replica.
#[derive(Debug)]
pub struct Sessions {
    replica: ReplicaId,
    sessions: BTreeMap<SessionId, Session>,
    /// The latest session of each cluster. A new one replaces the old one.
    current: BTreeMap<ClusterName, SessionId>,
    /// The versions of the connected agents.
    versions: BTreeMap<ClusterName, String>,
    /// The last setup of each agent, also after its session has ended.
    setups: Arc<BTreeMap<ClusterName, AgentSetup>>,
    leases: Leases,
    fences: Fences,
    /// The term in which this replica leads.
    leading_term: Option<Term>,
    /// The reports of this term that are not committed yet.
    open_reports: OpenReports,
    /// A cluster that knows more than this leader, although a quorum confirmed it.
    newer_cluster: Option<ClusterName>,
}

impl Sessions {
    /// Creates an empty set of sessions.
    pub fn new(replica: ReplicaId) -> Self {
        Self {
            replica,
            sessions: BTreeMap::new(),
            current: BTreeMap::new(),
            versions: BTreeMap::new(),
            setups: Arc::default(),
            leases: Leases::default(),
            fences: Fences::default(),
            leading_term: None,
            open_reports: OpenReports::default(),
            newer_cluster: None,
        }
    }

    /// Changes the duration of leases, and how many times faster fences pass than specifications say.
    pub fn with_times(mut self, lease_ms: u64, fence_speed: u64) -> Self {
        self.leases = Leases::new(lease_ms);
        self.fences = Fences::new(fence_speed);
        self
    }

    /// Begins a term in which this replica leads, and requests a new hello from all agents.
    pub fn begin_term(&mut self, term: Term, now: MonotonicMs) -> Vec<SessionAction> {
        self.leading_term = Some(term);
        self.open_reports.clear();
        self.leases.begin_term(now);
        self.fences.forget();
        let mut actions = Vec::new();
        for (id, session) in &mut self.sessions {
            session.reset();
            // Reports that an agent sent to a follower may be outdated. The join needs a new hello.
            if session.hello.take().is_some() {
                actions.push(SessionAction::Send(*id, CoordinatorMessage::HelloWanted));
            }
        }
        actions
    }

    /// Ends the term in which this replica leads.
    pub fn end_term(&mut self) {
        self.leading_term = None;
        self.newer_cluster = None;
        self.open_reports.clear();
        self.leases.end_term();
        self.fences.forget();
        self.sessions.values_mut().for_each(Session::reset);
    }

    /// Handles a new connection of the agent of `cluster`.
    pub fn opened(&mut self, id: SessionId, cluster: ClusterName) -> Vec<SessionAction> {
        let mut actions = Vec::new();
        if let Some(older) = self.current.insert(cluster.clone(), id) {
            actions.extend(self.closed(older));
            self.current.insert(cluster.clone(), id);
            actions.push(SessionAction::Close(older, format!("replaced by a newer session of cluster {cluster}")));
        }
        let (hello, ask_again_at) = (None, None);
        let (join_proposed, joined, sent) = (false, false, CommandNumber(0));
        self.sessions.insert(
            id,
            Session {
                cluster,
                hello,
                join_proposed,
                ask_again_at,
                joined,
                sent,
                cordons: Arc::default(),
                node_orders: None,
            },
        );
        actions
    }

    /// Handles the end of a connection.
    pub fn closed(&mut self, id: SessionId) -> Vec<SessionAction> {
        let Some(session) = self.sessions.remove(&id) else { return vec![] };
        if self.current.get(&session.cluster) == Some(&id) {
            self.current.remove(&session.cluster);
            self.versions.remove(&session.cluster);
        }
        self.leases.forget_session(id);
        vec![SessionAction::ForgetCapacity(session.cluster, id)]
    }

    /// Closes the sessions of clusters that were removed, after telling their agents the reason.
    pub fn reject_removed(&mut self, state: &State) -> Vec<SessionAction> {
        let mut actions = Vec::new();
        for (cluster, removal) in state.removed.iter().filter(|(_, removal)| !removal.readmitted) {
            let Some(id) = self.current.get(cluster).copied() else { continue };
            let refusal = Refusal::ClusterRemoved { cluster: cluster.clone(), reason: removal.reason.clone() };
            let reason = refusal.to_string();
            actions.extend(self.closed(id));
            actions.push(SessionAction::Send(id, CoordinatorMessage::Refused { reason: reason.clone() }));
            actions.push(SessionAction::Close(id, reason));
        }
        actions
    }

    /// Handles a message of an agent.
    pub fn received(&mut self, state: &State, id: SessionId, message: AgentMessage) -> Vec<SessionAction> {
        let Some(session) = self.sessions.get_mut(&id) else { return vec![] };
        match message {
            AgentMessage::Hello { cluster, incarnation, last_command, attempts, version, term } => {
                if cluster.name != session.cluster {
                    let reason = format!(
                        "this agent claims to be cluster {}, but its certificate is for cluster {}: start it with the \
                         certificate of its own cluster",
                        cluster.name, session.cluster
                    );
                    return vec![
                        SessionAction::Send(id, CoordinatorMessage::Refused { reason: reason.clone() }),
                        SessionAction::Close(id, reason),
                    ];
                }
                self.versions.insert(cluster.name.clone(), version);
                session.hello = Some(Hello { info: cluster, incarnation, last_command, attempts, term });
                session.reset();
                let mut actions = vec![SessionAction::Send(id, CoordinatorMessage::Welcome { replica: self.replica })];
                actions.extend(session.announce_cordons(id, state));
                actions.extend(self.propose_join(state, id));
                actions
            }
            AgentMessage::LeaseRequest { nonce } => {
                if self.leading_term.is_none() || session.hello.is_none() {
                    return vec![];
                }
                vec![SessionAction::Confirm(self.leases.requested(id, nonce))]
            }
            AgentMessage::Report(report) => {
                if self.leading_term.is_none() || !session.joined {
                    // The agent repeats the report until a leader confirms it.
                    return vec![];
                }
                if !self.open_reports.open(&session.cluster, &report) {
                    return vec![];
                }
                let report = state.storable_report(report);
                vec![SessionAction::Propose(Command::Report { cluster: session.cluster.clone(), report })]
            }
            AgentMessage::Setup(setup) => {
                let failed = if session.joined { &setup.failed_orders[..] } else { &[] };
                let actions = node_orders::failures(state, &session.cluster, failed);
                Arc::make_mut(&mut self.setups).insert(session.cluster.clone(), setup);
                actions
            }
            AgentMessage::Capacity(frame) => vec![SessionAction::Capacity(session.cluster.clone(), id, frame)],
            AgentMessage::Readings(nodes) => vec![SessionAction::Readings(session.cluster.clone(), nodes)],
            AgentMessage::Facts(frame) => vec![SessionAction::Facts(session.cluster.clone(), id, frame)],
        }
    }

    fn propose_join(&mut self, state: &State, id: SessionId) -> Option<SessionAction> {
        let term = self.leading_term?;
        let session = self.sessions.get_mut(&id)?;
        let hello = session.hello.as_ref().filter(|hello| !session.join_proposed && !hello.is_newer(state, term))?;
        session.join_proposed = true;
        Some(SessionAction::Propose(Command::Join {
            info: hello.info_at(state.level),
            incarnation: hello.incarnation,
            last_command: hello.last_command,
            attempts: join::shortened(
                hello.attempts.iter().map(|report| state.storable_report(report.clone())).collect(),
            ),
        }))
    }

    /// Handles a join that is too large for the log. The agent is asked for another hello later,
    /// when it may have fewer attempts.
    pub fn join_too_large(&mut self, cluster: &ClusterName, now: MonotonicMs) {
        if let Some(session) = self.current.get(cluster).and_then(|id| self.sessions.get_mut(id)) {
            session.ask_again_at = Some(now.plus(ASK_AGAIN_MS));
        }
    }

    /// Grants the lease that waited for this confirmation. A quorum has confirmed that this replica
    /// led after [`SessionAction::Confirm`].
    pub fn leadership_confirmed(&mut self, token: u64, state: &State, now: MonotonicMs) -> Vec<SessionAction> {
        let Some(term) = self.leading_term else { return vec![] };
        let Some((id, nonce)) = self.leases.confirmed(token) else { return vec![] };
        let Some(session) = self.sessions.get(&id) else { return vec![] };
        if session.hello.as_ref().is_some_and(|hello| hello.is_newer(state, term)) {
            return self.reject_newer(id, session.cluster.clone());
        }
        self.newer_cluster.take_if(|cluster| *cluster == session.cluster);
        self.leases.granted(session.cluster.clone(), now);
        let life = session.hello.as_ref().map(|hello| hello.incarnation);
        let attempts = life.map(|life| self.fences.renew(state, &session.cluster, life, now)).unwrap_or_default();
        vec![SessionAction::Send(
            id,
            CoordinatorMessage::Lease { nonce, term, ttl_ms: self.leases.duration_ms(), attempts },
        )]
    }

    /// Rejects a cluster that knows more than the coordinators. If it joined, what runs there could
    /// be stopped as unknown, or count as gone and run a second time.
    fn reject_newer(&mut self, id: SessionId, cluster: ClusterName) -> Vec<SessionAction> {
        let reason = format!(
            "cluster {cluster} has carried out commands that these coordinators don't know: their data is new, or an old \
             copy. Nothing in the cluster was changed. Make a backup of these coordinators with `tidewater backup FILE`, \
             and restore it with `tidewater restore`: then they take over what runs there"
        );
        tracing::error!("{reason}");
        self.newer_cluster = Some(cluster);
        vec![
            SessionAction::Send(id, CoordinatorMessage::Refused { reason: reason.clone() }),
            SessionAction::Close(id, reason),
        ]
    }

    /// Returns the last setup of each agent.
    pub fn setups(&self) -> &Arc<BTreeMap<ClusterName, AgentSetup>> {
        &self.setups
    }

    /// Returns a cluster that knows more than the coordinators do.
    pub fn newer_cluster(&self) -> Option<&ClusterName> {
        self.newer_cluster.as_ref()
    }

    /// Drops a lease request whose confirmation failed. The agent requests a lease again.
    pub fn confirmation_failed(&mut self, token: u64) {
        self.leases.confirmed(token);
    }

    /// Handles a committed command of this term, and returns its messages to agents.
    pub fn committed(&mut self, now: MonotonicMs, command: &Command, effects: Vec<Effect>) -> Vec<SessionAction> {
        if self.leading_term.is_none() {
            return vec![];
        }
        match command {
            Command::Join { info, .. } => {
                self.leases.joined(info.name.clone(), now);
                if let Some(session) = self.current.get(&info.name).and_then(|id| self.sessions.get_mut(id)) {
                    session.joined = session.join_proposed;
                    session.sent = CommandNumber(0);
                }
            }
            Command::Report { cluster, report } => self.open_reports.committed(cluster, report),
            Command::Fence(fence) => self.fences.settled(fence),
            _ => {}
        }
        effects.into_iter().filter_map(|effect| self.send(effect)).collect()
    }

    fn send(&mut self, effect: Effect) -> Option<SessionAction> {
        let term = self.leading_term?;
        let cluster = match &effect {
            Effect::Command { cluster, .. } | Effect::ReportCommitted { cluster, .. } => cluster,
        };
        let id = *self.current.get(cluster)?;
        let session = self.sessions.get_mut(&id).filter(|s| s.joined)?;
        match effect {
            Effect::Command { number, order, .. } => {
                if number <= session.sent {
                    return None;
                }
                session.sent = number;
                Some(SessionAction::Send(id, CoordinatorMessage::Command { number, term, order }))
            }
            Effect::ReportCommitted { attempt, revision, .. } => {
                Some(SessionAction::Send(id, CoordinatorMessage::ReportCommitted { attempt, revision }))
            }
        }
    }

    /// Handles a command of these sessions that was rejected or dropped. It is proposed again
    /// later.
    pub fn proposal_lost(&mut self, command: &Command) {
        match command {
            Command::Join { info, .. } => {
                if let Some(session) = self.current.get(&info.name).and_then(|id| self.sessions.get_mut(id)) {
                    session.join_proposed = false;
                }
            }
            Command::Report { cluster, report } => self.open_reports.lost(cluster, report),
            Command::LoseCluster { cluster } => self.leases.undeclare(cluster),
            Command::Fence(fence) => self.fences.settled(fence),
            _ => {}
        }
    }

    /// Handles the passing of time: proposes lost joins again, declares clusters without a lease
    /// lost, reports fenced attempts as ended, and lets clusters join again that have a lease
    /// again.
    pub fn tick(&mut self, state: &State, now: MonotonicMs) -> Vec<SessionAction> {
        let Some(term) = self.leading_term else { return vec![] };
        let mut actions: Vec<SessionAction> =
            self.fences.expired(state, term, now).into_iter().map(SessionAction::Propose).collect();
        let ids: Vec<SessionId> = self.sessions.keys().copied().collect();
        for id in ids {
            if let Some(session) = self.sessions.get_mut(&id)
                && (session.ask_again_at.is_some_and(|at| now >= at) || session.has_unrecorded_features(state))
            {
                session.reset();
                session.hello = None;
                actions.push(SessionAction::Send(id, CoordinatorMessage::HelloWanted));
            }
            actions.extend(self.propose_join(state, id));
        }
        for (name, cluster) in &state.clusters {
            let lapsed = self.leases.lapsed(name, now);
            if lapsed && cluster.lost_since.is_none() && self.leases.declare_lost(name) {
                actions.push(SessionAction::Propose(Command::LoseCluster { cluster: name.clone() }));
            } else if !lapsed && cluster.lost_since.is_some() {
                // The lease was renewed in a session that never closed, so the agent must report
                // its attempts again.
                if let Some(id) = self.current.get(name)
                    && let Some(session) = self.sessions.get_mut(id)
                    && session.joined
                {
                    session.reset();
                    session.hello = None;
                    actions.push(SessionAction::Send(*id, CoordinatorMessage::HelloWanted));
                }
            }
        }
        actions.extend(self.announce_node_orders(state, now));
        actions
    }

    /// Returns true if the cluster's agent is connected here and has joined in this term.
    pub fn is_joined(&self, cluster: &ClusterName) -> bool {
        self.current.get(cluster).and_then(|id| self.sessions.get(id)).is_some_and(|s| s.joined)
    }

    /// Returns the versions of the connected agents.
    pub fn versions(&self) -> &BTreeMap<ClusterName, String> {
        &self.versions
    }

    /// Returns the session of a cluster's agent, if it is connected here.
    pub fn session_of(&self, cluster: &ClusterName) -> Option<SessionId> {
        self.current.get(cluster).copied()
    }
}

impl Session {
    /// Returns true if the cluster joined before the feature level was raised, and so without its features.
    fn has_unrecorded_features(&self, state: &State) -> bool {
        let recorded = state.clusters.get(&self.cluster).map(|cluster| cluster.info.features);
        let announced = self.hello.as_ref().map(|hello| hello.features_at(state.level));
        let lacks_models = state.level >= Level(8)
            && self
                .hello
                .as_ref()
                .zip(state.clusters.get(&self.cluster))
                .is_some_and(|(hello, cluster)| hello.info.named_only != cluster.info.named_only);
        self.joined
            && (lacks_models || recorded.zip(announced).is_some_and(|(recorded, announced)| recorded != announced))
    }

    /// Resets the session to the state before the join: no commands are sent until the next one.
    fn reset(&mut self) {
        self.join_proposed = false;
        self.ask_again_at = None;
        self.joined = false;
        self.sent = CommandNumber(0);
        self.node_orders = None;
    }
}
