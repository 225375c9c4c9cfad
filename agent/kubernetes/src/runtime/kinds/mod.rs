//! The code of single kinds. A kind is a definition (`protocol::kinds`), which may name a [`Hook`]. Each folder here has
//! the hooks for one operator, and the rest of the runtime reaches them only through this file and that trait.
//!
//! Most kinds, such as PyTorchJob, have no hook, and only a file in `protocol/types/src/kinds/definitions/`.

pub(super) mod hook;
pub(super) mod job;
pub(super) mod ray;
pub(super) mod spark;
mod train_job;

use agent_runtime::{FrameworkCheck, members};
use k8s_openapi::api::core::v1::Pod;
use protocol::control::LaunchOrder;
use protocol::kinds::Hook as HookName;
use protocol::workload::{Framework, WorkloadSpec};

use self::hook::Hook;
use super::api_client::ApiClient;
use super::judge::hook::JudgeHook;
use super::layout::gang::Gang;
use super::layout::hook::LayoutHook;
use super::objects::pods::{label, member_name};

/// The hook of the kinds that need no code.
struct DefinitionOnly;

impl LayoutHook for DefinitionOnly {}
impl JudgeHook for DefinitionOnly {}
impl Hook for DefinitionOnly {}

/// Returns the hook that a definition names.
pub(super) fn hook_named(name: Option<HookName>) -> &'static dyn Hook {
    match name {
        Some(HookName::Job) => &job::JobHook,
        Some(HookName::RayJob) => &ray::RayJobHook,
        Some(HookName::RayCluster) => &ray::cluster::RayClusterHook,
        Some(HookName::Spark) => &spark::SparkHook,
        Some(HookName::TrainJob) => &train_job::TrainJobHook,
        None => &DefinitionOnly,
    }
}

/// Returns the hook of a workload's kind.
pub(super) fn hook_for(spec: &WorkloadSpec) -> &'static dyn Hook {
    // The layout reports a workload that has no framework.
    let kind = spec.defined_kind().unwrap_or_else(|| spec.framework().unwrap_or(Framework::Batch).kind());
    hook_named(kind.hook)
}

/// Returns the roles of an order's members.
pub(super) fn gang_for(order: &LaunchOrder) -> Gang {
    hook_for(&order.spec).gang(order)
}

/// Finds out which frameworks the cluster can run.
pub(super) async fn check_frameworks(api: &ApiClient) -> Vec<FrameworkCheck> {
    let batch = FrameworkCheck { framework: Framework::Batch, missing: None, takes_manifests: true };
    vec![ray::launch::check_cluster(api).await, spark::launch::check_cluster(api).await, batch]
}

/// Returns true if a submitter prints the output of this pod's program. Logs are also read without an attempt's record,
/// so only the pod can tell.
pub(super) fn prints_through_submitter(pod: &Pod) -> bool {
    label(pod, ray::CLUSTER_LABEL).is_some()
}

/// Returns a member's index in its group, if its pod tells.
pub(super) fn index_of(pod: &Pod) -> Option<u32> {
    let number = |key: &str| label(pod, key)?.parse::<u32>().ok();
    if let Some(executor) = number(spark::EXECUTOR_LABEL) {
        return executor.checked_sub(1);
    }
    // Ray's workers have no numbers.
    if label(pod, ray::CLUSTER_LABEL).is_some() {
        return None;
    }
    // A member with a Job of its own has the index in its name.
    match members::of_name(member_name(pod)?) {
        Some((_, index)) => Some(index),
        None => number(job::task::COMPLETION_INDEX),
    }
}
