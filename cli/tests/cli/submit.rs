//! Submitting, waiting and following: the requests, that a repeated one has no further effect, and
//! the final message.

use std::io::{BufRead, BufReader};
use std::sync::{Arc, OnceLock};

use serde_json::{Value, json};

use super::fake::{Answer, End, FOREVER, Fake, Request, ok, refuse};
use super::objects::{event, list, workload_with};
use super::{finish, run, run_with_input, tidewater};

const WORKLOADS: &str = "/apis/tidewater.dev/v1/namespaces/default/workloads";
const MANIFEST: &str = "apiVersion: tidewater.dev/v1\nkind: Workload\nmetadata: {name: job}\nspec:\n  workingDir: src\n  batch:\n    command: [\"true\"]\n    groups: [{cpu: 1, memory: 1Gi}]\n";

/// Returns the submitted workload.
fn accept(request: &Request) -> Answer {
    Answer::Whole(201, vec![], request.body.clone())
}

fn sent(request: &Request) -> Value {
    serde_json::from_str(&request.body).unwrap()
}

#[test]
fn submit_adds_uid_and_absolute_working_directory() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("m.yaml"), MANIFEST).unwrap();
    std::fs::write(dir.path().join("n.yaml"), MANIFEST.replace("  workingDir: src\n", "").replace("job", "other"))
        .unwrap();
    let fake = Fake::start(accept);
    let path = dir.path().join("n.yaml");
    let ran = finish(
        tidewater(Some(&fake.url), &["submit", "-f", "m.yaml", "-f", path.to_str().unwrap()]).current_dir(dir.path()),
    );
    assert_eq!(
        (ran.code, ran.stdout.as_str(), ran.stderr.as_str()),
        (0, "workload/job created\nworkload/other created\n", "")
    );
    let requests = fake.requests();
    assert_eq!((requests[0].method.as_str(), requests[0].path.as_str()), ("POST", WORKLOADS));
    let (first, second) = (sent(&requests[0]), sent(&requests[1]));
    let root = dir.path().canonicalize().unwrap();
    assert_eq!(first["spec"]["workingDir"], root.join("src").to_str().unwrap());
    assert_eq!(second["spec"]["workingDir"], root.to_str().unwrap());
    assert_eq!(first["metadata"]["namespace"], "default");
    assert_ne!(first["metadata"]["uid"], second["metadata"]["uid"]);
    assert!(first["metadata"]["uid"].is_string());
}

#[test]
fn stdin_manifests_resolve_against_current_directory() {
    let fake = Fake::start(accept);
    let two = format!(
        "{MANIFEST}---\n{}",
        MANIFEST.replace("job", "job-2").replace("metadata: {", "metadata: {namespace: vision, ")
    );
    let ran = run_with_input(&fake.url, &["submit", "-f", "-"], two.as_bytes());
    assert_eq!(ran.code, 0, "{ran:?}");
    let requests = fake.requests();
    let here = std::env::current_dir().unwrap();
    assert_eq!(sent(&requests[0])["spec"]["workingDir"], here.join("src").to_str().unwrap());
    assert_eq!(requests[1].path, "/apis/tidewater.dev/v1/namespaces/vision/workloads");
}

#[test]
fn flags_build_batch_ray_and_spark_specs() {
    let fake = Fake::start(accept);
    let submit = |args: &[&str]| {
        let ran = run(&fake.url, &[&["submit", "--name", "w"], args].concat());
        assert_eq!(ran.code, 0, "{ran:?}");
        sent(fake.requests().last().unwrap())["spec"].clone()
    };
    let batch = submit(&[
        "--count",
        "2",
        "--gpus",
        "8",
        "--gpu",
        "nvidia h200,H100",
        "--cpu",
        "500m",
        "--env",
        "A=b=c",
        "--priority",
        "-5",
        "--pool",
        "research/vision",
        "--pin",
        "--data",
        "imagenet,s3://corpus/v7",
        "--",
        "run",
        "--it",
    ]);
    assert_eq!(
        batch["batch"],
        json!({"command": ["run", "--it"], "groups": [{"name": "workers", "count": 2, "cpu": "0.5", "memory": "1Gi", "gpus": "8", "gpu": ["H200", "H100"]}]})
    );
    assert_eq!((&batch["env"], &batch["priority"]), (&json!({"A": "b=c"}), &json!(-5)));
    assert_eq!((&batch["pool"], &batch["placement"]["pin"]), (&json!("research/vision"), &json!(true)));
    assert_eq!(batch["data"], json!([{"name": "imagenet"}, {"uri": "s3://corpus/v7"}]));
    let ray = submit(&[
        "--framework",
        "ray",
        "--head-memory",
        "4Gi",
        "--region",
        "eu",
        "--retries",
        "3",
        "--",
        "python",
        "a b.py",
    ]);
    assert_eq!(ray["ray"]["entrypoint"], "python 'a b.py'");
    assert_eq!(ray["ray"]["head"], json!({"cpu": "1", "memory": "4Gi"}));
    assert_eq!((&ray["placement"]["regions"]["require"], &ray["retries"]["limit"]), (&json!(["eu"]), &json!(3)));
    let spark = submit(&["--framework", "spark", "--count", "3", "--", "app.py", "10"]);
    assert_eq!((&spark["spark"]["main"], &spark["spark"]["arguments"]), (&json!("app.py"), &json!(["10"])));
    assert_eq!(spark["spark"]["executors"]["count"], 3);
}

