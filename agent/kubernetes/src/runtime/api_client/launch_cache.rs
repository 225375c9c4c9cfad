//! Responses of the API server that attempts share if they are launched at the same time.
//!
//! Without it, 2,000 Jobs that were launched together took 1,740 dry runs of pods and 790 reads of
//! their namespace, which doubled the API server's work for each Job.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use protocol::ids::NodeName;
use serde_json::Value;

use super::response_cache::ResponseCache;
use crate::kube::NodeObject;
use crate::runtime::objects::kind::{Kind, Manifest};

/// The shortest time for which a response is used. It is short because within about that time
/// controllers create an attempt's pods, which use up quota.
const MIN_AGE: Duration = Duration::from_secs(1);
/// The longest time for which a response is used.
const MAX_AGE: Duration = Duration::from_secs(30);

/// Recent responses to requests that many launches have in common.
pub(crate) struct LaunchCache {
    /// Existing namespaces by name.
    pub namespaces: ResponseCache<String, Namespace>,
    /// Existing nodes by name.
    pub nodes: ResponseCache<NodeName, Arc<NodeObject>>,
    /// Pods that passed a dry run.
    pub accepted_pods: ResponseCache<PodClass, ()>,
    /// Whether the cluster has any resource slices. Kept only briefly: a driver that starts needs
    /// longer until the first gang comes to its devices.
    pub has_resource_slices: ResponseCache<(), bool>,
    /// The cluster's priority classes.
    pub priority_classes: ResponseCache<(), Arc<[PriorityClass]>>,
    /// The Services of each namespace with a serving workload.
    pub services: ResponseCache<String, Arc<[Service]>>,
    /// Whether the operator of a kind is recent enough.
    pub is_operator_supported: ResponseCache<Kind, bool>,
}

impl LaunchCache {
    pub(crate) fn new() -> Self {
        Self {
            namespaces: ResponseCache::new(MIN_AGE, MAX_AGE),
            nodes: ResponseCache::new(MIN_AGE, MAX_AGE),
            accepted_pods: ResponseCache::new(MIN_AGE, MAX_AGE),
            has_resource_slices: ResponseCache::new(MIN_AGE, MIN_AGE),
            priority_classes: ResponseCache::new(MIN_AGE, MIN_AGE),
            services: ResponseCache::new(MIN_AGE, MAX_AGE),
            is_operator_supported: ResponseCache::new(MAX_AGE, MAX_AGE),
        }
    }
}

/// An equivalence class of pods. They differ only in names, in variables that name their attempts,
/// and in the chosen nodes: nothing that quotas or pod security depend on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PodClass(u64);

impl PodClass {
    /// Returns the class of a pod in a namespace.
    pub(crate) fn for_pod(namespace: &str, pod: &Manifest) -> Self {
        let mut spec = pod.object["spec"].clone();
        if let Some(spec) = spec.as_object_mut() {
            spec.remove("affinity");
            spec.remove("hostname");
            for field in ["containers", "initContainers"] {
                let containers = spec.get_mut(field).and_then(Value::as_array_mut);
                containers.into_iter().flatten().for_each(remove_own_variables);
            }
        }
        let mut hasher = DefaultHasher::new();
        (namespace, spec.to_string()).hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// Removes the variables that tell a container to which attempt it belongs.
fn remove_own_variables(container: &mut Value) {
    if let Some(variables) = container.get_mut("env").and_then(Value::as_array_mut) {
        variables.retain(|v| !v["name"].as_str().is_some_and(|name| name.starts_with("TIDEWATER_")));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::runtime::objects::kind::Kind;

    fn pod(name: &str, node: &str, workload: &str, cpu: &str) -> Manifest {
        let object = json!({"metadata": {"name": name}, "spec": {
            "affinity": {"nodeAffinity": node},
            "containers": [{
                "name": "main", "resources": {"requests": {"cpu": cpu}},
                "env": [{"name": "TIDEWATER_WORKLOAD", "value": workload}, {"name": "OWN", "value": "1"}],
            }],
        }});
        Manifest { kind: Kind::Pod, name: name.to_owned(), object }
    }

    #[test]
    fn pod_class_ignores_names_and_nodes() {
        let one = PodClass::for_pod("a", &pod("one", "n1", "a/one", "1"));
        assert_eq!(one, PodClass::for_pod("a", &pod("two", "n2", "a/two", "1")));
        assert_ne!(one, PodClass::for_pod("b", &pod("one", "n1", "a/one", "1")), "another namespace has another quota");
        assert_ne!(one, PodClass::for_pod("a", &pod("one", "n1", "a/one", "2")));
        let mut other = pod("one", "n1", "a/one", "1");
        other.object["spec"]["containers"][0]["env"][1]["value"] = json!("2");
        assert_ne!(one, PodClass::for_pod("a", &other), "a webhook may look at what is the user's");
    }
}
