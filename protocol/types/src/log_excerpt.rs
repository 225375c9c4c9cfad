//! The parts of logs that are kept. A long log keeps its beginning, which has a job's configuration, and its end, which
//! has the cause of a failure.

use std::collections::VecDeque;

use crate::workload::{Framework, WorkloadSpec};

/// The most workers of an attempt whose own logs are kept.
pub const MAX_WORKERS: u32 = 128;

/// Returns true if the output of a workload's workers is not part of its main log.
pub fn has_worker_logs(spec: &WorkloadSpec) -> bool {
    spec.defined_kind().is_some() || spec.framework() != Ok(Framework::Batch)
}

/// Returns true if a log has the lines of several members, each behind its member's name. `worker` is the one whose
/// log was requested.
pub fn is_merged(spec: &WorkloadSpec, worker: Option<u32>, has_several_members: bool) -> bool {
    has_several_members && worker.is_none() && !has_worker_logs(spec)
}

/// More than the bytes of a line's time and member.
const MAX_PREFIX: usize = 256;
/// Begins the note on the gap of an [`Excerpt`].
const LINES_NOTE: &str = "[lines of this log that are not kept: ";
/// Begins the note on a gap in an agent's copy.
const BYTES_NOTE: &str = "[bytes of this log that are not kept: ";

/// Returns the line that stands for bytes which an agent has not kept.
pub fn note_on_missing(bytes: u64) -> String {
    format!("{BYTES_NOTE}{bytes}]\n")
}

/// Returns true if a line, which may begin with the name of its member, is a [`note_on_missing`].
pub(crate) fn is_note_on_missing(line: &[u8]) -> bool {
    line.ends_with(b"]\n") && memchr::memmem::find(line, BYTES_NOTE.as_bytes()).is_some()
}

/// Returns the note on the gap of an [`Excerpt`] for a reader who has some of the lines in that gap.
pub(crate) fn note_on_rest_of_gap(note: &[u8]) -> Vec<u8> {
    match note.strip_prefix(LINES_NOTE.as_bytes()) {
        Some(count) if count.first().is_some_and(u8::is_ascii_digit) => {
            [LINES_NOTE.as_bytes(), b"up to ", count].concat()
        }
        _ => note.to_vec(),
    }
}

/// Returns true if a line is the note on the gap of an [`Excerpt`], or could become that note.
pub fn is_gap_note(line: &[u8]) -> bool {
    line.len() < 2 * LINES_NOTE.len() && line.iter().zip(LINES_NOTE.as_bytes()).all(|(read, own)| read == own)
}

/// Shortens a log that arrives in parts. Only its end is held in memory.
#[derive(Debug)]
pub struct Excerpt {
    /// The bytes that may still be added to the beginning.
    head_room: usize,
    /// True if the beginning ends within a line.
    is_mid_line: bool,
    max_tail: usize,
    tail: VecDeque<u8>,
    /// The line ends in the gap, if there is one.
    omitted_lines: Option<usize>,
    /// The last bytes of the gap, in which a note may begin.
    last_omitted: Vec<u8>,
    /// True if the gap has swallowed the note on another one, whose lines are not counted.
    has_omitted_gap: bool,
}

impl Excerpt {
    /// Keeps this many bytes of the beginning and of the end.
    pub fn new(max_head: usize, max_tail: usize) -> Self {
        Self {
            head_room: max_head,
            is_mid_line: false,
            max_tail,
            tail: VecDeque::new(),
            omitted_lines: None,
            last_omitted: vec![],
            has_omitted_gap: false,
        }
    }

    /// Takes the next part of the log. Returns those of its bytes that belong to the beginning.
    pub fn push<'a>(&mut self, chunk: &'a [u8]) -> &'a [u8] {
        let available = &chunk[..chunk.len().min(self.head_room)];
        // A cut within the time or the name before a line would show as a line that the job never printed.
        let early = self.head_room.saturating_sub(MAX_PREFIX).min(available.len());
        let line_end = memchr::memchr(b'\n', &available[early..]).map(|at| early + at + 1);
        let (head, rest) = chunk.split_at(line_end.unwrap_or(available.len()));
        self.head_room -= head.len();
        if line_end.is_some() {
            self.max_tail += std::mem::take(&mut self.head_room);
        }
        self.is_mid_line = head.last().map_or(self.is_mid_line, |byte| *byte != b'\n');
        self.tail.extend(rest);
        let excess = self.tail.len().saturating_sub(self.max_tail);
        if excess > 0 {
            self.omit(excess);
        }
        head
    }

    fn omit(&mut self, bytes: usize) {
        let mut omitted = std::mem::take(&mut self.last_omitted);
        let known = omitted.len();
        omitted.extend(self.tail.drain(..bytes));
        *self.omitted_lines.get_or_insert(0) += memchr::memchr_iter(b'\n', &omitted[known..]).count();
        self.has_omitted_gap |= memchr::memmem::find(&omitted, BYTES_NOTE.as_bytes()).is_some();
        self.last_omitted = omitted.split_off(omitted.len().saturating_sub(BYTES_NOTE.len()));
    }

    /// Returns the rest of the text. After a gap it says how much is missing, and goes on with a whole line.
    pub fn finish(mut self) -> Vec<u8> {
        if self.omitted_lines.is_none() {
            return self.tail.into();
        }
        let mut first_half = self.tail.iter().take(self.tail.len() / 2);
        let start = first_half.position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        self.omit(start);
        let omitted = self.omitted_lines.unwrap_or(0).max(1);
        let bound = if self.has_omitted_gap { "more than " } else { "" };
        let line_end = if self.is_mid_line { "\n" } else { "" };
        let mut rest = format!("{line_end}{LINES_NOTE}{bound}{omitted}]\n").into_bytes();
        rest.extend(self.tail);
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excerpt(text: &str, max_bytes: usize) -> String {
        let mut excerpt = Excerpt::new(max_bytes / 4, max_bytes - max_bytes / 4);
        let mut kept: Vec<u8> = text.as_bytes().chunks(7).flat_map(|chunk| excerpt.push(chunk)).copied().collect();
        kept.extend(excerpt.finish());
        String::from_utf8_lossy(&kept).into_owned()
    }

    #[test]
    fn long_log_keeps_its_beginning_and_end() {
        let log: String = (10..100).map(|number| format!("line {number}\n")).collect();
        assert_eq!(excerpt(&log, log.len()), log);
        assert_eq!(
            excerpt(&log, 35),
            "line 10\n[lines of this log that are not kept: 86]\nline 97\nline 98\nline 99\n"
        );
        assert_eq!(excerpt(&"x".repeat(99), 8), "xx\n[lines of this log that are not kept: 1]\nxxxxxx");
    }

    #[test]
    fn beginning_ends_with_a_whole_line() {
        let log = "2026 a long line\n".repeat(100);
        assert!(excerpt(&log, 80).starts_with("2026 a long line\n[lines"), "{}", excerpt(&log, 80));
    }

    #[test]
    fn omitted_gap_is_not_passed_off_as_one_line() {
        let log = format!("line 10\n{}line 11\n{}", note_on_missing(500), "line 99\n".repeat(3));
        assert!(excerpt(&log, 35).contains("not kept: more than 2]"), "{}", excerpt(&log, 35));
    }
}
