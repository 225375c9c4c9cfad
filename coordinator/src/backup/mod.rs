//! Backups: the whole replicated state as of one log entry, in a file with its own checksum.
//!
//! The file consists of a line of text that names its format, the length of a record with numbered
//! fields, that record, the archived workloads and the parts of uploaded code one by one, and the SHA-256 of everything before.
//! The API creates it piece by piece, so it may be larger than the memory.

pub mod restore;

use std::collections::BTreeSet;

use bytes::Bytes;
use code_archive::Index;
use engine::Phase;
use engine::state::State;
use engine::state::Workload;
use protocol::code::ContentKind;
use protocol::codec::{CodecError, decode_record, encode_record};
use protocol::ids::{LogIndex, ReplicaId, Term, UnixMs};
use record::Record;
use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN, digest};
use serde::Serialize;

use crate::code::{CodeError, Location, index_of, indexes_of};
use crate::handle::View;
use crate::raft::store::{ArchiveReadError, ArchiveReader, ArchivedRecord, ArchivedRecords};

/// The first line of every backup. The number only changes for differences that a reader can't
/// detect in the record.
const BEGINNING: &[u8] = b"Tidewater backup 1\n";
/// Stands for the number of an archived workload before a part of uploaded code, which is its path, a line break and its
/// content. Releases that don't know it can't read a state in which a workload has code.
const CODE: u64 = u64::MAX;
/// The size at which a piece is passed on, in bytes.
const PIECE: usize = 1024 * 1024;

/// Everything in the file except its archived workloads.
#[derive(Debug, Record)]
#[n(name = "Backup")]
struct Body {
    /// The version of Tidewater that wrote it, so that an older one can name it in its error.
    release: String,
    taken_at: UnixMs,
    term: Term,
    voters: Vec<ReplicaId>,
    /// The encoded state. It is encoded separately, so that the version can be read even if the
    /// state can't.
    state: Vec<u8>,
}

protocol::stored! { Body: usize::MAX }

/// Describes the types of a backup except the state.
pub fn describe(schema: &mut record::Schema) {
    schema.add::<Body>();
}

/// A backup that was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// The version of Tidewater that wrote it.
    pub release: String,
    /// When it was taken, by the clock of the replica that created it.
    pub taken_at: UnixMs,
    /// The Raft term at that time. No entry in the state has a later one.
    pub term: Term,
    /// The voters at that time.
    pub voters: Vec<ReplicaId>,
    /// The state as of its last entry.
    pub state: State,
    /// The archived workloads, as their encoded records.
    pub archived: Vec<ArchivedRecord>,
    /// The code of the workloads that had not ended, unless a bucket has it.
    pub code: Vec<(Location, Vec<u8>)>,
}

/// The data for a backup, as of one point in time.
pub struct BackupSource {
    release: String,
    taken_at: UnixMs,
    term: Term,
    voters: Vec<ReplicaId>,
    state: State,
    archived: ArchivedRecords,
}

/// The reason why a backup can't be created.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The state can't be encoded.
    #[error(transparent)]
    State(#[from] CodecError),
    /// The archived workloads can't be read.
    #[error(transparent)]
    Archive(#[from] ArchiveReadError),
    /// Uploaded code can't be read.
    #[error(transparent)]
    Code(#[from] CodeError),
    /// The client has gone away.
    #[error("the client has gone away")]
    Gone,
}

/// The reason why a backup can't be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file is not a backup.
    #[error("it is not a backup of Tidewater")]
    Foreign,
    /// The checksum is wrong.
    #[error("it is damaged or truncated: its checksum does not match its {bytes} bytes; copy it again")]
    Damaged {
        /// The size of the file in bytes.
        bytes: usize,
    },
    /// A later version wrote it.
    #[error(
        "it was written by Tidewater {release}, which this version can't read completely: use version {release} or later"
    )]
    Newer {
        /// That version.
        release: String,
    },
    /// The checksum is right, but the file can't be decoded.
    #[error("it can't be read: {0}")]
    Unreadable(#[from] CodecError),
}

/// A summary of a backup, for people and programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSummary {
    /// The version of Tidewater that wrote it.
    pub release: String,
    /// When it was taken.
    pub taken_at: String,
    /// The last log entry in it.
    pub index: LogIndex,
    /// The number of clusters.
    pub clusters: usize,
    /// The number of pools, including `default`.
    pub pools: usize,
    /// The number of data locations.
    pub data_locations: usize,
    /// The number of queued workloads.
    pub queued: usize,
    /// The number of workloads with a live attempt.
    pub live: usize,
    /// The number of workloads that have ended.
    pub ended: usize,
}

