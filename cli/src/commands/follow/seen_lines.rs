//! The lines that were already written of a log whose bytes differ from one reading to the next.
//!
//! The members of a merged log come in another order each time, so lines are counted for each member. A tail begins at
//! an unknown line, so later readings of the whole log search for that line by its time and text. If an earlier line has
//! the same time and text, some lines are repeated.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use protocol::ids::UnixMs;
use protocol::log_lines::{MAX_LINE, pieces, split_member, split_time};

/// How much later a line's time can be at a second reading. The time of a local process's latest output is an estimate.
const TIME_DRIFT_MS: u64 = 5_000;

/// Describes a first reading that has only the last lines. All readings must then have timestamps.
#[derive(Debug, Clone, Copy)]
pub struct Tail {
    pub requested_at: UnixMs,
    pub is_empty: bool,
    /// False if the user did not ask for timestamps.
    pub keeps_times: bool,
}

#[derive(Default)]
pub struct SeenLines {
    is_merged: bool,
    tail: Option<Tail>,
    members: HashMap<String, Member>,
    hasher: RandomState,
    readings: u32,
    /// The current line, until it is complete.
    pending: Vec<u8>,
    /// Within a line, tells whether the previous piece was written.
    previous: Option<bool>,
}

#[derive(Default)]
struct Member {
    /// The time of its current line. The updates of a progress bar have none of their own.
    time: Option<UnixMs>,
    /// The time and the hash of the first line that was written.
    first_time: Option<UnixMs>,
    first_text: u64,
    written: u64,
    /// The lines of the current reading, counted from the first that was written.
    read: u64,
}

impl SeenLines {
    pub fn new(is_merged: bool, tail: Option<Tail>) -> Self {
        Self { is_merged, tail, ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty() && self.pending.is_empty()
    }

    /// Notes that the next chunk is the first of the log.
    pub fn rewind(&mut self) {
        self.readings += 1;
        self.pending.clear();
        self.previous = None;
        self.members.values_mut().for_each(|member| (member.read, member.time) = (0, None));
    }

    /// Returns what must be written for the next chunk.
    pub fn take(&mut self, chunk: &[u8]) -> Vec<u8> {
        let mut fresh = vec![];
        for mut rest in pieces(chunk) {
            while !rest.is_empty() {
                let part;
                (part, rest) = rest.split_at(rest.len().min(MAX_LINE - self.pending.len()));
                self.pending.extend_from_slice(part);
                if self.pending.len() == MAX_LINE || matches!(part.last(), Some(b'\n' | b'\r')) {
                    fresh.extend(self.finish());
                }
            }
        }
        fresh
    }

    /// Returns what must be written of the line that was held back.
    pub fn finish(&mut self) -> Vec<u8> {
        let line = std::mem::take(&mut self.pending);
        if line.is_empty() {
            return line;
        }
        let (time, text) = split_time(&line);
        let name = split_member(text).filter(|_| self.is_merged).map(|(name, _)| name);
        let is_fresh = match (name, self.previous) {
            // The rest of a member's line has no name of its own.
            (None, Some(was_fresh)) if self.is_merged => was_fresh,
            _ => self.count(name.unwrap_or_default(), time, text),
        };
        self.previous =
            (name.is_some() || self.previous.is_some()).then_some(is_fresh).filter(|_| !line.ends_with(b"\n"));
        match self.tail {
            _ if !is_fresh => vec![],
            Some(Tail { keeps_times: false, .. }) => text.to_vec(),
            _ => line,
        }
    }

    /// Counts a member's line, and returns true if it is new.
    fn count(&mut self, name: &str, time: Option<UnixMs>, text: &[u8]) -> bool {
        let member = self.members.entry(name.to_owned()).or_default();
        member.time = time.or(member.time);
        if member.read == 0 {
            let hash = self.hasher.hash_one(text);
            // Only later readings have the lines before a tail.
            let search = member.time.zip(self.tail).filter(|_| self.readings > 1);
            let is_known = member.written > 0
                && hash == member.first_text
                && search.is_none_or(|(time, _)| Some(time) >= member.first_time);
            let is_before_tail = search.is_some_and(|(time, tail)| match member.written {
                0 => tail.is_empty && time < tail.requested_at,
                _ => time <= member.first_time.unwrap_or(tail.requested_at).plus(TIME_DRIFT_MS),
            });
            if !is_known && is_before_tail {
                return false;
            }
            // If lines were written, it is another log now, so skipping would lose some.
            if !is_known {
                *member = Member { first_time: member.time, first_text: hash, written: 0, ..*member };
            }
        }
        member.read += 1;
        let is_fresh = member.read > member.written;
        member.written = member.written.max(member.read);
        is_fresh
    }
}

#[cfg(test)]
mod tests {
    use protocol::log_lines::format_time;

