//! Runs `tests/conformance`, which compares Tidewater with CRDs on a real API server, and its linters.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use testbed::{ControlPlane, Settings, Tool};

use super::dev::Dev;
use super::environment::TestEnvironment;
use super::planes::{programs, runtime};
use super::program::tidewater;
use crate::TestResult;

const SUITE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../conformance");

pub fn with_crds(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let python = python()?;
    let run = |arguments: &[&str], kubectl: &Path| {
        let mut command = Command::new(&python);
        command
            .args(arguments)
            .current_dir(SUITE)
            .env("KUBECTL", kubectl)
            .env("KUBECACHEDIR", test_env.path("kubectl"));
        output_of(
            command
                .env("PYTHONDONTWRITEBYTECODE", "1")
                .env("RUFF_NO_CACHE", "true")
                .env("MYPY_CACHE_DIR", python.with_file_name("mypy-cache")),
        )
    };
    let settings = Settings::api_only(test_env.path("plane"));
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let kubectl = binaries.path(Tool::Kubectl).context("kubectl was asked for")?;
    for linter in [&["-m", "ruff", "check"][..], &["-m", "ruff", "format", "--check"], &["-m", "mypy", "."]] {
        run(linter, kubectl)?;
    }
    let runtime = runtime()?;
    let (plane, mut dev) = (runtime.block_on(ControlPlane::start(&binaries, settings))?, Dev::start(test_env)?);
    let [own, reference] = [test_env.path("dev/kubeconfig"), plane.kubeconfig()].map(|path| path.display().to_string());
    let report = run(&["compare.py", &own, &reference], kubectl)?;
    eprintln!("    {}", report.lines().last().unwrap_or_default());
    dev.program.terminate()?;
    plane.stop();
    Ok(TestResult::Passed)
}

/// Returns a Python with the suite's requirements. Its environment is kept beside the compiled programs.
fn python() -> anyhow::Result<PathBuf> {
    let folder = tidewater().with_file_name("conformance-python");
    let lock = File::create(folder.with_extension("lock"))?;
    lock.lock()?;
    let (python, installed) = (folder.join("bin/python"), folder.join("requirements.txt"));
    let wanted = Path::new(SUITE).join("requirements.txt");
    if !python.exists() || std::fs::read(&installed).ok() != Some(std::fs::read(&wanted)?) {
        let system = std::env::var_os("TIDEWATER_PYTHON").unwrap_or_else(|| "python3".into());
        output_of(Command::new(system).args(["-m", "venv", "--clear"]).arg(&folder))?;
        output_of(Command::new(&python).args(["-m", "pip", "install", "--quiet", "--requirement"]).arg(&wanted))?;
        std::fs::copy(wanted, installed)?;
    }
    Ok(python)
}

/// Runs a command that must succeed, and returns its standard output.
pub fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?}: {}\n{out}{err}", output.status);
    Ok(out.into_owned())
}
