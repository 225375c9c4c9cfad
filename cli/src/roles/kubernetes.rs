//! Options for agents of Kubernetes clusters.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent::kube::Access;
use agent::kube::leadership::{LeaseSettings, LeaseTimes, lease_name};
use agent::kube::review::NodeTokens;
use agent::run::Kubernetes;
use agent::runtime::kubernetes::{GuardSettings, KubernetesSettings, Pin, PullPolicy};
use protocol::ids::{ClusterName, Namespace};
use protocol::kubernetes::Toleration;
use protocol::quic::Address;
use protocol::resources::Span;

/// Options for Kubernetes clusters.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Kubernetes")]
pub struct KubernetesArgs {
    /// Run workloads in Kubernetes, on the nodes and capacity that it reports. Nodes in the fleet
    /// file are ignored
    #[arg(long)]
    pub kubernetes: bool,
    /// The kubeconfig [default: the service account of the agent's pod]
    #[arg(long, value_name = "FILE", requires = "kubernetes")]
    pub kubeconfig: Option<PathBuf>,
    /// The context in the kubeconfig [default: the current one]
    #[arg(long, value_name = "NAME", requires = "kubeconfig")]
    pub context: Option<String>,
    /// The agent's own namespace, for its records and the Lease of its replicas; it is created if
    /// it does not exist
    #[arg(long, value_name = "NAME", requires = "kubernetes", default_value = "tidewater")]
    pub own_namespace: String,
    /// Do not create namespaces; workloads in missing ones fail
    #[arg(long, requires = "kubernetes")]
    pub keep_namespaces: bool,
    /// How strictly pods are bound to the nodes that were chosen for them
    #[arg(long, requires = "kubernetes", value_name = "HOW", default_value = "planned")]
    pub pin: PinTo,
    /// When nodes pull images [default: as Kubernetes decides]
    #[arg(long, requires = "kubernetes", value_name = "WHEN")]
    pub image_pull_policy: Option<Pull>,
    /// The address (IP:PORT, TCP) at which the guards of workloads with onClusterLoss: failover
    /// contact this agent [default: such workloads are not placed here]
    #[arg(long, requires_all = ["kubernetes", "guard_address", "guard_image"], value_name = "ADDRESS")]
    pub listen_guards: Option<SocketAddr>,
    /// The address (HOST:PORT) at which pods reach --listen-guards, such as that of a Service
    #[arg(long, requires = "listen_guards", value_name = "HOST:PORT")]
    pub guard_address: Option<Address>,
    /// The image from which the guard is copied into pods, which is Tidewater's own
    #[arg(long, requires = "listen_guards", value_name = "IMAGE")]
    pub guard_image: Option<String>,
    /// The service account of Spark drivers; it must exist in every namespace with Spark workloads,
    /// and be allowed to create and delete pods there
    #[arg(long, requires = "kubernetes", value_name = "NAME", default_value = "spark")]
    pub spark_service_account: String,
    /// A namespace that the Spark operator watches; in others, the agent submits Spark workloads itself
    /// (repeatable) [default: all]
    #[arg(long = "spark-operator-namespace", requires = "kubernetes", value_name = "NAME")]
    pub spark_operator_namespaces: Vec<Namespace>,
    /// A range of the API server's addresses that may reach Ray clusters, for a KubeRay with
    /// useKubernetesProxy (repeatable)
    #[arg(long = "kuberay-source", requires = "kubernetes", value_name = "CIDR")]
    pub kuberay_sources: Vec<ipnet::IpNet>,
    /// Name the containers of each pod in an annotation, by which the chart's policy knows those that a service mesh
    /// has injected
    #[arg(long, requires = "kubernetes")]
    pub list_own_containers: bool,
    /// The priority class of all pods, for the cluster's own scheduler [default: the cluster's
    /// default]
    #[arg(long, requires = "kubernetes", value_name = "NAME")]
    pub priority_class: Option<String>,
    /// The priority class for pods of non-preemptible workloads [default: that of --priority-class]
    #[arg(long, requires = "kubernetes", value_name = "NAME")]
    pub firm_priority_class: Option<String>,
    /// An annotation for the pods of all members; may be repeated. In the value, {gang} is replaced
    /// by a name that all pods of an attempt share, and {size} by their number
    #[arg(long = "pod-annotation", requires = "kubernetes", value_name = "NAME=VALUE")]
    pub pod_annotations: Vec<Annotation>,
    /// A label for these pods, with the same replacements
    #[arg(long = "pod-label", requires = "kubernetes", value_name = "NAME=VALUE")]
    pub pod_labels: Vec<Annotation>,
    /// A taint that these pods tolerate, such as sku=gpu:NoSchedule; may be repeated. With nvidia.com/gpu,
    /// jobs without GPUs may use GPU nodes that have this taint
    #[arg(long = "toleration", requires = "kubernetes", value_name = "KEY[=VALUE][:EFFECT]")]
    pub tolerations: Vec<Toleration>,
    /// The Kubernetes scheduler for these pods [default: the cluster's default]
    #[arg(long, requires = "kubernetes", value_name = "NAME")]
    pub scheduler: Option<String>,
    /// The service account of pods that may connect as nodes [default: `node` in the agent's own
    /// namespace]
    #[arg(long, requires = "kubernetes", value_name = "NAMESPACE/NAME")]
    pub node_account: Option<Account>,
    /// The audience of the tokens of these pods
    #[arg(long, requires = "kubernetes", value_name = "TEXT", default_value = "tidewater-agent")]
    pub node_audience: String,
    /// How long a pod may wait with an error, such as an image that can't be pulled, before its attempt fails
    #[arg(long, requires = "kubernetes", value_name = "TIME", default_value = "5m")]
    pub stuck_timeout: Span,
    /// How long an attempt waits for an operator, a controller or a scheduler that does nothing
    #[arg(long, requires = "kubernetes", value_name = "TIME", default_value = "15m")]
    pub controller_timeout: Span,
    /// How long a node may take to pull a pod's images and start it
    #[arg(long, requires = "kubernetes", value_name = "TIME", default_value = "2h")]
    pub pull_timeout: Span,
    /// How long after a member's failure the loss of another member or its node counts as the cause; longer than the
    /// cluster's --node-monitor-grace-period
    #[arg(long, requires = "kubernetes", value_name = "TIME", default_value = "2m")]
    pub verdict_timeout: Span,
    /// How long after the last renewal of its Lease another replica of the agent takes over
    #[arg(long, requires = "kubernetes", value_name = "TIME", default_value = "15s")]
    pub lease_duration: Span,
    /// How long a replica stays active after it last renewed the Lease; shorter than
    /// --lease-duration
    #[arg(long, requires = "kubernetes", value_name = "TIME", default_value = "10s")]
    pub lease_renew_deadline: Span,
    /// How often the Lease is renewed
    #[arg(long, requires = "kubernetes", value_name = "TIME", default_value = "2s")]
    pub lease_retry: Span,
}

