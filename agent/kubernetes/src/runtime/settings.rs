//! Settings of the Kubernetes runtime of one cluster.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use agent_runtime::LOG_RETENTION;
use protocol::autoscaling::Autoscaling;
use protocol::ids::{ClusterName, NodeGroupName};
use protocol::kubernetes::Toleration;
use protocol::quic::Address;
use protocol::sku::ModelRule;
use protocol::workload::{Preemptible, Spot, WorkloadSpec};

use crate::kube::federation::FederationId;

/// How long the scheduler may refuse a pod on its planned node. It retries after 1, 2 and 4 s if the cluster changes.
const REFUSAL_PATIENCE: Duration = Duration::from_secs(8);

/// When a node pulls a container's image (Kubernetes' `imagePullPolicy`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PullPolicy {
    /// At every start.
    Always,
    /// If the node does not have the image.
    IfNotPresent,
    /// Never: the node must have the image.
    Never,
}

impl PullPolicy {
    /// Returns the value as in a Kubernetes manifest.
    pub fn as_str(self) -> &'static str {
        match self {
            PullPolicy::Always => "Always",
            PullPolicy::IfNotPresent => "IfNotPresent",
            PullPolicy::Never => "Never",
        }
    }
}

/// How strictly pods are bound to the nodes of the placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pin {
    /// The cluster's scheduler uses these nodes if it can.
    Preferred,
    /// Like [`Pin::Planned`], but no pod ever uses other nodes.
    Required,
    /// Each pod gets its planned node. Replacements use others if that can't take them.
    Planned,
}

/// Settings of the guards that end an attempt when its cluster is cut off from the coordinators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuardSettings {
    /// An image that contains `/usr/bin/tidewater-pod-guard`.
    pub image: String,
    /// The address at which guards reach the agent. The agent resolves it, because guards use no
    /// name service.
    pub address: Address,
}

/// How the Cluster Autoscaler is to fulfil the ProvisioningRequests for a node group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProvisioningClass {
    /// The request's `provisioningClassName`.
    pub name: String,
    /// The request's `parameters`.
    pub parameters: BTreeMap<String, String>,
}

/// Settings of the Kubernetes runtime of one cluster.
#[derive(Debug, Clone)]
pub struct KubernetesSettings {
    /// The cluster's name in Tidewater and in the labels of its objects.
    pub cluster: ClusterName,
    /// The agent's federation. Others may use the same cluster name here. The agent sets it from its
    /// credentials.
    pub federation: FederationId,
    /// The agent's own namespace, which contains the records of attempts and the Lease of the
    /// agent's replicas.
    pub own_namespace: String,
    /// True if the agent creates missing namespaces of workloads.
    pub make_namespaces: bool,
    /// How strictly pods are bound to the nodes of the placement.
    pub pin: Pin,
    /// When images are pulled. `None` is Kubernetes' default.
    pub pull_policy: Option<PullPolicy>,
    /// Settings of guards. `None` if workloads that fail over can't run in this cluster.
    pub guards: Option<GuardSettings>,
    /// The service account of Spark drivers, which needs the right to create and delete pods,
    /// services and config maps in its namespace.
    pub spark_service_account: String,
    /// The namespaces that the Spark operator watches, or none for all. Elsewhere the agent submits applications itself.
    pub spark_operator_namespaces: Vec<String>,
    /// The address ranges from which KubeRay's requests come if they pass through the API server.
    pub kuberay_sources: Vec<String>,
    /// True if pod templates name their containers, so that a policy can tell which ones the cluster has injected.
    pub lists_own_containers: bool,
    /// The priority class of workloads' pods. `None` is the cluster's default.
    pub priority_class: Option<String>,
    /// The priority class of non-preemptible workloads. `None` if it is [`Self::priority_class`].
    pub non_preemptible_priority_class: Option<String>,
    /// Annotations of every member's pod, with which the cluster's scheduler may place a gang's
    /// pods together. In values, `{gang}` is replaced by a name that the pods of one attempt share,
    /// and `{size}` by the number of pods that are created at once.
    pub pod_annotations: Vec<(String, String)>,
    /// Labels of every member's pod, with the same replacements.
    pub pod_labels: Vec<(String, String)>,
    /// Tolerations of all pods of attempts.
    pub tolerations: Vec<Toleration>,
    /// The fleet file's rules for the GPU models of nodes.
    pub model_rules: Vec<ModelRule>,
    /// The fleet's own levels of topology, the widest first.
    pub levels: Vec<protocol::topology::LevelRule>,
    /// The cluster's node groups. The agent sets them from its description of the cluster.
    pub autoscaling: Option<Arc<Autoscaling>>,
    /// The node groups that grow only through ProvisioningRequests of a class of their own.
    pub provisioning_classes: BTreeMap<NodeGroupName, ProvisioningClass>,
    /// The image of the pods that ask for nodes. It must run without arguments until it is stopped.
    pub placeholder_image: String,
    /// The scheduler that places the pods. `None` is the cluster's default.
    pub scheduler: Option<String>,
    /// The folder for logs of attempts whose pods are gone. `None` if logs are lost with the pods.
    pub log_folder: Option<PathBuf>,
    /// How long these logs are kept.
    pub log_retention: Duration,
    /// How long a pod may wait with an error, at any time of its attempt, before the attempt fails: for a node, an
    /// image, a volume or a sandbox, in a crash loop, or on a node that is not ready.
    pub start_patience: Duration,
    /// How long an attempt waits for an operator, a controller or a scheduler that does nothing.
    pub controller_patience: Duration,
    /// How long a node may take to start a pod without reporting an error, as for the pull of a large image.
    pub pull_patience: Duration,
    /// How long after a failure the other members and their nodes may still show its cause. It must be longer than
    /// Kubernetes takes to mark a silent node (`--node-monitor-grace-period`, 50 s by default).
    pub verdict_patience: Duration,
    /// The timeout of requests to the API server.
    pub request_timeout: Duration,
    /// How long the API server may take to carry out a create request that got no response, counted
    /// from its next response: its own `--request-timeout` (60 s by default) and a margin.
    pub late_create: Duration,
    /// How long a node must stay ready until its kubelet has certainly noticed that pods were
    /// deleted: Kubernetes' time until it marks a silent node (`--node-monitor-grace-period`, 50 s
    /// by default) and a margin.
    pub kubelet_margin: Duration,
    /// The interval of requests for what is not watched.
    pub look_every: Duration,
    /// The interval of searches for orphaned objects.
    pub sweep_every: Duration,
}

