//! Reads entries of the log. Applied ones leave memory, because only a follower that is behind needs them again.

use std::cell::Cell;
use std::ops::Range;

use ::raft::eraftpb::Entry;
use redb::ReadableDatabase;

use super::{LOG, RunReadError, Store, size};
use crate::raft::wire::RaftEntry;

/// How many messages are read from disk in one step. Raft would read hundreds at once, and delay its heartbeats.
const READS_PER_STEP: u32 = 4;
/// An estimate of an entry's other fields, because Raft's limit on messages counts the encoded size.
const USUAL_FIELD_BYTES: u64 = 16;

/// Raft's reads from disk in the current step. Its interface takes no mutable reference, and knows no disk errors.
#[derive(Default)]
pub(super) struct DiskReads {
    count: Cell<u32>,
    failure: Cell<Option<RunReadError>>,
}

impl Store {
    /// Begins a step of the driver, and evicts applied entries until those in memory have at most `max_bytes`.
    ///
    /// # Errors
    /// Entries that Raft needed since the last step could not be read.
    pub(in crate::raft) fn begin_step(&mut self, applied: u64, max_bytes: u64) -> Result<(), RunReadError> {
        // A run stays whole while a new leader may replace its end, because its beginning is then written again.
        let last_in_table = self.last() - self.entries_in_wal as u64;
        self.cache.evict(self.runs.first_index_of(applied.min(last_in_table) + 1), max_bytes);
        std::mem::take(&mut self.disk_reads).failure.into_inner().map_or(Ok(()), Err)
    }

    /// Returns the entries that are in memory. All that were not applied are among them.
    pub fn cached_entries(&self) -> impl Iterator<Item = RaftEntry> {
        self.cache.latest().iter().map(Into::into)
    }

    /// Returns the entries from `low` to before `high`, as far as the log has them, for checks in tests.
    ///
    /// # Panics
    /// They can't be read.
    pub fn log(&self, low: u64, high: u64) -> Vec<RaftEntry> {
        let high = high.clamp(self.first(), self.last() + 1);
        let entries = self.read(low.clamp(self.first(), high)..high, u64::MAX).expect("a test's disk works");
        entries.iter().map(Into::into).collect()
    }

    /// Reads entries for Raft. `None` if it must ask again later, which it does with the follower's next response.
    pub(super) fn read_for_raft(&self, indices: Range<u64>, max_bytes: u64) -> Option<Vec<Entry>> {
        let DiskReads { count, failure } = &self.disk_reads;
        if indices.start < self.first_cached() && count.replace(count.get() + 1) >= READS_PER_STEP {
            return None;
        }
        self.read(indices, max_bytes).map_err(|error| failure.set(Some(error))).ok()
    }

    /// Removes the run that begins with this entry, as if the disk had lost it.
    #[cfg(test)]
    pub fn lose_run(&mut self, begin: u64) {
        let transaction = self.db.begin_write().expect("a test's disk works");
        let removed = transaction.open_table(LOG).map(|mut log| log.remove(begin).is_ok());
        transaction.commit().expect("a test's disk works");
        assert!(matches!(removed, Ok(true)));
    }

    fn first_cached(&self) -> u64 {
        self.first() + self.cache.evicted() as u64
    }

    /// Returns entries of the log: the first one, and as many more as fit `max_bytes`.
    fn read(&self, indices: Range<u64>, max_bytes: u64) -> Result<Vec<Entry>, RunReadError> {
        let (first_cached, mut bytes) = (self.first_cached(), 0);
        let mut fits = |entry: &Entry| {
            let is_first = bytes == 0;
            bytes += size(entry) + USUAL_FIELD_BYTES;
            is_first || bytes <= max_bytes
        };
        let (mut entries, evicted) = (vec![], indices.start..indices.end.min(first_cached));
        let mut next = evicted.start;
        while evicted.contains(&next) {
            let table = self.db.begin_read().map_err(redb::Error::from)?.open_table(LOG).map_err(redb::Error::from)?;
            let run = self.runs.read_from(&table, next)?.into_iter().map(Entry::from);
            for entry in run.take_while(|entry| entry.index < evicted.end) {
                if !fits(&entry) {
                    return Ok(entries);
                }
                entries.push(entry);
                next += 1;
            }
        }
        let [from, to] = [indices.start, indices.end].map(|index| index.saturating_sub(first_cached) as usize);
        entries.extend(self.cache.latest().range(from..to).take_while(|entry| fits(entry)).cloned());
        Ok(entries)
    }
}
