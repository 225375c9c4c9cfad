//! The CPU and memory that a cluster's admission adds to a workload's pods, such as the sidecar of a service mesh.
//!
//! Agents measure these additions on pods that have a node, so a member of that size fits somewhere. From then on the
//! members are planned and charged with the additions, in all clusters. Orders leave the additions out, because agents
//! derive a container's requests from its order.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::control::{AttemptReport, GroupPlacement};
use protocol::ids::GroupName;
use protocol::resources::{Cpu, Memory, Resources};
use protocol::workload::GroupNeed;

use super::{Attempt, Workload};

/// The resources that are added to each member, by group.
pub type Additions = BTreeMap<GroupName, Resources>;

impl Workload {
    /// Returns what is added to each member of a group.
    pub fn addition_to(&self, group: &GroupName) -> Resources {
        self.additions.as_ref().and_then(|additions| additions.get(group)).copied().unwrap_or_default()
    }

    /// Returns its gang as it is planned: that of its specification, with the additions.
    pub fn gang(&self) -> Vec<GroupNeed> {
        let mut gang = self.spec.gang();
        gang.iter_mut().for_each(|need| need.each += self.addition_to(&need.name));
        gang
    }

    /// Returns the placement of its live attempt for an order.
    pub(crate) fn ordered_placement(&self, attempt: &Attempt) -> Vec<GroupPlacement> {
        let mut placement = attempt.placement.clone();
        for group in &mut placement {
            group.each = group.each.saturating_sub(&self.addition_to(&group.group));
        }
        placement
    }

    /// Returns by how much a report exceeds the known additions to the groups of its live attempt.
    pub(crate) fn further_additions(&self, report: &AttemptReport) -> Additions {
        let placed = self.live_attempt().into_iter().flat_map(|attempt| &attempt.placement);
        let further = placed.filter_map(|GroupPlacement { group, .. }| {
            let reported = Resources { gpu_milli: 0, ..*report.additions.get(group)? };
            let more = reported.saturating_sub(&self.addition_to(group));
            (more != Resources::ZERO).then(|| (group.clone(), more))
        });
        further.collect()
    }

    /// Enlarges the members of its live attempt, and those of later ones.
    pub(crate) fn enlarge(&mut self, further: &Additions) {
        let Some(attempt) = self.attempts.last_mut() else { return };
        let additions = Arc::make_mut(self.additions.get_or_insert_default());
        // Each revision of a serving workload may have new groups.
        additions.retain(|name, _| attempt.held().any(|group| group.group == *name));
        for (group, more) in further {
            *additions.entry(group.clone()).or_default() += *more;
        }
        let resized = attempt.resize.iter_mut().flat_map(|resize| resize.missing.iter_mut().chain(&mut resize.leaving));
        let arrived = attempt.arrivals.iter_mut().flat_map(|arrival| &mut arrival.placement);
        for group in attempt.placement.iter_mut().chain(resized).chain(arrived) {
            group.each += further.get(&group.group).copied().unwrap_or_default();
        }
    }

    /// Describes the additions, for `why`.
    pub fn explain_additions(&self) -> Option<String> {
        let additions = self.additions.as_ref().filter(|_| !self.phase.is_terminal())?;
        let describe = |(group, added): (&GroupName, &Resources)| {
            let cpu = (added.cpu_milli > 0).then(|| format!("{} CPU", Cpu(added.cpu_milli)));
            let memory = (added.memory_mib > 0).then(|| format!("{} of memory", Memory(added.memory_mib)));
            format!("{} to each pod of {group}", Vec::from_iter(cpu.into_iter().chain(memory)).join(" and "))
        };
        let groups: Vec<String> = additions.iter().map(describe).collect();
        Some(format!("a cluster has added {}, which is planned and charged too", groups.join(", ")))
    }
}
