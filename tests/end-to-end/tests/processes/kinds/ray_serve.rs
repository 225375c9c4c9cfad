//! The example of a RayService answers requests, with real KubeRay and Ray Serve in the pods of a real node.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::json;
use testbed::{Component, ControlPlane, Image, Images, NodeSettings, Settings, Tool, node};

use super::stage::Stage;
use crate::TestResult;
use crate::environment::{TestEnvironment, wait_for};
use crate::planes::{programs, runtime};

const EXAMPLE: &str = include_str!("../../../../../examples/kinds/ray-service.yaml");
const NAME: &str = "greeter";
const PATIENCE: Duration = Duration::from_secs(400);

pub fn serves_through_an_upgrade(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    node::check_with(&[Component::KubeRay])?;
    let images = Images::provide(&[Image::RayServe], &|line| eprintln!("    {line}"))?;
    let settings =
        Settings::with_real_node(test_env.path("plane"), NodeSettings::new(images)).and(&[Component::KubeRay]);
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    let stage = Stage::on(test_env, (binaries, plane, runtime), &["--image-pull-policy", "never"])?;
    let example = EXAMPLE.replace("rayproject/ray:2.52.1", &Image::RayServe.reference());
    stage.tidewater(&["submit", "-f", &test_env.write("service.yaml", &example)?])?;
    until_answer(&stage, "Hello, world")?;
    stage.user.run(&["wait", "--for=condition=Ready", "rayservice", NAME])?;
    stage.until_told(&["describe", NAME], "greeter-serve-svc.default.svc:8000")?;

    let change = |path: &str, value: &str| {
        let patch = json!([{"op": "replace", "path": path, "value": value}]).to_string();
        stage.user.run(&["patch", "rayservice", NAME, "--type=json", "--patch", &patch])
    };
    let head = || anyhow::Ok(stage.until_as_placed(NAME, 1, 1)?[0]["metadata"]["uid"].clone());
    let first = head()?;
    change(
        "/spec/serveConfigV2",
        r#"applications: [{name: greeter, import_path: "greeter:app", args: {name: fleet}}]"#,
    )?;
    until_answer(&stage, "Hello, fleet")?;
    ensure!(head()? == first, "a change of the application has replaced the cluster");

    change("/spec/rayClusterConfig/headGroupSpec/template/spec/containers/0/env/1/value", "Welcome")?;
    stage.until_as_placed(NAME, 1, 2)?;
    ensure!(ask(&stage)? == "Hello, fleet", "the old cluster does not serve while the new one starts");
    until_answer(&stage, "Welcome, fleet")?;
    ensure!(head()? != first, "the old cluster has stayed");

    stage.tidewater(&["delete", NAME])?;
    stage.until_clean(&["rayservices", "rayclusters"])?;
    stage.end()
}

fn ask(stage: &Stage<'_>) -> anyhow::Result<String> {
    stage.cluster.run(&["get", "--raw", "/api/v1/namespaces/default/services/greeter-serve-svc:8000/proxy/"])
}

fn until_answer(stage: &Stage<'_>, wanted: &str) -> anyhow::Result<()> {
    let answers = || {
        std::thread::sleep(Duration::from_secs(1));
        Ok(ask(stage).is_ok_and(|answer| answer == wanted).then_some(()))
    };
    wait_for(wanted, PATIENCE, answers).with_context(|| {
        let service = stage.cluster.run(&["describe", "rayservices,pods"]).unwrap_or_default();
        format!("{:?}\n{}{service}", ask(stage), stage.state())
    })
}
