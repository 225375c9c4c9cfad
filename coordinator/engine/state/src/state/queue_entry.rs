//! Entries of the queues, and the equivalence classes of queued workloads. Once a plan found no
//! place for one workload of a class, it knows that the others fail, too, without looking at them.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use protocol::data::DataKey;
use protocol::ids::{ClusterName, Namespace, PoolName, Region, Uid, UnixMs, WorkloadKey, WorkloadName};
use protocol::resources::{Money, Resources};
use protocol::workload::{Features, Framework, GroupNeed, Preemptible};

use super::{QueueKey, Tenant, Workload, WorkloadKind};
use crate::pods::PodIdentity;

/// The data of a queued workload that a plan reads before the workload itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueEntry {
    /// The namespace and name of the workload.
    pub key: WorkloadKey,
    /// The UID of the workload.
    pub uid: Uid,
    /// It waits out a backoff until then.
    pub not_before: Option<UnixMs>,
    /// When it was submitted, or became ready for its next attempt.
    pub since: UnixMs,
    /// Whether it is on hold, waits for other workloads or for a budget, or is in doubt after a restore.
    pub dependent: bool,
    /// Whether it had an attempt before. It may avoid that place, and have waited less than those behind it.
    pub is_retry: bool,
    /// The class of workloads that can be placed wherever this one can.
    pub class: Arc<EquivalenceClass>,
}

/// The properties that decide whether a queued workload can be placed. Free capacity and quota only
/// shrink during a plan, so if one workload of a class can't be placed, neither can those behind
/// it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EquivalenceClass {
    /// The requests of all members. They come first, because they tell most classes apart at once.
    pub total: Resources,
    /// The request of one member of its main group, and the size of that group.
    pub main: (Resources, u32),
    /// The pool whose quota it uses.
    pub pool: PoolName,
    /// Its priority within that pool.
    pub priority: i32,
    /// The tenant to which it belongs.
    pub tenant: Tenant,
    /// Whether it may be preempted.
    pub preemptible: Preemptible,
    /// Its declared duration and its longest run, unless it is preemptible and may be backfilled regardless. They are
    /// rounded like `progress`.
    duration: Option<[Option<u64>; 2]>,
    /// The kind from whose runs its duration is learnt, unless it declares one.
    pub learns_from: Option<WorkloadKind>,
    /// The time after which it has saved or ended, if it declares one. That decides where it may be backfilled. It is
    /// rounded, because exact times would give each workload a class of its own.
    pub progress: Option<u64>,
    /// Whether it has lost so much work that it is not backfilled without an estimate.
    pub has_lost_work: bool,
    /// The properties that it shares with gangs of other sizes and pools.
    pub family: Arc<Family>,
    /// The needs of each group.
    pub gang: Vec<GroupNeed>,
    /// `None` unless the gang has pod rules.
    pub identity: Option<Box<PodIdentity>>,
    /// Its cost limit per hour.
    max_cost: Option<Money>,
}

/// The properties that decide which nodes a gang's main group may use. Gangs of all sizes and pools share a family.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Family {
    /// One member of the main group, without cpu, memory and pod rules.
    pub member: Option<GroupNeed>,
    /// True if the group has pod rules. Its RuntimeClass may then add tolerations.
    pub has_rules: bool,
    /// `None` if the specification names none or several: it can run nowhere.
    pub framework: Option<Framework>,
    cluster: ClusterRequirements,
    /// The kind that its cluster must serve.
    kind: Option<String>,
    regions: Vec<Region>,
    /// The clusters that it requires, and those that it avoids.
    clusters: [Vec<ClusterName>; 2],
    /// The workload in whose cluster it must run.
    companion: Option<(Namespace, WorkloadName)>,
    /// Data that its cluster must have, sorted.
    data: Vec<DataKey>,
    /// The cluster to whose volume claims it has written.
    home: Option<ClusterName>,
}

