//! The log store of a replica, on redb: entries, hard state, voters, snapshot and identity.
//!
//! One `Batch` is written with one sync, and a crash leaves all of it or nothing (`write`). The end of
//! the log is also in memory (`cache`), so Raft only reads the disk for a follower that is behind
//! (`read`). The state of a snapshot is only on disk, in chunks (`snapshots`).
//!
//! Only the driver uses the store, through `record_start`, `persist` and Raft's `Storage` trait
//! (`storage`). `open` creates, opens and checks a store.
//!
//! After a failed `Store::persist` the store must not be used again. What the disk contains is
//! unknown until it is reopened, because a failed fsync must not be repeated.

mod archive;
mod cache;
mod confirmations;
mod older;
mod open;
mod origin;
mod read;
mod restored;
mod runs;
mod snapshots;
mod storage;
mod wal;
mod write;

use std::sync::Arc;

use ::raft::eraftpb;
use ::record::Record;
use protocol::codec::Stored;
use protocol::ids::ReplicaId;
use redb::{Database, TableDefinition, WriteTransaction};

use super::record;
use super::wire::{ConfState, HardState, SnapshotMetadata};
use cache::LogCache;
use read::DiskReads;
use runs::EntryRuns;
use snapshots::Places;
use wal::Wal;

pub(super) use archive::ArchiveSnapshot;
pub use archive::{ArchivePage, ArchiveReadError, ArchiveReader, ArchivedRecord, ArchivedRecords};
pub use confirmations::{Confirmation, Confirmations};
pub use open::{FormatError, OpenError, StoreFiles};
pub(super) use origin::ReplicaOrigin;
pub use restored::{MakeError, UNFINISHED};
pub use runs::RunReadError;
pub use snapshots::{Chunk, ChunkError, SnapshotReader, StoredSnapshot};

/// The latest format. It only changes for differences that a reader can't detect in
/// the records themselves; new fields and commands need no new format
/// (`docs/design/stored-data.md`). These formats can be read:
///
/// - 19: with a write-ahead log. A store gets it once [`Store::enable_wal`] is called.
/// - 18: records with numbered fields, and snapshots in chunks.
/// - 17: each snapshot in one record.
/// - 16, of version 0.1.0: positional records in the encoding of bincode.
///
/// Stores of formats before 18 are converted when they are opened (`older`).
pub const FORMAT: u32 = 19;
const FORMAT_WITHOUT_WAL: u32 = 18;

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const STATE: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("state");
/// The metadata of the current snapshot, and the location of its chunks.
const SNAPSHOT: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("snapshot");

/// Keys of the records in the tables `state` and `snapshot`.
mod name {
    pub const FORMAT: &str = "format";
    /// The version of Tidewater that last wrote to the store, as text, so that an older one can
    /// name it in its error.
    pub const RELEASE: &str = "release";
    pub const IDENTITY: &str = "identity";
    pub const HARD_STATE: &str = "hard state";
    pub const CONF_STATE: &str = "voters";
    pub const TRUNCATED: &str = "truncated";
    pub const STANDING: &str = "standing";
    pub const CONFIRMATIONS: &str = "confirmations";
    pub const ORIGIN: &str = "origin";
    pub const SNAPSHOT: &str = "snapshot";
    pub const WAL_EPOCH: &str = "epoch";
}

/// The identity of a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
#[n(name = "Identity")]
struct StoreIdentity {
    replica: ReplicaId,
    /// How often a driver was started on the store. It distinguishes the reads and proposals of
    /// this run from earlier ones.
    life: u64,
}

/// A position in the log. Positions are ordered by term first. If one log ends later than another,
/// it has everything that was committed in the other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Record)]
#[n(name = "Position")]
pub struct LogPosition {
    /// The term of the entry.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
}

impl LogPosition {
    fn of(snapshot: &SnapshotMetadata) -> Self {
        Self { index: snapshot.index, term: snapshot.term }
    }
}

/// Whether a replica may vote, see `driver::new_disk`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
#[n(name = "Standing")]
pub enum VoterStatus {
    /// The disk is new, so the replica's earlier votes and confirmations are unknown. It does not
    /// take part.
    New,
    /// The replica takes entries, but does not vote until its log ends at this position or later.
    Behind(LogPosition),
    /// The replica may vote.
    Voter,
}