#[test]
fn retried_submit_reuses_uid() {
    let fake = Fake::start(|request| match request.nth {
        0 => Answer::Drop,
        1 => refuse(503, "ServiceUnavailable", "there is no leader"),
        _ => accept(request),
    });
    let ran = run(&fake.url, &["submit", "--name", "w", "--", "true"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "workload/w created\n"), "{ran:?}");
    let uids: Vec<Value> = fake.requests().iter().map(|r| sent(r)["metadata"]["uid"].clone()).collect();
    assert_eq!(uids.len(), 3);
    assert!(uids.iter().all(|uid| *uid == uids[0]));
}

#[test]
fn conflict_with_own_earlier_request_succeeds() {
    let taken = std::sync::Mutex::new(String::new());
    let fake = Fake::start(move |request| match (request.method.as_str(), request.nth) {
        ("POST", 0) => {
            *taken.lock().unwrap() = request.body.clone();
            Answer::Drop
        }
        ("POST", _) => refuse(409, "AlreadyExists", "workload w exists"),
        _ => Answer::Whole(200, vec![], taken.lock().unwrap().clone()),
    });
    let ran = run(&fake.url, &["submit", "--name", "w", "--", "true"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "workload/w created\n"), "{ran:?}");
}

#[test]
fn conflict_with_existing_workload_fails() {
    let fake = Fake::start(|_| refuse(409, "AlreadyExists", "workload default/w exists already"));
    let ran = run(&fake.url, &["submit", "--name", "w", "--", "true"]);
    assert_eq!((ran.code, ran.stderr.as_str()), (1, "error: workload w: workload default/w exists already\n"));
    assert_eq!(fake.requests().len(), 1);
}

#[test]
fn warnings_are_shown_and_do_not_fail() {
    let header = "warning: 299 - \"no cluster could ever hold it: \\\"workers\\\" needs 9\"";
    let fake = Fake::start(move |request| Answer::Whole(201, vec![header.into()], request.body.clone()));
    let ran = run(&fake.url, &["submit", "--name", "w", "--", "true"]);
    assert_eq!(
        (ran.code, ran.stderr.as_str()),
        (0, "warning: w: no cluster could ever hold it: \"workers\" needs 9\n")
    );
}

/// Starts a server on which `w` is queued, runs twice, and ends in the phase `last`.
fn story(last: &'static str) -> Fake {
    let states = |from: usize| {
        let all = [("Queued", 0), ("Running", 1), ("Queued", 1), ("Running", 2), (last, 2)];
        all[from..]
            .iter()
            .map(|(phase, attempts)| (30, event("MODIFIED", &workload_with("w", phase, *attempts))))
            .collect()
    };
    Fake::start(move |request| match (request.method.as_str(), request.path.split('?').next().unwrap()) {
        ("POST", _) => accept(request),
        (_, "/logs/default/w") => match (request.asked("fromAttempt"), request.asked("cursor")) {
            (Some("1"), Some("")) => Answer::Frames(0, vec!["one\n", "two\nth"], json!({})),
            (Some("1"), Some("10")) => Answer::Frames(10, vec!["ree\n"], json!({"end": true})),
            (None, Some("")) => match request.asked("attempt") {
                Some("1") => Answer::Frames(0, vec!["one\n"], json!({"end": true})),
                _ => refuse(404, "NotFound", "there is no such attempt"),
            },
            _ => refuse(400, "BadRequest", "this is not the last cursor"),
        },
        (_, WORKLOADS) if request.path.contains("watch") => Answer::Stream(states(1), End::Well),
        (_, WORKLOADS) => ok(list(5, &[workload_with("w", "Queued", 0)])),
        // The command requests it before the first attempt and after each one.
        (_, _) => match request.nth {
            0 => ok(workload_with("w", "Queued", 0)),
            1 => ok(workload_with("w", "Running", 2)),
            _ => ok(workload_with("w", last, 2)),
        },
    })
}

