//! Questions about a year of history: 1,000,000 attempts of 1,000 users in 200 pools on 10,000 nodes, of which the last
//! 100,000 workloads still exist. `fill` creates the data, then the real program starts with it and is asked over HTTP, one
//! question at a time. No agent is connected.
//!
//! Each key is the worst 99th percentile among its questions. The disk space leaves out logs, and has one series for each
//! attempt instead of one for each GPU.

mod fill;

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Map, Value};

use crate::federation::Federation;
use crate::result::{Figures, quantile, round, table};
use fill::Size;

/// Each key with one of its questions.
const QUESTIONS: [(&str, &str); 13] = [
    ("usage_p99_ms", "/usage?by=pool,user,model&since=30d"),
    ("usage_p99_ms", "/usage?by=user&since=30d&pool=pool-7"),
    ("usage_p99_ms", "/usage?by=pool,model&since=60d&until=30d&format=csv"),
    ("usage_of_year_p99_ms", "/usage?by=pool,user,model&since=366d"),
    ("usage_of_year_p99_ms", "/usage?by=month,pool&since=366d"),
    ("capacity_p99_ms", "/capacity/history?at=3d"),
    ("capacity_p99_ms", "/capacity/history?since=7d"),
    ("capacity_p99_ms", "/capacity/history?since=366d"),
    ("page_p99_ms", "/ui/workloads"),
    ("page_p99_ms", "/ui/workloads?q=train-f&phase=Succeeded&pool=pool-7"),
    ("page_p99_ms", "/ui/pools"),
    ("page_p99_ms", "/ui/capacity"),
    ("page_p99_ms", "/ui/usage"),
];

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let (size, repeats) = match quick {
        true => (Size { days: 4, attempts: 3_000, kept: 1_000 }, 2),
        false => (Size { days: 365, attempts: 1_000_000, kept: 100_000 }, 100),
    };
    let program = crate::built::tidewater()?;
    let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
    let data = folder.path().join("coordinator-1");
    let bar = ProgressBar::new(size.days * 24);
    bar.set_style(ProgressStyle::with_template("hours of history {bar:40} {pos}/{len} {elapsed}")?);
    let gpu_hours = fill::fill(&data, size, || bar.inc(1))?;
    bar.finish_and_clear();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut figures = runtime.block_on(measure(&program, folder.path(), (size, gpu_hours), repeats))?;
    for (key, path) in [("disk_mib", data.clone()), ("samples_mib", data.join(history::FILE))] {
        figures.json.insert(key.into(), round(bytes_on_disk(&path)? as f64 / 1024.0 / 1024.0).into());
    }
    figures.json.extend([("attempts".into(), size.attempts.into()), ("workloads".into(), size.kept.into())]);
    Ok(figures)
}

async fn measure(program: &Path, folder: &Path, (size, gpu_hours): (Size, u64), repeats: usize) -> Result<Figures> {
    let federation = Federation::start_replicas(program, folder, 1).await?;
    let get = async |path: &str| federation.get(federation.replicas[0].http, path).await;
    let total = serde_json::from_str::<Value>(&get("/usage?by=none&since=366d").await?)?["total"].take();
    ensure!(
        total["gpuHours"] == gpu_hours as f64 && total["starts"] == size.attempts,
        "{gpu_hours} were held: {total}"
    );
    let mut figures = Figures { table: table(&["question", "KiB", "p50 ms", "p99 ms"]), json: Map::new() };
    for (key, path) in QUESTIONS {
        let mut times = vec![];
        let mut bytes = 0;
        for _ in 0..repeats {
            let began = Instant::now();
            bytes = get(path).await?.len();
            times.push(began.elapsed().as_secs_f64() * 1000.0);
        }
        times.sort_by(f64::total_cmp);
        let [p50, p99] = [0.5, 0.99].map(|of| quantile(&times, of));
        figures.table.add_row([path.to_owned(), (bytes / 1024).to_string(), format!("{p50:.1}"), format!("{p99:.1}")]);
        let worst = figures.json.get(key).and_then(Value::as_f64).map_or(p99, |other| other.max(p99));
        figures.json.insert(key.into(), round(worst).into());
    }
    let list: Value = serde_json::from_str(&get("/apis/tidewater.dev/v1/workloads?limit=1").await?)?;
    let left = &list["metadata"]["remainingItemCount"];
    ensure!(*left == size.kept - 1, "{} workloads should be there, but {left} follow the first", size.kept);
    Ok(figures)
}

fn bytes_on_disk(path: &Path) -> std::io::Result<u64> {
    if !path.is_dir() {
        return Ok(std::os::unix::fs::MetadataExt::blocks(&path.metadata()?) * 512);
    }
    std::fs::read_dir(path)?.map(|entry| bytes_on_disk(&entry?.path())).sum()
}
