//! Creating, opening and checking of stores. Nothing is served from a store before all of it has
//! been checked.
//!
//! A transaction, or a record of the WAL, that was cut short by a crash is rolled back. That is the
//! only damage that is repaired. Everything else that is inconsistent (a checksum, a gap in the log, a commit index
//! beyond its end) is an error that names the record.
//!
//! One kind of damage can't be distinguished from a torn batch: a flipped bit in the very
//! last batch of a process that did not close its store. With one sync per batch,
//! nothing later vouches for it.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use ::record::rewrite::{self, RewriteError};
use protocol::codec::CodecError;
use protocol::ids::ReplicaId;
use redb::backends::FileBackend;
use redb::{Database, DatabaseError, ReadableDatabase, StorageBackend, StorageError};

use super::archive::ARCHIVE;
use super::cache::LogCache;
use super::read::DiskReads;
use super::runs::{self, EntryRuns};
use super::snapshots::{CHUNKS, Places};
use super::wal::{self, Wal, WalBatch, WalEpoch};
use super::{
    ChunkError, Confirmations, FORMAT, FORMAT_WITHOUT_WAL, LOG, LogPosition, ReplicaOrigin, SNAPSHOT, STATE,
    SnapshotReader, StateTable, Store, StoreIdentity, StoredSnapshot, VoterStatus, name, older,
};
use crate::raft::record::{self, RecordError};
use crate::raft::wire::{ConfState, HardState, RaftEntry};

/// The name of the database in a replica's data directory.
pub(super) const FILE: &str = "raft.redb";
/// The name of its write-ahead log.
const WAL_FILE: &str = "raft.wal";
/// The size of redb's page cache, in bytes. It is small because reads are served from the store's
/// own memory.
const CACHE_BYTES: usize = 16 * 1024 * 1024;

/// The files of a store.
pub trait StoreFiles {
    /// One of them.
    type File: StorageBackend;

    /// Returns the database and the write-ahead log.
    fn database_and_wal(self) -> (Self::File, Self::File);
}

impl StoreFiles for (FileBackend, FileBackend) {
    type File = FileBackend;

    fn database_and_wal(self) -> Self {
        self
    }
}

/// The reason why a store could not be created.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The disk is not empty.
    #[error("log store: there are already {bytes} bytes: a new store needs an empty disk")]
    NotEmpty {
        /// The number of bytes on it.
        bytes: u64,
    },
    /// The store can't be written.
    #[error("log store: can't be created ({cause}): check that its directory is writable and has space")]
    Write {
        /// The error of redb.
        cause: redb::Error,
    },
    /// A directory or file can't be created.
    #[error("log store {}: can't be created ({cause}): check that its directory is writable and has space", .path.display())]
    File {
        /// Its path.
        path: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
}

/// The reason why a store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The store could not be created.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// A file can't be opened.
    #[error("log store {}: can't be opened ({cause}): check its owner and mode", .path.display())]
    File {
        /// Its path.
        path: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// Another process uses the store.
    #[error("log store: another process has it open: stop that one, or use another data directory")]
    Busy,
    /// The store is empty.
    #[error("log store: it is empty: format it first")]
    Empty,
    /// A later version wrote the store.
    #[error("log store: written by a later version of Tidewater: this data needs version {release} or later")]
    Newer {
        /// That version.
        release: String,
    },
    /// The store could not be converted for this version.
    #[error("log store {}: {cause}", .path.display())]
    Rewrite {
        /// The path of the store.
        path: PathBuf,
        /// The error.
        cause: RewriteError,
    },
    /// The store has a format that is no longer supported.
    #[error(
        "log store: its format is {found}, and this version reads {} to {FORMAT}: start the version that wrote it",
        older::FIRST
    )]
    Version {
        /// The format.
        found: u32,
    },
    /// The store belongs to another replica.
    #[error(
        "log store: it belongs to replica {found}, but this is replica {wanted}: correct --id or the data directory"
    )]
    OtherReplica {
        /// The replica that it belongs to.
        found: ReplicaId,
        /// This replica.
        wanted: ReplicaId,
    },
    /// The store is damaged.
    #[error(
        "log store: {what} is damaged: {cause}. First check that other replicas have the data: /readyz of both must say \
         \"ready\", and `tidewater backup FILE` must give no warning. Only then check the disk, delete this replica's data \
         directory and restart it: it copies theirs. Otherwise keep the directory, and restore a backup into a new one"
    )]
    Damaged {
        /// The damaged part.
        what: String,
        /// The inconsistency.
        cause: String,
    },
    /// The disk failed.
    #[error("log store: can't be read ({cause}): check the disk")]
    Read {
        /// The error of redb.
        cause: redb::Error,
    },
}

