//! A coordinator's records of the past (`docs/design/history.md`).
//!
//! Allocations are replicated: [`usage`] reads the engine's accounts. Measurements are not. Agents send them to
//! every replica, and each keeps its own [`Samples`]. [`logs`] has the logs of ended attempts.

mod capacity;
mod gpus;
pub mod logs;
mod samples;
mod series;
pub mod usage;

use coordinator::raft::store::ArchiveReadError;
use protocol::codec::CodecError;

pub use capacity::{CapacityQuery, CapacitySample, GpuStates};
pub use samples::{FILE, Samples};

/// The most rows of an answer.
pub const MAX_ROWS: usize = 100_000;

/// The reason why a question about the past has no answer.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The answer would be too large.
    #[error("the answer would have more than {MAX_ROWS} rows: choose a shorter time, a filter or fewer dimensions")]
    TooManyRows,
    /// The file of samples has failed.
    #[error("the history's samples can't be read or written ({0}): check the disk")]
    Samples(#[from] redb::Error),
    /// The store has found its file inconsistent.
    #[error("{FILE} in the coordinator's data directory is damaged: delete it, and restart this replica")]
    Damaged,
    /// A page of the accounts can't be read.
    #[error(transparent)]
    Archive(#[from] ArchiveReadError),
    /// A page has expired since the question was asked, or is lost.
    #[error("page {0} of the accounts is missing: try again")]
    MissingPage(u64),
    /// A record can't be decoded.
    #[error("a record of the history is damaged: {0}")]
    Record(#[from] CodecError),
}

impl HistoryError {
    /// Returns true if the content of the file is wrong. A full or failing disk says nothing about that.
    fn is_damage(&self) -> bool {
        use std::io::ErrorKind::{InvalidData, UnexpectedEof};
        match self {
            Self::Samples(redb::Error::Io(cause)) => matches!(cause.kind(), InvalidData | UnexpectedEof),
            Self::Samples(redb::Error::PreviousIo | redb::Error::DatabaseAlreadyOpen) => false,
            _ => true,
        }
    }
}

macro_rules! store_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for HistoryError {
            fn from(cause: $error) -> Self {
                Self::Samples(cause.into())
            }
        }
    )*};
}

store_errors!(redb::StorageError, redb::TransactionError, redb::TableError, redb::CommitError, redb::DatabaseError);

/// Runs an operation on the file of samples. redb panics at some kinds of damage.
fn guarded<T>(operation: impl FnOnce() -> Result<T, HistoryError>) -> Result<T, HistoryError> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(operation)).unwrap_or(Err(HistoryError::Damaged))
}

/// Adds the stored types to a schema.
pub fn describe(schema: &mut record::Schema) {
    schema.add::<series::Bucket>().add::<gpus::AttemptSeries>();
}