protocol::stored! {
    StoreIdentity: 64,
    LogPosition: 64,
    VoterStatus: 64,
}

/// Describes the types of the store's records.
pub fn describe(schema: &mut ::record::Schema) {
    schema.add::<StoreIdentity>().add::<LogPosition>().add::<VoterStatus>().add::<HardState>().add::<ConfState>();
    schema.add::<StoredSnapshot>().add::<runs::EntryRun>().add::<Confirmations>().add::<ReplicaOrigin>();
    schema.add::<wal::WalEpoch>().add::<wal::WalRecord>();
}

/// A compaction, which replaces the beginning of the log by a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Compaction {
    /// The snapshot. All of its chunks are in the store or in the same batch.
    pub snapshot: StoredSnapshot,
    /// The last entry to delete, at most the snapshot's index.
    pub drop_to: u64,
}

/// Changes that become durable together.
#[derive(Debug, Default)]
pub(super) struct Batch<'a> {
    /// Chunks of snapshots that are still incomplete, or become complete with this batch.
    pub chunks: Vec<Chunk>,
    /// Archived records of a leader.
    pub archived: Vec<ArchivePage>,
    /// A leader's snapshot, which replaces the whole log. All of its chunks are in the store or in
    /// this batch.
    pub install: Option<StoredSnapshot>,
    /// Entries to append. They replace all entries of the log from the first of them on.
    pub entries: &'a [eraftpb::Entry],
    /// Term, vote and commit index.
    pub hard_state: Option<HardState>,
    /// A compaction of the log.
    pub compaction: Option<Compaction>,
    /// The confirmations of the other replicas.
    pub confirmations: Option<Confirmations>,
}

/// The reason why a batch was not persisted. The store must not be used again.
#[derive(Debug, thiserror::Error)]
pub enum PersistError {
    /// The transaction failed.
    #[error("log store: can't write ({cause}): free space on its disk or replace it, then start this replica again")]
    Write {
        /// The error of redb.
        cause: redb::Error,
    },
    /// A record is too large.
    #[error("log store: {0}")]
    Record(#[from] protocol::codec::CodecError),
    /// The batch does not fit the log.
    #[error("log store: {what} (the log holds {first}..={last}): this is a defect, report it")]
    Gap {
        /// The contradiction.
        what: &'static str,
        /// The first index in the log.
        first: u64,
        /// The last index in the log.
        last: u64,
    },
}

macro_rules! write_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for PersistError {
            fn from(cause: $error) -> Self {
                PersistError::Write { cause: cause.into() }
            }
        }
    )*};
}
write_errors!(redb::StorageError, redb::TransactionError, redb::TableError, redb::CommitError, std::io::Error);

/// The log store of a replica.
pub struct Store {
    /// Shared with the readers of archived records.
    db: Arc<Database>,
    identity: StoreIdentity,
    hard_state: HardState,
    conf_state: ConfState,
    truncated: LogPosition,
    voter_status: VoterStatus,
    origin: Option<ReplicaOrigin>,
    confirmations: Confirmations,
    cache: LogCache,
    disk_reads: DiskReads,
    runs: EntryRuns,
    snapshot: Option<StoredSnapshot>,
    /// True if the current snapshot is damaged. It is not offered to followers until another one
    /// replaces it.
    is_snapshot_damaged: bool,
    places: Places,
    wal: Wal,
    /// The number of entries at the end of the log that only the WAL has.
    entries_in_wal: usize,
    /// True once a write has failed.
    has_failed: bool,
}

impl std::fmt::Debug for Store {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Store")
            .field("identity", &self.identity)
            .field("hard_state", &self.hard_state)
            .field("first", &self.first())
            .field("last", &self.last())
            .finish_non_exhaustive()
    }
}

fn size(entry: &eraftpb::Entry) -> u64 {
    (entry.data.len() + entry.context.len()) as u64
}

impl Store {
    /// Returns the replica that the store belongs to.
    pub fn replica(&self) -> ReplicaId {
        self.identity.replica
    }

    /// Returns the index of the first entry in the log, or of the next one if the log is empty.
    pub fn first(&self) -> u64 {
        self.truncated.index + 1
    }

    /// Returns the index of the last entry; `first() - 1` if the log is empty.
    pub fn last(&self) -> u64 {
        self.truncated.index + self.cache.len() as u64
    }

