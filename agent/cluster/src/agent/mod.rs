//! The state machine of the cluster role. [`Agent::step`] lists everything it does; each part has a
//! file in this directory. The caller steps it for every event, and at least every 50 ms with
//! [`Input::Tick`].

mod recovery;

use std::collections::BTreeMap;

use protocol::control::{
    AgentMessage, AttemptReport, AttemptState, ClusterInfo, CoordinatorMessage, LaunchOrder, Order, StopCause,
    StopOrder,
};
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, CommandNumber, Incarnation, MonotonicMs, ReplicaId, Term, UnixMs};

use super::attempt::{Assignment, ChangeRecording, Launched, Progress, TrackedAttempt};
use super::errors::{OpenError, StepError};
use super::fence;
use super::inbox::{Inbox, PendingCommand, Receipt};
use super::interface::{AgentConfig, Input, KubernetesInput, Output};
use super::journal::{Journal, JournalError};
use super::lease::Lease;
use super::nodes::Nodes;
use super::reports::Reports;
use super::table::Table;
use super::unowned::{self, Unowned};
use super::uplink::Uplink;

struct Session {
    uplink: Uplink,
    lease_requested_at: MonotonicMs,
}

/// The state machine of the cluster role.
pub struct Agent {
    config: AgentConfig,
    pub(super) journal: Journal,
    pub(super) records: BTreeMap<AttemptId, TrackedAttempt>,
    unowned: Unowned,
    inbox: Inbox,
    /// The highest command whose effect the records included at the start.
    included: CommandNumber,
    /// The least revision of new reports. If the journal is an old copy, the coordinators know later
    /// revisions than it has, and would take a report with one of them for a repetition.
    pub(super) least_revision: u64,
    lease: Lease,
    /// True if an attempt was just launched that starts only once it has permission to run.
    permission_wanted: bool,
    pub(super) reports: Reports,
    pub(super) table: Table,
    nodes: Nodes,
    sessions: BTreeMap<ReplicaId, Session>,
    readings_sent_at: MonotonicMs,
    dead: bool,
}

impl Agent {
    /// Resumes from the journal. `recovered` lists every attempt that the runtime found after the
    /// restart, running or ended; it has verified that nothing is left of any other. The caller
    /// must carry out the returned outputs first.
    pub fn open(
        mut journal: Journal,
        config: AgentConfig,
        recovered: Vec<(AttemptId, AttemptState)>,
        now: MonotonicMs,
        unix: UnixMs,
    ) -> Result<(Self, Vec<Output>), OpenError> {
        let mut contents = journal.take_contents();
        let mut table = Table::new(&config.nodes);
        for record in contents.records.values_mut().filter(|r| !r.is_final()) {
            let is_acked = record.is_acked();
            if let Some(launched) = &mut record.launched {
                if is_acked {
                    launched.release_unreported();
                }
                table.set_allocation(&launched.order, &launched.held());
            }
        }
        let mut agent = Self {
            inbox: Inbox::new(contents.last_command, contents.term),
            included: contents.included,
            least_revision: if journal.is_persistent() && !contents.records.is_empty() { unix.0 } else { 0 },
            // Nonces of different process lifetimes are distinct, unless one made more than 2^20
            // requests per ms.
            lease: Lease::new(unix.0 << 20),
            permission_wanted: false,
            readings_sent_at: now,
            reports: Reports::new(now),
            records: contents.records,
            unowned: Unowned::default(),
            nodes: Nodes::default(),
            sessions: BTreeMap::new(),
            dead: false,
            config,
            journal,
            table,
        };
        let mut out = Vec::new();
        agent.recover(recovered.into_iter().collect(), unix, &mut out)?;
        agent.journal.commit()?;
        #[cfg(feature = "planted")]
        let out = crate::planted::outputs_after_restart(out);
        Ok((agent, out))
    }

    /// Creates a record of an attempt that the runtime has and that has none, and stops the attempt.
    /// The record is reported. Otherwise a coordinator that has no report would order the launch
    /// again. Its revisions begin above those of an earlier record that is lost.
    fn record_unowned(
        &mut self,
        attempt: AttemptId,
        state: AttemptState,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let (state, stop) = match self.unowned.observe(attempt, &state) {
            None => (state, None),
            Some(output) => {
                out.push(output);
                let (state, order) = unowned::first_record(attempt);
                (state, Some(order))
            }
        };
        let report = AttemptReport::new(attempt, unix.0, state, unix);
        self.insert_record(report, None, stop, out)
    }

