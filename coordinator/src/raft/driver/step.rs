//! One step of a replica: what it must persist, send and apply, in the order that Raft requires.
//!
//! A leader may send entries before its own disk has them, because its own vote for an entry only
//! counts once it is persisted (Ongaro's thesis, 10.2.1). Messages of followers and candidates must
//! wait for the disk. Raft decides which is which, and this module keeps them apart.

use ::raft::eraftpb;
use bytes::Bytes;
use protocol::ids::ReplicaId;

use super::tag::Tag;
use super::{Driver, DriverError};
use crate::raft::chunks::CopyMessage;
use crate::raft::store::Batch;
use crate::raft::wire::PeerMessage;

/// The leader and term as one replica knows them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Role {
    /// The leader, if it is known.
    pub leader: Option<ReplicaId>,
    /// True if this replica leads. It knows everything that was committed before once it has
    /// received an entry of this term.
    pub is_self_leader: bool,
    /// The term.
    pub term: u64,
}

/// A committed entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Its index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The command. Empty in the first entry of a new leader.
    pub payload: Bytes,
    /// The caller's number, if this run of the driver proposed the entry.
    pub own: Option<u64>,
}

/// A state that replaces the caller's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InstalledSnapshot {
    /// The last entry in the snapshot.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// The encoded state.
    pub bytes: Vec<u8>,
}

/// Work for the caller after a step was persisted.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StepOutput {
    /// Messages to send, in order for each peer.
    pub messages: Vec<(ReplicaId, PeerMessage)>,
    /// Parts of snapshots and messages about them. They are large and must not delay `messages`.
    pub copying: Vec<(ReplicaId, CopyMessage)>,
    /// A snapshot that replaces the state before `committed` is applied.
    pub installed_snapshot: Option<InstalledSnapshot>,
    /// Entries to apply, in order.
    pub committed: Vec<Committed>,
    /// Reads, and the index that must be applied before each is served.
    pub reads: Vec<(u64, u64)>,
    /// Reads that got no index and can be tried again.
    pub failed_reads: Vec<u64>,
    /// Accepted proposals that will certainly never be committed and can be tried again.
    pub dropped: Vec<u64>,
    /// The leader and term, if they changed.
    pub role: Option<Role>,
}

/// A step that has begun and must be persisted. If it is dropped, the driver stops, as after a
/// crash.
#[must_use = "a step that is not persisted stops the driver"]
pub struct PendingStep<'a> {
    driver: &'a mut Driver,
    ready: Option<::raft::Ready>,
    early: Vec<(ReplicaId, PeerMessage)>,
}

