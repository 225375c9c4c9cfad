//! A test program from cargo's messages, which runs as cargo would run it.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::{self, BufRead, BufReader, PipeReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::Value;

use crate::lanes::{self, Kind};
use crate::output;

/// The interval at which a silent program is checked for its end.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A run of a test program.
#[derive(Debug)]
pub struct Program {
    /// `PACKAGE/TARGET`, or `PACKAGE` for the unit tests of a library.
    pub name: String,
    pub kind: Kind,
    path: PathBuf,
    /// The arguments that select its tests.
    arguments: Vec<&'static str>,
    /// The folder of its package, from which tests read files.
    folder: PathBuf,
}

/// The result of a program.
#[derive(Debug)]
pub struct ProgramResult {
    /// True if all of its tests passed.
    pub good: bool,
    pub passed: usize,
    /// The lines about ignored tests.
    pub ignored: Vec<String>,
    /// Its whole output.
    pub output: String,
    pub took: Duration,
}

/// The program that users run. Tests of processes start it.
const PRODUCT: &str = "tidewater";
/// The other programs and libraries that the tests of a package start or load. Cargo may build them after the tests.
const NEEDED: [(&str, &str); 3] = [("agent", "tidewater-guard"), ("tests", "fake_nvml"), ("xtask", "xtask")];

/// Reads cargo's messages while it builds, and calls `start` with each test program that can run.
/// Timed and CPU-bound programs wait for the end of the build, which needs the CPU too.
///
/// # Errors
/// The messages can't be parsed, or the build has failed.
pub fn as_built(messages: impl BufRead, mut start: impl FnMut(Program)) -> anyhow::Result<()> {
    let (mut waiting, mut after_build, mut built) = (vec![], vec![], BTreeSet::new());
    for line in messages.lines() {
        let message: Value = serde_json::from_str(&line?).context("standard input is not what cargo prints as JSON")?;
        anyhow::ensure!(message["success"] != false, "the build has failed");
        match (message["profile"]["test"].as_bool(), message["executable"].as_str()) {
            (Some(true), Some(path)) => {
                for program in Program::runs(&message, path).with_context(|| format!("cargo's message about {path}"))? {
                    if program.kind.starts_during_build() {
                        waiting.push(program);
                    } else {
                        after_build.push(program);
                    }
                }
            }
            // A program and its package's library may have the same name.
            (Some(false), path) if path.is_some() || message["target"]["kind"][0] == "cdylib" => {
                built.extend(message["target"]["name"].as_str().map(str::to_owned));
            }
            _ => {}
        }
        waiting.extract_if(.., |program| program.needs().all(|name| built.contains(name))).for_each(&mut start);
    }
    waiting.into_iter().chain(after_build).for_each(start);
    Ok(())
}

impl Program {
    fn runs(message: &Value, path: &str) -> anyhow::Result<Vec<Self>> {
        let manifest = message["manifest_path"].as_str().context("it has no manifest_path")?;
        let folder = Path::new(manifest).parent().context("a manifest lies in a folder")?;
        let package = folder.file_name().context("a package's folder has a name")?.to_string_lossy();
        let target = message["target"]["name"].as_str().context("its target has no name")?;
        let target_kind = &message["target"]["kind"][0];
        let name = if target_kind == "test" || target_kind == "bin" {
            format!("{package}/{target}")
        } else {
            package.into_owned()
        };
        let run =
            |(kind, arguments)| Self { name: name.clone(), kind, path: path.into(), arguments, folder: folder.into() };
        Ok(lanes::runs(&name).into_iter().map(run).collect())
    }

    /// Returns the names of what must be built before it starts.
    fn needs(&self) -> impl Iterator<Item = &'static str> {
        let own = NEEDED.into_iter().filter(|(package, _)| self.folder.ends_with(package));
        own.map(|(_, name)| name).chain([PRODUCT])
    }

    /// Runs the program, and calls `on_line` for each line of its output.
    pub fn run(&self, on_line: impl FnMut(&str)) -> ProgramResult {
        let began = Instant::now();
        let mut ended = match self.start() {
            Ok((child, lines)) => follow(child, lines, on_line),
            Err(cause) => ProgramResult::badly(format!("{} can't be started: {cause}\n", self.path.display())),
        };
        ended.took = began.elapsed();
        ended
    }

    fn start(&self) -> io::Result<(Child, PipeReader)> {
        let (reader, writer) = io::pipe()?;
        let mut command = if self.kind.has_lowest_priority() {
            let mut nice = Command::new("nice");
            nice.args(["-n", "19"]).arg(&self.path);
            nice
        } else {
            Command::new(&self.path)
        };
        if self.is_libtest() {
            // Test durations are an unstable feature of libtest, which this variable allows in a
            // stable release.
            command.args(["-Z", "unstable-options", "--report-time"]).env("RUSTC_BOOTSTRAP", "1");
        }
        command.args(&self.arguments).current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder);
        command.env("LD_LIBRARY_PATH", library_path());
        command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        Ok((command.spawn()?, reader))
    }

    /// Returns true if it uses libtest's `main`, which alone supports this flag.
    fn is_libtest(&self) -> bool {
        let help = Command::new(&self.path).arg("--help").current_dir(&self.folder).stdin(Stdio::null()).output();
        help.is_ok_and(|help| String::from_utf8_lossy(&help.stdout).contains("--report-time"))
    }
}

/// Returns the library path that cargo would set. Tests of procedural macros load the compiler's
/// libraries.
fn library_path() -> &'static OsStr {
    static PATH: LazyLock<OsString> = LazyLock::new(|| {
        let compilers = Command::new("rustc").args(["--print", "target-libdir"]).output();
        let compilers = compilers.map(|out| String::from_utf8_lossy(&out.stdout).trim().to_owned()).unwrap_or_default();
        let given = std::env::var_os("LD_LIBRARY_PATH").unwrap_or_default();
        let folders =
            std::env::split_paths(&given).chain([compilers.into()]).filter(|folder| !folder.as_os_str().is_empty());
        std::env::join_paths(folders).unwrap_or(given.clone())
    });
    &PATH
}

/// Reads the output of a program until it has ended. Processes that a test left behind may keep the
/// pipe open for longer.
fn follow(mut child: Child, pipe: PipeReader, mut on_line: impl FnMut(&str)) -> ProgramResult {
    let mut ended = ProgramResult::badly(String::new());
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        // The output of a test may not be valid UTF-8.
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            let _ = sender.send(String::from_utf8_lossy(&line).into_owned());
        }
    });
    let mut status = None;
    loop {
        match lines.recv_timeout(POLL_INTERVAL) {
            Ok(line) => {
                on_line(&line);
                ended.add(&line);
            }
            Err(RecvTimeoutError::Timeout) if status.is_none() => status = child.try_wait().transpose(),
            Err(_) => break,
        }
    }
    match status.unwrap_or_else(|| child.wait()) {
        Ok(status) => ended.good = status.success(),
        Err(cause) => ended.add(&format!("it was not seen to end: {cause}")),
    }
    ended
}

impl ProgramResult {
    fn add(&mut self, line: &str) {
        self.passed += output::passed(line).unwrap_or(0);
        if output::is_ignored(line) {
            self.ignored.push(line.to_owned());
        }
        self.output.push_str(line);
        self.output.push('\n');
    }

    fn badly(output: String) -> Self {
        Self { good: false, passed: 0, ignored: vec![], output, took: Duration::ZERO }
    }
}
