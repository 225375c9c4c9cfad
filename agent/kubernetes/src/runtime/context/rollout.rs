//! The progress of a serving attempt towards the latest revision of its manifest.

use std::collections::BTreeMap;

use protocol::control::GroupPlacement;
use protocol::ids::{CommandNumber, GroupName};

/// The state that the tasks of a serving attempt share.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Rollout {
    /// The revision that the object has. `None` until it was read.
    pub revision: Option<u32>,
    /// The object's generation since it has had that revision.
    pub generation: i64,
    /// Why the latest revision can't be applied.
    pub problem: Option<String>,
    /// The members that the gate offers to give back.
    pub spare: Vec<GroupPlacement>,
    /// The number of each group's members that have no pod, and whose node takes none. They need successors.
    pub stranded: BTreeMap<GroupName, u32>,
    /// The last resize that is recorded.
    pub sized_by: Option<CommandNumber>,
}
