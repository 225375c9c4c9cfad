//! Raft's access to the store. Of a snapshot, Raft only gets the metadata.

use ::raft::eraftpb::{Entry, Snapshot};
use ::raft::{Error, GetEntriesContext, RaftState, StorageError};

use super::Store;
use crate::raft::wire::SnapshotMetadata;

impl ::raft::Storage for Store {
    fn initial_state(&self) -> ::raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.into(), self.conf_state.clone().into()))
    }

    /// Returns the entries `low..high`: at least one, and as many as fit `max_size`.
    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> ::raft::Result<Vec<Entry>> {
        if low < self.first() {
            return Err(Error::Store(StorageError::Compacted));
        }
        if high > self.last() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let entries = self.read_for_raft(low..high, max_size.into().unwrap_or(u64::MAX));
        entries.ok_or(Error::Store(StorageError::LogTemporarilyUnavailable))
    }

    fn term(&self, index: u64) -> ::raft::Result<u64> {
        if index < self.truncated.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        self.term_of(index).ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> ::raft::Result<u64> {
        Ok(self.first())
    }

    fn last_index(&self) -> ::raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> ::raft::Result<Snapshot> {
        match &self.snapshot {
            Some(placed) if placed.snapshot.index >= request_index && !self.is_snapshot_damaged => {
                // The snapshot may date from when this replica was the only one.
                Ok(SnapshotMetadata { conf_state: self.conf_state.clone(), ..placed.snapshot.clone() }.into())
            }
            _ => Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable)),
        }
    }
}
