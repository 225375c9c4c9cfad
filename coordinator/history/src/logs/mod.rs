//! The logs of ended attempts, in a bucket or on each replica's disk.
//!
//! The `collector` fetches them from the agents after an attempt's end is committed. So the store is never on the way to
//! freeing GPUs, and clusters need no credentials for it.

mod collector;
mod pending;
mod store;

use coordinator::code::Bucket;
use protocol::budget::DAY_MS;
use protocol::resources::Span;

pub use collector::{Backlog, collect};
pub use store::{FOLDER, LogStore, LogStoreError, Part};

/// The settings of the store. They should be the same on all replicas.
#[derive(Debug, Clone)]
pub struct LogSettings {
    /// The bucket that all replicas share, instead of their disks.
    pub bucket: Option<Bucket>,
    /// The most bytes of all logs. With 0, none are kept.
    pub max_bytes: u64,
    /// How long a log is kept.
    pub expiry: Span,
}

impl Default for LogSettings {
    fn default() -> Self {
        Self { bucket: None, max_bytes: 1 << 30, expiry: Span(30 * DAY_MS) }
    }
}
