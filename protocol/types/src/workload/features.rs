//! The optional fields of a specification that not every cluster can carry out. A cluster announces
//! those that it supports, and gets no workload that uses another.

use std::fmt;

use record::Record;
use serde::{Deserialize, Serialize};

use super::{Companion, NativeManifest, Spot, WorkloadSpec};

/// A field of a specification that needs the support of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub enum Feature {
    /// `spec.batch.launcher`.
    Launcher,
    /// `spec.volumes`.
    Volumes,
    /// `spec.podTemplate`.
    PodTemplate,
    /// `resourceClaims` of pods, and their templates in `spec.objects`.
    ResourceClaims,
    /// `spec.array`.
    Arrays,
    /// The fields of a Job that say how its pods are retried.
    RunPolicy,
    /// `spec.code`.
    Code,
    /// `spec.ray.job`.
    RayJob,
    /// An application of `spark-submit`.
    SparkSubmit,
    /// A required `spec.placement.topology`.
    Topology,
    /// `spec.placement.spot`.
    Spot,
    /// `spec.setup`.
    #[n(11, level = 8)]
    Setup,
    /// `spec.workingDir` together with `spec.code`.
    #[n(12, level = 8)]
    FolderInCode,
}

impl Feature {
    /// Describes the clusters that support it.
    pub fn supported_by(self) -> &'static str {
        match self {
            Feature::Setup | Feature::FolderInCode => "a cluster with an agent of 0.4.0 or later",
            Feature::Code => "a cluster with an agent of 0.3.0 or later, which in Kubernetes needs --guard-image",
            Feature::Launcher | Feature::Arrays | Feature::RayJob | Feature::Topology | Feature::Spot => {
                "a cluster with an agent of 0.3.0 or later"
            }
            Feature::Volumes
            | Feature::PodTemplate
            | Feature::ResourceClaims
            | Feature::RunPolicy
            | Feature::SparkSubmit => "a Kubernetes cluster with an agent of 0.3.0 or later",
        }
    }
}

impl fmt::Display for Feature {
    /// Formats it as the path of its field.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Feature::Launcher => "spec.batch.launcher",
            Feature::Volumes => "spec.volumes",
            Feature::PodTemplate => "spec.podTemplate",
            Feature::ResourceClaims => "resourceClaims",
            Feature::Arrays => "spec.array",
            Feature::Code => "spec.code",
            Feature::Setup => "spec.setup",
            Feature::FolderInCode => "spec.workingDir within spec.code",
            Feature::RayJob => "spec.ray.job",
            Feature::SparkSubmit => "spark-submit",
            Feature::Topology => "spec.placement.topology",
            Feature::Spot => "spec.placement.spot",
            Feature::RunPolicy => "the retries or fixed names of a manifest",
        })
    }
}

/// A set of [`Feature`]s. It has a field for each, because older readers skip an unknown field, but
/// reject an unknown variant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase", default)]
pub struct Features {
    /// [`Feature::Launcher`].
    pub launcher: bool,
    /// [`Feature::Volumes`].
    pub volumes: bool,
    /// [`Feature::PodTemplate`].
    pub pod_template: bool,
    /// [`Feature::ResourceClaims`].
    #[n(3, default, level = 7)]
    pub resource_claims: bool,
    /// [`Feature::Arrays`].
    #[n(4, default, level = 7)]
    pub arrays: bool,
    /// [`Feature::RunPolicy`].
    #[n(5, default, level = 7)]
    pub run_policy: bool,
    /// [`Feature::Code`].
    #[n(6, default, level = 7)]
    pub code: bool,
    /// [`Feature::RayJob`].
    #[n(7, default, level = 7)]
    pub ray_job: bool,
    /// [`Feature::SparkSubmit`].
    #[n(8, default, level = 7)]
    pub spark_submit: bool,
    /// [`Feature::Topology`].
    #[n(9, default, level = 7)]
    pub topology: bool,
    /// [`Feature::Spot`].
    #[n(10, default, level = 7)]
    pub spot: bool,
    /// [`Feature::Setup`].
    #[n(11, default, level = 8)]
    pub setup: bool,
    /// [`Feature::FolderInCode`].
    #[n(12, default, level = 8)]
    pub folder_in_code: bool,
}

impl Features {
    /// What a cluster supports that runs workloads as processes. It has neither claims nor pods.
    pub const OF_PROCESSES: Self = Self {
        launcher: true,
        volumes: false,
        pod_template: false,
        resource_claims: false,
        arrays: true,
        run_policy: false,
        code: true,
        ray_job: true,
        spark_submit: false,
        topology: true,
        spot: true,
        setup: true,
        folder_in_code: true,
    };
    /// What a Kubernetes cluster supports.
    pub const OF_KUBERNETES: Self = Self {
        launcher: true,
        volumes: true,
        pod_template: true,
        resource_claims: true,
        arrays: true,
        run_policy: true,
        code: true,
        ray_job: true,
        spark_submit: true,
        topology: true,
        spot: true,
        setup: true,
        folder_in_code: true,
    };

    /// Returns the features that the log can hold below feature level 8.
    #[must_use]
    pub const fn before_level_8(self) -> Self {
        Self { setup: false, folder_in_code: false, ..self }
    }

    /// Returns the first of these features that is not supported.
    pub fn first_missing_in(self, supported: Self) -> Option<Feature> {
        [
            (Feature::Volumes, self.volumes && !supported.volumes),
            (Feature::PodTemplate, self.pod_template && !supported.pod_template),
            (Feature::ResourceClaims, self.resource_claims && !supported.resource_claims),
            (Feature::Launcher, self.launcher && !supported.launcher),
            (Feature::Arrays, self.arrays && !supported.arrays),
            (Feature::Code, self.code && !supported.code),
            (Feature::RayJob, self.ray_job && !supported.ray_job),
            (Feature::SparkSubmit, self.spark_submit && !supported.spark_submit),
            (Feature::Topology, self.topology && !supported.topology),
            (Feature::Setup, self.setup && !supported.setup),
            (Feature::FolderInCode, self.folder_in_code && !supported.folder_in_code),
            (Feature::Spot, self.spot && !supported.spot),
            (Feature::RunPolicy, self.run_policy && !supported.run_policy),
        ]
        .into_iter()
        .find_map(|(feature, is_missing)| is_missing.then_some(feature))
    }
}

impl WorkloadSpec {
    /// Returns the features that its cluster must support.
    pub fn features(&self) -> Features {
        Features {
            launcher: self.launcher().is_some(),
            volumes: !self.volumes.is_empty(),
            pod_template: self.pod_template.is_some(),
            resource_claims: self.manifest.as_ref().and_then(NativeManifest::gang).is_some_and(|gang| gang.has_claims)
                || self.pod_template.as_ref().is_some_and(|template| template.has_claims())
                || self.objects.iter().any(Companion::is_claim_template),
            arrays: self.array.is_some() || self.is_of_task,
            run_policy: self.run_policy().is_some_and(|policy| policy.needs_support),
            code: self.code.is_some(),
            setup: self.setup.is_some(),
            folder_in_code: self.folder_in_code().is_some(),
            ray_job: self.ray_job().is_some(),
            spark_submit: self.is_from_spark_submit(),
            topology: self.placement.topology.is_required(),
            spot: self.placement.spot == Spot::Never,
        }
    }
}