    /// Processes one input. The journal is committed before this returns.
    pub fn step(&mut self, now: MonotonicMs, unix: UnixMs, input: Input) -> Result<Vec<Output>, StepError> {
        if self.dead {
            return Err(StepError::Dead);
        }
        let result = self.step_inner(now, unix, input);
        self.dead = result.is_err();
        Ok(result?)
    }

    fn step_inner(&mut self, now: MonotonicMs, unix: UnixMs, input: Input) -> Result<Vec<Output>, JournalError> {
        #[cfg(feature = "planted")]
        let input = crate::planted::input(input, self.inbox.term());
        let mut out = Vec::new();
        match input {
            Input::Connected { replica } => self.connected(replica, now, &mut out),
            Input::Disconnected { replica } => self.disconnected(replica),
            Input::FromCoordinator { replica, message } => self.receive(replica, message, now, &mut out)?,
            Input::Runtime { attempt, state } => self.observe(attempt, state, unix, &mut out)?,
            Input::Members { attempt, gone } => self.members_gone(attempt, &gone, unix, &mut out)?,
            Input::Job { attempt, update, state } => self.update_job(attempt, *update, state, unix, &mut out)?,
            Input::Object { attempt, report } => self.update_object(attempt, report, unix, &mut out)?,
            Input::SizeRecorded { attempt, number } => self.size_recorded(attempt, number, unix, &mut out)?,
            Input::Node { session, input } => self.nodes.take(&mut self.table, session, input, now, &mut out),
            Input::Kubernetes(KubernetesInput::Changed { nodes, gone }) => {
                self.table.kubernetes_changed(nodes, &gone, now)
            }
            Input::Kubernetes(KubernetesInput::Current { age_ms }) => self.table.kubernetes_current(age_ms, now),
            Input::Prices(prices) => {
                self.announce(ClusterInfo { prices, ..self.config.cluster.clone() }, now, &mut out)
            }
            Input::Kinds(kinds) => self.announce(ClusterInfo { kinds, ..self.config.cluster.clone() }, now, &mut out),
            Input::Disk { is_full } => self.table.set_disk_full(is_full, now),
            // Only on ticks: a pass over all nodes for each node's frame would take quadratic time.
            Input::Tick => self.table.tick(now),
        }
        self.follow_pods(unix, &mut out)?;
        self.carry_out_commands(now, unix, &mut out)?;
        self.request_leases(now, &mut out);
        if self.reports.due(now, self.config.resend_every_ms) || protocol::planted::takes("resend reports", 100) {
            self.reports.send_open(self.records.values(), &mut out);
        }
        self.send_capacity(now, &mut out);
        self.send_readings(now, &mut out);
        self.journal.commit()?;
        #[cfg(feature = "planted")]
        let out = crate::planted::outputs(out);
        Ok(out)
    }

    fn connected(&mut self, replica: ReplicaId, now: MonotonicMs, out: &mut Vec<Output>) {
        self.disconnected(replica);
        self.sessions.insert(replica, Session { uplink: Uplink::new(self.config.pace), lease_requested_at: now });
        self.send_hello(replica, now, out);
    }

    /// Announces new prices or kinds by joining again, as after a change of the leader. Coordinators of all releases accept
    /// that.
    fn announce(&mut self, cluster: ClusterInfo, now: MonotonicMs, out: &mut Vec<Output>) {
        if self.config.cluster != cluster {
            self.config.cluster = cluster;
            for replica in Vec::from_iter(self.sessions.keys().copied()) {
                self.send_hello(replica, now, out);
            }
        }
    }

    /// Sends the cluster's identity and all reports, and requests a lease at once: a new leader's
    /// lease is urgent.
    fn send_hello(&mut self, replica: ReplicaId, now: MonotonicMs, out: &mut Vec<Output>) {
        let hello = AgentMessage::Hello {
            cluster: self.config.cluster.clone(),
            incarnation: self.journal.incarnation(),
            last_command: self.last_reportable_command(),
            attempts: self.records.values().filter_map(TrackedAttempt::report).cloned().collect(),
            version: env!("CARGO_PKG_VERSION").into(),
            term: self.term(),
        };
        out.push(Output::Send { replica, message: hello });
        self.request_lease(replica, now, out);
    }

