//! The members that the live attempt of a serving workload lacks.

use protocol::placement::{all_members, members};
use protocol::workload::GroupNeed;

use super::{Attempt, State, Workload};
use crate::lifecycle::Phase;

impl Workload {
    /// Returns the live attempt of a serving workload if its members may change. Those of an attempt that was found
    /// after a restore are unknown.
    pub fn adjustable_attempt(&self) -> Option<&Attempt> {
        let is_adjustable = |attempt: &&Attempt| attempt.stop.is_none() && !attempt.placement.is_empty();
        self.live_attempt().filter(|_| self.spec.is_serving()).filter(is_adjustable)
    }

    /// Returns true if its live attempt is in a phase in which its size can change. A serving workload whose pods don't
    /// start may need a rollout to recover.
    pub fn can_be_resized(&self) -> bool {
        let is_in_phase = self.phase == Phase::Running || (self.phase == Phase::Starting && self.spec.is_serving());
        is_in_phase && self.live_attempt().is_some_and(|attempt| attempt.stop.is_none())
    }

    /// Returns the members that its manifest and its pods ask for, and that it does not have.
    pub fn lacking_members(&self) -> Vec<GroupNeed> {
        let Some((attempt, manifest)) = self.adjustable_attempt().zip(self.spec.manifest.as_ref()) else {
            return vec![];
        };
        let wanted = manifest.wanted_members(&attempt.placement, attempt.object.as_deref());
        let lacking = wanted.filter_map(|(need, wanted)| {
            let placed = attempt.placement.iter().find(|group| group.group == need.name);
            let count = wanted.checked_sub(placed.map_or(0, members)).filter(|count| *count > 0)?;
            let model_of = placed.or_else(|| manifest.predecessor(need, &attempt.placement));
            let skus = model_of.map_or_else(|| need.skus.clone(), |group| group.sku.iter().cloned().collect());
            let each = need.each + self.addition_to(&need.name);
            Some(GroupNeed { count, each, skus, zones: self.spec.placement.zones.clone(), ..need.clone() })
        });
        lacking.collect()
    }

    /// Returns the number of members in the groups whose size can change.
    pub(crate) fn resizable_members(&self) -> u32 {
        match self.adjustable_attempt() {
            Some(attempt) => all_members(&attempt.placement),
            None => self.elastic_size().map_or(0, |size| size.members),
        }
    }
}

impl State {
    /// Returns the serving workloads that lack members.
    pub fn short_of_members(&self) -> impl Iterator<Item = (&Workload, &Attempt)> {
        let all = self.indices.short_of_members.iter().filter_map(|key| self.workload(key));
        all.filter_map(|workload| Some((workload, workload.live_attempt()?)))
    }
}