impl KubernetesSettings {
    /// Returns the default settings for a cluster.
    pub fn new(cluster: ClusterName) -> Self {
        Self {
            cluster,
            federation: FederationId::default(),
            own_namespace: "tidewater".to_owned(),
            make_namespaces: true,
            pin: Pin::Planned,
            pull_policy: None,
            guards: None,
            spark_service_account: "spark".to_owned(),
            spark_operator_namespaces: vec![],
            kuberay_sources: vec![],
            lists_own_containers: false,
            priority_class: None,
            non_preemptible_priority_class: None,
            pod_annotations: vec![],
            pod_labels: vec![],
            tolerations: vec![],
            model_rules: vec![],
            levels: vec![],
            autoscaling: None,
            provisioning_classes: BTreeMap::new(),
            placeholder_image: "registry.k8s.io/pause:3.10".to_owned(),
            scheduler: None,
            log_folder: None,
            log_retention: LOG_RETENTION,
            start_patience: Duration::from_secs(300),
            controller_patience: Duration::from_secs(900),
            pull_patience: Duration::from_secs(7_200),
            verdict_patience: Duration::from_secs(120),
            request_timeout: Duration::from_secs(30),
            late_create: Duration::from_secs(70),
            kubelet_margin: Duration::from_secs(60),
            look_every: Duration::from_secs(5),
            sweep_every: Duration::from_secs(60),
        }
    }

    /// Returns the priority class of such workloads. `None` is the cluster's default.
    pub(crate) fn priority_class_for(&self, preemptible: Preemptible) -> Option<&String> {
        match preemptible {
            Preemptible::Yes => self.priority_class.as_ref(),
            Preemptible::No => self.non_preemptible_priority_class.as_ref().or(self.priority_class.as_ref()),
        }
    }

    /// Returns true if no pod of a workload may run outside its placement.
    pub(crate) fn requires_planned_nodes(&self, spec: &WorkloadSpec) -> bool {
        spec.placement.pin
            || spec.placement.topology.is_required()
            || spec.placement.spot == Spot::Never
            || self.pin == Pin::Required
    }

    /// Returns how long the scheduler may refuse a pod on its planned node. That ends before the pod counts as stuck.
    pub(crate) fn refusal_patience(&self) -> Duration {
        REFUSAL_PATIENCE.min(self.start_patience / 2)
    }
}
