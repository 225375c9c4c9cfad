//! Positions in a log, which hold in every copy of it (`docs/design/logs.md`).
//!
//! Copies differ in their first lines and in the order of their members, so byte offsets are of no use. But each
//! member's lines have the same times and the same order in all of them.

use std::collections::BTreeMap;

use record::Record;
use serde::{Deserialize, Serialize};

use crate::log_excerpt::{is_gap_note, is_note_on_missing, note_on_rest_of_gap};
use crate::log_lines::{MAX_LINE, may_begin_with_time, split_member, split_time_ns};

/// A position in the output of one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The latest time of a line before it, in ns. It is 0 in a log without times.
    pub time_ns: u64,
    /// The bytes of text since the first line with that time.
    pub bytes: u64,
}

/// A position for each member, by the name before its lines. A log that is not merged has one member without a name.
pub type Positions = BTreeMap<String, Position>;

/// The parts of a log that an agent may leave out. It may also send more, so the reader selects the exact lines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct LogHints {
    /// All but this many of each member's last lines.
    pub tail: Option<u64>,
    /// The lines before this time, in ns.
    pub since_ns: Option<u64>,
    /// The lines of these members before the times of their [`Position`]s.
    pub members: BTreeMap<String, u64>,
    /// The middle of a log that is much longer than this many bytes.
    pub excerpt: Option<u64>,
}

impl LogHints {
    /// Returns the time of the first line that a member's reader needs.
    pub fn start_of(&self, member: &str) -> Option<u64> {
        self.members.get(member).copied().max(self.since_ns)
    }
}

/// A line or a part of one.
pub struct Piece<'a> {
    /// Its member.
    pub member: &'a str,
    /// Its time as written, if it has one.
    pub time: &'a [u8],
    /// All after the time.
    pub text: &'a [u8],
    /// The position before it.
    pub start: Position,
    /// True if it counts as a line. In a merged log, each update of a progress bar does.
    pub begins_line: bool,
    /// True for the note on the gap of an excerpt, which has no position because other copies lack it.
    pub is_gap_note: bool,
}

impl Piece<'_> {
    /// Returns true if it has a time, and that is before this one.
    pub fn is_before(&self, time_ns: Option<u64>) -> bool {
        self.start.time_ns != 0 && Some(self.start.time_ns) < time_ns
    }

    /// Returns the position after it.
    pub fn end(&self) -> Position {
        Position { bytes: self.start.bytes + self.text.len() as u64, ..self.start }
    }
}

/// Splits one reading of a log with times into pieces, and finds their positions.
#[derive(Default)]
pub struct LogScanner {
    is_merged: bool,
    /// The positions of all members but the current one.
    others: Positions,
    member: String,
    position: Position,
    /// The beginning of a line, until its time and its member are known.
    pending: Vec<u8>,
    is_within_line: bool,
    /// True if the next bytes continue the last piece, and so have no time or name.
    is_within_piece: bool,
    /// The last time that was parsed. Many lines have the same.
    last_time: (Vec<u8>, u64),
}

impl LogScanner {
    /// With `is_merged`, each line begins with the name of its member.
    pub fn new(is_merged: bool) -> Self {
        Self { is_merged, ..Self::default() }
    }

