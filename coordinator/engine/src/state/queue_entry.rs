//! Entries of the queues, and the equivalence classes of queued workloads. Once a plan found no
//! place for one workload of a class, it knows that the others fail, too, without looking at them.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use protocol::data::DataKey;
use protocol::ids::{ClusterName, Namespace, PoolName, Region, Uid, UnixMs, WorkloadKey, WorkloadName};
use protocol::resources::{Money, Resources};
use protocol::workload::{Features, Framework, GroupNeed, Preemptible};

use super::{QueueKey, Workload};
use crate::placement::filters::PodIdentity;

/// The data of a queued workload that a plan reads before the workload itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct QueueEntry {
    pub(crate) key: WorkloadKey,
    pub(crate) uid: Uid,
    /// It waits out a backoff until then.
    pub(crate) not_before: Option<UnixMs>,
    /// Whether it waits for other workloads to succeed, or is in doubt after a restore.
    pub(crate) dependent: bool,
    /// Whether its infrastructure failed before: it may avoid the place.
    pub(crate) failed_before: bool,
    pub(crate) class: Arc<EquivalenceClass>,
}

/// The properties that decide whether a queued workload can be placed. Free capacity and quota only
/// shrink during a plan, so if one workload of a class can't be placed, neither can those behind
/// it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EquivalenceClass {
    /// The request of the gang's last member. It comes first, because it tells most classes apart at once.
    request: Option<Resources>,
    pub(crate) pool: PoolName,
    pub(crate) preemptible: Preemptible,
    /// `None` if the specification names none or several: it can run nowhere.
    pub(crate) framework: Option<Framework>,
    pub(crate) cluster: ClusterRequirements,
    pub(crate) regions: Vec<Region>,
    /// The clusters that it requires, and those that it avoids.
    pub(crate) clusters: [Vec<ClusterName>; 2],
    pub(crate) gang: Vec<GroupNeed>,
    pub(crate) identity: Option<Box<PodIdentity>>,
    /// Its cost limit per hour.
    pub(crate) max_cost: Option<Money>,
    /// The workload in whose cluster it must run.
    pub(crate) companion: Option<(Namespace, WorkloadName)>,
    /// Data that its cluster must have, sorted.
    pub(crate) data: Vec<DataKey>,
    /// The cluster to whose volume claims it has written.
    home: Option<ClusterName>,
}

/// Features that a workload needs in its cluster, apart from its framework.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClusterRequirements {
    pub(crate) fences: bool,
    pub(crate) secrets: bool,
    pub(crate) manifests: bool,
    pub(crate) features: Features,
}

impl EquivalenceClass {
    pub(crate) fn of(workload: &Workload) -> Self {
        let (spec, namespace) = (&workload.spec, &workload.key.namespace);
        let required = spec.data.iter().filter(|need| need.require);
        let mut data: Vec<DataKey> = required.map(|need| need.data.clone()).collect();
        data.sort();
        let gang = spec.gang();
        Self {
            request: gang.last().map(|group| group.each),
            pool: workload.pool.clone(),
            preemptible: spec.preemptible,
            framework: spec.framework().ok(),
            cluster: ClusterRequirements {
                fences: spec.fence().is_some(),
                secrets: !spec.secrets.is_empty(),
                manifests: spec.manifest.is_some(),
                features: spec.features(),
            },
            regions: spec.placement.regions.require.clone(),
            clusters: [spec.placement.clusters.require.clone(), spec.placement.clusters.avoid.clone()],
            identity: PodIdentity::of(workload, &gang),
            gang,
            max_cost: spec.placement.max_cost_per_hour,
            companion: spec.placement.same_cluster_as.clone().map(|name| (namespace.clone(), name)),
            data,
            home: workload.home().cloned(),
        }
    }
}

/// The classes of all queued workloads. Each exists once, so two classes are equal if their
/// addresses are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EquivalenceClasses(BTreeMap<PoolName, PoolClasses>);

/// The classes in one pool's queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct PoolClasses {
    /// The queue keys of each class.
    pub(crate) members: OrdMap<Arc<EquivalenceClass>, OrdSet<QueueKey>>,
    /// The queue keys of workloads that failed somewhere, and so may differ from their class.
    pub(crate) failed_before: OrdSet<QueueKey>,
}

impl EquivalenceClasses {
    /// Adds a workload to its class, and returns its queue entry.
    pub(super) fn insert(&mut self, workload: &Workload) -> QueueEntry {
        let (class, key) = (EquivalenceClass::of(workload), QueueKey::of(workload));
        let of_pool = self.0.entry(workload.pool.clone()).or_default();
        let class = match of_pool.members.get_key_value_mut(&class) {
            Some((shared, members)) => {
                members.insert(key);
                Arc::clone(shared)
            }
            None => {
                let class = Arc::new(class);
                of_pool.members.insert(Arc::clone(&class), OrdSet::unit(key));
                class
            }
        };
        let failed_before = !workload.avoids(UnixMs(0)).is_empty();
        if failed_before {
            of_pool.failed_before.insert(key);
        }
        QueueEntry {
            key: workload.key.clone(),
            uid: workload.uid,
            not_before: workload.not_before,
            dependent: workload.is_dependent(),
            failed_before,
            class,
        }
    }

    /// Removes a workload that leaves its queue.
    pub(super) fn remove(&mut self, entry: &QueueEntry, key: QueueKey) {
        let Some(of_pool) = self.0.get_mut(&entry.class.pool) else { return };
        of_pool.failed_before.remove(&key);
        if let Some(members) = of_pool.members.get_mut(&entry.class) {
            members.remove(&key);
            if members.is_empty() {
                of_pool.members.remove(&entry.class);
            }
        }
        if of_pool.members.is_empty() {
            self.0.remove(&entry.class.pool);
        }
    }

    /// Returns the classes in a pool's queue.
    pub(crate) fn of_pool(&self, pool: &PoolName) -> Option<&PoolClasses> {
        self.0.get(pool)
    }
}
