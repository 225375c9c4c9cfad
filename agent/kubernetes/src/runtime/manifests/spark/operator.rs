//! Lays out a `SparkApplication`, which the Spark operator submits.

use protocol::control::GroupPlacement;
use serde_json::{Value, json};

use super::super::super::kinds::{Kind, Manifest};
use super::application::{Application, Language, SparkResources};
use super::defaults::add_defaults;

/// The operator only checks that it is at least 3.0.0, which introduced pod templates. The image
/// determines the actual version.
const SPARK_VERSION: &str = "4.0.0";

/// Returns the `SparkApplication`.
pub(super) fn application(application: &Application<'_>, driver: Value, executor: Value) -> Manifest {
    let Application { layout, spec, image, name, .. } = application;
    let mut driver_spec = pod_spec(application, application.driver, driver);
    driver_spec["podName"] = json!(application.driver_pod());
    driver_spec["serviceAccount"] = json!(application.driver_account());
    let mut executor_spec = pod_spec(application, application.executors, executor);
    executor_spec["instances"] = json!(application.executors.members());
    let mut object = json!({
        "apiVersion": "sparkoperator.k8s.io/v1beta2",
        "kind": "SparkApplication",
        "metadata": layout.metadata(name, layout.labels()),
        "spec": {
            "type": match Language::of(&spec.main) {
                Language::Python => "Python",
                Language::R => "R",
                Language::Java => "Scala",
            },
            "mode": "cluster",
            "sparkVersion": SPARK_VERSION,
            "image": image,
            "mainApplicationFile": application.main(),
            "sparkConf": spec.conf,
            "restartPolicy": {"type": "Never"},
            "driver": driver_spec,
            "executor": executor_spec,
        },
    });
    add_defaults(&layout.order.spec, &mut object["spec"]["sparkConf"]);
    if let Some(class) = &spec.class {
        object["spec"]["mainClass"] = json!(class);
    }
    if !spec.arguments.is_empty() {
        object["spec"]["arguments"] = application.arguments().collect();
    }
    layout.set_pull_policy(&mut object["spec"]);
    Manifest { kind: Kind::SparkApplication, name: name.clone(), object }
}

fn pod_spec(application: &Application<'_>, placement: &GroupPlacement, template: Value) -> Value {
    let SparkResources { cores, cpu, heap, overhead } = SparkResources::of(application, placement);
    json!({
        "cores": cores,
        "coreRequest": cpu,
        "coreLimit": cpu,
        "memory": heap,
        "memoryOverhead": overhead,
        "template": template,
    })
}
