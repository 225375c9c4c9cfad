//! Tags of proposals and reads: the replica, the run of its driver, and a number in that run.
//!
//! The run makes it safe to count from 1 again after a restart. The response to a read of an
//! earlier run would have an index that is too low.

use protocol::ids::ReplicaId;

/// The encoded size of a tag.
pub(super) const TAG_BYTES: usize = 24;

/// The origin of a proposal or read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag {
    pub replica: ReplicaId,
    start_number: u64,
    pub number: u64,
}

impl Tag {
    pub(super) fn new(replica: ReplicaId, start_number: u64, number: u64) -> Self {
        Self { replica, start_number, number }
    }

    /// Returns a tag with another number in the same run.
    pub(super) fn with(self, number: u64) -> Self {
        Self { number, ..self }
    }

    /// Encodes it as three words.
    pub(super) fn to_words(self) -> [[u8; 8]; 3] {
        [self.replica.0, self.start_number, self.number].map(u64::to_be_bytes)
    }

    /// Decodes a tag. `None` if the bytes are something else.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; TAG_BYTES] = bytes.try_into().ok()?;
        let (words, _) = bytes.as_chunks::<8>();
        let [replica, start_number, number] = [words[0], words[1], words[2]].map(u64::from_be_bytes);
        Some(Self { replica: ReplicaId(replica), start_number, number })
    }

    /// Returns the number if the tag has the same replica and run as `other`.
    pub(super) fn number_if_of(self, other: Tag) -> Option<u64> {
        (self.with(0) == other.with(0)).then_some(self.number)
    }
}
