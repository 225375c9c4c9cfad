//! Puts faults into running federations. `tidewater doctor` must name each, and be quiet without it.

pub mod coordinators;
pub mod kubernetes;
pub mod links;

use std::ffi::OsString;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::Value;

use super::ageing;
use super::api::text;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::program::{CommandResult, Program};

/// The pause between two runs, each of which may start twenty kubectl processes.
const PAUSE: Duration = Duration::from_secs(2);

/// The command with its sources.
struct Doctor<'w> {
    test_env: &'w TestEnvironment,
    sources: String,
    variables: Vec<(&'static str, OsString)>,
}

impl<'w> Doctor<'w> {
    fn new(test_env: &'w TestEnvironment, sources: String) -> Self {
        Self { test_env, sources, variables: vec![] }
    }

    fn run(&self, options: &str) -> anyhow::Result<CommandResult> {
        let line = format!("doctor {} {options}", self.sources);
        let mut command = self.test_env.command(&line.split_whitespace().collect::<Vec<_>>());
        command.envs(self.variables.clone());
        Program::run(command, &self.test_env.path("tmp"))
    }

    /// Waits for a report with this exit code, and for each pair a finding of that check whose line
    /// `SUBJECTS: PROBLEM` has that text. Returns all findings.
    fn reports(&self, code: i32, expected: &[(&str, &str)]) -> anyhow::Result<Vec<Value>> {
        let mut last = String::new();
        wait_for(&format!("exit code {code}"), TIMEOUT, || {
            let ran = self.run("--output json --request-timeout 1m")?;
            let report: Value = serde_json::from_str(&ran.out).with_context(|| ran.err.clone())?;
            let findings = report["findings"].as_array().context("no findings")?;
            ensure!(findings.iter().all(|finding| !text(&finding["remedy"]).is_empty()), "no remedy: {report:#}");
            let is_named = |(check, words): &(&str, &str)| {
                findings.iter().any(|finding| finding["check"] == *check && line(finding).contains(words))
            };
            let missing: Vec<_> = expected.iter().filter(|pair| !is_named(pair)).collect();
            if ran.code == Some(code) && missing.is_empty() {
                return Ok(Some(findings.clone()));
            }
            last = format!("{missing:?} are missing in {}", ran.out);
            std::thread::sleep(PAUSE);
            Ok(None)
        })
        .context(last)
    }

    fn names(&self, expected: &[(&str, &str)]) -> anyhow::Result<()> {
        self.reports(1, expected).map(drop)
    }

    fn is_quiet(&self) -> anyhow::Result<()> {
        self.reports(0, &[]).map(drop)
    }
}

fn line(finding: &Value) -> String {
    let subjects: Vec<_> = finding["subjects"].as_array().into_iter().flatten().map(text).collect();
    format!("{}: {}", subjects.join(", "), text(&finding["problem"]))
}

/// Returns the variables that move the date of a process, or `None` without libfaketime.
fn shifted_clock(offset: &'static str) -> Option<Vec<(&'static str, &'static str)>> {
    let library = ageing::library()?.display().to_string().leak();
    Some(vec![("LD_PRELOAD", library), ("FAKETIME", offset), ("DONT_FAKE_MONOTONIC", "1")])
}
