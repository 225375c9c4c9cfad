//! Replays generated jobs on two networks, placed by the planner's search and by our own implementation of Kueue's rule.
//! Both get the same jobs and the same queue: each job starts as soon as it fits, and earlier ones go first.
//!
//! Every placement and every refusal is also compared with the best that the free nodes allow, which `network` works
//! out by itself.

mod jobs;
mod kueue;
mod network;
mod ours;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Map, json};

use crate::result::{Figures, round, table};
use jobs::{Job, Shape};
use network::Network;

/// A way to choose nodes.
trait Policy {
    /// Returns the nodes of a job's members by rank, if it fits.
    fn place(&mut self, network: &Network, shape: Shape) -> Option<Vec<usize>>;

    /// Learns that a node has more GPUs free.
    fn release(&mut self, _network: &Network, _node: usize) {}
}

#[derive(Default)]
struct Totals {
    jobs: u64,
    wait_s: u64,
    /// The jobs with several nodes.
    gangs: u64,
    span: u64,
    above_minimum: u64,
    false_refusals: u64,
    searches: u32,
    searching: Duration,
}

fn replay(mut network: Network, jobs: &[Job], policy: &mut dyn Policy, totals: &mut Totals) -> Result<()> {
    let mut arrivals = jobs.iter().peekable();
    let mut ends: BTreeMap<u64, Vec<(Vec<usize>, u8)>> = BTreeMap::new();
    let mut queue: Vec<&Job> = vec![];
    // The shapes that have not fitted since the last end.
    let mut refused: BTreeSet<Shape> = BTreeSet::new();
    while let Some(now) = arrivals.peek().map(|job| job.at_s).into_iter().chain(ends.keys().next().copied()).min() {
        for (nodes, gpus) in ends.remove(&now).unwrap_or_default() {
            for node in nodes {
                network.give(node, gpus);
                policy.release(&network, node);
            }
            refused.clear();
        }
        queue.extend(std::iter::from_fn(|| arrivals.next_if(|job| job.at_s == now)));
        for job in std::mem::take(&mut queue) {
            let is_new = !refused.contains(&job.shape);
            let Some(nodes) = is_new.then(|| start(&mut network, job.shape, policy, totals)).transpose()?.flatten()
            else {
                refused.insert(job.shape);
                queue.push(job);
                continue;
            };
            totals.jobs += 1;
            totals.wait_s += now - job.at_s;
            ends.entry(now + job.lasts_s).or_default().push((nodes, job.shape.gpus));
        }
    }
    ensure!(queue.is_empty(), "{} jobs have never started", queue.len());
    Ok(())
}

/// Asks a policy for nodes, judges its answer, and takes them.
fn start(
    network: &mut Network,
    shape: Shape,
    policy: &mut dyn Policy,
    totals: &mut Totals,
) -> Result<Option<Vec<usize>>> {
    let fewest = network.fewest_domains(shape);
    let began = Instant::now();
    let placed = policy.place(network, shape);
    totals.searching += began.elapsed();
    totals.searches += 1;
    let Some(nodes) = placed else {
        totals.false_refusals += u64::from(fewest.is_some());
        return Ok(None);
    };
    let span = network.take(shape, &nodes)?;
    if shape.members > 1 {
        totals.gangs += 1;
        totals.span += span as u64;
        totals.above_minimum += u64::from(Some(span) > fewest);
    }
    Ok(Some(nodes))
}

/// Returns the standard error of the mean of some values, or `None` for a single one.
fn standard_error(values: &[f64]) -> Option<f64> {
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let squares: f64 = values.iter().map(|value| (value - mean).powi(2)).sum();
    (values.len() > 1).then(|| (squares / (count - 1.0) / count).sqrt())
}

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let (seeds, count) = if quick { (1, 500) } else { (32, 5_000) };
    let columns = ["network", "policy", "mean span", "mean wait s", "above minimum", "false refusals", "µs a search"];
    let mut figures = Figures { table: table(&columns), json: Map::new() };
    let mut ours_in_all = Totals::default();
    for (name, network) in
        Network::lingjun()?.map(|tree| ("lingjun", tree)).into_iter().chain([("racks", Network::racks())])
    {
        let input = ours::Input::of(&network)?;
        let mut ours = Totals::default();
        let mut theirs = Totals::default();
        // Waits vary so much between replays that only paired differences tell a real gap from chance.
        let mut extra_waits_s = vec![];
        for seed in 0..seeds {
            let before = ours.wait_s as f64 - theirs.wait_s as f64;
            let jobs = jobs::generate(&network, count, seed);
            replay(network.clone(), &jobs, &mut ours::Tidewater::new(&input), &mut ours)?;
            replay(network.clone(), &jobs, &mut kueue::Kueue, &mut theirs)?;
            extra_waits_s.push((ours.wait_s as f64 - theirs.wait_s as f64 - before) / count as f64);
        }
        figures.json.insert(format!("{name}_extra_wait_error_s"), standard_error(&extra_waits_s).map(round).into());
        for (policy, totals) in [("tidewater", &ours), ("kueue", &theirs)] {
            let span = round(totals.span as f64 / totals.gangs as f64);
            let wait = round(totals.wait_s as f64 / totals.jobs as f64);
            let search = (totals.searching / totals.searches).as_micros();
            let counts = [totals.above_minimum, totals.false_refusals].map(|count| count.to_string());
            let cells = [name.into(), policy.into(), span.to_string(), wait.to_string()];
            figures.table.add_row(cells.into_iter().chain(counts).chain([search.to_string()]));
            let own = json!({"mean_span": span, "mean_wait_s": wait, "gangs_above_minimum_span": totals.above_minimum});
            figures.json.insert(format!("{name}_{policy}"), own);
        }
        ours_in_all.gangs += ours.gangs;
        ours_in_all.above_minimum += ours.above_minimum;
        ours_in_all.false_refusals += ours.false_refusals;
    }
    figures.json.extend([
        ("gangs".into(), ours_in_all.gangs.into()),
        ("gangs_above_minimum_span".into(), ours_in_all.above_minimum.into()),
        ("false_refusals".into(), ours_in_all.false_refusals.into()),
    ]);
    Ok(figures)
}
