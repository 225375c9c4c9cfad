//! The agent's durable state: its incarnation, the highest command and term, and a record of each
//! attempt. It is stored with redb, on any storage backend. If a runtime stores all of that
//! elsewhere, as in Kubernetes, the journal is rebuilt from there at each start
//! ([`Journal::rebuilt`]) and writes nothing.
//!
//! Changes collect in a batch. `commit` makes the whole batch durable in one transaction (one
//! fdatasync), or none of it. Each step commits before its outputs are sent, so nothing that was
//! sent can be forgotten.

mod older;
mod space;

use std::collections::BTreeMap;
use std::path::Path;

use protocol::codec::{CodecError, Stored, decode_record, encode_record};
use protocol::control::{AttemptReport, AttemptState};
use protocol::ids::{AttemptId, AttemptNumber, CommandNumber, Incarnation, Term, Uid, UnixMs};
use record::rewrite::{self, RewriteError};
use redb::backends::FileBackend;
use redb::{Database, ReadableDatabase, ReadableTable, StorageBackend, TableDefinition};

use super::attempt::{ChangeRecording, KnownAttempt, KnownLaunch, Launched, Progress, TrackedAttempt};

/// The format that this build writes. It changes only for facts that a reader can't learn from the
/// records themselves (`docs/design/stored-data.md`). Readable formats:
///
/// - 14: records of numbered fields.
/// - 13, of version 0.1.0: records in bincode's positional encoding, in frames.
///   [`Journal::open_file`] rewrites them.
const FORMAT: u128 = 14;
/// Memory for cached pages. The journal is small: it only has the live attempts of one cluster.
const CACHE_BYTES: usize = 4 * 1024 * 1024;

type Table = TableDefinition<'static, &'static [u8; 20], &'static [u8]>;
const META: TableDefinition<&str, u128> = TableDefinition::new("meta");
/// Keys have 20 bytes: a workload's UID and the attempt's number. Orders are stored apart from
/// progress, so that a report doesn't rewrite a large order.
const LAUNCHED: Table = TableDefinition::new("launched");
const PROGRESS: Table = TableDefinition::new("progress");

/// An error while reading or writing the journal. All are fatal: the process must end and restart
/// from the durable state.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    /// The storage failed.
    #[error(
        "agent journal: {doing}: {source}: free space on the disk of the data directory or replace it, then start the agent again"
    )]
    Storage {
        /// The attempted action.
        doing: &'static str,
        /// The error of redb.
        source: Box<redb::Error>,
    },
    /// Another process uses the journal.
    #[error("agent journal: another process has it open: stop that one, or give this agent another data directory")]
    Busy,
    /// The stored data is invalid.
    #[error(
        "agent journal: {what} is damaged: {cause}; move the data directory away, so that the agent joins again as a new one"
    )]
    Damaged {
        /// The damaged part.
        what: String,
        /// The damage.
        cause: String,
    },
    /// A later version wrote the journal.
    #[error("agent journal: a later version of Tidewater wrote it: this data needs version {release} or later")]
    Newer {
        /// The earliest version that can read it.
        release: Release,
    },
    /// The journal could not be rewritten for this version.
    #[error("agent journal: {0}")]
    Rewrite(RewriteError),
    /// An earlier version wrote the journal, in a format that is not supported any more.
    #[error(
        "agent journal: its format is {found}, and this version reads {} to {FORMAT}: start the version that wrote it",
        older::FORMAT
    )]
    Format {
        /// The format found.
        found: u128,
    },
    /// A record exceeds the size limit.
    #[error("agent journal: {0}")]
    TooLong(#[from] CodecError),
}

fn half(what: &str) -> JournalError {
    JournalError::Damaged { what: what.into(), cause: "a part of it is missing".into() }
}

