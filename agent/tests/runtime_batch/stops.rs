//! Jobs of different shapes save their work when they are stopped: under the guard, and under the hook of
//! pods. The hook runs in a PID namespace here, and the test does the rest of a kubelet's work.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use agent::guard::{notice, sweep, sys};
use agent::runtime::{Devices, Runtime};
use pod_guard::fence::GRACE_MS;
use protocol::control::{AttemptState, LaunchOrder};
use protocol::ids::CommandNumber;
use protocol::resources::Span;
use protocol::workload::OnClusterLoss;
use serde_json::json;

use crate::runtime_support::{Rig, alive, eventually, guard_pid, order};

/// Takes half a second to save, and needs its child and its standard output for that.
const JOB: &str = r#"
import signal, subprocess, sys, time
loader = subprocess.Popen(["sleep", "600"])
def save(*_):
    time.sleep(0.5)
    print("saving", flush=True)
    open("saved", "a").write("once" if loader.poll() is None else "without its loader")
    sys.exit(143)
signal.signal(signal.SIGTERM, save)
open("ready", "w")
time.sleep(600)
"#;

/// Commands of `sh -c`. Each must write `saved` once, and never get to `next`.
const SHAPES: [&str; 9] = [
    "exec python3 job.py",
    "python3 job.py; touch next",
    "sh -c 'python3 job.py; touch next'; touch next",
    "python3 job.py | cat; touch next",
    "python3 job.py & wait; touch next",
    "exec bash -c 'trap : EXIT; python3 job.py; touch next'",
    "trap 'sleep 0.5; printf once >>saved; exit 143' TERM; (touch ready; exec sleep 600); touch next",
    // All processes inherit these ignored signals if a script starts the agent in the background.
    "trap '' INT QUIT; trap 'sleep 0.5; printf once >>saved; exit 143' TERM; (touch ready; exec sleep 600); touch next",
    "sh -c 'trap \"sleep 0.5; printf once >>saved; exit 143\" TERM; touch ready; while :; do sleep 1; done'; touch next",
];

fn folder() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("job.py"), JOB).unwrap();
    dir
}

fn assert_saved(dir: &Path, shape: &str) {
    assert_eq!(std::fs::read_to_string(dir.join("saved")).unwrap_or_default(), "once", "{shape}");
    assert!(!dir.join("next").exists(), "it went on: {shape}");
}

fn shell(dir: &Path, command: &str) -> LaunchOrder {
    let groups = json!([{"name": "workers", "cpu": "1", "memory": "64Mi"}]);
    order(
        json!({"workingDir": dir, "gracePeriod": "10m", "batch": {"command": ["sh", "-c", command], "groups": groups}}),
        1,
    )
}

