//! Revisions of a serving workload, and the members that it needs while one rolls out.
//!
//! All members of a group have the same needs. So a template whose needs change becomes a new group, and the old one is
//! *retired*: it keeps its members for as long as it has pods. The operator decides the pace, and the size of each group
//! follows its pods.

use super::{NativeGang, NativeManifest};
use crate::control::GroupPlacement;
use crate::ids::{GroupName, MAX_NAME};
use crate::object_report::ObjectReport;
use crate::placement::members;
use crate::workload::GroupNeed;

/// A group grows to at most this multiple of its count. A RayService starts a whole second cluster.
const MAX_SURGE: u32 = 2;

impl NativeManifest {
    /// Returns the number of changes since its submission.
    pub fn revision(&self) -> u32 {
        self.defined.as_ref().map_or(0, |defined| defined.revision)
    }

    /// Returns the name in the gang of the group that the manifest calls `written`.
    pub fn group_name<'a>(&'a self, written: &'a GroupName) -> &'a GroupName {
        self.defined.as_ref().and_then(|defined| defined.renamed.get(written)).unwrap_or(written)
    }

    /// Returns the groups of its gang, those without pods, and the retired ones.
    pub fn all_groups(&self) -> impl Iterator<Item = &GroupNeed> {
        let current = self.gang.iter().flat_map(|gang| gang.groups.iter().chain(&gang.empty_groups));
        current.chain(self.retired())
    }

    fn retired(&self) -> impl Iterator<Item = &GroupNeed> {
        self.defined.iter().flat_map(|defined| &defined.retired).map(|(_, group)| group)
    }

    /// Returns true for a group of an earlier revision.
    pub fn is_retired(&self, group: &GroupName) -> bool {
        self.retired().any(|retired| retired.name == *group)
    }

    /// Returns the placement of the retired group that a new one replaces, if the pods of that leave enough GPUs of a model
    /// that it accepts. The new group gets that model.
    pub fn predecessor<'p>(&self, need: &GroupNeed, placement: &'p [GroupPlacement]) -> Option<&'p GroupPlacement> {
        let defined = self.defined.as_ref()?;
        let written = defined.renamed.iter().find(|(_, name)| **name == need.name).map(|(written, _)| written)?;
        let earlier = defined.retired.iter().filter(|(name, _)| name == written);
        let mut placed = earlier.filter_map(|(_, old)| placement.iter().find(|group| group.group == old.name));
        placed.find(|old| match &old.sku {
            None => need.each.gpu_milli == 0,
            Some(sku) => {
                (1..=old.each.gpu_milli).contains(&need.each.gpu_milli)
                    && (need.skus.is_empty() || need.skus.contains(sku))
            }
        })
    }

    /// Makes it the revision after `before`, whose live attempt has these groups.
    pub fn succeed(&mut self, before: &Self, placed: &[GroupPlacement]) {
        let (Some(gang), Some(defined)) = (&mut self.gang, &mut self.defined) else { return };
        let (Some(old_gang), Some(old)) = (&before.gang, &before.defined) else { return };
        defined.revision = old.revision.saturating_add(1);
        let written_name = |group: &GroupNeed| {
            let renamed = old.renamed.iter().find(|(_, name)| **name == group.name);
            renamed.map_or(&group.name, |(written, _)| written).clone()
        };
        let current = old_gang.groups.iter().chain(&old_gang.empty_groups);
        let mut earlier: Vec<_> = current.map(|group| (written_name(group), group.clone())).collect();
        let is_placed = |(_, group): &(GroupName, GroupNeed)| placed.iter().any(|own| own.group == group.name);
        earlier.retain(|_| !placed.is_empty());
        earlier.extend(old.retired.iter().filter(|retired| is_placed(retired)).cloned());

        let written: Vec<GroupNeed> = gang.groups.iter().chain(&gang.empty_groups).cloned().collect();
        let mut taken: Vec<GroupName> = placed.iter().map(|placement| placement.group.clone()).collect();
        for group in &written {
            let is_same = |(name, old): &(GroupName, GroupNeed)| {
                *name == group.name && *group == GroupNeed { name: name.clone(), count: group.count, ..old.clone() }
            };
            let name = match earlier.iter().position(is_same) {
                Some(position) => earlier.remove(position).1.name,
                // An earlier group of this name may have left its claim template behind.
                None if placed.is_empty() && !taken.contains(&group.name) => group.name.clone(),
                None => new_name(&group.name, defined.revision, |name| {
                    taken.contains(name) || written.iter().any(|other| other.name == *name)
                }),
            };
            taken.push(name.clone());
            if name != group.name {
                defined.renamed.insert(group.name.clone(), name);
            }
        }
        earlier.retain(is_placed);
        gang.rename(|name| defined.renamed.get(name).unwrap_or(name).clone());
        for (_, GroupNeed { name, .. }) in &earlier {
            gang.labels.extend(old_gang.labels.get(name).map(|labels| (name.clone(), labels.clone())));
            gang.grace_periods.extend(old_gang.grace_periods.get(name).map(|period| (name.clone(), *period)));
        }
        defined.retired = earlier;
    }

    /// Returns each group with the number of members that a live attempt should have now. Coordinators add those that
    /// it lacks, and its agent returns those beyond that have no pod.
    pub fn wanted_members<'a>(
        &'a self,
        placement: &'a [GroupPlacement],
        report: Option<&'a ObjectReport>,
    ) -> impl Iterator<Item = (&'a GroupNeed, u32)> {
        let has_members = |group: &GroupNeed| placement.iter().any(|own| own.group == group.name && members(own) > 0);
        let is_replacing = self.retired().any(has_members);
        let is_applied = report.map_or(0, |report| report.revision) == self.revision();
        let current = self.gang.as_ref().map_or(0, |gang| gang.groups.len());
        self.all_groups().enumerate().map(move |(position, group)| {
            let least = match is_replacing {
                _ if position >= current => 0,
                false => group.count,
                // The first member decides the GPU model, and proves that there is room before any old pod has to go.
                true => u32::from(!is_applied),
            };
            let pods = report.and_then(|report| report.pods.get(&group.name)).copied().unwrap_or(0);
            (group, pods.min(group.count.saturating_mul(MAX_SURGE)).max(least))
        })
    }
}

impl NativeGang {
    fn rename(&mut self, new: impl Fn(&GroupName) -> GroupName) {
        self.groups.iter_mut().chain(&mut self.empty_groups).for_each(|group| group.name = new(&group.name));
        self.labels = std::mem::take(&mut self.labels).into_iter().map(|(name, labels)| (new(&name), labels)).collect();
        self.grace_periods = self.grace_periods.iter().map(|(name, period)| (new(name), *period)).collect();
    }
}

fn new_name(written: &GroupName, revision: u32, is_taken: impl Fn(&GroupName) -> bool) -> GroupName {
    let name = |number: u64| {
        let suffix = format!("-r{number}");
        let stem = written.as_str().get(..MAX_NAME - suffix.len()).unwrap_or(written.as_str());
        GroupName::new(format!("{stem}{suffix}")).expect("a valid name with this suffix is valid")
    };
    (u64::from(revision)..).map(name).find(|name| !is_taken(name)).expect("only a few names are taken")
}
