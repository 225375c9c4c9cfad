//! Runs the tests of one tier, and lists the slowest at the end.
//!
//! Its input is the output of `cargo test --no-run --message-format=json`. Cargo would run the
//! programs one after the other. Here as many tests run at once as the CPU allows, and those that
//! only compute get the remaining CPU time. `--quick` and `--system` select the tier.

mod admission;
mod classes;
mod cpu;
mod jobs;
mod output;
mod process;
mod report;

use std::process::ExitCode;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use admission::{Machine, Running};
use classes::{Load, Tier};
use jobs::{Job, Selection};
use report::{Report, ReportEvent};

/// The time between two checks whether another test may start.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A job that was started.
struct Started {
    load: Load,
    at: Instant,
    thread: JoinHandle<()>,
}

fn main() -> anyhow::Result<ExitCode> {
    let tiers: &[Tier] = match std::env::args().nth(1).as_deref() {
        None => &[Tier::Quick, Tier::Standard],
        Some("--quick") => &[Tier::Quick],
        Some("--system") => &[Tier::System],
        Some(other) => anyhow::bail!("unknown argument {other:?}: write --quick, --system or nothing"),
    };
    let mut jobs = jobs::of_build(std::io::stdin().lock())?;
    jobs.retain(|job| tiers.contains(&job.class.tier));
    anyhow::ensure!(!jobs.is_empty(), "no test programs on standard input: run `tests/run`, which asks cargo for them");
    let (events, received) = channel();
    let report = thread::spawn(|| Report::of(received));
    let count = jobs.len();
    run_all(jobs, events);
    let report = report.join().map_err(|_| anyhow::anyhow!("the report panicked"))?;
    print!("{report}");
    anyhow::ensure!(report.results == count, "only {} of {count} test processes have a result", report.results);
    Ok(if report.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Starts each job as soon as the machine admits it.
fn run_all(mut waiting: Vec<Job>, events: Sender<ReportEvent>) {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut meter = cpu::Meter::default();
    let mut started: Vec<Started> = vec![];
    while !waiting.is_empty() {
        started.retain(|job| !job.thread.is_finished());
        let running: Vec<Running> =
            started.iter().map(|job| Running { load: job.load, age: job.at.elapsed() }).collect();
        let machine = Machine { cores, busy_percent: meter.busy_percent(), running: &running };
        let Some(next) = waiting.iter().position(|job| machine.admits(job.class.load)) else {
            thread::sleep(POLL_INTERVAL);
            continue;
        };
        let job = waiting.remove(next);
        let events = events.clone();
        started.push(Started {
            load: job.class.load,
            at: Instant::now(),
            thread: thread::spawn(move || run(job, &events)),
        });
    }
}

fn run(job: Job, events: &Sender<ReportEvent>) {
    let is_alone = matches!(job.selection, Selection::One(_));
    let _ = events.send(ReportEvent::Start { suite: job.name() });
    let mut ended = process::run(&job, |line| {
        if let Some(test) = output::slow_test(line) {
            let _ = events.send(ReportEvent::Slow { suite: job.name(), test: test.to_owned() });
        }
        if let Some(test) = output::test_duration(line) {
            let _ = events.send(ReportEvent::Test { suite: job.program.name.clone(), test, is_alone });
        }
    });
    // A filter that matches nothing must not count as a success.
    ended.good &= matches!(job.selection, Selection::All) || ended.passed + ended.ignored.len() > 0;
    let _ = events.send(ReportEvent::ProgramResult { suite: job.name(), ended });
}
