//! Runs the guard as a program, with an agent of this test at a real socket. Here it is not a
//! container's first process, so it has to end all remaining processes itself.
#![allow(clippy::unwrap_used)]

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use pod_guard::fence::GRACE_MS;
use pod_guard::messages::{Key, UnverifiedRequest};

const GUARD: &str = env!("CARGO_BIN_EXE_tidewater-pod-guard");
const ATTEMPT: &str = "0123-1";

/// An agent that permits the attempt to run for `ttl_ms` from each request. With 0 it closes the
/// connection.
struct Agent {
    address: SocketAddr,
    ttl_ms: Arc<AtomicU64>,
    key: String,
}

impl Agent {
    fn with_ttl(ttl_ms: u64) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let (key, ttl_ms) = (Key::new_text().unwrap(), Arc::new(AtomicU64::new(ttl_ms)));
        let (key_of_agent, ttl) = (Key::read(&key).unwrap(), ttl_ms.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let (key_of_agent, ttl) = (key_of_agent.clone(), ttl.clone());
                std::thread::spawn(move || {
                    let mut stream = stream.unwrap();
                    let mut lines = BufReader::new(stream.try_clone().unwrap());
                    let mut line = String::new();
                    while lines.read_line(&mut line).is_ok_and(|n| n > 0) {
                        let question = UnverifiedRequest::read(&line).unwrap().verified_by(&key_of_agent).unwrap();
                        assert_eq!(question.attempt, ATTEMPT);
                        match ttl.load(Ordering::SeqCst) {
                            0 => return,
                            ttl_ms => stream.write_all(question.answer(&key_of_agent, ttl_ms).as_bytes()).unwrap(),
                        }
                        line.clear();
                    }
                });
            }
        });
        Self { address, ttl_ms, key }
    }

    /// Starts a guard with this shell script as its command.
    fn guard(&self, after_ms: u64, script: &str) -> Child {
        self.guard_of(after_ms, &["sh", "-c", script])
    }

    fn guard_of(&self, after_ms: u64, argv: &[&str]) -> Child {
        let mut command = Command::new(GUARD);
        command.args(["run", "--"]).args(argv).env("TIDEWATER_ATTEMPT", ATTEMPT).env("OWN", "mine");
        command.env("TIDEWATER_GUARD_ADDRESS", self.address.to_string()).env("TIDEWATER_GUARD_KEY", &self.key);
        command.env("TIDEWATER_GUARD_AFTER_MS", after_ms.to_string());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command.spawn().unwrap()
    }
}

fn ended(guard: Child) -> (Option<i32>, String, String) {
    let Output { status, stdout, stderr } = guard.wait_with_output().unwrap();
    assert_eq!(status.signal(), None);
    (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
}

fn wait_for(file: &Path) {
    wait_until(&format!("{} exists", file.display()), || file.exists());
}

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(60), "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until a guard logs that it has no permission yet.
fn wait_for_refusal(guard: &mut Child) {
    let mut line = String::new();
    BufReader::new(guard.stderr.as_mut().unwrap()).read_line(&mut line).unwrap();
    assert!(line.contains("waiting for permission to start"), "{line}");
}

fn first_line(guard: &mut Child) -> String {
    BufReader::new(guard.stdout.as_mut().unwrap()).lines().next().unwrap().unwrap()
}

fn lives(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{}/stat", pid.trim())).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn guard_forwards_output_environment_and_exit_code() {
    let agent = Agent::with_ttl(60_000);
    let script =
        "echo out; echo err >&2; echo own $OWN attempt $TIDEWATER_ATTEMPT guard ${TIDEWATER_GUARD_KEY-none}; exit 7";
    let (code, out, err) = ended(agent.guard(60_000, script));
    assert_eq!((code, &*out), (Some(7), "out\nown mine attempt 0123-1 guard none\n"), "{err}");
    assert_eq!(err, "err\n");
    let (code, _, _) = ended(agent.guard(60_000, "kill -9 $$"));
    assert_eq!(code, Some(137));
    let (code, _, err) = ended(agent.guard_of(60_000, &["/nowhere/there"]));
    assert_eq!(code, Some(127));
    assert!(err.contains("/nowhere/there cannot be started"), "{err}");
}

#[test]
fn command_waits_for_permission() {
    let dir = tempfile::tempdir().unwrap();
    let (agent, begun) = (Agent::with_ttl(0), dir.path().join("begun"));
    let mut guard = agent.guard(60_000, &format!("touch {}", begun.display()));
    wait_for_refusal(&mut guard);
    std::thread::sleep(Duration::from_millis(1_500));
    assert!(!begun.exists());
    agent.ttl_ms.store(60_000, Ordering::SeqCst);
    let (code, _, err) = ended(guard);
    assert_eq!(code, Some(0), "{err}");
    assert!(begun.exists(), "{err}");
}

#[test]
fn unauthenticated_grant_does_not_start_command() {
    let dir = tempfile::tempdir().unwrap();
    let (agent, begun) = (Agent::with_ttl(60_000), dir.path().join("begun"));
    // This agent lacks the key: it copies the request's authentication code into its response.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut line = String::new();
            BufReader::new(stream.try_clone().unwrap()).read_line(&mut line).unwrap();
            let words: Vec<&str> = line.split(' ').collect();
            let _ = writeln!(stream, "may {} {} 60000 {}", words[2], words[3], words[4].trim());
        }
    });
    let guard = Agent { address, ..agent }.guard(6_000, &format!("touch {}", begun.display()));
    let (code, _, err) = ended(guard);
    assert_eq!(code, Some(75));
    assert!(!begun.exists() && err.contains("attempt 0123-1 had no permission to start for 6 s"), "{err}");
    assert!(err.contains("is not from this attempt's agent"), "{err}");
}

