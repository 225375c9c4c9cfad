//! The workers of a submitted Job, whose pods come and go within an attempt.
//!
//! A worker is a completion, not a place in the gang. Its log has all its tries, the oldest first.

use std::collections::VecDeque;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::LaunchOrder;
use protocol::ids::GroupName;
use protocol::workload::Framework;

use super::selection::MemberPod;
use crate::runtime::objects::pods::{completion_index, phase};

/// The workers of a Job with a run policy.
pub(crate) struct JobWorkers {
    group: GroupName,
    pub count: usize,
}

impl JobWorkers {
    /// Returns `None` for other workloads.
    pub(crate) fn for_order(order: &LaunchOrder) -> Option<Self> {
        let policy = order.spec.run_policy().filter(|_| order.spec.framework() == Ok(Framework::Batch))?;
        let placement = order.placement.first()?;
        let is_one_index = order.task.as_ref().is_some_and(|task| task.is_job_index);
        let completions = policy.completions.filter(|_| !is_one_index).unwrap_or(1);
        Some(Self { group: placement.group.clone(), count: completions.max(placement.members()).max(1) as usize })
    }

    /// Names a pod after its worker.
    pub(crate) fn member(&self, worker: usize, pod: Pod) -> MemberPod {
        MemberPod { name: format!("{}-{worker}", self.group), pod }
    }

    /// Returns the pods of one worker or of all, by age and with their workers. Pods without an index are numbered by
    /// age, and those beyond the number of workers continue the failed ones.
    pub(crate) fn select(&self, mut pods: Vec<Pod>, wanted: Option<u32>) -> Vec<(usize, Pod)> {
        pods.sort_by_cached_key(|pod| (pod.metadata.creation_timestamp.clone(), pod.metadata.name.clone()));
        let mut failed = VecDeque::new();
        let numbered = pods.into_iter().enumerate().map(|(position, pod)| {
            let worker = match completion_index(&pod) {
                Some(index) => index,
                None if position < self.count => position,
                None => failed.pop_front().unwrap_or(position),
            } % self.count;
            if phase(&pod) == "Failed" {
                failed.push_back(worker);
            }
            (worker, pod)
        });
        numbered.filter(|(worker, _)| wanted.is_none_or(|wanted| wanted as usize == *worker)).collect()
    }
}