fn storage<E: Into<redb::Error>>(doing: &'static str) -> impl FnOnce(E) -> JournalError {
    move |e| match e.into() {
        redb::Error::DatabaseAlreadyOpen => JournalError::Busy,
        redb::Error::Corrupted(cause) => JournalError::Damaged { what: "a page".into(), cause },
        redb::Error::Io(e) if e.kind() == std::io::ErrorKind::InvalidData => {
            JournalError::Damaged { what: "its header".into(), cause: e.to_string() }
        }
        source => JournalError::Storage { doing, source: Box::new(source) },
    }
}

impl From<RewriteError> for JournalError {
    fn from(cause: RewriteError) -> Self {
        match cause {
            RewriteError::Busy => JournalError::Busy,
            RewriteError::Damaged { what, cause } => JournalError::Damaged { what, cause },
            RewriteError::Read(cause) => storage("read it")(cause),
            cause @ RewriteError::Write { .. } => JournalError::Rewrite(cause),
        }
    }
}

/// A version of Tidewater as it is stored: 16 bits for each part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release(u128);

impl Release {
    fn this() -> Self {
        let parts = [env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR"), env!("CARGO_PKG_VERSION_PATCH")];
        Self(parts.iter().fold(0, |sum, part| sum << 16 | part.parse::<u16>().map_or(0, u128::from)))
    }
}

impl std::fmt::Display for Release {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.0 >> 32, self.0 >> 16 & 0xffff, self.0 & 0xffff)
    }
}

fn key(attempt: AttemptId) -> [u8; 20] {
    let mut key = [0; 20];
    key[..16].copy_from_slice(&attempt.workload.0.to_be_bytes());
    key[16..].copy_from_slice(&attempt.number.0.to_be_bytes());
    key
}

fn attempt(key: &[u8; 20]) -> AttemptId {
    let (uid, number) = key.split_at(16);
    AttemptId {
        workload: Uid(u128::from_be_bytes(uid.try_into().expect("split at 16"))),
        number: AttemptNumber(u32::from_be_bytes(number.try_into().expect("4 of 20 are left"))),
    }
}

/// Adds the types of all journal records to the schema.
pub fn describe(schema: &mut record::Schema) {
    schema.add::<Launched>().add::<Progress>();
}

/// Changes that wait for the next commit.
#[derive(Default)]
struct Batch {
    last_command: Option<CommandNumber>,
    term: Option<Term>,
    launched: BTreeMap<[u8; 20], Vec<u8>>,
    /// `None` deletes the attempt's record.
    progress: BTreeMap<[u8; 20], Option<Vec<u8>>>,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.last_command.is_none() && self.term.is_none() && self.launched.is_empty() && self.progress.is_empty()
    }
}

/// The content of the journal when it was opened.
#[derive(Debug, Clone, Default)]
pub(crate) struct Contents {
    pub last_command: CommandNumber,
    pub term: Term,
    pub records: BTreeMap<AttemptId, TrackedAttempt>,
    /// The highest command whose effect the records include. It exceeds `last_command` if earlier
    /// commands may be sent again.
    pub included: CommandNumber,
}

/// State that is stored elsewhere, from which a journal is rebuilt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalState {
    /// The incarnation of that state.
    pub incarnation: Incarnation,
    /// The highest term that was seen.
    pub term: Term,
    /// A revision above all that were reported so far.
    pub revision: u64,
    /// All attempts of the runtime.
    pub attempts: Vec<KnownAttempt>,
}

/// The journal.
pub struct Journal {
    /// `None` if the journal is not persistent.
    db: Option<Database>,
    incarnation: Incarnation,
    contents: Contents,
    batch: Batch,
    commits: u64,
    /// `None` unless the journal is a file.
    space: Option<space::ReservedSpace>,
}

impl std::fmt::Debug for Journal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Journal").field("incarnation", &self.incarnation).field("commits", &self.commits).finish()
    }
}

