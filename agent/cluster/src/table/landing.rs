//! Matches the members of an attempt with its pods. If a node has more pods of a group than members, a member without
//! a pod moves there. It stays when the pod ends, because its planned room may belong to another attempt by then.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{AttemptId, GroupName, NodeName};
use protocol::resources::Resources;

use super::Table;
use super::kubernetes::KubernetesNode;
use crate::attempt::MemberAssignment;

impl Table {
    /// Returns the attempts whose pods or members have changed since the last call.
    pub(crate) fn take_changed_attempts(&mut self) -> BTreeSet<AttemptId> {
        std::mem::take(&mut self.kubernetes.changed_attempts)
    }

    /// Moves members without a pod to pods without a member. Returns true if any has moved. The caller then has to
    /// set the attempt's allocation again.
    pub(crate) fn move_to_pods(&self, attempt: AttemptId, members: &mut [MemberAssignment]) -> bool {
        let mut surplus = self.surplus_pods(attempt);
        if surplus.is_empty() {
            return false;
        }
        let mut has_moved = false;
        for index in self.members_without_pod(attempt, members) {
            let member = &mut members[index];
            if let Some(node) = surplus.get_mut(&member.group).and_then(Vec::pop) {
                member.node = node.clone();
                member.devices.clear();
                has_moved = true;
            }
        }
        has_moved
    }

    /// Returns the CPU and memory that an attempt's pods of one group request, on the node where that is most.
    pub(crate) fn pod_size(&self, attempt: AttemptId, group: &GroupName) -> Resources {
        let nodes = self.kubernetes.pods_of.get(&attempt).into_iter().flatten();
        let sizes =
            nodes.filter_map(|name| Some(self.kubernetes_node(name)?.pods.members.of_group(attempt, group).each()));
        sizes.fold(Resources::ZERO, |most, size| most.most(&size))
    }

    /// Returns the node of each pod without a member, by group. A terminating pod needs none.
    fn surplus_pods(&self, attempt: AttemptId) -> BTreeMap<&GroupName, Vec<&NodeName>> {
        let mut surplus: BTreeMap<&GroupName, Vec<&NodeName>> = BTreeMap::new();
        for name in self.kubernetes.pods_of.get(&attempt).into_iter().flatten() {
            let Some(node) = self.kubernetes_node(name) else { continue };
            for (group, pods) in node.pods.members.of_attempt(attempt) {
                for _ in self.allocations.members(name, attempt, group)..pods.staying {
                    surplus.entry(group).or_default().push(name);
                }
            }
        }
        surplus
    }

    /// Returns the indices of the members without a pod. Those on deleted and closed nodes come first, because they are
    /// least likely to get one. Then come the oldest, because the runtime gives up the youngest if pods don't start.
    fn members_without_pod(&self, attempt: AttemptId, members: &[MemberAssignment]) -> Vec<usize> {
        let mut seen: BTreeMap<(&GroupName, &NodeName), usize> = BTreeMap::new();
        let mut found = vec![];
        for (index, member) in members.iter().enumerate().rev() {
            let node = self.kubernetes_node(&member.node);
            let count = seen.entry((&member.group, &member.node)).or_default();
            *count += 1;
            if *count > node.map_or(0, |node| node.pods.members.of_group(attempt, &member.group).staying) {
                found.push((node.map(|node| !node.is_closed()), index));
            }
        }
        found.sort_unstable();
        found.into_iter().map(|(_, index)| index).collect()
    }

    fn kubernetes_node(&self, name: &NodeName) -> Option<&KubernetesNode> {
        self.rows[*self.by_name.get(name)?].kubernetes.as_ref()
    }
}
