//! What both runtimes give a Ray cluster for `spec.ray.job`.

use protocol::workload::{RayJobSpec, WorkloadSpec};
use serde_json::{Map, Value};

/// Returns the custom resources that each node declares. The cluster is the job's own, so nobody else could provide
/// those that its entrypoint asks for. Ray itself declares the ones with a colon, such as `accelerator_type:H100`.
pub fn custom_resources(spec: &WorkloadSpec) -> Map<String, Value> {
    let mut resources = spec.ray_job().map(RayJobSpec::resources).unwrap_or_default();
    // KubeRay passes them through a shell.
    resources.retain(|name, _| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-./".contains(&byte)));
    // Ray's nodes have only whole units.
    resources.values_mut().for_each(|amount| *amount = (amount.as_f64().unwrap_or_default().ceil() as u64).into());
    resources
}