fn not_rewritten(path: &Path, cause: RewriteError) -> OpenError {
    match cause {
        RewriteError::Busy => OpenError::Busy,
        RewriteError::Damaged { what, cause } => damaged(what, cause),
        RewriteError::Read(cause) => OpenError::Read { cause },
        cause @ RewriteError::Write { .. } => OpenError::Rewrite { path: path.to_owned(), cause },
    }
}

/// Returns the error for a record that can't be read. A record of a later version is not damaged.
pub(super) fn unreadable(what: impl Into<String>, cause: RecordError, release: &str) -> OpenError {
    match cause {
        RecordError::Body(CodecError::Newer { .. }) => OpenError::Newer { release: release.into() },
        cause => damaged(what, cause),
    }
}

pub(super) fn damaged(what: impl Into<String>, cause: impl ToString) -> OpenError {
    OpenError::Damaged { what: what.into(), cause: cause.to_string() }
}

fn storage(cause: StorageError) -> OpenError {
    match cause {
        StorageError::Corrupted(cause) => damaged("a page", cause),
        cause => OpenError::Read { cause: cause.into() },
    }
}

fn database(cause: DatabaseError) -> OpenError {
    match cause {
        DatabaseError::DatabaseAlreadyOpen => OpenError::Busy,
        DatabaseError::Storage(StorageError::Io(cause)) if cause.kind() == io::ErrorKind::InvalidData => {
            damaged("its header", cause)
        }
        DatabaseError::Storage(cause) => storage(cause),
        cause => OpenError::Read { cause: cause.into() },
    }
}

impl Store {
    /// Opens the store in a data directory. Creates it if there is none.
    pub fn open_dir(dir: &Path, replica: ReplicaId) -> Result<Store, OpenError> {
        let path = dir.join(FILE);
        if !path.exists() {
            format_dir(dir, replica)?;
        }
        let backend = |path: &Path| {
            // Without this sync, the name of a new file may be lost in a crash.
            let file = open_file(path).and_then(|file| File::open(dir)?.sync_all().map(|()| file));
            FileBackend::new(file.map_err(|cause| OpenError::File { path: path.into(), cause })?).map_err(database)
        };
        let open = || Store::open((backend(&path)?, backend(&dir.join(WAL_FILE))?), replica);
        let store = match open() {
            Err(OpenError::Version { found }) if found >= older::FIRST => {
                tracing::info!(path = %path.display(), "converting the log store of an earlier version");
                older::renew(found, &path).map_err(|cause| not_rewritten(&path, cause))?;
                open()
            }
            opened => opened,
        }?;
        // Another process could be writing this file before the store is open.
        rewrite::remove_unfinished(&path).map_err(|cause| OpenError::File { path: path.clone(), cause })?;
        Ok(store)
    }

    /// Creates an empty store. After a crash before this returns, the store can neither be opened
    /// nor created again. [`Store::open_dir`] therefore creates it under a temporary name.
    pub fn format(backend: impl StorageBackend, replica: ReplicaId) -> Result<(), FormatError> {
        let failed = |cause: redb::Error| FormatError::Write { cause };
        let bytes = backend.len().map_err(|cause| failed(cause.into()))?;
        if bytes > 0 {
            return Err(FormatError::NotEmpty { bytes });
        }
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create_with_backend(backend)
            .map_err(|cause| failed(cause.into()))?;
        write_identity(&db, replica).map_err(failed)?;
        db.close().map_err(|cause| failed(cause.into()))
    }

    /// Opens and checks an existing store.
    pub fn open(files: impl StoreFiles, replica: ReplicaId) -> Result<Store, OpenError> {
        let (backend, wal) = files.database_and_wal();
        if backend.len().map_err(|cause| storage(StorageError::Io(cause)))? == 0 {
            return Err(OpenError::Empty);
        }
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create_with_backend(backend)
            .map_err(database)?;
        let mut records = StoreRecords::read(&db)?;
        if records.identity.replica != replica {
            return Err(OpenError::OtherReplica { found: records.identity.replica, wanted: replica });
        }
        let (runs, mut entries) = read_log(&db, records.truncated, &records.release)?;
        let (in_database, (wal, batches)) = (entries.len(), Wal::open(wal, records.wal_epoch, &records.release)?);
        batches.into_iter().try_for_each(|batch| records.replay(batch, &mut entries))?;
        records.check(&entries)?;
        let places = read_snapshot(&db, records.snapshot.as_ref())?;
        let mut cache = LogCache::default();
        entries.into_iter().for_each(|entry| cache.push(entry.into()));
        Ok(Store {
            db: db.into(),
            identity: records.identity,
            hard_state: records.hard_state,
            conf_state: records.conf_state,
            truncated: records.truncated,
            voter_status: records.voter_status,
            origin: records.origin,
            confirmations: records.confirmations,
            entries_in_wal: cache.len() - in_database,
            cache,
            disk_reads: DiskReads::default(),
            runs,
            snapshot: records.snapshot,
            is_snapshot_damaged: false,
            places,
            wal,
            has_failed: false,
        })
    }
}

