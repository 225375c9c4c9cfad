//! The logs of attempts on an agent's disk, for both runtimes (`docs/design/logs.md`).
//!
//! Each attempt has a folder. A member's output is a series of segments there, each with a file of marks that give the
//! times of its lines. A segment's name has its offset in the output, so a deleted one shows as a gap.

mod marks;
mod reader;
mod segments;
mod space;
mod writer;

pub use reader::MemberReader;
pub use segments::{Segment, list};
pub use space::{AttemptLogs, Disk, LIMIT_FILE, LogLimits, LogSpace};
pub use writer::LogWriter;

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
