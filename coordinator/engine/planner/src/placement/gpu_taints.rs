//! Keeps jobs without GPUs off nodes that are tainted for GPUs, where their cpu and memory would strand devices.
//!
//! A job's own tolerations still count, and agents don't report taints that they tolerate for all jobs. A gang that
//! could never run on the other nodes of the clusters that it permits gets any nodes.

use std::sync::Arc;

use protocol::ids::{ClusterName, UnixMs};
use protocol::workload::{Framework, GroupNeed};

use super::architecture::{could_ever_hold, fits_empty};
use super::clusters::{TargetCluster, TargetClusters};
use crate::requirements::Requirements;
use crate::state::Workload;

/// Returns a gang that honors GPU taints, or `None` if it may ignore them. `companion` is the only cluster where it
/// may run, if there is one. The gang must have its architecture already: a GPU node is better than one on which
/// the image fails.
pub(crate) fn off_gpu_nodes(
    targets: &mut TargetClusters<'_>,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
    companion: Option<&ClusterName>,
    now: UnixMs,
) -> Option<Vec<GroupNeed>> {
    if has_gpus(gang) {
        return None;
    }
    let gang = honoring_taints(gang);
    let holds = |target: &mut TargetCluster<'_>| {
        !requirements.workload.is_some_and(|workload| lacks_object(target, workload, &gang, now))
            && could_ever_hold(target, requirements, framework, &gang, companion)
    };
    targets.values_mut().any(holds).then_some(gang)
}

/// Does the same as [`off_gpu_nodes`] for members of a running workload, which stay in its cluster.
pub(crate) fn keep_off_gpu_nodes(target: &mut TargetCluster<'_>, workload: &Workload, members: &mut [GroupNeed]) {
    if !target.profiles().has_gpu_taints() || has_gpus(&workload.spec.gang()) {
        return;
    }
    let mut narrowed = honoring_taints(members);
    if fits_empty(target, &narrowed, Some(workload)) {
        members.swap_with_slice(&mut narrowed);
    }
}

/// An elastic group counts even while it has no members.
fn has_gpus(gang: &[GroupNeed]) -> bool {
    gang.iter().any(|need| need.each.gpu_milli > 0)
}

fn honoring_taints(gang: &[GroupNeed]) -> Vec<GroupNeed> {
    let mut gang = gang.to_vec();
    for need in &mut gang {
        Arc::make_mut(need.constraints.get_or_insert_default()).honors_gpu_taints = true;
    }
    gang
}

/// Returns true if a cluster lacks an object of the workload, such as a volume claim or a Secret. Waiting for that
/// cluster's nodes would be in vain.
fn lacks_object(target: &TargetCluster<'_>, workload: &Workload, gang: &[GroupNeed], now: UnixMs) -> bool {
    let cluster = &target.cluster.info.name;
    let last_here = workload.attempts.iter().rfind(|attempt| attempt.cluster == *cluster);
    // Once the workload may return to the cluster, it must not get the GPU nodes there.
    let is_avoided = || workload.avoids(now).clusters.contains_key(cluster);
    (last_here.is_some_and(|attempt| attempt.lacked_object) && is_avoided())
        || target.unusable_object(workload, gang).is_some()
}
