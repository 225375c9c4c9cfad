//! Runs the cases of `tests/pipelines` with real clients. The same cases must pass on Kubernetes and on Tidewater.
//!
//! `TIDEWATER_TEST_TOOLS=helm,airflow:pod_*` selects tools, each with an optional pattern for its cases.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use testbed::{Binaries, Component, ControlPlane, Image, Images, NodeSettings, Settings, Tool};

use crate::TestResult;
use crate::environment::TestEnvironment;
use crate::federation::CLUSTERS;
use crate::kinds::stage::Stage;
use crate::laptop;
use crate::planes::{programs, runtime};
use crate::program::{Program, tidewater};

const SUITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../pipelines");
const TOOLS: [&str; 7] = ["kubectl", "helm", "stern", "k9s", "prefect", "dagster", "airflow"];
/// The exit code of `install` on a machine without micromamba.
const NO_INSTALLER: i32 = 3;
/// The time limit for all cases of a tool. Each of their steps has its own.
const PATIENCE: Duration = Duration::from_secs(3_600);

/// A server for the cases.
pub struct Server<'a> {
    test_env: &'a TestEnvironment,
    kubectl: PathBuf,
    kubeconfig: PathBuf,
    /// For Tidewater, the kubeconfig of its cluster.
    member: Option<PathBuf>,
    spark_home: Option<PathBuf>,
}

impl<'a> Server<'a> {
    /// Returns a cluster's own API server.
    pub fn kubernetes(
        test_env: &'a TestEnvironment,
        binaries: &Binaries,
        plane: &ControlPlane,
    ) -> anyhow::Result<Self> {
        let kubectl = binaries.path(Tool::Kubectl).context("kubectl was not asked for")?.to_owned();
        let spark_home = plane.node().context("the cluster has no real node")?.images.spark_home();
        Ok(Self { test_env, kubectl, kubeconfig: plane.kubeconfig(), member: None, spark_home })
    }

    /// Returns the coordinator of a stage, and prepares its cluster's namespace for Spark and for entry.
    pub fn tidewater(stage: &mut Stage<'a>) -> anyhow::Result<Self> {
        // Otherwise each preemption would wait for half a minute.
        stage.federation.coordinator_variables.push(("TIDEWATER_TEST_RECLAIM_MS", "1000"));
        stage.federation.kill_coordinator(1);
        stage.federation.start_coordinator(1)?;
        stage.federation.until_cluster(CLUSTERS[0], "Ready")?;
        stage.runtime.block_on(testbed::drivers_may_make_executors(&stage.plane.client(), "default"))?;
        stage.cluster.run(&["label", "namespace", "default", "tidewater.dev/jobs=true"])?;
        let cluster = Self::kubernetes(stage.test_env, &stage.binaries, &stage.plane)?;
        let kubeconfig = stage.test_env.write("clients.kubeconfig", &kubeconfig(&stage.federation.api.places()[0]))?;
        Ok(Self { kubeconfig: kubeconfig.into(), member: Some(stage.plane.kubeconfig()), ..cluster })
    }

    /// Runs the cases of `TOOL`, or of `TOOL:PATTERN`.
    pub fn run(&self, selection: &str) -> anyhow::Result<()> {
        let mut words = selection.split(':');
        let tool = words.next().unwrap_or_default();
        let product = tidewater();
        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let own = [&self.kubectl, &product].into_iter().filter_map(|program| program.parent()).map(Path::to_owned);
        let mut command = command_in(self.test_env, &Path::new(SUITE).join("run"));
        command.env("PATH", std::env::join_paths(own.chain(std::env::split_paths(&inherited)))?);
        command.args([tool, "--image", &Image::Batch.reference(), "--kubeconfig"]).arg(&self.kubeconfig);
        if let Some(member) = &self.member {
            command.arg("--member").arg(member);
        }
        if let Some(home) = &self.spark_home {
            command.args(["--spark-image", &Image::Spark.reference()]).env("SPARK_HOME", home);
        }
        command.args(words);
        let mut cases = Program::start(tool, command, &self.test_env.path(""))?;
        let status = cases.until_ended(PATIENCE)?;
        cases.out().lines().for_each(|line| eprintln!("    {tool}: {line}"));
        ensure!(status.success(), "{tool}: {}", cases.err());
        Ok(())
    }