    /// Returns the highest command up to which every launched attempt may be reported. A coordinator
    /// takes an attempt for gone whose launch was carried out and that is not reported.
    fn last_reportable_command(&self) -> CommandNumber {
        let unrecorded = self.records.values().filter_map(|record| record.unrecorded).min();
        unrecorded.map_or(self.last_command(), |launch| CommandNumber(launch.0.saturating_sub(1)))
    }

    fn disconnected(&mut self, replica: ReplicaId) {
        self.sessions.remove(&replica);
        self.lease.disconnected(replica);
        self.inbox.disconnected(replica);
        self.reports.disconnected(replica);
    }

    fn receive(
        &mut self,
        replica: ReplicaId,
        message: CoordinatorMessage,
        now: MonotonicMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let Some(session) = self.sessions.get_mut(&replica) else {
            return Ok(()); // The session has ended.
        };
        match message {
            CoordinatorMessage::SnapshotWanted => session.uplink.want_snapshot(),
            CoordinatorMessage::HelloWanted => self.send_hello(replica, now, out),
            CoordinatorMessage::Lease { nonce, term, ttl_ms, attempts } => {
                let old = term < self.inbox.term();
                if !old && let Some(requested_at) = self.lease.grant(replica, nonce, ttl_ms) {
                    self.observe_term(term);
                    self.reports.follow(replica, self.records.values(), out);
                    let speed = self.config.fence_speed;
                    fence::extend_permissions(&self.records, &attempts, requested_at, speed, out);
                }
            }
            CoordinatorMessage::Command { number, term, order } => {
                self.command(PendingCommand { replica, number, term, order }, out);
            }
            CoordinatorMessage::ReportCommitted { attempt, revision } => {
                self.acknowledged(attempt, revision, out)?;
            }
            // The caller handles these. They change nothing here.
            CoordinatorMessage::Welcome { .. }
            | CoordinatorMessage::CordonedNodes { .. }
            | CoordinatorMessage::NodeOrders { .. }
            | CoordinatorMessage::Refused { .. } => {}
        }
        Ok(())
    }

    fn observe_term(&mut self, term: Term) {
        if self.inbox.observe_term(term) {
            self.journal.set_term(term);
        }
    }

    fn command(&mut self, command: PendingCommand, out: &mut Vec<Output>) {
        let (replica, attempt) = (command.replica, attempt_of_order(&command.order));
        self.observe_term(command.term);
        match self.inbox.receive(command) {
            Receipt::OldTerm => {}
            Receipt::Duplicate => {
                if let Some(report) = self.records.get(&attempt).and_then(TrackedAttempt::report) {
                    out.push(Output::Send { replica, message: AgentMessage::Report(report.clone()) });
                }
            }
            Receipt::Queued => self.reports.follow(replica, self.records.values(), out),
        }
    }

    fn carry_out_commands(
        &mut self,
        now: MonotonicMs,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        // In Kubernetes, nodes themselves count what runs on them.
        let knows_nodes =
            if self.config.follows_kubernetes { self.table.has_all_nodes() } else { self.unowned.are_gone() };
        while let Some(command) = self.inbox.next(knows_nodes && self.lease.is_valid(now)) {
            self.journal.set_last_command(command.number);
            match command.order {
                Order::Launch(order) => self.launch(command.number, order, unix, out)?,
                Order::Stop(order) => self.stop(order, unix, out)?,
                Order::Resize(order) => self.resize(command.number, *order, unix, out)?,
            }
        }
        Ok(())
    }

    fn launch(
        &mut self,
        number: CommandNumber,
        order: Box<LaunchOrder>,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let attempt = order.attempt;
        if let Some(record) = self.records.get(&attempt) {
            // An attempt is started only once, whatever the command's number is.
            self.reports.send(record, out);
            return Ok(());
        }
        let allocation = self.table.allocate(&order).or_else(|_| {
            // The leader may know of failures whose acknowledgements have not arrived.
            self.records
                .iter()
                .filter(|(_, record)| record.is_final())
                .for_each(|(ended, _)| self.table.release(*ended));
            self.table.allocate(&order)
        });
        let (state, launched) = match allocation {
            Ok(assignment) => {
                (AttemptState::Accepted, Some(Box::new(Launched { order: *order, assignment, sized: None })))
            }
            Err(error) => (
                AttemptState::Failed { class: FailureClass::Capacity, message: error.to_string(), exit_code: None },
                None,
            ),
        };
        if let Some(launched) = &launched {
            self.journal.put_launched(attempt, launched)?;
            self.permission_wanted |= launched.order.spec.fence().is_some();
            let (order, assignment) = (Box::new(launched.order.clone()), launched.assignment.clone());
            out.push(Output::Start { number, order, assignment });
        }
        self.create_record(attempt, state, launched, None, unix, out)
    }

