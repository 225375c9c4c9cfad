//! Latency and reclaim on a full, busy fleet with a long queue. Coordinators and agents are those of `bench plan`.
//! bench/README.md defines the figures.
//!
//! `jobs` has the scenario, `phases` its course, `load` the clients, and `runtime` ends the jobs. `figures` are
//! computed from the `history` of starts and ends.

mod figures;
mod history;
mod jobs;
mod load;
mod phases;
mod runtime;

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Map, json};

use crate::result::{Figures, load_average, table};

const RECLAIM_DELAY: Duration = Duration::from_millis(engine::plan::RECLAIM_AFTER_MS);
/// The grace period of all jobs.
const GRACE: Duration = Duration::from_secs(2);
/// The time within which a gang must be bound once its victims are gone.
const SLACK: Duration = Duration::from_secs(5);

/// Options for a part of the benchmark.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "Options of full")]
pub struct Options {
    /// Measure only a queue of this length
    #[arg(long, value_name = "GANGS", conflicts_with = "save")]
    queued: Option<usize>,
    /// Run one replica instead of three
    #[arg(long, conflicts_with = "save")]
    one_replica: bool,
}

#[derive(Clone, Copy)]
struct Scale {
    nodes: usize,
    /// The number of pools that fill the fleet and the queue.
    teams: usize,
    /// The number of pools that reclaim.
    owners: usize,
    queued: usize,
    /// In nodes.
    largest_gang: usize,
    ends_per_s: u32,
    steady: Duration,
}

impl Scale {
    const FULL: Self = Self {
        nodes: 5_000,
        teams: 179,
        owners: 20,
        queued: 10_000,
        largest_gang: 64,
        ends_per_s: 50,
        // Longer than the reclaim delay, so that it includes preemptions among the teams.
        steady: Duration::from_secs(40),
    };
    const QUICK: Self = Self {
        nodes: 200,
        teams: 15,
        owners: 4,
        queued: 400,
        largest_gang: 8,
        ends_per_s: 5,
        steady: Duration::from_secs(3),
    };
}

/// Runs the benchmark.
pub fn run(quick: bool, options: &Options) -> Result<Figures> {
    let scale = if quick { Scale::QUICK } else { Scale::FULL };
    let mut queues = vec![("", options.queued.unwrap_or(scale.queued))];
    if !quick && options.queued.is_none() {
        queues.push(("long_queue_", 10 * scale.queued));
    }
    let replicas = if options.one_replica { 1 } else { 3 };
    let program = crate::built::tidewater()?;
    let mut json = Map::from_iter([("load_average_before".into(), json!(load_average()))]);
    let mut shown = table(&["figure", "result"]);
    for (prefix, queued) in queues {
        let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let figures =
            runtime.block_on(phases::measure(&program, folder.path(), &Scale { queued, ..scale }, replicas))?;
        eprintln!("{queued} queued: {figures}");
        for (key, value) in figures.as_object().into_iter().flatten() {
            shown.add_row([format!("{prefix}{key}"), format!("{value:#}")]);
            json.insert(format!("{prefix}{key}"), value.clone());
        }
    }
    Ok(Figures { table: shown, json })
}
