//! The results of a command: its answer, the messages it causes, and the objects it changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::ids::{ClusterName, DataName, Namespace, PoolName, Uid, WorkloadKey};
use smallvec::SmallVec;

use super::{Outcome, Refusal};
use crate::accounting::PageChanges;
use crate::effects::Effect;
use crate::state::{ArchivedWorkload, Workload};

/// The results of one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The answer to the proposer.
    pub outcome: Result<Outcome, Refusal>,
    /// Messages that the leader sends.
    pub effects: Vec<Effect>,
    /// Objects that were created, changed or deleted.
    pub changed: ChangedKeys,
    /// Workloads whose record was deleted.
    pub gone: Vec<Gone>,
    /// Workloads that left memory: the caller must store them.
    pub archived: Vec<ArchivedWorkload>,
    /// Pages of the accounts that the caller must store or delete.
    pub pages: PageChanges,
}

/// The names of objects that were created, changed or deleted, for watchers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedKeys {
    /// Workloads, sorted and distinct. Most entries of the log change one.
    pub workloads: SmallVec<[WorkloadKey; 1]>,
    /// Clusters.
    pub clusters: BTreeSet<ClusterName>,
    /// Pools.
    pub pools: BTreeSet<PoolName>,
    /// Namespaces that have an ownership rule.
    pub owners: BTreeSet<Namespace>,
    /// Data locations.
    pub data: BTreeSet<DataName>,
    /// True if access bindings may have changed.
    pub bindings: bool,
    /// True if a kind or a training runtime has changed.
    pub definitions: bool,
    /// True if a ConfigMap or a Service has changed.
    pub objects: bool,
}

impl ChangedKeys {
    /// Moves the names of another command here. [`Self::sort`] must follow.
    pub fn append(&mut self, other: &mut Self) {
        self.workloads.extend(std::mem::take(&mut other.workloads));
        if !other.is_empty() {
            self.clusters.append(&mut other.clusters);
            self.pools.append(&mut other.pools);
            self.owners.append(&mut other.owners);
            self.data.append(&mut other.data);
            self.bindings |= other.bindings;
            self.definitions |= other.definitions;
            self.objects |= other.objects;
        }
    }

    /// Sorts the workloads, and removes duplicates.
    pub fn sort(&mut self) {
        self.workloads.sort_unstable();
        self.workloads.dedup();
    }

    /// Returns true if nothing changed.
    pub fn is_empty(&self) -> bool {
        self.workloads.is_empty() && self.clusters.is_empty() && !self.has_configuration()
    }

    /// Returns true if another object than a workload or a cluster changed.
    pub fn has_configuration(&self) -> bool {
        self.bindings
            || self.definitions
            || self.objects
            || !(self.pools.is_empty() && self.owners.is_empty() && self.data.is_empty())
    }
}

/// A workload whose record was deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gone {
    /// Its name.
    pub key: WorkloadKey,
    /// Its ID.
    pub uid: Uid,
    /// Its last state.
    pub remains: Remains,
}

/// The last state of a deleted workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remains {
    /// The workload itself.
    Workload(Arc<Workload>),
    /// The number of its archived record. The caller has stored that record and can now delete it.
    Archived(u64),
}