async fn start(rig: &Rig, dir: &Path, order: &LaunchOrder) {
    rig.runtime.start(CommandNumber(1), order, &Devices::default()).await.unwrap();
    rig.runtime.extend_permission(order.attempt, agent::clock::monotonic().plus(4_000));
    eventually("it is ready", || dir.join("ready").exists()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guard_lets_shell_wrapped_jobs_save_state() {
    for shape in SHAPES {
        let dir = folder();
        let (mut rig, order) = (Rig::new(&dir.path().join("agent")), shell(dir.path(), shape));
        start(&rig, dir.path(), &order).await;
        rig.runtime.stop(order.attempt, 60_000).await.unwrap();
        assert_eq!(rig.ended().await, AttemptState::Stopped, "{shape}");
        assert_saved(dir.path(), shape);
    }
}

const STUBBORN: &str = "trap '' TERM; echo $TIDEWATER_GRACE_PERIOD_SECONDS >ready; sleep 600";

#[tokio::test(flavor = "multi_thread")]
async fn second_stop_shortens_grace_period() {
    let dir = folder();
    let (mut rig, order) = (Rig::new(&dir.path().join("agent")), shell(dir.path(), STUBBORN));
    start(&rig, dir.path(), &order).await;
    rig.runtime.stop(order.attempt, 600_000).await.unwrap();
    tokio::time::sleep(Duration::from_millis(500)).await;
    rig.runtime.stop(order.attempt, 0).await.unwrap();
    assert_eq!(rig.ended().await, AttemptState::killed());
    assert_eq!(std::fs::read_to_string(dir.path().join("ready")).unwrap(), "600\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn fence_expiry_cuts_grace_period_short() {
    let dir = folder();
    let (mut rig, mut order) = (Rig::new(&dir.path().join("agent")), shell(dir.path(), STUBBORN));
    (order.spec.on_cluster_loss, order.spec.failover_after) = (OnClusterLoss::Failover, Some(Span(4_000)));
    start(&rig, dir.path(), &order).await;
    // The last permission ends 8 s after the stop, twice as late as the first one.
    let (began, until) = (Instant::now(), agent::clock::monotonic().plus(8_000));
    rig.runtime.stop(order.attempt, 600_000).await.unwrap();
    rig.runtime.extend_permission(order.attempt, until);
    assert_eq!(rig.ended().await, AttemptState::killed());
    assert!((16..40).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_guard_does_not_extend_grace_period() {
    const FENCE_MS: u64 = 8_000;
    let dir = folder();
    let data_dir = dir.path().join("agent");
    let mut rig = Rig::new(&data_dir);
    let mut order = shell(dir.path(), STUBBORN);
    order.spec.on_cluster_loss = OnClusterLoss::Failover;
    order.spec.failover_after = Some(Span(FENCE_MS));
    rig.runtime.start(CommandNumber(1), &order, &Devices::default()).await.unwrap();
    // The guard caps each permission at `FENCE_MS`, so it expires only during the stall.
    rig.runtime.extend_permission(order.attempt, agent::clock::monotonic().plus(600_000));
    eventually("it is ready", || dir.path().join("ready").exists()).await;
    let guard = guard_pid(&data_dir, order.attempt).unwrap() as i32;
    sys::signal(guard, libc::SIGSTOP).unwrap();
    tokio::time::sleep(Duration::from_millis(FENCE_MS + GRACE_MS)).await;
    let survivors = alive(order.attempt);
    let resumed = Instant::now();
    sys::signal(guard, libc::SIGCONT).unwrap();
    assert!(!survivors.is_empty());
    eventually("the job is killed", || alive(order.attempt).is_empty()).await;
    assert!(resumed.elapsed() < Duration::from_millis(GRACE_MS), "{:?}", resumed.elapsed());
    let state = rig.ended().await;
    assert!(matches!(&state, AttemptState::Failed { message, .. } if message.contains("no permission")), "{state:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn hook_lets_shell_wrapped_jobs_save_state() {
    let isolated = || {
        let mut unshare = Command::new("unshare");
        unshare.args(["--user", "--map-root-user", "--pid", "--fork", "--mount-proc", "--kill-child"]);
        unshare
    };
    if !isolated().arg("true").status().is_ok_and(|status| status.success()) {
        return eprintln!("skipped: this machine allows no PID namespaces");
    }
    for shape in SHAPES {
        let dir = folder();
        // Like a pod's own, its first process is not part of the container, and is never the parent of its command.
        let mut pod = isolated().args(["sleep", "600"]).spawn().unwrap();
        let child_of = |pid: u32| sweep::descendants(pid as i32).first().copied();
        eventually("the namespace exists", || child_of(pod.id()).is_some_and(is_sleep)).await;
        let run = |script: &str| {
            let mut nsenter = Command::new("nsenter");
            nsenter.arg(format!("--target={}", child_of(pod.id()).unwrap()));
            nsenter
                .args(["--user", "--preserve-credentials", "--pid", "--mount"])
                .arg(format!("--wd={}", dir.path().display()));
            nsenter.args(["sh", "-c", script]).stdout(Stdio::null()).spawn().unwrap()
        };
        let mut container = run(shape);
        eventually("it is ready", || dir.path().join("ready").exists()).await;
        let main = child_of(container.id()).unwrap();
        // `sleep` stands for Kubernetes' `pause`, which is in another cgroup.
        let mut hook = run(&notice::script().replace(r#"[ "$p" != $$ ]"#, r#"[ "$p" != $$ ] && [ "$p" != 1 ]"#));
        eventually("the hook has ended", || hook.try_wait().unwrap().is_some()).await;
        let _ = sys::signal(main, libc::SIGTERM);
        // `nsenter` stops itself if its child is paused.
        eventually("the container has ended", || {
            let _ = sys::signal(container.id() as i32, libc::SIGCONT);
            container.try_wait().unwrap().is_some()
        })
        .await;
        pod.kill().unwrap();
        pod.wait().unwrap();
        assert_saved(dir.path(), shape);
    }
}

fn is_sleep(pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name == "sleep\n")
}
