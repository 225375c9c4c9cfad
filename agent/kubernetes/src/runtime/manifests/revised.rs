//! Gives a live object a new revision of its manifest.

use protocol::kinds::set_at;
use serde_json::Value;

use super::super::labels::{GROUP, TEMPLATES};
use super::fields::merge;

/// Returns a RayService's cluster with the service's numbers of workers, or `None` if it has them. KubeRay passes on all
/// changes but these. Groups of an earlier revision keep their size until they are replaced.
pub(in crate::runtime) fn with_counts_of(service: &Value, mut cluster: Value) -> Option<Value> {
    let before = cluster.clone();
    let wanted = service["spec"]["rayClusterConfig"]["workerGroupSpecs"].as_array()?;
    let label = |group: &Value| group["template"]["metadata"]["labels"][GROUP].clone();
    for group in cluster.pointer_mut("/spec/workerGroupSpecs")?.as_array_mut()? {
        let Some(new) = wanted.iter().find(|new| label(new) == label(group)) else { continue };
        for (count, default) in [("replicas", 0), ("minReplicas", 0), ("maxReplicas", i32::MAX)] {
            group[count] = new.get(count).cloned().unwrap_or(default.into());
        }
    }
    (cluster != before).then_some(cluster)
}

/// Returns the live object with the specification, labels and annotations of a newly laid out one. Templates that their
/// author has not changed stay as they are: other nodes or another release of the agent must not start a rollout.
pub(in crate::runtime) fn revised(mut live: Value, mut new: Value) -> Value {
    let fingerprints = |object: &Value| {
        let text = object["metadata"]["annotations"][TEMPLATES].as_str().unwrap_or_default();
        serde_json::from_str::<serde_json::Map<String, Value>>(text).unwrap_or_default()
    };
    let before = fingerprints(&live);
    for (group, now) in fingerprints(&new) {
        let same = before.get(&group).filter(|before| before["hash"] == now["hash"]);
        let template = same.and_then(|before| live.pointer(before["at"].as_str()?));
        if let Some((template, pointer)) = template.zip(now["at"].as_str()) {
            set_at(&mut new, pointer, template.clone());
        }
    }
    live["spec"] = new["spec"].take();
    for part in ["labels", "annotations"] {
        merge(&mut live["metadata"][part], new["metadata"][part].take());
    }
    live
}
