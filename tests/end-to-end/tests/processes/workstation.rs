//! An administrator's machine without a checkout, and the clusters in its kubeconfig. Each cluster has a real node.
//! Load balancers and disks are simulated, and images are loaded into the nodes instead of pulled.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::node::check;
use testbed::{Component, ControlPlane, Image, Images, NodeSettings, Settings, Tool, drivers_may_make_executors};

use super::api::Api;
use super::balancer;
use super::deploy::{Kubectl, NAMESPACE};
use super::environment::{MARK, TIMEOUT, TestEnvironment};
use super::install::{batch, forward, give_disks, image_as, tell};
use super::planes::{programs, runtime};
use super::program::{Program, tidewater};
use crate::TestResult;

/// The contexts with their regions. The first has disks and load balancers.
pub const CLUSTERS: [(&str, &str); 2] = [("east", "eu"), ("west", "us")];
/// The value of `$REGISTRY` in the manual.
pub const REGISTRY: &str = "localhost/team";
/// The default federation directory, within the test's folder.
pub const FEDERATION: &str = "home/.config/tidewater/federation";
/// Creates the token that [`Workstation::api`] needs.
pub const CREATE_TOKEN: &str = "tidewater token create test --group tidewater:admins > token";
/// The time limit for the commands of a section on a busy machine, and for Ray and Spark.
pub const WHOLE: Duration = Duration::from_secs(900);

/// Returns the reference of this build's image in the registry.
pub fn current_image() -> String {
    format!("{REGISTRY}/tidewater:{}", env!("CARGO_PKG_VERSION"))
}

/// Returns the number of a workload's attempts.
pub fn attempts(workload: &Value) -> usize {
    workload["status"]["attempts"].as_array().map_or(0, Vec::len)
}

/// The jobs that the clusters can run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Jobs {
    Batch,
    /// Also Ray and Spark.
    Frameworks,
}

/// A job that runs until it is cancelled.
pub struct RunningJob {
    name: &'static str,
    pods: BTreeSet<String>,
}

/// The machine. Its shell starts in the folder `home` of the test.
pub struct Workstation<'a> {
    pub test_env: &'a TestEnvironment,
    /// In the order of [`CLUSTERS`].
    pub kubectls: Vec<Kubectl<'a>>,
    planes: Vec<ControlPlane>,
}

impl<'a> Workstation<'a> {
    /// Runs a test with the first of [`CLUSTERS`], whose nodes have [`current_image`].
    pub fn with(
        test_env: &'a TestEnvironment,
        clusters: usize,
        jobs: Jobs,
        test: impl FnOnce(&Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<TestResult> {
        check()?;
        if Command::new("helm").arg("version").output().is_err() {
            return Ok(TestResult::Unsupported("helm is not on PATH".into()));
        }
        let (images, operators) = match jobs {
            Jobs::Batch => (&[Image::Batch][..], &[][..]),
            Jobs::Frameworks => (&[Image::Batch, Image::Ray, Image::Spark][..], &[Component::KubeRay][..]),
        };
        let images = Images::provide(images, &|line| eprintln!("    {line}"))?;
        let settings =
            |name| Settings::with_real_node(test_env.path(name), NodeSettings::new(images.clone())).and(operators);
        let binaries = programs(&[settings("none").tools(), vec![Tool::Kubectl]].concat())?;
        let runtime = runtime()?;
        let mut admin = Self { test_env, kubectls: Vec::new(), planes: Vec::new() };
        for (name, _) in &CLUSTERS[..clusters] {
            let plane = runtime.block_on(ControlPlane::start(&binaries, settings(name)))?;
            if jobs == Jobs::Frameworks {
                runtime.block_on(drivers_may_make_executors(&plane.client(), "default"))?;
            }
            admin.kubectls.push(Kubectl::of(test_env, &binaries, &plane)?);
            admin.planes.push(plane);
        }
        admin.load_image(&current_image(), &tidewater())?;
        give_disks(test_env, &admin.kubectls[0], "first")?;
        let balancer = balancer::play(&runtime, &admin.planes[0])?;
        std::fs::create_dir(test_env.path("bin"))?;
        symlink(tidewater(), test_env.path("bin/tidewater"))?;
        symlink(binaries.path(Tool::Kubectl).context("kubectl was not asked for")?, test_env.path("bin/kubectl"))?;
        admin.write_kubeconfig()?;

        test(&admin).inspect_err(|_| admin.kubectls.iter().for_each(tell))?;
        drop(balancer);
        for plane in admin.planes {
            plane.end()?;
        }
        Ok(TestResult::Passed)
    }

    fn write_kubeconfig(&self) -> anyhow::Result<()> {
        let mut clusters = Vec::new();
        let mut users = Vec::new();
        let mut contexts = Vec::new();
        for ((name, _), kubectl) in CLUSTERS.iter().zip(&self.kubectls) {
            let own: Value = serde_json::from_str(&kubectl.run(&["config", "view", "--flatten", "--output=json"])?)?;
            clusters.push(json!({"name": name, "cluster": own["clusters"][0]["cluster"]}));
            users.push(json!({"name": name, "user": own["users"][0]["user"]}));
            contexts.push(json!({"name": name, "context": {"cluster": name, "user": name}}));
        }
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": CLUSTERS[0].0,
            "clusters": clusters, "users": users, "contexts": contexts,
        });
        std::fs::create_dir_all(self.test_env.path("home/.kube"))?;
        self.test_env.write("home/.kube/config", &config.to_string()).map(drop)
    }

