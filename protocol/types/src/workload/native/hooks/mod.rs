//! Reads the kinds whose definitions name a framework. Each folder has the code for one of them: for its manifests, and
//! for the section of a workload that stands for such a manifest. The agent has the other half of each hook.

mod job;
mod ray;
mod spark;

use std::fmt;
use std::sync::Arc;

use serde_json::Value;

use super::NativeGang;
use super::field::{Findings, ManifestField};
use super::labels::Labels;
use super::policy::RunPolicy;
use super::reading::Reading;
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

impl WorkloadSpec {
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
