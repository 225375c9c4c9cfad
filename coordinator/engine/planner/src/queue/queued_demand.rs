//! Sums over the queues, kept from plan to plan: the demand that can't be placed, and the parts of the rest that
//! entitlements count differently. An update looks only at the classes that have changed. A family's other classes are
//! judged again when its healthy nodes or the pools change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use protocol::ids::{LogIndex, PoolName};
use protocol::pool::{Amounts, Resource};
use protocol::resources::Resources;
use protocol::workload::{GroupNeed, Preemptible};

use super::need_index::{Multiset, NeedIndex, change_entry};
use super::occupants::changes;
use super::room::{KeptRoom, Room, Rooms};
use crate::placement::clusters::TargetClusters;
use crate::quota::admission::could_ever_admit;
use crate::quota::reclaim::is_gpu;
use crate::state::usage::needs;
use crate::state::{EquivalenceClass, Family, QueueKey, State, Tenant};

/// Builds with assertions compare each update with a new computation, up to this number of classes.
const VERIFIED_CLASSES: usize = 1_000;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct QueuedDemand {
    /// The classes of each pool at the last update.
    seen: BTreeMap<PoolName, OrdMap<Arc<EquivalenceClass>, OrdSet<QueueKey>>>,
    /// The version of the pools by which the classes were judged. `None` if all demand counts.
    judged_by: Option<LogIndex>,
    families: BTreeMap<Arc<Family>, FamilyClasses>,
    /// The classes that no usable cluster could hold, or that their pools could never admit.
    unplaceable: BTreeSet<Arc<EquivalenceClass>>,
    pools: BTreeMap<PoolName, PoolDemand>,
    /// The other classes by their needs. Only plans that start from the free capacity have this.
    pub(super) index: Option<NeedIndex>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct FamilyClasses {
    /// The room on healthy nodes by which the classes were judged.
    healthy: KeptRoom,
    by_head: BTreeMap<QueueKey, CountedClass>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct CountedClass {
    class: Arc<EquivalenceClass>,
    /// The position of its first workload, and the number of all.
    head: QueueKey,
    size: u64,
}

/// The sums of one pool. All but the first count only the classes that can be placed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct PoolDemand {
    pub(super) unplaceable: Amounts,
    /// The needs of the non-preemptible gangs, and the first workloads of their classes.
    pub(super) firm: Amounts,
    pub(super) firm_heads: BTreeSet<QueueKey>,
    /// The same workloads by the GPUs that they need, in all and of each model.
    pub(super) firm_heads_by_gpus: BTreeMap<BTreeMap<Resource, u64>, BTreeSet<QueueKey>>,
    /// The amounts that the gangs of those classes need.
    firm_needs: BTreeMap<Resource, Multiset>,
    /// The GPUs of the groups that accept several models, in thousandths. A key is one member without cpu and memory.
    pub(super) flexible: BTreeMap<GroupNeed, u64>,
    /// The GPUs of each user, in thousandths, and the number of the user's classes.
    pub(super) by_user: BTreeMap<Tenant, (u64, usize)>,
}

/// Returns the groups of a gang that accept several models, as keys of [`PoolDemand::flexible`] with their GPUs.
pub(super) fn flexible_groups(gang: &[GroupNeed]) -> impl Iterator<Item = (GroupNeed, u64)> {
    gang.iter().filter(|group| group.each.gpu_milli > 0 && group.skus.len() != 1).map(|group| {
        let each = Resources { gpu_milli: group.each.gpu_milli, ..Resources::ZERO };
        (GroupNeed { count: 1, each, ..group.clone() }, group.each.times(group.count.into()).gpu_milli)
    })
}

impl PoolDemand {
    /// Returns the least of a resource that each non-preemptible gang needs.
    pub(super) fn least_firm_need(&self, resource: &Resource) -> u64 {
        self.firm_needs.get(resource).filter(|all| all.len() == self.firm_heads.len()).map_or(0, Multiset::least)
    }

    /// Adds a class to the sums, or removes it.
    fn count(&mut self, CountedClass { class, head, size }: &CountedClass, is_placeable: bool, adds: bool) {
        let change = |sum: u64, each: u64| match adds {
            true => sum.saturating_add(each.saturating_mul(*size)),
            false => sum.saturating_sub(each.saturating_mul(*size)),
        };
        let count_needs = |sum: &mut Amounts| {
            for (resource, each) in needs(&class.gang).0 {
                match adds {
                    true => sum.add(resource, each.saturating_mul(*size)),
                    false => sum.take(&resource, each.saturating_mul(*size)),
                }
            }
        };
        if !is_placeable {
            return count_needs(&mut self.unplaceable);
        }
        if class.preemptible == Preemptible::No {
            count_needs(&mut self.firm);
            let count_head =
                |heads: &mut BTreeSet<QueueKey>| _ = if adds { heads.insert(*head) } else { heads.remove(head) };
            count_head(&mut self.firm_heads);
            let gpus = needs(&class.gang).0.into_iter().filter(|(resource, _)| is_gpu(resource)).collect();
            change_entry(&mut self.firm_heads_by_gpus, gpus, count_head);
            for (resource, each) in needs(&class.gang).0 {
                self.firm_needs.entry(resource).or_default().count(each, adds);
            }
            self.firm_needs.retain(|_, all| all.len() > 0);
        }
        for (group, gpus) in flexible_groups(&class.gang) {
            let sum = change(self.flexible.remove(&group).unwrap_or(0), gpus);
            self.flexible.extend((sum > 0).then_some((group, sum)));
        }
        let (gpus, classes) = self.by_user.entry(class.tenant.clone()).or_default();
        *gpus = change(*gpus, class.total.gpu_milli);
        *classes = if adds { *classes + 1 } else { *classes - 1 };
        if *classes == 0 {
            self.by_user.remove(&class.tenant);
        }
    }
}

fn is_placeable(state: &State, room: &Room, class: &EquivalenceClass) -> bool {
    room.may_hold(class) && could_ever_admit(&state.pools, &class.pool, &needs(&class.gang), class.preemptible)
}

impl QueuedDemand {
    /// Makes the following updates keep the index.
    pub(crate) fn keep_index(&mut self) {
        if self.index.is_none() {
            *self = Self { index: Some(NeedIndex::default()), ..Self::default() };
        }
    }

    pub(super) fn is_unplaceable(&self, class: &EquivalenceClass) -> bool {
        self.unplaceable.contains(class)
    }

    pub(super) fn of_pool(&self, pool: &PoolName) -> Option<&PoolDemand> {
        self.pools.get(pool)
    }

    pub(super) fn by_pool(&self) -> impl Iterator<Item = (&PoolName, &PoolDemand)> {
        self.pools.iter()
    }

    /// Follows the queues, and returns the number of classes that it has looked at. Unless it `judges`, all classes count
    /// as placeable.
    pub(super) fn update(
        &mut self,
        state: &State,
        targets: &mut TargetClusters<'_>,
        rooms: &mut Rooms<'_>,
        judges: bool,
    ) -> u64 {
        let is_first = self.seen.is_empty();
        let (mut added, mut visited) = self.remove_changed(state);
        let judged_by = judges.then_some(state.pools.version);
        let pools_differ = std::mem::replace(&mut self.judged_by, judged_by) != judged_by;
        let mut room_of = |counted: &CountedClass, earlier: &KeptRoom| match judges {
            true => rooms.renew((&counted.class, counted.head), targets, earlier),
            false => KeptRoom::default(),
        };
        let mut misjudged = vec![];
        for family in self.families.values_mut() {
            let Some(first) = family.by_head.values().next() else { continue };
            let healthy = room_of(first, &family.healthy);
            if pools_differ || healthy.room != family.healthy.room {
                visited += family.by_head.len() as u64;
                let differs = |CountedClass { class, .. }: &&CountedClass| {
                    self.unplaceable.contains(class) != (judges && !is_placeable(state, &healthy.room, class))
                };
                misjudged.extend(family.by_head.values().filter(differs).cloned());
            }
            family.healthy = healthy;
        }
        misjudged.iter().for_each(|counted| self.remove(counted));
        added.extend(misjudged);
        for counted in added {
            let family = self.families.entry(Arc::clone(&counted.class.family)).or_default();
            if family.by_head.is_empty() {
                family.healthy = room_of(&counted, &family.healthy);
            }
            let is_placeable = !judges || is_placeable(state, &family.healthy.room, &counted.class);
            family.by_head.insert(counted.head, counted.clone());
            self.count(&counted, is_placeable, true);
        }
        // Not sooner, so that a family keeps its room even if all its classes have changed.
        self.families.retain(|_, family| !family.by_head.is_empty());
        self.pools.retain(|pool, _| self.seen.contains_key(pool));
        if cfg!(debug_assertions) && !is_first && self.seen.values().map(OrdMap::len).sum::<usize>() <= VERIFIED_CLASSES
        {
            let mut anew = Self { index: self.index.as_ref().map(|_| NeedIndex::default()), ..Self::default() };
            anew.update(state, targets, rooms, judges);
            debug_assert_eq!(*self, anew, "the kept sums of the queues are outdated");
        }
        visited
    }

    /// Removes the classes that have changed. Returns them as they are now, and the number of changes.
    fn remove_changed(&mut self, state: &State) -> (Vec<CountedClass>, u64) {
        let current = state.indices.equivalence_classes.by_pool();
        let current: BTreeMap<_, _> = current.map(|(pool, classes)| (pool.clone(), classes.members.clone())).collect();
        let before = std::mem::take(&mut self.seen);
        let counted = |class: &Arc<EquivalenceClass>, members: Option<&OrdSet<QueueKey>>| {
            Some(CountedClass { class: Arc::clone(class), head: *members?.get_min()?, size: members?.len() as u64 })
        };
        let none = OrdMap::new();
        let mut added = vec![];
        let mut changed = 0;
        for pool in current.keys().chain(before.keys().filter(|pool| !current.contains_key(*pool))) {
            for (class, old, new) in changes(before.get(pool).unwrap_or(&none), current.get(pool).unwrap_or(&none)) {
                counted(class, old).iter().for_each(|old| self.remove(old));
                added.extend(counted(class, new));
                changed += 1;
            }
        }
        self.seen = current;
        (added, changed)
    }

    fn remove(&mut self, counted: &CountedClass) {
        if let Some(family) = self.families.get_mut(&counted.class.family) {
            family.by_head.remove(&counted.head);
        }
        self.count(counted, !self.is_unplaceable(&counted.class), false);
    }

    fn count(&mut self, counted: &CountedClass, is_placeable: bool, adds: bool) {
        let class = &counted.class;
        self.pools.entry(class.pool.clone()).or_default().count(counted, is_placeable, adds);
        if !is_placeable {
            _ = if adds { self.unplaceable.insert(Arc::clone(class)) } else { self.unplaceable.remove(class) };
        } else if let Some(index) = &mut self.index {
            index.count(class, counted.head, adds);
        }
    }
}
