//! Reads the kinds whose definitions name a framework. Each folder has the code for one of them: for its manifests, and
//! for the section of a workload that stands for such a manifest. The agent has the other half of each hook.

mod job;
mod ray;
mod spark;

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use super::field::{Findings, ManifestField};
use super::labels::Labels;
use super::policy::RunPolicy;
use super::reading::Reading;
use super::{NativeGang, NativeManifest};
use crate::ids::GroupName;
use crate::kinds::Hook;
use crate::kubernetes::LabelSet;
use crate::workload::section::{Section, SectionMut};
use crate::workload::{Framework, SpecError, WorkloadSpec};

pub use ray::gang::INTERACTIVE_MODE;
pub use spark::gang::{memory_beside_heap, spark_container};
pub(super) use spark::submit::spark_properties;
pub use spark::submit::{SPARK_CONF_VOLUME, SPARK_SUBMIT_ANNOTATION};

/// Reads the manifests of one framework, and knows what its controller adds to pods.
pub(super) trait ReadHook {
    /// Reads the members of a manifest.
    fn gang(&self, root: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> NativeGang;

    /// Reads the retries of a manifest.
    fn run_policy(&self, root: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> RunPolicy;

    /// Removes what only an earlier run or another controller needed.
    fn complete(&self, _object: &mut Value) {}

    /// Returns true if pods without requests get some from the framework.
    fn has_default_requests(&self) -> bool {
        false
    }

    /// Adds the controller's labels to those of a pod's author. `name` stands for the name of the pod's object.
    fn pod_labels<'a>(&self, group: &'a GroupName, name: &'static str, labels: Labels<'a>) -> Arc<LabelSet>;

    /// Returns the controller's labels whose values differ within a group, or are chosen in the cluster.
    fn unpredictable_labels(&self) -> &'static [&'static str];

    /// Returns the framework's own fields whose value is the name of a ConfigMap.
    fn config_map_fields(&self) -> &'static [&'static str] {
        &[]
    }
}

/// Reads the section of a workload that has no manifest.
pub(in crate::workload) trait SectionHook {
    /// Returns the section, if the workload has that of this framework.
    fn section<'a>(&self, spec: &'a WorkloadSpec) -> Option<Section<'a>>;

    fn section_mut<'a>(&self, spec: &'a mut WorkloadSpec) -> Option<SectionMut<'a>>;

    /// Returns the command as a user would type it.
    fn command_line(&self, spec: &WorkloadSpec) -> Option<String>;

    /// Replaces the command by a program with its arguments.
    fn set_command(&self, spec: &mut WorkloadSpec, words: &[String]);

    /// Calls `visit` with the field and the value of each text that becomes part of a command line.
    fn visit_texts(&self, spec: &WorkloadSpec, visit: &mut dyn FnMut(fmt::Arguments<'_>, &str));

    /// Reports the errors outside the groups.
    fn check_section(&self, spec: &WorkloadSpec, bad: &mut dyn FnMut(String, String));

    /// Returns the labels that the section's own fields give a group's pods.
    fn section_labels<'a>(&self, _spec: &'a WorkloadSpec, _group: &GroupName) -> Labels<'a> {
        vec![]
    }

    /// Returns the ports that the framework declares in a group's pods.
    fn declared_ports(&self, _spec: &WorkloadSpec, _group: &GroupName, _has_metrics_port: bool) -> Vec<u16> {
        vec![]
    }

    /// Returns true if the section gives its pods a hard rule that the planner does not know.
    fn has_unplanned_rules(&self, _spec: &WorkloadSpec) -> bool {
        false
    }
}

impl Framework {
    pub(super) fn read_hook(self) -> &'static dyn ReadHook {
        match self {
            Framework::Ray => &ray::RayHook,
            Framework::Spark => &spark::SparkHook,
            Framework::Batch => &job::JobHook,
        }
    }

    /// Returns the name of the web page that its workloads serve.
    pub fn dashboard_name(self) -> Option<&'static str> {
        match self {
            Framework::Ray => Some("Ray's dashboard"),
            Framework::Spark => Some("Spark's UI"),
            Framework::Batch => None,
        }
    }

    /// Returns true if one member creates the others. A member that replaces another then gets the next number.
    pub fn has_driver(self) -> bool {
        self == Framework::Spark
    }
}

impl Hook {
    /// Says why the controller leaves a guard no way to start the containers of a manifest.
    pub(super) fn obstacle_to_failover(self, kind: &str, manifest: &NativeManifest) -> Option<String> {
        match self {
            Hook::RayCluster => Some(format!("KubeRay chooses the commands of a {kind}")),
            Hook::TrainJob if manifest.object()["spec"]["trainer"]["command"][0] == "tune" => {
                Some("Kubeflow Trainer completes TorchTune's command".into())
            }
            _ => None,
        }
    }

    /// Returns a field that suspends an object like the one that its definition names. Since KubeRay 1.7 a RayService
    /// has its own beside that of its cluster, which stored definitions don't name.
    pub(crate) fn second_suspend_field(self, named: &str) -> Option<&'static str> {
        (self == Hook::RayCluster && named == "/spec/rayClusterConfig/suspend").then_some("/spec/suspend")
    }
}

impl WorkloadSpec {
    /// Returns true if its client sends it in parts: first a driver's Pod, and then the objects that describe the rest.
    pub fn comes_in_parts(&self) -> bool {
        self.is_from_spark_submit()
    }

    /// Returns true if its gang is unknown until such a part arrives.
    pub fn awaits_parts(&self) -> bool {
        self.awaited_spark_properties().is_some()
    }

    /// Says who has to send which parts.
    pub fn describe_awaited_parts(&self) -> Option<String> {
        let name = self.awaited_spark_properties()?;
        Some(format!("it waits for spark-submit to send ConfigMap {name} and the driver's Service"))
    }

    /// Returns the hook for its section, or `None` if it has only a manifest.
    pub(in crate::workload) fn section_hook(&self) -> Option<&'static dyn SectionHook> {
        match self {
            Self { ray: Some(_), .. } => Some(&ray::RayHook),
            Self { spark: Some(_), .. } => Some(&spark::SparkHook),
            Self { batch: Some(_), .. } => Some(&job::JobHook),
            _ => None,
        }
    }

    pub(in crate::workload) fn section(&self) -> Option<Section<'_>> {
        self.section_hook()?.section(self)
    }

    pub(in crate::workload) fn section_mut(&mut self) -> Option<SectionMut<'_>> {
        self.section_hook()?.section_mut(self)
    }

    /// Returns the image of a workload without a manifest.
    pub fn image(&self) -> Option<&str> {
        self.section()?.image
    }

    /// Returns the framework whose dashboard its pods serve.
    ///
    /// # Errors
    /// Fails unless exactly one framework is set.
    pub fn framework_of_page(&self) -> Result<Framework, SpecError> {
        match self.defined_kind().and_then(|kind| kind.hook) {
            Some(Hook::RayCluster) => Ok(Framework::Ray),
            _ => self.framework(),
        }
    }
}