    fn stop(&mut self, order: StopOrder, unix: UnixMs, out: &mut Vec<Output>) -> Result<(), JournalError> {
        let attempt = order.attempt;
        match self.records.get_mut(&attempt) {
            None => self.create_record(attempt, AttemptState::Stopped, None, Some(order), unix, out),
            Some(record) if record.is_final() => {
                self.reports.send(record, out);
                Ok(())
            }
            // A user declared it gone, so nobody waits for its end any more.
            Some(record)
                if order.cause == StopCause::Orphaned && record.progress.report.state.unconfirmed().is_some() =>
            {
                self.observe(attempt, AttemptState::Stopped, unix, out)
            }
            Some(record) => {
                out.push(Output::Stop { attempt, grace_ms: order.grace_ms });
                record.progress.stop = Some(order);
                self.journal.put_progress(&record.progress)
            }
        }
    }

    /// Creates the record of an attempt, journals it in this step and reports it.
    fn create_record(
        &mut self,
        attempt: AttemptId,
        state: AttemptState,
        launched: Option<Box<Launched>>,
        stop: Option<StopOrder>,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let revision = self.records.get(&attempt).map_or(0, |r| r.progress.report.revision) + 1;
        self.insert_record(AttemptReport::new(attempt, revision, state, unix), launched, stop, out)
    }

    fn insert_record(
        &mut self,
        report: AttemptReport,
        launched: Option<Box<Launched>>,
        stop: Option<StopOrder>,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let attempt = report.attempt;
        // Only a launch that is being carried out, which is the inbox's last command, has one.
        let unrecorded = (launched.is_some() && !self.journal.is_persistent()).then(|| self.inbox.last());
        let progress = Progress { report, acked: 0, stop };
        self.records.insert(
            attempt,
            TrackedAttempt { launched, progress, unrecorded, size: ChangeRecording::Recorded, unread_fence: None },
        );
        self.save_and_report(attempt, out)
    }

    /// Processes a state that the runtime reported.
    pub(super) fn observe(
        &mut self,
        attempt: AttemptId,
        state: AttemptState,
        unix: UnixMs,
        out: &mut Vec<Output>,
    ) -> Result<(), JournalError> {
        let Some(record) = self.records.get_mut(&attempt) else {
            if state.is_final() {
                out.push(Output::Forget { attempt });
                return Ok(());
            }
            return self.record_unowned(attempt, state, unix, out);
        };
        if record.is_final() {
            out.extend(self.unowned.observe(attempt, &state));
            return Ok(());
        }
        let state = self.table.with_faults(attempt, state);
        let has_begun = record.unrecorded.is_some() && (state == AttemptState::Accepted || state.is_final());
        if has_begun {
            record.unrecorded = None;
        }
        let report = &mut record.progress.report;
        if state == report.state || state == AttemptState::Accepted {
            return if has_begun { self.save_and_report(attempt, out) } else { Ok(()) };
        }
        report.revision = self.least_revision.max(report.revision + 1);
        report.state = state;
        report.at = unix;
        if record.is_final() {
            let _ = self.unowned.observe(attempt, &record.progress.report.state);
            // Otherwise a frame could offer its nodes to others before the coordinators know that it keeps them.
            if !matches!(record.progress.report.state, AttemptState::Failed { class: FailureClass::Infrastructure, .. })
            {
                self.table.release(attempt);
            }
        }
        self.save_and_report(attempt, out)
    }

    /// Journals an attempt's progress and reports it to the leader.
    pub(super) fn save_and_report(&mut self, attempt: AttemptId, out: &mut Vec<Output>) -> Result<(), JournalError> {
        let record = &self.records[&attempt];
        self.reports.send(record, out);
        self.journal.put_progress(&record.progress)
    }

    fn acknowledged(&mut self, attempt: AttemptId, revision: u64, out: &mut Vec<Output>) -> Result<(), JournalError> {
        let Some(record) = self.records.get_mut(&attempt) else { return Ok(()) };
        let progress = &mut record.progress;
        if revision > progress.report.revision {
            // The coordinators know a later report, so these records are an older copy. They ignored
            // the last report for its revision, and need it again with a higher one.
            progress.report.revision = revision.saturating_add(1);
            return self.save_and_report(attempt, out);
        }
        progress.acked = progress.acked.max(revision);
        if !record.is_acked() {
            return Ok(());
        }
        if record.is_final() {
            self.table.release(attempt);
            self.records.remove(&attempt);
            self.journal.remove(attempt);
            out.push(Output::Forget { attempt });
        } else if let Some(launched) = &mut record.launched
            && launched.release_unreported()
        {
            self.table.set_allocation(&launched.order, &launched.held());
        }
        Ok(())
    }

