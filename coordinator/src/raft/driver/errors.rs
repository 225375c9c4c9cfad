//! The errors of a replica, one type for each operation.

use protocol::ids::ReplicaId;

use crate::raft::convert::NotOnTheWire;
use crate::raft::store::{ChunkError, PersistError, RunReadError};

/// The reason why a driver could not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The configuration is invalid.
    #[error("raft: {0}")]
    Config(String),
    /// The store has other voters.
    #[error(
        "this data directory belongs to replicas {}, but the arguments name {}: list the former with --peer. Replicas \
         keep their numbers, and only a restore leads back to a single one (docs/tasks/upkeep.md)",
        list(.stored),
        list(.configured)
    )]
    Voters {
        /// The voters in the store.
        stored: Vec<ReplicaId>,
        /// The configured voters.
        configured: Vec<ReplicaId>,
    },
    /// The store could not be written.
    #[error(transparent)]
    Persist(#[from] PersistError),
}

fn list(replicas: &[ReplicaId]) -> String {
    replicas.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// An error after which the replica can't continue. The process must end and may be started again.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The store failed.
    #[error(transparent)]
    Persist(#[from] PersistError),
    /// A snapshot that was just written or checked can't be read.
    #[error("log store: the snapshot can't be read ({0}): check the disk, then restart this replica")]
    Snapshot(#[from] ChunkError),
    /// Entries that a follower needs can't be read.
    #[error("log store: the log can't be read ({0}): check the disk, then restart this replica")]
    Log(#[from] RunReadError),
    /// Raft returned an unexpected message, which is a defect.
    #[error(transparent)]
    Message(#[from] NotOnTheWire),
    /// The driver failed before, or a step was dropped before it was persisted.
    #[error("raft: this replica stopped after an earlier failure: end the process")]
    Stopped,
}

/// The reason why a proposal was rejected. It will certainly not be committed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// This replica does not lead.
    #[error("this replica does not lead{}", .leader.map_or(String::from(" and knows no leader: try again"), |l| format!(": replica {l} does")))]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<ReplicaId>,
    },
    /// Too many proposals wait for their commit, or leadership is being transferred.
    #[error("too many proposals are waiting to be committed: try again")]
    Overloaded,
    /// The proposal is too large.
    #[error("a proposal of {bytes} bytes is more than the limit of {limit}")]
    TooLarge {
        /// Its size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The replica has stopped.
    #[error("this replica has stopped")]
    Stopped,
}

/// The reason why leadership was not transferred.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This replica does not lead.
    #[error("this replica does not lead{}", .leader.map_or(String::new(), |l| format!(": ask replica {l}")))]
    NotLeader {
        /// The leader, if it is known.
        leader: Option<ReplicaId>,
    },
    /// The target is not a voter.
    #[error("replica {to} is not a voter")]
    NotAVoter {
        /// The target.
        to: ReplicaId,
    },
}

/// The reason why the log was not compacted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompactError {
    /// The snapshot's index has not been applied yet.
    #[error("a snapshot at {index} is ahead of {applied}, the last applied entry")]
    NotApplied {
        /// The snapshot's index.
        index: u64,
        /// The last applied entry.
        applied: u64,
    },
    /// There is a later snapshot.
    #[error("a snapshot at {index} is older than the one at {latest}")]
    Old {
        /// The snapshot's index.
        index: u64,
        /// The index of the latest snapshot.
        latest: u64,
    },
}
