//! The messages between replicas and the entries of the log.
//!
//! The types mirror the protobuf messages of the `raft` crate, so that no input from the network
//! reaches a protobuf parser. Kinds that only exist within a replica (a tick, a proposal) have no
//! variant here, and the decoder rejects them.

use std::ops::Deref;

use bytes::Bytes;
use protocol::ids::ReplicaId;
use record::Record;

use super::chunks::StateSummary;

const MIB: usize = 1024 * 1024;

/// The maximum size of a proposal, in bytes.
pub const MAX_PROPOSAL_BYTES: usize = 4 * MIB;

protocol::limits! {
    PeerMessage: 64 * MIB,
    RaftEntry: 5 * MIB,
}

protocol::stored! {
    HardState: 64,
    ConfState: 64 * 1024,
}

/// Bytes that Raft carries without reading them. Clones share the memory: an entry is in Raft's
/// memory, in the store's, in a message to each peer and at the caller, without being copied. So do the
/// payloads of one message. It is encoded like a `Vec<u8>`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Payload(Bytes);

impl Deref for Payload {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl std::fmt::Debug for Payload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl<T: Into<Bytes>> From<T> for Payload {
    fn from(bytes: T) -> Self {
        Self(bytes.into())
    }
}

impl Payload {
    /// Returns the bytes without copying them.
    pub fn into_bytes(self) -> Bytes {
        self.0
    }
}

impl Record for Payload {
    fn write(&self, to: &mut record::Writer) {
        to.bytes(self);
    }
    fn read(from: &mut record::Reader<'_>) -> Result<Self, record::Fault> {
        from.shared_bytes().map(Self)
    }
    fn describe(_: &mut record::Schema) -> String {
        "bytes".into()
    }
    fn is_blank(&self) -> bool {
        self.is_empty()
    }
    fn blank() -> Option<Self> {
        Some(Self::default())
    }
}

/// The kind of a message between replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub enum MessageKind {
    /// Entries to append. Without entries, a probe or an update of the commit index.
    Append,
    /// How far the follower's log matches, or that it does not.
    AppendResponse,
    /// A request for a vote.
    RequestVote,
    /// The response to a request for a vote.
    RequestVoteResponse,
    /// A snapshot, in place of entries that the leader no longer has.
    Snapshot,
    /// A heartbeat of the leader.
    Heartbeat,
    /// The response to a heartbeat.
    HeartbeatResponse,
    /// A request to campaign at once, for a transfer of leadership.
    TimeoutNow,
    /// A follower's request for the index of a linearizable read.
    ReadIndex,
    /// The response with that index.
    ReadIndexResponse,
    /// A request that asks for a vote without raising the term.
    RequestPreVote,
    /// The response to a pre-vote request.
    RequestPreVoteResponse,
}

/// The kind of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub enum EntryKind {
    /// A command, or nothing in the first entry of a new leader.
    Normal,
    /// A change of one member.
    ConfChange,
    /// A change of members by joint consensus.
    ConfChangeV2,
}

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
#[n(name = "Entry")]
pub struct RaftEntry {
    /// Its kind.
    pub kind: EntryKind,
    /// The term of the leader that created it.
    pub term: u64,
    /// Its index, from 1.
    pub index: u64,
    /// The command.
    pub data: Payload,
    /// The origin of the proposal, see `driver::tag`. Raft does not read it.
    pub context: Payload,
}

/// The part of Raft's state that a replica must persist before it sends messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Record)]
pub struct HardState {
    /// The latest known term.
    pub term: u64,
    /// The replica that got this replica's vote in that term; 0 if none.
    pub vote: u64,
    /// The highest index that is known to be committed.
    pub commit: u64,
}

/// The members of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct ConfState {
    /// The voters.
    pub voters: Vec<ReplicaId>,
    /// Replicas that get the log but do not vote.
    pub learners: Vec<ReplicaId>,
    /// The previous voters, during a change of members.
    pub voters_outgoing: Vec<ReplicaId>,
    /// Voters that become learners, during a change of members.
    pub learners_next: Vec<ReplicaId>,
    /// True if Raft completes the change by itself.
    pub auto_leave: bool,
}

/// The metadata of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
#[n(name = "Snapshot")]
pub struct SnapshotMetadata {
    /// The last entry in the snapshot.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// The members at that time.
    pub conf_state: ConfState,
    /// The size and checksum of the state. Its chunks are in the store.
    #[n(4, default)]
    pub contents: StateSummary,
}

/// A message from one replica to another.
///
/// Fields that a kind does not use are zero. The fields have the same meaning as in Raft's own
/// `Message`, without those that only exist for its older versions.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct PeerMessage {
    /// The kind.
    pub kind: MessageKind,
    /// The sender.
    pub from: ReplicaId,
    /// The addressee.
    pub to: ReplicaId,
    /// The sender's term; 0 in a forwarded read.
    pub term: u64,
    /// The term of the entry at `index`, or at `reject_hint` in a rejection.
    pub log_term: u64,
    /// The index of the entry before `entries`, or of the last one that matches.
    pub index: u64,
    /// Entries to append. In a read request, its context.
    pub entries: Vec<RaftEntry>,
    /// The sender's commit index.
    pub commit: u64,
    /// The term of the commit index, in a request for a vote.
    pub commit_term: u64,
    /// The offered snapshot.
    pub snapshot: Option<SnapshotMetadata>,
    /// The minimum index of a requested snapshot; 0 if none is requested.
    pub request_snapshot: u64,
    /// True if the request is rejected.
    pub reject: bool,
    /// The index at which a rejected append may match.
    pub reject_hint: u64,
    /// Bytes that the response returns.
    pub context: Vec<u8>,
    /// The candidate's priority.
    pub priority: i64,
}
