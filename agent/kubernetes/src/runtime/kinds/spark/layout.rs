//! Lays out a `SparkApplication`, or the objects that stand for one where no operator takes part.
//!
//! Environment and affinity are in the pod templates, which Spark itself reads, so they need no webhook. The driver's pod
//! has a fixed name, so that the API server rejects an application that is submitted twice.

use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::workload::{SparkSpec, WorkloadSpec, is_same_folder, spark_container};
use serde_json::{Value, json};

use super::application::{DRIVER_POD_PROPERTY, MAX_APPLICATION_NAME, SPARK_COMMAND, driver_account};
use super::defaults::add_defaults;
use super::{SparkHook, driver, spark_submit, translate};
use crate::runtime::layout::draft::{Draft, Translation};
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::gang::{Gang, GroupRole, MemberRole, elastic_minimum};
use crate::runtime::layout::hook::LayoutHook;
use crate::runtime::layout::input::{Layout, Naming};
use crate::runtime::layout::names::name;
use crate::runtime::layout::pod::binding::is_other_scheduler;
use crate::runtime::layout::pod::claims::add_claims;
use crate::runtime::layout::pod::slot::{DefaultCommand, PodSlot};
use crate::runtime::layout::pod::volumes::SHARED_MEMORY;
use crate::runtime::objects::fields::{list, map, merge, remove};
use crate::runtime::objects::kind::{Kind, Manifest};
use crate::runtime::records::launch_context::SparkSubmitter;

/// The labels of a pod with the name of its SparkApplication.
const NAME_LABELS: [&str; 2] = ["sparkoperator.k8s.io/app-name", "spark-app-name"];
const FIXED_NAMES: [&str; 3] = [
    "/spec/driver/podName",
    "/spec/sparkConf/spark.kubernetes.driver.pod.name",
    "/spec/sparkConf/spark.kubernetes.executor.podNamePrefix",
];

#[derive(Debug, thiserror::Error)]
#[error("the cluster does not know SparkApplication any more; install the Spark operator, or write it as spec.spark")]
struct NoOperator;

impl LayoutHook for SparkHook {
    fn gang(&self, order: &LaunchOrder) -> Gang {
        let role = |placement: &GroupPlacement| {
            if placement.group.as_str() == "driver" {
                return GroupRole::whole(MemberRole::Essential, placement);
            }
            let needed = elastic_minimum(&order.spec, &placement.group).unwrap_or(1).min(1);
            GroupRole { role: MemberRole::Dispensable, needed }
        };
        Gang { has_driver: true, is_sized_by_gate: order.spec.elastic().next().is_some(), ..Gang::new(order, role) }
    }

    fn naming(&self, order: &LaunchOrder) -> Naming {
        Naming {
            generated: name(order, "", MAX_APPLICATION_NAME),
            // A driver that outlives its attempt must not keep the next one from starting, and nothing relies on its name.
            may_keep_name: !order.spec.is_from_spark_submit(),
            labels: &NAME_LABELS,
            fixed_names: &FIXED_NAMES,
        }
    }

    fn translate(&self, layout: &Layout<'_>) -> Result<Translation, ManifestError> {
        translate::to_application(layout)
    }

    fn edit_before_pods(&self, layout: &Layout<'_>, draft: &mut Draft) -> Result<Vec<PodSlot>, ManifestError> {
        let workload = &layout.order.spec;
        if workload.needs_operator() && !uses_operator(layout) {
            return Err(ManifestError::Hook(NoOperator.into()));
        }
        let driver = layout.placement("driver")?;
        let executors =
            layout.placement(workload.spark.as_ref().map_or("executors", |spark| spark.executors.name.as_str()))?;

        let spec = &mut draft.object["spec"];
        add_defaults(workload, &mut spec["sparkConf"]);
        layout.set_pull_policy(spec);
        let driver_pod = driver_pod_name(workload, spec, &draft.name);
        let account = driver_account(workload, layout.settings);
        merge(&mut spec["driver"], json!({"podName": driver_pod, "serviceAccount": account}));
        spec["executor"]["instances"] = json!(executors.members());
        if !layout.is_translated() {
            limit_dynamic_allocation(layout, spec, executors);
        }

        let mut driver_slot = prepare_role(layout, spec, "driver", driver)?;
        driver_slot.sample_name = uses_operator(layout).then_some(driver_pod);
        let mut executor_slot = prepare_role(layout, spec, "executor", executors)?;
        executor_slot.sample_name = Some(format!("{}-exec-1", draft.name));
        executor_slot.needs_shared_memory &= !workload.spark.as_deref().is_some_and(executors_mount_shared_memory);
        Ok(vec![driver_slot, executor_slot])
    }

    fn edit_after_pods(&self, layout: &Layout<'_>, draft: &mut Draft) -> Result<(), ManifestError> {
        if layout.is_translated() {
            // The driver creates its executors through the API server, whatever `spec.podTemplate` says.
            let pod = &mut draft.object["spec"]["driver"]["template"]["spec"];
            pod["automountServiceAccountToken"] = json!(true);
            pod["serviceAccountName"] = json!(driver_account(&layout.order.spec, layout.settings));
        }
        Ok(())
    }

    /// A mount without a volume is an error here, which the dry run should find.
    fn edit_sample(&self, _pod: &mut Value) {}

    fn objects(&self, layout: &Layout<'_>, draft: Draft) -> Result<Vec<Manifest>, ManifestError> {
        if uses_operator(layout) {
            Ok(vec![draft.into_manifest(layout.kind)])
        } else if layout.is_translated() {
            driver::objects(layout, &draft.object["spec"])
        } else {
            spark_submit::objects(layout, draft)
        }
    }

