//! Finds the pods that print a program's output, and those that a client means by the number of a worker.

use std::collections::BTreeMap;

use agent_runtime::members;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::ids::{AttemptId, GroupName};
use protocol::log_excerpt::has_worker_logs;
use protocol::workload::is_fixed;

use super::job_workers::JobWorkers;
use crate::kube::labels::{GROUP, ROLE, attempt_selector};
use crate::runtime::api_client::ApiClient;
use crate::runtime::kinds::{self, index_of};
use crate::runtime::log_store::output::LogError;
use crate::runtime::log_store::source::{Source, runs};
use crate::runtime::objects::pods::{group_of, is_terminating, label, name_of, phase};

/// Returns all pods of an attempt.
pub(crate) async fn list_pods(
    api: &ApiClient,
    namespace: Option<&str>,
    attempt: AttemptId,
) -> Result<Vec<Pod>, LogError> {
    let pods: Api<Pod> = match namespace {
        Some(namespace) => Api::namespaced(api.client(), namespace),
        None => Api::all(api.client()),
    };
    let listed = api.pages(&pods, &attempt_selector(attempt)).await;
    Ok(listed.map_err(|error| LogError::Cluster(error.to_string()))?.0)
}

/// A pod with the name of its member.
pub(crate) struct MemberPod {
    pub name: String,
    pub pod: Pod,
}

/// Returns the pods that a worker stands for, as its log does. Without one: the head or the driver, or else all members.
pub(crate) fn pods_of_worker(mut all: Vec<Pod>, order: &LaunchOrder, worker: Option<u32>) -> Vec<Pod> {
    let placement = &order.placement;
    match (worker, JobWorkers::for_order(order)) {
        (Some(_), Some(job)) => job.select(all, worker).into_iter().map(|(_, pod)| pod).collect(),
        (Some(number), None) => Vec::from_iter(workers(all, order).remove(&number).map(|member| member.pod)),
        (None, _) if placement.iter().any(|group| is_fixed(&group.group)) => {
            // Ray's submitter has a role.
            all.retain(|pod| {
                label(pod, ROLE).is_none() && placement.iter().any(|own| is_fixed(&own.group) && is_of(pod, own))
            });
            all
        }
        (None, _) => members_by_name(all, placement).into_iter().map(|member| member.pod).collect(),
    }
}

/// Returns the pods of all workers by their numbers, unless they are a Job's.
pub(crate) fn workers(mut all: Vec<Pod>, order: &LaunchOrder) -> BTreeMap<u32, MemberPod> {
    if order.spec.defined_kind().is_some() {
        return (0..).zip(workers_by_name(all, &order.placement)).collect();
    }
    let mut workers = BTreeMap::new();
    let mut first = 0;
    for own in order.placement.iter().filter(|own| !is_fixed(&own.group)) {
        let pods = all.extract_if(.., |pod| is_of(pod, own)).collect();
        let is_own = |index: &u32| members::worker(order, first + index).is_some_and(|(group, _)| *group == own.group);
        let members = group_pods(pods, &own.group).into_iter().filter(|(index, _)| is_own(index));
        workers.extend(members.map(|(index, member)| (first + index, member)));
        first += own.members();
    }
    workers
}

fn workers_by_name(all: Vec<Pod>, placement: &[GroupPlacement]) -> impl Iterator<Item = MemberPod> {
    let is_worker = |member: &MemberPod| placement.iter().any(|own| is_of(&member.pod, own) && !is_fixed(&own.group));
    members_by_name(all, placement).into_iter().filter(is_worker)
}

