//! The environment of a test: a folder, a mark for all its processes, and a check that none remain.
//!
//! A process belongs to a test if its environment or command line has the test's mark, or if its
//! working directory is in the test's folder. The latter finds programs that overwrite their
//! environment with a title.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::program::{CommandResult, Program, tidewater};

/// The time limit for steps whose duration isn't tested. It suffices on a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(150);
/// The polling interval.
pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The variable that marks a test's processes.
pub const MARK: &str = "TIDEWATER_TEST";

/// The environment of a test.
pub struct TestEnvironment {
    dir: TempDir,
    mark: String,
    /// The variables that give the product another date.
    date: OnceLock<[(&'static str, String); 3]>,
}

/// A small file system, which is removed when it is dropped.
pub struct SmallDisk {
    place: PathBuf,
}

impl SmallDisk {
    /// Mounts a file system on a new folder. Returns `None` if this machine doesn't allow it.
    pub fn mount(place: PathBuf, kib: u32) -> anyhow::Result<Option<Self>> {
        std::fs::create_dir(&place)?;
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={kib}k"), "tmpfs"]).arg(&place);
        Ok(mount.output().is_ok_and(|mounted| mounted.status.success()).then_some(Self { place }))
    }

    /// Returns its free space.
    pub fn free_bytes(&self) -> anyhow::Result<u64> {
        let stat = rustix::fs::statvfs(&self.place)?;
        Ok(stat.f_bavail * stat.f_frsize)
    }

    /// Returns its folder.
    pub fn place(&self) -> &Path {
        &self.place
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A lazy unmount: processes that still have open files there end with the test.
        let _ = Command::new("umount").arg("--lazy").arg(&self.place).status();
    }
}

/// A process that belongs to a test.
#[derive(Debug, Clone)]
pub struct TestProcess {
    /// Its process ID.
    pub pid: i32,
    /// Its command line.
    pub command: String,
}

impl TestEnvironment {
    /// Makes an empty folder with a unique name.
    pub fn new(test: &str) -> anyhow::Result<Self> {
        let area = test.split("::").next().unwrap_or("test");
        let dir = tempfile::Builder::new().prefix(&format!("twt-{area}-")).rand_bytes(10).tempdir()?;
        let mark = dir.path().file_name().context("a folder without a name")?.to_string_lossy().into_owned();
        std::fs::create_dir(dir.path().join("tmp"))?;
        Ok(Self { dir, mark, date: OnceLock::new() })
    }

    /// Returns a path in the test's folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Returns the test's mark.
    pub fn mark(&self) -> &str {
        &self.mark
    }

    /// Lets the clock of all later commands run from a date in the past. `library` is libfaketime.
    pub fn set_date(&self, library: &Path, date: SystemTime) {
        let shift = format!("-{}", date.elapsed().unwrap_or_default().as_secs());
        let library = library.display().to_string();
        self.date.get_or_init(|| [("LD_PRELOAD", library), ("FAKETIME", shift), ("DONT_FAKE_MONOTONIC", "1".into())]);
    }

    /// Returns a command that runs the product in this environment.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(tidewater());
        command.args(arguments).env(MARK, &self.mark).env("TMPDIR", self.path("tmp"));
        command.envs(self.date.get().cloned().into_iter().flatten());
        // The user's own servers and settings must not affect the test.
        for name in
            ["TIDEWATER_SERVER", "TIDEWATER_KUBECONFIG", "TIDEWATER_FEDERATION", "TIDEWATER_TOKEN", "CLICOLOR_FORCE"]
        {
            command.env_remove(name);
        }
        // A developer's proxy can't reach the test bed's nodes.
        let exempt = std::env::var("NO_PROXY").or_else(|_| std::env::var("no_proxy")).unwrap_or_default();
        command
            .env("NO_PROXY", format!("{exempt},10.64.0.0/11"))
            .env("XDG_DATA_HOME", self.path("data"))
            .env("XDG_CONFIG_HOME", self.path("config"))
            .current_dir(self.dir.path());
        command
    }

    /// Starts a role. It is killed when it is dropped.
    pub fn start(&self, name: &str, arguments: &[&str]) -> anyhow::Result<Program> {
        Program::start(name, self.command(arguments), self.dir.path())
    }

    /// Starts a role of a test build with variables that change how it acts.
    pub fn start_as(&self, acts_as: &[(&str, &str)], name: &str, arguments: &[&str]) -> anyhow::Result<Program> {
        let mut command = self.command(arguments);
        command.envs(acts_as.iter().copied());
        Program::start(name, command, self.dir.path())
    }

    /// Runs a command to its end.
    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        Program::run(self.command(arguments), self.dir.path())
    }

