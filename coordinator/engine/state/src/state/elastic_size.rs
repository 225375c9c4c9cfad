//! The size of attempts of elastic workloads. An attempt starts with the minimum number of members.
//! Commands add members beyond that and remove them again (`commands::grow`, `commands::preempt`).
//! Only this module decides what an attempt holds, and what of it a capacity frame can't include
//! yet.

use protocol::control::{GroupPlacement, Resized};
use protocol::ids::{CommandNumber, GroupName, UnixMs};
use protocol::placement::{add, all_members, beyond, members, take};
use protocol::workload::WorkloadSpec;
use record::Record;
use serde::Serialize;

use super::{Attempt, Workload};

/// The number of arrivals that are kept of one attempt. If a leader's capacity frame is older than
/// the oldest of them, the leader may allocate capacity that is in use, and the agent rejects that.
/// Resizes are far apart, so such a frame would be hours old.
pub const KEPT_ARRIVALS: usize = 32;

/// The last change of an attempt's size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Resize {
    /// Its number among the cluster's commands.
    pub number: CommandNumber,
    /// When it was ordered.
    pub at: UnixMs,
    /// True if the agent has completed it: all members that had to leave are gone.
    pub settled: bool,
    /// When members were last found to be gone, or not to have started.
    pub gone_at: Option<UnixMs>,
    /// Members that it added and that did not start, or ended by themselves. They are not in the
    /// attempt's placement any more.
    pub missing: Vec<GroupPlacement>,
    /// Members that this resize or an earlier one removes, and that are not known to be gone yet.
    pub leaving: Vec<GroupPlacement>,
}

/// Members that were added by one command.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Arrival {
    /// The number of the command.
    pub number: CommandNumber,
    /// The members.
    pub placement: Vec<GroupPlacement>,
}

/// The number of members in all elastic groups of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElasticSize {
    /// How many members there are; 0 before the first attempt.
    pub members: u32,
    /// The minimum.
    pub min: u32,
    /// The maximum.
    pub max: u32,
}

/// An elastic group of an attempt.
#[derive(Debug, Clone, Copy)]
pub struct ElasticGroup<'a> {
    /// Its members.
    pub placement: &'a GroupPlacement,
    /// How many of them are beyond its minimum.
    pub extra: u32,
    /// How many more members it may get.
    pub growth: u32,
}

/// Returns the minimum number of members of an elastic group, or `None` if the group is not
/// elastic.
fn min_members(spec: &WorkloadSpec, group: &GroupName) -> Option<u32> {
    spec.elastic().find(|(name, ..)| *name == group).map(|(_, min, _)| min)
}

/// Why members can't be removed from an attempt that continues.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MemberRemovalError {
    /// The attempt does not have all of them.
    NotMembers,
    /// This group would have fewer members than its minimum.
    BelowMinimum(GroupName),
}

impl Attempt {
    /// Returns its members without these. Only members beyond the minimum of an elastic group can
    /// be removed.
    pub(crate) fn without(
        &self,
        gone: &[GroupPlacement],
        spec: &WorkloadSpec,
    ) -> Result<Vec<GroupPlacement>, MemberRemovalError> {
        let mut remaining = self.placement.clone();
        if !take(&mut remaining, gone) {
            return Err(MemberRemovalError::NotMembers);
        }
        let is_too_small = |(before, after): &(&GroupPlacement, &GroupPlacement)| {
            members(after) < members(before)
                && !spec.is_serving()
                && min_members(spec, &after.group).is_none_or(|min| members(after) < min)
        };
        let below = self.placement.iter().zip(&remaining).find(is_too_small).map(|(_, after)| after.group.clone());
        below.map_or(Ok(remaining), |group| Err(MemberRemovalError::BelowMinimum(group)))
    }

    /// Returns the members that are being removed while the attempt continues.
    pub fn leaving(&self) -> &[GroupPlacement] {
        self.resize.as_ref().map_or(&[], |resize| &resize.leaving)
    }

