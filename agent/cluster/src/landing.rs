//! Members whose pods are on other nodes than were planned. They move to their pods in the same step in which the
//! table counts these, so no frame and no launch sees them twice. Nothing has to be recorded for a successor: it
//! finds the same pods.

use std::collections::BTreeMap;

use protocol::control::{GroupPlacement, LandedGroup};
use protocol::ids::UnixMs;
use protocol::placement::{beyond, members, on_node};
use protocol::resources::Resources;

use super::Agent;
use super::attempt::{ChangeRecording, Launched, TrackedAttempt};
use super::interface::Output;
use super::journal::JournalError;
use super::table::Table;

/// The most nodes in a report, summed over its groups. With the longest names they take half of a journal entry.
pub(super) const MAX_REPORTED_NODES: usize = 2_000;

impl Agent {
    /// Moves members to the nodes of their pods. Reports that, and pods that are larger than were ordered.
    pub(super) fn follow_pods(&mut self, unix: UnixMs, out: &mut Vec<Output>) -> Result<(), JournalError> {
        for attempt in self.table.take_changed_attempts() {
            let Some(record) = self.records.get_mut(&attempt).filter(|record| !record.is_final()) else { continue };
            let has_grown = record.note_pod_sizes(&self.table);
            let Some(launched) = &mut record.launched else { continue };
            let has_moved = self.table.move_to_pods(attempt, &mut launched.assignment.members);
            if has_moved {
                out.push(Output::Relocate { attempt, assignment: launched.assignment.clone() });
            }
            if has_moved || has_grown {
                self.save_and_report_members(attempt, unix, out)?;
            }
        }
        Ok(())
    }
}

impl TrackedAttempt {
    /// Notes by how much its pods exceed their order. Returns true if that has grown.
    fn note_pod_sizes(&mut self, table: &Table) -> bool {
        let Some(Launched { order, .. }) = self.launched.as_deref() else { return false };
        let known = &mut self.progress.report.additions;
        let mut additions = BTreeMap::new();
        let mut has_grown = false;
        for GroupPlacement { group, each, .. } in &order.placement {
            let before = known.get(group).copied().unwrap_or_default();
            let added = table.pod_size(order.attempt, group).saturating_sub(each).most(&before);
            has_grown |= added != before;
            additions.extend((added != Resources::ZERO).then(|| (group.clone(), added)));
        }
        if has_grown {
            *known = additions;
        }
        has_grown
    }

    /// Returns true if a member is on another node than was ordered, or was reported to be.
    fn has_left_plan(&self) -> bool {
        let Some(launched) = &self.launched else { return false };
        !self.progress.report.landed.is_empty() || !beyond(&launched.placement(), &launched.order.placement).is_empty()
    }

    /// Returns true if an order may name nodes that members have left. A predecessor's record of a resize has their
    /// real nodes, and doesn't say which were ordered.
    pub(super) fn may_have_moved(&self) -> bool {
        self.has_left_plan() || (self.size == ChangeRecording::Found && self.resized().is_some())
    }

    /// Returns the real nodes for its report.
    pub(super) fn landed(&self) -> Vec<LandedGroup> {
        if self.has_left_plan() { self.real_nodes() } else { vec![] }
    }

    /// Returns the nodes of its members, unless they are too many for a report.
    pub(super) fn real_nodes(&self) -> Vec<LandedGroup> {
        let Some(launched) = &self.launched else { return vec![] };
        let placement = launched.placement();
        if placement.iter().map(|group| group.nodes.len()).sum::<usize>() > MAX_REPORTED_NODES {
            return vec![];
        }
        placement.into_iter().map(|GroupPlacement { group, nodes, .. }| LandedGroup { group, nodes }).collect()
    }
}

/// The members that an order starts and ends.
pub(super) struct MemberChanges {
    pub more: Vec<GroupPlacement>,
    pub less: Vec<GroupPlacement>,
}

impl MemberChanges {
    pub fn between(current: &[GroupPlacement], ordered: &[GroupPlacement]) -> Self {
        Self { more: beyond(ordered, current), less: beyond(current, ordered) }
    }

    /// Drops the changes that would end a member of a group only to start another: the coordinator did not know that
    /// it has moved. Changes that the previous order implies too are dropped first, because the others are intended.
    pub fn drop_moves(&mut self, previous: &Self) {
        for more in &mut self.more {
            let Some(less) = self.less.iter_mut().find(|less| less.group == more.group) else { continue };
            let moves = members(more).min(members(less));
            drop_members(more, moves, &previous.more);
            drop_members(less, moves, &previous.less);
        }
        self.more.retain(|group| !group.nodes.is_empty());
    }
}

/// Removes `count` members: the preferred ones, then those listed first, because growth appends its nodes.
fn drop_members(group: &mut GroupPlacement, mut count: u32, preferred: &[GroupPlacement]) {
    for only_preferred in [true, false] {
        for share in &mut group.nodes {
            let most = if only_preferred { on_node(preferred, &group.group, &share.node) } else { u32::MAX };
            let dropped = share.members.min(most).min(count);
            share.members -= dropped;
            count -= dropped;
        }
    }
    group.nodes.retain(|share| share.members > 0);
}
