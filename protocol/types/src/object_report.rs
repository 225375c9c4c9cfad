//! An agent's report on an object whose kind is described by a definition.

use std::collections::BTreeMap;

use record::Record;
use serde::{Deserialize, Serialize};

use crate::control::GroupPlacement;
use crate::ids::{CommandNumber, GroupName};
use crate::kinds::Json;

/// The largest status that is passed on, in bytes of JSON. Every change of it is a log entry.
pub const MAX_STATUS: usize = 8 * 1024;
/// The most addresses that are reported.
pub const MAX_ADDRESSES: usize = 32;

/// The state of an attempt's object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct ObjectReport {
    /// The object's own `status`.
    pub status: Option<Json>,
    /// The revision of the manifest that the object has.
    pub revision: u32,
    /// True if the status already describes that revision.
    pub is_observed: bool,
    /// True if it can serve requests.
    pub is_ready: bool,
    /// The number of a serving object's pods by group, including those that wait for a member. A member whose node
    /// takes no pods counts as one.
    pub pods: BTreeMap<GroupName, u32>,
    /// The number of those that are ready.
    pub ready_pods: u32,
    /// The addresses of the Services that select its pods.
    pub addresses: Vec<String>,
    /// Why the object does not have the latest revision.
    pub problem: Option<String>,
    /// Members that have no pod and are not wanted any more. The agent gives them no pod meanwhile.
    pub spare: Vec<GroupPlacement>,
    /// The last resize that the agent knew when it chose those.
    pub sized_by: Option<CommandNumber>,
}
