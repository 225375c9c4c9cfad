//! Lays out a `SparkApplication` that was handed in. The operator submits it only once.

use protocol::control::GroupPlacement;
use protocol::workload::{WorkloadSpec, spark_container};
use serde_json::{Value, json};

use super::super::super::kinds::{Kind, Manifest};
use super::super::super::records::launch_context::SparkSubmitter;
use super::super::claims::add_claims;
use super::super::error::ManifestError;
use super::super::fields::{list, map, merge, remove};
use super::super::guard::DefaultCommand;
use super::super::layout::{FrameworkObjects, Layout};
use super::super::spark::{DRIVER_CONTAINER, EXECUTOR_CONTAINER, SPARK_COMMAND, add_defaults};
use super::naming::DRIVER_POD_PROPERTY;

/// Returns the service account of an application's driver, if the object names one.
pub(in super::super) fn driver_account(spec: &WorkloadSpec) -> Option<String> {
    let object = spec.manifest.as_ref()?.object();
    let driver = &object["spec"]["driver"];
    let property = &object["spec"]["sparkConf"]["spark.kubernetes.authenticate.driver.serviceAccountName"];
    let named = [&driver["serviceAccount"], property, &driver["template"]["spec"]["serviceAccountName"]];
    named.into_iter().find_map(Value::as_str).map(str::to_owned)
}

pub(super) fn objects(layout: &Layout<'_>, mut object: Value) -> Result<FrameworkObjects, ManifestError> {
    if layout.spark_by == SparkSubmitter::Agent {
        return Err(ManifestError::NoOperator);
    }
    let order = layout.order;
    let application = layout.object_name();
    let (driver, executors) = (layout.placement("driver")?, layout.placement("executors")?);
    object["metadata"] = layout.native_metadata(&object, &application, layout.labels());
    let spec = &mut object["spec"];
    add_defaults(&layout.order.spec, &mut spec["sparkConf"]);
    let written = [&spec["driver"]["podName"], &spec["sparkConf"][DRIVER_POD_PROPERTY]];
    let pod = match written.into_iter().filter_map(Value::as_str).find(|name| !name.is_empty()) {
        Some(name) if order.spec.run_policy().is_some() => name.to_owned(),
        _ => format!("{application}-driver"),
    };
    let account = driver_account(&order.spec).unwrap_or_else(|| layout.settings.spark_service_account.clone());
    merge(&mut spec["driver"], json!({"podName": pod, "serviceAccount": account}));
    spec["executor"]["instances"] = json!(executors.members());
    let image = spec["image"].as_str().unwrap_or_default().to_owned();
    if spec["imagePullPolicy"].is_null() {
        layout.set_pull_policy(spec);
    }
    let template = adapt_part(layout, &mut spec["driver"], driver, (DRIVER_CONTAINER, &image))?;
    let mut samples = vec![layout.sample(&pod, &template)];
    let template = adapt_part(layout, &mut spec["executor"], executors, (EXECUTOR_CONTAINER, &image))?;
    samples.push(layout.sample(&format!("{application}-exec-1"), &template));
    limit_dynamic_allocation(layout, spec, executors);
    remove(&mut object, &["status"]);
    let objects = vec![Manifest { kind: Kind::SparkApplication, name: application, object }];
    Ok(FrameworkObjects { objects, samples })
}

/// Keeps the executors of an application with dynamic allocation within their placement.
pub(super) fn limit_dynamic_allocation(layout: &Layout<'_>, spec: &mut Value, executors: &GroupPlacement) {
    const PREFIX: &str = "spark.dynamicAllocation";
    let is_in_fields = spec["dynamicAllocation"]["enabled"] == true;
    let property = spec["sparkConf"][format!("{PREFIX}.enabled")].as_str();
    if !is_in_fields && !property.is_some_and(|enabled| enabled.trim().eq_ignore_ascii_case("true")) {
        return;
    }
    let least = executors.members();
    let most = layout.order.spec.elastic().next().map_or(least, |(_, _, most)| most);
    for (name, count) in [("minExecutors", least), ("maxExecutors", most)] {
        match is_in_fields {
            true => spec["dynamicAllocation"][name] = json!(count),
            false => spec["sparkConf"][format!("{PREFIX}.{name}")] = json!(count.to_string()),
        }
    }
}

/// Adapts the driver's or the executors' part of the application, and returns its pod template. All
/// changes are in the template, which Spark itself reads, so that they apply without the operator's
/// webhook, too.
pub(super) fn adapt_part(
    layout: &Layout<'_>,
    part: &mut Value,
    placement: &GroupPlacement,
    (container, image): (&str, &str),
) -> Result<Value, ManifestError> {
    // The operator's webhook would replace the template's affinity with this one, and the planned node with it.
    if layout.follows_plan
        && let Some(affinity) = map(part).remove("affinity").filter(Value::is_object)
    {
        part["template"]["spec"]["affinity"] = affinity;
    }
    let template = &mut part["template"];
    let containers = list(&mut template["spec"]["containers"]);
    if containers.is_empty() {
        containers.push(json!({"name": container}));
    }
    // Secrets, tokens and the guard's command are for the first container.
    let own = spark_container(
        container.trim_start_matches("spark-kubernetes-"),
        containers.iter().map(|c| c["name"].as_str()),
    );
    containers[..=own].rotate_right(1);
    let main = &mut containers[0];
    if main["image"].is_null() {
        main["image"] = json!(image);
    }
    // Spark's own CPU and memory take precedence. Devices are set here under the names that their
    // nodes use.
    if placement.each.gpu_milli > 0 && !layout.order.spec.claims_gpus(&placement.group) {
        let resources = layout.resources(placement)?;
        for kind in ["requests", "limits"] {
            let mut devices = resources[kind].clone();
            remove(&mut devices, &["cpu", "memory"]);
            merge(&mut main["resources"][kind], devices);
        }
        add_claims(&mut main["resources"]["claims"], &resources["claims"]);
    }
    layout.adapt_template(
        template,
        placement,
        placement.group.as_str(),
        DefaultCommand::Known(&SPARK_COMMAND),
        vec![],
    )?;
    let template = template.clone();
    if layout.order.spec.stated_grace_period(&placement.group).is_some() {
        // The operator's webhook would replace the template's with it.
        remove(part, &["terminationGracePeriodSeconds"]);
    }
    if placement.each.gpu_milli > 0 {
        remove(part, &["gpu"]);
    }
    Ok(template)
}