    /// Runs all selections, also after a failure.
    pub fn run_all(&self, selections: &[impl AsRef<str>]) -> anyhow::Result<()> {
        let errors = selections.iter().filter_map(|selection| self.run(selection.as_ref()).err());
        let errors: Vec<String> = errors.map(|error| format!("{error:#}")).collect();
        ensure!(errors.is_empty(), "{}", errors.join("\n"));
        Ok(())
    }
}

/// Some clients need a user in a kubeconfig, even one without credentials.
fn kubeconfig(server: &str) -> String {
    let config = serde_json::json!({
        "apiVersion": "v1", "kind": "Config", "current-context": "fleet",
        "clusters": [{"name": "fleet", "cluster": {"server": server}}],
        "users": [{"name": "anybody", "user": {}}],
        "contexts": [{"name": "fleet", "context": {"cluster": "fleet", "user": "anybody"}}],
    });
    config.to_string()
}

/// Returns a command for another program, with the environment that the product gets in this test.
pub fn command_in(test_env: &TestEnvironment, program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, value) in test_env.command(&[]).get_envs() {
        match value {
            Some(value) => command.env(name, value),
            None => command.env_remove(name),
        };
    }
    command.current_dir(test_env.path(""));
    command
}

/// The selected tools, and what they need in the cluster.
struct Selection {
    tools: Vec<String>,
    images: &'static [Image],
    operators: &'static [Component],
}

impl Selection {
    /// Installs the selected tools. The inner error says what this machine lacks for that.
    fn install() -> anyhow::Result<Result<Self, String>> {
        let tools: Vec<String> = match std::env::var("TIDEWATER_TEST_TOOLS") {
            Ok(list) => list.split(',').map(str::to_owned).collect(),
            Err(_) => TOOLS.map(str::to_owned).into(),
        };
        let names: Vec<&str> = tools.iter().filter_map(|tool| tool.split(':').next()).collect();
        for name in &names {
            ensure!(TOOLS.contains(name), "TIDEWATER_TEST_TOOLS has {name:?}, which is none of {TOOLS:?}");
        }
        for name in names.iter().filter(|name| **name != "kubectl") {
            let output = Command::new(Path::new(SUITE).join("install")).arg(name).output()?;
            let errors = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            if output.status.code() == Some(NO_INSTALLER) {
                return Ok(Err(errors));
            }
            ensure!(output.status.success(), "{name} was not installed: {errors}");
        }
        Ok(Ok(match names.contains(&"airflow") {
            true => Self { tools, images: &[Image::Spark], operators: &[Component::SparkOperator] },
            false => Self { tools, images: &[], operators: &[] },
        }))
    }
}

pub fn on_tidewater(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let selection = match Selection::install()? {
        Ok(selection) => selection,
        Err(lack) => return Ok(TestResult::Unsupported(lack)),
    };
    let mut stage = laptop::pods::stage(test_env, selection.images, selection.operators)?;
    Server::tidewater(&mut stage)?.run_all(&selection.tools).map_err(|error| error.context(stage.state()))?;
    stage.end()
}

/// Shows that the cases ask for nothing that Kubernetes doesn't do.
pub fn on_kubernetes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let selection = match Selection::install()? {
        Ok(selection) => selection,
        Err(lack) => return Ok(TestResult::Unsupported(lack)),
    };
    testbed::node::check_with(selection.operators)?;
    let images = Images::provide(selection.images, &|line| eprintln!("    {line}"))?;
    let settings = Settings::with_real_node(test_env.path("plane"), NodeSettings::new(images)).and(selection.operators);
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    runtime.block_on(testbed::drivers_may_make_executors(&plane.client(), "default"))?;
    Server::kubernetes(test_env, &binaries, &plane)?.run_all(&selection.tools)?;
    plane.end()?;
    Ok(TestResult::Passed)
}
