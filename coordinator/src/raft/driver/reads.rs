//! Reads that wait for the index from which they can be served.
//!
//! All reads that wait when a step begins share one request to the quorum. Raft silently forgets a
//! request if leadership changes or a message is lost. Here, each read ends with an index or a
//! failure.

use std::collections::BTreeMap;

use super::config::Limits;
use super::tag::Tag;

/// The reason why a read was not accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    /// There is no known leader.
    #[error("no leader is known: try again")]
    NoLeader,
    /// Too many reads are waiting.
    #[error("too many reads are waiting: try again")]
    Overloaded,
    /// The replica has stopped.
    #[error("this replica has stopped")]
    Stopped,
}

#[derive(Debug)]
struct ReadBatch {
    reads: Vec<u64>,
    since_tick: u64,
}

#[derive(Debug)]
pub(super) struct ReadRequests {
    own_tag: Tag,
    timeout_ticks: u64,
    max: usize,
    now: u64,
    batches: u64,
    waiting: Option<ReadBatch>,
    sent: BTreeMap<u64, ReadBatch>,
    failed: Vec<u64>,
    count: usize,
}

impl ReadRequests {
    pub(super) fn new(own_tag: Tag, timeout_ticks: u64, limits: Limits) -> Self {
        Self {
            own_tag,
            timeout_ticks,
            max: limits.max_reads,
            now: 0,
            batches: 0,
            waiting: None,
            sent: BTreeMap::new(),
            failed: Vec::new(),
            count: 0,
        }
    }

    /// Returns a tag of this run of the driver.
    pub(super) fn tag(&self, number: u64) -> Tag {
        self.own_tag.with(number)
    }

    pub(super) fn wait(&mut self, id: u64) -> Result<(), ReadIndexError> {
        if self.count >= self.max {
            return Err(ReadIndexError::Overloaded);
        }
        self.count += 1;
        let now = self.now;
        self.waiting.get_or_insert_with(|| ReadBatch { reads: Vec::new(), since_tick: now }).reads.push(id);
        Ok(())
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.failed.is_empty()
    }

    /// Returns the context of one request for all waiting reads.
    pub(super) fn next_request(&mut self) -> Option<Vec<u8>> {
        let batch = self.waiting.take()?;
        self.batches += 1;
        self.sent.insert(self.batches, batch);
        Some(self.tag(self.batches).to_words().concat())
    }

    /// Returns the reads that a response belongs to. Empty if the response belongs to an earlier
    /// run or was already handled.
    pub(super) fn answer(&mut self, context: &[u8]) -> Vec<u64> {
        let number = Tag::from_bytes(context).and_then(|tag| tag.number_if_of(self.own_tag));
        let reads = number.and_then(|number| self.sent.remove(&number)).map_or(Vec::new(), |batch| batch.reads);
        self.count -= reads.len();
        reads
    }

    pub(super) fn tick(&mut self) {
        self.now += 1;
        let oldest = self.now.saturating_sub(self.timeout_ticks);
        if self.waiting.as_ref().is_some_and(|batch| batch.since_tick < oldest) {
            self.failed.extend(self.waiting.take().map_or(Vec::new(), |batch| batch.reads));
        }
        // Requests are numbered in the order in which they were sent, so the oldest come first.
        while let Some(first) = self.sent.first_entry().filter(|first| first.get().since_tick < oldest) {
            self.failed.extend(first.remove().reads);
        }
    }

    /// Fails all requests except those with a response.
    pub(super) fn fail_sent<'a>(&mut self, answered: impl Iterator<Item = &'a [u8]>) {
        let own_tag = self.own_tag;
        let answered: Vec<u64> =
            answered.filter_map(|context| Tag::from_bytes(context)?.number_if_of(own_tag)).collect();
        let failed = self.sent.extract_if(.., |number, _| !answered.contains(number));
        self.failed.extend(failed.flat_map(|(_, batch)| batch.reads));
    }

    pub(super) fn take_failed(&mut self) -> Vec<u64> {
        let failed = std::mem::take(&mut self.failed);
        self.count -= failed.len();
        failed
    }
}
