//! The pods on one node that are members of gangs. They are only counted by group, because any pod of a group can
//! represent any of its members.

use std::collections::BTreeMap;

use protocol::ids::{AttemptId, GroupName};
use protocol::resources::Resources;

/// A bound pod with a group label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberPod {
    /// Its group.
    pub group: GroupName,
    /// True if it is being deleted.
    pub is_terminating: bool,
    /// The CPU and memory that it requests.
    pub takes: Resources,
}

/// The pods of one group on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupPods {
    /// Their number.
    pub all: usize,
    /// How many of them are not being deleted.
    pub staying: usize,
    /// The CPU and memory that they request together.
    pub takes: Resources,
}

impl GroupPods {
    /// Returns what one of them requests on average.
    pub fn each(&self) -> Resources {
        let average = |sum: u64| sum.div_ceil(self.all.max(1) as u64);
        Resources { cpu_milli: average(self.takes.cpu_milli), memory_mib: average(self.takes.memory_mib), gpu_milli: 0 }
    }
}

/// The members' pods on one node, by attempt and group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberPods(BTreeMap<AttemptId, BTreeMap<GroupName, GroupPods>>);

impl MemberPods {
    /// Counts a pod.
    pub fn add(&mut self, attempt: AttemptId, pod: &MemberPod) {
        let pods = self.0.entry(attempt).or_default().entry(pod.group.clone()).or_default();
        pods.all += 1;
        pods.takes += pod.takes;
        pods.staying += usize::from(!pod.is_terminating);
    }

    /// Removes a pod that was added.
    pub fn remove(&mut self, attempt: AttemptId, pod: &MemberPod) {
        let Some(groups) = self.0.get_mut(&attempt) else { return };
        let Some(pods) = groups.get_mut(&pod.group) else { return };
        pods.all -= 1;
        pods.takes = pods.takes.saturating_sub(&pod.takes);
        pods.staying -= usize::from(!pod.is_terminating);
        groups.retain(|_, pods| pods.all > 0);
        if groups.is_empty() {
            self.0.remove(&attempt);
        }
    }

    /// Returns the pods of an attempt, by group.
    pub fn of_attempt(&self, attempt: AttemptId) -> impl Iterator<Item = (&GroupName, &GroupPods)> {
        self.0.get(&attempt).into_iter().flatten()
    }

    /// Returns the pods of one group.
    pub fn of_group(&self, attempt: AttemptId, group: &GroupName) -> GroupPods {
        self.0.get(&attempt).and_then(|groups| groups.get(group)).copied().unwrap_or_default()
    }

    /// Returns the attempts whose pods differ from those before, some of them twice.
    pub fn changed_since<'a>(&'a self, before: &'a Self) -> impl Iterator<Item = AttemptId> {
        self.0.keys().chain(before.0.keys()).copied().filter(|attempt| self.0.get(attempt) != before.0.get(attempt))
    }
}
