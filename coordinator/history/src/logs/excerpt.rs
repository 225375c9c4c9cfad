//! Shortens a log to its beginning, which has a job's configuration, and its end, which has the cause of a failure.

use std::collections::VecDeque;

pub(super) struct Excerpt {
    max_bytes: usize,
    head: Vec<u8>,
    tail: VecDeque<u8>,
    /// The line ends in the gap, if there is one.
    omitted_lines: Option<usize>,
}

impl Excerpt {
    pub fn new(max_bytes: usize) -> Self {
        Self { max_bytes, head: vec![], tail: VecDeque::new(), omitted_lines: None }
    }

    pub fn push(&mut self, chunk: &[u8]) {
        let (first, rest) = chunk.split_at(chunk.len().min(self.max_bytes / 4 - self.head.len()));
        self.head.extend(first);
        self.tail.extend(rest);
        let excess = (self.head.len() + self.tail.len()).saturating_sub(self.max_bytes);
        if excess > 0 {
            *self.omitted_lines.get_or_insert(0) += self.tail.drain(..excess).filter(|byte| *byte == b'\n').count();
        }
    }

    /// Returns the text. A cut is moved to the nearest ends of lines, and says how much is missing.
    pub fn finish(mut self) -> Vec<u8> {
        if let Some(lines) = self.omitted_lines {
            let head_end = self.head.iter().rposition(|byte| *byte == b'\n').map_or(self.head.len(), |end| end + 1);
            let mut first_half = self.tail.iter().take(self.tail.len() / 2);
            let tail_start = first_half.position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            let omitted = (lines + usize::from(tail_start > 0)).max(1);
            self.head.truncate(head_end);
            self.tail.drain(..tail_start);
            self.head.extend((self.head.last() != Some(&b'\n')).then_some(b'\n'));
            self.head.extend(format!("[lines of this log that are not kept: {omitted}]\n").as_bytes());
        }
        self.head.extend(self.tail);
        self.head
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excerpt(text: &str, max_bytes: usize) -> String {
        let mut excerpt = Excerpt::new(max_bytes);
        text.as_bytes().chunks(7).for_each(|chunk| excerpt.push(chunk));
        String::from_utf8_lossy(&excerpt.finish()).into_owned()
    }

    #[test]
    fn long_log_keeps_whole_first_and_last_lines() {
        let log: String = (10..100).map(|number| format!("line {number}\n")).collect();
        assert_eq!(excerpt(&log, log.len()), log);
        assert_eq!(
            excerpt(&log, 40),
            "line 10\n[lines of this log that are not kept: 86]\nline 97\nline 98\nline 99\n"
        );
        assert_eq!(excerpt(&"x".repeat(99), 8), "xx\n[lines of this log that are not kept: 1]\nxxxxxx");
    }
}