    /// Passes the pieces of the next chunk to `visit`.
    pub fn scan(&mut self, mut chunk: &[u8], visit: &mut dyn FnMut(Piece<'_>)) {
        while !chunk.is_empty() {
            let end = if self.is_merged { memchr::memchr2(b'\n', b'\r', chunk) } else { memchr::memchr(b'\n', chunk) };
            let bytes;
            (bytes, chunk) = chunk.split_at(end.map_or(chunk.len(), |end| end + 1));
            if self.pending.is_empty() && (end.is_some() || self.is_within_piece) {
                self.emit(bytes, visit);
                continue;
            }
            self.pending.extend_from_slice(bytes);
            if end.is_some() || !self.must_wait() {
                self.finish(visit);
            }
        }
    }

    /// Passes on the bytes that were held back.
    pub fn finish(&mut self, visit: &mut dyn FnMut(Piece<'_>)) {
        let pending = std::mem::take(&mut self.pending);
        if !pending.is_empty() {
            self.emit(&pending, visit);
        }
    }

    /// A merged log is passed on in whole pieces, because another member may come first after a lost connection.
    fn must_wait(&self) -> bool {
        let line = &self.pending;
        if self.is_merged { line.len() < 2 * MAX_LINE } else { may_begin_with_time(line) || is_gap_note(line) }
    }

    fn emit(&mut self, bytes: &[u8], visit: &mut dyn FnMut(Piece<'_>)) {
        let (time_ns, text) = if self.is_within_piece { (None, bytes) } else { self.split_time(bytes) };
        let name = if self.is_merged && !self.is_within_piece { split_member(text) } else { None };
        let begins_line = name.is_some() || !self.is_within_line;
        if self.is_merged && begins_line {
            self.switch_to(name.map_or("", |(name, _)| name));
        }
        if let Some(time_ns) = time_ns.filter(|time_ns| *time_ns > self.position.time_ns) {
            self.position = Position { time_ns, bytes: 0 };
        }
        let is_gap_note = begins_line && time_ns.is_none() && text.ends_with(b"]\n") && is_gap_note(text);
        let time = &bytes[..bytes.len() - text.len()];
        let piece = Piece { member: &self.member, time, text, start: self.position, begins_line, is_gap_note };
        let end = if is_gap_note { piece.start } else { piece.end() };
        visit(piece);
        self.position = end;
        self.is_within_line = !bytes.ends_with(b"\n");
        self.is_within_piece = self.is_within_line && !(self.is_merged && bytes.ends_with(b"\r"));
    }

    fn split_time<'a>(&mut self, line: &'a [u8]) -> (Option<u64>, &'a [u8]) {
        let (written, time_ns) = &self.last_time;
        if let Some(text) = line.strip_prefix(written.as_slice()).filter(|_| !written.is_empty()) {
            return (Some(*time_ns), text);
        }
        let (time_ns, text) = split_time_ns(line);
        if let Some(time_ns) = time_ns {
            self.last_time = (line[..line.len() - text.len()].to_vec(), time_ns);
        }
        (time_ns, text)
    }

    fn switch_to(&mut self, member: &str) {
        if self.member != member {
            let position = self.others.remove(member).unwrap_or_default();
            let previous = std::mem::replace(&mut self.member, member.to_owned());
            self.others.insert(previous, std::mem::replace(&mut self.position, position));
        }
    }
}

/// Passes on each line of a log once, however often and from whichever copy the log is read.
#[derive(Default)]
pub struct NewLines {
    /// The positions up to which lines are not passed on again.
    pub seen: Positions,
    /// If set, the lines from these positions on are dropped, and all of other members.
    pub until: Option<Positions>,
    /// Earlier lines are dropped.
    pub since_ns: Option<u64>,
    /// False if the times are removed.
    pub keeps_times: bool,
    scanner: LogScanner,
    /// The note on a gap, which is news only if the line after the gap is.
    gap_note: Vec<u8>,
    /// True if what was passed on ends within a line.
    is_mid_line: bool,
}

impl NewLines {
    /// Creates the filter for a log whose lines up to these positions are known.
    pub fn after(seen: Positions, since_ns: Option<u64>, keeps_times: bool) -> Self {
        Self { seen, since_ns, keeps_times, ..Self::default() }
    }

    /// Begins another reading. It must include all lines with the times of the positions.
    pub fn rewind(&mut self, is_merged: bool) {
        self.scanner = LogScanner::new(is_merged);
        self.gap_note.clear();
    }

    /// Returns what is new in the next chunk.
    pub fn pass(&mut self, chunk: &[u8]) -> Vec<u8> {
        self.select(|scanner, visit| scanner.scan(chunk, visit))
    }

    /// Returns what was held back, at the end of a reading.
    pub fn finish(&mut self) -> Vec<u8> {
        let mut new = self.select(LogScanner::finish);
        append_note(&mut new, &mut self.gap_note, self.is_mid_line);
        new
    }

    fn select(&mut self, scan: impl FnOnce(&mut LogScanner, &mut dyn FnMut(Piece<'_>))) -> Vec<u8> {
        let Self { seen, until, since_ns, keeps_times, scanner, gap_note, is_mid_line } = self;
        let is_merged = scanner.is_merged;
        let mut new = vec![];
        scan(scanner, &mut |piece| {
            if piece.is_gap_note {
                let has_some = seen.get(piece.member).is_some_and(|known| *known > piece.start);
                return gap_note.extend(if has_some { note_on_rest_of_gap(piece.text) } else { piece.text.to_vec() });
            }
            if until.as_ref().is_some_and(|ends| ends.get(piece.member).is_none_or(|end| piece.start >= *end)) {
                return;
            }
            let known = match seen.get_mut(piece.member) {
                Some(known) => std::mem::replace(known, piece.end().max(*known)),
                None => seen.insert(piece.member.to_owned(), piece.end()).unwrap_or_default(),
            };
            if piece.is_before(*since_ns) || piece.end() <= known {
                return gap_note.clear();
            }
            // The note on a gap that has grown is longer than when it was passed on.
            if piece.start < known && is_note_on_missing(piece.text) {
                return;
            }
            append_note(&mut new, gap_note, std::mem::replace(is_mid_line, !piece.text.ends_with(b"\n")));
            // The rest of a line in a merged log would lack its name, so the line is repeated.
            if piece.start < known && !is_merged {
                return new.extend_from_slice(&piece.text[(known.bytes - piece.start.bytes) as usize..]);
            }
            new.extend_from_slice(if *keeps_times { piece.time } else { b"" });
            new.extend_from_slice(piece.text);
        });
        new
    }
}

/// Moves a note, if there is one, to a line of its own.
fn append_note(output: &mut Vec<u8>, note: &mut Vec<u8>, is_mid_line: bool) {
    output.extend((is_mid_line && !note.is_empty()).then_some(b'\n'));
    output.append(note);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::log_lines::format_time_ns;

    /// Returns a log whose lines have these times.
    fn timed(lines: &[(u64, &str)]) -> String {
        lines.iter().map(|(time_ns, text)| format_time_ns(*time_ns) + text).collect()
    }

    /// Returns the output if all readings but the last break off. It must not depend on the size of the chunks.
    fn passed(is_merged: bool, readings: &[&str]) -> String {
        let [first, rest @ ..] = [1, 3, usize::MAX].map(|size| {
            let mut lines = NewLines::default();
            let mut all = vec![];
            for reading in readings {
                lines.rewind(is_merged);
                reading.as_bytes().chunks(size).for_each(|chunk| all.extend(lines.pass(chunk)));
            }
            String::from_utf8_lossy(&[all, lines.finish()].concat()).into_owned()
        });
        assert!(rest.iter().all(|other| *other == first), "{first:?} differs from {rest:?}");
        first
    }

    #[test]
    fn members_in_another_order_are_passed_once() {
        let readings = ["a | 1\nb | 1\r\nb | 5%\ra | cu", "b | 1\r\nb | 5%\rb | 6%\ra | 1\na | cut\nc | end"];
        assert_eq!(passed(true, &readings), "a | 1\nb | 1\r\nb | 5%\rb | 6%\ra | cut\nc | end");
    }

    #[test]
    fn later_reading_may_begin_at_the_position() {
        let first = timed(&[(1, "a\n"), (2, "b\n"), (2, "half")]);
        let second = timed(&[(2, "b\n"), (2, "half done\n"), (3, "c\n")]);
        assert_eq!(passed(false, &[&first, &second]), "a\nb\nhalf done\nc\n");
    }

    #[test]
    fn replaced_log_of_a_member_is_passed_in_full() {
        let first = timed(&[(1, "a | 1\n"), (1, "b | 1\n")]);
        let second = timed(&[(1, "a | 1\n"), (5, "b | 0\n")]);
        assert_eq!(passed(true, &[&first, &second]), "a | 1\nb | 1\nb | 0\n");
    }

    #[test]
    fn lines_out_of_order_are_neither_lost_nor_repeated() {
        let log = timed(&[(5, "out\n"), (4, "err\n"), (6, "next\n")]);
        assert_eq!(passed(false, &[&timed(&[(5, "out\n")]), &log, &log]), "out\nerr\nnext\n");
    }

    #[test]
    fn gap_is_noted_only_if_the_reader_lacks_its_lines() {
        let note = "[lines of this log that are not kept: 2]\n";
        let excerpt = timed(&[(1, "a\n")]) + note + &timed(&[(4, "d\n"), (5, "e\n")]);
        let whole = [(1, "a\n"), (2, "b\n"), (3, "c\n"), (4, "d\n")];
        assert_eq!(
            passed(false, &[&timed(&whole[..2]), &excerpt]),
            "a\nb\n[lines of this log that are not kept: up to 2]\nd\ne\n"
        );
        assert_eq!(passed(false, &[&excerpt]), format!("a\n{note}d\ne\n"));
        assert!(passed(false, &[&timed(&[(1, "a\n"), (2, "half")]), &excerpt]).starts_with("a\nhalf\n[lines"));
        assert_eq!(passed(false, &[&timed(&whole), &excerpt]), "a\nb\nc\nd\ne\n");
    }

    #[test]
    fn note_on_a_growing_gap_leaves_no_fragment() {
        let reading = |bytes| timed(&[(1, "a\n"), (2, &crate::log_excerpt::note_on_missing(bytes))]);
        let mut lines = NewLines::default();
        assert!(lines.pass(reading(6).as_bytes()).ends_with(b": 6]\n"));
        lines.rewind(false);
        assert_eq!(lines.pass(reading(134_846).as_bytes()), b"");
    }

    #[test]
    fn unfinished_line_is_passed_at_once() {
        assert_eq!(NewLines::default().pass(timed(&[(1, "2")]).as_bytes()), b"2");
        assert_eq!(NewLines::default().pass(b"name? "), b"name? ");
    }

    #[test]
    fn each_of_very_many_members_is_counted_apart() {
        let lines: Vec<String> = (0..100_100).map(|member| format!("m{member} | done\n")).collect();
        let mut filter = NewLines::default();
        filter.rewind(true);
        assert_eq!(filter.pass(lines[1..].concat().as_bytes()), lines[1..].concat().as_bytes());
        filter.rewind(true);
        let again: Vec<u8> = lines.iter().rev().flat_map(|line| filter.pass(line.as_bytes())).collect();
        assert_eq!(again, lines[0].as_bytes());
    }

    #[test]
    fn endless_line_is_passed_on_without_loss() {
        let long = "x".repeat(2 * MAX_LINE + 1);
        for is_merged in [false, true] {
            let mut filter = NewLines::default();
            filter.rewind(is_merged);
            assert_eq!(filter.pass(long.as_bytes()).len() + filter.pass(b"y").len(), long.len() + 1);
        }
    }

    proptest! {
        #[test]
        fn output_does_not_depend_on_where_readings_break_off(
            lines in prop::collection::vec((1..4_u64, "[2a\\[\r ]{0,5}\n"), 0..8),
            breaks in prop::collection::vec(0..300_usize, 0..4),
        ) {
            let log: String = lines.iter().map(|(time_ns, text)| timed(&[(*time_ns, text)])).collect();
            let readings = Vec::from_iter(breaks.iter().map(|end| &log[..log.len().min(*end)]).chain([log.as_str()]));
            prop_assert_eq!(passed(false, &readings), lines.into_iter().map(|(_, text)| text).collect::<String>());
        }
    }
}
