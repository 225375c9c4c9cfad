//! Runs the scripts in `tests/packages`, which test `deploy/packages` and the Dockerfile with the programs of this build.

use std::path::Path;
use std::process::Command;

use anyhow::bail;
use testbed::images::program::{ProgramImage, pack};

use super::environment::{TIMEOUT, TestEnvironment};
use super::program::{Program, pod_guard, tidewater};
use crate::TestResult;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// The exit code of a script that can't run on this machine.
const SKIPPED: i32 = 77;

pub fn debian(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    run_script(test_env, "debian", &[&tidewater()])
}

pub fn release(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let program = tidewater();
    let guard = pod_guard()?;
    let licence = Path::new(REPOSITORY).join("LICENSE");
    let image =
        ProgramImage { reference: "localhost/xtask:1", program: &program, beside: &[&guard], licence: &licence };
    let expected = pack(&image, &test_env.path("tmp"))?;
    run_script(test_env, "release", &[&program, &guard, &expected.archive])
}

fn run_script(test_env: &TestEnvironment, name: &str, arguments: &[&Path]) -> anyhow::Result<TestResult> {
    let mut command = Command::new(Path::new(REPOSITORY).join("tests/packages").join(name));
    command.args(arguments).current_dir(test_env.path("")).env("TMPDIR", test_env.path("tmp"));
    let mut script = Program::start(name, command, &test_env.path("tmp"))?;
    match script.until_ended(TIMEOUT * 6)?.code() {
        Some(0) => Ok(TestResult::Passed),
        Some(SKIPPED) => Ok(TestResult::Unsupported(script.err().trim().to_owned())),
        code => bail!("exit code {code:?}\n{}{}", script.out(), script.err()),
    }
}
