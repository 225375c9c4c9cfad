//! The resources allocated to attempts on each node, and the choice of devices for a launch. They
//! are kept by node name instead of by row, because after a restart the attempts are known before
//! their nodes report.
//!
//! Whole devices are allocated lowest index first. A share of a GPU goes to the fullest device that
//! has enough left, and to an unused device only if there is none. Groups are served in packing
//! order. If devices are divided into parts, a share takes one part, however small it is. The
//! planner counts by the same rule (`placement/free_resources.rs` in the engine), so its accounts
//! match this table.

use std::collections::{BTreeMap, BTreeSet};

use protocol::capacity::Sharing;
use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::ids::{AttemptId, GroupName, NodeName};
use protocol::resources::{Gpus, Resources, packing_order};
use protocol::sku::Sku;
use protocol::workload::MAX_MEMBERS;

use super::attempt::{Assignment, MemberAssignment};

/// Thousandths of a whole device.
pub(crate) const WHOLE_MILLI: u16 = 1000;

/// The resources of one attempt on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Allocation {
    pub groups: BTreeMap<GroupName, GroupMembers>,
    pub devices: Vec<DeviceShare>,
    /// The thousandths of each further device, for members that have moved here. The table chooses these devices.
    pub unassigned: Vec<u16>,
}

impl Allocation {
    /// Returns true if any of its members needs a GPU.
    pub fn has_devices(&self) -> bool {
        !self.devices.is_empty() || !self.unassigned.is_empty()
    }
}

/// The members of one group on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupMembers {
    pub count: usize,
    /// The planned resources of each.
    pub each: Resources,
}

/// The allocated part of one device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeviceShare {
    /// The index of the device on its node.
    pub device: u16,
    /// The allocated thousandths.
    pub milli: u16,
}

/// Returns the share of one device that a member requests. `None` if it requests whole devices or
/// none.
fn share(gpu_milli: u64) -> Option<u16> {
    u16::try_from(gpu_milli).ok().filter(|milli| (1..WHOLE_MILLI).contains(milli))
}

/// The resources of all attempts.
#[derive(Debug, Default)]
pub(crate) struct Allocations {
    by_node: BTreeMap<NodeName, BTreeMap<AttemptId, Allocation>>,
    by_attempt: BTreeMap<AttemptId, Vec<NodeName>>,
}

impl Allocations {
    /// Records the resources of an attempt and returns its nodes.
    pub fn insert(&mut self, order: &LaunchOrder, assignment: &Assignment) -> Vec<NodeName> {
        let mut nodes: BTreeMap<NodeName, Allocation> = BTreeMap::new();
        for member in &assignment.members {
            let Some(placement) = order.placement.iter().find(|p| p.group == member.group) else { continue };
            let allocation = nodes.entry(member.node.clone()).or_default();
            allocation
                .groups
                .entry(member.group.clone())
                .or_insert(GroupMembers { count: 0, each: placement.each })
                .count += 1;
            let milli = share(placement.each.gpu_milli).unwrap_or(WHOLE_MILLI);
            allocation.devices.extend(member.devices.iter().map(|&device| DeviceShare { device, milli }));
            if member.devices.is_empty() {
                let devices = placement.each.gpu_milli.div_ceil(WHOLE_MILLI.into());
                allocation.unassigned.extend((0..devices).map(|_| milli));
            }
        }
        let names: Vec<NodeName> = nodes.keys().cloned().collect();
        for (node, allocation) in nodes {
            self.by_node.entry(node).or_default().insert(order.attempt, allocation);
        }
        self.by_attempt.insert(order.attempt, names.clone());
        names
    }

    /// Releases the resources of an attempt and returns its nodes.
    pub fn remove(&mut self, attempt: AttemptId) -> Vec<NodeName> {
        let nodes = self.by_attempt.remove(&attempt).unwrap_or_default();
        for node in &nodes {
            if let Some(on_node) = self.by_node.get_mut(node) {
                on_node.remove(&attempt);
                if on_node.is_empty() {
                    self.by_node.remove(node);
                }
            }
        }
        nodes
    }

    /// Returns true if the attempt has resources.
    pub fn has(&self, attempt: AttemptId) -> bool {
        self.by_attempt.contains_key(&attempt)
    }

    /// Returns the number of a group's members that hold resources on a node.
    pub fn members(&self, node: &NodeName, attempt: AttemptId, group: &GroupName) -> usize {
        let allocation = self.by_node.get(node).and_then(|on_node| on_node.get(&attempt));
        allocation.and_then(|allocation| allocation.groups.get(group)).map_or(0, |members| members.count)
    }

    /// Returns the resources on a node, by attempt.
    pub fn on(&self, node: &NodeName) -> impl Iterator<Item = (&AttemptId, &Allocation)> {
        self.by_node.get(node).into_iter().flatten()
    }
}

/// The free capacity of a node.
#[derive(Debug, Clone)]
pub(crate) struct FreeCapacity<'a> {
    pub sku: Option<&'a Sku>,
    /// How its devices are allocated.
    pub sharing: Sharing,
    pub cpu_milli: u64,
    pub memory_mib: u64,
    /// Free devices, in ascending order.
    pub devices: Vec<u16>,
    /// Partly allocated devices: the thousandths that are left, and the device.
    pub shared: BTreeSet<(u16, u16)>,
}

