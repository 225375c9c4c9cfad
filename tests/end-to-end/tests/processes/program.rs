//! A process of the product. Its output goes to files, so that it never blocks, and a failure can
//! show its end.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;

use super::environment::{POLL_INTERVAL, TIMEOUT, signal, wait_for};

static RUNS: AtomicU32 = AtomicU32::new(0);

/// Returns the program's path. Cargo puts it one folder above this test.
pub fn tidewater() -> PathBuf {
    let own = std::env::current_exe().expect("this test's own file is known");
    let folder = own.ancestors().nth(2).expect("a test lies in target/PROFILE/deps");
    folder.join("tidewater")
}

/// Builds the program unless `tests/suites` has, so that tests never run an outdated one. All
/// packages of the workspace are selected, as in a build of all tests, because cargo would
/// otherwise rebuild dependencies with other features.
pub fn build() -> anyhow::Result<()> {
    if std::env::var_os("TIDEWATER_TEST_IS_BUILT").is_some() {
        return Ok(());
    }
    let mut command = testbed::cargo();
    command.args(["build", "--quiet", "--workspace", "--bin", "tidewater"]).current_dir(env!("CARGO_MANIFEST_DIR"));
    command.args(["--profile", if cfg!(debug_assertions) { "test" } else { "release" }]);
    // The feature doesn't affect other tests: a planted bug is only active where a test selects it.
    if cfg!(feature = "planted") {
        command.args(["--features", "all-features/planted"]);
    }
    let folder = tidewater().parent().and_then(Path::parent).map(Path::to_owned).context("no target folder")?;
    command.arg("--target-dir").arg(folder);
    ensure!(command.status().context("cargo")?.success(), "the program could not be built");
    Ok(())
}

/// Builds the guard for pods if necessary. Returns its path.
pub fn pod_guard() -> anyhow::Result<PathBuf> {
    let program = tidewater();
    // In the common folder, cargo would wait until all tests are built.
    let target = program.ancestors().nth(2).context("no target folder")?.join("pod-guard");
    let profile = if cfg!(debug_assertions) { "dev" } else { "release" };
    Ok(testbed::images::built::guard(Path::new(env!("CARGO_MANIFEST_DIR")), Some(&target), profile)?)
}

/// The result of a command.
#[derive(Debug)]
pub struct CommandResult {
    /// Its exit code, or `None` after a signal.
    pub code: Option<i32>,
    /// Its standard output.
    pub out: String,
    /// Its standard error.
    pub err: String,
    /// Its duration.
    pub took: Duration,
}

impl CommandResult {
    /// Fails if the exit code is another one.
    pub fn with_code(self, code: i32) -> anyhow::Result<Self> {
        ensure!(
            self.code == Some(code),
            "exit code {:?} instead of {code}\nstdout: {}\nstderr: {}",
            self.code,
            self.out,
            self.err
        );
        Ok(self)
    }

    /// Fails if standard error doesn't contain this text.
    pub fn says(&self, text: &str) -> anyhow::Result<()> {
        ensure!(self.err.contains(text), "stderr should say {text:?}, but is: {}", self.err);
        Ok(())
    }

    /// Fails if standard output doesn't contain this text.
    pub fn prints(&self, text: &str) -> anyhow::Result<()> {
        ensure!(self.out.contains(text), "stdout should have {text:?}, but is: {}\nstderr: {}", self.out, self.err);
        Ok(())
    }
}

/// A running process.
pub struct Program {
    name: String,
    child: Child,
    out: PathBuf,
    err: PathBuf,
    began: Instant,
}

impl Program {
    /// Starts a process.
    pub fn start(name: &str, mut command: Command, dir: &Path) -> anyhow::Result<Self> {
        let run = RUNS.fetch_add(1, Ordering::Relaxed);
        let (out, err) = (dir.join(format!("{name}.{run}.out")), dir.join(format!("{name}.{run}.err")));
        command.stdin(Stdio::null()).stdout(File::create(&out)?).stderr(File::create(&err)?);
        let child = command.spawn().with_context(|| format!("{:?}", command.get_program()))?;
        Ok(Self { name: name.to_owned(), child, out, err, began: Instant::now() })
    }

    /// Runs a process to its end.
    pub fn run(command: Command, dir: &Path) -> anyhow::Result<CommandResult> {
        let mut program = Self::start("command", command, dir)?;
        let status = program.until_ended(TIMEOUT)?;
        Ok(CommandResult { code: status.code(), out: program.out(), err: program.err(), took: program.began.elapsed() })
    }

    /// Returns its process ID.
    pub fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    /// Returns its standard output so far.
    pub fn out(&self) -> String {
        std::fs::read_to_string(&self.out).unwrap_or_default()
    }

    /// Returns its standard error so far.
    pub fn err(&self) -> String {
        std::fs::read_to_string(&self.err).unwrap_or_default()
    }

    /// Returns its state and its last log lines, for the message of a failure.
    pub fn describe(&self) -> String {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap_or_default();
        let state = status.lines().find_map(|line| line.strip_prefix("State:")).unwrap_or("gone").trim();
        let log = self.err();
        let lines: Vec<&str> = log.lines().collect();
        format!("{} is {state}:\n{}\n", self.name, lines[lines.len().saturating_sub(10)..].join("\n"))
    }

    /// Waits for a line on standard output with this beginning. Returns the rest of the line.
    pub fn line(&mut self, beginning: &str) -> anyhow::Result<String> {
        let what = format!("{}: a line {beginning:?}", self.name);
        wait_for(&what, TIMEOUT, || {
            // The status is read first. If the process has ended by then, its output is complete.
            let ended = self.child.try_wait()?;
            let out = self.out();
            let whole = out.rsplit_once('\n').map_or("", |(whole, _)| whole);
            if let Some(rest) = whole.lines().find_map(|line| line.strip_prefix(beginning)) {
                return Ok(Some(rest.to_owned()));
            }
            if let Some(status) = ended {
                bail!("{} ended ({status}): {}{}", self.name, out, self.err());
            }
            Ok(None)
        })
    }

    /// Waits for a text on standard error.
    pub fn says(&self, words: &str, within: Duration) -> anyhow::Result<()> {
        wait_for(&format!("{}: {words:?} on stderr", self.name), within, || {
            Ok(self.err().contains(words).then_some(()))
        })
        .with_context(|| self.err())
    }

    /// Sends a signal.
    pub fn signal(&self, which: Signal) {
        signal(self.pid(), which);
    }

    /// Kills it, like a power failure, and reaps it.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Waits until it ends.
    pub fn until_ended(&mut self, within: Duration) -> anyhow::Result<ExitStatus> {
        let began = Instant::now();
        loop {
            if let Some(status) = self.child.try_wait()? {
                return Ok(status);
            }
            if began.elapsed() > within {
                bail!("{} did not end within {} s\n{}{}", self.name, within.as_secs(), self.out(), self.err());
            }
            std::thread::sleep(POLL_INTERVAL / 5);
        }
    }

    /// Ends it with SIGTERM. It must exit with 0. Returns the duration.
    pub fn terminate(&mut self) -> anyhow::Result<Duration> {
        let began = Instant::now();
        self.signal(Signal::TERM);
        let status = self.until_ended(TIMEOUT)?;
        ensure!(status.success(), "{} ended with {status}: {}", self.name, self.err());
        Ok(began.elapsed())
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        self.kill();
    }
}
