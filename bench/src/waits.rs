//! Waits of jobs: the Philly trace in virtual time, through the planner and the baselines
//! (`replay::method::waits`). The planner runs with and without declared run times, and with both
//! queue orders, and once with jobs that never checkpoint. The top level of the result has the
//! figures of the default settings. Without the trace on this machine the benchmark is skipped.
//!
//! Pools reserve what they use on average, nine tenths of the fleet in all. Jobs declare
//! checkpoints every 30 minutes, and no run time unless stated. The planner's results include the
//! work that is repeated after preemption. With the queue order `Submitted` the mean wait exceeds
//! that of best-fit, because a fleet that is overloaded for months favors whoever lets small jobs
//! pass.
//! Baselines know no pools, so their `least_of_entitlement` is what a pool gets without any
//! guarantee. Results of pools with large gangs vary by a few hundredths between builds. A run of
//! the planner takes several minutes, and several times as long with the order `LeastServed`.

use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use protocol::pool::QueueOrder;
use replay::generate::{shifted, three_clusters};
use replay::method::waits::{RESERVED_PERCENT, Summary, Terms, Trace, WaitsResult, by_gpus, by_pool};
use replay::policy::Name;
use replay::report::{figures, label};
use replay::trace::{Table, jobs};
use serde_json::{Map, Value, json};

use crate::quality::traces;
use crate::result::{Figures, load_average, round, table};
use crate::workers::each;

/// The number of jobs in a smoke test, from the start of the trace.
const QUICK: usize = 300;

/// The seeds of held-out traces with the same jobs, which weren't used during development.
const HELD_OUT: [u64; 3] = [1, 2, 3];

/// The figures of the default settings that are repeated at the top level.
const HEADLINES: [&str; 4] = ["lost_gpu_h", "lost_gpu_h_by_reason", "gpu_weighted_wait_s", "least_of_entitlement"];

/// One simulated run.
struct Run<'t> {
    trace: &'t Trace,
    /// The seed of a held-out trace.
    shifted_by: Option<u64>,
    policy: Name,
    terms: Terms,
}

impl Run<'_> {
    fn label(&self) -> String {
        let label = label(self.policy, self.terms) + if self.trace.has_checkpoints { "" } else { ", no checkpoints" };
        self.shifted_by.map_or(label.clone(), |seed| format!("{label}, shifted by seed {seed}"))
    }
}

/// Returns the runs of the original trace: a policy, and the settings of the planner.
fn as_it_is() -> Vec<(Name, Terms)> {
    let least = QueueOrder::LeastServed;
    let first = QueueOrder::Submitted;
    // The default settings start first, because the targets are about them. The slowest runs follow.
    let ours = [(first, false), (least, false), (least, true), (first, true)];
    let ours = ours.map(|(order, declared)| (Name::Tidewater, Terms { declared, order }));
    let others = Name::waits().filter(|name| *name != Name::Tidewater).map(|name| (name, Terms::default()));
    ours.into_iter().chain(others).collect()
}

/// Returns the runs of a held-out trace. They have the default settings, because the rules were tuned with those.
fn held_out() -> [(Name, Terms); 2] {
    [(Name::Tidewater, Terms::default()), (Name::BestFit, Terms::default())]
}