impl Journal {
    /// Opens the journal in a file like [`Journal::open`], and first rewrites it if an earlier
    /// version wrote it.
    pub fn open_file(path: &Path, incarnation_if_new: Incarnation) -> Result<Self, JournalError> {
        let file = |cause: std::io::Error| storage("open its file")(redb::StorageError::from(cause));
        let open = || {
            let options = std::fs::OpenOptions::new().create(true).truncate(false).read(true).write(true).open(path);
            let backend = FileBackend::new(options.map_err(file)?).map_err(storage("open its file"))?;
            Self::open(backend, incarnation_if_new)
        };
        let mut journal = match open() {
            Err(JournalError::Format { found: older::FORMAT }) => {
                tracing::info!(path = %path.display(), "rewriting the journal of an earlier version");
                older::renew(path)?;
                open()
            }
            opened => opened,
        }?;
        // Only after opening: until then another process might be writing that file.
        rewrite::remove_unfinished(path).map_err(file)?;
        journal.space = Some(space::ReservedSpace::of(path).map_err(file)?);
        Ok(journal)
    }

    /// Opens the journal, or creates one with `incarnation_if_new`. That must be random, because it
    /// distinguishes this data directory from all others. redb's `FileBackend` also keeps a second
    /// process out.
    pub fn open(backend: impl StorageBackend, incarnation_if_new: Incarnation) -> Result<Self, JournalError> {
        clear_if_never_initialized(&backend).map_err(|e| storage("look at its head")(redb::StorageError::from(e)))?;
        // Checks everything: a flipped bit in a term or a command number would look like another
        // valid number.
        let db = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .set_check_integrity_on_open(true)
            .create_with_backend(backend)
            .map_err(storage("open it"))?;
        let write = db.begin_write().map_err(storage("begin"))?;
        let (incarnation, release);
        {
            let mut meta = write.open_table(META).map_err(storage("open its table meta"))?;
            let format = meta.get("format").map_err(storage("read the format"))?.map(|v| v.value());
            let stored = meta.get("incarnation").map_err(storage("read the incarnation"))?.map(|v| v.value());
            let stored_release = meta.get("release").map_err(storage("read the release"))?.map(|v| Release(v.value()));
            match (format, stored) {
                (None, None) => {
                    incarnation = incarnation_if_new;
                    meta.insert("format", FORMAT).map_err(storage("write the format"))?;
                    meta.insert("incarnation", incarnation.0).map_err(storage("write the incarnation"))?;
                }
                (Some(FORMAT), Some(stored)) => incarnation = Incarnation(stored),
                (Some(FORMAT), None) | (None, Some(_)) => {
                    return Err(half("meta"));
                }
                (Some(found), _) if found < FORMAT => return Err(JournalError::Format { found }),
                (Some(_), _) => {
                    return Err(stored_release.map_or_else(|| half("meta"), |release| JournalError::Newer { release }));
                }
            }
            release = stored_release.unwrap_or(Release::this());
            // If this version can't read the journal, the error must still name a version that can.
            if stored_release.is_none_or(|stored| stored < Release::this()) {
                meta.insert("release", Release::this().0).map_err(storage("write the release"))?;
            }
            // Creates the tables, so that reading never fails for a missing one.
            write.open_table(LAUNCHED).map_err(storage("open its table launched"))?;
            write.open_table(PROGRESS).map_err(storage("open its table progress"))?;
        }
        write.commit().map_err(storage("commit the first write"))?;
        let contents = read(&db, release)?;
        Ok(Self { db: Some(db), incarnation, contents, batch: Batch::default(), commits: 0, space: None })
    }

