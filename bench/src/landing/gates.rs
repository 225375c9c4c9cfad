//! The cost of scheduling gates, for `dispatch` and `start-latency`. Their own jobs have one pod, and so no gate. Here
//! gangs on four nodes start in turn in two clusters: one with the default agent, and one with `--pin preferred`.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::json;
use testbed::ControlPlane;

use super::cluster::{self, Starts};
use super::gangs::Gang;
use crate::clients::tidewater::Submitter;
use crate::federation::Federation;
use crate::result::{Figures, load_average, quantile, round, table};

const MEMBERS: usize = 4;
/// The prefix of each side's keys, and its agent's arguments.
const SIDES: [(&str, &[&str]); 2] = [("gated", &[]), ("ungated", &["--pin", "preferred"])];
/// Lets the controllers finish one round before the other side begins.
const PAUSE: Duration = Duration::from_millis(500);

/// Runs both measurements without the long benchmarks that they belong to.
pub fn run(quick: bool) -> Result<Figures> {
    let program = crate::built::tidewater()?;
    let folder = tempfile::tempdir_in(program.parent().context("the program has no folder")?)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let json = [("load_before".to_owned(), json!(round(load_average())))].into_iter().collect();
    let mut figures = Figures { table: table(&["", "per second, or p50 ms", "p90 ms"]), json };
    runtime.block_on(add_rate(&mut figures, &program, &folder.path().join("rate"), quick))?;
    runtime.block_on(add_latency(&mut figures, &program, &folder.path().join("latency"), quick))?;
    Ok(figures)
}

/// Adds the gangs that start per second.
pub async fn add_rate(figures: &mut Figures, program: &Path, folder: &Path, quick: bool) -> Result<()> {
    let rounds = if quick { 1 } else { 4 };
    let gangs = if quick { 2 } else { 25 };
    let rates = measure(program, folder, rounds, gangs)
        .await?
        .map(|seconds| (rounds * gangs) as f64 / seconds.iter().sum::<f64>());
    for ((side, _), rate) in SIDES.into_iter().zip(rates) {
        figures.table.add_row([format!("gangs on {MEMBERS} nodes until they run, {side}"), format!("{rate:.1}")]);
        figures.json.insert(format!("{side}_gangs_per_s"), json!(round(rate)));
    }
    figures.json.insert("gated_of_ungated".into(), json!(round(rates[0] / rates[1])));
    Ok(())
}

/// Adds the time from the submission of one gang until all its pods run.
pub async fn add_latency(figures: &mut Figures, program: &Path, folder: &Path, quick: bool) -> Result<()> {
    let times = measure(program, folder, if quick { 2 } else { 20 }, 1).await?;
    let quantiles = times.map(|seconds| [0.5, 0.9].map(|share| 1000.0 * quantile(&seconds, share)));
    for ((side, _), [p50, p90]) in SIDES.into_iter().zip(quantiles) {
        let title = format!("a gang on {MEMBERS} simulated nodes until it runs, {side}");
        figures.table.add_row([title, format!("{p50:.0}"), format!("{p90:.0}")]);
        figures.json.insert(format!("{side}_gang_p50_ms"), json!(round(p50)));
        figures.json.insert(format!("{side}_gang_p90_ms"), json!(round(p90)));
    }
    figures.json.insert("gate_added_p50_ms".into(), json!(round(quantiles[0][0] - quantiles[1][0])));
    Ok(())
}

/// Returns the sorted durations of each side's rounds in seconds.
async fn measure(program: &Path, folder: &Path, rounds: usize, gangs: usize) -> Result<[Vec<f64>; 2]> {
    let mut sides = vec![];
    for (name, arguments) in SIDES {
        let folder = folder.join(name);
        let plane = cluster::start(&folder, ((rounds * gangs + 1) * MEMBERS) as u32).await?;
        let federation = cluster::federate(program, &folder, &plane, arguments).await?;
        let side = Side { federation, plane };
        side.start_gangs("warm-up", 1).await?;
        sides.push(side);
    }
    let mut times = [vec![], vec![]];
    for round in 0..rounds {
        for (side, times) in sides.iter().zip(&mut times) {
            tokio::time::sleep(PAUSE).await;
            times.push(side.start_gangs(&format!("round-{round}"), gangs).await?.as_secs_f64());
        }
    }
    times.iter_mut().for_each(|times| times.sort_by(f64::total_cmp));
    Ok(times)
}

/// The agent is dropped before its API server.
struct Side {
    federation: Federation,
    plane: ControlPlane,
}

impl Side {
    async fn start_gangs(&self, prefix: &str, count: usize) -> Result<Duration> {
        let names: Vec<String> = (0..count).map(|number| format!("{prefix}-{number}")).collect();
        let starts = Starts::watch(&self.plane, &names).await?;
        let mut submitter = Submitter::connect(self.federation.replicas[0].http, String::new()).await?;
        let began = Instant::now();
        for name in names {
            submitter.post(&Gang { name, members: MEMBERS, gpus: 8, ..Gang::default() }.workload()).await?;
        }
        starts.until(count * MEMBERS).await?;
        Ok(began.elapsed())
    }
}