impl FreeCapacity<'_> {
    /// Takes devices for a member. If there are too few, returns their number.
    fn give(&mut self, gpu_milli: u64) -> Result<Vec<u16>, u64> {
        if let Some(share) = self.sharing.takes(gpu_milli).and_then(share) {
            let (left, device) = match self.shared.range((share, 0)..).next().copied() {
                Some(tightest) => {
                    self.shared.remove(&tightest);
                    (tightest.0 - share, tightest.1)
                }
                None if self.devices.is_empty() => return Err(0),
                None => (self.sharing.left_after_first(share), self.devices.remove(0)),
            };
            if left > 0 {
                self.shared.insert((left, device));
            }
            return Ok(vec![device]);
        }
        let whole = usize::try_from(gpu_milli.div_ceil(u64::from(WHOLE_MILLI))).unwrap_or(usize::MAX);
        if whole > self.devices.len() {
            return Err(self.devices.len() as u64);
        }
        Ok(self.devices.drain(..whole).collect())
    }
}

/// Why the members of an order don't fit on their nodes.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AssignError {
    #[error("the order has {0} members; at most {MAX_MEMBERS} are allowed")]
    TooManyMembers(u64),
    #[error("node {0} is not in this cluster's table")]
    UnknownNode(NodeName),
    #[error("node {node} has {}, but group {group} is placed on {wanted}", has.as_ref().map_or("no GPUs", Sku::as_str))]
    OtherModel { node: NodeName, group: GroupName, has: Option<Sku>, wanted: Sku },
    #[error("node {node} allocates its GPUs {given}, but a member of group {group} needs {asked}")]
    OtherShares { node: NodeName, group: GroupName, given: String, asked: Gpus },
    #[error("node {node}: a member of group {group} needs {needs} {unit}, but {free} are free")]
    TooLittleFree { node: NodeName, group: GroupName, unit: &'static str, needs: String, free: u64 },
}

/// Chooses devices for all members, or explains with numbers what is missing. Changes nothing.
pub(crate) fn assign<'a>(
    placed: &'a [GroupPlacement],
    room: impl Fn(&NodeName) -> Option<FreeCapacity<'a>>,
) -> Result<Assignment, AssignError> {
    let asked: u64 = placed.iter().flat_map(|p| &p.nodes).map(|n| u64::from(n.members)).sum();
    if asked > u64::from(MAX_MEMBERS) {
        return Err(AssignError::TooManyMembers(asked));
    }
    let mut rooms: BTreeMap<&NodeName, FreeCapacity<'a>> = BTreeMap::new();
    let mut groups: Vec<Vec<MemberAssignment>> = vec![vec![]; placed.len()];
    for g in packing_order(placed.iter().map(|p| p.each)) {
        groups[g] = assign_group(&placed[g], &mut rooms, &room)?;
    }
    Ok(Assignment { members: groups.into_iter().flatten().collect() })
}

fn assign_group<'a>(
    placement: &'a GroupPlacement,
    rooms: &mut BTreeMap<&'a NodeName, FreeCapacity<'a>>,
    room: &impl Fn(&NodeName) -> Option<FreeCapacity<'a>>,
) -> Result<Vec<MemberAssignment>, AssignError> {
    let GroupPlacement { group, each, .. } = placement;
    let mut members = vec![];
    for on in &placement.nodes {
        let node = &on.node;
        if !rooms.contains_key(node) {
            let found = room(node).ok_or_else(|| AssignError::UnknownNode(node.clone()))?;
            rooms.insert(node, found);
        }
        let left = rooms.get_mut(node).expect("it was just put in");
        if each.gpu_milli > 0
            && let Some(wanted) = &placement.sku
            && left.sku != Some(wanted)
        {
            return Err(AssignError::OtherModel {
                node: node.clone(),
                group: group.clone(),
                has: left.sku.cloned(),
                wanted: wanted.clone(),
            });
        }
        if left.sharing.takes(each.gpu_milli).is_none() {
            let given = match left.sharing {
                Sharing::Parts(parts) => format!("in {parts} parts each"),
                Sharing::Any | Sharing::Whole => "whole".to_owned(),
            };
            return Err(AssignError::OtherShares {
                node: node.clone(),
                group: group.clone(),
                given,
                asked: Gpus(each.gpu_milli),
            });
        }
        for _ in 0..on.members {
            let short = |unit, needs, free| AssignError::TooLittleFree {
                node: node.clone(),
                group: group.clone(),
                unit,
                needs,
                free,
            };
            if each.cpu_milli > left.cpu_milli {
                return Err(short("thousandths of a core", each.cpu_milli.to_string(), left.cpu_milli));
            }
            if each.memory_mib > left.memory_mib {
                return Err(short("MiB of memory", each.memory_mib.to_string(), left.memory_mib));
            }
            let devices =
                left.give(each.gpu_milli).map_err(|has| short("GPUs", Gpus(each.gpu_milli).to_string(), has))?;
            left.cpu_milli -= each.cpu_milli;
            left.memory_mib -= each.memory_mib;
            let (group, rank) = (placement.group.clone(), u32::try_from(members.len()).unwrap_or(u32::MAX));
            members.push(MemberAssignment { group, rank, node: node.clone(), devices });
        }
    }
    Ok(members)
}
