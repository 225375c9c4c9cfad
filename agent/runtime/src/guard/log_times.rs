//! Adds times to a log's first segment, for programs that read it by themselves. The agent uses [`crate::logs`].

use std::io;
use std::path::Path;

use protocol::log_lines::format_time_ns;

use crate::logs::{MemberReader, Segment};

/// Puts the time before each line of a log that is read from its start.
pub struct LineTimes {
    reader: MemberReader,
    offset: u64,
    is_at_line_start: bool,
}

impl LineTimes {
    /// Returns `None` for a log without marks.
    pub fn open(folder: &Path, log: &Path) -> Option<Self> {
        let segment = Segment { offset: 0, log: log.to_owned(), marks: log.with_extension("times") };
        let reader = MemberReader::new(folder, vec![segment]);
        reader.time_at(0).ok().flatten().map(|_| Self { reader, offset: 0, is_at_line_start: true })
    }

    /// Returns the next part of the log with times. It may block briefly.
    pub fn add(&mut self, part: &[u8]) -> io::Result<Vec<u8>> {
        let mut timed = Vec::with_capacity(2 * part.len());
        for line in part.split_inclusive(|byte| *byte == b'\n') {
            if self.is_at_line_start {
                timed.extend(self.reader.time_at(self.offset)?.map(format_time_ns).unwrap_or_default().bytes());
            }
            timed.extend_from_slice(line);
            self.offset += line.len() as u64;
            self.is_at_line_start = line.ends_with(b"\n");
        }
        Ok(timed)
    }
}
