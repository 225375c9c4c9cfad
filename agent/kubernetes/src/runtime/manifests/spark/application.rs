//! Parts of the layout that both ways to submit a Spark application have in common.

use agent_runtime::task;
use protocol::control::GroupPlacement;
use protocol::workload::{SparkSpec, memory_beside_heap};
use serde_json::{Value, json};

use super::super::error::ManifestError;
use super::super::fields::literal;
use super::super::layout::Layout;
use super::super::overlay::service_account;
use super::super::pod::Container;

/// The driver's container, as Spark names it. Its exit code is the application's.
pub(in crate::runtime) const DRIVER_CONTAINER: &str = "spark-kubernetes-driver";
/// The longest name of an application. Spark appends to it, such as `-driver-svc`.
pub(in super::super) const MAX_APPLICATION_NAME: usize = 40;
/// The container of an executor, as Spark names it.
pub(in super::super) const EXECUTOR_CONTAINER: &str = "spark-kubernetes-executor";
/// The command of Spark's images. Its arguments tell whether the container is a driver or an
/// executor.
pub(in super::super) const SPARK_COMMAND: [&str; 1] = ["/opt/entrypoint.sh"];
/// The least memory of a JVM beside its heap. Spark's rule is a tenth of the memory, but at least
/// this.
const MIN_OVERHEAD_MIB: u64 = 384;

/// An application that is laid out.
pub(super) struct Application<'a> {
    pub layout: &'a Layout<'a>,
    pub spec: &'a SparkSpec,
    pub image: &'a str,
    pub name: String,
    pub driver: &'a GroupPlacement,
    pub executors: &'a GroupPlacement,
}

impl Application<'_> {
    /// Returns the name of the driver's pod.
    pub(super) fn driver_pod(&self) -> String {
        format!("{}-driver", self.name)
    }

    /// Returns the application's file. A relative path is one in the uploaded code.
    pub(super) fn main(&self) -> String {
        let main = &self.spec.main;
        match self.layout.order.spec.code.is_some() && !main.starts_with('/') && !main.contains(':') {
            true => format!("local://{}", super::super::code::path_for_spark(main)),
            false => main.clone(),
        }
    }

    /// Returns the template of the driver's pod. `env` are variables beyond those of every member.
    pub(super) fn driver_template(&self, env: Vec<Value>) -> Result<Value, ManifestError> {
        let mut container = Container::of_image(DRIVER_CONTAINER, self.image, "driver", &SPARK_COMMAND);
        container.env.extend(env);
        let mut template = self.layout.template(self.driver, container)?;
        // The driver creates its executors through the API server.
        template["spec"]["automountServiceAccountToken"] = json!(true);
        template["spec"]["serviceAccountName"] = json!(self.driver_account());
        Ok(template)
    }

    /// Returns the service account of the driver.
    pub(super) fn driver_account(&self) -> String {
        service_account(&self.layout.order.spec).unwrap_or_else(|| self.layout.settings.spark_service_account.clone())
    }

    pub(super) fn executor_template(&self) -> Result<Value, ManifestError> {
        let group = self.executors.group.as_str();
        self.layout.template(self.executors, Container::of_image(EXECUTOR_CONTAINER, self.image, group, &SPARK_COMMAND))
    }

    /// Returns the program's arguments, which become arguments of the driver's container.
    pub(super) fn arguments(&self) -> impl Iterator<Item = Value> {
        self.spec.arguments.iter().map(|argument| json!(literal(&task::expand(self.layout.order, argument))))
    }
}

/// The language of an application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Language {
    Python,
    R,
    Java,
}

impl Language {
    /// Returns the language of an application with this main file.
    pub(super) fn of(main: &str) -> Self {
        match main.rsplit('.').next() {
            Some("py") => Language::Python,
            Some("R" | "r") => Language::R,
            _ => Language::Java,
        }
    }
}

/// Resources of a driver or executor, as Spark requests them. Heap, overhead, and an executor's Python and
/// off-heap memory together are its memory.
pub(super) struct SparkResources {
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
    pub(super) fn of(application: &Application<'_>, placement: &GroupPlacement) -> Self {
        let spec = application.spec;
        let mut each = application.layout.main_resources(placement);
        if placement.group == spec.executors.name {
            // Spark adds this to the pod's request.
            each.memory_mib = each
                .memory_mib
                .saturating_sub(memory_beside_heap(&spec.conf, Language::of(&spec.main) == Language::Python));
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
