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
        "package_id": format!("path+file://{}#0.1.0", package.display()),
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
fn programs_run_concurrently_and_report_slowest_tests() {
    let dir = tempfile::tempdir().expect("a folder");
    // Each program ends only if the other one runs at the same time.
    let meet = |own: &str, other: &str| {
        format!("[ \"$1\" = --help ] && exit; touch ../{own}; until [ -e ../{other} ]; do sleep 0.01; done")
    };
    let waits = format!("{}; echo '    slow::one: 7.5 s'; echo 'test x ... ignored, no Go'; {GOOD}", meet("a", "b"));
    let computes = format!("{}; echo 'test quick ... ok <0.001s>'; {GOOD}", meet("b", "a"));
    let messages = [
        json!({"reason": "build-script-executed"}).to_string(),
        program(dir.path(), "api", "all", &waits),
        program(dir.path(), "engine", "all", &computes),
    ];
    let (output, report) = run(&messages);
    assert!(output.status.success(), "{report}");
    for expected in ["7.5 s api/all: slow::one", "test x ... ignored, no Go", "4 tests passed, 1 ignored"] {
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
fn failed_build_starts_no_test() {
    let dir = tempfile::tempdir().expect("a folder");
    let built = program(dir.path(), "engine", "all", "touch ../ran");
    let (output, _) = run(&[built, json!({"reason": "build-finished", "success": false}).to_string()]);
    assert!(!output.status.success() && !dir.path().join("ran").exists());
}

/// Returns a script that lists these tests, and writes the arguments of each run to the file `ran`.
fn listing(tests: &str) -> String {
    format!("[ \"$1\" = --list ] && printf '{tests}' && exit; echo \"$*\" >>../ran; {GOOD}")
}

#[test]
fn each_test_runs_in_exactly_one_tier() {
    let dir = tempfile::tempdir().expect("a folder");
    let tests = "a: test\\n[heavy] b: test\\n[system] c: test\\n[kubernetes] d: test\\n[frameworks] e: test\\n";
    let programs = [
        program(dir.path(), "end-to-end", "processes", &listing(tests)),
        program(dir.path(), "agent", "kubernetes", &listing("[shared] f: test\\ng: test\\n[shared] h: test\\n")),
    ];
    let ran = |arguments: &[&str]| {
        std::fs::write(dir.path().join("ran"), "").expect("written");
        assert!(run_with(arguments, &programs).0.status.success());
        let lines = std::fs::read_to_string(dir.path().join("ran")).expect("read");
        let mut runs: Vec<String> = lines.lines().map(|line| line.replace("--exact ", "")).collect();
        runs.sort();
        runs
    };
    assert_eq!(ran(&[]), ["a", "b"]);
    assert_eq!(ran(&["--system"]), ["[shared]", "c", "d", "e", "g"]);
}

#[test]
fn listed_test_that_does_not_run_fails_the_run() {
    let dir = tempfile::tempdir().expect("a folder");
    let script = listing("a: test\\n").replace(GOOD, "echo 'test result: ok. 0 passed; 0 failed'");
    let (output, report) = run(&[program(dir.path(), "end-to-end", "processes", &script)]);
    assert!(!output.status.success() && report.contains("FAILED: end-to-end/processes a"), "{report}");
}

#[test]
fn unknown_label_fails_the_run() {
    let dir = tempfile::tempdir().expect("a folder");
    let (output, _) = run(&[program(dir.path(), "end-to-end", "processes", &listing("[other] a: test\\n"))]);
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("unknown label other"));
}

#[test]
fn quick_run_omits_servers_and_simulations() {
    let dir = tempfile::tempdir().expect("a folder");
    let programs = [("end-to-end", "processes"), ("agent", "kubernetes"), ("tests", "simulation"), ("engine", "all")];
    let script = listing("a: test\\n");
    let (_, report) =
        run_with(&["--quick"], &programs.map(|(package, target)| program(dir.path(), package, target, &script)));
    assert!(report.contains("engine/all: 2 passed") && report.contains("--- 2 tests passed"), "{report}");
}

#[test]
fn tests_with_timers_keep_their_priority() {
    let dir = tempfile::tempdir().expect("a folder");
    let script = format!("nice >niceness; {GOOD}");
    let programs = [("api", "all"), ("pod-guard", "pod"), ("engine", "all")];
    run(&programs.map(|(package, target)| program(dir.path(), package, target, &script)));
    let niceness = |package| std::fs::read_to_string(dir.path().join(package).join("niceness")).expect("written");
    assert_eq!(niceness("pod-guard"), niceness("api"));
    assert_eq!(niceness("engine"), "19\n");
}

#[test]
fn leftover_process_that_keeps_writing_does_not_block_the_run() {
    let dir = tempfile::tempdir().expect("a folder");
    // The loop ends with SIGPIPE once nobody reads its output.
    let script = format!("[ \"$1\" = --help ] && exit; while echo noise; do sleep 0.01; done & {GOOD}");
    let (output, report) = run(&[program(dir.path(), "api", "all", &script)]);
    assert!(output.status.success() && report.contains("api/all: 2 passed"), "{report}");
}