    /// Returns the size of the log's entries in bytes. The caller compacts the log when they get too large.
    pub fn log_bytes(&self) -> u64 {
        self.cache.bytes()
    }

    /// Returns term, vote and commit index as they are on disk.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the members.
    pub fn conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    /// Returns how often a driver was started on the store.
    pub fn start_number(&self) -> u64 {
        self.identity.life
    }

    /// Returns the metadata of the latest snapshot.
    pub fn latest_snapshot(&self) -> Option<SnapshotMetadata> {
        self.snapshot.as_ref().map(|placed| placed.snapshot.clone())
    }

    /// Opens the latest snapshot for reading.
    pub fn read_snapshot(&self) -> Result<Option<SnapshotReader>, ChunkError> {
        self.snapshot.clone().map(|placed| SnapshotReader::open(&self.db, placed)).transpose()
    }

    /// Marks the latest snapshot as damaged, so that another one replaces it.
    pub(super) fn mark_snapshot_damaged(&mut self) {
        self.is_snapshot_damaged = true;
    }

    /// Removes a chunk of the latest snapshot, as if the disk had lost it.
    #[cfg(test)]
    pub fn lose_chunk(&mut self, number: u32) {
        let place = self.snapshot.as_ref().expect("there is a snapshot").place;
        let transaction = self.db.begin_write().expect("a test's disk works");
        let removed =
            transaction.open_table(snapshots::CHUNKS).map(|mut chunks| chunks.remove((place, number)).is_ok());
        transaction.commit().expect("a test's disk works");
        assert!(matches!(removed, Ok(true)));
    }

    /// Returns true if the latest snapshot is damaged and must be replaced.
    pub fn is_snapshot_damaged(&self) -> bool {
        self.is_snapshot_damaged
    }

    /// Reserves a place for the chunks of another snapshot.
    pub(super) fn reserve_place(&mut self) -> u64 {
        self.places.take()
    }

    /// Releases the place of a snapshot that will never be complete. Its chunks are deleted later.
    pub(super) fn release_place(&mut self, place: u64) {
        self.places.release(place);
    }

    /// Returns the index of the latest snapshot; 0 if there is none.
    pub fn snapshot_index(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |placed| placed.snapshot.index)
    }

    /// Returns the term of an entry. `None` if the log does not have it.
    pub(super) fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.truncated.index {
            return Some(self.truncated.term);
        }
        let offset = index.checked_sub(self.first())?;
        self.cache.term(usize::try_from(offset).ok()?)
    }

    /// Returns the last entry to delete for a snapshot at `index`. At most `keep` entries with at
    /// most `bytes` bytes stay before it.
    pub(super) fn last_before(&self, index: u64, keep: u64, bytes: u64) -> u64 {
        let sizes = self.cache.sizes_before((index - self.truncated.index) as usize);
        let mut free_bytes = bytes;
        let remaining = sizes.rev().take_while(|size| {
            let fits = *size <= free_bytes;
            free_bytes = free_bytes.saturating_sub(*size);
            fits
        });
        index - (remaining.take(usize::try_from(keep).unwrap_or(usize::MAX)).count() as u64)
    }

    /// Returns whether the replica may vote.
    pub fn voter_status(&self) -> VoterStatus {
        self.voter_status
    }

    /// Returns what the other replicas have confirmed, as it is on disk.
    pub(super) fn confirmations(&self) -> &Confirmations {
        &self.confirmations
    }

    /// Returns the position of the last entry.
    pub(super) fn end(&self) -> LogPosition {
        let index = self.last();
        LogPosition { index, term: self.term_of(index).unwrap_or_default() }
    }
}

type StateTable<'t> = redb::Table<'t, &'static str, &'static [u8]>;

/// Makes a snapshot the current one.
fn write_snapshot(transaction: &WriteTransaction, placed: &StoredSnapshot) -> Result<(), PersistError> {
    let sealed = record::write(name::SNAPSHOT.as_bytes(), placed)?;
    transaction.open_table(SNAPSHOT)?.insert(name::SNAPSHOT, sealed.as_slice())?;
    Ok(())
}

/// Writes a record of the table `state`.
fn put<T: Stored>(state: &mut StateTable<'_>, name: &str, value: &T) -> Result<(), PersistError> {
    state.insert(name, record::write(name.as_bytes(), value)?.as_slice())?;
    Ok(())
}
