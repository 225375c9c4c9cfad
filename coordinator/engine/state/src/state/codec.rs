//! The stored form of the state in snapshots. Only facts are stored. What is derived from them is
//! rebuilt when a snapshot is read, so that it can't contradict them.

use std::fmt::Display;

use imbl::OrdMap;
use protocol::ids::{Uid, WorkloadKey};
use record::Fault;

use super::{Indices, State, Workload};

// They need no size limit: each of their parts came in a command, which has one.
protocol::stored! { State: usize::MAX, Workload: usize::MAX }

/// Builds a map from pairs with unique keys in ascending order. Inserted in that order, they would
/// leave every node of the tree half empty. So every second pair is inserted first, and the others
/// fill the gaps.
pub(super) fn packed<K: Ord + Clone, V: Clone>(pairs: Vec<(K, V)>) -> OrdMap<K, V> {
    let (mut map, mut others) = (OrdMap::new(), Vec::with_capacity(pairs.len() / 2));
    for (place, (key, value)) in pairs.into_iter().enumerate() {
        if place % 2 == 0 {
            map.insert(key, value);
        } else {
            others.push((key, value));
        }
    }
    map.extend(others);
    map
}

impl State {
    /// Restores what is not stored.
    pub(super) fn indexed(mut self) -> Result<Self, Inconsistency> {
        if let Some(key) = self.workloads.keys().find(|key| self.archive.get(key).is_some()) {
            return Err(Inconsistency::RepeatedName(key.clone()));
        }
        let here = self.workloads.values().map(|workload| (workload.uid, workload.key.clone()));
        let archived = self.archive.all().iter().map(|(key, archived)| (archived.uid, key.clone()));
        let mut by_uid: Vec<(Uid, WorkloadKey)> = here.chain(archived).collect();
        by_uid.sort_unstable();
        if let Some(pair) = by_uid.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            return Err(Inconsistency::RepeatedUid(pair[0].0));
        }
        self.by_uid = packed(by_uid);
        self.restore_task_specs().map_err(Inconsistency::TaskWithoutParent)?;
        self.indices = Indices::rebuilt(self.workloads(), &self.archive);
        Ok(self)
    }
}

/// Builds a map from pairs that were read. Fails if their keys are not unique and in ascending
/// order.
pub(super) fn in_order<K: Ord + Clone + Display, V: Clone>(pairs: Vec<(K, V)>) -> Result<OrdMap<K, V>, Fault> {
    match pairs.windows(2).find(|pair| pair[0].0 >= pair[1].0) {
        Some(pair) => Err(Fault::refused(format_args!("{} is duplicated or out of order", pair[1].0))),
        None => Ok(packed(pairs)),
    }
}

/// Stores a map like a `BTreeMap`: `record` does not support [`OrdMap`], whose clones share memory.
pub(crate) mod shared_map {
    use std::fmt::Display;

    use imbl::OrdMap;
    use record::{Fault, Reader, Record, Schema, Writer};

    pub fn write<K: Record + Ord, V: Record>(all: &OrdMap<K, V>, to: &mut Writer) {
        to.map::<K, V>(all.len());
        for (key, value) in all {
            key.write(to);
            value.write(to);
        }
    }

    pub fn read<K: Record + Ord + Clone + Display, V: Record + Clone>(
        from: &mut Reader<'_>,
    ) -> Result<OrdMap<K, V>, Fault> {
        let length = from.map::<K, V>()?;
        let mut all = from.list_with_capacity(length);
        for _ in 0..length {
            all.push((K::read(from)?, V::read(from)?));
        }
        super::in_order(all)
    }

    pub fn describe<K: Record, V: Record>(schema: &mut Schema) -> String {
        format!("{{{}: {}}}", K::describe(schema), V::describe(schema))
    }
}

/// Declares a module for `#[n(with = …)]` that stores such a map.
macro_rules! stored_map {
    ($name:ident, $key:ty, $value:ty) => {
        mod $name {
            #[allow(unused_imports)]
            use super::*;
            pub(super) use crate::state::codec::shared_map::{read, write};

            pub fn describe(schema: &mut record::Schema) -> String {
                crate::state::codec::shared_map::describe::<$key, $value>(schema)
            }
        }
    };
}
pub(crate) use stored_map;

/// Workloads are stored without the map's keys, which they contain.
pub(super) mod workloads {
    use std::sync::Arc;

    use imbl::OrdMap;
    use protocol::ids::WorkloadKey;
    use record::{Fault, Reader, Record, Schema, Writer};

    use super::in_order;
    use crate::state::{Workload, prefetching};

    type Workloads = OrdMap<WorkloadKey, Arc<Workload>>;

    pub fn write(workloads: &Workloads, to: &mut Writer) {
        to.list::<(WorkloadKey, Workload)>(workloads.len());
        prefetching(workloads.values(), |workload| workload).for_each(|workload| workload.write(to));
    }

    pub fn read(from: &mut Reader<'_>) -> Result<Workloads, Fault> {
        let length = from.list::<(WorkloadKey, Workload)>()?;
        let mut workloads = from.list_with_capacity(length);
        for _ in 0..length {
            let workload = Workload::read(from)?;
            workloads.push((workload.key.clone(), Arc::new(workload)));
        }
        in_order(workloads)
    }

    pub fn describe(schema: &mut Schema) -> String {
        Workload::describe_list(schema)
    }
}

/// A contradiction in a stored state.
#[derive(Debug, thiserror::Error)]
pub(super) enum Inconsistency {
    #[error("two workloads have the name {0}")]
    RepeatedName(WorkloadKey),
    #[error("two workloads have the uid {0}")]
    RepeatedUid(Uid),
    #[error("task {0} has no parent")]
    TaskWithoutParent(WorkloadKey),
}