/// Executes all runs, in parallel on all cores. Returns the outcome and the duration in seconds of
/// each.
fn all(runs: &[Run<'_>]) -> Result<Vec<(WaitsResult, f64)>> {
    let bars = MultiProgress::new();
    let style = ProgressStyle::with_template("{msg:24} {wide_bar} {pos} jobs ended {elapsed:>4}")?;
    each(runs.len(), |at| {
        let run = &runs[at];
        let bar = bars.add(ProgressBar::new(run.trace.jobs.len() as u64).with_style(style.clone()));
        bar.set_message(run.label());
        let started = Instant::now();
        let outcome = run.trace.run(run.policy, run.terms, 0, |ended| bar.set_position(ended))?;
        bar.finish_and_clear();
        // All runs together take very long, so one that is interrupted must not take the others' results with it.
        let result = figures(run.policy, run.terms, &Summary::of(run.trace, &outcome));
        bars.suspend(|| eprintln!("{}: {result}", run.label()));
        Ok((outcome, started.elapsed().as_secs_f64()))
    })
}

/// Runs the benchmark. `save` also writes the plots.
pub fn run(quick: bool, save: bool) -> Result<Figures> {
    let load_before = load_average();
    let mut rows =
        table(&["policy", "mean wait", "median", "99%", "slowdown", "completion", "used", "lost GPU-h", "least pool"]);
    let mut json = Map::new();
    json.insert("load_average_before".into(), json!(load_before));
    let file = traces("philly").join("seed-0.csv");
    if !file.exists() {
        eprintln!("skipped: the trace is not at {} (see TIDEWATER_TRACES)", file.display());
        json.insert("runs".into(), json!([]));
        return Ok(Figures { table: rows, json });
    }
    let mut list = jobs(&Table::read(&file)?)?;
    list.truncate(if quick { QUICK } else { list.len() });
    let trace_of = |jobs| anyhow::Ok(Trace::new(three_clusters(), jobs)?.reserving(RESERVED_PERCENT));
    let others = HELD_OUT.map(|seed| Ok((seed, trace_of(shifted(list.clone(), seed))?)));
    let others: Vec<(u64, Trace)> = others.into_iter().collect::<Result<_>>()?;
    let trace = trace_of(list)?;
    let run = |trace, shifted_by, (policy, terms)| Run { trace, shifted_by, policy, terms };
    let unsaved = trace.clone().without_checkpoints();
    let mut runs = vec![run(&unsaved, None, (Name::Tidewater, Terms::default()))];
    runs.extend(as_it_is().into_iter().map(|of| run(&trace, None, of)));
    runs.extend(others.iter().flat_map(|(seed, trace)| held_out().map(|of| run(trace, Some(*seed), of))));
    let ran = all(&runs)?;
    let (mut found, mut elsewhere, mut drawn): (Vec<Value>, Vec<Value>, Vec<replay::report::LabeledOutcome>) =
        Default::default();
    for (run, (outcome, seconds)) in runs.iter().zip(ran) {
        let s = Summary::of(run.trace, &outcome);
        let hours = |seconds: f64| format!("{:.1} h", seconds / 3600.0);
        rows.add_row([
            run.label(),
            hours(s.mean_wait_s),
            hours(s.median_wait_s),
            hours(s.p99_wait_s),
            format!("{:.1}", s.mean_slowdown),
            hours(s.mean_completion_s),
            format!("{:.1}%", s.used_percent),
            format!("{:.0}", s.lost_gpu_hours),
            s.least_pool.as_ref().map_or("-".into(), |(pool, part)| format!("{pool} {part:.3}")),
        ]);
        let mut figures = one(run, &outcome, &s);
        figures["wall_s"] = json!(round(seconds));
        if let Some(seed) = run.shifted_by {
            figures["shifted_by_seed"] = json!(seed);
            elsewhere.push(figures);
        } else if !run.trace.has_checkpoints {
            json.insert("unfinished_jobs".into(), figures["unfinished_jobs"].clone());
            json.insert("without_checkpoints".into(), figures);
        } else {
            if run.policy == Name::Tidewater && run.terms == Terms::default() {
                json.extend(HEADLINES.map(|key| (key.to_owned(), figures[key].clone())));
            }
            found.push(figures);
            drawn.push((run.label(), outcome));
        }
    }
    json.insert("jobs".into(), json!(trace.jobs.len()));
    json.insert("reserved_percent".into(), json!(RESERVED_PERCENT));
    json.insert("runs".into(), Value::Array(found));
    json.insert("held_out".into(), Value::Array(elsewhere));
    if save {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("results");
        for (file, content) in replay::report::waits(&trace, &drawn) {
            if file.ends_with(".svg") {
                std::fs::write(folder.join(format!("waits-{}", file.trim_start_matches("waits-"))), content)?;
            }
        }
    }
    Ok(Figures { table: rows, json })
}

/// Returns the results of one run: those of `tidewater replay`, then by job size and by pool.
fn one(run: &Run<'_>, outcome: &WaitsResult, s: &Summary) -> Value {
    let mut figures = figures(run.policy, run.terms, s);
    let sizes: Map<String, Value> = by_gpus(run.trace, outcome)
        .into_iter()
        .map(|(gpus, (wait, jobs))| (gpus.to_string(), json!({ "jobs": jobs, "mean_wait_s": round(wait) })))
        .collect();
    let part = |held: f64, entitled: f64| if entitled > 0.0 { round(held / entitled) } else { 1.0 };
    let pools: Map<String, Value> = by_pool(run.trace, outcome)
        .into_iter()
        .map(|(pool, (wait, jobs))| {
            let time = outcome.pools.get(&pool).copied().unwrap_or_default();
            let of = json!({
                "jobs": jobs, "mean_wait_s": round(wait), "reservation": run.trace.pools.get(&pool).map(|p| p.reservation),
                "of_entitlement": part(time.held, time.entitled), "kept_of_entitlement": part(time.kept, time.entitled),
            });
            (pool, of)
        })
        .collect();
    figures["by_gpus"] = Value::Object(sizes);
    figures["by_pool"] = Value::Object(pools);
    figures
}
