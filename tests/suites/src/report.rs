//! Progress messages and the final report.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use crate::output::{self, TestDuration};
use crate::process::ProgramResult;

/// Tests that take longer are printed when they end, to show progress.
const LONG: Duration = Duration::from_secs(5);
/// After this long without an event, the running programs are named, because one of them may hang.
const SILENCE: Duration = Duration::from_secs(120);
/// The number of slowest tests in the final report.
const SLOWEST: usize = 10;

/// An event for the report.
pub enum ReportEvent {
    /// A program has started.
    Start { suite: String },
    /// libtest has noticed that a test runs for long.
    Slow { suite: String, test: String },
    /// A test has ended. If it is alone in its process, the result of that process follows at once.
    Test { suite: String, test: TestDuration, is_alone: bool },
    /// A program has ended.
    ProgramResult { suite: String, ended: ProgramResult },
}

/// The result of all programs.
#[derive(Default)]
pub struct Report {
    /// The number of jobs that have ended.
    pub results: usize,
    passed: usize,
    ignored: usize,
    /// The failed programs, each with the start of its failure messages.
    failed: Vec<(String, String)>,
    tests: Vec<(Duration, String)>,
    /// The running programs, each with its slow tests.
    running: BTreeMap<String, Vec<String>>,
}

impl Report {
    /// Prints each event when it arrives, and returns the result.
    pub fn of(events: Receiver<ReportEvent>) -> Self {
        let mut report = Self::default();
        loop {
            match events.recv_timeout(SILENCE) {
                Ok(ReportEvent::Start { suite }) => _ = report.running.insert(suite, vec![]),
                Ok(ReportEvent::Slow { suite, test }) => report.running.entry(suite).or_default().push(test),
                Ok(ReportEvent::Test { suite, test, is_alone }) => {
                    if let Some(slow) = report.running.get_mut(&suite) {
                        slow.retain(|name| *name != test.name);
                    }
                    let name = format!("{suite}: {}", test.name);
                    if test.took >= LONG && !is_alone {
                        println!("{} {name}", seconds(test.took));
                    }
                    report.tests.push((test.took, name));
                }
                Ok(ReportEvent::ProgramResult { suite, ended }) => report.add(suite, ended),
                Err(RecvTimeoutError::Timeout) => {
                    for (suite, slow) in &report.running {
                        println!("--- still running: {suite} {}", slow.join(", "));
                    }
                }
                Err(RecvTimeoutError::Disconnected) => return report,
            }
        }
    }

    fn add(&mut self, suite: String, ended: ProgramResult) {
        let took = format!("{} {} of CPU", seconds(ended.took), seconds(ended.cpu_time));
        let passed = ended.passed;
        self.running.remove(&suite);
        if ended.good {
            println!("{took} {suite}: {passed} passed");
            ended.ignored.iter().for_each(|line| println!("           {line}"));
        } else {
            println!("{took} {suite}: FAILED\n{}", ended.output);
            self.failed.push((suite, output::failures(&ended.output)));
        }
        self.results += 1;
        self.passed += passed;
        self.ignored += ended.ignored.len();
    }

    /// Returns true if all tests passed.
    pub fn is_good(&self) -> bool {
        self.failed.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut slowest: Vec<_> = self.tests.iter().collect();
        slowest.sort_by(|one, other| other.cmp(one));
        writeln!(f, "--- the slowest tests")?;
        for (took, name) in slowest.into_iter().take(SLOWEST) {
            writeln!(f, "{} {name}", seconds(*took))?;
        }
        for (suite, failures) in &self.failed {
            writeln!(f, "--- FAILED: {suite}; its whole output is above\n{failures}")?;
        }
        writeln!(f, "--- {} tests passed, {} ignored", self.passed, self.ignored)
    }
}

fn seconds(took: Duration) -> String {
    format!("{:8.1} s", took.as_secs_f64())
}