/// Returns the pods that print the program's output: Ray's submitter, which prints the log of the
/// job's driver, or Spark's driver. In other frameworks, all members.
fn program_pods(pods: Vec<Pod>) -> Vec<MemberPod> {
    let is_main = |pod: &Pod| label(pod, ROLE).is_some() || label(pod, GROUP).is_some_and(|group| group == "driver");
    let has_submitter = pods.iter().any(kinds::prints_through_submitter);
    let has_main = has_submitter || pods.iter().any(is_main);
    let mut members: Vec<MemberPod> = pods
        .into_iter()
        .filter(|pod| !has_main || is_main(pod))
        .map(|pod| {
            let index = index_of(&pod).map(|index| index.to_string()).unwrap_or_default();
            MemberPod { name: format!("{}-{index}", label(&pod, GROUP).unwrap_or_default()), pod }
        })
        .collect();
    if has_submitter {
        // A submitter that replaces another prints the whole log again.
        members = members
            .into_iter()
            .max_by_key(|member| member.pod.metadata.creation_timestamp.as_ref().map(|at| at.0))
            .into_iter()
            .collect();
    }
    members.sort_by_key(|member| member.pod.metadata.name.clone());
    members
}

/// Orders pods by group, and by the numbers in their names. Those that were replaced come last.
fn members_by_name(mut pods: Vec<Pod>, placement: &[GroupPlacement]) -> Vec<MemberPod> {
    pods.sort_by_cached_key(|pod| {
        let parts: Vec<_> = name_of(pod).split('-').map(|part| (part.parse::<u64>().ok(), part.to_owned())).collect();
        (is_terminating(pod) || phase(pod) == "Failed", placement.iter().position(|own| is_of(pod, own)), parts)
    });
    pods.into_iter().map(|pod| MemberPod { name: name_of(&pod).to_owned(), pod }).collect()
}

fn is_of(pod: &Pod, placement: &GroupPlacement) -> bool {
    group_of(pod) == Some(placement.group.as_str())
}

/// Returns the pods of a group's members by their indices.
fn group_pods(pods: Vec<Pod>, group: &GroupName) -> BTreeMap<u32, MemberPod> {
    let mut members: Vec<(u32, Pod)> = pods
        .into_iter()
        .filter(|pod| label(pod, GROUP).as_deref() == Some(group.as_str()))
        .map(|pod| (index_of(&pod).unwrap_or(u32::MAX), pod))
        .collect();
    // Ray's workers have no numbers. They are ordered by age, so that new ones don't change the
    // index of others, and then by name.
    members.sort_by_key(|(index, pod)| {
        (*index, pod.metadata.creation_timestamp.as_ref().map(|at| at.0), pod.metadata.name.clone())
    });
    let is_numbered = members.iter().any(|(index, _)| *index != u32::MAX);
    // The oldest pod with an index is inserted last, and so wins.
    let members = members.into_iter().enumerate().rev().filter(|(_, (own, _))| !is_numbered || *own != u32::MAX);
    let member = |(position, (own, pod))| {
        let index = if is_numbered { own } else { position as u32 };
        (index, MemberPod { name: format!("{group}-{index}"), pod })
    };
    members.map(member).collect()
}

