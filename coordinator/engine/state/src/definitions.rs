//! The kinds and training runtimes that administrators have added.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::ids::{DefinitionName, LogIndex, UnixMs};
use protocol::kinds::{Catalog, KindSpec, RuntimeSpec};
use record::Record;

/// The most kinds that can be added, and the most training runtimes.
pub const MAX_DEFINITIONS: usize = 128;

/// The definition of a kind.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct StoredKind {
    /// Its specification.
    pub spec: Arc<KindSpec>,
    /// When it was created.
    pub created_at: UnixMs,
    /// The log entry that last changed it.
    pub version: LogIndex,
}

/// A training runtime.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct StoredRuntime {
    /// Its specification.
    pub spec: Arc<RuntimeSpec>,
    /// When it was created.
    pub created_at: UnixMs,
    /// The log entry that last changed it.
    pub version: LogIndex,
}

/// All definitions. Workloads keep copies, so these can be changed and deleted at any time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Definitions {
    /// Kinds by name.
    pub kinds: BTreeMap<DefinitionName, StoredKind>,
    /// Training runtimes by name.
    pub runtimes: BTreeMap<DefinitionName, StoredRuntime>,
    /// The log entry that last changed any of them.
    pub version: LogIndex,
}

impl Definitions {
    /// Returns them as a catalog for reading manifests.
    pub fn catalog(&self) -> Catalog {
        Catalog::new(
            self.kinds.values().map(|kind| kind.spec.clone()).collect(),
            self.runtimes.iter().map(|(name, runtime)| (name.to_string(), runtime.spec.clone())).collect(),
        )
    }
}
