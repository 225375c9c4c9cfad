//! Lays out an application whose driver's pod `spark-submit` has made. No operator takes part.
//!
//! The client's ConfigMap and Service come with the workload. The driver reads another copy of its properties, which
//! has the attempt's names and the template of its executors.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::application::{DRIVER_POD_PROPERTY, EXECUTOR_CONTAINER, driver_account};
use super::driver::{executor_properties, properties_file, with_properties};
use crate::runtime::layout::draft::Draft;
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{list, remove};
use crate::runtime::objects::kind::Manifest;

const APPLICATION_ID: &str = "spark.app.id";
const PULL_POLICY: &str = "spark.kubernetes.container.image.pullPolicy";

/// Returns the driver's properties and its pod.
pub(crate) fn objects(layout: &Layout<'_>, mut draft: Draft) -> Result<Vec<Manifest>, ManifestError> {
    let application = draft.name;
    let pod_name = format!("{application}-driver");
    let executors = layout.placement("executors")?;
    let spec = &mut draft.object["spec"];
    let executor = spec["executor"]["template"].take();
    let mut driver = spec["driver"]["template"].take();
    remove(&mut driver["spec"], &["serviceAccount"]);
    driver["spec"]["serviceAccountName"] = json!(driver_account(&layout.order.spec, layout.settings));
    list(&mut driver["spec"]["containers"]).iter_mut().for_each(use_own_properties);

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

    let mut pod = layout.pod_from_template(&pod_name, &driver);
    let properties = with_properties(layout, &application, &mut pod.object, &properties, &executor);
    Ok(vec![properties, pod])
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
