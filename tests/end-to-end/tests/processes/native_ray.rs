//! A `RayJob` manifest from a file, which runs beside the other frameworks on the real node.

use anyhow::ensure;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams};
use serde_json::json;
use testbed::Image;
use testbed::images::RAY_VERSION;

use super::environment::TestEnvironment;

/// The name of the job, and of the ConfigMap with its program.
pub const NAME: &str = "cubes";
/// The expected output. The program knows the workload's name only from the variables that
/// Tidewater has added to its pods.
pub const ANSWER: &str = "CUBES 36100 NODES 3 OF default/cubes";

const OBJECT: &str = include_str!("cubes.yaml");
const PROGRAM: &str = include_str!("cubes.py");

/// Returns the file with the job and its program.
pub fn file(test_env: &TestEnvironment) -> anyhow::Result<String> {
    let (image, version) = (format!("image: {}\n", Image::Ray.reference()), format!("rayVersion: \"{RAY_VERSION}\"\n"));
    ensure!(
        OBJECT.matches(&image).count() == 2 && OBJECT.contains(&version),
        "cubes.yaml names another Ray than the test bed has: write {image}and {version}there"
    );
    let program =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}, "data": {"cubes.py": PROGRAM}});
    test_env.write("cubes.yaml", &format!("{OBJECT}---\n{program}\n"))
}

/// Deletes the pod that submits the job, as the drain of its node would. Returns false while none runs.
pub async fn lose_submitter(client: &Client) -> anyhow::Result<bool> {
    let pods = Api::<Pod>::namespaced(client.clone(), "default");
    let running = ListParams::default().labels("job-name,tidewater.dev/attempt").fields("status.phase=Running");
    let names = pods.list(&running).await?.items.into_iter().filter_map(|pod| pod.metadata.name);
    for name in names.filter(|name| name.starts_with(NAME)) {
        if pods.logs(&name, &Default::default()).await?.contains("submitted successfully") {
            pods.delete(&name, &DeleteParams::default().grace_period(1)).await?;
            return Ok(true);
        }
    }
    Ok(false)
}