#[test]
fn wait_prints_phases_and_exits_with_outcome() {
    let ran = run(&story("Succeeded").url, &["submit", "--name", "w", "--wait", "--", "true"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "workload/w created\n"), "{ran:?}");
    assert_eq!(
        ran.stderr,
        "w: Queued: it is Queued\nw: Running: it is Running\nw: Queued: it is Queued\nw: Running: it is Running\nw: Succeeded: it is Succeeded\n"
    );
    for (phase, word) in [("Failed", "failed"), ("Cancelled", "cancelled")] {
        let ran = run(&story(phase).url, &["submit", "--name", "w", "--wait", "--", "true"]);
        assert_eq!(ran.code, 1);
        assert!(ran.stderr.ends_with(&format!("error: w {word}: it is {phase}\n")), "{ran:?}");
    }
}

#[test]
fn follow_prints_logs_once_despite_broken_stream() {
    let ran = run(&story("Succeeded").url, &["submit", "--name", "w", "--follow", "--", "true"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "workload/w created\none\ntwo\nthree\n"), "{ran:?}");
}

#[test]
fn wait_fails_when_workload_is_deleted() {
    let fake = Fake::start(|request| match (request.method.as_str(), request.path.contains("watch")) {
        ("POST", _) => accept(request),
        (_, true) => Answer::Stream(vec![(0, event("DELETED", &workload_with("w", "Running", 1)))], End::Well),
        _ => ok(list(5, &[workload_with("w", "Running", 1)])),
    });
    let ran = run(&fake.url, &["submit", "--name", "w", "--wait", "--", "true"]);
    assert_eq!(ran.code, 1);
    assert!(ran.stderr.ends_with("error: w was deleted\n"), "{ran:?}");
}

#[test]
fn wait_learns_outcome_of_expired_workload() {
    for (phase, code) in [("Succeeded", 0), ("Failed", 1)] {
        let fake = Fake::start(move |request| match (request.method.as_str(), request.asked("resourceVersion")) {
            ("POST", _) => accept(request),
            (_, Some("5")) => Answer::Stream(vec![(0, event("DELETED", &workload_with("w", phase, 1)))], End::Well),
            (_, Some(_)) => refuse(400, "BadRequest", "the deletion was before this version"),
            _ => ok(list(if request.nth == 0 { 5 } else { 9 }, &[])),
        });
        let ran = run(&fake.url, &["submit", "--name", "w", "--ttl-after-finished", "0s", "--wait", "--", "true"]);
        assert_eq!(ran.code, code, "{ran:?}");
        assert!(ran.stderr.starts_with(&format!("w: {phase}")), "{ran:?}");
    }
}

#[test]
fn logs_follow_selected_attempt() {
    let ran = run(&story("Succeeded").url, &["logs", "w", "-f", "--attempt", "1"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "one\n"), "{ran:?}");
    let ran = run(&story("Failed").url, &["logs", "w", "-f", "--attempt", "3"]);
    assert_eq!((ran.code, ran.stderr.as_str()), (1, "error: w has no attempt 3\n"), "{ran:?}");
}

#[test]
fn interrupt_reports_that_workload_continues() {
    let fake = Fake::start(|request| match (request.method.as_str(), request.path.contains("watch")) {
        ("POST", _) => accept(request),
        (_, true) => Answer::Stream(vec![(FOREVER, String::new())], End::Well),
        _ => ok(list(5, &[workload_with("w", "Running", 1)])),
    });
    let child = tidewater(Some(&fake.url), &["submit", "--name", "w", "--wait", "--", "true"]).spawn().unwrap();
    while !fake.requests().iter().any(|r| r.path.contains("watch")) {
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(130));
    let said = String::from_utf8(output.stderr).unwrap();
    assert!(said.ends_with("stopped waiting; w continues (`tidewater cancel w` ends it)\n"), "{said}");
}

