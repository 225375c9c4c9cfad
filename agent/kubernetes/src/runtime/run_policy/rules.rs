//! The rules by which one attempt of a Job retries and ends.

use k8s_openapi::api::batch::v1::PodFailurePolicyRule;
use k8s_openapi::api::core::v1::Pod;
use protocol::control::LaunchOrder;
use protocol::placement::all_members;
use protocol::workload::{Framework, IndexSet, Restart, SuccessRule, WorkloadSpec};
use serde::Deserialize;
use serde_json::Value;

use crate::runtime::objects::pods::{conditions, containers};

/// The component that retries a failed pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retrier {
    /// The Job controller, while the other pods keep running.
    Controller,
    /// The coordinator, with another attempt. The pods are ranks, or a single index that runs as a task.
    Coordinator,
    /// Nobody: it is the only pod, and has no retries. Such a Job needs no scheduling gate.
    Nobody,
}

/// The action of a rule in `podFailurePolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Action {
    Count,
    Ignore,
    FailIndex,
    FailJob,
}

/// The author's fields, less what earlier attempts have done.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct JobRules {
    pub retrier: Retrier,
    /// `None` for a work queue.
    pub completions: Option<u32>,
    pub is_indexed: bool,
    pub backoff_limit: u32,
    pub backoff_limit_per_index: Option<u32>,
    pub max_failed_indexes: Option<u32>,
    pub success_rules: Vec<SuccessRule>,
    /// True if the pods get `restartPolicy: OnFailure`.
    pub restarts_on_failure: bool,
    /// True if that or a container's own rules make the kubelet restart the program.
    pub restarts_containers: bool,
    failure_rules: Vec<PodFailurePolicyRule>,
}

impl JobRules {
    /// Reads the rules of an order whose Job has this `spec`. Returns `None` if its workload has no policy.
    pub(crate) fn for_order(order: &LaunchOrder) -> Option<Self> {
        if !runs_as_jobs(&order.spec) {
            return None;
        }
        let policy = order.spec.run_policy()?;
        let job = order.spec.manifest.as_ref()?.object();
        let spec = &job["spec"];
        let is_task = order.task.as_ref().is_some_and(|task| task.is_job_index);
        let is_independent = policy.restart == Restart::Independent && !is_task;
        let earlier = order.progress.as_deref().filter(|_| is_independent);
        let succeeded = earlier.filter(|_| !policy.is_indexed).map_or(0, |earlier| earlier.succeeded);
        let completions = if is_task { Some(1) } else { policy.completions.map(|all| all.saturating_sub(succeeded)) };
        let failed = earlier.map_or(0, |earlier| earlier.failed);
        let pod = &spec["template"]["spec"];
        // Kubernetes would reject the two together. Replacing pods honours both.
        let restarts_on_failure =
            is_independent && pod["restartPolicy"] == "OnFailure" && spec["podFailurePolicy"].is_null();
        let mut rules = Self {
            retrier: if is_independent { Retrier::Controller } else { Retrier::Coordinator },
            completions,
            is_indexed: policy.is_indexed && !is_task,
            backoff_limit: policy.backoff_limit.unwrap_or(0).saturating_sub(failed),
            backoff_limit_per_index: policy.backoff_limit_per_index,
            max_failed_indexes: policy.max_failed_indexes,
            success_rules: if is_task { vec![] } else { policy.success_rules.clone() },
            restarts_on_failure,
            restarts_containers: restarts_on_failure || has_restart_rules(pod),
            failure_rules: Vec::deserialize(&spec["podFailurePolicy"]["rules"]).unwrap_or_default(),
        };
        let is_single = completions.unwrap_or(1) == 1 && all_members(&order.placement) == 1;
        if is_independent && is_single && !rules.tolerates_failures() {
            rules.retrier = Retrier::Nobody;
        }
        Some(rules)
    }

    /// Returns true if the Job may survive a failure of its program.
    pub(crate) fn tolerates_failures(&self) -> bool {
        self.backoff_limit > 0
            || self.backoff_limit_per_index.is_some()
            || self.restarts_on_failure
            || !self.failure_rules.is_empty()
    }

    /// Returns true if these indexes meet a rule of `successPolicy`.
    pub(crate) fn is_success(&self, completed: &IndexSet) -> bool {
        self.success_rules.iter().any(|rule| rule.is_met(rule.matches(completed)))
    }

    /// Returns the action of the first rule that matches a pod.
    pub(crate) fn action_for(&self, pod: &Pod) -> Option<Action> {
        self.failure_rules.iter().filter(|rule| matches(rule, pod)).find_map(action_of)
    }

    /// Returns true if the author wants evictions to count as failures.
    pub(crate) fn counts_disruptions(&self) -> bool {
        let first = self.failure_rules.iter().find(|rule| patterns(rule).any(|p| p == ("DisruptionTarget", "True")));
        first.and_then(action_of).is_some_and(|action| action != Action::Ignore)
    }
}

fn has_restart_rules(pod: &Value) -> bool {
    let mut all = ["initContainers", "containers"].into_iter().filter_map(|kind| pod[kind].as_array()).flatten();
    all.any(|container| container["restartPolicy"] == "OnFailure" || !container["restartPolicyRules"][0].is_null())
}

fn action_of(rule: &PodFailurePolicyRule) -> Option<Action> {
    match rule.action.as_str() {
        "Count" => Some(Action::Count),
        "Ignore" => Some(Action::Ignore),
        "FailIndex" => Some(Action::FailIndex),
        "FailJob" => Some(Action::FailJob),
        _ => None,
    }
}

/// Returns the type and status of each condition that a rule names.
fn patterns(rule: &PodFailurePolicyRule) -> impl Iterator<Item = (&str, &str)> {
    let all = rule.on_pod_conditions.iter().flatten();
    all.map(|pattern| {
        (pattern.type_.as_str(), if pattern.status.is_empty() { "True" } else { pattern.status.as_str() })
    })
}

fn matches(rule: &PodFailurePolicyRule, pod: &Pod) -> bool {
    let Some(wanted) = &rule.on_exit_codes else {
        return patterns(rule).any(|(kind, status)| conditions(pod).any(|c| c.type_ == kind && c.status == status));
    };
    containers(pod)
        .filter(|container| wanted.container_name.as_ref().is_none_or(|name| *name == container.name))
        .filter_map(|container| Some(container.state.as_ref()?.terminated.as_ref()?.exit_code))
        .any(|code| code != 0 && wanted.values.contains(&code) == (wanted.operator == "In"))
}

/// Returns true if the agent creates Kubernetes' own Jobs for a workload.
pub(crate) fn runs_as_jobs(spec: &WorkloadSpec) -> bool {
    spec.framework() == Ok(Framework::Batch) && spec.defined_kind().is_none()
}