fn open_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)
}

/// Creates the store under a temporary name and renames it once it is complete.
fn format_dir(dir: &Path, replica: ReplicaId) -> Result<(), FormatError> {
    let unfinished = rewrite::unfinished(&dir.join(FILE));
    let failed = |cause| FormatError::File { path: unfinished.clone(), cause };
    std::fs::create_dir_all(dir).map_err(failed)?;
    let file = open_file(&unfinished).map_err(failed)?;
    // Removes what an earlier attempt left.
    file.set_len(0).map_err(failed)?;
    let backend = FileBackend::new(file).map_err(|cause| FormatError::Write { cause: cause.into() })?;
    Store::format(backend, replica)?;
    std::fs::rename(&unfinished, dir.join(FILE)).map_err(failed)?;
    // Without this sync, the file name may be lost in a crash, and with it all votes since then.
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(failed)
}

/// Writes the format and the version of Tidewater.
pub(super) fn write_format(state: &mut StateTable<'_>, format: u32) -> Result<(), StorageError> {
    let release = env!("CARGO_PKG_VERSION").as_bytes();
    for (name, body) in [(name::FORMAT, format.to_be_bytes().as_slice()), (name::RELEASE, release)] {
        state.insert(name, record::seal(name.as_bytes(), body).as_slice())?;
    }
    Ok(())
}

fn write_identity(db: &Database, replica: ReplicaId) -> Result<(), redb::Error> {
    let transaction = db.begin_write()?;
    {
        transaction.open_table(LOG)?;
        transaction.open_table(SNAPSHOT)?;
        transaction.open_table(CHUNKS)?;
        transaction.open_table(ARCHIVE)?;
        let mut state = transaction.open_table(STATE)?;
        write_format(&mut state, FORMAT_WITHOUT_WAL)?;
        let identity = record::write(name::IDENTITY.as_bytes(), &StoreIdentity { replica, life: 0 })
            .expect("an identity is within its limit");
        state.insert(name::IDENTITY, identity.as_slice())?;
    }
    transaction.commit()?;
    Ok(())
}

/// The records of the tables `state` and `snapshot`.
struct StoreRecords {
    /// The version that last wrote them.
    release: String,
    identity: StoreIdentity,
    hard_state: HardState,
    conf_state: ConfState,
    truncated: LogPosition,
    voter_status: VoterStatus,
    origin: Option<ReplicaOrigin>,
    confirmations: Confirmations,
    snapshot: Option<StoredSnapshot>,
    wal_epoch: Option<WalEpoch>,
}

impl StoreRecords {
    fn read(db: &Database) -> Result<StoreRecords, OpenError> {
        let transaction = db.begin_read().map_err(|cause| OpenError::Read { cause: cause.into() })?;
        let state = transaction.open_table(STATE).map_err(|cause| damaged("the table `state`", cause))?;
        let raw = |key: &'static str| state.get(key).map_err(storage);
        let Some(format) = raw(name::FORMAT)? else {
            return Err(damaged("the format record", "it is missing"));
        };
        let format = record::unseal(name::FORMAT.as_bytes(), format.value())
            .map_err(|cause| damaged("the format record", cause))?;
        let found = <[u8; 4]>::try_from(format).map(u32::from_be_bytes);
        let found = found.map_err(|cause| damaged("the format record", cause))?;
        if found < FORMAT_WITHOUT_WAL {
            return Err(OpenError::Version { found });
        }
        let what = "the record `release`";
        let release = raw(name::RELEASE)?.ok_or_else(|| damaged(what, "it is missing"))?;
        let release =
            record::unseal(name::RELEASE.as_bytes(), release.value()).map_err(|cause| damaged(what, cause))?;
        let release = String::from_utf8_lossy(release).into_owned();
        if found > FORMAT {
            return Err(OpenError::Newer { release });
        }
        fn decoded<T: protocol::codec::Stored>(
            key: &'static str,
            value: Option<redb::AccessGuard<'_, &'static [u8]>>,
            release: &str,
        ) -> Result<Option<T>, OpenError> {
            let read = |value: redb::AccessGuard<'_, &'static [u8]>| record::read(key.as_bytes(), value.value());
            value.map(read).transpose().map_err(|cause| unreadable(format!("the record `{key}`"), cause, release))
        }
        let identity = decoded(name::IDENTITY, raw(name::IDENTITY)?, &release)?;
        let snapshot = transaction.open_table(SNAPSHOT).map_err(|cause| damaged("the table `snapshot`", cause))?;
        let snapshot = snapshot.get(name::SNAPSHOT).map_err(storage)?;
        let wal_epoch = decoded(name::WAL_EPOCH, raw(name::WAL_EPOCH)?, &release)?;
        if found > FORMAT_WITHOUT_WAL && wal_epoch.is_none() {
            return Err(damaged("the record `epoch`", "it is missing"));
        }
        Ok(StoreRecords {
            wal_epoch,
            identity: identity.ok_or_else(|| damaged("the record `identity`", "it is missing"))?,
            hard_state: decoded(name::HARD_STATE, raw(name::HARD_STATE)?, &release)?.unwrap_or_default(),
            conf_state: decoded(name::CONF_STATE, raw(name::CONF_STATE)?, &release)?.unwrap_or_default(),
            truncated: decoded(name::TRUNCATED, raw(name::TRUNCATED)?, &release)?.unwrap_or_default(),
            voter_status: decoded(name::STANDING, raw(name::STANDING)?, &release)?.unwrap_or(VoterStatus::New),
            origin: decoded(name::ORIGIN, raw(name::ORIGIN)?, &release)?,
            confirmations: decoded(name::CONFIRMATIONS, raw(name::CONFIRMATIONS)?, &release)?.unwrap_or_default(),
            snapshot: decoded(name::SNAPSHOT, snapshot, &release)?,
            release,
        })
    }