impl BackupSource {
    /// Takes the current data of a replica.
    ///
    /// # Errors
    /// Fails if the replica's disk can't be read.
    pub fn of(view: &View<'_>, archive_reader: &ArchiveReader) -> Result<Self, SourceError> {
        Ok(Self {
            release: env!("CARGO_PKG_VERSION").into(),
            taken_at: view.now,
            term: view.status.term,
            voters: view.status.voters.clone(),
            state: view.state.clone(),
            archived: archive_reader.all()?,
        })
    }

    /// Declares that no command is missing up to the backup's own time. Otherwise a restore takes everything after the
    /// last command for lost, which on a quiet fleet is hours of usage.
    pub fn current(mut self) -> Self {
        self.state.now = self.state.now.max(self.taken_at);
        self
    }

    /// Passes the file to `give` in pieces, until that returns false.
    ///
    /// # Errors
    /// After an error, the pieces are not a valid backup.
    pub fn write(self, give: impl FnMut(Vec<u8>) -> bool) -> Result<(), SourceError> {
        self.write_with_code(|_| Ok(None), give)
    }

    /// Does the same with the code that `load` provides. It returns `None` for what is to be left out.
    ///
    /// # Errors
    /// After an error, the pieces are not a valid backup.
    pub fn write_with_code(
        self,
        load: impl Fn(&Location) -> Result<Option<Bytes>, CodeError>,
        mut give: impl FnMut(Vec<u8>) -> bool,
    ) -> Result<(), SourceError> {
        let Self { release, taken_at, term, voters, state, archived } = self;
        let body = encode_record(&Body { release, taken_at, term, voters, state: encode_record(&state)? })?;
        let mut checksum = Context::new(&SHA256);
        let mut add = |piece: Vec<u8>| {
            checksum.update(&piece);
            if give(piece) { Ok(()) } else { Err(SourceError::Gone) }
        };
        add([BEGINNING, &(body.len() as u64).to_be_bytes()].concat())?;
        add(body)?;
        let mut piece = Vec::with_capacity(PIECE);
        // Ended workloads need their code for `rerun`.
        let mut wanted: BTreeSet<Location> = state.workloads().flat_map(indexes_of).collect();
        for record in archived {
            let (number, bytes) = record?;
            // A record that this release can't read still belongs into the backup.
            wanted.extend(decode_record::<Workload>(&bytes).ok().as_ref().and_then(index_of));
            piece.extend_from_slice(&number.to_be_bytes());
            piece.extend_from_slice(&(bytes.len() as u64).to_be_bytes());
            piece.extend_from_slice(&bytes);
            if piece.len() >= PIECE {
                add(std::mem::replace(&mut piece, Vec::with_capacity(PIECE)))?;
            }
        }
        add(piece)?;
        let mut seen = BTreeSet::new();
        while let Some(location) = wanted.pop_first() {
            let Some(content) = load(&location)? else { continue };
            if location.kind == ContentKind::Index {
                let chunks = Index::parse(&content).map_err(CodeError::from)?.chunks;
                let chunks = chunks.iter().map(|chunk| Location::chunk(&location.namespace, chunk.digest));
                wanted.extend(chunks.filter(|chunk| seen.insert(chunk.clone())));
            }
            let path = location.path() + "\n";
            let length = (path.len() + content.len()) as u64;
            add([&CODE.to_be_bytes(), &length.to_be_bytes(), path.as_bytes(), &content].concat())?;
        }
        if give(checksum.finish().as_ref().to_vec()) { Ok(()) } else { Err(SourceError::Gone) }
    }
}

/// Splits off a part that begins with its length, and returns it and the rest.
fn counted(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)
}

fn part_of_code(bytes: &[u8]) -> Option<(Location, Vec<u8>)> {
    let (path, content) = bytes.split_at(bytes.iter().position(|byte| *byte == b'\n')?);
    Some((Location::parse(str::from_utf8(path).ok()?)?, content[1..].to_vec()))
}

