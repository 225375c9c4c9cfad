//! Tidewater against the real Kueue. Each gets a new control plane with the same simulated nodes, the same quotas and the
//! same Jobs in the same order. All figures about pods are read from the API server.

mod fleet;
mod phases;
mod pods;
mod rival;
mod tidewater;

use anyhow::{Context, Result};
use serde_json::{Map, json};
use testbed::{Binaries, Settings, Tool};

use self::fleet::{Fleet, Job};
use self::phases::measure;
use self::rival::{Kueue, Sharing};
use self::tidewater::Tidewater;
use crate::result::{Figures, load_average, round, table};

/// One side of the comparison.
trait Scheduler {
    /// Returns once the job was accepted.
    async fn submit(&mut self, job: &Job) -> Result<()>;

    fn processes(&self) -> Vec<u32>;
}

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let fleet = if quick { Fleet { racks: 4, probes: 10 } } else { Fleet { racks: 20, probes: 100 } };
    let program = crate::built::tidewater()?;
    let tools = [Settings::with_fake_nodes("").tools(), vec![Tool::Kueue]].concat();
    let binaries = Binaries::provide(&tools, &|line| eprintln!("{line}"))?;
    let mut json = Map::new();
    json.insert("load_before".into(), json!(round(load_average())));
    json.insert("nodes".into(), json!(fleet.nodes()));
    json.insert("probes".into(), json!(fleet.probes));
    let folder = tempfile::tempdir_in(program.parent().context("the program has no folder")?)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let ours = runtime.block_on(async {
        let folder = folder.path().join("tidewater");
        let plane = fleet.start(&binaries, &folder).await?;
        measure(fleet, &plane, Tidewater::start(&program, &folder, &plane, fleet).await?).await
    });
    let ours = ours.context("Tidewater")?;
    let measure_kueue = |sharing: Sharing| {
        runtime.block_on(async {
            let plane = fleet.start(&binaries, &folder.path().join(format!("kueue-{sharing:?}"))).await?;
            measure(fleet, &plane, Kueue::start(&binaries, &plane, fleet, sharing).await?).await
        })
    };
    let default = measure_kueue(Sharing::FirstCome).context("Kueue")?;
    let fair = measure_kueue(Sharing::Fair).context("Kueue with fair sharing")?;
    let mut table = table(&["", "Tidewater", "Kueue", "Kueue with fair sharing"]);
    for (index, (key, _)) in ours.iter().enumerate() {
        let mut row = vec![(*key).to_owned()];
        for (prefix, side) in [("", &ours), ("kueue_", &default), ("fair_kueue_", &fair)] {
            let figure = round(side[index].1);
            row.push(figure.to_string());
            json.insert(format!("{prefix}{key}"), json!(figure));
        }
        table.add_row(row);
    }
    Ok(Figures { table, json })
}
