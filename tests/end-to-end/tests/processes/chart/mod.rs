//! The Helm chart in `deploy/chart`, with the `helm` on PATH.

pub mod clouds;
pub mod lifecycle;
pub mod meshes;
pub mod values;

use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;
use testbed::Tool;

use super::TestResult;
use super::deploy::folder;
use super::environment::{MARK, TestEnvironment};
use super::planes::programs;
use super::program::{CommandResult, Program, tidewater};

/// Renders all roles. The namespaces are not the default ones, so that a hard-coded name shows.
const TEMPLATE: &str =
    "helm template tidewater deploy/chart -n gpu --kube-version 1.34.0 --set node.namespace=gpu-nodes -f base.yaml";

/// A user's shell in a folder with `deploy` and the values files of these tests.
struct Shell<'a> {
    test_env: &'a TestEnvironment,
    path: std::ffi::OsString,
}

/// Runs a test if this machine has Helm.
fn with_helm(
    test_env: &TestEnvironment,
    test: impl FnOnce(&Shell<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<TestResult> {
    if Command::new("helm").arg("version").output().is_err() {
        return Ok(TestResult::Unsupported("helm is not on PATH".into()));
    }
    let binaries = programs(&[Tool::Kubectl])?;
    let own = [tidewater(), binaries.path(Tool::Kubectl).context("kubectl")?.to_owned()];
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let folders = own.iter().map(|program| program.with_file_name("")).chain(std::env::split_paths(&inherited));
    std::os::unix::fs::symlink(folder().canonicalize()?, test_env.path("deploy"))?;
    test_env.write("base.yaml", include_str!("base.yaml"))?;
    test_env.write("custom.yaml", include_str!("custom.yaml"))?;
    test(&Shell { test_env, path: std::env::join_paths(folders)? })?;
    Ok(TestResult::Passed)
}

impl Shell<'_> {
    /// Runs a script and checks its exit code. It sees only the cluster in the file `kubeconfig`, if any.
    fn expect(&self, code: i32, script: &str) -> anyhow::Result<CommandResult> {
        let home = self.test_env.path("");
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail", "-c", script]).current_dir(&home).env_clear();
        command.env("PATH", &self.path).env("HOME", &home).env(MARK, self.test_env.mark());
        command.env("KUBECONFIG", home.join("kubeconfig"));
        Program::run(command, &home)?.with_code(code).with_context(|| script.to_owned())
    }

    fn run(&self, script: &str) -> anyhow::Result<String> {
        Ok(self.expect(0, script)?.out)
    }

    fn manifests(&self, script: &str) -> anyhow::Result<Manifests> {
        // Kubernetes reads YAML 1.1, whose octal numbers look different.
        let text = self.run(script)?.replace("defaultMode: 0", "defaultMode: 0o");
        Ok(Manifests(serde_saphyr::from_multiple(&text)?))
    }

    fn render(&self, arguments: &str) -> anyhow::Result<Manifests> {
        self.manifests(&format!("{TEMPLATE} {arguments}"))
    }
}

const COORDINATOR: &str = "StatefulSet/coordinator";
const AGENT: &str = "Deployment/agent";
const NODE: &str = "DaemonSet/node";

#[derive(PartialEq)]
struct Manifests(Vec<Value>);

impl Manifests {
    /// Returns the object `Kind/name`.
    fn get(&self, wanted: &str) -> anyhow::Result<&Value> {
        self.0.iter().find(|object| id(object) == wanted).with_context(|| format!("there is no {wanted}"))
    }

    fn spec(&self, id: &str) -> anyhow::Result<&Value> {
        Ok(&self.get(id)?["spec"])
    }

    fn pod(&self, id: &str) -> anyhow::Result<&Value> {
        Ok(&self.spec(id)?["template"]["spec"])
    }

    fn container(&self, id: &str) -> anyhow::Result<&Value> {
        Ok(&self.pod(id)?["containers"][0])
    }
}

fn id(object: &Value) -> String {
    [&object["kind"], &object["metadata"]["name"]].map(|part| part.as_str().unwrap_or_default()).join("/")
}

/// Checks that a value has at least the fields and list items of this YAML.
fn has(actual: &Value, expected: &str) -> anyhow::Result<()> {
    ensure!(includes(actual, &serde_saphyr::from_str(expected)?), "expected {expected} in {actual:#}");
    Ok(())
}

fn includes(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => fields.iter().all(|(key, value)| includes(&actual[key], value)),
        (Value::Array(all), Value::Array(items)) => items.iter().all(|item| all.iter().any(|one| includes(one, item))),
        _ => actual == expected,
    }
}
