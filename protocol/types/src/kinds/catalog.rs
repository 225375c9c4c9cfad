//! The definitions that are known: the built-in ones, and those of a fleet.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use serde_json::Value;

use super::{KindObject, KindSpec, RuntimeSpec, group_of};

const FILES: [&str; 13] = [
    include_str!("definitions/job.yaml"),
    include_str!("definitions/ray-job.yaml"),
    include_str!("definitions/spark-application.yaml"),
    include_str!("definitions/pod.yaml"),
    include_str!("definitions/pytorch-job.yaml"),
    include_str!("definitions/job-set.yaml"),
    include_str!("definitions/mpi-job.yaml"),
    include_str!("definitions/train-job.yaml"),
    include_str!("definitions/deployment.yaml"),
    include_str!("definitions/stateful-set.yaml"),
    include_str!("definitions/leader-worker-set.yaml"),
    include_str!("definitions/ray-cluster.yaml"),
    include_str!("definitions/ray-service.yaml"),
];

/// Returns the built-in definitions.
pub fn built_in() -> &'static [Arc<KindSpec>] {
    static PARSED: LazyLock<Vec<Arc<KindSpec>>> = LazyLock::new(|| {
        let parse = |text| serde_saphyr::from_str::<KindObject>(text).expect("a test reads all built-in definitions");
        FILES.map(|text| Arc::new(parse(text).spec)).into()
    });
    &PARSED
}

/// Returns the built-in definition with this `kind`.
pub fn built_in_kind(kind: &str) -> Option<&'static Arc<KindSpec>> {
    built_in().iter().find(|known| known.kind == kind)
}

/// Returns the built-in definition of an object.
pub fn kind_of(object: &Value) -> Option<&'static Arc<KindSpec>> {
    built_in().iter().find(|known| known.matches(object))
}

/// The kinds and training runtimes of a fleet. The default is empty, which is enough for most manifests.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    kinds: Vec<Arc<KindSpec>>,
    runtimes: BTreeMap<String, Arc<RuntimeSpec>>,
    /// Shared by all copies.
    has_missed: Arc<AtomicBool>,
}

impl Catalog {
    /// Creates a catalog from definitions, and from the specifications of training runtimes by name.
    pub fn new(kinds: Vec<Arc<KindSpec>>, runtimes: BTreeMap<String, Arc<RuntimeSpec>>) -> Self {
        Self { kinds, runtimes, has_missed: Arc::default() }
    }

    /// Adds or replaces a training runtime.
    pub fn add_runtime(&mut self, name: String, spec: Arc<RuntimeSpec>) {
        self.runtimes.insert(name, spec);
    }

    /// Returns all definitions, the built-in ones first.
    pub fn kinds(&self) -> impl Iterator<Item = &Arc<KindSpec>> {
        built_in().iter().chain(&self.kinds)
    }

    /// Finds the definition of a kind in any version of its API group.
    pub fn kind(&self, api_version: &str, kind: &str) -> Option<&Arc<KindSpec>> {
        let group = group_of(api_version);
        let found = self.kinds().find(|known| known.kind == kind && group_of(&known.api_version) == group);
        self.note(found.is_none() && super::check::is_custom_group(group));
        found
    }

    /// Finds the specification of a training runtime.
    pub fn runtime(&self, name: &str) -> Option<&Arc<RuntimeSpec>> {
        let found = self.runtimes.get(name);
        self.note(found.is_none());
        found
    }

    fn note(&self, is_missing: bool) {
        self.has_missed.fetch_or(is_missing, Ordering::Relaxed);
    }

    /// Returns true if it lacked something that a fleet could have. Readers fetch the fleet's catalog only then.
    pub fn has_missed(&self) -> bool {
        self.has_missed.load(Ordering::Relaxed)
    }
}