    /// Writes a file in the test's folder.
    pub fn write(&self, name: &str, text: &str) -> anyhow::Result<String> {
        let path = self.path(name);
        std::fs::write(&path, text).with_context(|| path.display().to_string())?;
        Ok(path.display().to_string())
    }

    /// Returns all running processes of this test.
    pub fn processes(&self) -> Vec<TestProcess> {
        let Ok(entries) = std::fs::read_dir("/proc") else { return vec![] };
        let pids = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
        let own = std::process::id() as i32;
        pids.filter(|pid| *pid != own && is_running(*pid) && self.owns(*pid))
            .map(|pid| TestProcess { pid, command: command_line(pid) })
            .collect()
    }

    fn owns(&self, pid: i32) -> bool {
        let proc = PathBuf::from(format!("/proc/{pid}"));
        let mentions = |file: &str| {
            let bytes = std::fs::read(proc.join(file)).unwrap_or_default();
            bytes.windows(self.mark.len()).any(|window| window == self.mark.as_bytes())
        };
        let stands_in = |dir: &Path| std::fs::read_link(proc.join("cwd")).is_ok_and(|cwd| cwd.starts_with(dir));
        mentions("environ") || mentions("cmdline") || stands_in(self.dir.path())
    }

    /// Waits until all of this test's processes except `known` have ended.
    pub fn until_only(&self, known: &[i32], within: Duration) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            let mut left = self.processes();
            left.retain(|found| !known.contains(&found.pid));
            if left.is_empty() {
                return Ok(());
            }
            if began.elapsed() > within {
                let left: Vec<String> = left.iter().map(|f| format!("{} ({})", f.pid, f.command)).collect();
                bail!("processes are left after {} s: {}", within.as_secs(), left.join("; "));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Ends the test. Fails if a process remains.
    pub fn finish(self) -> anyhow::Result<()> {
        self.until_only(&[], Duration::from_secs(5))
    }
}

impl Drop for TestEnvironment {
    /// A failed test must not leave processes either.
    fn drop(&mut self) {
        for _ in 0..200 {
            let left = self.processes();
            if left.is_empty() {
                return;
            }
            left.iter().for_each(|found| signal(found.pid, Signal::KILL));
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Sends a signal to a process. It isn't an error if the process is gone.
pub fn signal(pid: i32, signal: Signal) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = kill_process(pid, signal);
    }
}

/// Returns true if a process exists and isn't a zombie.
pub fn is_running(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit_once(") ").and_then(|(_, rest)| rest.chars().next());
    state.is_some_and(|state| !matches!(state, 'Z' | 'X'))
}

fn command_line(pid: i32) -> String {
    let bytes = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
    String::from_utf8_lossy(&bytes).replace('\0', " ").chars().take(160).collect()
}

/// Polls until `look` returns a value.
pub fn wait_for<T>(
    what: &str,
    within: Duration,
    mut look: impl FnMut() -> anyhow::Result<Option<T>>,
) -> anyhow::Result<T> {
    let began = Instant::now();
    loop {
        let looked_at = Instant::now();
        if let Some(found) = look().with_context(|| format!("waiting for {what}"))? {
            return Ok(found);
        }
        if began.elapsed() > within {
            bail!("{what}: not within {} s", within.as_secs());
        }
        std::thread::sleep(testbed::pause_after(looked_at.elapsed(), POLL_INTERVAL));
    }
}
