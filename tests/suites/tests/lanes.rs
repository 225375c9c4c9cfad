//! Tests of the program with shell scripts as test programs.

use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use serde_json::json;

/// Makes a test program, and returns cargo's message about it.
fn program(folder: &Path, package: &str, target: &str, script: &str) -> String {
    let package = folder.join(package);
    std::fs::create_dir_all(&package).expect("made");
    let path = package.join(target);
    std::fs::write(&path, format!("#!/bin/sh\n{script}\n")).expect("written");
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).expect("executable");
    json!({
        "reason": "compiler-artifact",
        "manifest_path": package.join("Cargo.toml"),
        "target": {"kind": ["test"], "name": target},
        "profile": {"test": true},
        "executable": path,
    })
    .to_string()
}

fn run(messages: &[String]) -> (Output, String) {
    run_with(&[], messages)
}

fn run_with(arguments: &[&str], messages: &[String]) -> (Output, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_suites"));
    command.args(arguments);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("runs");
    child.stdin.take().expect("piped").write_all(messages.join("\n").as_bytes()).expect("written");
    let output = child.wait_with_output().expect("ended");
    let report = String::from_utf8_lossy(&output.stdout).into_owned();
    (output, report)
}

const GOOD: &str = "echo 'test result: ok. 2 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out'";

#[test]
fn lanes_run_concurrently_and_report_slowest_tests() {
    let dir = tempfile::tempdir().expect("a folder");
    // Each program ends only if the other one runs at the same time.
    let meet = |own: &str, other: &str| {
        format!("[ \"$1\" = --help ] && exit; touch ../{own}; until [ -e ../{other} ]; do sleep 0.01; done")
    };
    let waits = format!("{}; echo '    slow::one: 7.5 s'; echo 'test x ... ignored, no Go'; {GOOD}", meet("a", "b"));
    let computes = format!("{}; echo 'test quick ... ok <0.001s>'; {GOOD}", meet("b", "a"));
    let messages = [
        json!({"reason": "build-script-executed"}).to_string(),
        program(dir.path(), "tests", "browser", &waits),
        program(dir.path(), "engine", "all", &computes),
    ];
    let (output, report) = run(&messages);
    assert!(output.status.success(), "{report}");
    for expected in ["7.5 s tests/browser: slow::one", "test x ... ignored, no Go", "4 tests passed, 1 ignored"] {
        assert!(report.contains(expected), "{expected:?} is not in {report}");
    }
    let slowest = report.split_once("--- the slowest tests").expect("told").1;
    assert!(slowest.find("slow::one") < slowest.find("engine/all: quick"), "{report}");
}

#[test]
fn failed_program_fails_run_and_shows_output() {
    let dir = tempfile::tempdir().expect("a folder");
    let bad = program(dir.path(), "engine", "all", "echo 'left: 1, right: 2'; exit 101");
    let gone = program(dir.path(), "api", "all", "").replace("api/all", "api/none");
    let good = program(dir.path(), "cli", "all", GOOD);
    let (output, report) = run(&[bad, gone, good]);
    assert!(!output.status.success());
    for expected in ["left: 1, right: 2", "FAILED: engine/all", "No such file", "cli/all: 2 passed"] {
        assert!(report.contains(expected), "{expected:?} is not in {report}");
    }
    assert!(!run(&[]).0.status.success(), "no tests are no good tests");
}

#[test]
fn waiting_lane_starts_during_build() {
    let dir = tempfile::tempdir().expect("a folder");
    let mut command = Command::new(env!("CARGO_BIN_EXE_suites"));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().expect("runs");
    let mut build = child.stdin.take().expect("piped");
    let mut print = |message: &str| writeln!(build, "{message}").expect("written");
    print(&program(dir.path(), "engine", "all", "touch ../computed"));
    print(&program(dir.path(), "agent", "kubernetes", "touch ../unguarded"));
    print(&program(dir.path(), "testbed", "kubernetes", "touch ../waited"));
    let product = json!({"target": {"name": "tidewater"}, "profile": {"test": false}, "executable": "/tidewater"});
    print(&product.to_string());
    let began = std::time::Instant::now();
    while !dir.path().join("waited").exists() {
        assert!(began.elapsed().as_secs() < 20, "it does not start");
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    assert!(!dir.path().join("computed").exists(), "the build needs the CPU");
    assert!(!dir.path().join("unguarded").exists(), "the agent's tests need its guard");
    print(&json!({"reason": "build-finished", "success": false}).to_string());
    drop(build);
    assert!(!child.wait().expect("ended").success());
}

#[test]
fn ray_and_spark_tests_run_serially() {
    let dir = tempfile::tempdir().expect("a folder");
    let alone = format!(
        "case $1 in --help) exit ;; --skip) ;; *) mkdir ../busy || exit 1; sleep 0.1; rmdir ../busy ;; esac; {GOOD}"
    );
    let programs = [("tests", "processes"), ("agent", "runtime_ray"), ("agent", "runtime_spark")];
    let (output, report) = run(&programs.map(|(package, target)| program(dir.path(), package, target, &alone)));
    assert!(output.status.success() && report.contains("22 tests passed"), "{report}");
}

#[test]
fn quick_run_omits_servers_and_simulations() {
    let dir = tempfile::tempdir().expect("a folder");
    let programs = [("tests", "processes"), ("agent", "kubernetes"), ("tests", "simulation"), ("engine", "all")];
    let (_, report) =
        run_with(&["--quick"], &programs.map(|(package, target)| program(dir.path(), package, target, GOOD)));
    assert!(report.contains("engine/all: 2 passed") && report.contains("--- 2 tests passed"), "{report}");
}

#[test]
fn tests_with_timers_keep_their_priority() {
    let dir = tempfile::tempdir().expect("a folder");
    let script = format!("nice >niceness; {GOOD}");
    let programs = [("tests", "browser"), ("pod-guard", "pod"), ("engine", "all")];
    run(&programs.map(|(package, target)| program(dir.path(), package, target, &script)));
    let niceness = |package| std::fs::read_to_string(dir.path().join(package).join("niceness")).expect("written");
    assert_eq!(niceness("pod-guard"), niceness("tests"));
    assert_eq!(niceness("engine"), "19\n");
}
