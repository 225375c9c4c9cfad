//! The size of an attempt that was resized: its members, the pods to delete, and members that are
//! given up. Pure.
//!
//! Ray's workers have no numbers in Kubernetes. KubeRay keeps a number of pods in each group and
//! replaces pods that end. So a member is only a unit of its group's count here, and its node tells
//! which pod is meant. Ranks are the agent's own numbers for members.

use std::collections::{BTreeMap, BTreeSet};

use agent_cluster::{Assignment, KnownSize, MemberAssignment};
use k8s_openapi::api::core::v1::Pod;
use protocol::control::LaunchOrder;
use protocol::ids::{CommandNumber, GroupName, NodeName};
use protocol::workload::is_fixed;
use serde::Deserialize;

use crate::runtime::objects::pod_wait::is_stuck;
use crate::runtime::objects::pods::{destination, group_of, is_terminating, is_up, name_of, node_of};

/// The size of an attempt, as it is recorded.
#[derive(Debug, Clone, PartialEq, Deserialize, ::record::Record)]
#[serde(rename_all = "camelCase")]
#[n(name = "Size")]
pub(crate) struct AttemptSize {
    /// The number of the command that ordered this size.
    pub number: CommandNumber,
    /// The grace period of deleted pods, in ms.
    pub grace_ms: u64,
    /// The members that the attempt is to have.
    pub members: Vec<MemberAssignment>,
    /// Members that were ordered to leave and whose pods may still exist.
    pub leaving: Vec<MemberAssignment>,
    /// Members that were given up because their pods never started. They are kept until an order no
    /// longer includes them.
    pub missing: Vec<MemberAssignment>,
    /// The next member's rank by group. No rank is used twice, whoever assigns it.
    pub next: BTreeMap<GroupName, u32>,
}

/// The wanted state of a group of workers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WorkerTarget {
    /// The number of pods.
    pub replicas: u32,
    /// Existing pods that are to be deleted.
    pub to_delete: BTreeSet<String>,
    /// Nodes that have fewer pods than members.
    pub incomplete_nodes: BTreeSet<NodeName>,
}

/// A pod that a group waits for and that may never start. It keeps its name while the wait lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WorkerWait {
    /// The group.
    pub group: GroupName,
    /// The pod's name, or a number if the pod does not exist.
    pub pod: String,
}

impl AttemptSize {
    /// Returns the size after an order. Members that were given up before stay missing: who gave
    /// the order may not have known.
    pub(crate) fn after_order(order: AttemptSize, before: Option<&AttemptSize>) -> AttemptSize {
        let is_given_up = |member: &MemberAssignment| {
            before.is_some_and(|before| before.missing.iter().any(|missing| is_same(missing, member)))
        };
        let (missing, members): (Vec<_>, Vec<_>) = order.members.into_iter().partition(is_given_up);
        let mut next = before.map_or_else(BTreeMap::new, |before| before.next.clone());
        for member in [&members, &order.leaving, &missing].into_iter().flatten() {
            let next_rank = next.entry(member.group.clone()).or_insert(0);
            *next_rank = member.rank.saturating_add(1).max(*next_rank);
        }
        AttemptSize { members, missing, next, ..order }
    }

    /// Returns the size for the agent's capacity table. It includes missing members, which are
    /// reported as gone again.
    pub(crate) fn known(&self, order: &LaunchOrder) -> (Assignment, KnownSize) {
        let mut members = [&self.members[..], &self.missing].concat();
        members.sort_by_key(|m| (order.placement.iter().position(|placement| placement.group == m.group), m.rank));
        let AttemptSize { number, grace_ms, leaving, next, .. } = self.clone();
        (Assignment { members }, KnownSize { number, grace_ms, leaving, next })
    }

    /// Returns the order with the members of this size.
    pub(crate) fn applied_to(&self, order: &LaunchOrder) -> LaunchOrder {
        let members = self.members.clone();
        LaunchOrder { placement: Assignment { members }.placement(order), ..order.clone() }
    }

