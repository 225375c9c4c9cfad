//! Applying committed entries: answers to clients, changes for watchers, and messages that only the
//! leader sends.

use std::collections::BTreeSet;

use engine::commands::{ChangedKeys, Command, Outcome, Refusal};
use engine::state::State;
use protocol::codec::{decode_record, encode_record};
use protocol::ids::{LogIndex, ReplicaId, Term, UnixMs};

use super::archive::{deleted_between, store_archived};
use super::fleet_events::{FleetEvent, StateBefore};
use super::proposals::LoggedCommand;
use super::snapshot::read_snapshot;
use super::{Fatal, Now, Output, PeerFrame, Replica, planned};
use crate::handle::Change;
use crate::raft::driver::Committed;

impl Replica {
    /// Handles the next output of Raft. Returns false if there was none.
    pub(super) fn ready(&mut self, now: Now, send: &mut dyn FnMut(ReplicaId, PeerFrame)) -> Result<bool, Fatal> {
        let Some(mut step) = self.driver.begin()? else { return Ok(false) };
        step.take_early_messages().into_iter().for_each(|(to, message)| send(to, PeerFrame::Raft(message)));
        let ready = step.persist()?;
        ready.messages.into_iter().for_each(|(to, message)| send(to, PeerFrame::Raft(message)));
        for (to, message) in ready.copying {
            self.outputs.push(Output::Peer(to, PeerFrame::Copying(message)));
        }
        if let Some(role) = ready.role {
            let leader_changed = self.status.leader != role.leader || self.status.term != Term(role.term);
            self.status.leader = role.leader;
            self.status.term = Term(role.term);
            if leader_changed {
                self.role_changed(now);
            }
        }
        if let Some(snapshot) = ready.installed_snapshot {
            let installed = read_snapshot(LogIndex(snapshot.index), &snapshot.bytes)?;
            self.settings.release.check(installed.level)?;
            let before = std::mem::replace(&mut self.state, installed);
            self.report_all_changed(before);
            self.planner.forget();
            self.entries_skipped();
            self.encoding = None;
            (self.last_snapshot, self.extra_commands) = (LogIndex(snapshot.index), 0);
            self.snapshot_bytes = snapshot.bytes.len() as u64;
            self.status.applied = self.state.applied;
        }
        for number in ready.dropped {
            self.proposal_dropped(number);
        }
        for committed in ready.committed {
            self.apply(now, &committed)?;
        }
        self.status.committed = self.status.applied.max(LogIndex(self.driver.commit_index()));
        for (id, index) in ready.reads {
            self.read_confirmed(now, id, LogIndex(index));
        }
        for id in ready.failed_reads {
            self.read_lost(id);
        }
        self.finish_reads();
        Ok(true)
    }

    /// Reports everything that may have been changed, created or deleted by a snapshot that
    /// replaced the state.
    fn report_all_changed(&mut self, before: State) {
        let names = |state: &State| state.pools.all().into_keys().cloned().collect::<BTreeSet<_>>();
        let pools = &names(&before) | &names(&self.state);
        let owners: BTreeSet<_> =
            before.pools.owners().keys().chain(self.state.pools.owners().keys()).cloned().collect();
        let data: BTreeSet<_> = before.data.all().keys().chain(self.state.data.all().keys()).cloned().collect();
        let gone = deleted_between(&before, &self.state);
        let mut workloads: BTreeSet<_> = before.workloads.keys().cloned().collect();
        workloads.extend(self.state.workloads.keys().cloned());
        // Workloads that were archived before are unchanged or deleted.
        let newly = self.state.archive.all().iter().filter(|(_, a)| a.number >= before.archive.next_number());
        workloads.extend(newly.map(|(key, _)| key.clone()));
        let mut clusters: BTreeSet<_> = before.clusters.into_keys().collect();
        clusters.extend(self.state.clusters.keys().cloned());
        let workloads = workloads.into_iter().collect();
        let changed =
            ChangedKeys { workloads, clusters, pools, owners, data, bindings: true, definitions: true, objects: true };
        self.changes.push(Change { index: self.state.applied, changed, gone });
    }

    fn role_changed(&mut self, now: Now) {
        let leads = self.status.leads();
        if self.leading_term.is_some() && (!leads || self.leading_term != Some(self.status.term)) {
            self.end_term();
        }
        self.forget_accepted();
        // This must come before the commands of clients that waited for a leader: those may use up
        // the limit for uncommitted entries.
        self.begin_term(now);
        self.leader_changed(now);
        self.retry_reads();
    }

