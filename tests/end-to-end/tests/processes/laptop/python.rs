//! The Python package, as pip installs it, against real coordinators.

use std::time::Duration;

use anyhow::ensure;

use super::Laptop;
use crate::TestResult;
use crate::dev::Dev;
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::federation::Federation;
use crate::planes::runtime;
use crate::sign_in::{User, browser, secure_dev};

const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"
nodes = [{ name = "n", count = 2, cpu = 8, memory = "32Gi", gpus = 8, sku = "H100" }]

[[cluster]]
name = "south"
region = "us"
nodes = [{ name = "s", count = 1, cpu = 8, memory = "32Gi" }]
"#;

/// Installs the package into the virtual environment `venv`.
pub const FROM_WHEEL: &str = r#"
python3 -m venv venv
venv/bin/pip wheel --quiet --no-deps --wheel-dir wheels "$REPOSITORY/client/python"
venv/bin/pip install --quiet --no-compile wheels/tidewater-*-py3-none-any.whl
"#;

const FROM_GIT: &str = r#"
git init --quiet repository
mkdir repository/client
cp -r "$REPOSITORY/client/python" repository/client
git -C repository add --all
git -C repository -c user.name=test -c user.email=test@localhost commit --quiet --message 'Add the package'
python3 -m venv venv
venv/bin/pip install --quiet --no-compile "git+file://$PWD/repository#subdirectory=client/python"
"#;

/// The package's own tests pass, and it goes on through changes of the leader.
pub fn package(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::start_on(test_env, FLEET)?;
    let laptop = Laptop::of(test_env, federation.api.places());
    laptop.run(FROM_WHEEL)?;
    let schema = federation.api.text("/openapi/v3/apis/tidewater.dev/v1")?;
    test_env.write("schema.json", &schema)?;
    laptop.run(
        r#"
        package=$REPOSITORY/client/python
        venv/bin/python "$package/generate_types.py" <schema.json >types.generated
        [ -z "${UPDATE_DOCS:-}" ] || cp types.generated "$package/tidewater/types.py"
        diff "$package/tidewater/types.py" types.generated || { echo 'types.py is stale: set UPDATE_DOCS=1' >&2; false; }
        venv/bin/python -B -m unittest discover --start-directory "$package/tests"
        "#,
    )?;

    let script = laptop.start(r#"venv/bin/python -u "$REPOSITORY/client/python/tests/through_failovers.py""#)?;
    for step in ["submitted 10\n", "submitted 20\n", "read 10\n"] {
        wait_for(step, TIMEOUT, || Ok(script.out().contains(step).then_some(())))
            .map_err(|e| e.context(script.err()))?;
        let leader = federation.api.leader()? as usize;
        let victim = if step.starts_with("read") { 1 } else { leader };
        federation.kill_coordinator(victim);
        federation.start_coordinator(victim)?;
    }
    test_env.write("finish", "")?;
    laptop.finish(script)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// It uses the admin's kubeconfig and a user's login, which it lets the CLI renew.
pub fn sign_in(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut dev, _, _) = secure_dev(test_env)?;
    let laptop = Laptop::of(test_env, &[]).with("TIDEWATER_KUBECONFIG", test_env.path("dev/kubeconfig").display());
    laptop.run(FROM_GIT)?;
    let alice = User::new(test_env, "alice", "dev/kubeconfig");
    alice.login("login", |page| {
        runtime()?.block_on(async { Ok(browser()?.get(format!("{page}&user=alice")).send().await.map(drop)?) })
    })?;
    let submit = r#"
        unset TIDEWATER_SERVER
        submit() { venv/bin/python -c 'import sys, tidewater as tw
print(tw.Client(namespace=sys.argv[1]).submit({**tw.batch("true"), "hold": True}).status["submittedBy"])' "$1"; }
    "#;
    ensure!(laptop.run(&format!("{submit} submit team-b"))?.contains("admin"));
    let laptop = laptop.with("XDG_CONFIG_HOME", test_env.path("alice").display());
    let as_alice = format!("{submit} same \"$(submit team-a)\" alice; fails 1 'Refused' submit team-b");
    laptop.run(&as_alice)?;
    alice.expire_login()?;
    laptop.run(&as_alice)?;
    dev.terminate()?;
    Ok(TestResult::Passed)
}

/// The example runs on `tidewater dev`.
pub fn pipeline(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if std::process::Command::new("java").arg("-version").output().is_err() {
        return Ok(TestResult::Unsupported("there is no Java, which Spark needs".into()));
    }
    let mut dev = Dev::start(test_env)?;
    let mut laptop = Laptop::of(test_env, dev.api.places());
    laptop.patience = Duration::from_secs(900);
    run_pipeline(&laptop)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}

pub(super) fn run_pipeline(laptop: &Laptop<'_>) -> anyhow::Result<()> {
    laptop.run(FROM_WHEEL)?;
    let printed = laptop.run(r#"venv/bin/python "$REPOSITORY/examples/pipeline/pipeline.py""#)?;
    for line in ["prepared 1000 samples", "learned y = 3.00 x + 2.00", "largest error 0.000"] {
        ensure!(printed.contains(line), "{line:?} is missing in {printed}");
    }
    Ok(())
}