    fn members_of<'a>(&'a self, group: &'a GroupName) -> impl Iterator<Item = &'a MemberAssignment> {
        self.members.iter().filter(move |member| member.group == *group)
    }

    fn worker_groups(&self) -> BTreeSet<&GroupName> {
        self.members.iter().map(|member| &member.group).filter(|group| !is_fixed(group)).collect()
    }

    /// Returns the wanted state of each group of workers. `named` are the pods that the
    /// `RayCluster` already names for deletion.
    pub(crate) fn targets(
        &self,
        pods: &BTreeMap<String, Pod>,
        named: &BTreeSet<String>,
    ) -> BTreeMap<GroupName, WorkerTarget> {
        let targets = self.worker_groups().into_iter().map(|group| {
            let of_group = || pods.values().filter(|pod| group_of(pod) == Some(group.as_str()));
            let is_named = |pod: &&Pod| named.contains(name_of(pod));
            let staying = of_group().filter(|pod| !is_named(pod) && !is_terminating(pod));
            let mut workers = Workers::new(self.members_of(group), staying);
            let replicas = self.members_of(group).count();
            let leaving = self.leaving.iter().filter(|member| member.group == *group);
            let mut to_delete = workers.take_surplus(leaving, replicas);
            to_delete.extend(of_group().filter(is_named).map(|pod| name_of(pod).to_owned()));
            // KubeRay counts pods that somebody else deletes until they are gone. If they were not
            // named, it would delete others for them.
            let terminating: Vec<&Pod> = of_group().filter(|pod| is_terminating(pod) && !is_named(pod)).collect();
            if workers.pods.len() + terminating.len() > replicas {
                to_delete.extend(terminating.into_iter().map(|pod| name_of(pod).to_owned()));
            }
            let incomplete = workers.surplus.iter().filter(|(_, surplus)| **surplus < 0);
            let incomplete_nodes = incomplete.filter_map(|(node, _)| NodeName::new(*node).ok()).collect();
            let replicas = u32::try_from(replicas).unwrap_or(u32::MAX);
            (group.clone(), WorkerTarget { replicas, to_delete, incomplete_nodes })
        });
        targets.collect()
    }

    /// Returns the leaving members that are gone although these pods still have to go. Each pod accounts for the
    /// latest leaving member on its node. If there is none, it may be that of any member.
    pub(crate) fn departed<'p>(&self, remaining: impl IntoIterator<Item = &'p Pod>) -> Vec<MemberAssignment> {
        let mut departed = self.leaving.clone();
        for pod in remaining {
            let is_its_own = |member: &MemberAssignment| {
                group_of(pod) == Some(member.group.as_str()) && destination(pod) == Some(member.node.as_str())
            };
            let Some(position) = departed.iter().rposition(is_its_own) else { return vec![] };
            departed.remove(position);
        }
        departed
    }

    /// Returns the pods that may never start: those without a node or an image, and those that
    /// nobody creates.
    pub(crate) fn waits(&self, pods: &BTreeMap<String, Pod>) -> BTreeSet<WorkerWait> {
        let mut waits = BTreeSet::new();
        for group in self.worker_groups() {
            let of_group: Vec<&Pod> = pods.values().filter(|pod| group_of(pod) == Some(group.as_str())).collect();
            let stuck = of_group.iter().filter(|pod| !is_terminating(pod) && !is_up(pod) && is_stuck(pod));
            waits.extend(stuck.map(|pod| WorkerWait { group: group.clone(), pod: name_of(pod).to_owned() }));
            let missing = self.members_of(group).count().saturating_sub(of_group.len());
            waits.extend((0..missing).map(|index| WorkerWait { group: group.clone(), pod: index.to_string() }));
        }
        waits
    }

    /// Gives up `count` members of a group, but never so many that fewer than `launched` remain.
    /// Returns how many were given up.
    pub(crate) fn give_up(
        &mut self,
        group: &GroupName,
        count: usize,
        launched: u32,
        pods: &BTreeMap<String, Pod>,
    ) -> usize {
        let spare = self.members_of(group).count().saturating_sub(launched as usize);
        let of_group = pods.values().filter(|pod| group_of(pod) == Some(group.as_str()) && !is_terminating(pod));
        let workers = Workers::new(self.members_of(group), of_group.filter(|pod| node_of(pod).is_some()));
        let mut surplus: BTreeMap<String, i64> =
            workers.surplus.into_iter().map(|(node, surplus)| (node.to_owned(), surplus)).collect();
        let count = count.min(spare);
        for _ in 0..count {
            // The youngest member of a node without enough pods: the agent removes the youngest of
            // a node, too.
            let lacks_pod = |m: &MemberAssignment| surplus.get(m.node.as_str()).is_some_and(|surplus| *surplus < 0);
            let of_group = (0..self.members.len()).filter(|index| self.members[*index].group == *group);
            let youngest = of_group.max_by_key(|i| (lacks_pod(&self.members[*i]), self.members[*i].rank));
            let Some(index) = youngest else { break };
            let member = self.members.remove(index);
            *surplus.entry(member.node.to_string()).or_default() += 1;
            self.missing.push(member);
        }
        count
    }
}