/// Returns the runs of the main containers among an attempt's pods. Those of one member are in the order of their age.
pub(super) fn log_sources(order: Option<&LaunchOrder>, pods: Vec<Pod>) -> Vec<Source> {
    let of_member = |member: &MemberPod, worker, is_in_main, is_named| {
        let is_submitter = label(&member.pod, ROLE).is_some();
        let own = |run| Source { member: member.name.clone(), worker, is_in_main, is_named, is_submitter, ..run };
        Vec::from_iter(runs(&member.pod, None).into_iter().map(own))
    };
    if let Some(job) = order.and_then(JobWorkers::for_order) {
        let of_pod = |(worker, pod)| of_member(&job.member(worker, pod), Some(worker as u32), true, job.count > 1);
        return job.select(pods, None).into_iter().flat_map(of_pod).collect();
    }
    let numbered = order.map(|order| workers(pods.clone(), order)).unwrap_or_default();
    let mut others: BTreeMap<String, (u32, MemberPod)> =
        numbered.into_iter().map(|(number, member)| (name_of(&member.pod).to_owned(), (number, member))).collect();
    let defined = order.filter(|order| order.spec.defined_kind().is_some());
    let main = match defined {
        Some(order) => members_by_name(pods, &order.placement),
        None => program_pods(pods),
    };
    // Some pods may not exist yet.
    let merged = order.filter(|order| defined.is_some() || !has_worker_logs(&order.spec));
    let planned: u32 = merged.iter().flat_map(|order| &order.placement).map(GroupPlacement::members).sum();
    let is_named = main.len() > 1 || planned > 1;
    let mut sources = vec![];
    for member in &main {
        let worker = others.remove(name_of(&member.pod)).map(|(number, _)| number);
        sources.extend(of_member(member, worker, true, is_named));
    }
    let mut others = Vec::from_iter(others.into_values());
    others.sort_by_key(|(number, _)| *number);
    sources.extend(others.iter().flat_map(|(number, member)| of_member(member, Some(*number), false, false)));
    sources
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use agent_runtime::guard::plan::MEMBER;
    use serde_json::{Value, json};

    use super::*;
    use crate::runtime::kinds::job::task::COMPLETION_INDEX;

    fn pod(name: &str, group: &str, more: (&str, &str), member: &str) -> Pod {
        let mut labels = json!({GROUP: group});
        labels[more.0] = json!(more.1);
        let env: Value = json!([{"name": MEMBER, "value": member}]);
        let spec = json!({"containers": [{"name": "main", "env": env}]});
        serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}, "spec": spec})).unwrap()
    }

    fn found(pods: &[Pod], group: &str, index: u32) -> Option<String> {
        group_pods(pods.to_vec(), &GroupName::new(group).unwrap())
            .remove(&index)
            .and_then(|member| member.pod.metadata.name)
    }

    #[test]
    fn worker_pods_are_found_by_framework_metadata() {
        let batch = [
            pod("b", "w", (COMPLETION_INDEX, "10"), "w-$(RANK)"),
            pod("a", "w", (COMPLETION_INDEX, "2"), "w-$(RANK)"),
            pod("c", "x", (COMPLETION_INDEX, "0"), "x-0"),
            pod("d", "x", (COMPLETION_INDEX, "0"), "x-1"),
        ];
        assert_eq!(found(&batch, "w", 2).as_deref(), Some("a"));
        assert_eq!(found(&batch, "w", 10).as_deref(), Some("b"));
        assert_eq!(found(&batch, "x", 1).as_deref(), Some("d"));
        assert_eq!(found(&batch, "w", 0), None, "it has no pod");
        let names: Vec<String> = program_pods(batch.to_vec()).into_iter().map(|member| member.name).collect();
        assert_eq!(names, ["w-2", "w-10", "x-0", "x-1"]);
        let spark = [pod("e2", "e", ("spark-exec-id", "2"), "e"), pod("e1", "e", ("spark-exec-id", "1"), "e")];
        assert_eq!(found(&spark, "e", 0).as_deref(), Some("e1"));
        let ray = [
            pod("rz", "train-7", ("ray.io/cluster", "c"), "train-7"),
            pod("ra", "train-7", ("ray.io/cluster", "c"), "train-7"),
        ];
        assert_eq!(found(&ray, "train-7", 1).as_deref(), Some("rz"));
        assert_eq!(found(&ray, "train-7", 2), None);
        let made = |mut pod: Pod, at: &str| {
            pod.metadata.creation_timestamp = serde_json::from_value(json!(at)).unwrap();
            pod
        };
        let [z, a] = ray.map(|pod| made(pod, "2026-01-01T00:00:00Z"));
        let later = made(pod("rb", "train-7", ("ray.io/cluster", "c"), "train-7"), "2026-01-01T00:01:00Z");
        let grown = [later, z, a];
        assert_eq!(
            [0, 1, 2].map(|n| found(&grown, "train-7", n).unwrap()),
            ["ra", "rz", "rb"],
            "the newest is the last"
        );
    }
}
