//! Real control planes for tests: their nodes, their workloads, and their audit logs.

use anyhow::{bail, ensure};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Service};
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use testbed::control_plane::AuditEntry;
use testbed::{Binaries, ControlPlane, FakeNodes, Settings, fake};
use tokio::runtime::Runtime;

use super::environment::{TIMEOUT, wait_for};

/// Makes a runtime for requests to API servers.
pub fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()
}

/// Provides the programs of these control planes. If this machine lacks a prerequisite, the error
/// marks the test as ignored.
pub fn programs(tools: &[testbed::Tool]) -> Result<Binaries, testbed::BuildError> {
    Binaries::provide(tools, &|line| eprintln!("    {line}"))
}

/// Starts a control plane with this number of nodes with 8 H100 GPUs, and waits until they are
/// ready.
pub async fn with_h100_nodes(binaries: &Binaries, settings: Settings, nodes: u32) -> anyhow::Result<ControlPlane> {
    let plane = ControlPlane::start(binaries, settings).await?;
    let client = plane.client();
    FakeNodes::h100("gpu", nodes).make(&client).await?;
    if let Err(ready) = fake::until_ready(&client, nodes as usize, TIMEOUT).await? {
        bail!("only {ready} of {nodes} nodes are ready");
    }
    Ok(plane)
}

/// Makes a gang for simulated nodes, from the numbers of members and of H100 GPUs for each.
pub fn gang(name: &str, (count, gpus): (u32, u32)) -> Value {
    json!({
        "apiVersion": "tidewater.dev/v1",
        "kind": "Workload",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"batch": {
            "image": "none", "command": ["work"],
            "groups": [{"name": "w", "count": count, "cpu": 1, "memory": "1Gi", "gpus": gpus, "gpu": ["H100"]}],
        }},
    })
}

/// Returns the successful changes of this kind from the audit log, without dry runs.
pub fn made(plane: &ControlPlane, verb: &str, resource: &str) -> std::io::Result<Vec<AuditEntry>> {
    let all = plane.audited()?.into_iter().filter(|e| e.verb == verb && e.resource == resource);
    Ok(all.filter(|e| (200..300).contains(&e.code) && !e.dry_run).collect())
}

/// Checks that Jobs, pods and services of attempts are gone, and waits until their records are too.
/// Records are deleted once the ends are acknowledged.
pub fn nothing_left(runtime: &Runtime, plane: &ControlPlane) -> anyhow::Result<()> {
    let ours = ListParams::default().labels("app.kubernetes.io/managed-by=tidewater");
    let client = plane.client();
    wait_for("the end of all objects", TIMEOUT, || {
        runtime.block_on(async {
            let jobs = Api::<Job>::all(client.clone()).list(&ours).await?.items.len();
            let pods = Api::<Pod>::all(client.clone()).list(&ours).await?.items.len();
            let services = Api::<Service>::all(client.clone()).list(&ours).await?.items.len();
            ensure!((jobs, pods, services) == (0, 0, 0), "{jobs} jobs, {pods} pods, {services} services are left");
            let records = Api::<ConfigMap>::all(client.clone()).list(&ours).await?.items.len();
            Ok((records == 0).then_some(()))
        })
    })
}