#[test]
fn guard_forwards_signal_to_command() {
    let dir = tempfile::tempdir().unwrap();
    let (agent, begun) = (Agent::with_ttl(60_000), dir.path().join("begun"));
    let script = format!("trap 'echo told; exit 9' TERM; touch {}; while :; do sleep 0.05; done", begun.display());
    let guard = agent.guard(60_000, &script);
    wait_for(&begun);
    pod_guard::sys::signal(guard.id() as i32, 15).unwrap();
    let (code, out, err) = ended(guard);
    assert_eq!((code, &*out), (Some(9), "told\n"), "{err}");

    let waits = Agent::with_ttl(0);
    let mut guard = waits.guard(60_000, "true");
    wait_for_refusal(&mut guard);
    pod_guard::sys::signal(guard.id() as i32, 15).unwrap();
    assert_eq!(ended(guard).0, Some(143), "there is no command yet");
}

#[test]
fn expired_permission_kills_process_tree() {
    let dir = tempfile::tempdir().unwrap();
    let (agent, polite, deaf) = (Agent::with_ttl(8_000), dir.path().join("polite"), dir.path().join("deaf"));
    let script = format!(
        "setsid sh -c 'trap \"\" TERM; echo $$ > {}; while :; do sleep 0.05; done' & \
         trap 'echo $SECONDS > {}; exit 0' TERM; while :; do sleep 0.05; done",
        deaf.display(),
        polite.display()
    );
    let guard = agent.guard(8_000, &script);
    wait_for(&deaf);
    // With new permissions it runs longer than one of them lasts.
    std::thread::sleep(Duration::from_millis(10_000));
    assert!(!polite.exists());
    agent.ttl_ms.store(0, Ordering::SeqCst);
    let cut = Instant::now();
    let (code, _, err) = ended(guard);
    let took = cut.elapsed();
    assert_eq!(code, Some(75), "{err}");
    assert!(err.contains("attempt 0123-1 had no permission to continue for 8 s"), "{err}");
    assert!(polite.exists(), "it got SIGTERM");
    assert!(!lives(&fs::read_to_string(&deaf).unwrap()), "a process is left");
    // The last permission was for 8 s, and the grace period is 10 s. Successors wait for another 10 s.
    assert!((10_000..24_000).contains(&took.as_millis()), "{took:?}");
}

#[test]
fn stalled_guard_does_not_extend_grace_period() {
    let agent = Agent::with_ttl(5_000);
    let mut guard = agent.guard(5_000, "trap '' TERM; echo $$; exec sleep 600");
    let command = first_line(&mut guard);
    pod_guard::sys::signal(guard.id() as i32, libc::SIGSTOP).unwrap();
    agent.ttl_ms.store(0, Ordering::SeqCst);
    std::thread::sleep(Duration::from_millis(5_000 + GRACE_MS));
    let resumed = Instant::now();
    pod_guard::sys::signal(guard.id() as i32, libc::SIGCONT).unwrap();
    assert_eq!(ended(guard).0, Some(75));
    assert!(!lives(&command));
    assert!(resumed.elapsed() < Duration::from_millis(GRACE_MS - 1_000), "{:?}", resumed.elapsed());
}

#[test]
fn full_log_does_not_keep_command_alive() {
    let agent = Agent::with_ttl(5_000);
    let mut guard = agent.guard(5_000, "echo $$; exec yes >&2");
    let command = first_line(&mut guard);
    agent.ttl_ms.store(0, Ordering::SeqCst);
    wait_until("the command has ended", || !lives(&command));
    assert_eq!(ended(guard).0, Some(75));
}

#[test]
fn full_log_does_not_block_sigkill() {
    let agent = Agent::with_ttl(5_000);
    let mut guard = agent.guard(5_000, "trap '' TERM; echo $$; exec yes >&2");
    let command = first_line(&mut guard);
    agent.ttl_ms.store(0, Ordering::SeqCst);
    wait_until("the command has ended", || !lives(&command));
    let (code, _, err) = ended(guard);
    assert_eq!(code, Some(75));
    assert_eq!(err.matches("had no permission to continue").count(), 1);
}

#[test]
fn reason_is_logged_during_grace_period() {
    let agent = Agent::with_ttl(5_000);
    let mut guard =
        agent.guard(5_000, "trap '' TERM; trap 'echo alive; exit' USR1; echo $$; while :; do sleep 0.05; done");
    let command = first_line(&mut guard);
    agent.ttl_ms.store(0, Ordering::SeqCst);
    let mut log = BufReader::new(guard.stderr.as_mut().unwrap()).lines();
    assert!(log.any(|line| line.unwrap().contains("had no permission to continue")));
    // The command can respond only if SIGKILL has not been sent yet.
    pod_guard::sys::signal(command.parse().unwrap(), libc::SIGUSR1).unwrap();
    let (code, out, _) = ended(guard);
    assert_eq!((code, &*out), (Some(75), "alive\n"));
}

#[test]
fn install_copies_working_executable() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().join("guard");
    assert!(Command::new(GUARD).arg("install").arg(&to).status().unwrap().success());
    assert_eq!(fs::read(&to).unwrap(), fs::read(GUARD).unwrap());
    let misused = Command::new(&to).args(["run", "--", "true"]).env_remove("TIDEWATER_ATTEMPT").output().unwrap();
    assert_eq!(misused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&misused.stderr).contains("TIDEWATER_ATTEMPT is not set"));
    assert_eq!(Command::new(&to).arg("go").output().unwrap().status.code(), Some(2));
}
