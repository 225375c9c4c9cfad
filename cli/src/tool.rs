//! Runs the user's `kubectl` and `helm`. Unlike a built-in client, they work with every cloud's credential plugin.

use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::process::Stdio;
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

/// Why a program gave no result.
#[derive(Debug, thiserror::Error)]
pub enum ToolError {
    /// The program is not installed.
    #[error("`{program}` is not on the PATH: install it from {homepage}")]
    Missing { program: &'static str, homepage: &'static str },
    /// It could not be started, or its output could not be read.
    #[error("can't run `{program}`: {cause}")]
    Io { program: &'static str, cause: std::io::Error },
    /// It was killed at the time limit.
    #[error("`{command}` did not finish within {} s: check that the cluster is reachable", limit.as_secs())]
    TimedOut { command: String, limit: Duration },
    /// It exited with an error.
    #[error("`{command}` failed: {stderr}")]
    Failed { command: String, stderr: String },
    /// Its output is not the expected JSON.
    #[error("can't parse the output of `{command}`: {cause}")]
    Output { command: String, cause: serde_json::Error },
}

/// A program with the options that all its calls share.
#[derive(Debug, Clone)]
pub struct Tool {
    program: &'static str,
    homepage: &'static str,
    options: Vec<OsString>,
    variables: Vec<(&'static str, OsString)>,
    limit: Duration,
    stderr: fn() -> Stdio,
}

impl Tool {
    /// Returns a program on the PATH whose calls are killed after `limit`.
    pub fn new(program: &'static str, homepage: &'static str, limit: Duration) -> Self {
        Self { program, homepage, options: Vec::new(), variables: Vec::new(), limit, stderr: Stdio::piped }
    }

    /// Adds `--name=value` to every call. In this form, no value can be mistaken for another option.
    pub fn option(mut self, name: &str, value: Option<impl AsRef<OsStr>>) -> Self {
        if let Some(value) = value {
            let mut option = OsString::from(format!("--{name}="));
            option.push(value);
            self.options.push(option);
        }
        self
    }

    /// Sets an environment variable for every call.
    pub fn variable(mut self, name: &'static str, value: Option<OsString>) -> Self {
        self.variables.extend(value.map(|value| (name, value)));
        self
    }

    /// Shows the program's standard error as it is written, instead of capturing it.
    #[cfg(feature = "server")]
    pub fn showing_stderr(&self) -> Self {
        Self { stderr: Stdio::inherit, ..self.clone() }
    }

    /// Returns a shell that runs `script`, with the program and its shared options as arguments.
    pub fn in_shell(&self, script: &str) -> std::process::Command {
        let mut command = std::process::Command::new("/bin/sh");
        command.args(["-c", script, "sh", self.program]).args(&self.options).envs(self.variables.clone());
        command
    }

    /// Starts the program with pipes for its streams. Dropping the child kills it.
    pub fn spawn(&self, args: &[&str]) -> Result<tokio::process::Child, ToolError> {
        let mut command = Command::new(self.program);
        command.args(&self.options).args(args).envs(self.variables.clone()).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr((self.stderr)());
        command.spawn().map_err(|cause| match cause.kind() {
            ErrorKind::NotFound => ToolError::Missing { program: self.program, homepage: self.homepage },
            _ => ToolError::Io { program: self.program, cause },
        })
    }

    /// Runs the program and returns its output. Secrets belong in `input`, because all users can see arguments.
    pub async fn run(&self, args: &[&str], input: &[u8]) -> Result<String, ToolError> {
        let mut child = self.spawn(args)?;
        let stdin = child.stdin.take();
        let write = async move {
            if let Some(mut stdin) = stdin {
                // A program that stops reading has failed, and its own message says why.
                let _ = stdin.write_all(input).await;
            }
        };
        let output = tokio::time::timeout(self.limit, async { tokio::join!(write, child.wait_with_output()).1 })
            .await
            .map_err(|_| ToolError::TimedOut { command: self.describe(args), limit: self.limit })?
            .map_err(|cause| ToolError::Io { program: self.program, cause })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        // kubectl logs each failed try of its API discovery before it prints the error itself.
        let lines: Vec<&str> = stderr.trim().lines().filter(|line| !line.contains(" memcache.go:")).collect();
        let stderr = if lines.is_empty() { output.status.to_string() } else { lines.join("\n") };
        Err(ToolError::Failed { command: self.describe(args), stderr })
    }

    /// Runs the program and parses its output as JSON. No output counts as `null`.
    pub async fn json<T: DeserializeOwned>(&self, args: &[&str], input: &[u8]) -> Result<T, ToolError> {
        let output = self.run(args, input).await?;
        serde_json::from_str(if output.trim().is_empty() { "null" } else { &output })
            .map_err(|cause| ToolError::Output { command: self.describe(args), cause })
    }

    /// Names a call by its leading words.
    fn describe(&self, args: &[&str]) -> String {
        let words = args.iter().copied().take_while(|arg| !arg.starts_with('-')).take(3);
        [self.program].into_iter().chain(words).collect::<Vec<_>>().join(" ")
    }
}
