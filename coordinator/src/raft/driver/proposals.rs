//! Proposals that wait for the next step.
//!
//! They are passed to Raft, and so sent to each peer, as one message. Raft's own `batch_append` is
//! disabled because of a defect: it appends entries to a waiting message without entries, whatever
//! that message's index is, which corrupts the follower's log.

use ::raft::eraftpb;
use bytes::Bytes;

use super::tag::{TAG_BYTES, Tag};

#[derive(Debug, Default)]
pub(super) struct ProposalQueue {
    /// The number of each proposal, and the size of its payload.
    waiting: Vec<(u64, usize)>,
    /// Their payloads and tags in turn. The entries share this memory, as they do on followers.
    buffer: Vec<u8>,
}

impl ProposalQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the size of the waiting payloads in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.buffer.len() - self.waiting.len() * TAG_BYTES
    }

    pub(super) fn push(&mut self, tag: Tag, payload: &[u8]) {
        self.waiting.push((tag.number, payload.len()));
        self.buffer.extend_from_slice(payload);
        self.buffer.extend_from_slice(tag.to_words().as_flattened());
    }

    /// Takes all waiting proposals: their numbers, and the message for Raft.
    pub(super) fn take(&mut self, from: u64) -> (Vec<u64>, eraftpb::Message) {
        let ProposalQueue { waiting, buffer } = std::mem::take(self);
        let mut bytes = Bytes::from(buffer.into_boxed_slice());
        let entry = |(_, size): &(u64, usize)| eraftpb::Entry {
            data: bytes.split_to(*size),
            context: bytes.split_to(TAG_BYTES),
            ..eraftpb::Entry::default()
        };
        let mut message = eraftpb::Message::default();
        message.set_msg_type(eraftpb::MessageType::MsgPropose);
        message.from = from;
        message.set_entries(waiting.iter().map(entry).collect());
        (waiting.into_iter().map(|(number, _)| number).collect(), message)
    }
}
