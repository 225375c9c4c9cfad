//! The log's table: one record contains a run of consecutive entries, with the index of the first
//! one as its key.
//!
//! A batch is stored as one run. With a record for each entry, writing them cost more than
//! everything else that a replica does, because an insert into a B-tree moves half a page, and a
//! batch may have a thousand entries.

use std::collections::VecDeque;

use ::raft::eraftpb;
use ::record::Record;
use redb::{ReadableTable, StorageError, Table};

use super::{LogPosition, PersistError};
use crate::raft::record::{self, RecordError};
use crate::raft::wire::RaftEntry;

/// The table of runs, for writing.
pub(super) type LogTable<'t> = Table<'t, u64, &'static [u8]>;

/// The maximum size of a run of several entries, in bytes. redb rounds a page up to a power of two, and writes all of
/// it, so this leaves room for the page's header.
const MAX_RUN_BYTES: u64 = 256 * 1024 - 128;
/// The maximum size of an encoded entry's other fields.
const MAX_FIELD_BYTES: u64 = 32;

/// Consecutive entries.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
#[n(name = "Run")]
pub(super) struct EntryRun(pub Vec<RaftEntry>);

protocol::stored! {
    EntryRun: 16 * 1024 * 1024,
}

/// The maximum number of runs that are deleted with one batch. redb reads each to delete it.
const REMOVED_AT_A_TIME: usize = 32;

/// The runs in the table.
#[derive(Debug, Default)]
pub(super) struct EntryRuns {
    /// The first indices of all runs, in ascending order.
    first_indices: VecDeque<u64>,
    /// Runs that begin before this entry are obsolete.
    obsolete_below: u64,
    /// The last run that was written. Its memory serves for the next one.
    buffer: Vec<u8>,
}

impl EntryRuns {
    /// Deletes all runs.
    pub(super) fn clear(&mut self, log: &mut LogTable<'_>) -> Result<(), StorageError> {
        (self.obsolete_below, self.first_indices) = (0, VecDeque::new());
        log.retain(|_, _| false)
    }

    /// Writes entries, which replace all entries of the log from the first of them on. `held` is the
    /// current end of the log, at least from the beginning of that entry's run on.
    pub(super) fn replace(
        &mut self,
        log: &mut LogTable<'_>,
        held: &VecDeque<eraftpb::Entry>,
        entries: &[eraftpb::Entry],
    ) -> Result<(), PersistError> {
        let Some(first) = entries.first().map(|entry| entry.index) else { return Ok(()) };
        // The run that contains `first` is written again with the entries that remain.
        let from = self.first_index_of(first);
        log.retain_in(from.., |_, _| false)?;
        self.first_indices.truncate(self.first_indices.partition_point(|begin| *begin < from));
        let stays = held.iter().filter(|entry| (from..first).contains(&entry.index));
        self.append(log, stays.chain(entries))
    }

