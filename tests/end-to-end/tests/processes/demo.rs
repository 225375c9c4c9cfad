//! The first command in the README: it runs real Ray and Spark jobs, exits with 0, and leaves
//! nothing behind.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::environment::TestEnvironment;
use crate::TestResult;

/// The demo's own time limit is 280 s after its federation is ready.
const LIMIT: Duration = Duration::from_secs(420);

/// The lines of the story, whatever the options are.
const STORY: [&str; 3] = [
    "must wait. `tidewater why claim-gang` says",
    "is preempted by default/claim-gang of pool serving",
    "lent-hold runs again",
];

/// The demo without options. In CI, the run with `--chaos` checks the same.
pub fn plain(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    demo(test_env, &[], &[])
}

/// The leader is killed while the workloads run.
pub fn chaos(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    demo(test_env, &["--chaos"], &["chaos: killed coordinator", "was restarted from its disk"])
}

fn demo(test_env: &TestEnvironment, options: &[&str], lines: &[&str]) -> anyhow::Result<TestResult> {
    let python = Command::new("python3").args(["-c", "import venv, ensurepip"]).output();
    if !python.is_ok_and(|ran| ran.status.success()) {
        return Ok(TestResult::Unsupported("there is no python3 with venv: Ray and Spark need it".into()));
    }
    let java = Command::new("java").arg("-version").output().is_ok_and(|ran| ran.status.success());
    let mut program = test_env.start("demo", &[&["demo"], options].concat())?;
    let began = Instant::now();
    let status = program.until_ended(LIMIT)?;
    let (out, err) = (program.out(), program.err());
    ensure!(status.success(), "it ended with {status}\n{out}\n{err}");
    let last = out.lines().last().unwrap_or_default();
    let words: Vec<&str> = last.split(' ').collect();
    let ["demo:", count, "workloads", "succeeded", "in", seconds, "s"] = words[..] else {
        anyhow::bail!("its last line is {last:?}")
    };
    let (count, _): (usize, u64) = (count.parse().context("a count")?, seconds.parse().context("a time")?);
    // Without Java, Spark is skipped with a message.
    ensure!(count == 3 + usize::from(java), "{last}\n{out}");
    ensure!(java || out.contains("without spark"), "it does not say that Spark is missing: {out}");
    for line in STORY.iter().chain(lines) {
        ensure!(out.contains(line), "it does not say {line:?}: {out}");
    }
    eprintln!("    {last} ({:.0} s by the clock)", began.elapsed().as_secs_f64());
    Ok(TestResult::Passed)
}
