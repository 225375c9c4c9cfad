//! The members that an attempt can't do without. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::ids::GroupName;
use protocol::workload::WorkloadSpec;

use crate::runtime::objects::pods::group_of;
use crate::runtime::run_policy::rules::{JobRules, Retrier};

/// The effect of a member's loss on its attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberRole {
    /// The attempt ends with it: a member of a batch gang, Ray's head or Spark's driver.
    Essential,
    /// It is replaced, and the attempt needs the replacement: a Ray worker in a group of fixed size, or a pod of
    /// a job whose kind is described by a definition.
    Replaceable,
    /// The attempt goes on without it: a Spark executor, a Ray worker in an elastic group, or a pod of a service.
    Dispensable,
}

/// The needs of one group of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct GroupRole {
    pub role: MemberRole,
    /// The number of members without which the attempt can't go on.
    pub needed: u32,
}

impl GroupRole {
    /// Returns the role of a group whose members are all needed.
    pub(crate) fn whole(role: MemberRole, placement: &GroupPlacement) -> Self {
        Self { role, needed: placement.members() }
    }
}

/// Returns the smallest size of a group, if the group is elastic.
pub(crate) fn elastic_minimum(spec: &WorkloadSpec, group: &GroupName) -> Option<u32> {
    let (_, minimum, _) = spec.elastic().find(|(name, ..)| *name == group)?;
    Some(minimum)
}

/// The groups of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Gang {
    /// True if nothing but a failure or its end makes a controller delete members.
    pub keeps_its_members: bool,
    /// True if the coordinators end it once its GPUs are idle, which they do only while it counts as running.
    pub has_idle_timeout: bool,
    /// True for a Job with more completions than members, or whose controller replaces failed pods.
    pub has_later_completions: bool,
    /// True if it is elastic and its controller can't be told a size.
    pub is_sized_by_gate: bool,
    /// The rules of a Job that was handed in with a policy.
    pub job: Option<Arc<JobRules>>,
    /// True if one member creates the others after its own start, as Spark's driver does.
    pub has_driver: bool,
    pub groups: BTreeMap<String, GroupRole>,
}

impl Gang {
    /// Returns a gang with these roles, whose controller has no special rules.
    pub(crate) fn new(order: &LaunchOrder, role: impl Fn(&GroupPlacement) -> GroupRole) -> Self {
        Self {
            keeps_its_members: false,
            has_idle_timeout: order.spec.idle_timeout.is_some(),
            has_later_completions: false,
            is_sized_by_gate: false,
            job: None,
            has_driver: false,
            groups: order.placement.iter().map(|placement| (placement.group.to_string(), role(placement))).collect(),
        }
    }

    /// Returns the rules of a Job whose controller replaces failed pods while the others keep running.
    pub(crate) fn independent_job(&self) -> Option<&JobRules> {
        self.job.as_deref().filter(|rules| rules.retrier == Retrier::Controller)
    }

    /// Returns true if it has several ranks, and no success rule for which its controller would delete some of them.
    pub(crate) fn needs_all_ranks(&self) -> bool {
        self.keeps_its_members
            && !self.has_later_completions
            && self.groups.values().map(|group| group.needed).sum::<u32>() > 1
            && self.job.as_ref().is_none_or(|rules| rules.success_rules.is_empty())
    }

    /// Returns the role of a group's members. Groups without members at the launch are elastic.
    pub(crate) fn role(&self, group: &str) -> MemberRole {
        self.groups.get(group).map_or(MemberRole::Dispensable, |group| group.role)
    }

    /// Returns the role of a pod, or `None` if it is no member.
    pub(crate) fn role_of(&self, pod: &Pod) -> Option<MemberRole> {
        group_of(pod).map(|group| self.role(group))
    }

    /// Returns true if a group's controller may create pods while the attempt runs, and replaces unscheduled ones.
    pub(crate) fn gets_later_pods(&self, group: &str) -> bool {
        self.has_later_completions || self.role(group) != MemberRole::Essential
    }

    /// Returns how many members of a group the attempt needs to go on.
    pub(crate) fn needed(&self, group: &str) -> u32 {
        self.groups.get(group).map_or(0, |group| group.needed)
    }
}
