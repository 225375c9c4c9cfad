//! Parts of the layout that both ways to submit a Spark application have in common.

use agent_runtime::task;
use pod_guard::pod::JARS;
use protocol::control::GroupPlacement;
use protocol::workload::{SparkSpec, WorkloadSpec, memory_beside_heap};
use serde_json::{Value, json};

use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::Layout;
use crate::runtime::layout::pod::code;
use crate::runtime::layout::pod::overlay::service_account;
use crate::runtime::objects::fields::literal;
use crate::runtime::settings::KubernetesSettings;

/// The driver's container, as Spark names it. Its exit code is the application's.
pub(super) const DRIVER_CONTAINER: &str = "spark-kubernetes-driver";
/// The longest name of an application. Spark appends to it, such as `-driver-svc`.
pub(super) const MAX_APPLICATION_NAME: usize = 40;
/// The container of an executor, as Spark names it.
pub(super) const EXECUTOR_CONTAINER: &str = "spark-kubernetes-executor";
/// The command of Spark's images. Its arguments tell whether the container is a driver or an
/// executor.
pub(super) const SPARK_COMMAND: [&str; 1] = ["/opt/entrypoint.sh"];
/// The Spark property with the name of the driver's pod.
pub(super) const DRIVER_POD_PROPERTY: &str = "spark.kubernetes.driver.pod.name";
/// The least memory of a JVM beside its heap. Spark's rule is a tenth of the memory, but at least
/// this.
const MIN_OVERHEAD_MIB: u64 = 384;

/// The application of a `spec.spark`.
pub(crate) struct Application<'a> {
    pub layout: &'a Layout<'a>,
    pub spec: &'a SparkSpec,
    pub image: &'a str,
    pub name: String,
    pub driver: &'a GroupPlacement,
    pub executors: &'a GroupPlacement,
}

impl<'a> Application<'a> {
    pub(crate) fn new(layout: &'a Layout<'a>) -> Result<Self, ManifestError> {
        let spec = layout.order.spec.spark.as_ref().ok_or(ManifestError::NoManifest)?;
        Ok(Self {
            layout,
            spec,
            image: spec.image.as_deref().ok_or(ManifestError::NoImage { field: "spec.spark.image" })?,
            name: layout.object_name(),
            driver: layout.placement("driver")?,
            executors: layout.placement(spec.executors.name.as_str())?,
        })
    }

    /// Returns the name of the driver's pod.
    pub(crate) fn driver_pod(&self) -> String {
        format!("{}-driver", self.name)
    }

    /// Returns the application's file. A relative path is one in the uploaded code.
    pub(crate) fn main(&self) -> String {
        let main = &self.spec.main;
        if self.layout.order.spec.code.is_some() && !main.starts_with('/') && !main.contains(':') {
            match self.layout.order.spec.folder_in_code() {
                Some(_) => format!("local://{}/{main}", self.layout.working_dir()),
                None => format!("local://{}", path_for_spark(main)),
            }
        } else {
            main.clone()
        }
    }

    /// Returns the program's arguments, which become arguments of the driver's container.
    pub(crate) fn arguments(&self) -> impl Iterator<Item = Value> {
        self.spec.arguments.iter().map(|argument| json!(literal(&task::expand(self.layout.order, argument))))
    }
}

/// Returns the path in a pod at which Spark finds a file of the code.
fn path_for_spark(file: &str) -> String {
    let file = file.trim_start_matches("./");
    if file.ends_with(".jar") && !file.contains('/') {
        format!("{}/{JARS}/{file}", code::FOLDER)
    } else {
        format!("{}/{file}", code::DIRECTORY)
    }
}

/// Returns the service account of a workload's driver.
pub(crate) fn driver_account(spec: &WorkloadSpec, settings: &KubernetesSettings) -> String {
    let written = manifest_account(spec).or_else(|| service_account(spec));
    written.unwrap_or_else(|| settings.spark_service_account.clone())
}

/// Returns the service account of an application's driver, if the object names one.
fn manifest_account(spec: &WorkloadSpec) -> Option<String> {
    let object = spec.manifest.as_ref()?.object();
    let driver = &object["spec"]["driver"];
    let property = &object["spec"]["sparkConf"]["spark.kubernetes.authenticate.driver.serviceAccountName"];
    let named = [&driver["serviceAccount"], property, &driver["template"]["spec"]["serviceAccountName"]];
    named.into_iter().find_map(Value::as_str).map(str::to_owned)
}

/// The language of an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Language {
    Python,
    R,
    Java,
}

impl Language {
    /// Returns the language of an application with this main file.
    pub(crate) fn from_file_name(main: &str) -> Self {
        match main.rsplit('.').next() {
            Some("py") => Language::Python,
            Some("R" | "r") => Language::R,
            _ => Language::Java,
        }
    }
}

/// Resources of a driver or executor, as Spark requests them. Heap, overhead, and an executor's Python and
/// off-heap memory together are its memory.
pub(crate) struct SparkResources {
    /// The number of tasks that run in parallel.
    pub cores: u64,
    /// Request and limit of the pod.
    pub cpu: String,
    /// In MiB, such as `14746m`.
    pub heap: String,
    /// In MiB, as the heap.
    pub overhead: String,
}

impl SparkResources {
    pub(crate) fn for_group(application: &Application<'_>, placement: &GroupPlacement) -> Self {
        let spec = application.spec;
        let mut each = application.layout.main_resources(placement);
        if placement.group == spec.executors.name {
            // Spark adds this to the pod's request.
            each.memory_mib = each.memory_mib.saturating_sub(memory_beside_heap(
                &spec.conf,
                Language::from_file_name(&spec.main) == Language::Python,
            ));
        }
        let overhead = (each.memory_mib / 10).max(MIN_OVERHEAD_MIB).min(each.memory_mib);
        Self {
            cores: each.cpu_milli.div_ceil(1000).max(1),
            cpu: format!("{}m", each.cpu_milli),
            heap: format!("{}m", each.memory_mib - overhead),
            overhead: format!("{overhead}m"),
        }
    }
}
