//! Tells the pods of an attempt from others with its labels: whoever can create Jobs or pods chooses
//! their labels, but a pod's controller is the one that created it. Pure.

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;

use super::defined::lineage;
use super::kinds::Kind;
use super::manifests::Manifests;
use super::observed::AttemptObjects;
use super::pods::name_of;
use super::progress::pod_owners;

/// Removes the pods that neither the agent nor a controller of the attempt's objects has created, and a copy that has
/// taken the place of its main object.
pub(super) fn retain_own_pods(manifests: &Manifests, objects: &mut AttemptObjects) {
    objects.owners.retain(|(kind, name), owner| !manifests.is_copy(*kind, name, owner["uid"].as_str()));
    if manifests.defined.is_some() {
        let AttemptObjects { pods, incidents, lineage, .. } = objects;
        pods.retain(|_, pod| lineage::is_own(manifests, lineage, pod));
        return incidents.retain(|pod| lineage::is_own(manifests, lineage, pod));
    }
    let mut creators = pod_owners(manifests, objects);
    creators.extend(manifests.owners().map(|owner| (owner.kind, owner.name.clone())));
    // KubeRay's submitter is a Job with the name of its RayJob.
    creators.extend(
        manifests.owners().filter(|owner| owner.kind == Kind::RayJob).map(|owner| (Kind::Job, owner.name.clone())),
    );
    let driver = manifests.driver().map(|driver| &driver.name).or(manifests.operator_driver.as_ref()).cloned();
    // A driver creates its executors.
    creators.extend(driver.clone().map(|name| (Kind::Pod, name)));
    let is_creator = |owner: &OwnerReference| {
        let creator = creators.iter().find(|(kind, name)| kind.name() == owner.kind && *name == owner.name);
        creator.is_some_and(|(kind, name)| !manifests.is_copy(*kind, name, Some(&owner.uid)))
    };
    let is_own = |pod: &Pod| {
        driver.as_deref() == Some(name_of(pod)) || pod.metadata.owner_references.iter().flatten().any(is_creator)
    };
    objects.pods.retain(|_, pod| is_own(pod));
    objects.incidents.retain(is_own);
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::super::records::launch_context::SparkSubmitter;
    use super::super::tests::{batch, made_by, order};
    use super::*;

    fn pod(name: &str, controller: Value) -> (String, Pod) {
        let owner = |(kind, of): (&Value, &Value)| json!([{"apiVersion": "v1", "kind": kind, "name": of, "uid": "u", "controller": true}]);
        let owners = controller.as_array().map(|parts| owner((&parts[0], &parts[1])));
        let pod = json!({"metadata": {"name": name, "ownerReferences": owners}});
        (name.to_owned(), serde_json::from_value(pod).unwrap())
    }

    fn own(manifests: &Manifests, pods: Vec<(String, Pod)>) -> Vec<String> {
        let mut objects = AttemptObjects { pods: pods.into_iter().collect(), ..AttemptObjects::default() };
        retain_own_pods(manifests, &mut objects);
        objects.pods.into_keys().collect()
    }

    #[test]
    fn matching_labels_do_not_imply_ownership() {
        let manifests = batch(1);
        let job = &manifests.owners().next().unwrap().name;
        let pods = vec![pod("own", json!(["Job", job])), pod("other", json!(["Job", "x"])), pod("alone", Value::Null)];
        assert_eq!(own(&manifests, pods), ["own"]);
    }

    #[test]
    fn job_with_same_name_and_other_uid_owns_no_pod() {
        for (uid, count) in [("u", 1), ("other", 0)] {
            let manifests = Manifests { uid: Some(uid.to_owned()), ..batch(1) };
            let job = &manifests.owners().next().unwrap().name;
            assert_eq!(own(&manifests, vec![pod("p", json!(["Job", job]))]).len(), count);
        }
    }

    #[test]
    fn attempt_owns_executors_of_its_driver() {
        let group = json!({"name": "executors", "count": 1, "cpu": "1", "memory": "1Gi"});
        let spark = json!({"spark": {
            "image": "i", "main": "local:///m.py", "driver": {"cpu": "1", "memory": "1Gi"}, "executors": group,
        }});
        let manifests = made_by(order(spark, &[("driver", 1), ("executors", 1)]), SparkSubmitter::Agent);
        let driver = &manifests.driver().unwrap().name;
        let pods =
            vec![pod(driver, Value::Null), pod("executor", json!(["Pod", driver])), pod("other", json!(["Pod", "x"]))];
        assert_eq!(own(&manifests, pods), [driver.as_str(), "executor"]);
    }
}
