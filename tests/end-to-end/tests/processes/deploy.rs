//! Installs `deploy/` with kubectl on a cluster of the test bed, as users do.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{Binaries, ControlPlane, Tool};

use super::environment::{MARK, TestEnvironment};
use super::program::{CommandResult, Program};

/// The namespace of the installation.
pub const NAMESPACE: &str = "tidewater";
/// The user name of the agent's service account in the API server.
pub const AGENT: &str = "system:serviceaccount:tidewater:agent";

/// Returns the folder `deploy` of this repository.
pub fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy")
}

/// kubectl with a certain kubeconfig.
pub struct Kubectl<'w> {
    test_env: &'w TestEnvironment,
    program: PathBuf,
    kubeconfig: PathBuf,
}

impl<'w> Kubectl<'w> {
    /// Uses the rights of a control plane's administrator.
    pub fn of(test_env: &'w TestEnvironment, binaries: &Binaries, plane: &ControlPlane) -> anyhow::Result<Self> {
        Self::new(test_env, binaries, plane.kubeconfig())
    }

    /// Uses the coordinator at this URL, which has no sign-in.
    pub fn at(test_env: &'w TestEnvironment, binaries: &Binaries, server: &str) -> anyhow::Result<Self> {
        let config = format!(
            "{{apiVersion: v1, kind: Config, current-context: c, contexts: [{{name: c, context: {{cluster: c}}}}], clusters: [{{name: c, cluster: {{server: '{server}'}}}}]}}"
        );
        Self::new(test_env, binaries, test_env.write("federation.kubeconfig", &config)?.into())
    }

    /// Uses a kubeconfig.
    pub fn new(test_env: &'w TestEnvironment, binaries: &Binaries, kubeconfig: PathBuf) -> anyhow::Result<Self> {
        let program = binaries.path(Tool::Kubectl).context("kubectl was not asked for")?.to_owned();
        Ok(Self { test_env, program, kubeconfig })
    }

    /// Runs a command, whose arguments are separated by spaces, and checks its exit code.
    pub fn line(&self, line: &str, code: i32) -> anyhow::Result<CommandResult> {
        let mut command = self.command(&line.split(' ').collect::<Vec<_>>());
        command.current_dir(self.test_env.path(""));
        Program::run(command, &self.test_env.path("tmp"))?.with_code(code).with_context(|| format!("kubectl {line}"))
    }

    /// Returns the same program with another kubeconfig.
    pub fn with_kubeconfig(&self, kubeconfig: &Path) -> Self {
        Self { test_env: self.test_env, program: self.program.clone(), kubeconfig: kubeconfig.to_owned() }
    }

    /// Returns a command with these arguments.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.arg("--kubeconfig").arg(&self.kubeconfig).args(arguments);
        command.env(MARK, self.test_env.mark()).env("KUBECACHEDIR", self.test_env.path("kubectl"));
        command
    }

    /// Runs a command and returns its output.
    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.run_with(arguments, "")
    }

    /// Runs a command with these objects on its standard input (`-f -`).
    pub fn give(&self, arguments: &[&str], objects: &[Value]) -> anyhow::Result<String> {
        // For a List, kubectl would download the schemas of all kinds, which a busy API server takes too long to build.
        self.run_with(arguments, &objects.iter().map(|object| format!("{object}\n")).collect::<String>())
    }

    fn run_with(&self, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let mut command = self.command(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = command.spawn().context("kubectl")?;
        // If the command doesn't read its input, the write fails, but the command's own result
        // counts.
        let _ = running.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
        let output = running.wait_with_output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "kubectl {}: {errors}", arguments.join(" "));
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns objects as JSON.
    pub fn get(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        let text = self.run(&[&["get", "--output", "json"], arguments].concat())?;
        serde_json::from_str(&text).with_context(|| text.clone())
    }

    /// Installs a folder of `deploy` unchanged. Unknown fields are errors.
    pub fn install(&self, part: &str) -> anyhow::Result<()> {
        let folder = folder().join(part).display().to_string();
        self.run(&["apply", "--server-side", "--validate=strict", "--kustomize", &folder]).map(drop)
    }

    /// Makes a kubeconfig with the rights of a service account, valid for two hours.
    pub fn kubeconfig_of(&self, namespace: &str, account: &str) -> anyhow::Result<PathBuf> {
        let token = self.run(&["create", "token", account, "--namespace", namespace, "--duration", "2h"])?;
        let text = self.run(&["config", "view", "--raw", "--minify", "--output", "json"])?;
        let mut config: Value = serde_json::from_str(&text)?;
        config["users"][0]["user"] = json!({"token": token.trim()});
        let written = self.test_env.write(&format!("kubeconfig-{namespace}-{account}"), &config.to_string())?;
        Ok(written.into())
    }
}