/// Features that a workload needs in its cluster, apart from its framework.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ClusterRequirements {
    fences: bool,
    secrets: bool,
    tokens: bool,
    manifests: bool,
    compute_domains: bool,
    features: Features,
}

/// Returns the index of the group that requests most of a gang.
pub fn main_group(gang: &[GroupNeed]) -> Option<usize> {
    (0..gang.len()).max_by_key(|index| {
        let all = gang[*index].each.times(gang[*index].count.into());
        (all.gpu_milli, all.cpu_milli)
    })
}

/// Rounds a number down to its four highest bits.
pub fn within_an_eighth(number: u64) -> u64 {
    let dropped = number.max(1).ilog2().saturating_sub(3);
    number >> dropped << dropped
}

impl EquivalenceClass {
    fn of(workload: &Workload) -> Self {
        let spec = &workload.spec;
        let gang = workload.gang();
        let main = main_group(&gang).map(|index| &gang[index]);
        let declared = workload.declared_ms().map(within_an_eighth);
        let longest = workload.longest_run().map(|span| within_an_eighth(span.0));
        let saves = spec.checkpoint_interval.map(|span| within_an_eighth(span.0));
        Self {
            total: total_of(&gang),
            main: main.map(|group| (group.each, group.count)).unwrap_or_default(),
            pool: workload.pool.clone(),
            priority: spec.priority,
            tenant: Tenant::of(workload),
            preemptible: spec.preemptible,
            duration: (spec.preemptible == Preemptible::No).then_some([declared, longest]),
            learns_from: WorkloadKind::of(workload).filter(|_| declared.is_none()),
            progress: [saves, declared, longest].into_iter().flatten().min(),
            has_lost_work: workload.lost_ms() >= super::PROGRESS_MS,
            family: Arc::new(Family::of(workload, main)),
            identity: PodIdentity::of(workload, &gang),
            gang,
            max_cost: spec.placement.max_cost_per_hour,
        }
    }

    /// Returns the class without its priority, and with another request for each member of its main group.
    pub fn with_main_request(&self, each: Resources) -> Self {
        let mut gang = self.gang.clone();
        if let Some(main) = main_group(&gang) {
            gang[main].each = each;
        }
        Self { total: total_of(&gang), main: (each, self.main.1), priority: 0, gang, ..self.clone() }
    }
}

fn total_of(gang: &[GroupNeed]) -> Resources {
    gang.iter().fold(Resources::ZERO, |sum, group| sum + group.each.times(group.count.into()))
}

impl Family {
    fn of(workload: &Workload, main: Option<&GroupNeed>) -> Self {
        let spec = &workload.spec;
        let required = spec.data.iter().filter(|need| need.require);
        let mut data: Vec<DataKey> = required.map(|need| need.data.clone()).collect();
        data.sort();
        let mut member = main.map(|group| GroupNeed {
            count: 1,
            each: Resources { gpu_milli: group.each.gpu_milli, ..Resources::ZERO },
            ..group.clone()
        });
        let pod = member.as_mut().and_then(|member| member.constraints.as_mut());
        let rules = pod.filter(|pod| pod.rules.is_some()).and_then(|pod| Arc::make_mut(pod).rules.take());
        Self {
            member,
            has_rules: rules.is_some(),
            framework: spec.framework().ok(),
            cluster: ClusterRequirements {
                fences: spec.fence().is_some(),
                secrets: !spec.secrets.is_empty(),
                tokens: !spec.tokens.is_empty(),
                manifests: spec.needs_operator(),
                compute_domains: spec.has_compute_domain(),
                features: spec.features(),
            },
            kind: spec.defined_kind().map(|kind| kind.resource()),
            regions: spec.placement.regions.require.clone(),
            clusters: [spec.placement.clusters.require.clone(), spec.placement.clusters.avoid.clone()],
            companion: spec.placement.same_cluster_as.clone().map(|name| (workload.key.namespace.clone(), name)),
            data,
            home: workload.home().cloned(),
        }
    }
}

