//! `tidewater dev` as a new user runs it: it becomes ready, runs workloads, responds to commands,
//! ends properly, and can be restarted.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde_json::Value;

use super::api::{Api, phase};
use super::environment::{MARK, TIMEOUT, TestEnvironment, signal, wait_for};
use super::ledger::Ledger;
use super::program::{CommandResult, Program};
use crate::TestResult;

/// The time limit for the end after SIGTERM if workloads ignore SIGTERM: their grace period of 5 s,
/// and time for a busy machine.
const STUBBORN: Duration = Duration::from_secs(25);

/// A development federation.
pub struct Dev {
    /// Its process.
    pub program: Program,
    /// Its address.
    pub url: String,
    /// A client for its API.
    pub api: Api,
}

impl Dev {
    /// Starts it in the test's folder `dev`, on a free port, and waits until it is ready.
    pub fn start(test_env: &TestEnvironment) -> anyhow::Result<Self> {
        let dir = test_env.path("dev").display().to_string();
        let mut program = test_env.start("dev", &["dev", "--data-dir", &dir, "--port", "0"])?;
        let url = program.line("ready: ")?;
        let api = Api::new(vec![url.clone()])?;
        Ok(Self { program, url, api })
    }

    /// Runs a command of the CLI on it.
    pub fn run(&self, test_env: &TestEnvironment, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        let mut all = vec!["--server", &self.url];
        all.extend(arguments);
        test_env.run(&all)
    }
}

/// It becomes ready, and every command works.
pub fn answers(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut dev = Dev::start(test_env)?;
    let kubeconfig = std::fs::read_to_string(test_env.path("dev/kubeconfig"))?;
    ensure!(kubeconfig.contains(&format!("server: {}", dev.url)), "the kubeconfig leads elsewhere: {kubeconfig}");

    let mark = format!("{MARK}={}", test_env.mark());
    let hello = ["submit", "--name", "hello", "--count", "2", "--env", &mark, "--wait", "--", "sh", "-c"];
    let ran = dev.run(test_env, &[&hello[..], &["echo hello from $RANK of $WORLD_SIZE"]].concat())?.with_code(0)?;
    ran.says("hello: Succeeded")?;
    let logs = dev.run(test_env, &["logs", "hello"])?.with_code(0)?;
    logs.prints("hello from 0 of 2")?;
    logs.prints("hello from 1 of 2")?;
    // The kubeconfig alone is sufficient too.
    let mut by_file = test_env.command(&["get", "hello", "-o", "json"]);
    by_file.env("TIDEWATER_KUBECONFIG", test_env.path("dev/kubeconfig"));
    let got = Program::run(by_file, &test_env.path("tmp"))?.with_code(0)?;
    let object: Value = serde_json::from_str(&got.out)?;
    ensure!(phase(&object) == "Succeeded", "{object}");
    dev.run(test_env, &["why", "hello"])?.with_code(0)?.prints("Choice of the cluster")?;
    dev.run(test_env, &["describe", "hello"])?.with_code(0)?.prints("Succeeded")?;
    dev.run(test_env, &["capacity", "--sku", "H100"])?.with_code(0)?.prints("eu-west-1")?;
    dev.run(test_env, &["clusters"])?.with_code(0)?.prints("us-east-1")?;

    // The record may be gone before the wait begins.
    let brief = ["submit", "--name", "brief", "--ttl-after-finished", "0s", "--env", &mark, "--wait", "--", "true"];
    dev.run(test_env, &brief)?.with_code(0)?.says("brief: Succeeded")?;

    let wrong = ["submit", "--name", "wrong", "--env", &mark, "--wait", "--", "sh", "-c", "echo oh no; exit 7"];
    let failed = dev.run(test_env, &wrong)?.with_code(1)?;
    failed.says("exit code 7")?;
    failed.says("oh no")?;

    let long = ["submit", "--name", "long", "--env", &mark, "--", "sleep", "600"];
    dev.run(test_env, &long)?.with_code(0)?;
    dev.api.until("long", &["Running"], TIMEOUT)?;
    dev.run(test_env, &["cancel", "long"])?.with_code(0)?;
    dev.api.until("long", &["Cancelled"], TIMEOUT)?;
    test_env.until_only(&[dev.program.pid()], Duration::from_secs(30))?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}

/// SIGTERM ends it with all that it runs. After a restart, unfinished workloads are tried again,
/// and finished ones aren't.
pub fn ends_and_comes_back(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut dev = Dev::start(test_env)?;
    dev.api.submit(&ledger.workload("done", 1, 1))?;
    dev.api.until("done", &["Succeeded"], TIMEOUT)?;
    dev.api.submit(&ledger.workload("long", 2, 80))?;
    let mut stubborn = ledger.workload("stubborn", 1, 10);
    // The workload ignores SIGTERM, and so does a child of it that has left its process group.
    stubborn["spec"]["batch"]["command"] = serde_json::json!([
        "sh",
        "-c",
        "trap '' TERM; setsid sh -c 'trap \"\" TERM; while :; do sleep 1; done' & echo begun; while :; do sleep 1; done"
    ]);
    dev.api.submit(&stubborn)?;
    dev.api.until("long", &["Running"], TIMEOUT)?;
    dev.api.until("stubborn", &["Running"], TIMEOUT)?;
    wait_for("both members of long", TIMEOUT, || Ok((ledger.count("start", "long") == 2).then_some(())))?;

    let duration = dev.program.terminate()?;
    ensure!(duration < STUBBORN, "it took {:.1} s to end", duration.as_secs_f64());
    test_env.until_only(&[], Duration::from_secs(2))?;
    eprintln!("    dev with a workload that ignores SIGTERM ended after {:.1} s", duration.as_secs_f64());

    drop(dev);
    let mut dev = Dev::start(test_env)?;
    let known = dev.api.workloads()?;
    ensure!(known.keys().eq(["done", "long", "stubborn"]), "records: {:?}", known.keys());
    dev.api.cancel("stubborn")?;
    dev.api.until("long", &["Succeeded"], TIMEOUT)?;
    dev.api.until("stubborn", &["Cancelled"], TIMEOUT)?;
    let workloads = dev.api.workloads()?;
    ledger.check(&workloads)?;
    ensure!(ledger.count("start", "done") == 1, "a workload that had succeeded ran again");
    ensure!(ledger.count("start", "long") == 4, "long should have run twice with 2 members");

    // Nothing runs any more, so it ends immediately.
    let duration = dev.program.terminate()?;
    eprintln!("    dev without work ended after {:.1} s", duration.as_secs_f64());
    Ok(TestResult::Passed)
}