    /// Proposes the first commands of this leader's term, unless they are on their way. This is
    /// repeated with each tick, because the log may refuse or drop them.
    pub(super) fn begin_term(&mut self, now: Now) {
        let term = self.status.term;
        if !self.status.leads() || self.leading_term == Some(term) || self.proposed_term == Some(term) {
            return;
        }
        // The level comes first, because a federation is only new until its first term begins.
        let is_raised = self.initial_level().is_none_or(|raise| self.propose_own(now, raise));
        if is_raised && self.propose_own(now, Command::BeginTerm { term }) {
            self.proposed_term = Some(term);
        }
    }

    fn end_term(&mut self) {
        self.leading_term = None;
        self.planned.clear();
        self.sessions.end_term();
        self.planner.forget();
    }

    fn apply(&mut self, now: Now, committed: &Committed) -> Result<(), Fatal> {
        let index = LogIndex(committed.index);
        if committed.payload.is_empty() {
            self.state.applied = index;
            self.status.applied = index;
            return Ok(());
        }
        let decode =
            || decode_record(&committed.payload).map_err(|e| Fatal::Unreadable { index, cause: e.to_string() });
        let own = committed.own.and_then(|number| self.proposal_committed(number));
        debug_assert!(own.is_none() || own == decode().ok(), "all replicas apply the same commands");
        let entry: LoggedCommand = own.map_or_else(decode, Ok)?;
        if !entry.more.is_empty() {
            self.state.prefetch(entry.commands());
        }
        let mut change = Change::at(index);
        for command in entry.commands() {
            let outcome = self.apply_command(now, command, entry.at, &mut change)?;
            self.answer(entry.id, outcome.map_err(Into::into));
        }
        self.extra_commands += entry.more.len() as u64;
        self.changes.extend(change.finish());
        Ok(())
    }

    /// Applies a command that was proposed at time `at`, and adds its changes to those of its entry.
    fn apply_command(
        &mut self,
        now: Now,
        command: &Command,
        at: UnixMs,
        change: &mut Change,
    ) -> Result<Result<Outcome, Refusal>, Fatal> {
        let (index, action) = (change.index, command.action());
        if let Command::RaiseLevel { to } = action {
            self.settings.release.check(*to)?;
        }
        let reports_events = self.last_led_term == Some(self.state.term) && self.event_listener.is_some();
        let before = reports_events.then(|| StateBefore::of(&self.state, action));
        let mut applied = match self.leading_term {
            Some(_) => self.state.apply(index, command, at),
            None => self.state.apply_without_effects(index, command, at),
        };
        if let Some(before) = before {
            let events = before.events(action, &self.state, &applied);
            self.event_counts.record(&events, &self.state, &applied.changed);
            self.report_events(events);
        }
        let gone = store_archived(&mut applied, |kept, dropped| self.driver.archive(kept, dropped))?;
        change.add(&mut applied, gone);
        self.status.applied = index;
        if let Some(planned) = planned(command) {
            self.planned.remove(&planned);
        }
        if let Command::BeginTerm { term } = command {
            self.term_begun(*term);
            if self.status.leads() && *term == self.status.term && applied.outcome.is_ok() {
                self.begin_leading(now, *term);
            }
        }
        self.planner.state_changed();
        if applied.outcome.is_err() && matches!(command, Command::Join { .. }) {
            // The cluster was removed in the meantime, so its agent is rejected.
            self.sessions.proposal_lost(command);
        }
        let actions = self.sessions.committed(now.mono, action, applied.effects);
        self.carry_out(now, actions);
        if matches!(action, Command::CordonNode { .. }) {
            // The agent must know before the next launch.
            let actions = self.sessions.announce_cordons(&self.state);
            self.carry_out(now, actions);
        }
        if matches!(action, Command::RemoveCluster { .. }) {
            // This can't wait for the next tick: if the cluster is readmitted before that, its
            // agent would keep a session in which it never joins.
            let actions = self.sessions.reject_removed(&self.state);
            self.carry_out(now, actions);
        }
        Ok(applied.outcome)
    }

    fn begin_leading(&mut self, now: Now, term: Term) {
        self.leading_term = Some(term);
        self.last_led_term = Some(term);
        self.report_events([FleetEvent::LeaderChanged { leader: self.settings.id, term }]);
        self.planner.continue_with(&self.state.memory, now.unix);
        let actions = self.sessions.begin_term(term, now.mono);
        self.carry_out(now, actions);
    }

    /// Returns a hash of the replicated state, to compare replicas at the same index.
    pub fn state_hash(&self) -> u32 {
        let bytes = encode_record(&self.state).expect("a state within its limit encodes");
        crc32fast::hash(&bytes)
    }
}
