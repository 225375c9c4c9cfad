//! Finds where the last lines of each member begin. The members of a merged log come in any order, so its own last
//! lines would be those of whichever is read last.
//!
//! The first reading counts the lines. If the copy has sent more than the tail, a second one finds the end of the rest.

use std::collections::BTreeMap;

use protocol::log_position::{Piece, Position, Positions};

/// The most members whose lines are counted. The tail has all lines of further ones.
const MAX_MEMBERS: usize = protocol::workload::MAX_MEMBERS as usize;

pub(super) struct Tail {
    lines: u64,
    since_ns: Option<u64>,
    members: BTreeMap<String, Member>,
}

struct Member {
    start: Position,
    end: Position,
    /// The lines from the start to the end.
    lines: u64,
    /// True while the line at the start is being skipped.
    is_skipping: bool,
}

impl Tail {
    pub fn new(lines: u64, since_ns: Option<u64>) -> Self {
        Self { lines, since_ns, members: BTreeMap::new() }
    }

    /// Takes a piece of the first reading.
    pub fn count(&mut self, piece: &Piece<'_>) {
        if piece.is_gap_note || piece.is_before(self.since_ns) {
            return;
        }
        if !self.members.contains_key(piece.member) && self.members.len() < MAX_MEMBERS {
            let new = Member { start: piece.start, end: piece.start, lines: 0, is_skipping: false };
            self.members.insert(piece.member.to_owned(), new);
        }
        if let Some(member) = self.members.get_mut(piece.member) {
            member.end = piece.end();
            member.lines += u64::from(piece.begins_line);
        }
    }

    pub fn has_surplus(&self) -> bool {
        self.members.values().any(|member| member.lines > self.lines)
    }

    /// Takes a piece of the second reading.
    pub fn skip(&mut self, piece: &Piece<'_>) {
        let member = self.members.get_mut(piece.member).filter(|_| !piece.is_gap_note);
        let Some(member) = member.filter(|member| (member.start..member.end).contains(&piece.start)) else { return };
        if piece.begins_line {
            member.is_skipping = member.lines > self.lines;
            member.lines -= u64::from(member.is_skipping);
        }
        if member.is_skipping {
            member.start = piece.end();
        }
    }

    pub fn starts(&self) -> Positions {
        self.members.iter().map(|(name, member)| (name.clone(), member.start)).collect()
    }

    pub fn ends(&self) -> Positions {
        self.members.iter().map(|(name, member)| (name.clone(), member.end)).collect()
    }
}

#[cfg(test)]
mod tests {
    use protocol::log_position::{LogScanner, NewLines};

    use super::*;

    /// Finds the tail of a log, and returns it from what the log has become.
    fn tail_of(log: &str, later: &str, lines: u64, is_merged: bool, follow: bool) -> String {
        let scan = |visit: &mut dyn FnMut(Piece<'_>)| {
            let mut scanner = LogScanner::new(is_merged);
            scanner.scan(log.as_bytes(), visit);
            scanner.finish(visit);
        };
        let mut tail = Tail::new(lines, None);
        scan(&mut |piece| tail.count(&piece));
        scan(&mut |piece| tail.skip(&piece));
        let mut filter = NewLines::after(tail.starts(), None, false);
        filter.until = (!follow).then(|| tail.ends());
        filter.rewind(is_merged);
        String::from_utf8_lossy(&[filter.pass(later.as_bytes()), filter.finish()].concat()).into_owned()
    }

    #[test]
    fn tail_has_the_last_lines_of_each_member() {
        let log = "a-0 | 1\na-0 | 2\r\na-1 | 1\na-1 | 2\na-1 | 3";
        let tail = |lines, is_merged| tail_of(log, log, lines, is_merged, false);
        assert_eq!(tail(1, true), "a-0 | 2\r\na-1 | 3");
        assert_eq!(tail(2, false), "a-1 | 2\na-1 | 3");
        assert_eq!(tail(0, true), "");
        assert_eq!(tail(9, true), log);
    }

    #[test]
    fn progress_bar_hides_no_line_of_another_member() {
        let live = "a-0 | 1%\ra-1 | old\na-0 | 2%\ra-1 | new\n";
        assert_eq!(tail_of("a-0 | 1%\ra-0 | 2%\na-1 | old\n", live, 0, true, true), "a-1 | new\n");
    }

    #[test]
    fn tail_has_later_lines_only_if_it_follows() {
        assert_eq!(tail_of("1\n2\n", "1\n2\n3\n", 1, false, false), "2\n");
        assert_eq!(tail_of("1\n2\n", "1\n2\n3\n", 1, false, true), "2\n3\n");
    }
}
