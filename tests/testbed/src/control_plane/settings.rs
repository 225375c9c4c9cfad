//! The settings of a control plane.

use std::path::PathBuf;
use std::time::Duration;

use super::operators::Operator;
use crate::build::Tool;
use crate::node::NodeSettings;
use crate::process::Lifetime;

/// A process of a control plane or of its real node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Component {
    /// The process that holds the real node's network namespace. The link to the node exists as
    /// long as it runs.
    NodeNetwork,
    /// The API server's store.
    Etcd,
    /// The API server.
    ApiServer,
    /// The controllers, such as those for Jobs, service accounts, node health and garbage
    /// collection.
    ControllerManager,
    /// The scheduler.
    Scheduler,
    /// The simulator of kubelets for nodes with the label [`crate::fake::FAKE_LABEL`].
    Kwok,
    /// The cluster's DNS server.
    CoreDns,
    /// The operator that runs RayJobs.
    KubeRay,
    /// The operator that runs SparkApplications.
    SparkOperator,
    /// The operator that runs PyTorchJobs.
    TrainingOperator,
    /// The operator that runs JobSets.
    JobSet,
    /// The operator that runs LeaderWorkerSets.
    LeaderWorkerSet,
    /// The operator that runs MPIJobs.
    MpiOperator,
    /// The operator that turns TrainJobs into JobSets.
    Trainer,
    /// Volcano's admission webhooks.
    VolcanoWebhooks,
    /// Volcano's controllers, such as those for its Jobs and queues.
    VolcanoControllers,
    /// Volcano's scheduler.
    VolcanoScheduler,
    /// The process that holds the real node's process and mount namespaces. The node's processes
    /// and mounts end with it.
    Node,
    /// The real node's container runtime.
    Containerd,
    /// The real node's kubelet.
    Kubelet,
    /// The real node's service proxy.
    KubeProxy,
}

impl Component {
    /// All components, in the order in which they start.
    pub const ALL: [Component; 21] = [
        Component::NodeNetwork,
        Component::Etcd,
        Component::ApiServer,
        Component::ControllerManager,
        Component::Scheduler,
        Component::Kwok,
        Component::CoreDns,
        Component::KubeRay,
        Component::SparkOperator,
        Component::TrainingOperator,
        Component::JobSet,
        Component::LeaderWorkerSet,
        Component::MpiOperator,
        Component::Trainer,
        Component::VolcanoWebhooks,
        Component::VolcanoControllers,
        Component::VolcanoScheduler,
        Component::Node,
        Component::Containerd,
        Component::Kubelet,
        Component::KubeProxy,
    ];

    /// Returns its program, or `None` if it is installed on this machine.
    pub fn tool(self) -> Option<Tool> {
        Some(match self {
            Component::Etcd => Tool::Etcd,
            Component::ApiServer => Tool::ApiServer,
            Component::ControllerManager => Tool::ControllerManager,
            Component::Scheduler => Tool::Scheduler,
            Component::Kwok => Tool::Kwok,
            Component::CoreDns => Tool::CoreDns,
            Component::KubeRay => Tool::KubeRay,
            Component::SparkOperator => Tool::SparkOperator,
            Component::TrainingOperator => Tool::TrainingOperator,
            Component::JobSet => Tool::JobSet,
            Component::LeaderWorkerSet => Tool::LeaderWorkerSet,
            Component::MpiOperator => Tool::MpiOperator,
            Component::Trainer => Tool::Trainer,
            Component::VolcanoWebhooks => Tool::VolcanoWebhooks,
            Component::VolcanoControllers => Tool::VolcanoControllers,
            Component::VolcanoScheduler => Tool::VolcanoScheduler,
            Component::Kubelet => Tool::Kubelet,
            Component::KubeProxy => Tool::KubeProxy,
            Component::NodeNetwork | Component::Node | Component::Containerd => return None,
        })
    }

    /// Returns the name of its program, log and record.
    pub fn name(self) -> &'static str {
        match (self, self.tool()) {
            (_, Some(tool)) => tool.name(),
            (Component::NodeNetwork, None) => "node-network",
            (Component::Containerd, None) => "containerd",
            (_, None) => "node",
        }
    }

    /// Returns true if it belongs to the real node.
    pub(crate) fn is_of_node(self) -> bool {
        self == Component::NodeNetwork || self.is_in_node()
    }

    /// Returns true if it runs in the real node's namespaces, or holds them.
    pub(crate) fn is_in_node(self) -> bool {
        self >= Component::Node
    }
}