/// A name with a value, such as `cluster-autoscaler.kubernetes.io/safe-to-evict=false`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Annotation {
    /// The name.
    pub name: String,
    /// The value.
    pub value: String,
}

impl std::str::FromStr for Annotation {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => Ok(Self { name: name.to_owned(), value: value.to_owned() }),
            _ => Err(format!("{text:?}: write a name and a value, such as example.org/team=vision")),
        }
    }
}

/// A service account, such as `tidewater-nodes/node`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Account {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
}

impl std::str::FromStr for Account {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let plain = |part: &str| !part.is_empty() && !part.contains(['/', ':']);
        match text.split_once('/') {
            Some((namespace, name)) if plain(namespace) && plain(name) => {
                Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => Err(format!("{text:?}: write a service account's namespace and name, such as tidewater-nodes/node")),
        }
    }
}

/// How strictly pods are bound to the chosen nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum PinTo {
    /// Each pod gets its chosen node; replacements may use others
    Planned,
    /// Pods prefer the chosen nodes
    Preferred,
    /// Pods run only on the chosen nodes
    Required,
}

/// When nodes pull images.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Pull {
    /// At every start
    Always,
    /// If the node does not have the image
    IfNotPresent,
    /// Never; the nodes must have the images
    Never,
}

fn pairs(all: &[Annotation]) -> Vec<(String, String)> {
    all.iter().map(|a| (a.name.clone(), a.value.clone())).collect()
}