    fn leaves_nodes_to_scheduler(&self, spec: &WorkloadSpec) -> bool {
        if let Some(spark) = &spec.spark {
            return spark.conf.iter().any(|(key, value)| bypasses_gate(key, value));
        }
        let object = spec.pod_source().unwrap_or_default();
        let mut properties = object["spec"]["sparkConf"].as_object().into_iter().flatten();
        properties.any(|(key, value)| matches!(value, Value::String(value) if bypasses_gate(key, value)))
    }

    fn derived_names(&self, _order: &LaunchOrder, main: &Manifest) -> Vec<(Kind, String)> {
        if main.kind != Kind::SparkApplication {
            return vec![];
        }
        let name = &main.name;
        let spec = &main.object["spec"];
        let mut names = Vec::from_iter(spec["driver"]["podName"].as_str().map(|pod| (Kind::Pod, pod.to_owned())));
        names.push((Kind::Service, format!("{name}-ui-svc")));
        for ingress in spec["driverIngressOptions"].as_array().into_iter().flatten() {
            names.push((Kind::Service, format!("{name}-driver-{}", ingress["servicePort"])));
        }
        if spec["monitoring"]["prometheus"].is_object() {
            names.push((Kind::ConfigMap, format!("{name}-prom-conf")));
        }
        names
    }

    /// Spark runs the code of everyone who can connect to it. Its processes also share a secret (`defaults`).
    fn ingress_rules(&self, layout: &Layout<'_>) -> Option<Vec<Value>> {
        Some(vec![layout.ingress_from_own_pods()?])
    }
}

fn uses_operator(layout: &Layout<'_>) -> bool {
    layout.launch.spark_by == SparkSubmitter::Operator && !layout.order.spec.is_from_spark_submit()
}

fn driver_pod_name(workload: &WorkloadSpec, spec: &Value, application: &str) -> String {
    let written = [&spec["driver"]["podName"], &spec["sparkConf"][DRIVER_POD_PROPERTY]];
    match written.into_iter().filter_map(Value::as_str).find(|name| !name.is_empty()) {
        Some(name) if workload.run_policy().is_some() => name.to_owned(),
        _ => format!("{application}-driver"),
    }
}

/// Returns true for a property with which the agent can't give the pods their nodes.
fn bypasses_gate(key: &str, value: &str) -> bool {
    match key.strip_prefix("spark.kubernetes.") {
        // The driver does not own such executors, so the gate would never release them.
        Some("allocation.pods.allocator") => value != "direct",
        Some(key) => key.ends_with("scheduler.name") && is_other_scheduler(value),
        None => false,
    }
}

/// Returns true if Spark adds such a mount to the executors' template. Kubernetes rejects a second one.
fn executors_mount_shared_memory(spark: &SparkSpec) -> bool {
    let is_mount = |key: &str| key.starts_with("spark.kubernetes.executor.volumes.") && key.ends_with(".mount.path");
    spark.conf.iter().any(|(key, path)| is_mount(key) && is_same_folder(path, SHARED_MEMORY))
}

/// Keeps the executors of an application with dynamic allocation within their placement.
fn limit_dynamic_allocation(layout: &Layout<'_>, spec: &mut Value, executors: &GroupPlacement) {
    const PREFIX: &str = "spark.dynamicAllocation";
    let is_in_fields = spec["dynamicAllocation"]["enabled"] == true;
    let property = spec["sparkConf"][format!("{PREFIX}.enabled")].as_str();
    if !is_in_fields && !property.is_some_and(|enabled| enabled.trim().eq_ignore_ascii_case("true")) {
        return;
    }
    let least = executors.members();
    let most = layout.order.spec.elastic().next().map_or(least, |(_, _, most)| most);
    for (name, count) in [("minExecutors", least), ("maxExecutors", most)] {
        if is_in_fields {
            spec["dynamicAllocation"][name] = json!(count)
        } else {
            spec["sparkConf"][format!("{PREFIX}.{name}")] = json!(count.to_string())
        }
    }
}

/// Moves what the placement decides from the fields of the `driver` or the `executor` into its template.
fn prepare_role(
    layout: &Layout<'_>,
    spec: &mut Value,
    role: &str,
    placement: &GroupPlacement,
) -> Result<PodSlot, ManifestError> {
    let image = spec["image"].as_str().unwrap_or_default().to_owned();
    let part = &mut spec[role];
    // The operator's webhook would replace the template's affinity with this one, and the planned node with it.
    if layout.launch.follows_plan
        && let Some(affinity) = map(part).remove("affinity").filter(Value::is_object)
    {
        part["template"]["spec"]["affinity"] = affinity;
    }
    let template = &mut part["template"];
    let containers = list(&mut template["spec"]["containers"]);
    if containers.is_empty() {
        containers.push(json!({"name": format!("spark-kubernetes-{role}")}));
    }
    // Secrets, tokens and the guard's command are for the first container.
    let own = spark_container(role, containers.iter().map(|c| c["name"].as_str()));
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
    if layout.order.spec.stated_grace_period(&placement.group).is_some() {
        // The operator's webhook would replace the template's with it.
        remove(part, &["terminationGracePeriodSeconds"]);
    }
    if placement.each.gpu_milli > 0 {
        remove(part, &["gpu"]);
    }
    let default_command = DefaultCommand::Known(SPARK_COMMAND.map(str::to_owned).into());
    Ok(PodSlot { default_command, ..PodSlot::new(&format!("/spec/{role}/template"), placement) })
}