    /// Gives all nodes an image of a program.
    pub fn load_image(&self, reference: &str, program: &Path) -> anyhow::Result<()> {
        let archive = image_as(self.test_env, reference, program)?;
        self.planes.iter().try_for_each(|plane| plane.load_image(&archive))?;
        Ok(std::fs::remove_file(archive)?)
    }

    fn shell(&self, script: &str) -> anyhow::Result<(ExitStatus, Program)> {
        let path = |name| self.test_env.path(name);
        // Background commands end with the shell.
        let script = format!("trap 'kill $(jobs -p) 2>/dev/null || true' EXIT\n{script}\n");
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", &script]).current_dir(path("home"));
        // Nothing may lead to the developer's own clusters.
        command.env_clear().envs(std::env::vars().filter(|(name, _)| name == "GOGC" || name == "GOMEMLIMIT"));
        command.env("PATH", format!("{}:{}", path("bin").display(), std::env::var("PATH")?));
        command.env("HOME", path("home")).env("TMPDIR", path("tmp"));
        command.env("REGISTRY", REGISTRY).env(MARK, self.test_env.mark());
        let mut program = Program::start("commands", command, &path("tmp"))?;
        Ok((program.until_ended(WHOLE)?, program))
    }

    /// Runs commands that must succeed, and returns their standard output.
    pub fn output(&self, script: &str) -> anyhow::Result<String> {
        let (status, program) = self.shell(script)?;
        ensure!(status.success(), "{script}\nended with {status}:\n{}\n{}", program.out(), program.err());
        Ok(program.out())
    }

    /// Runs commands that must succeed, and shows what they print.
    pub fn run(&self, script: &str) -> anyhow::Result<()> {
        self.output(&format!("exec 2>&1\n{script}"))?.lines().for_each(|line| eprintln!("    | {line}"));
        Ok(())
    }

    /// Runs a command that must fail for this reason.
    pub fn fails(&self, command: &str, reason: &str) -> anyhow::Result<()> {
        let (status, program) = self.shell(command)?;
        let error = program.err();
        ensure!(!status.success() && error.contains(reason), "{command} ended with {status}, not {reason:?}:\n{error}");
        Ok(())
    }

    /// Forwards a port to the API, and returns an admin's client for it.
    pub fn api(&self) -> anyhow::Result<(Program, Api)> {
        let (forwarding, api) = forward(self.test_env, &self.kubectls[0])?;
        Ok((forwarding, api.with_token(std::fs::read_to_string(self.test_env.path("home/token"))?.trim())?))
    }

    /// Returns the UIDs of Tidewater's own pods.
    pub fn pods(&self) -> anyhow::Result<BTreeSet<String>> {
        self.of_pods(&["--namespace", NAMESPACE], "metadata.uid")
    }

    /// Checks that all of them have this image.
    pub fn check_image(&self, reference: &str) -> anyhow::Result<()> {
        let running = ["--namespace", NAMESPACE, "--field-selector=status.phase=Running"];
        let images = self.of_pods(&running, "spec.containers[0].image")?;
        ensure!(images.iter().eq([reference]), "the images are {images:?}");
        Ok(())
    }

    fn of_pods(&self, selection: &[&str], field: &str) -> anyhow::Result<BTreeSet<String>> {
        let output = format!("--output=jsonpath={{.items[*].{field}}}");
        let mut found = BTreeSet::new();
        for kubectl in &self.kubectls {
            let printed = kubectl.run(&[&["get", "pods", &output], selection].concat())?;
            found.extend(printed.split_whitespace().map(str::to_owned));
        }
        Ok(found)
    }

    fn pods_of_job(&self, name: &str) -> anyhow::Result<BTreeSet<String>> {
        self.of_pods(&["--namespace=default", &format!("--selector=tidewater.dev/workload={name}")], "metadata.uid")
    }

    /// Starts a long job in a region.
    pub fn start_job(&self, name: &'static str, region: &str) -> anyhow::Result<RunningJob> {
        let mut workload = batch(name, json!(["sh", "-c", "trap exit TERM; sleep 7200 & wait"]));
        workload["spec"]["placement"] = json!({"regions": {"require": [region]}});
        let (_forwarding, api) = self.api()?;
        api.submit(&workload)?;
        api.until(name, &["Running"], 2 * TIMEOUT)?;
        Ok(RunningJob { name, pods: self.pods_of_job(name)? })
    }

    /// Checks that a job still runs its first attempt, in the same pods.
    pub fn check_undisturbed(&self, RunningJob { name, pods }: &RunningJob) -> anyhow::Result<()> {
        let workload = self.api()?.1.until(name, &["Running"], TIMEOUT)?;
        ensure!(attempts(&workload) == 1, "it began again: {workload:#}");
        ensure!(pods.len() == 2 && self.pods_of_job(name)? == *pods, "the pods of {name} are no longer {pods:?}");
        eprintln!("    {name} still runs its first attempt");
        Ok(())
    }
}
