//! Members that run on other nodes than were planned. The agent reports their real nodes, which replace those of the
//! attempt's placement. That changes neither the size, resources and GPU model of a group, nor the usage of its pool.

use std::collections::{BTreeMap, BTreeSet};

use protocol::control::{AttemptReport, GroupPlacement, LandedGroup, NodeShare};
use protocol::ids::{NodeName, UnixMs};
use protocol::placement::{add, beyond, members};

use super::{Attempt, State, TimelineEvent, Workload};
use crate::level::Level;

/// The most planned nodes that the timeline names.
const NAMED_NODES: usize = 8;

impl State {
    /// Returns a report as far as the log can hold it at the current feature level.
    pub fn storable_report(&self, mut report: AttemptReport) -> AttemptReport {
        if self.level < Level(7) {
            report.landed.clear();
            report.resized.iter_mut().for_each(|resized| resized.leaving.clear());
        }
        if self.level < Level(8) {
            report.additions.clear();
        }
        report
    }
}

impl Attempt {
    /// Returns its placement according to a report. `None` if that changes nothing, is outdated, or doesn't match the
    /// attempt's groups.
    pub(crate) fn landed_placement(&self, report: &AttemptReport) -> Option<Vec<GroupPlacement>> {
        // The same revision can come again with nodes that were dropped before the feature level was raised.
        if report.landed.len() != self.placement.len() || report.revision < self.revision {
            return None;
        }
        let missing = match (&self.resize, &report.resized) {
            (None, None) => vec![],
            (Some(ordered), Some(done)) if ordered.number == done.number => beyond(&done.missing, &ordered.missing),
            // The agent reports the nodes again when it gets the latest resize.
            _ => return None,
        };
        let groups = self.placement.iter().map(|group| on_reported_nodes(group, &report.landed));
        let mut landed = groups.collect::<Option<Vec<_>>>()?;
        // These are removed when the report on the resize is applied.
        add(&mut landed, &missing);
        let is_valid =
            landed.iter().map(members).eq(self.placement.iter().map(members)) && landed.iter().all(has_distinct_nodes);
        (is_valid && !beyond(&landed, &self.placement).is_empty()).then_some(landed)
    }
}

pub(super) fn on_reported_nodes(group: &GroupPlacement, landed: &[LandedGroup]) -> Option<GroupPlacement> {
    let reported = landed.iter().find(|reported| reported.group == group.group)?;
    Some(GroupPlacement { nodes: reported.nodes.clone(), ..group.clone() })
}

pub(super) fn has_distinct_nodes(group: &GroupPlacement) -> bool {
    let mut seen = BTreeSet::new();
    group.nodes.iter().all(|share| share.members > 0 && seen.insert(&share.node))
}

impl Workload {
    /// Gives its live attempt the result of [`Attempt::landed_placement`]. Only the first change of an attempt gets
    /// an event, because pods land one by one.
    pub(crate) fn land(&mut self, placement: Vec<GroupPlacement>, now: UnixMs) {
        let Some(live) = self.attempts.last_mut() else { return };
        let event = off_plan(live);
        live.move_members(placement);
        let is_same =
            |what: &TimelineEvent| matches!(what, TimelineEvent::OffPlan { attempt, .. } if *attempt == live.number);
        if !self.timeline.iter().any(|entry| is_same(&entry.what)) {
            self.remember(event, now);
        }
    }
}

fn off_plan(attempt: &Attempt) -> TimelineEvent {
    let mut by_node: BTreeMap<&NodeName, u32> = BTreeMap::new();
    for share in attempt.placement.iter().flat_map(|group| &group.nodes) {
        *by_node.entry(&share.node).or_default() += share.members;
    }
    let other_nodes = u32::try_from(by_node.len().saturating_sub(NAMED_NODES)).unwrap_or(u32::MAX);
    let named = by_node.into_iter().take(NAMED_NODES);
    let planned = named.map(|(node, members)| NodeShare { node: node.clone(), members }).collect();
    TimelineEvent::OffPlan { attempt: attempt.number, planned, other_nodes }
}