    /// Writes entries that follow the last one in the table.
    pub(super) fn append<'e>(
        &mut self,
        log: &mut LogTable<'_>,
        entries: impl Iterator<Item = &'e eraftpb::Entry>,
    ) -> Result<(), PersistError> {
        let (mut run, mut bytes) = (Vec::with_capacity(entries.size_hint().0), 0);
        for entry in entries {
            let more = super::size(entry) + MAX_FIELD_BYTES;
            if bytes + more > MAX_RUN_BYTES {
                self.seal(log, &mut run)?;
                bytes = 0;
            }
            bytes += more;
            run.push(entry.into());
        }
        self.seal(log, &mut run)
    }

    fn seal(&mut self, log: &mut LogTable<'_>, run: &mut Vec<RaftEntry>) -> Result<(), PersistError> {
        let Some(begin) = run.first().map(|entry| entry.index) else { return Ok(()) };
        self.buffer.clear();
        record::append(&mut self.buffer, &begin.to_be_bytes(), &EntryRun(std::mem::take(run)))?;
        log.insert(begin, self.buffer.as_slice())?;
        self.first_indices.push_back(begin);
        Ok(())
    }

    /// Returns the first index of the run that contains this entry.
    pub(super) fn first_index_of(&self, index: u64) -> u64 {
        let after = self.first_indices.partition_point(|begin| *begin <= index);
        after.checked_sub(1).map_or(index, |at| self.first_indices[at])
    }

    /// Marks the runs that end at `index` or before as obsolete. `last` is the last entry of the
    /// log. A run that continues after `index` remains complete, and readers skip its beginning.
    pub(super) fn mark_obsolete(&mut self, index: u64, last: u64) {
        self.obsolete_below = if index >= last { last + 1 } else { self.first_index_of(index + 1) };
    }

    /// Returns true if there are obsolete runs.
    pub(super) fn has_obsolete(&self) -> bool {
        self.first_indices.front().is_some_and(|begin| *begin < self.obsolete_below)
    }

    /// Deletes some obsolete runs, the first ones, so that there is no gap.
    pub(super) fn delete_obsolete(&mut self, log: &mut LogTable<'_>) -> Result<(), StorageError> {
        let count = self.first_indices.partition_point(|begin| *begin < self.obsolete_below).min(REMOVED_AT_A_TIME);
        if count > 0 {
            let next = self.first_indices.get(count).copied().unwrap_or(self.obsolete_below);
            log.retain_in(..next, |_, _| false)?;
            self.first_indices.drain(..count);
        }
        Ok(())
    }

    /// Reads an entry, and those after it in its run.
    pub(super) fn read_from(
        &self,
        log: &impl ReadableTable<u64, &'static [u8]>,
        index: u64,
    ) -> Result<Vec<RaftEntry>, RunReadError> {
        let begin = self.first_index_of(index);
        let run = log.get(begin)?.map(|sealed| decode(begin, sealed.value())).transpose()?.unwrap_or_default();
        let entries: Vec<_> = run.into_iter().skip_while(|entry| entry.index != index).collect();
        if entries.is_empty() {
            return Err(RunReadError::Damaged { what: name_of(begin), cause: format!("entry {index} is missing") });
        }
        Ok(entries)
    }

    /// Reads all runs. Returns the entries after `truncated`, or an error that names the first
    /// inconsistent run.
    pub(super) fn read(
        log: &impl ReadableTable<u64, &'static [u8]>,
        truncated: LogPosition,
    ) -> Result<(EntryRuns, Vec<RaftEntry>), RunReadError> {
        let mut runs = EntryRuns::default();
        let mut entries = Vec::new();
        let (mut expected, mut term) = (None, 0);
        for row in log.iter()? {
            let (begin, sealed) = row?;
            let begin = begin.value();
            let damaged = |cause: String| RunReadError::Damaged { what: name_of(begin), cause };
            let run = decode(begin, sealed.value())?;
            // The first run may begin at any entry up to the first one that is needed.
            let mut next = expected.unwrap_or(begin.min(truncated.index + 1));
            if begin != next {
                return Err(damaged(format!("it should be entry {next}")));
            }
            for entry in run {
                if entry.index != next {
                    return Err(damaged(format!("it has entry {} in place of {next}", entry.index)));
                }
                if entry.term < term || (entry.index > truncated.index && entry.term < truncated.term) {
                    let before = term.max(truncated.term);
                    let cause = format!("entry {next}: its term {} is below its predecessor's {before}", entry.term);
                    return Err(damaged(cause));
                }
                (next, term) = (next + 1, entry.term);
                if entry.index > truncated.index {
                    entries.push(entry);
                }
            }
            expected = Some(next);
            runs.first_indices.push_back(begin);
        }
        runs.mark_obsolete(truncated.index, expected.map_or(truncated.index, |next| next - 1));
        Ok((runs, entries))
    }
}

fn name_of(begin: u64) -> String {
    format!("the run of entries from {begin}")
}

fn decode(begin: u64, sealed: &[u8]) -> Result<Vec<RaftEntry>, RunReadError> {
    let run = record::read(&begin.to_be_bytes(), sealed);
    run.map(|EntryRun(entries)| entries).map_err(|cause| RunReadError::Record { what: name_of(begin), cause })
}

/// The reason why the runs could not be read.
#[derive(Debug, thiserror::Error)]
pub enum RunReadError {
    /// The disk failed, or redb found damage.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The table can't be opened.
    #[error(transparent)]
    Table(#[from] redb::Error),
    /// A run can't be decoded.
    #[error("{what}: {cause}")]
    Record {
        /// The run.
        what: String,
        /// The error.
        cause: RecordError,
    },
    /// A run is inconsistent.
    #[error("{what}: {cause}")]
    Damaged {
        /// The run.
        what: String,
        /// The inconsistency.
        cause: String,
    },
}
