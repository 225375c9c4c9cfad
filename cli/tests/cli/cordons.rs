//! Cordons and drains: the requests, the progress of a drain, and how the command ends.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use super::fake::{Fake, Request, ok, refuse};
use super::objects::{changes, clusters, list, workload_with};
use super::{Ran, run};

const EU: &str = "/apis/tidewater.dev/v1/clusters/eu-1";

/// Returns a cluster that is being drained, with this many attempts left.
fn drained(left: u64, drain: Option<Value>) -> Value {
    let mut cluster = clusters()["items"][0].clone();
    let status = &mut cluster["status"];
    (status["phase"], status["running"]) = (json!(if left > 0 { "Draining" } else { "Drained" }), json!(left));
    status["cordon"] = json!({"since": "2026-01-02T03:04:05.000Z", "reason": "ann", "drain": drain,
        "message": "cluster eu-1 is drained (since 2026-01-02T03:04:05.000Z, ann); `tidewater cluster uncordon eu-1` opens it again"});
    cluster
}

fn drain(to_end: u64, ending: u64, waits_for: &[&str], unseen: &[&str]) -> Option<Value> {
    Some(json!({"since": "2026-01-02T03:04:05.000Z", "force": false, "toEnd": to_end, "ending": ending,
        "waitsFor": waits_for, "waitsForCount": waits_for.len(), "unseen": unseen, "unseenCount": unseen.len()}))
}

/// Starts a server that returns these states of the cluster one after the other, and then repeats
/// the last.
fn federation(looks: Vec<Value>) -> Fake {
    let look = AtomicUsize::new(0);
    Fake::start(move |request| match (request.method.as_str(), request.place()) {
        ("GET", EU) => {
            let at = look.fetch_add(1, Ordering::Relaxed).min(looks.len() - 1);
            if looks[at].is_null() { refuse(404, "NotFound", "cluster eu-1 has not joined") } else { ok(&looks[at]) }
        }
        ("GET", "/apis/tidewater.dev/v1/clusters") => {
            let mut all = clusters();
            all["items"][0] = drained(0, drain(0, 0, &[], &[]));
            ok(all)
        }
        ("GET", "/apis/tidewater.dev/v1/workloads") => {
            let mut firm = workload_with("firm", "Running", 1);
            firm["spec"]["preemptible"] = json!(false);
            ok(list(7, &[firm, workload_with("soft", "Running", 1)]))
        }
        ("POST", "/whatif") => ok(changes()),
        ("POST" | "DELETE", path) if path.contains("eu-9") => {
            refuse(404, "NotFound", "there is no cluster eu-9; known clusters: eu-1, eu-2")
        }
        ("POST" | "DELETE", _) => ok(json!({"status": "Success"})),
        _ => refuse(404, "NotFound", "there is no such thing"),
    })
}

fn asked(fake: &Fake, method: &str) -> Vec<(String, Value)> {
    let told = |r: &Request| (r.path.clone(), serde_json::from_str(&r.body).unwrap_or(Value::Null));
    fake.requests().iter().filter(|r| r.method == method).map(told).collect()
}

fn drains(looks: Vec<Value>) -> Ran {
    run(&federation(looks).url, &["cluster", "drain", "eu-1"])
}

#[test]
fn cluster_commands_send_expected_requests() {
    let fake = federation(vec![Value::Null]);
    let ran = run(&fake.url, &["cluster", "cordon", "eu-1", "eu-9", "eu-2", "--reason", "ann: switches"]);
    assert_eq!(ran.stdout, "cluster/eu-1 cordoned\ncluster/eu-2 cordoned\n");
    assert_eq!((ran.code, ran.stderr.contains("known clusters: eu-1, eu-2")), (3, true), "{ran:?}");
    assert_eq!(asked(&fake, "POST")[0], (format!("{EU}/cordon"), json!({"reason": "ann: switches"})));
    assert_eq!(run(&fake.url, &["cluster", "uncordon", "eu-1"]).stdout, "cluster/eu-1 uncordoned\n");
    let ran = run(&fake.url, &["cluster", "drain", "eu-1", "--no-wait", "--force", "--max-at-once", "2"]);
    assert_eq!(ran.stdout, "cluster/eu-1 is being drained\n");
    let drain = asked(&fake, "POST").pop().unwrap();
    assert_eq!(drain, (format!("{EU}/drain"), json!({"reason": null, "force": true, "maxAtOnce": 2})));
    let ran = run(&fake.url, &["cluster", "remove", "eu-1", "--reason", "gone", "--lost-for-good"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "cluster/eu-1 removed\n"));
    let removed = fake.requests().into_iter().find(|r| r.method == "DELETE").unwrap();
    assert_eq!(removed.path, format!("{EU}?reason=gone&lostForGood=true"));
    assert_eq!(run(&fake.url, &["cluster", "drain", "eu-1", "--max-at-once", "0"]).code, 2);
}

#[test]
fn drain_waits_and_shows_progress() {
    let ran = drains(vec![
        drained(3, drain(1, 1, &["default/firm"], &[])),
        drained(1, drain(0, 0, &["default/firm"], &[])),
        drained(1, drain(0, 0, &[], &["default/lost"])),
        drained(0, drain(0, 0, &[], &[])),
    ]);
    assert_eq!((ran.code, ran.stdout.as_str()), (0, "cluster/eu-1 drained\n"), "{ran:?}");
    insta::assert_snapshot!("drain_progress", ran.stderr);
    // The cluster was removed meanwhile, so nothing was left.
    assert_eq!(drains(vec![drained(1, drain(1, 0, &[], &[])), Value::Null]).code, 0);
    // The drain was cancelled.
    let ran = drains(vec![drained(1, drain(1, 0, &[], &[])), drained(1, None)]);
    assert_eq!((ran.code, ran.stderr.contains("the drain of eu-1 was cancelled")), (1, true), "{ran:?}");
}