    /// Returns everything that it holds: its members, and those that are being removed.
    pub fn held(&self) -> impl Iterator<Item = &GroupPlacement> {
        self.placement.iter().chain(self.leaving())
    }

    /// Returns the members that are being ended: all of them once it is stopped.
    pub fn ending(&self) -> impl Iterator<Item = &GroupPlacement> {
        self.placement.iter().filter(|_| self.stop.is_some()).chain(self.leaving())
    }

    /// Returns when it got its present size, or `None` before it runs. Members that ended by
    /// themselves since do not count.
    pub fn sized_at(&self) -> Option<UnixMs> {
        self.running_at.map(|running| self.resize.as_ref().map_or(running, |resize| resize.at.max(running)))
    }

    /// Returns the number of the last command that added or removed members.
    pub fn sized_by(&self) -> CommandNumber {
        self.resize.as_ref().map_or(self.launch, |resize| resize.number)
    }

    /// Returns the members that a capacity frame with this watermark does not include. That is too
    /// much if the frame includes members that were added first and are gone now, but not those
    /// that were added later. It is better if capacity seems to be in use for a moment than if it
    /// is allocated twice.
    pub fn missing_from_frame(&self, watermark: CommandNumber) -> impl Iterator<Item = &[GroupPlacement]> {
        let whole = self.arrivals.is_empty() && self.launch > watermark;
        let later = self.arrivals.iter().filter(move |arrival| arrival.number > watermark);
        whole.then_some(&self.placement[..]).into_iter().chain(later.map(|arrival| &arrival.placement[..]))
    }

    /// Changes its size, by the command with this number.
    pub(crate) fn resize(
        &mut self,
        number: CommandNumber,
        more: &[GroupPlacement],
        less: &[GroupPlacement],
        now: UnixMs,
    ) {
        if self.arrivals.is_empty() {
            self.arrivals.push(Arrival { number: self.launch, placement: self.placement.clone() });
        }
        if !more.is_empty() {
            self.arrivals.push(Arrival { number, placement: more.to_vec() });
        }
        self.drop_old_arrivals();
        add(&mut self.placement, more);
        let taken = take(&mut self.placement, less);
        debug_assert!(taken, "only existing members can be removed");
        let before = self.resize.take();
        let gone_at = before.as_ref().and_then(|before| before.gone_at);
        let mut leaving = before.map_or_else(Vec::new, |before| before.leaving);
        add(&mut leaving, less);
        self.resize = Some(Resize { number, at: now, settled: false, gone_at, missing: vec![], leaving });
    }

    /// Replaces its placement by one with the same members on other nodes. Which command had added the moved members
    /// is unknown, so they count as in flight for as long as any member does.
    pub(super) fn move_members(&mut self, placement: Vec<GroupPlacement>) {
        self.remove_from_arrivals(&beyond(&self.placement, &placement));
        if let Some(last) = self.arrivals.last_mut() {
            add(&mut last.placement, &beyond(&placement, &self.placement));
        }
        self.placement = placement;
    }

    /// Drops arrivals beyond the number that is kept.
    fn drop_old_arrivals(&mut self) {
        let extra = self.arrivals.len().saturating_sub(KEPT_ARRIVALS);
        self.arrivals.drain(..extra);
    }

    /// Removes members that are not held any more from the arrivals, because capacity frames need
    /// not include them. Which command had added each of them is unknown. They are removed from the
    /// first arrival that has such members, so that a frame that includes this one is not taken to
    /// include the later ones as well. The arrivals then add up to what the attempt holds.
    fn remove_from_arrivals(&mut self, gone: &[GroupPlacement]) {
        let mut gone = gone.to_vec();
        for arrival in &mut self.arrivals {
            // Most reports repeat earlier ones, and remove nothing.
            if gone.is_empty() {
                return;
            }
            let left = beyond(&arrival.placement, &gone);
            gone = beyond(&gone, &arrival.placement);
            arrival.placement = left;
        }
    }