    /// Creates a journal without storage from state that is stored elsewhere. It is unknown which
    /// commands were carried out. So each may be received again, and the attempts' records decide.
    pub fn rebuilt(from: ExternalState, unix: UnixMs) -> Self {
        let ExternalState { incarnation, term, revision, attempts } = from;
        let mut contents = Contents { term, ..Contents::default() };
        for KnownAttempt { attempt, launch, outline } in attempts {
            let newest = |l: &KnownLaunch| l.sized.as_ref().map_or(l.number, |sized| sized.number.max(l.number));
            contents.included = contents.included.max(launch.as_ref().map_or(outline.number, newest));
            let report = AttemptReport::new(attempt, revision, AttemptState::Accepted, unix);
            let progress = Progress { report, acked: 0, stop: None };
            let job = launch.as_ref().and_then(|launch| launch.job.clone());
            let launched = launch.map(Launched::from).map(Box::new);
            let (size, unread_fence) = (ChangeRecording::Found, outline.fence);
            let mut record = TrackedAttempt { launched, progress, unrecorded: None, size, unread_fence };
            record.progress.report.resized = record.resized();
            if let Some(update) = job {
                record.apply(update);
            }
            contents.records.insert(attempt, record);
        }
        Self { db: None, incarnation, contents, batch: Batch::default(), commits: 0, space: None }
    }

    /// Returns true if the journal survives a restart.
    pub(crate) fn is_persistent(&self) -> bool {
        self.db.is_some()
    }

    /// Returns the incarnation of the data directory.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Returns the number of commits since the journal was opened.
    pub fn commits(&self) -> u64 {
        self.commits
    }

    /// Takes the content that the journal had when it was opened. Later calls return nothing.
    pub(crate) fn take_contents(&mut self) -> Contents {
        std::mem::take(&mut self.contents)
    }

    pub(crate) fn set_last_command(&mut self, number: CommandNumber) {
        self.batch.last_command = Some(number);
    }

    pub(crate) fn set_term(&mut self, term: Term) {
        self.batch.term = Some(term);
    }

    pub(crate) fn put_launched(&mut self, attempt: AttemptId, launched: &Launched) -> Result<(), JournalError> {
        if self.is_persistent() {
            self.batch.launched.insert(key(attempt), encode_record(launched)?);
        }
        Ok(())
    }

    pub(crate) fn put_progress(&mut self, progress: &Progress) -> Result<(), JournalError> {
        if self.is_persistent() {
            self.batch.progress.insert(key(progress.report.attempt), Some(encode_record(progress)?));
        }
        Ok(())
    }

    pub(crate) fn remove(&mut self, attempt: AttemptId) {
        self.batch.launched.remove(&key(attempt));
        self.batch.progress.insert(key(attempt), None);
    }

    /// Makes all changes since the last commit durable. Without changes it writes nothing. After an
    /// error the journal must not be used again: only reopening it shows what is durable.
    pub(crate) fn commit(&mut self) -> Result<(), JournalError> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let batch = std::mem::take(&mut self.batch);
        let Some(db) = &self.db else { return Ok(()) };
        let write = db.begin_write().map_err(storage("begin"))?;
        if batch.last_command.is_some() || batch.term.is_some() {
            let mut meta = write.open_table(META).map_err(storage("open its table meta"))?;
            if let Some(number) = batch.last_command {
                meta.insert("last_command", u128::from(number.0)).map_err(storage("write the last command"))?;
            }
            if let Some(term) = batch.term {
                meta.insert("epoch", u128::from(term.0)).map_err(storage("write the epoch"))?;
            }
        }
        if !batch.launched.is_empty() || !batch.progress.is_empty() {
            let mut launched = write.open_table(LAUNCHED).map_err(storage("open its table launched"))?;
            let mut progress = write.open_table(PROGRESS).map_err(storage("open its table progress"))?;
            for (key, bytes) in &batch.launched {
                launched.insert(key, bytes.as_slice()).map_err(storage("write an order"))?;
            }
            for (key, bytes) in &batch.progress {
                match bytes {
                    Some(bytes) => {
                        progress.insert(key, bytes.as_slice()).map_err(storage("write a report"))?;
                    }
                    None => {
                        progress.remove(key).map_err(storage("remove a report"))?;
                        launched.remove(key).map_err(storage("remove an order"))?;
                    }
                }
            }
        }
        write.commit().map_err(storage("commit"))?;
        self.commits += 1;
        self.space.iter_mut().for_each(space::ReservedSpace::renew);
        Ok(())
    }
}

