//! Lays out an application whose driver's pod `spark-submit` has made. No operator takes part.
//!
//! The client's ConfigMap and Service come with the workload. The driver reads another copy of its properties, which
//! has the attempt's names and the template of its executors.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::super::error::ManifestError;
use super::super::fields::{list, map, remove};
use super::super::layout::{FrameworkObjects, Layout};
use super::super::spark::{
    DRIVER_CONTAINER, EXECUTOR_CONTAINER, add_defaults, executor_properties, properties_file, with_properties,
};
use super::naming::DRIVER_POD_PROPERTY;
use super::spark::{adapt_part, driver_account, limit_dynamic_allocation};

const APPLICATION_ID: &str = "spark.app.id";
const PULL_POLICY: &str = "spark.kubernetes.container.image.pullPolicy";

pub(super) fn objects(layout: &Layout<'_>, mut object: Value) -> Result<FrameworkObjects, ManifestError> {
    let application = layout.object_name();
    let pod_name = format!("{application}-driver");
    let executors = layout.placement("executors")?;
    let spec = &mut object["spec"];
    let image = spec["image"].as_str().unwrap_or_default().to_owned();
    add_defaults(&layout.order.spec, &mut spec["sparkConf"]);
    limit_dynamic_allocation(layout, spec, executors);

    let pod_spec = ["driver", "template", "spec"]
        .iter()
        .fold(&mut *spec, |part, name| map(part).entry(*name).or_insert(Value::Null));
    remove(pod_spec, &["serviceAccount"]);
    let account = driver_account(&layout.order.spec).unwrap_or_else(|| layout.settings.spark_service_account.clone());
    map(pod_spec).insert("serviceAccountName".to_owned(), json!(account));
    list(&mut pod_spec["containers"]).iter_mut().for_each(use_own_properties);
    let driver = adapt_part(layout, &mut spec["driver"], layout.placement("driver")?, (DRIVER_CONTAINER, &image))?;
    let executor = adapt_part(layout, &mut spec["executor"], executors, (EXECUTOR_CONTAINER, &image))?;

    let mut properties: BTreeMap<String, String> = serde_json::from_value(spec["sparkConf"].take()).unwrap_or_default();
    let container = executor["spec"]["containers"][0]["name"].as_str().unwrap_or(EXECUTOR_CONTAINER);
    let own = [
        (DRIVER_POD_PROPERTY, pod_name.clone()),
        ("spark.kubernetes.namespace", layout.namespace().to_owned()),
        ("spark.executor.instances", executors.members().to_string()),
    ];
    let own = own.into_iter().chain(executor_properties(&application, container));
    properties.extend(own.map(|(name, value)| (name.to_owned(), value)));
    if let Some(policy) = layout.settings.pull_policy {
        properties.entry(PULL_POLICY.to_owned()).or_insert_with(|| policy.as_str().to_owned());
    }
    // Spark refuses to start if an event log of this ID exists.
    let attempt = layout.order.attempt.number.0;
    if let Some(id) = properties.get_mut(APPLICATION_ID).filter(|_| attempt > 1) {
        *id = format!("{id}-{attempt}");
    }

    let mut pod = layout.sample(&pod_name, &driver);
    let properties = with_properties(layout, &application, &mut pod.object, &properties, &executor);
    let samples = vec![layout.sample(&format!("{application}-exec-1"), &executor)];
    Ok(FrameworkObjects { objects: vec![properties, pod], samples })
}

/// Makes the driver's container read the attempt's properties.
fn use_own_properties(container: &mut Value) {
    if let Some(Value::Array(arguments)) = container.get_mut("args")
        && arguments.first().is_some_and(|role| role == "driver")
        && let Some(file) = arguments.iter_mut().skip_while(|flag| **flag != "--properties-file").nth(1)
    {
        *file = json!(properties_file());
    }
}