    /// Handles members that are missing from a resize which has been superseded. The newest resize
    /// was ordered without knowledge of that, so they start again with it. Until the agent has
    /// received it, its frames show their capacity as free. Some of them may be members that the
    /// newest resize removes, so more may count as in use than is.
    fn expect_restarts(&mut self, report: &Resized) {
        let Some(newest) = self.resize.as_ref().map(|resize| resize.number).filter(|newest| *newest > report.number)
        else {
            return;
        };
        let mut later = vec![];
        let after = self.arrivals.iter().filter(|arrival| arrival.number > report.number);
        after.for_each(|arrival| add(&mut later, &arrival.placement));
        let before = beyond(&self.placement, &later);
        let again = beyond(&before, &beyond(&before, &report.missing));
        if again.is_empty() {
            return;
        }
        self.remove_from_arrivals(&again);
        match self.arrivals.last_mut().filter(|last| last.number == newest) {
            Some(last) => add(&mut last.placement, &again),
            None => {
                self.arrivals.push(Arrival { number: newest, placement: again });
                self.drop_old_arrivals();
            }
        }
    }

    /// Applies the agent's report on the newest resize, and returns the members that turn out to be
    /// missing. It is ignored if the attempt does not have these members beyond its minimum.
    pub(crate) fn apply_size_report(
        &mut self,
        report: &Resized,
        spec: &WorkloadSpec,
        now: UnixMs,
    ) -> Vec<GroupPlacement> {
        self.expect_restarts(report);
        let Some(resize) = self.resize.as_mut().filter(|resize| resize.number == report.number) else { return vec![] };
        let mut removed = vec![];
        if report.settled {
            resize.settled = true;
            removed = std::mem::take(&mut resize.leaving);
        } else if !report.leaving.is_empty() && beyond(&report.leaving, &resize.leaving).is_empty() {
            // If the agent names other nodes, members have moved, and it is unclear which of them are gone.
            removed = beyond(&resize.leaving, &report.leaving);
            resize.leaving = beyond(&resize.leaving, &removed);
        }
        if !removed.is_empty() {
            resize.gone_at = Some(now);
        }
        let missing = beyond(&report.missing, &resize.missing);
        self.remove_from_arrivals(&removed);
        let Ok(remaining) = self.without(&missing, spec) else { return vec![] };
        let Some(resize) = &mut self.resize else { return vec![] };
        if !missing.is_empty() {
            resize.gone_at = Some(now);
        }
        add(&mut resize.missing, &missing);
        self.remove_from_arrivals(&missing);
        self.placement = remaining;
        missing
    }
}

impl Workload {
    /// Returns the number of a group's members that can be preempted only with the whole attempt.
    pub fn min_members(&self, group: &GroupName) -> u32 {
        if self.spec.is_serving() {
            return u32::MAX;
        }
        let fixed_size = || self.spec.gang().iter().find(|need| need.name == *group).map_or(0, |need| need.count);
        min_members(&self.spec, group).unwrap_or_else(fixed_size)
    }

    /// Returns the elastic groups of an attempt.
    pub fn elastic_groups<'a>(&'a self, attempt: &'a Attempt) -> impl Iterator<Item = ElasticGroup<'a>> {
        self.spec.elastic().filter_map(|(name, min, max)| {
            let placement = attempt.placement.iter().find(|group| group.group == *name)?;
            let size = members(placement);
            Some(ElasticGroup { placement, extra: size.saturating_sub(min), growth: max.saturating_sub(size) })
        })
    }

    /// Returns the size of its latest attempt, or `None` if it is not elastic.
    pub fn elastic_size(&self) -> Option<ElasticSize> {
        self.spec.elastic().next()?;
        let (min, max) = self.spec.elastic().fold((0u32, 0u32), |(min, max), (_, group_min, group_max)| {
            (min.saturating_add(group_min), max.saturating_add(group_max))
        });
        let groups = self.attempts.last().map_or(&[][..], |attempt| &attempt.placement);
        let elastic = groups.iter().filter(|group| min_members(&self.spec, &group.group).is_some());
        Some(ElasticSize { members: all_members(&elastic.cloned().collect::<Vec<_>>()), min, max })
    }
}
