//! The queued classes by what they need. A bucket has the classes that differ only in their priority, and in the cpu and
//! memory of their main group. If its least request does not fit, none of its classes does. So the number of buckets
//! bounds the cost of finding the workloads that fit, however many are waiting. Each bucket is also divided into parts
//! with similar requests, so that a small request is found without a visit to all larger ones before it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use protocol::ids::PoolName;
use protocol::resources::Resources;
use protocol::sku::Sku;
use protocol::workload::Preemptible;

use crate::state::{EquivalenceClass, Family, QueueKey, within_an_eighth};

/// Numbers, each with how often it occurs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Multiset {
    counts: BTreeMap<u64, usize>,
    len: usize,
}

impl Multiset {
    /// Adds a number, or removes it once.
    pub(super) fn count(&mut self, number: u64, adds: bool) {
        let change = |count: usize| if adds { count + 1 } else { count.saturating_sub(1) };
        let count = change(self.counts.remove(&number).unwrap_or(0));
        self.counts.extend((count > 0).then_some((number, count)));
        self.len = change(self.len);
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn least(&self) -> u64 {
        self.counts.keys().next().copied().unwrap_or(0)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Bucket {
    /// The first workloads of its classes.
    heads: BTreeSet<QueueKey>,
    cpu_milli: Multiset,
    memory_mib: Multiset,
    /// Its classes by their rounded cpu and memory. A part has no parts.
    parts: BTreeMap<(u64, u64), Bucket>,
}

impl Bucket {
    fn count(&mut self, head: QueueKey, each: Resources, adds: bool) {
        _ = if adds { self.heads.insert(head) } else { self.heads.remove(&head) };
        self.cpu_milli.count(each.cpu_milli, adds);
        self.memory_mib.count(each.memory_mib, adds);
    }

    /// Returns its parts, or the bucket itself if it is one.
    pub(super) fn parts(&self) -> impl Iterator<Item = &Self> {
        self.parts.values().chain(self.parts.is_empty().then_some(self))
    }

    pub(super) fn first(&self) -> Option<QueueKey> {
        self.heads.first().copied()
    }

    pub(super) fn after(&self, head: QueueKey) -> Option<QueueKey> {
        self.heads.range((Excluded(head), Unbounded)).next().copied()
    }

    /// Returns the least that a member of any of its main groups requests. `class` is any of its classes.
    pub(super) fn least(&self, class: &EquivalenceClass) -> Resources {
        Resources { cpu_milli: self.cpu_milli.least(), memory_mib: self.memory_mib.least(), ..class.main.0 }
    }
}

/// The buckets of one family, each with the size of its main group and the properties that its classes share.
pub(super) type Buckets = BTreeMap<(u32, EquivalenceClass), Bucket>;

/// The properties of a gang that its pool's quota of GPUs depends on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Size {
    gpu_milli: u64,
    preemptible: Preemptible,
    models: Vec<Sku>,
}

impl Size {
    fn of(class: &EquivalenceClass) -> Self {
        let models = class.family.member.iter().flat_map(|member| &member.skus).cloned().collect();
        Self { gpu_milli: class.total.gpu_milli, preemptible: class.preemptible, models }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct NeedIndex {
    families: BTreeMap<Arc<Family>, Buckets>,
    /// The first workloads of each pool's classes.
    by_size: BTreeMap<PoolName, BTreeMap<Size, BTreeSet<QueueKey>>>,
}

impl NeedIndex {
    /// Adds a class with the position of its first workload, or removes it.
    pub(super) fn count(&mut self, class: &EquivalenceClass, head: QueueKey, adds: bool) {
        let count_head =
            |heads: &mut BTreeSet<QueueKey>| _ = if adds { heads.insert(head) } else { heads.remove(&head) };
        let (each, members) = class.main;
        let key = (members, class.with_main_request(Resources { gpu_milli: each.gpu_milli, ..Resources::ZERO }));
        change_entry(&mut self.families, Arc::clone(&class.family), |buckets| {
            change_entry(buckets, key, |bucket| {
                bucket.count(head, each, adds);
                let part = (within_an_eighth(each.cpu_milli), within_an_eighth(each.memory_mib));
                change_entry(&mut bucket.parts, part, |part| part.count(head, each, adds));
            });
        });
        change_entry(&mut self.by_size, class.pool.clone(), |sizes| change_entry(sizes, Size::of(class), count_head));
    }

    /// Returns the buckets of each family.
    pub(super) fn families(&self) -> impl Iterator<Item = &Buckets> {
        self.families.values()
    }

    /// Returns a pool's first workload of each size, up to this many GPUs in thousandths.
    pub(super) fn first_of_each_size(&self, pool: &PoolName, gpu_milli: u64) -> BTreeSet<QueueKey> {
        let sizes = self
            .by_size
            .get(pool)
            .into_iter()
            .flat_map(|sizes| sizes.iter().take_while(|(size, _)| size.gpu_milli <= gpu_milli));
        sizes.filter_map(|(_, heads)| heads.first().copied()).collect()
    }

    /// Returns the next class of a pool that has the size of this one.
    pub(super) fn next_of_same_size(&self, class: &EquivalenceClass, position: QueueKey) -> Option<QueueKey> {
        let heads = self.by_size.get(&class.pool)?.get(&Size::of(class))?;
        heads.range((Excluded(position), Unbounded)).next().copied()
    }
}

/// Changes a value of a map that has no empty values.
pub(super) fn change_entry<K: Ord, V: Default + PartialEq>(
    map: &mut BTreeMap<K, V>,
    key: K,
    edit: impl FnOnce(&mut V),
) {
    let mut entry = match map.entry(key) {
        Entry::Vacant(vacant) => vacant.insert_entry(V::default()),
        Entry::Occupied(occupied) => occupied,
    };
    edit(entry.get_mut());
    if *entry.get() == V::default() {
        entry.remove();
    }
}
