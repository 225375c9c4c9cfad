//! Runs a job, and collects its output.

use std::io::{self, BufRead, BufReader, PipeReader};
use std::process::Child;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::classes::{Load, SHARED};
use crate::jobs::{Job, Selection};
use crate::{cpu, output};

/// The interval at which a program is checked for its end.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long output is still read after the end of a program.
const DRAIN_TIME: Duration = Duration::from_secs(5);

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
    pub cpu_time: Duration,
}

/// Runs a job, and calls `on_line` for each line of its output.
pub fn run(job: &Job, on_line: impl FnMut(&str)) -> ProgramResult {
    let began = Instant::now();
    let is_libtest = matches!(job.selection, Selection::All) && job.program.is_libtest();
    let mut ended = match start(job, is_libtest) {
        Ok((child, lines)) => follow(child, lines, is_libtest, on_line),
        Err(cause) => ProgramResult::badly(format!("{} can't be started: {cause}\n", job.program.path.display())),
    };
    ended.took = began.elapsed();
    ended
}

fn start(job: &Job, is_libtest: bool) -> io::Result<(Child, PipeReader)> {
    let (reader, writer) = io::pipe()?;
    let wrapper: &[&str] = match job.class.load {
        Load::CpuBound => &["nice", "-n", "19"],
        // Without root rights, `nice` warns and keeps the priority.
        Load::Timed => &["nice", "-n", "-10"],
        Load::Heavy | Load::ControlPlane | Load::Light => &[],
    };
    let mut command = job.program.command(wrapper);
    match &job.selection {
        Selection::One(test) => command.args(["--exact", test]),
        Selection::Shared => command.arg(format!("[{SHARED}]")),
        // Test durations are an unstable feature of libtest, which this variable allows in a
        // stable release.
        Selection::All if is_libtest => {
            command.args(["-Z", "unstable-options", "--report-time"]).env("RUSTC_BOOTSTRAP", "1")
        }
        Selection::All => &mut command,
    };
    command.stdout(writer.try_clone()?).stderr(writer);
    Ok((command.spawn()?, reader))
}

/// Reads the output of a program until it has ended. Processes that a test left behind may keep the
/// pipe open for longer, and may even keep writing to it.
fn follow(mut child: Child, pipe: PipeReader, is_libtest: bool, mut on_line: impl FnMut(&str)) -> ProgramResult {
    let mut ended = ProgramResult::badly(String::new());
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        // The output of a test may not be valid UTF-8.
        for line in BufReader::new(pipe).split(b'\n').map_while(Result::ok) {
            if sender.send(String::from_utf8_lossy(&line).into_owned()).is_err() {
                break;
            }
        }
    });
    let mut status = None;
    let mut last_check = Instant::now();
    while status.is_none() || last_check.elapsed() < DRAIN_TIME {
        match lines.recv_timeout(POLL_INTERVAL) {
            Ok(line) => {
                on_line(&line);
                ended.add(&line);
            }
            Err(RecvTimeoutError::Timeout) if status.is_none() => {}
            Err(_) => break,
        }
        if status.is_none() && last_check.elapsed() >= POLL_INTERVAL {
            ended.cpu_time = cpu::time_of(child.id()).unwrap_or_default();
            status = child.try_wait().transpose();
            last_check = Instant::now();
        }
    }
    ended.cpu_time = cpu::time_of(child.id()).filter(|_| status.is_none()).unwrap_or(ended.cpu_time);
    match status.unwrap_or_else(|| child.wait()) {
        Ok(status) => {
            // A test that calls `exit(0)` would otherwise hide the failures of all others.
            let has_result = ended.output.lines().any(|line| output::passed(line).is_some());
            ended.good = status.success() && (has_result || !is_libtest);
            if !ended.good && !has_result {
                ended.add(&format!("\n---- the program ended without a result ({status})"));
            }
        }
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
        Self { good: false, passed: 0, ignored: vec![], output, took: Duration::ZERO, cpu_time: Duration::ZERO }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn program_without_a_result_fails_with_its_status() -> io::Result<()> {
        for (script, summary) in [
            ("echo 'test result: ok. 1 passed; 0 failed'", None),
            ("echo 'test a ... FAILED'", Some("exit status: 0")),
            ("kill -KILL $$", Some("SIGKILL")),
        ] {
            let (reader, writer) = io::pipe()?;
            let child = Command::new("sh").args(["-c", script]).stdout(writer).spawn()?;
            let ended = follow(child, reader, true, |_| {});
            assert_eq!(ended.good, summary.is_none(), "{script}");
            assert!(output::failures(&ended.output).contains(summary.unwrap_or_default()), "{}", ended.output);
        }
        Ok(())
    }
}
