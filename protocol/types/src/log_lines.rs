//! The lines of logs that arrive in parts: their members' names, their times, and filters for them.
//!
//! A progress bar ends its updates with a carriage return instead of a newline. Each such piece counts as a line here,
//! so that it is shown in time and with its member's name.

use jiff::Timestamp;

use crate::ids::UnixMs;

/// The length at which a line is broken, so that a program can't make its reader hold all of its output.
pub const MAX_LINE: usize = 1 << 20;
/// The nanoseconds of a millisecond.
pub const NS_PER_MS: u64 = 1_000_000;
/// More bytes than a line's time and its member's name have.
const MAX_HEAD: usize = 192;

/// Returns the time as it begins a line: RFC 3339 with a fixed width, as a kubelet writes it, and a space.
pub fn format_time(time: UnixMs) -> String {
    format_time_ns(time.0.saturating_mul(NS_PER_MS))
}

/// Like [`format_time`], for nanoseconds since 1970.
pub fn format_time_ns(time_ns: u64) -> String {
    let time = Timestamp::from_nanosecond(time_ns.into()).unwrap_or_default();
    format!("{time:.9} ")
}

/// Splits a line into the time at its start and the rest.
pub fn split_time(line: &[u8]) -> (Option<UnixMs>, &[u8]) {
    let (time_ns, rest) = split_time_ns(line);
    (time_ns.map(|time_ns| UnixMs(time_ns / NS_PER_MS)), rest)
}

/// Like [`split_time`], with nanoseconds since 1970.
pub fn split_time_ns(line: &[u8]) -> (Option<u64>, &[u8]) {
    // A kubelet writes the offset of its node's time zone, unless that is UTC.
    let parse = |length: usize| {
        (line.get(length) == Some(&b' ') && line[19] == b'.').then_some(())?;
        let time: Timestamp = str::from_utf8(&line[..length]).ok()?.parse().ok()?;
        Some((Some(time.as_nanosecond().try_into().ok()?), &line[length + 1..]))
    };
    parse(30).or_else(|| parse(35)).unwrap_or((None, line))
}

/// Returns true if these bytes could be a time, or the beginning of one, that no text follows yet.
pub(crate) fn may_begin_with_time(line: &[u8]) -> bool {
    match split_time_ns(line) {
        (Some(_), rest) => rest.is_empty(),
        (None, _) => line.len() <= 35 && line.iter().take(4).all(u8::is_ascii_digit),
    }
}

/// Splits a line, after its time, into the name of a member and its text.
pub fn split_member(line: &[u8]) -> Option<(&str, &[u8])> {
    let (name, rest) = line.split_at(line.iter().position(|byte| *byte == b' ')?);
    Some((str::from_utf8(name).ok()?, rest.strip_prefix(b" | ")?))
}

/// Splits bytes after each newline and each carriage return.
pub fn pieces(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r'))
}

/// Puts a prefix before each line, and holds lines back until they are complete, so that logs can be merged.
pub struct LinePrefix {
    prefix: String,
    has_times: bool,
    is_live: bool,
    pending: Vec<u8>,
    /// True if the last piece that was returned ended with a carriage return.
    is_in_line: bool,
}

impl LinePrefix {
    /// Without a prefix, nothing is held back.
    pub fn new(prefix: String) -> Self {
        Self { prefix, has_times: false, is_live: true, pending: vec![], is_in_line: false }
    }

    /// Returns the one for a member of an attempt. Only a log that `is_live` has its progress bars passed on early,
    /// because another member's line may then follow a carriage return.
    pub fn of_member(name: Option<&str>, has_times: bool, is_live: bool) -> Self {
        Self { has_times, is_live, ..Self::new(name.map(|name| format!("{name} | ")).unwrap_or_default()) }
    }

    /// Returns the lines that this part completes.
    pub fn pass(&mut self, part: &[u8]) -> Vec<u8> {
        if self.prefix.is_empty() {
            return part.to_vec();
        }
        let mut lines = vec![];
        for piece in pieces(part) {
            // Only the next byte tells a progress bar from the line ends of Windows.
            if self.is_live && self.pending.ends_with(b"\r") && piece != b"\n" {
                self.flush(&mut lines);
            }
            self.pending.extend_from_slice(piece);
            if piece.ends_with(b"\n") {
                self.flush(&mut lines);
            } else if self.pending.len() >= MAX_LINE {
                lines.extend(self.end_line());
            }
        }
        lines
    }

    /// Ends the current line and returns it, unless it is empty.
    pub fn end_line(&mut self) -> Vec<u8> {
        let mut line = vec![];
        if !self.pending.is_empty() {
            self.pending.push(b'\n');
            self.flush(&mut line);
        }
        line
    }

    fn flush(&mut self, lines: &mut Vec<u8>) {
        for piece in pieces(&self.pending) {
            let text = if self.has_times { split_time(piece).1 } else { piece };
            lines.extend_from_slice(&piece[..piece.len() - text.len()]);
            if !(self.is_in_line && matches!(piece, b"\n" | b"\r")) {
                lines.extend_from_slice(self.prefix.as_bytes());
            }
            lines.extend_from_slice(text);
            self.is_in_line = piece.ends_with(b"\r");
        }
        self.pending.clear();
    }
}

