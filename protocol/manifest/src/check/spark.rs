//! Checks `spec.spark`, and the fields of a `SparkApplication` outside its pod templates.

use k8s_openapi::api::batch::v1::Job;
use protocol::workload::{SparkSpec, SpecError, WorkloadSpec, field_path, memory_beside_heap};
use serde_json::{Value, json};

use super::{Errors, MANIFEST, schema};

/// The least memory of an executor: Spark's smallest heap and overhead, in MiB.
const MIN_EXECUTOR_MIB: u64 = 450 + 384;
/// Properties that `spec.spark` sets from its own fields.
const SIZE_PROPERTIES: [&str; 7] = [
    "spark.driver.cores",
    "spark.driver.memory",
    "spark.executor.cores",
    "spark.executor.instances",
    "spark.executor.memory",
    "spark.executor.resource.gpu.amount",
    "spark.dynamicAllocation.enabled",
];

pub(super) fn check_types(manifest: &Value, errors: &mut Errors) {
    let spec = &manifest["spec"];
    let path = |pointer: &str| field_path(MANIFEST, pointer);
    for name in ["sparkConf", "hadoopConf", "nodeSelector"] {
        errors.texts(&path(&format!("/spec/{name}")), &spec[name]);
    }
    for role in ["driver", "executor"] {
        let part = &spec[role];
        let at = path(&format!("/spec/{role}"));
        errors.metadata(&at, part);
        errors.texts(&format!("{at}.nodeSelector"), &part["nodeSelector"]);
        let container = json!({"env": part["env"], "envFrom": part["envFrom"], "volumeMounts": part["volumeMounts"]});
        let job = json!({"spec": {"template": {"spec": {"containers": [container]}}}});
        schema::check::<Job>(&job, "spec.template.spec.containers[0]", &at, true, errors);
    }
    for (index, _) in spec["arguments"].as_array().into_iter().flatten().enumerate().filter(|(_, a)| !a.is_string()) {
        errors.add(path(&format!("/spec/arguments/{index}")), schema::NOT_TEXT);
    }
}

pub(super) fn check_memory(spark: &SparkSpec, errors: &mut Errors) {
    let beside = memory_beside_heap(&spark.conf, spark.main.ends_with(".py"));
    if beside > 0 && spark.executors.memory.0 < beside.saturating_add(MIN_EXECUTOR_MIB) {
        let problem = format!(
            "it includes {beside} MiB of Python and off-heap memory from spec.spark.conf, and the JVM needs \
             {MIN_EXECUTOR_MIB} MiB more: raise it, or lower those properties"
        );
        errors.add("spec.spark.executors.memory", problem);
    }
}

pub(super) fn warnings(spec: &WorkloadSpec) -> impl Iterator<Item = SpecError> {
    let conf = spec.spark.iter().flat_map(|spark| &spark.conf);
    let ignored = conf.filter(|(name, value)| SIZE_PROPERTIES.contains(&name.as_str()) && *value != "false");
    let warning = |(name, _)| SpecError {
        field: format!("spec.spark.conf[{name:?}]"),
        problem: "only spec.spark.driver and spec.spark.executors decide what is requested: set it there".into(),
    };
    ignored.map(warning)
}
