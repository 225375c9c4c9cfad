//! The fields of Kubernetes objects that the checks read. The client doesn't link Kubernetes' own types, and whole
//! objects of a large cluster would take hundreds of megabytes.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

/// Defines structs whose fields may all be missing.
macro_rules! partial {
    ($($name:ident { $($field:ident: $type:ty),* $(,)? })*) => {$(
        #[derive(Debug, Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub struct $name { $(pub $field: $type),* }
    )*};
}

pub type Labels = BTreeMap<String, String>;

partial! {
    Version { git_version: String }
    ApiGroups { groups: Vec<ApiGroup> }
    ApiGroup { versions: Vec<GroupVersion> }
    GroupVersion { group_version: String }

    Metadata {
        name: String,
        namespace: String,
        uid: String,
        labels: Labels,
        annotations: Labels,
        deletion_timestamp: Option<String>,
    }
    Named { metadata: Metadata }
    Condition { r#type: String, status: String, message: String }
    Event { involved_object: Metadata, message: String, last_timestamp: Option<String> }

    Node { metadata: Metadata, status: NodeStatus }
    NodeStatus { capacity: Labels, conditions: Vec<Condition> }
    ResourceSlice { spec: SliceSpec }
    SliceSpec { driver: String, node_name: String }

    Pod { metadata: Metadata, spec: PodSpec, status: PodStatus }
    PodSpec { node_name: String, service_account_name: Option<String>, containers: Vec<Container> }
    Container { image: String, args: Vec<String>, ports: Vec<Port> }
    Port { name: String, container_port: u16 }
    PodStatus { phase: String, conditions: Vec<Condition>, container_statuses: Vec<ContainerStatus> }
    ContainerStatus { name: String, state: ContainerState, last_state: ContainerState }
    ContainerState { running: Option<IgnoredAny>, waiting: Option<Reason>, terminated: Option<Reason> }
    Reason { reason: String, message: String, exit_code: i32 }

    // A Deployment, StatefulSet or DaemonSet.
    Controller { metadata: Metadata, spec: ControllerSpec, status: ControllerStatus }
    ControllerSpec { replicas: Option<usize>, template: Pod }
    ControllerStatus { ready_replicas: usize, desired_number_scheduled: usize, conditions: Vec<Condition> }

    Service { metadata: Metadata, spec: ServiceSpec, status: ServiceStatus }
    ServiceSpec { r#type: String }
    ServiceStatus { load_balancer: LoadBalancer }
    LoadBalancer { ingress: Vec<IgnoredAny> }

    Claim { metadata: Metadata, spec: ClaimSpec, status: ClaimStatus }
    ClaimSpec { storage_class_name: Option<String> }
    ClaimStatus { phase: String }

    PolicyBinding { spec: BindingSpec }
    BindingSpec { policy_name: String, validation_actions: Vec<String> }
    Role { kind: String, rules: Vec<Rule> }
    Rule { api_groups: Vec<String>, resources: Vec<String>, verbs: Vec<String> }
}

impl Metadata {
    /// Returns the part of Tidewater that an object belongs to, such as `agent`.
    pub fn component(&self) -> Option<&str> {
        self.labels.get("app.kubernetes.io/name").filter(|name| *name == "tidewater")?;
        self.labels.get("app.kubernetes.io/component").map(String::as_str)
    }
}

impl Pod {
    pub fn is_ready(&self) -> bool {
        condition(&self.status.conditions, "Ready", "True").is_some()
    }

    /// Returns true if all of its containers run, ready or not.
    pub fn is_running(&self) -> bool {
        self.status.phase == "Running" && self.status.container_statuses.iter().all(|it| it.state.running.is_some())
    }

    /// Returns true if it has ended or is being deleted.
    pub fn is_over(&self) -> bool {
        self.metadata.deletion_timestamp.is_some() || ["Succeeded", "Failed"].contains(&self.status.phase.as_str())
    }
}

/// Returns the message of a condition, if it has this status.
pub fn condition<'a>(all: &'a [Condition], name: &str, status: &str) -> Option<&'a str> {
    all.iter().find(|it| it.r#type == name && it.status == status).map(|it| it.message.as_str())
}
