//! Definitions and training runtimes in the API and in files.

use record::Record;
use serde::{Deserialize, Serialize};

use super::{Json, KindSpec};
use crate::api::Metadata;
use crate::workload::SpecError;

/// The `kind` of a definition.
pub const WORKLOAD_KIND: &str = "WorkloadKind";
/// The `kind` of a training runtime that all namespaces can use.
pub const RUNTIME_KIND: &str = "ClusterTrainingRuntime";
/// The `apiVersion` of training runtimes.
pub const RUNTIME_API: &str = "trainer.kubeflow.org/v1alpha1";
/// The largest training runtime of a fleet, in bytes of JSON.
const MAX_RUNTIME: usize = 64 * 1024;

/// A definition in the API and in files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct KindObject {
    /// `tidewater.dev/v1`.
    pub api_version: String,
    /// `WorkloadKind`.
    pub kind: String,
    /// Its metadata. Its name is [`KindSpec::name`].
    pub metadata: Metadata,
    /// The definition.
    pub spec: KindSpec,
    /// It has no status.
    #[serde(default, skip_serializing)]
    pub status: Option<()>,
}

/// A training runtime of Kubeflow Trainer that the fleet keeps for TrainJobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RuntimeObject {
    /// [`RUNTIME_API`].
    pub api_version: String,
    /// `ClusterTrainingRuntime`.
    pub kind: String,
    /// Its metadata.
    pub metadata: Metadata,
    /// Its specification.
    pub spec: RuntimeSpec,
    /// It has no status.
    #[serde(default, skip_serializing)]
    pub status: Option<()>,
}

/// The specification of a training runtime, in Kubeflow's format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(transparent)]
pub struct RuntimeSpec(pub Json);

impl RuntimeSpec {
    /// Returns all errors, each with its field.
    pub fn problems(&self) -> Vec<SpecError> {
        let error = |field: &str, problem: String| vec![SpecError { field: field.into(), problem }];
        if self.0.size() > MAX_RUNTIME {
            return error("spec", format!("it has {} bytes; at most {MAX_RUNTIME} are allowed", self.0.size()));
        }
        match self.0.value()["template"]["spec"]["replicatedJobs"][0].is_object() {
            true => vec![],
            false => error("spec.template.spec.replicatedJobs", "it is missing or empty: describe the pods".into()),
        }
    }
}
