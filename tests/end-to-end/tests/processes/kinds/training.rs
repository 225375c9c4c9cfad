//! The examples of a PyTorchJob and a JobSet train with real PyTorch, in the pods of a real node.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;
use testbed::{ControlPlane, Image, Images, NodeSettings, Operator, Settings, Tool, node};

use super::stage::Stage;
use crate::TestResult;
use crate::api::phase;
use crate::environment::TestEnvironment;
use crate::planes::{programs, runtime};

const SCRIPT: &str = include_str!("../../../../../examples/torch_train.py");
const EXAMPLES: [(&str, &str); 2] = [
    ("pytorch-train", include_str!("../../../../../examples/kinds/pytorch-job.yaml")),
    ("set-train", include_str!("../../../../../examples/kinds/job-set.yaml")),
];
const PATIENCE: Duration = Duration::from_secs(400);

pub fn in_real_pods(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    node::check_with(&[])?;
    let images = Images::provide(&[Image::Torch], &|line| eprintln!("    {line}"))?;
    let settings = Settings::with_real_node(test_env.path("plane"), NodeSettings::new(images));
    let settings = settings.with_operator(Operator::Training).with_operator(Operator::JobSet);
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    let stage = Stage::on(test_env, (binaries, plane, runtime), &["--image-pull-policy", "never"])?;
    let script = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "torch-train"}, "data": {"torch_train.py": SCRIPT}});
    let mut results = vec![];
    for (name, example) in EXAMPLES {
        let example = example.replace("pytorch/pytorch", &Image::Torch.reference());
        stage.tidewater(&["submit", "-f", &test_env.write("job.yaml", &format!("{example}---\n{script}\n"))?])?;
        let ended = stage.federation.api.until(name, &["Succeeded", "Failed"], PATIENCE)?;
        let log = stage.tidewater(&["logs", name]).unwrap_or_else(|error| error.to_string());
        ensure!(
            phase(&ended) == "Succeeded" && log.contains("2 ranks start after step 0"),
            "{:#}\n{log}",
            ended["status"]
        );
        results.extend(log.split_once("result ").and_then(|(_, rest)| rest.lines().next()).map(str::to_owned));
    }
    ensure!(results.len() == 2 && results[0] == results[1], "the weights differ: {results:?}");
    eprintln!("    both have the result {}", results[0]);
    stage.until_clean(&["pytorchjobs", "jobsets"])?;
    stage.end()
}
