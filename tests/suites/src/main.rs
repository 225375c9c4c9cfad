//! Runs all test programs of a build, and lists the slowest tests at the end.
//!
//! Its input is the output of `cargo test --no-run --message-format=json`. Cargo would run the
//! programs one after the other, once all are built. Since tests on real processes mostly wait, they
//! run in parallel lanes here, and begin during the build. CPU-bound tests run in another lane
//! with the lowest priority. `--quick` selects the short tests.

mod lanes;
mod output;
mod program;
mod report;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;

use lanes::Lane;
use program::Program;
use report::{Report, ReportEvent};

fn main() -> anyhow::Result<ExitCode> {
    let quick_only = std::env::args().any(|argument| argument == "--quick");
    let (events, received) = channel();
    let report = thread::spawn(|| Report::of(received));
    let mut lanes: BTreeMap<Lane, Sender<Program>> = BTreeMap::new();
    let built = program::as_built(std::io::stdin().lock(), |program| {
        let lane =
            if quick_only { lanes::quick(&program.name, program.kind) } else { Some(lanes::complete(program.kind)) };
        let Some(lane) = lane else { return };
        let lane = lanes.entry(lane).or_insert_with(|| {
            let (lane, programs) = channel();
            let events = events.clone();
            thread::spawn(move || run(programs, &events));
            lane
        });
        // The lane takes programs until this sender is dropped.
        let _ = lane.send(program);
    });
    if let Err(error) = &built {
        eprintln!("--- {error:#}; no more programs are started than those that were built before");
    }
    anyhow::ensure!(
        built.is_err() || !lanes.is_empty(),
        "no test programs on standard input: run `tests/run`, which asks cargo for them"
    );
    drop((lanes, events));
    let report = report.join().map_err(|_| anyhow::anyhow!("the report panicked"))?;
    print!("{report}");
    built?;
    Ok(if report.is_good() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs programs one after the other, because each already has several threads.
fn run(programs: Receiver<Program>, events: &Sender<ReportEvent>) {
    for program in programs {
        let ended = program.run(|line| {
            if let Some(test) = output::test_duration(line) {
                let _ = events.send(ReportEvent::Test { suite: program.name.clone(), test });
            }
        });
        let _ = events.send(ReportEvent::ProgramResult { suite: program.name, ended });
    }
}
