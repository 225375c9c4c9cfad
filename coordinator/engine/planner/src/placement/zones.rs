//! Keeps a gang in one zone: between zones, traffic is slower and costs money, and AWS's fast network (EFA) does
//! not cross them at all.
//!
//! A gang is tried in each zone, and gets the best one that holds it. If none does, and it needs no EFA, its members
//! with GPUs are kept together, since they exchange the most data. Only then does it take nodes anywhere.

use std::ops::Range;
use std::sync::Arc;

use protocol::ids::Zone;
use protocol::kubernetes::EFA;
use protocol::workload::GroupNeed;

use super::fit::{Fit, GangShape, GroupShape, NodeFilter, Scorer, fit_anywhere, rank};
use super::free_capacity::FreeCapacity;
use super::profiles::{NodeProfiles, ProfileId};

/// The zones of a cluster among which a gang of several members chooses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ZoneChoice {
    /// The first profile of each zone, and the one after its last.
    zones: Vec<(ProfileId, ProfileId)>,
    /// True if the gang can't span zones.
    is_required: bool,
}

impl ZoneChoice {
    /// Returns `None` if there is nothing to choose.
    pub(super) fn of(profiles: &NodeProfiles, gang: &[GroupNeed]) -> Option<Arc<Self>> {
        if !has_several_members(gang) {
            return None;
        }
        let zones: Vec<_> = profiles.by_zone().into_iter().map(|zone| (zone.start, zone.end)).collect();
        (!zones.is_empty()).then(|| Arc::new(Self { zones, is_required: requests_efa(gang) }))
    }

    /// Places a gang in as few zones as described above.
    pub(super) fn fit(
        &self,
        capacity: &mut FreeCapacity,
        allowed: &dyn NodeFilter,
        gang: &[GroupShape],
        scorer: &dyn Scorer,
    ) -> Fit {
        let together = self.best_zone(capacity, allowed, gang, scorer, |_| true);
        if self.is_required || matches!(together, Fit::Fits(..)) {
            return together;
        }
        let has_gpus = |group: &GroupShape| group.each.gpu_milli > 0;
        if gang.iter().any(has_gpus)
            && !gang.iter().all(has_gpus)
            && let found @ Fit::Fits(..) = self.best_zone(capacity, allowed, gang, scorer, has_gpus)
        {
            return found;
        }
        fit_anywhere(capacity, allowed, gang, scorer)
    }

    /// Returns the best placement in which the groups that `is_confined` selects share a zone.
    fn best_zone(
        &self,
        capacity: &mut FreeCapacity,
        allowed: &dyn NodeFilter,
        gang: &[GroupShape],
        scorer: &dyn Scorer,
        is_confined: impl Fn(&GroupShape) -> bool,
    ) -> Fit {
        let mut fitting = vec![];
        let mut otherwise = Fit::No;
        for (start, end) in &self.zones {
            let confined = |group: &GroupShape| match is_confined(group) {
                true => within(group, &(*start..*end)),
                false => group.clone(),
            };
            let shapes: GangShape = gang.iter().map(confined).collect();
            match fit_anywhere(capacity, allowed, &shapes, scorer) {
                Fit::Fits(assignments, waste) => fitting.push((assignments, waste)),
                Fit::NotFound => otherwise = Fit::NotFound,
                Fit::No => {}
            }
        }
        let best = fitting.into_iter().min_by_key(|(assignments, waste)| rank(capacity, gang, assignments, waste));
        best.map_or(otherwise, |(assignments, waste)| Fit::Fits(assignments, waste))
    }
}

fn within(group: &GroupShape, profiles: &Range<ProfileId>) -> GroupShape {
    GroupShape {
        profiles: group.profiles.within(profiles),
        skus: group.skus.clone(),
        zones: None,
        topology: group.topology.clone(),
        filters: group.filters.clone(),
        ..*group
    }
}

fn has_several_members(gang: &[GroupNeed]) -> bool {
    gang.iter().map(|group| u64::from(group.count)).sum::<u64>() > 1
}

/// Returns true if any member requests an EFA device.
pub(crate) fn requests_efa(gang: &[GroupNeed]) -> bool {
    gang.iter().filter_map(|group| group.constraints.as_deref()).any(|pod| pod.resources.contains_key(EFA))
}

/// Returns true if a gang runs in one zone or not at all.
pub(crate) fn needs_one_zone(gang: &[GroupNeed]) -> bool {
    has_several_members(gang) && requests_efa(gang)
}

/// Returns a gang that requires this zone.
pub(crate) fn in_zone(gang: &[GroupNeed], zone: &Zone) -> Vec<GroupNeed> {
    let mut gang = gang.to_vec();
    gang.iter_mut().for_each(|group| group.zones.require = vec![zone.clone()]);
    gang
}
