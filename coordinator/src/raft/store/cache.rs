//! The part of the log that is in memory: the term and size of every entry, and the latest entries themselves.

use std::collections::VecDeque;

use ::raft::eraftpb::Entry;

use super::size;

#[derive(Debug, Clone, Copy)]
struct EntrySummary {
    term: u64,
    bytes: u64,
}

/// The log in memory. Offsets count from its first entry.
#[derive(Debug, Default)]
pub(super) struct LogCache {
    summaries: VecDeque<EntrySummary>,
    bytes: u64,
    /// The entries of the last summaries.
    latest: VecDeque<Entry>,
    latest_bytes: u64,
}

impl LogCache {
    /// Returns the number of entries in the log.
    pub fn len(&self) -> usize {
        self.summaries.len()
    }

    /// Returns the size of all entries in the log.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn term(&self, offset: usize) -> Option<u64> {
        self.summaries.get(offset).map(|summary| summary.term)
    }

    /// Returns the sizes of the entries before an offset.
    pub fn sizes_before(&self, offset: usize) -> impl DoubleEndedIterator<Item = u64> {
        self.summaries.iter().take(offset).map(|summary| summary.bytes)
    }

    /// Returns the entries at the end of the log that were not evicted.
    pub fn latest(&self) -> &VecDeque<Entry> {
        &self.latest
    }

    /// Returns the number of entries that are only on disk.
    pub fn evicted(&self) -> usize {
        self.summaries.len() - self.latest.len()
    }

    pub fn push(&mut self, entry: Entry) {
        let bytes = size(&entry);
        self.summaries.push_back(EntrySummary { term: entry.term, bytes });
        self.latest.push_back(entry);
        self.bytes += bytes;
        self.latest_bytes += bytes;
    }

    /// Removes the entries from an offset on.
    pub fn remove_from(&mut self, offset: usize) {
        let cached = offset.saturating_sub(self.evicted());
        self.latest_bytes -= self.latest.drain(cached..).map(|entry| size(&entry)).sum::<u64>();
        self.bytes -= self.summaries.drain(offset..).map(|summary| summary.bytes).sum::<u64>();
    }

    /// Removes the entries before an offset.
    pub fn remove_before(&mut self, offset: usize) {
        let cached = offset.saturating_sub(self.evicted());
        self.latest_bytes -= self.latest.drain(..cached).map(|entry| size(&entry)).sum::<u64>();
        self.bytes -= self.summaries.drain(..offset).map(|summary| summary.bytes).sum::<u64>();
    }

    /// Evicts the oldest entries before an index, until the others have at most this size.
    pub fn evict(&mut self, before: u64, max_bytes: u64) {
        while self.latest_bytes > max_bytes
            && let Some(entry) = self.latest.pop_front_if(|entry| entry.index < before)
        {
            self.latest_bytes -= size(&entry);
        }
    }
}