/// Decides about each line of a [`LineFilter`].
pub trait LineRule {
    /// Gets the beginning of a line, and returns what replaces it, or `None` to drop the line. After a carriage return,
    /// `previous` tells whether the piece before was kept.
    fn apply(&mut self, head: &[u8], previous: Option<bool>) -> Option<Vec<u8>>;
}

/// Drops lines or changes their beginnings, with constant memory.
pub struct LineFilter<R> {
    /// The rule.
    pub rule: R,
    /// The beginning of the current line, until the rule has seen it.
    head: Vec<u8>,
    is_kept: Option<bool>,
    previous: Option<bool>,
}

impl<R: LineRule> LineFilter<R> {
    /// Creates a filter.
    pub fn new(rule: R) -> Self {
        Self { rule, head: vec![], is_kept: None, previous: None }
    }

    /// Returns what is kept of a part.
    pub fn pass(&mut self, part: &[u8]) -> Vec<u8> {
        let mut kept = vec![];
        for piece in pieces(part) {
            let is_complete = matches!(piece.last(), Some(b'\n' | b'\r'));
            match self.is_kept {
                Some(true) => kept.extend_from_slice(piece),
                Some(false) => {}
                None => {
                    self.head.extend_from_slice(piece);
                    if is_complete || self.head.len() >= MAX_HEAD {
                        kept.extend(self.finish());
                    }
                }
            }
            if is_complete {
                self.previous = self.is_kept.take().filter(|_| piece.ends_with(b"\r"));
            }
        }
        kept
    }

    /// Returns what is kept of the bytes that were held back.
    pub fn finish(&mut self) -> Vec<u8> {
        let head = std::mem::take(&mut self.head);
        if head.is_empty() {
            return head;
        }
        let kept = self.rule.apply(&head, self.previous);
        self.is_kept = Some(kept.is_some());
        kept.unwrap_or_default()
    }
}

/// Selects lines by their times. A line without one shares the fate of the line before it.
pub struct TimeRule {
    since: Option<UnixMs>,
    keeps_times: bool,
    is_recent: bool,
}

impl TimeRule {
    /// Creates the rule.
    pub fn new(since: Option<UnixMs>, keeps_times: bool) -> Self {
        Self { since, keeps_times, is_recent: true }
    }
}

impl LineRule for TimeRule {
    fn apply(&mut self, head: &[u8], _: Option<bool>) -> Option<Vec<u8>> {
        let (time, text) = split_time(head);
        self.is_recent = time.map_or(self.is_recent, |time| self.since.is_none_or(|since| time >= since));
        self.is_recent.then(|| if self.keeps_times { head } else { text }.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result, which must not depend on the size of the parts.
    fn in_parts<T>(
        log: &str,
        new: impl Fn() -> T,
        pass: fn(&mut T, &[u8]) -> Vec<u8>,
        end: fn(&mut T) -> Vec<u8>,
    ) -> String {
        let [first, rest @ ..] = [1, 3, 4096].map(|size| {
            let mut state = new();
            let passed: Vec<u8> = log.as_bytes().chunks(size).flat_map(|part| pass(&mut state, part)).collect();
            String::from_utf8_lossy(&[passed, end(&mut state)].concat()).into_owned()
        });
        assert!(rest.iter().all(|other| *other == first), "{first:?} differs from {rest:?}");
        first
    }

    #[test]
    fn each_line_and_update_gets_the_prefix() {
        for is_live in [false, true] {
            let new = || LinePrefix::of_member(Some("w"), false, is_live);
            let prefixed = in_parts("a\n\nb\r\n1%\r2%\rdone", new, LinePrefix::pass, LinePrefix::end_line);
            assert_eq!(prefixed, "w | a\nw | \nw | b\r\nw | 1%\rw | 2%\rw | done\n");
        }
    }

    #[test]
    fn progress_bar_is_passed_on_before_its_line_ends() {
        assert_eq!(LinePrefix::new("w | ".into()).pass(b"1%\r2%\r3%"), b"w | 1%\rw | 2%\r");
    }

    #[test]
    fn endless_line_is_broken_without_loss() {
        let mut lines = LinePrefix::new("[7] ".into());
        let long = "x".repeat(MAX_LINE - 1);
        assert_eq!(lines.pass(long.as_bytes()), b"");
        assert_eq!(lines.pass(b"ab"), format!("[7] {long}ab\n").as_bytes());
        assert_eq!(lines.pass(b"c\n"), b"[7] c\n");
    }

    #[test]
    fn time_stays_before_the_prefix() {
        let time = format_time(UnixMs(1_500));
        assert_eq!(time, "1970-01-01T00:00:01.500000000Z ");
        let prefixed = LinePrefix::of_member(Some("w"), true, true).pass(format!("{time}a\n").as_bytes());
        assert_eq!(prefixed, format!("{time}w | a\n").as_bytes());
    }

    #[test]
    fn lines_are_selected_by_time_in_any_zone() {
        let log = format!("{}old\rbar\n1970-01-01T08:00:03.000000000+08:00 new\nmore", format_time(UnixMs(1_000)));
        let filtered = |since, keeps_times| {
            in_parts(&log, || LineFilter::new(TimeRule::new(since, keeps_times)), LineFilter::pass, LineFilter::finish)
        };
        assert_eq!(filtered(Some(UnixMs(2_000)), false), "new\nmore");
        assert_eq!(filtered(None, false), "old\rbar\nnew\nmore");
        assert_eq!(filtered(None, true), log);
    }
}