/// A signal during the start ends it properly, at any time.
pub fn ends_while_starting(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let dir = test_env.path("dev").display().to_string();
    for wait_ms in [30, 150, 400, 900] {
        // The lock of the last round would say that this one has begun.
        let _ = std::fs::remove_file(test_env.path("dev/lock"));
        let mut program = test_env.start("early", &["dev", "--data-dir", &dir, "--port", "0"])?;
        // Before it handles the signal, SIGTERM ends it like any other process.
        wait_for("the lock", TIMEOUT, || Ok(test_env.path("dev/lock").exists().then_some(())))?;
        std::thread::sleep(Duration::from_millis(wait_ms));
        program.signal(Signal::INT);
        let status = program.until_ended(TIMEOUT)?;
        ensure!(status.success(), "after {wait_ms} ms it ended with {status}: {}", program.err());
    }
    let mut dev = Dev::start(test_env)?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}

/// It is killed and restarted. Running workloads continue meanwhile and are recognized, and ended
/// ones remain ended.
pub fn killed_and_comes_back(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let mut dev = Dev::start(test_env)?;
    dev.api.submit(&ledger.workload("done", 1, 1))?;
    dev.api.until("done", &["Succeeded"], TIMEOUT)?;
    for n in 0..4 {
        dev.api.submit(&ledger.workload(&format!("long{n}"), 2, 60))?;
    }
    dev.api.until("long0", &["Running"], TIMEOUT)?;
    dev.program.kill();
    let written = ledger.len();
    wait_for("attempts that go on", TIMEOUT, || Ok((ledger.len() > written + 5).then_some(())))?;
    drop(dev);
    let mut dev = Dev::start(test_env)?;
    for n in 0..4 {
        dev.api.until(&format!("long{n}"), &["Succeeded"], TIMEOUT)?;
    }
    let known = dev.api.workloads()?;
    ledger.check(&known)?;
    let first = known["long0"]["status"]["attempts"].as_array().map_or(0, Vec::len);
    ensure!(first == 1, "what ran was not found again: {}", known["long0"]["status"]);
    ensure!(ledger.count("start", "done") == 1, "a workload that had succeeded ran again");
    test_env.until_only(&[dev.program.pid()], Duration::from_secs(30))?;
    dev.program.terminate()?;
    Ok(TestResult::Passed)
}

/// Nobody reads its output. It still runs, and ends properly.
pub fn unread(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let ledger = Ledger::new(test_env);
    let dir = test_env.path("dev").display().to_string();
    let mut command = test_env.command(&["dev", "--data-dir", &dir, "--port", "0"]);
    let piped = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn()?;
    drop((child.stdout.take(), child.stderr.take()));
    let kubeconfig =
        wait_for("the kubeconfig", TIMEOUT, || Ok(std::fs::read_to_string(test_env.path("dev/kubeconfig")).ok()))?;
    let url = kubeconfig.split("server: ").nth(1).and_then(|rest| rest.lines().next()).context("an address")?;
    let api = Api::new(vec![url.to_owned()])?;
    api.submit(&ledger.workload("w", 1, 3000))?;
    api.until("w", &["Running"], TIMEOUT)?;
    signal(child.id() as i32, Signal::TERM);
    let status = wait_for("its end", TIMEOUT, || Ok(child.try_wait()?))?;
    ensure!(status.success(), "it ended with {status}");
    test_env.until_only(&[], Duration::from_secs(2))?;
    Ok(TestResult::Passed)
}

/// Filters on spans select the log lines of one workload, and of some requests.
pub fn logs_spans(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let dir = test_env.path("dev").display().to_string();
    let filter = [("RUST_LOG", "error,[attempt{workload=default/traced}]=debug,[request{method=POST}]=debug")];
    let mut program = test_env.start_as(&filter, "dev", &["dev", "--data-dir", &dir, "--port", "0"])?;
    let url = program.line("ready: ")?;
    for name in ["other", "traced"] {
        test_env.run(&["--server", &url, "submit", "--name", name, "--wait", "--", "true"])?.with_code(0)?;
    }
    program.says("state=Succeeded", TIMEOUT)?;
    program.terminate()?;
    let log = program.err();
    ensure!(log.contains("workload=default/traced}") && !log.contains("default/other"), "{log}");
    ensure!(log.contains("state=Accepted") && log.contains("status=201}: api: responded"), "{log}");
    Ok(TestResult::Passed)
}
