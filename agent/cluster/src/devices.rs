//! The devices of an attempt, as the cluster role hands them to a runtime.

use std::collections::BTreeMap;

use protocol::ids::GroupName;

/// The GPUs of each member: device indices on the member's node, by group and by the member's index
/// in its group (in the order of the placement's nodes). Missing members have none.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, record::Record)]
pub struct Devices {
    /// The devices by group, then by member.
    pub by_group: BTreeMap<GroupName, Vec<Vec<u32>>>,
}

impl Devices {
    /// Returns the devices of one member.
    pub fn of(&self, group: &GroupName, member: u32) -> &[u32] {
        self.by_group.get(group).and_then(|members| members.get(member as usize)).map_or(&[], Vec::as_slice)
    }
}