impl Driver {
    /// Begins a step. Returns `None` if there is nothing to do.
    pub fn begin(&mut self) -> Result<Option<PendingStep<'_>>, DriverError> {
        if !self.usable {
            return Err(DriverError::Stopped);
        }
        let begun = self.node.mut_store().begin_step(self.last_returned, self.config.limits.max_cached_bytes);
        begun.inspect_err(|_| self.usable = false)?;
        if self.role_changed() {
            // The old leader may never respond, and Raft does not report that. Responses that have
            // already arrived remain valid.
            let answered = self.node.raft.read_states.iter().map(|state| state.request_ctx.as_slice());
            self.reads.fail_sent(answered);
        }
        self.pass_proposals();
        self.ask_for_reads();
        let has_results = self.reads.has_failed() || !self.dropped.is_empty() || self.role_changed();
        if !self.node.has_ready() && !self.snapshots.has_work() && !self.disk_check.is_due && !has_results {
            return Ok(None);
        }
        self.usable = false;
        let mut ready = self.node.has_ready().then(|| self.node.ready());
        let early = outbound(ready.as_mut().map_or(Vec::new(), ::raft::Ready::take_messages))?;
        self.open_readers(&early)?;
        Ok(Some(PendingStep { driver: self, ready, early }))
    }

    /// Runs a whole step and returns all messages in one list. Returns `None` if there is nothing
    /// to do.
    pub fn ready(&mut self) -> Result<Option<StepOutput>, DriverError> {
        let Some(mut step) = self.begin()? else {
            return Ok(None);
        };
        let mut messages = step.take_early_messages();
        let mut ready = step.persist()?;
        messages.append(&mut ready.messages);
        Ok(Some(StepOutput { messages, ..ready }))
    }

    fn role_changed(&self) -> bool {
        self.reported != Some(self.role())
    }

    fn ask_for_reads(&mut self) {
        // Raft drops read requests of a leader that has not committed an entry in its own term yet,
        // so they wait until then.
        let can_answer = !self.is_leader() || self.node.raft.commit_to_current_term();
        if self.reads.is_waiting()
            && can_answer
            && self.leader().is_some()
            && let Some(context) = self.reads.next_request()
        {
            self.node.read_index(context);
        }
    }

    /// Persists the step. Nothing that depends on it has been sent yet: this is the only place
    /// where a step becomes durable.
    fn persist_before_sending(&mut self, ready: Option<&::raft::Ready>) -> Result<(), DriverError> {
        let install = ready.map(::raft::Ready::snapshot).filter(|snapshot| !snapshot.is_empty());
        if let Some(hard_state) = ready.and_then(::raft::Ready::hs) {
            self.hard_state = hard_state.into();
        }
        let snapshots = self.take_due_snapshots(install)?;
        // A change of the commit index alone needs no sync, because the peers know it as well.
        let brings = !snapshots.chunks.is_empty() || !snapshots.archived.is_empty() || snapshots.compaction.is_some();
        let confirmations = self.disk_check.take_due();
        if !ready.is_some_and(::raft::Ready::must_sync) && !brings && confirmations.is_none() {
            return Ok(());
        }
        let batch = Batch {
            entries: ready.map_or(&[][..], |ready| ready.entries()),
            hard_state: Some(self.hard_state),
            confirmations,
            ..snapshots
        };
        self.node.mut_store().persist(batch)?;
        Ok(self.vote_if_caught_up()?)
    }

    fn committed(&mut self, entries: Vec<eraftpb::Entry>) -> Vec<Committed> {
        let own_tag = self.reads.tag(0);
        let convert = |entry: eraftpb::Entry| Committed {
            index: entry.index,
            term: entry.term,
            own: Tag::from_bytes(&entry.context).and_then(|tag| tag.number_if_of(own_tag)),
            payload: entry.data,
        };
        let committed: Vec<_> = entries.into_iter().map(convert).collect();
        self.last_returned = committed.last().map_or(self.last_returned, |entry| entry.index);
        committed
    }
}

impl PendingStep<'_> {
    /// Returns messages that should be sent before the step is persisted, so that the peers' disks
    /// work at the same time.
    pub fn take_early_messages(&mut self) -> Vec<(ReplicaId, PeerMessage)> {
        std::mem::take(&mut self.early)
    }

    /// Persists the step and returns what can now be sent and applied. Early messages that were not
    /// taken come first.
    pub fn persist(self) -> Result<StepOutput, DriverError> {
        let PendingStep { driver, ready, early } = self;
        driver.persist_before_sending(ready.as_ref())?;
        let mut out = StepOutput { messages: early, ..StepOutput::default() };
        let early = out.messages.len();
        if let Some(mut ready) = ready {
            out.messages.extend(outbound(ready.take_persisted_messages())?);
            if !ready.snapshot().is_empty() {
                driver.last_returned = ready.snapshot().get_metadata().index;
                out.installed_snapshot = driver.snapshot()?;
            }
            for state in ready.take_read_states() {
                out.reads.extend(driver.reads.answer(&state.request_ctx).into_iter().map(|id| (id, state.index)));
            }
            out.committed = driver.committed(ready.take_committed_entries());
            let mut light = driver.node.advance_append(ready);
            out.messages.extend(outbound(light.take_messages())?);
            out.committed.extend(driver.committed(light.take_committed_entries()));
            if let Some(commit) = light.commit_index() {
                driver.hard_state.commit = commit;
            }
            driver.node.advance_apply();
        }
        driver.open_readers(&out.messages[early..])?;
        out.messages[early..].iter().for_each(|(_, message)| driver.disk_check.sending(message));
        out.copying = driver.snapshots.take_messages();
        out.failed_reads = driver.reads.take_failed();
        out.dropped = std::mem::take(&mut driver.dropped);
        if driver.role_changed() {
            out.role = Some(driver.role());
            driver.reported = out.role;
        }
        driver.usable = true;
        Ok(out)
    }
}

fn outbound(messages: Vec<eraftpb::Message>) -> Result<Vec<(ReplicaId, PeerMessage)>, DriverError> {
    let one = |message: &eraftpb::Message| Ok((ReplicaId(message.to), PeerMessage::try_from(message)?));
    messages.iter().map(one).collect()
}