impl KubernetesArgs {
    /// Returns the settings for the agent of a cluster, which may keep logs in `data_dir`. Returns
    /// `None` if it is not a Kubernetes cluster.
    pub fn of(&self, cluster: &ClusterName, data_dir: Option<&Path>) -> Option<Kubernetes> {
        let access = match &self.kubeconfig {
            _ if !self.kubernetes => return None,
            Some(file) => Access::Kubeconfig { file: file.clone(), context: self.context.clone() },
            None => Access::InCluster,
        };
        let time = |span: Span| Duration::from_millis(span.0);
        let settings = KubernetesSettings {
            own_namespace: self.own_namespace.clone(),
            make_namespaces: !self.keep_namespaces,
            pin: match self.pin {
                PinTo::Planned => Pin::Planned,
                PinTo::Preferred => Pin::Preferred,
                PinTo::Required => Pin::Required,
            },
            pull_policy: self.image_pull_policy.map(|pull| match pull {
                Pull::Always => PullPolicy::Always,
                Pull::IfNotPresent => PullPolicy::IfNotPresent,
                Pull::Never => PullPolicy::Never,
            }),
            guards: self
                .guard_image
                .clone()
                .zip(self.guard_address.clone())
                .map(|(image, address)| GuardSettings { image, address }),
            spark_service_account: self.spark_service_account.clone(),
            spark_operator_namespaces: self.spark_operator_namespaces.iter().map(ToString::to_string).collect(),
            lists_own_containers: self.list_own_containers,
            kuberay_sources: self.kuberay_sources.iter().map(|range| range.trunc().to_string()).collect(),
            priority_class: self.priority_class.clone(),
            non_preemptible_priority_class: self.firm_priority_class.clone(),
            pod_annotations: pairs(&self.pod_annotations),
            pod_labels: pairs(&self.pod_labels),
            tolerations: self.tolerations.clone(),
            scheduler: self.scheduler.clone(),
            log_folder: data_dir.map(|folder| folder.join("logs")),
            start_patience: time(self.stuck_timeout),
            controller_patience: time(self.controller_timeout),
            pull_patience: time(self.pull_timeout),
            verdict_patience: time(self.verdict_timeout),
            ..KubernetesSettings::new(cluster.clone())
        };
        let lease = LeaseSettings {
            namespace: self.own_namespace.clone(),
            name: lease_name(cluster.as_str()),
            make_namespace: !self.keep_namespaces,
            times: LeaseTimes {
                duration: time(self.lease_duration),
                renew_deadline: time(self.lease_renew_deadline),
                retry: time(self.lease_retry),
            },
            folder: data_dir.map(Path::to_owned),
        };
        let (namespace, name) = match &self.node_account {
            Some(Account { namespace, name }) => (&**namespace, &**name),
            None => (&*self.own_namespace, "node"),
        };
        let account = format!("system:serviceaccount:{namespace}:{name}");
        let nodes = NodeTokens { audience: self.node_audience.clone(), account };
        Some(Kubernetes { access, settings, lease, nodes, listen_guards: self.listen_guards })
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Alone {
        #[command(flatten)]
        kubernetes: KubernetesArgs,
    }

    #[test]
    fn log_folder_requires_data_directory() {
        let args = Alone::try_parse_from(["agent", "--kubernetes"]).unwrap().kubernetes;
        let folder = |data_dir| args.of(&"eu".parse().unwrap(), data_dir).unwrap().settings.log_folder;
        assert_eq!(folder(Some(Path::new("/data"))), Some(PathBuf::from("/data/logs")));
        assert_eq!(folder(None), None);
    }

    #[test]
    fn node_account_defaults_to_agent_namespace() {
        let of = |more: &[&str]| {
            let args = Alone::try_parse_from([&["agent", "--kubernetes"], more].concat()).unwrap().kubernetes;
            args.of(&"eu".parse().unwrap(), None).unwrap().nodes.account
        };
        assert_eq!(of(&[]), "system:serviceaccount:tidewater:node");
        assert_eq!(of(&["--own-namespace", "a"]), "system:serviceaccount:a:node");
        assert_eq!(of(&["--node-account", "b/c"]), "system:serviceaccount:b:c");
        for wrong in ["", "c", "/c", "b/", "b/c/d", "b:c/d"] {
            assert!(wrong.parse::<Account>().is_err(), "{wrong}");
        }
    }
}