    use super::*;

    /// Returns the output, which must not depend on the size of the chunks.
    fn written(is_merged: bool, tail: Option<Tail>, readings: &[&str]) -> String {
        let [first, rest @ ..] = [1, 3, usize::MAX].map(|size| {
            let mut seen = SeenLines::new(is_merged, tail);
            let mut all = vec![];
            for reading in readings {
                seen.rewind();
                reading.as_bytes().chunks(size).for_each(|chunk| all.extend(seen.take(chunk)));
            }
            String::from_utf8_lossy(&[all, seen.finish()].concat()).into_owned()
        });
        assert!(rest.iter().all(|other| *other == first));
        first
    }

    /// Returns a log whose lines have these times, in seconds.
    fn timed(lines: &[(u64, &str)]) -> String {
        lines.iter().map(|(second, text)| format_time(UnixMs(second * 1_000)) + text + "\n").collect()
    }

    const TAIL: Tail = Tail { requested_at: UnixMs(25_000), is_empty: false, keeps_times: false };

    #[test]
    fn members_in_another_order_are_written_once() {
        let readings = ["a | 1\nb | 1\r\nb | 5%\ra | cu", "b | 1\r\nb | 5%\rb | 6%\ra | 1\na | cut\nc | end"];
        assert_eq!(written(true, None, &readings), "a | 1\nb | 1\r\nb | 5%\rb | 6%\ra | cut\nc | end");
    }

    #[test]
    fn each_of_very_many_members_is_counted_apart() {
        let lines: Vec<String> = (0..100_100).map(|member| format!("m{member} | done\n")).collect();
        let mut seen = SeenLines::new(true, None);
        seen.rewind();
        assert_eq!(seen.take(lines[1..].concat().as_bytes()), lines[1..].concat().as_bytes());
        seen.rewind();
        let again: Vec<u8> = lines.iter().rev().flat_map(|line| seen.take(line.as_bytes())).collect();
        assert_eq!(again, lines[0].as_bytes());
    }

    #[test]
    fn replaced_log_of_a_member_is_written_in_full() {
        assert_eq!(written(true, None, &["a | 1\nb | 1\n", "a | 1\nb | new\n"]), "a | 1\nb | 1\nb | new\n");
    }

    #[test]
    fn lines_before_the_tail_stay_hidden() {
        let tail = timed(&[(20, "ok"), (21, "x")]);
        // The time of the tail's first line has drifted.
        let whole = timed(&[(1, "ok"), (21, "early"), (21, "ok"), (21, "x"), (40, "ok")]);
        assert_eq!(written(false, Some(TAIL), &[&tail, &whole, &whole]), "ok\nx\nok\n");
    }

    #[test]
    fn tail_may_begin_within_a_progress_bar() {
        let tail = "a | 2%\r".to_owned() + &timed(&[(26, "b | new")]);
        let whole = timed(&[(1, "b | old"), (26, "b | new"), (2, "a | 1%\ra | 2%\ra | 3%")]);
        assert_eq!(written(true, Some(TAIL), &[&tail, &whole]), "a | 2%\rb | new\na | 3%\n");
    }

    #[test]
    fn drifting_timestamps_repeat_nothing() {
        let readings = [timed(&[(1, "a")]), timed(&[(2, "a"), (2, "b")])];
        assert_eq!(written(false, None, &[&readings[0], &readings[1]]), timed(&[(1, "a"), (2, "b")]));
    }

    #[test]
    fn search_for_a_lost_tail_ends() {
        let readings = [timed(&[(20, "last")]), timed(&[(30, "new")])];
        assert_eq!(written(false, Some(TAIL), &[&readings[0], &readings[1]]), "last\nnew\n");
    }

    #[test]
    fn empty_tail_has_only_later_lines() {
        let tail = Tail { requested_at: UnixMs(10_000), is_empty: true, keeps_times: true };
        let whole = timed(&[(1, "1%\r2%"), (11, "new")]);
        assert_eq!(written(false, Some(tail), &["", &whole]), timed(&[(11, "new")]));
    }

    #[test]
    fn endless_line_is_passed_on_without_loss() {
        let long = "x".repeat(2 * MAX_LINE + 1);
        assert_eq!(SeenLines::new(false, Some(TAIL)).take(long.as_bytes()).len(), 2 * MAX_LINE);
        assert_eq!(written(false, Some(TAIL), &[&long, &format!("{long}y")]), format!("{long}y"));
    }
}