#[test]
fn follow_outwaits_an_agent_that_is_away() {
    let fake = Fake::start(|request| match (request.asked("cursor"), request.nth) {
        (Some(""), _) => Answer::Frames(0, vec!["one\n"], json!({"error": "this coordinator is shutting down"})),
        (Some(_), 0..4) => Answer::Frames(4, vec![], json!({"waiting": "its cluster is not connected"})),
        (Some(_), _) => Answer::Frames(4, vec!["two\n"], json!({"end": true})),
        (None, _) => ok(workload_with("w", "Running", 1)),
    });
    let ran = run(&fake.url, &["logs", "w", "-f", "--attempt", "1"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "one\ntwo\n"), "{ran:?}");
}

#[test]
fn log_that_keeps_breaking_off_is_an_error() {
    let fake = Fake::start(|request| match (request.asked("cursor"), request.nth) {
        (Some(""), _) => Answer::Frames(0, vec!["one\n"], json!({})),
        // A replica of 0.3.0 would send the whole log again.
        (Some(_), 0) => Answer::Stream(vec![(0, "one\n".into())], End::Well),
        (Some(_), _) => Answer::Frames(4, vec![], json!({"error": "its node does not respond"})),
        (None, _) => ok(workload_with("w", "Running", 1)),
    });
    let ran = run(&fake.url, &["logs", "w"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (4, "one\n"), "{ran:?}");
    assert_eq!(ran.stderr, "error: the log is incomplete: its node does not respond\n");
}

#[test]
fn old_coordinator_cannot_end_a_running_log() {
    let fake = Fake::start(|request| match request.path.starts_with("/logs/") {
        true => Answer::Stream(vec![(0, "one\n".into())], End::Well),
        false => ok(workload_with("w", "Running", 1)),
    });
    let ran = run(&fake.url, &["logs", "w", "-f"]);
    assert!(ran.code == 4 && ran.stdout == "one\n" && ran.stderr.contains("older than 0.4.0"), "{ran:?}");
}

#[test]
fn unavailable_log_warns_and_wait_continues() {
    let warned = Arc::new(OnceLock::new());
    let may_end = warned.clone();
    let fake = Fake::start(move |request| match (request.method.as_str(), request.path.split('?').next().unwrap()) {
        ("POST", _) => accept(request),
        (_, "/logs/default/w") => refuse(404, "NotFound", "the log is gone"),
        (_, WORKLOADS) if request.path.contains("watch") => {
            may_end.wait();
            Answer::Stream(vec![(0, event("MODIFIED", &workload_with("w", "Succeeded", 1)))], End::Well)
        }
        (_, WORKLOADS) => ok(list(5, &[workload_with("w", "Running", 1)])),
        _ => ok(workload_with("w", "Running", 1)),
    });
    let mut child = tidewater(Some(&fake.url), &["submit", "--name", "w", "--follow", "--", "true"]).spawn().unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap()).lines().map(Result::unwrap);
    let warning = stderr.find(|line| line.starts_with("warning: "));
    warned.set(()).unwrap();
    let last = stderr.last();
    assert_eq!(child.wait().unwrap().code(), Some(0), "{last:?}");
    assert_eq!(warning.unwrap(), "warning: w: its log can't be followed: the log is gone");
    assert_eq!(last.unwrap(), "w: Succeeded: it is Succeeded");
    let watched = fake.requests().into_iter().find(|r| r.path.contains("watch")).unwrap();
    assert_eq!(watched.path, format!("{WORKLOADS}?watch=true&resourceVersion=5&fieldSelector=metadata.name%3Dw"));
}

#[test]
fn follow_prefixes_lines_with_workload_name() {
    let fake = Fake::start(|request| {
        let name = if request.path.contains("job-2") { "job-2" } else { "job" };
        match (request.method.as_str(), request.path.split('?').next().unwrap()) {
            ("POST", _) => accept(request),
            (_, path) if path.starts_with("/logs/") => {
                Answer::Stream(vec![(0, format!("{name} sa")), (20, "ys hi".into())], End::Well)
            }
            (_, WORKLOADS) => {
                ok(list(5, &[workload_with("job", "Succeeded", 1), workload_with("job-2", "Succeeded", 1)]))
            }
            _ => ok(workload_with(name, "Succeeded", 1)),
        }
    });
    let two = format!("{MANIFEST}---\n{}", MANIFEST.replace("job", "job-2"));
    let ran = run_with_input(&fake.url, &["submit", "-f", "-", "--follow"], two.as_bytes());
    assert_eq!(ran.code, 0, "{ran:?}");
    let mut lines: Vec<&str> = ran.stdout.lines().skip(2).collect();
    lines.sort_unstable();
    assert_eq!(lines, ["[job-2] job-2 says hi", "[job] job says hi"]);
}