/// The classes of all queued workloads that don't wait for others. Each class and each family exists once, so two
/// are equal if their addresses are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EquivalenceClasses {
    by_pool: BTreeMap<PoolName, PoolClasses>,
    /// The number of classes in each family.
    families: OrdMap<Arc<Family>, u64>,
}

/// The classes in one pool's queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PoolClasses {
    /// The queue keys of each class.
    pub members: OrdMap<Arc<EquivalenceClass>, OrdSet<QueueKey>>,
    /// The classes by their first workload.
    pub heads: OrdMap<QueueKey, Arc<EquivalenceClass>>,
}

impl PoolClasses {
    /// Returns the next workload of a class.
    pub fn after(&self, class: &EquivalenceClass, key: QueueKey) -> Option<QueueKey> {
        self.members.get(class)?.range((Excluded(key), Unbounded)).next().copied()
    }

    /// Returns the number of workloads in a class.
    pub fn size_of(&self, class: &EquivalenceClass) -> u64 {
        self.members.get(class).map_or(0, |members| members.len() as u64)
    }
}

impl EquivalenceClasses {
    /// Adds a workload to its class, and returns its queue entry.
    pub(super) fn insert(&mut self, workload: &Workload) -> QueueEntry {
        let class = EquivalenceClass::of(workload);
        let dependent = workload.is_dependent();
        let ended_at = workload.attempts.last().and_then(|attempt| attempt.ended_at);
        QueueEntry {
            key: workload.key.clone(),
            uid: workload.uid,
            not_before: workload.not_before,
            since: ended_at.max(workload.not_before).unwrap_or(workload.submitted_at),
            dependent,
            is_retry: !workload.attempts.is_empty(),
            class: if dependent { Arc::new(class) } else { self.join(class, QueueKey::of(workload)) },
        }
    }

    fn join(&mut self, mut class: EquivalenceClass, key: QueueKey) -> Arc<EquivalenceClass> {
        let of_pool = self.by_pool.entry(class.pool.clone()).or_default();
        if let Some((shared, members)) = of_pool.members.get_key_value_mut(&class) {
            if let Some(first) = members.get_min().filter(|first| key < **first) {
                of_pool.heads.remove(first);
                of_pool.heads.insert(key, Arc::clone(shared));
            }
            members.insert(key);
            return Arc::clone(shared);
        }
        if let Some((family, classes)) = self.families.get_key_value_mut(&class.family) {
            class.family = Arc::clone(family);
            *classes += 1;
        } else {
            self.families.insert(Arc::clone(&class.family), 1);
        }
        let class = Arc::new(class);
        of_pool.members.insert(Arc::clone(&class), OrdSet::unit(key));
        of_pool.heads.insert(key, Arc::clone(&class));
        class
    }

    /// Removes a workload that leaves its queue.
    pub(super) fn remove(&mut self, QueueEntry { class, dependent, .. }: &QueueEntry, key: QueueKey) {
        let Some(of_pool) = self.by_pool.get_mut(&class.pool).filter(|_| !dependent) else { return };
        let Some(members) = of_pool.members.get_mut(class) else { return };
        members.remove(&key);
        let head = of_pool.heads.remove(&key);
        if let Some(first) = members.get_min() {
            of_pool.heads.extend(head.map(|class| (*first, class)));
            return;
        }
        of_pool.members.remove(class);
        if of_pool.members.is_empty() {
            self.by_pool.remove(&class.pool);
        }
        if let Some(classes @ 2..) = self.families.get_mut(&class.family) {
            *classes -= 1;
        } else {
            self.families.remove(&class.family);
        }
    }

    /// Returns the pools that have any classes, by name.
    pub fn by_pool(&self) -> impl Iterator<Item = (&PoolName, &PoolClasses)> {
        self.by_pool.iter()
    }
}

impl QueueEntry {
    /// Returns true unless it still has to wait for a delay, such as the backoff after a failure.
    pub fn is_due(&self, now: UnixMs) -> bool {
        self.not_before.is_none_or(|time| time <= now)
    }
}