/// The requests that the API server logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audit {
    /// Changes of objects, except for events, leases and status updates by kwok. Tests count
    /// creations and deletions in it.
    Changes,
    /// All requests. Tests use it to find out which rights a user needs. It costs a line for each
    /// request.
    Everything,
}

/// The settings of a control plane.
#[derive(Debug, Clone)]
pub struct Settings {
    /// An empty folder, or that of an earlier control plane, whose data is then used.
    pub folder: PathBuf,
    /// The components besides etcd and the API server, which always run.
    pub components: Vec<Component>,
    /// The real node, if it has one.
    pub node: Option<NodeSettings>,
    /// True if the test itself acts as the kubelets, without sending heartbeats.
    pub has_silent_nodes: bool,
    /// The content of the audit log.
    pub audit: Audit,
    /// The Pod Security Standard of namespaces without a label.
    pub default_pod_security: &'static str,
    /// More flags of the API server, without their dashes, and their values.
    pub api_server_flags: Vec<(&'static str, String)>,
    /// The lifetime of the processes.
    pub lifetime: Lifetime,
    /// The time limit for the start of each component.
    pub patience: Duration,
}

impl Settings {
    /// Only etcd and the API server, without controllers and a scheduler; pods have no service
    /// accounts. This starts the fastest.
    pub fn api_only(folder: impl Into<PathBuf>) -> Self {
        Self {
            folder: folder.into(),
            components: vec![],
            node: None,
            has_silent_nodes: false,
            audit: Audit::Changes,
            default_pod_security: "privileged",
            api_server_flags: vec![],
            lifetime: Lifetime::Ours,
            patience: Duration::from_secs(240),
        }
    }

    /// Lets the API server keep the taints of devices, and serve DeviceTaintRules.
    pub fn with_device_taints(self) -> Self {
        self.with_feature("DRADeviceTaints", "resource.k8s.io/v1alpha3")
    }

    /// Turns on one feature of the API server, with the version of the API that has its kinds.
    pub fn with_feature(mut self, gate: &str, api_version: &str) -> Self {
        self.api_server_flags.push(("feature-gates", format!("{gate}=true")));
        self.api_server_flags.push(("runtime-config", format!("{api_version}=true")));
        self
    }

    /// A complete control plane.
    pub fn whole(folder: impl Into<PathBuf>) -> Self {
        let components = vec![Component::ControllerManager, Component::Scheduler];
        Self { components, ..Self::api_only(folder) }
    }

    /// A complete control plane with simulated kubelets for fake nodes.
    pub fn with_fake_nodes(folder: impl Into<PathBuf>) -> Self {
        let components = vec![Component::ControllerManager, Component::Scheduler, Component::Kwok];
        Self { components, ..Self::api_only(folder) }
    }

    /// A complete control plane with a DNS server and one node that runs containers.
    pub fn with_real_node(folder: impl Into<PathBuf>, node: NodeSettings) -> Self {
        Self::whole(folder).and_real_node(node)
    }

    /// Adds a real node, and the DNS server for its pods.
    #[must_use]
    pub fn and_real_node(self, node: NodeSettings) -> Self {
        Self { node: Some(node), ..self.and(&[Component::CoreDns]) }
    }

    /// Adds components.
    #[must_use]
    pub fn and(mut self, components: &[Component]) -> Self {
        self.components.extend_from_slice(components);
        self
    }

    /// Adds an operator, and those that it depends on.
    #[must_use]
    pub fn with_operator(self, operator: Operator) -> Self {
        self.and(operator.components())
    }

    /// Returns the necessary programs.
    pub fn tools(&self) -> Vec<Tool> {
        Component::ALL.into_iter().filter(|component| self.has(*component)).filter_map(Component::tool).collect()
    }

    /// Returns true if it has this component.
    pub fn has(&self, component: Component) -> bool {
        match component {
            Component::Etcd | Component::ApiServer => true,
            _ if component.is_of_node() => self.node.is_some(),
            _ => self.components.contains(&component),
        }
    }
}
