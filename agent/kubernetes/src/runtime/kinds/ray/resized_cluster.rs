//! Changes the number of workers in the `RayCluster` that KubeRay created from an attempt's
//! `RayJob`. KubeRay ignores changes of the `RayJob` itself.
//!
//! A changed template only affects new pods, which it may send to other nodes: KubeRay replaces
//! existing pods only if an upgrade strategy says so, and there is none.

use std::collections::BTreeMap;

use protocol::ids::GroupName;
use serde_json::{Value, json};

use crate::runtime::layout::manifests::Manifests;
use crate::runtime::layout::pod::affinity::prefer_nodes;
use crate::runtime::objects::kind::Kind;
use crate::runtime::records::size::WorkerTarget;

/// Returns the cluster with these targets, and with the affinity of `manifests`, which are laid out
/// for the new size. Returns `None` if the cluster has these targets already.
pub(crate) fn resized_cluster(
    mut cluster: Value,
    targets: &BTreeMap<GroupName, WorkerTarget>,
    manifests: &Manifests,
) -> Option<Value> {
    let job = manifests.objects.iter().find(|m| m.kind == Kind::RayJob)?;
    let laid_out = job.object.pointer("/spec/rayClusterSpec/workerGroupSpecs").and_then(Value::as_array)?;
    let mut changed = false;
    for group in cluster.pointer_mut("/spec/workerGroupSpecs").and_then(Value::as_array_mut)? {
        let target = targets.iter().find(|(name, _)| group["groupName"] == name.as_str());
        let Some((_, target)) = target else { continue };
        let counts = ["replicas", "minReplicas", "maxReplicas"];
        let is_named = |name: &String| named_pods(group).any(|known| known == name);
        if counts.iter().all(|count| group[*count] == target.replicas) && target.to_delete.iter().all(is_named) {
            continue;
        }
        changed = true;
        counts.iter().for_each(|count| group[*count] = json!(target.replicas));
        // KubeRay subtracts these pods before it counts. Pods that are gone need not be named any
        // more.
        group["scaleStrategy"] = json!({"workersToDelete": target.to_delete});
        let new_group = laid_out.iter().find(|new| new["groupName"] == group["groupName"]);
        if let Some(affinity) = new_group.and_then(|new| new.pointer("/template/spec/affinity")) {
            let mut affinity = affinity.clone();
            prefer_nodes(&mut affinity, target.incomplete_nodes.iter());
            group["template"]["spec"]["affinity"] = affinity;
        }
    }
    changed.then_some(cluster)
}

/// Returns the pods that a `RayCluster` names for deletion.
pub(crate) fn pods_named_for_deletion(cluster: &Value) -> impl Iterator<Item = &str> {
    cluster.pointer("/spec/workerGroupSpecs").and_then(Value::as_array).into_iter().flatten().flat_map(named_pods)
}

fn named_pods(group: &Value) -> impl Iterator<Item = &str> {
    group
        .pointer("/scaleStrategy/workersToDelete")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
}