#[test]
fn drain_dry_run_only_lists_blockers() {
    let fake = federation(vec![Value::Null]);
    let ran = run(&fake.url, &["cluster", "drain", "eu-1", "--dry-run"]);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(ran.stderr.contains("firm is not preemptible") && !ran.stderr.contains("soft is"), "{ran:?}");
    let sent = asked(&fake, "POST");
    let edits = json!({"edits": [{"kind": "drainCluster", "cluster": "eu-1", "waits": true}]});
    assert_eq!(sent, [("/whatif".to_owned(), edits)]);
}

#[test]
fn cluster_list_shows_cordons() {
    let ran = run(&federation(vec![Value::Null]).url, &["clusters"]);
    insta::assert_snapshot!("clusters_cordoned", ran.stdout);
}

#[test]
fn a_quarantine_is_shown_and_lifted() {
    let fake = Fake::start(|request| {
        let failure = json!({"workload": "default/a", "tenant": "user ann", "at": "then", "message": "no\nsandbox"});
        let mut nodes = super::objects::nodes();
        nodes["items"][0]["quarantine"] =
            json!({"since": "", "until": "", "everyone": true, "message": "2 workloads failed", "failures": [failure]});
        ok(if request.method == "GET" { nodes } else { json!({"status": "Success"}) })
    });
    let shown = run(&fake.url, &["clusters", "eu-1"]).stdout;
    assert!(shown.contains("Quarantined"), "{shown}");
    assert!(shown.ends_with("2 workloads failed\n  then default/a (user ann): no sandbox\n"), "{shown}");
    assert_eq!(run(&fake.url, &["cluster", "unquarantine", "eu-1", "gpu-1"]).stdout, "node/gpu-1 unquarantined\n");
    assert_eq!(asked(&fake, "POST"), [(format!("{EU}/nodes/gpu-1/unquarantine"), Value::Null)]);
}

fn node(left: u64) -> Value {
    let condition = |kind, reason| json!({"type": kind, "reason": reason, "since": "2026-01-02T03:04:05.000Z"});
    json!({"cluster": "eu-1", "name": "gpu-7", "sku": "H100", "gpus": 8, "running": left,
        "conditions": [condition("Unhealthy", "not\u{1b}ready"), condition("Unschedulable", "by kubectl")],
        "cordon": drained(left, drain(0, left, &[], &[]))["status"]["cordon"]})
}

#[test]
fn node_commands_show_progress_and_remaining_conditions() {
    let looks = AtomicUsize::new(0);
    let fake = Fake::start(move |request| match request.method.as_str() {
        "GET" if looks.fetch_add(1, Ordering::Relaxed) > 0 => ok(node(0)),
        _ => ok(node(1)),
    });
    let ran = run(&fake.url, &["nodes", "drain", "eu-1/gpu-7", "--force", "--max-at-once", "2"]);
    assert_eq!(ran.stdout, "node/eu-1/gpu-7 drained\n");
    assert!(ran.stderr.contains("eu-1/gpu-7: 1 attempt left; 1 ending"), "{ran:?}");
    let body = json!({"reason": null, "force": true, "maxAtOnce": 2});
    assert_eq!(asked(&fake, "POST"), [(format!("{EU}/nodes/gpu-7/drain"), body)]);
    assert!(run(&fake.url, &["nodes", "uncordon", "eu-1/gpu-7"]).stderr.contains("`kubectl uncordon gpu-7`"));
    for bad in [&["nodes", "cordon", "gpu-7"][..], &["nodes", "--unhealthy", "drain", "eu-1/gpu-7"]] {
        let ran = run(&fake.url, bad);
        assert!(ran.code == 2 && ran.stderr.contains("CLUSTER/NODE"), "{ran:?}");
    }
}

/// Starts a server with these nodes, which has not heard from the cluster `eu-2`.
fn fleet_of(nodes: Vec<Value>) -> Fake {
    Fake::start(move |request| if request.place() == "/nodes" { ok(list(7, &nodes)) } else { ok(clusters()) })
}

#[test]
fn node_list_warns_of_unreported_clusters() {
    let fake = fleet_of(vec![]);
    let ran = run(&fake.url, &["nodes", "--unhealthy"]);
    assert!(ran.code == 0 && ran.stderr.contains("nodes of cluster eu-2 are missing"), "{ran:?}");
    assert_eq!(run(&fake.url, &["nodes", "--cluster", "eu-1"]).stderr, "");
}

#[test]
fn node_list_sends_filters_and_shows_reasons() {
    let fake = fleet_of(vec![node(1)]);
    let ran = run(&fake.url, &["nodes", "--unhealthy", "--cordoned", "--cluster", "eu-1"]);
    for text in ["eu-1/gpu-7", "Unhealthy,Unschedulable", r"not\x1bready; by kubectl"] {
        assert!(ran.stdout.contains(text), "{ran:?}");
    }
    assert!(asked(&fake, "GET")[0].0.contains("unhealthy=true&cordoned=true&cluster=eu-1"));
}
