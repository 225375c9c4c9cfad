//! The kinds of objects that an attempt may consist of, and manifests of such objects.

use std::collections::BTreeSet;
use std::sync::Mutex;

use kube::core::ApiResource;
use protocol::kinds::KindName;
use serde_json::Value;

/// An object to be created.
#[derive(Debug, Clone, PartialEq)]
pub struct Manifest {
    /// The object's kind.
    pub kind: Kind,
    /// The object's name.
    pub name: String,
    /// The complete object.
    pub object: Value,
}

/// A kind of Kubernetes object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// KubeRay's job, which includes a Ray cluster.
    RayJob,
    /// KubeRay's cluster, which KubeRay creates from a `RayJob`.
    RayCluster,
    /// An application of the Spark operator.
    SparkApplication,
    /// A job.
    Job,
    /// A pod.
    Pod,
    /// A service.
    Service,
    /// A config map.
    ConfigMap,
    /// A network policy.
    NetworkPolicy,
    /// The template of the resource claims of a group's pods.
    ResourceClaimTemplate,
    /// A pod's resource claim. Kubernetes creates it from the template, and deletes it with its
    /// pod.
    ResourceClaim,
    /// A Secret with one of the attempt's tokens.
    Secret,
    /// The runtime that an attempt's TrainJob names.
    TrainingRuntime,
    /// NVIDIA's object that lets the GPUs of an attempt share memory across nodes.
    ComputeDomain,
    /// A request to the Cluster Autoscaler for nodes.
    ProvisioningRequest,
    /// The pods for which such a request makes room.
    PodTemplate,
    /// A kind that only definitions name.
    Other(&'static KindName),
}

/// The names of a kind in Kubernetes' API.
struct ApiNames {
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    plural: &'static str,
}

impl Kind {
    /// All kinds that are listed by label, owners before what they own. Secrets are not among them,
    /// because a right to list them is a right to read all of them.
    pub const LISTED: [Kind; 10] = [
        Kind::RayJob,
        Kind::RayCluster,
        Kind::SparkApplication,
        Kind::Job,
        Kind::Pod,
        Kind::Service,
        Kind::ConfigMap,
        Kind::NetworkPolicy,
        Kind::ResourceClaimTemplate,
        Kind::ResourceClaim,
    ];

    /// The additional kinds of an attempt whose devices are allocated by resource claims.
    pub const OF_CLAIMS: [Kind; 2] = [Kind::ResourceClaimTemplate, Kind::ResourceClaim];

    /// The kinds whose status shows an attempt's progress.
    pub const OWNERS: [Kind; 3] = [Kind::Job, Kind::RayJob, Kind::SparkApplication];

    /// The companions without which running pods break. They are checked after a restart, but not watched.
    pub const VITAL_COMPANIONS: [Kind; 1] = [Kind::ComputeDomain];

    /// Returns the kind with these names.
    pub fn named(names: &KindName) -> Self {
        // Kinds are copied everywhere, and an agent meets only a few. So their names are never freed.
        static OTHERS: Mutex<BTreeSet<&'static KindName>> = Mutex::new(BTreeSet::new());
        let mut known = Kind::LISTED.into_iter().chain([Kind::TrainingRuntime, Kind::ComputeDomain]);
        if let Some(kind) = known.find(|kind| kind.plural() == names.plural && kind.api_version() == names.api_version)
        {
            return kind;
        }
        let mut others = OTHERS.lock().expect("no holder of this lock panics");
        let interned = others.get(names).copied().unwrap_or_else(|| Box::leak(Box::new(names.clone())));
        others.insert(interned);
        Kind::Other(interned)
    }

    fn api_names(self) -> ApiNames {
        let names = |group, version, kind, plural| ApiNames { group, version, kind, plural };
        match self {
            Kind::RayJob => names("ray.io", "v1", "RayJob", "rayjobs"),
            Kind::RayCluster => names("ray.io", "v1", "RayCluster", "rayclusters"),
            Kind::SparkApplication => names("sparkoperator.k8s.io", "v1beta2", "SparkApplication", "sparkapplications"),
            Kind::Job => names("batch", "v1", "Job", "jobs"),
            Kind::Pod => names("", "v1", "Pod", "pods"),
            Kind::Service => names("", "v1", "Service", "services"),
            Kind::ConfigMap => names("", "v1", "ConfigMap", "configmaps"),
            Kind::NetworkPolicy => names("networking.k8s.io", "v1", "NetworkPolicy", "networkpolicies"),
            Kind::ResourceClaimTemplate => {
                names("resource.k8s.io", "v1", "ResourceClaimTemplate", "resourceclaimtemplates")
            }
            Kind::ResourceClaim => names("resource.k8s.io", "v1", "ResourceClaim", "resourceclaims"),
            Kind::Secret => names("", "v1", "Secret", "secrets"),
            Kind::TrainingRuntime => names("trainer.kubeflow.org", "v1alpha1", "TrainingRuntime", "trainingruntimes"),
            Kind::ComputeDomain => names("resource.nvidia.com", "v1beta1", "ComputeDomain", "computedomains"),
            Kind::ProvisioningRequest => {
                names("autoscaling.x-k8s.io", "v1", "ProvisioningRequest", "provisioningrequests")
            }
            Kind::PodTemplate => names("", "v1", "PodTemplate", "podtemplates"),
            Kind::Other(KindName { api_version, kind, plural }) => {
                let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
                names(group, version, kind, plural)
            }
        }
    }

    /// Returns the resource that API requests name.
    pub fn resource(self) -> ApiResource {
        let ApiNames { group, version, kind, plural } = self.api_names();
        ApiResource {
            group: group.to_owned(),
            version: version.to_owned(),
            api_version: self.api_version(),
            kind: kind.to_owned(),
            plural: plural.to_owned(),
        }
    }

    /// Returns group and version, such as `batch/v1`.
    pub fn api_version(self) -> String {
        match self.api_names() {
            ApiNames { group: "", version, .. } => version.to_owned(),
            ApiNames { group, version, .. } => format!("{group}/{version}"),
        }
    }

    /// Returns the singular name, such as `Job`.
    pub fn name(self) -> &'static str {
        self.api_names().kind
    }

    /// Returns the plural name, such as `jobs`.
    pub fn plural(self) -> &'static str {
        self.api_names().plural
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.name())
    }
}