fn is_same(one: &MemberAssignment, other: &MemberAssignment) -> bool {
    (&one.group, one.rank) == (&other.group, other.rank)
}

/// Pods of a group that nobody deletes.
struct Workers<'a> {
    /// Sorted with unbound pods first, then from youngest to oldest.
    pods: Vec<&'a Pod>,
    /// By node, the number of pods minus the number of members.
    surplus: BTreeMap<&'a str, i64>,
}

impl<'a> Workers<'a> {
    fn new(members: impl Iterator<Item = &'a MemberAssignment>, pods: impl Iterator<Item = &'a Pod>) -> Self {
        let mut pods: Vec<&Pod> = pods.collect();
        pods.sort_by_key(|pod| {
            (node_of(pod).is_none(), pod.metadata.creation_timestamp.as_ref().map(|at| at.0), name_of(pod))
        });
        pods.reverse();
        let mut surplus = BTreeMap::new();
        members.for_each(|member| *surplus.entry(member.node.as_str()).or_default() -= 1);
        pods.iter().filter_map(|pod| destination(pod)).for_each(|node| *surplus.entry(node).or_default() += 1);
        Self { pods, surplus }
    }

    fn has_surplus(&self, node: &str) -> bool {
        self.surplus.get(node).is_some_and(|surplus| *surplus > 0)
    }

    /// Takes out the pods to delete. First the youngest pod on the node of each leaving member,
    /// since that node's capacity is needed. Then pods beyond `replicas`: those without a node
    /// first, then those on nodes with a surplus.
    fn take_surplus<'m>(
        &mut self,
        leaving: impl Iterator<Item = &'m MemberAssignment>,
        replicas: usize,
    ) -> BTreeSet<String> {
        let mut taken = BTreeSet::new();
        let nodes = leaving.map(|member| member.node.as_str()).filter(|node| self.has_surplus(node));
        for node in nodes.collect::<Vec<_>>() {
            if self.has_surplus(node)
                && let Some(index) = self.pods.iter().position(|pod| destination(pod) == Some(node))
            {
                taken.insert(self.take(index));
            }
        }
        while self.pods.len() > replicas {
            let order = |pod: &Pod| match destination(pod) {
                None => 0,
                Some(node) if self.has_surplus(node) => 1,
                Some(_) => 2,
            };
            let Some(index) = (0..self.pods.len()).min_by_key(|index| order(self.pods[*index])) else { break };
            taken.insert(self.take(index));
        }
        taken
    }

    fn take(&mut self, index: usize) -> String {
        let pod = self.pods.remove(index);
        if let Some(surplus) = destination(pod).and_then(|node| self.surplus.get_mut(node)) {
            *surplus -= 1;
        }
        name_of(pod).to_owned()
    }
}
