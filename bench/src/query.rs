//! The time of `GET /capacity` on one coordinator, while each of 10,000 nodes reports new activity and memory
//! for all its 8 GPUs once per second. The agents are those of `bench plan`, and the readings those of `bench ingest`.
//!
//! Each request is followed by one for `/healthz`, which does no work. Its time shows what the machine adds.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use protocol::api::CapacityAnswer;
use serde_json::{Map, json};

use crate::federation::Federation;
use crate::ingest::{Readings, declared_node};
use crate::plan::agents::Agents;
use crate::result::{Figures, load_average, quantile, round, table};

/// The number of groups in which the nodes report each second.
const GROUPS: usize = 100;

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let (nodes, requests) = if quick { (1_000, 100) } else { (10_000, 3_000) };
    let program = crate::built::tidewater()?;
    let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
    let mut json =
        Map::from_iter([("load_average_before".into(), json!(load_average())), ("nodes".into(), json!(nodes))]);
    let mut shown = table(&["request", "p50 (ms)", "p99 (ms)"]);
    // The client has this thread, so that it never waits for the agents' work.
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?.block_on(async {
        let federation = Federation::start_replicas(&program, folder.path(), 1).await?;
        let agents = Agents::start(&federation, nodes, declared_node).await?;
        let reporting = tokio::spawn(report(agents.clone(), nodes));
        let get = async |path: &str, times: &mut Vec<f64>| {
            tokio::time::sleep(Duration::from_millis(5)).await;
            let began = Instant::now();
            let text = federation.get(federation.replicas[0].http, path).await;
            times.push(began.elapsed().as_secs_f64() * 1e3);
            text
        };
        let mut record = |prefix: &str, path: &str, mut times: Vec<f64>| {
            times.sort_by(f64::total_cmp);
            let [p50, p99] = [0.5, 0.99].map(|of| round(quantile(&times, of)));
            shown.add_row([path.to_owned(), p50.to_string(), p99.to_string()]);
            json.extend([(format!("{prefix}p50_ms"), json!(p50)), (format!("{prefix}p99_ms"), json!(p99))]);
        };
        tokio::time::sleep(Duration::from_secs(3)).await;
        let mut bound = vec![];
        for (prefix, path) in [("", "/capacity"), ("gang_", "/capacity?gang=16")] {
            let mut times = vec![];
            for _ in 0..requests {
                let text = get(path, &mut times).await?;
                let rows = serde_json::from_str::<CapacityAnswer>(&text)?.rows;
                let measured = rows.iter().filter(|row| row.activity_percent.is_some() && row.age_ms < 2_000);
                ensure!(
                    measured.map(|row| row.nodes).sum::<u64>() == nodes as u64,
                    "some nodes have no fresh readings: {text}"
                );
                get("/healthz", &mut bound).await?;
            }
            record(prefix, path, times);
        }
        record("healthz_", "/healthz", bound);
        reporting.abort();
        agents.started().map(drop)
    })?;
    Ok(Figures { table: shown, json })
}

async fn report(agents: Agents, nodes: usize) -> Result<()> {
    let (mut readings, mut interval) =
        (Readings::new(nodes), tokio::time::interval(Duration::from_secs(1) / GROUPS as u32));
    for group in (0..GROUPS).cycle() {
        interval.tick().await;
        (group..nodes).step_by(GROUPS).try_for_each(|node| agents.report(node, readings.next(node)?))?;
    }
    Ok(())
}
