//! The part of a log that was already written, which is skipped when the log is read again.
//!
//! The log may be another one by then: a Ray submitter that replaces a lost one prints other lines before the
//! job's output. Skipping by length would lose some of that, so a log that begins differently is written in full.

use std::borrow::Cow;

use super::seen_lines::SeenLines;

/// The number of bytes by which a log is recognised.
const HEAD_BYTES: usize = 4096;

/// Only a log that is merged, has timestamps or begins with a tail is held back until the end of each line.
pub enum SeenLog {
    Bytes(SeenBytes),
    Lines(SeenLines),
}

impl SeenLog {
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Bytes(seen) => seen.length == 0,
            Self::Lines(seen) => seen.is_empty(),
        }
    }

    /// Notes that the next chunk is the first of the log.
    pub fn rewind(&mut self) {
        match self {
            Self::Bytes(seen) => seen.position = 0,
            Self::Lines(seen) => seen.rewind(),
        }
    }

    /// Returns what must be written for the next chunk.
    pub fn take<'a>(&mut self, chunk: &'a [u8]) -> Cow<'a, [u8]> {
        match self {
            Self::Bytes(seen) => seen.take(chunk),
            Self::Lines(seen) => seen.take(chunk).into(),
        }
    }

    /// Returns what must be written at the end of the log.
    pub fn finish(self) -> Vec<u8> {
        match self {
            Self::Bytes(_) => vec![],
            Self::Lines(mut seen) => seen.finish(),
        }
    }
}

#[derive(Default)]
pub struct SeenBytes {
    head: Vec<u8>,
    length: usize,
    /// The number of bytes since the log was last opened.
    position: usize,
}

impl SeenBytes {
    fn take<'a>(&mut self, chunk: &'a [u8]) -> Cow<'a, [u8]> {
        let known = self.head.get(self.position..).unwrap_or_default();
        let fresh = if known.iter().zip(chunk).all(|(known, read)| known == read) {
            Cow::Borrowed(chunk.get(self.length - self.position..).unwrap_or_default())
        } else {
            let whole = [&self.head[..self.position], chunk].concat();
            (self.head, self.length) = (vec![], 0);
            Cow::Owned(whole)
        };
        self.position += chunk.len();
        self.length += fresh.len();
        self.head.extend(fresh.iter().take(HEAD_BYTES - self.head.len()));
        fresh
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(readings: &[&str], chunk_bytes: usize) -> String {
        let (mut seen, mut all) = (SeenLog::Bytes(SeenBytes::default()), vec![]);
        for reading in readings {
            seen.rewind();
            reading.as_bytes().chunks(chunk_bytes).for_each(|chunk| all.extend(seen.take(chunk).iter()));
        }
        String::from_utf8_lossy(&all).into_owned()
    }

    #[test]
    fn repeated_log_prefix_is_written_once() {
        let long = "line\n".repeat(HEAD_BYTES);
        for chunk_bytes in [1, 3, 100_000] {
            assert_eq!(written(&["ab", "a", "abcd"], chunk_bytes), "abcd");
            assert_eq!(written(&[&long, &format!("{long}end")], chunk_bytes), format!("{long}end"));
            assert_eq!(written(&["1: banner\n", "1: 42\n", "1: 42\nend"], chunk_bytes), "1: banner\n1: 42\nend");
        }
    }
}
