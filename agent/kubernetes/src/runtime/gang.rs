//! The members that an attempt can't do without. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::LaunchOrder;
use protocol::workload::Framework;

use super::pods::group_of;
use super::run_policy::rules::{JobRules, Retrier};

/// The effect of a member's loss on its attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberRole {
    /// The attempt ends with it: a member of a batch gang, Ray's head or Spark's driver.
    Essential,
    /// It is replaced, and the attempt needs the replacement: a Ray worker in a group of fixed size, or a pod of
    /// a job whose kind is described by a definition.
    Replaceable,
    /// The attempt goes on without it: a Spark executor, a Ray worker in an elastic group, or a pod of a service.
    Dispensable,
}

/// The groups of an attempt.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Gang {
    /// True if nothing but a failure or its end makes a controller delete members.
    pub is_batch: bool,
    /// True if the coordinators end it once its GPUs are idle, which they do only while it counts as running.
    pub has_idle_timeout: bool,
    /// True for a Job with more completions than members, or whose controller replaces failed pods.
    pub has_later_completions: bool,
    /// True if it is elastic and its controller can't be told a size.
    pub is_sized_by_gate: bool,
    /// The rules of a Job that was handed in with a policy.
    pub job: Option<Arc<JobRules>>,
    /// The role of each group's members, and how many of them the attempt needs to go on.
    groups: BTreeMap<String, (MemberRole, u32)>,
}

impl Gang {
    pub(super) fn of(order: &LaunchOrder) -> Self {
        let framework = order.spec.framework().unwrap_or(Framework::Batch);
        let defined = order.spec.defined_kind();
        let has_operator = defined.is_some_and(|kind| !kind.is_pod());
        let groups = order.placement.iter().map(|placement| {
            let least = order.spec.elastic().find(|(group, ..)| **group == placement.group).map(|(_, least, _)| least);
            let needs = match (framework, placement.group.as_str(), least) {
                _ if order.spec.is_serving() => (MemberRole::Dispensable, 1),
                _ if has_operator => (MemberRole::Replaceable, placement.members()),
                (Framework::Batch, ..) | (Framework::Ray, "head", _) | (Framework::Spark, "driver", _) => {
                    (MemberRole::Essential, placement.members())
                }
                (Framework::Ray, _, None) => (MemberRole::Replaceable, placement.members()),
                (Framework::Ray, _, Some(least)) => (MemberRole::Dispensable, least),
                (Framework::Spark, _, least) => (MemberRole::Dispensable, least.unwrap_or(1).min(1)),
            };
            (placement.group.to_string(), needs)
        });
        let has_idle_timeout = order.spec.idle_timeout.is_some();
        let is_batch = framework == Framework::Batch && !has_operator;
        let object = order.spec.manifest.as_ref().filter(|_| is_batch && defined.is_none()).map(|job| job.object());
        let job = object.as_ref().and_then(|object| JobRules::of(order, &object["spec"])).map(Arc::new);
        let completions = match &job {
            Some(rules) => rules.completions.map(u64::from),
            None => object.and_then(|object| object["spec"]["completions"].as_u64()),
        };
        let replaces_pods = job.as_ref().is_some_and(|rules| rules.retrier == Retrier::Controller);
        let members = order.placement.iter().map(|placement| u64::from(placement.members())).sum();
        Self {
            is_batch,
            has_idle_timeout,
            has_later_completions: replaces_pods || completions > Some(members),
            job,
            is_sized_by_gate: framework == Framework::Spark && order.spec.elastic().next().is_some(),
            groups: groups.collect(),
        }
    }

    /// Returns the rules of a Job whose controller replaces failed pods while the others keep running.
    pub(super) fn independent_job(&self) -> Option<&JobRules> {
        self.job.as_deref().filter(|rules| rules.retrier == Retrier::Controller)
    }

    /// Returns true if it has several ranks, and no success rule for which its controller would delete some of them.
    pub(super) fn needs_all_ranks(&self) -> bool {
        self.is_batch
            && !self.has_later_completions
            && self.groups.values().map(|(_, members)| members).sum::<u32>() > 1
            && self.job.as_ref().is_none_or(|rules| rules.success_rules.is_empty())
    }

    /// Returns the role of a group's members. Groups without members at the launch are elastic.
    pub(super) fn role(&self, group: &str) -> MemberRole {
        self.groups.get(group).map_or(MemberRole::Dispensable, |(role, _)| *role)
    }

    /// Returns the role of a pod, or `None` if it is no member.
    pub(super) fn role_of(&self, pod: &Pod) -> Option<MemberRole> {
        group_of(pod).map(|group| self.role(group))
    }

    /// Returns true if a group's controller may create pods while the attempt runs, and replaces unscheduled ones.
    pub(super) fn gets_later_pods(&self, group: &str) -> bool {
        self.has_later_completions || self.role(group) != MemberRole::Essential
    }

    /// Returns how many members of a group the attempt needs to go on.
    pub(super) fn needed(&self, group: &str) -> u32 {
        self.groups.get(group).map_or(0, |(_, needed)| *needed)
    }
}