    /// Adds a batch of the WAL to the records and the entries of the database.
    fn replay(&mut self, batch: WalBatch, entries: &mut Vec<RaftEntry>) -> Result<(), OpenError> {
        for entry in batch.entries {
            let next = self.truncated.index + entries.len() as u64 + 1;
            if entry.index != next {
                return Err(damaged(wal::NAME, format!("it has entry {} in place of {next}", entry.index)));
            }
            entries.push(entry);
        }
        self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
        if let Some(confirmations) = batch.confirmations {
            self.confirmations = confirmations;
        }
        Ok(())
    }

    /// Checks that the records are consistent with each other.
    fn check(&self, entries: &[RaftEntry]) -> Result<(), OpenError> {
        let last = entries.last().map_or(self.truncated.index, |entry| entry.index);
        let last_term = entries.last().map_or(self.truncated.term, |entry| entry.term);
        let HardState { term, commit, .. } = self.hard_state;
        if commit > last || commit < self.truncated.index {
            let cause = format!("entry {commit} is committed, but the log has {}..={last}", self.truncated.index + 1);
            return Err(damaged("the log", cause));
        }
        if last_term > term {
            return Err(damaged("the hard state", format!("its term is {term}, the log's is {last_term}")));
        }
        let snapshot = self.snapshot.as_ref().map_or(0, |placed| placed.snapshot.index);
        if snapshot < self.truncated.index || snapshot > commit {
            let cause = format!("it ends at {snapshot}, the log starts after {}", self.truncated.index);
            return Err(damaged("the snapshot", cause));
        }
        Ok(())
    }
}

/// Checks all chunks of the current snapshot, and finds the chunks of others that a crash left.
fn read_snapshot(db: &Database, placed: Option<&StoredSnapshot>) -> Result<Places, OpenError> {
    if let Some(placed) = placed {
        let checked = SnapshotReader::open(db, placed.clone()).and_then(|reader| reader.check());
        checked.map_err(|cause| match cause {
            ChunkError::Read(redb::Error::Corrupted(cause)) => damaged("a page", cause),
            ChunkError::Read(cause) => OpenError::Read { cause },
            cause => damaged("the snapshot", cause),
        })?;
    }
    let transaction = db.begin_read().map_err(|cause| OpenError::Read { cause: cause.into() })?;
    let chunks = transaction.open_table(CHUNKS).map_err(|cause| damaged("the table `chunks`", cause))?;
    Places::read(&chunks, placed.map(|placed| placed.place)).map_err(storage)
}

fn read_log(db: &Database, truncated: LogPosition, release: &str) -> Result<(EntryRuns, Vec<RaftEntry>), OpenError> {
    let transaction = db.begin_read().map_err(|cause| OpenError::Read { cause: cause.into() })?;
    let log = transaction.open_table(LOG).map_err(|cause| damaged("the table `log`", cause))?;
    EntryRuns::read(&log, truncated).map_err(|error| match error {
        runs::RunReadError::Storage(cause) => storage(cause),
        runs::RunReadError::Table(cause) => OpenError::Read { cause },
        runs::RunReadError::Damaged { what, cause } => damaged(what, cause),
        runs::RunReadError::Record { what, cause } => unreadable(what, cause, release),
    })
}
