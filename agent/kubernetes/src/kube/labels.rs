//! Labels of the objects that belong to attempts, and selectors for them.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use protocol::ids::AttemptId;
use protocol::ids::ClusterName;
use protocol::ids::Namespace;
use protocol::ids::WorkloadKey;
use protocol::ids::WorkloadName;
pub use protocol::kubernetes::{ATTEMPT, GROUP, MANAGED_BY, MANAGER, WORKLOAD};

use crate::kube::federation::FEDERATION;
use crate::kube::federation::FederationId;

/// The role of a pod that is not a member of the gang, such as `submitter`.
pub const ROLE: &str = "tidewater.dev/role";
/// The cluster's name in Tidewater.
pub const CLUSTER: &str = "tidewater.dev/cluster";
/// Marks a Service that attempts share. Its value is a hash of the Service's `spec`.
pub const SHARED: &str = "tidewater.dev/shared";
/// The annotation of an object with a generated name. It has the name that the object could not get.
pub const REQUESTED_NAME: &str = "tidewater.dev/requested-name";
/// The annotation of a serving object with the revision of its manifest.
pub const REVISION: &str = "tidewater.dev/revision";
/// The annotation of a serving object with a hash of each pod template as its author wrote it.
pub const TEMPLATES: &str = "tidewater.dev/templates";
/// The scheduling gate at which pods wait for their nodes.
pub const CAPACITY_GATE: &str = "tidewater.dev/capacity";
/// The annotation with the only node that a pod may use.
pub const PINNED_NODE: &str = "tidewater.dev/pinned-node";
/// The annotation with the planned node of a pod that was released to use others too.
pub const PREFERRED_NODE: &str = "tidewater.dev/preferred-node";

/// Returns a selector for all objects of one attempt.
pub fn attempt_selector(attempt: AttemptId) -> String {
    format!("{ATTEMPT}={attempt}")
}

/// Returns the command with which a person deletes all objects that match a selector.
pub fn deletion_command(selector: &str) -> String {
    format!(
        "kubectl delete jobs,pods,services,configmaps,networkpolicies --all-namespaces --selector {selector} (with rayjobs and \
         sparkapplications before jobs, if this Kubernetes cluster has them)"
    )
}

/// Returns a selector for all objects of a cluster's attempts. Those of other federations with a
/// cluster of this name are among them: [`Owner`] tells them apart. Selectors can't, because release
/// 0.1.0 labelled no object with its federation.
pub fn cluster_selector(cluster: &ClusterName) -> String {
    format!("{MANAGED_BY}={MANAGER},{CLUSTER}={cluster},{ATTEMPT}")
}

/// The federation that an object belongs to, as far as its label tells. An attempt belongs to the
/// highest owner of its objects, since controllers don't pass on every label.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// The object has no such label, so only a record can tell.
    #[default]
    Unlabelled,
    /// Another federation.
    Others,
    /// This agent's federation.
    Own,
}

impl Owner {
    /// Returns the owner of an object with these labels.
    pub fn of(labels: Option<&BTreeMap<String, String>>, federation: &FederationId) -> Self {
        match labels.and_then(|labels| labels.get(FEDERATION)) {
            None => Owner::Unlabelled,
            Some(label) if label == federation.as_str() => Owner::Own,
            Some(_) => Owner::Others,
        }
    }
}

/// Returns the attempt that an object belongs to.
pub fn attempt_of(labels: Option<&BTreeMap<String, String>>) -> Option<AttemptId> {
    labels?.get(ATTEMPT)?.parse().ok()
}

/// Returns the workload that an object belongs to.
pub fn workload_of(metadata: &ObjectMeta) -> Option<WorkloadKey> {
    let name = WorkloadName::new(metadata.labels.as_ref()?.get(WORKLOAD)?.as_str()).ok()?;
    let namespace = Namespace::new(metadata.namespace.as_deref()?).ok()?;
    Some(WorkloadKey { namespace, name })
}