impl Backup {
    /// Checks and reads a whole file.
    ///
    /// # Errors
    /// Returns why the file can't be used.
    pub fn read(bytes: &[u8]) -> Result<Self, BackupError> {
        if !bytes.starts_with(BEGINNING) {
            return Err(BackupError::Foreign);
        }
        let damaged = || BackupError::Damaged { bytes: bytes.len() };
        let (whole, checksum) = bytes.split_last_chunk::<SHA256_OUTPUT_LEN>().ok_or_else(damaged)?;
        if digest(&SHA256, whole).as_ref() != checksum {
            return Err(damaged());
        }
        let (body, mut rest) = whole.strip_prefix(BEGINNING).and_then(counted).ok_or_else(damaged)?;
        let body: Body = decode_record(body)?;
        let state = decode_record(&body.state).map_err(|cause| match cause {
            CodecError::Newer { .. } => BackupError::Newer { release: body.release.clone() },
            cause => cause.into(),
        })?;
        let mut archived = vec![];
        let mut code = vec![];
        while let Some((number, counted_rest)) = rest.split_first_chunk() {
            let (bytes, after) = counted(counted_rest).ok_or_else(damaged)?;
            match u64::from_be_bytes(*number) {
                CODE => code.push(part_of_code(bytes).ok_or_else(damaged)?),
                number => archived.push((number, bytes.to_vec())),
            }
            rest = after;
        }
        let Body { release, taken_at, term, voters, .. } = body;
        Ok(Self { release, taken_at, term, voters, state, archived, code })
    }

    /// Summarises the backup.
    pub fn summary(&self) -> BackupSummary {
        let state = &self.state;
        let count = |of: fn(Phase) -> bool| {
            let phases = state.phases().iter().filter(|(phase, _)| of(**phase));
            phases.map(|(_, count)| *count as usize).sum()
        };
        BackupSummary {
            release: self.release.clone(),
            taken_at: self.taken_at.date().to_string(),
            index: state.applied,
            clusters: state.clusters.len(),
            pools: state.pools.all().len(),
            data_locations: state.data.all().len(),
            queued: count(|phase| phase == Phase::Queued),
            live: count(Phase::is_live),
            ended: count(Phase::is_terminal),
        }
    }
}

/// Returns the beginning of a file's checksum, with which people can compare files.
pub fn checksum(bytes: &[u8]) -> String {
    let checksum = bytes.last_chunk::<SHA256_OUTPUT_LEN>().map_or(&[][..], |checksum| &checksum[..6]);
    checksum.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used)]
    use engine::Command;
    use protocol::pool::PoolSpec;

    use super::*;
    use crate::raft::{SimDisk, Store};

    /// Returns the file of a small state with one archived record.
    pub(crate) fn file() -> Vec<u8> {
        let disk = SimDisk::new();
        Store::format(disk.clone(), ReplicaId(1)).unwrap();
        let mut store = Store::open(disk, ReplicaId(1)).unwrap();
        store.archive([(4, b"its record".to_vec())], &[]).unwrap();
        let mut state = State::default();
        let name = "research".parse().unwrap();
        let command =
            Command::SetPool { name, spec: Box::new(PoolSpec::default()), expect: engine::commands::Expect::Any };
        state.apply(LogIndex(7), &command, UnixMs(1000)).outcome.unwrap();
        let source = BackupSource {
            release: "0.2.0".into(),
            taken_at: UnixMs(2000),
            term: Term(3),
            voters: vec![ReplicaId(1), ReplicaId(2), ReplicaId(3)],
            state,
            archived: store.archive_reader().all().unwrap(),
        };
        let mut file = vec![];
        source
            .write(|piece| {
                file.extend(piece);
                true
            })
            .unwrap();
        file
    }

    pub(crate) fn backup() -> Backup {
        Backup::read(&file()).unwrap()
    }

    #[test]
    fn backup_round_trips_with_summary() {
        let backup = backup();
        assert_eq!((backup.release.as_str(), backup.term, backup.voters.len()), ("0.2.0", Term(3), 3));
        assert_eq!(backup.archived, [(4, b"its record".to_vec())]);
        let contents = backup.summary();
        assert_eq!((contents.index, contents.pools, contents.ended), (LogIndex(7), 2, 0));
        assert_eq!(contents.taken_at, "1970-01-01T00:00:02Z");
    }

    #[test]
    fn truncated_corrupt_or_foreign_backup_is_rejected() {
        let bytes = file();
        for length in 0..bytes.len() {
            let refused = Backup::read(&bytes[..length]).unwrap_err();
            let expected = if length < BEGINNING.len() { "not a backup" } else { "truncated" };
            assert!(refused.to_string().contains(expected), "{length} bytes: {refused}");
        }
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 4;
            assert!(Backup::read(&flipped).is_err(), "byte {at}");
        }
    }
}
