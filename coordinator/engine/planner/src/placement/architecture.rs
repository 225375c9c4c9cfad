//! Keeps gangs off Arm nodes unless they ask for them. Most images exist for amd64 only, and fail on Arm with
//! `exec format error`.
//!
//! | a group | runs on |
//! |---|---|
//! | selects or tolerates an architecture, or names a model that only Arm machines have | whatever that allows |
//! | shares its image with a group that accepts only such models | Arm |
//! | shares its image with a group that accepts both kinds | both |
//! | otherwise | amd64 |
//!
//! A gang that could never run this way in a cluster that it permits gets any nodes.

use std::borrow::Cow;
use std::sync::Arc;

use protocol::ids::ClusterName;
use protocol::kubernetes::{ARCH, LabelRequirement, NodeTraits};
use protocol::sku::Sku;
use protocol::workload::{Framework, GroupNeed, WorkloadSpec};

use super::clusters::{ModelOrder, TargetCluster, TargetClusters};
use super::fit::{AllNodes, BestFit, Fit, fit};
use super::price::affordable_gangs;
use crate::capacity::NodeCapacity;
use crate::requirements::Requirements;
use crate::requirements::unmet_requirement;
use crate::state::Workload;

/// Returns a gang with its architecture as a selector, or `None` if it may use any nodes. `companion` is the only
/// cluster where it may run, if there is one.
pub(crate) fn with_architecture(
    targets: &mut TargetClusters<'_>,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
    companion: Option<&ClusterName>,
) -> Option<Vec<GroupNeed>> {
    let Cow::Owned(gang) = with_default(requirements.spec, gang) else { return None };
    let holds = |target| could_ever_hold(target, requirements, framework, &gang, companion);
    targets.values_mut().any(holds).then_some(gang)
}

/// Returns true if a gang permits a cluster, and may fit there once it is empty.
pub(super) fn could_ever_hold(
    target: &mut TargetCluster<'_>,
    requirements: &Requirements<'_>,
    framework: Framework,
    gang: &[GroupNeed],
    companion: Option<&ClusterName>,
) -> bool {
    let info = &target.cluster.info;
    if companion.is_some_and(|cluster| *cluster != info.name)
        || unmet_requirement(info, requirements, framework).is_some()
    {
        return false;
    }
    // After a restart, the frames of less suitable clusters may be the first to arrive.
    if target.frame.is_none() {
        return target.cluster.lost_since.is_none();
    }
    affordable_gangs(target, requirements.spec, gang).iter().any(|form| fits_empty(target, form, requirements.workload))
}

/// Returns true if a gang may fit in a cluster once it is empty.
pub(super) fn fits_empty(target: &mut TargetCluster<'_>, gang: &[GroupNeed], owner: Option<&Workload>) -> bool {
    let shapes = target.shapes(gang, ModelOrder::InOrder, owner);
    fit(target.empty(), &AllNodes, &shapes, &BestFit) != Fit::No
}

/// Returns a gang with the architectures of the table above.
fn with_default<'g>(spec: &WorkloadSpec, gang: &'g [GroupNeed]) -> Cow<'g, [GroupNeed]> {
    let has_one_image = spec.manifest.is_none();
    let is_arm_only = |need: &GroupNeed| !need.skus.is_empty() && need.skus.iter().all(Sku::is_arm_only);
    let selector = match has_one_image {
        true if gang.iter().any(is_arm_only) => LabelRequirement::arm(),
        true if gang.iter().any(has_own_architecture) => return Cow::Borrowed(gang),
        _ => LabelRequirement::not_arm(),
    };
    let mut gang = Cow::Borrowed(gang);
    for index in 0..gang.len() {
        if !has_own_architecture(&gang[index]) {
            select(&mut gang.to_mut()[index], selector.clone());
        }
    }
    gang
}

fn has_own_architecture(need: &GroupNeed) -> bool {
    let in_pod = need.constraints.as_deref().is_some_and(|pod| {
        let mut requirements = pod.selector.iter().chain(pod.terms.iter().flatten());
        requirements.any(|requirement| requirement.key == ARCH)
            || pod.tolerations.iter().any(|toleration| toleration.key.as_deref() == Some(ARCH))
    });
    in_pod || need.skus.iter().any(Sku::is_arm_only)
}

/// Keeps a group of a running workload on the architecture of these nodes, where its image is known to work.
pub(crate) fn keep_architecture<'n>(need: &mut GroupNeed, nodes: impl Iterator<Item = &'n NodeCapacity>) {
    let (arm, others): (Vec<_>, Vec<_>) =
        nodes.partition(|node| node.traits.as_deref().is_some_and(NodeTraits::is_arm));
    match (arm.is_empty(), others.is_empty()) {
        _ if has_own_architecture(need) => {}
        (true, _) => select(need, LabelRequirement::not_arm()),
        (false, true) => select(need, LabelRequirement::arm()),
        (false, false) => {}
    }
}

fn select(need: &mut GroupNeed, requirement: LabelRequirement) {
    Arc::make_mut(need.constraints.get_or_insert_default()).selector.push(requirement);
}