    fn request_leases(&mut self, now: MonotonicMs, out: &mut Vec<Output>) {
        // An attempt that waits for permission to start must not wait for the next round.
        let every = if std::mem::take(&mut self.permission_wanted) { 0 } else { self.config.lease_every_ms };
        let due = self.sessions.iter().filter(|(_, s)| now.since(s.lease_requested_at) >= every);
        for replica in due.map(|(r, _)| *r).collect::<Vec<_>>() {
            self.request_lease(replica, now, out);
        }
    }

    fn request_lease(&mut self, replica: ReplicaId, now: MonotonicMs, out: &mut Vec<Output>) {
        if let Some(session) = self.sessions.get_mut(&replica) {
            session.lease_requested_at = now;
            let nonce = self.lease.request(replica, now);
            out.push(Output::Send { replica, message: AgentMessage::LeaseRequest { nonce } });
        }
    }

    fn send_capacity(&mut self, now: MonotonicMs, out: &mut Vec<Output>) {
        // Changes collect in the table until a frame may be sent. Noting them for every session at
        // every step would cost more than the frames do.
        // A cluster that seems empty would be asked to grow beyond its maximums.
        let seems_empty = self.config.cluster.autoscaling.is_some() && !self.table.has_all_nodes();
        if seems_empty || !self.sessions.values().any(|s| s.uplink.may_send(now)) {
            return;
        }
        // The table includes the effects of all commands up to this one: their launches hold
        // devices there or were rejected.
        let watermark = self.last_command();
        for (&replica, session) in &mut self.sessions {
            session.uplink.note(&self.table);
            if let Some(frame) = session.uplink.poll(&self.table, watermark, now) {
                out.push(Output::Send { replica, message: AgentMessage::Capacity(frame) });
            }
        }
        self.table.clear_changed();
    }

    fn send_readings(&mut self, now: MonotonicMs, out: &mut Vec<Output>) {
        if now.since(self.readings_sent_at) < protocol::readings::INTERVAL_MS {
            return;
        }
        self.readings_sent_at = now;
        let nodes = self.table.held_readings();
        for &replica in self.sessions.keys().filter(|_| !nodes.is_empty()) {
            out.push(Output::Send { replica, message: AgentMessage::Readings(nodes.clone()) });
        }
    }

    /// Returns the latest report on every attempt that has a record.
    pub fn attempts(&self) -> impl Iterator<Item = &AttemptReport> {
        self.records.values().map(|r| &r.progress.report)
    }

    /// Returns the nodes and devices of an attempt's members. `None` if there is no record of its
    /// launch.
    pub fn assignment(&self, attempt: AttemptId) -> Option<&Assignment> {
        Some(&self.records.get(&attempt)?.launched.as_ref()?.assignment)
    }

    /// Returns true if the agent may launch attempts now.
    pub fn lease_valid(&self, now: MonotonicMs) -> bool {
        self.lease.is_valid(now)
    }

    /// Returns the end of the current or last lease.
    pub fn lease_until(&self) -> Option<MonotonicMs> {
        self.lease.until()
    }

    /// Returns the incarnation of its data directory.
    pub fn incarnation(&self) -> Incarnation {
        self.journal.incarnation()
    }

    /// Returns the highest command that it carried out, by its records.
    pub fn last_command(&self) -> CommandNumber {
        self.inbox.last().max(self.included)
    }

    /// Returns the highest term that it saw.
    pub fn term(&self) -> Term {
        self.inbox.term()
    }

    /// Returns the number of commands that wait for a lease.
    pub fn commands_waiting(&self) -> usize {
        self.inbox.pending()
    }

    /// Returns the replica that it considers the leader.
    pub fn leader(&self) -> Option<ReplicaId> {
        self.reports.leader()
    }

    /// Returns the capacity table.
    pub fn table(&self) -> &Table {
        &self.table
    }
}

fn attempt_of_order(order: &Order) -> AttemptId {
    match order {
        Order::Launch(launch) => launch.attempt,
        Order::Stop(stop) => stop.attempt,
        Order::Resize(resize) => resize.attempt,
    }
}