/// Empties a file whose creation was interrupted. redb writes its magic number last, once an empty
/// database is durable. After a crash before that, redb would reject the file as a foreign one.
/// Only a file without a magic number and with nothing but zeros after its header is emptied: any
/// other one was a journal, or never was one, and stays as it is.
fn clear_if_never_initialized(backend: &impl StorageBackend) -> Result<(), std::io::Error> {
    const MAGIC_BYTES: usize = 9;
    const HEADER_BYTES: u64 = 4096;
    const NEW_AT_MOST: u64 = 64 * 1024 * 1024;
    let length = backend.len()?;
    if length == 0 || length > NEW_AT_MOST {
        return Ok(());
    }
    let mut magic = [0; MAGIC_BYTES];
    let there = MAGIC_BYTES.min(usize::try_from(length).unwrap_or(MAGIC_BYTES));
    backend.read(0, &mut magic[..there])?;
    if magic != [0; MAGIC_BYTES] {
        return Ok(());
    }
    let mut page = [0; 4096];
    let mut at = HEADER_BYTES;
    while at < length {
        let size = usize::try_from(length - at).map_or(page.len(), |left| left.min(page.len()));
        backend.read(at, &mut page[..size])?;
        if page[..size].iter().any(|byte| *byte != 0) {
            return Ok(());
        }
        at += size as u64;
    }
    backend.set_len(0)?;
    backend.sync_data()
}

/// Reads a record. A record of a later version does not count as damaged.
fn record<T: Stored>(
    bytes: &[u8],
    release: Release,
    damaged: impl FnOnce(String) -> JournalError,
) -> Result<T, JournalError> {
    decode_record(bytes).map_err(|cause| match cause {
        CodecError::Newer { .. } => JournalError::Newer { release },
        cause => damaged(cause.to_string()),
    })
}

/// Reads everything. `release` is the latest version that wrote to the journal.
fn read(db: &Database, release: Release) -> Result<Contents, JournalError> {
    let read = db.begin_read().map_err(storage("begin to read"))?;
    let meta = read.open_table(META).map_err(storage("open its table meta"))?;
    let number = |name: &'static str| -> Result<u64, JournalError> {
        let stored = meta.get(name).map_err(storage("read meta"))?.map_or(0, |v| v.value());
        u64::try_from(stored)
            .map_err(|_| JournalError::Damaged { what: name.into(), cause: "it is larger than 64 bits".into() })
    };
    let mut contents = Contents {
        last_command: CommandNumber(number("last_command")?),
        term: Term(number("epoch")?),
        records: BTreeMap::new(),
        included: CommandNumber(number("last_command")?),
    };
    let launched = read.open_table(LAUNCHED).map_err(storage("open its table launched"))?;
    let progress = read.open_table(PROGRESS).map_err(storage("open its table progress"))?;
    for entry in progress.iter().map_err(storage("read the reports"))? {
        let (key, bytes) = entry.map_err(storage("read a report"))?;
        let id = attempt(key.value());
        let damaged = |cause: String| JournalError::Damaged { what: format!("the record of attempt {id}"), cause };
        let progress: Progress = record(bytes.value(), release, damaged)?;
        if progress.report.attempt != id {
            return Err(damaged(format!("it belongs to attempt {}", progress.report.attempt)));
        }
        let launched = match launched.get(key.value()).map_err(storage("read an order"))? {
            Some(bytes) => Some(Box::new(record::<Launched>(bytes.value(), release, damaged)?)),
            None => None,
        };
        let size = ChangeRecording::Recorded;
        contents.records.insert(id, TrackedAttempt { launched, progress, unrecorded: None, size, unread_fence: None });
    }
    Ok(contents)
}
