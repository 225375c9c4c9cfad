//! Selects one member's lines from the log of a whole batch attempt, in which each begins with `GROUP-INDEX | `.
//! The store has only that log, and so have agents before 0.4.0 once the pods are gone.

use protocol::control::GroupPlacement;
use protocol::ids::GroupName;
use protocol::log_excerpt::is_gap_note;
use protocol::log_lines::{LineRule, split_member, split_time};

/// A rule for the lines of one member. The first also gets the lines that name no member, so that none are lost.
#[derive(Clone)]
pub struct MemberLines {
    rank: u32,
    /// The groups with their sizes, in the order of ranks.
    groups: Vec<(GroupName, u32)>,
}

impl MemberLines {
    /// A Job's lines are numbered up to its `completions`, which is 0 for other workloads.
    pub fn new(placement: &[GroupPlacement], completions: u32, rank: u32) -> Self {
        let groups = placement.iter().map(|group| (group.group.clone(), group.members().max(completions))).collect();
        Self { rank, groups }
    }

    /// Splits a line into the rank of the member that it names, and its text.
    fn split<'a>(&self, line: &'a [u8]) -> Option<(u32, &'a [u8])> {
        let (name, text) = split_member(line)?;
        let (group, index) = name.rsplit_once('-')?;
        let position = self.groups.iter().position(|(known, _)| known.as_str() == group)?;
        let index = index.parse().ok().filter(|index: &u32| *index < self.groups[position].1)?;
        let first: u32 = self.groups[..position].iter().map(|(_, size)| size).sum();
        Some((first + index, text))
    }
}

impl LineRule for MemberLines {
    fn apply(&mut self, head: &[u8], previous: Option<bool>) -> Option<Vec<u8>> {
        let line = split_time(head).1;
        match self.split(line) {
            Some((rank, text)) => (rank == self.rank).then(|| [&head[..head.len() - line.len()], text].concat()),
            // Lines of every member may be missing there.
            None if previous.is_none() && line.ends_with(b"]\n") && is_gap_note(line) => Some(head.to_vec()),
            None => previous.unwrap_or(self.rank == 0).then(|| head.to_vec()),
        }
    }
}
