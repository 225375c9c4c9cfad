//! The properties that an application gets unless its submitter has set them.

use protocol::workload::{Framework, WorkloadSpec};
use serde_json::{Value, json};

/// Lets a driver and its executors authenticate each other. Spark generates a secret for each application in Kubernetes.
const AUTHENTICATE: &str = "spark.authenticate";
/// Lets a driver delete the pod of an executor as soon as that has ended, and its log with it.
const DELETE_EXECUTORS: &str = "spark.kubernetes.executor.deleteOnTermination";

/// Returns true if it is the agent that deletes the pods of a workload's ended executors, once it has their logs.
pub(super) fn deletes_executors(spec: &WorkloadSpec) -> bool {
    let is_in_manifest = spec.manifest.as_ref().is_some_and(|manifest| {
        let spec = &manifest.object()["spec"];
        !spec["sparkConf"][DELETE_EXECUTORS].is_null() || !spec["executor"]["deleteOnTermination"].is_null()
    });
    let is_in_conf = spec.spark.as_ref().is_some_and(|spark| spark.conf.contains_key(DELETE_EXECUTORS));
    spec.framework() == Ok(Framework::Spark) && !is_in_manifest && !is_in_conf
}

pub(crate) fn defaults(spec: &WorkloadSpec) -> impl Iterator<Item = (&'static str, &'static str)> {
    std::iter::once((AUTHENTICATE, "true")).chain(deletes_executors(spec).then_some((DELETE_EXECUTORS, "false")))
}

/// Adds the defaults to a `sparkConf`.
pub(super) fn add_defaults(spec: &WorkloadSpec, properties: &mut Value) {
    for (name, value) in defaults(spec) {
        if properties[name].is_null() {
            properties[name] = json!(value);
        }
    }
}
