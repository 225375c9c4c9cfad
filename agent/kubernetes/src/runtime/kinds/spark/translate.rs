//! Translates `spec.spark` into a `SparkApplication`.

use protocol::control::GroupPlacement;
use serde_json::{Value, json};

use super::application::{Application, DRIVER_CONTAINER, EXECUTOR_CONTAINER, Language, SparkResources};
use super::driver::driver_variables;
use crate::runtime::layout::draft::{Draft, Translation};
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::Layout;
use crate::runtime::records::launch_context::SparkSubmitter;

/// The operator only checks that it is at least 3.0.0, which introduced pod templates. The image
/// determines the actual version.
const SPARK_VERSION: &str = "4.0.0";

pub(super) fn to_application(layout: &Layout<'_>) -> Result<Translation, ManifestError> {
    let application = Application::new(layout)?;
    let Application { spec: spark, image, .. } = application;
    let executor = layout.plain_template(application.executors, EXECUTOR_CONTAINER, image)?;
    let mut driver = layout.plain_template(application.driver, DRIVER_CONTAINER, image)?;
    if layout.launch.spark_by == SparkSubmitter::Agent {
        driver["spec"]["containers"][0]["env"] = driver_variables(layout).into();
    }
    let mut spec = json!({
        "type": match Language::from_file_name(&spark.main) {
            Language::Python => "Python",
            Language::R => "R",
            Language::Java => "Scala",
        },
        "sparkVersion": SPARK_VERSION,
        "image": image,
        "mainApplicationFile": application.main(),
        "mainClass": spark.class,
        "sparkConf": spark.conf,
        "driver": pod_spec(&application, application.driver, driver),
        "executor": pod_spec(&application, application.executors, executor),
    });
    if !spark.arguments.is_empty() {
        spec["arguments"] = application.arguments().collect();
    }
    Ok(Translation { supporting: vec![], drafts: vec![Draft::with_spec(layout, spec)] })
}

fn pod_spec(application: &Application<'_>, placement: &GroupPlacement, template: Value) -> Value {
    let SparkResources { cores, cpu, heap, overhead } = SparkResources::for_group(application, placement);
    json!({
        "cores": cores,
        "coreRequest": cpu,
        "coreLimit": cpu,
        "memory": heap,
        "memoryOverhead": overhead,
        "template": template,
    })
}
