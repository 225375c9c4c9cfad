//! Arrays of 100,000 tasks on three coordinators, with the agents of `bench plan`. bench/README.md defines the figures.

use std::collections::HashSet;
use std::path::Path;
use std::time::{Duration, Instant};

use agent::cluster::DeclaredNode;
use anyhow::{Context, Result, ensure};
use protocol::control::AttemptState;
use protocol::sku::Sku;
use protocol::workload::MAX_TASKS;
use serde_json::{Map, Value, json};

use crate::clients::tidewater::{Submitter, workload};
use crate::federation::Federation;
use crate::plan::agents::{Agents, RuntimeEvent};
use crate::result::{Figures, load_average, quantile, round, table};
use crate::usage::memory_kib;

/// The number of waiting arrays. One alone would be lost in the steps by which an allocator grows.
const ARRAYS: u32 = 10;
const NODES: usize = 250;
/// The time for followers and the planner to take in what was submitted.
const SETTLE: Duration = Duration::from_secs(2);
/// The longest time without progress.
const PATIENCE: Duration = Duration::from_secs(60);

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let tasks = if quick { 3_000 } else { MAX_TASKS };
    let program = crate::built::tidewater()?;
    let folder = || anyhow::Ok(tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?);
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let conditions = json!({"tasks": tasks, "load_average_before": load_average()});
    let waiting = runtime()?.block_on(submit_arrays(&program, folder()?.path(), tasks))?;
    let running = runtime()?.block_on(run_array(&program, folder()?.path(), tasks))?;
    let mut figures = Figures { table: table(&["figure", "result"]), json: Map::new() };
    for (key, value) in [conditions, waiting, running].iter().filter_map(Value::as_object).flatten() {
        figures.table.add_row([key.clone(), value.to_string()]);
        figures.json.insert(key.clone(), value.clone());
    }
    Ok(figures)
}

/// Returns an array without a limit of running tasks, each of which takes a GPU.
fn array(name: &str, tasks: u32) -> Result<String> {
    let mut object: Value = serde_json::from_str(&workload(name))?;
    object["spec"]["array"] = json!({"indexes": format!("0-{}", tasks - 1)});
    object["spec"]["batch"]["groups"][0]["gpus"] = json!(1);
    Ok(object.to_string())
}

/// Measures arrays that can't start, because there is no cluster.
async fn submit_arrays(program: &Path, folder: &Path, tasks: u32) -> Result<Value> {
    let federation = Federation::start(program, folder).await?;
    let leader = federation.leader().await?;
    let mut client = Submitter::connect(federation.replicas[leader].http, String::new()).await?;
    client.submit("warm-up").await?;
    let before = Footprint::of(&federation, leader).await?;
    let mut times = vec![];
    for number in 0..ARRAYS {
        let body = array(&format!("sweep-{number}"), tasks)?;
        let began = Instant::now();
        client.post(&body).await?;
        times.push(began.elapsed().as_secs_f64() * 1000.0);
    }
    times.sort_by(f64::total_cmp);
    let each = Footprint::of(&federation, leader).await?.growth(&before, ARRAYS * tasks);
    Ok(json!({
        "submit_ms": round(quantile(&times, 1.0)),
        "submit_p50_ms": round(quantile(&times, 0.5)),
        "bytes_per_waiting_task": each.resident.max(each.stored),
        "resident_bytes_per_waiting_task": each.resident,
        "stored_bytes_per_waiting_task": each.stored,
    }))
}

/// Runs an array whose tasks succeed at once, and checks that each index starts exactly once.
async fn run_array(program: &Path, folder: &Path, tasks: u32) -> Result<Value> {
    let federation = Federation::start(program, folder).await?;
    let leader = federation.leader().await?;
    let address = federation.replicas[leader].http;
    let (agents, mut events) = Agents::start_driven(&federation, NODES, node).await?;
    let before = Footprint::of(&federation, leader).await?;
    let began = Instant::now();
    Submitter::connect(address, String::new()).await?.post(&array("sweep", tasks)?).await?;
    let mut indexes = HashSet::new();
    let mut starts = vec![began];
    while indexes.len() < tasks as usize {
        let event = tokio::time::timeout(PATIENCE, events.recv()).await;
        agents.started()?;
        if let RuntimeEvent::Started { cluster, order, at } = event.ok().flatten().context("no further task starts")? {
            let index = order.task.as_ref().context("a launch has no index")?.index;
            ensure!(index < tasks && indexes.insert(index), "index {index} has started twice, or does not exist");
            starts.push(at);
            agents.end(cluster, order.attempt, AttemptState::Succeeded)?;
        }
    }
    let deadline = Instant::now() + PATIENCE;
    let path = format!("{}/namespaces/bench/workloads/sweep", api::ROOT);
    let has_succeeded =
        |text: String| serde_json::from_str::<Value>(&text).is_ok_and(|array| array["status"]["phase"] == "Succeeded");
    // A read may time out behind the last reports. That delay counts, but is no reason to give up.
    while !federation.get(address, &path).await.is_ok_and(has_succeeded) {
        ensure!(Instant::now() < deadline, "the array has not succeeded after its last task");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let took = began.elapsed();
    let each = Footprint::of(&federation, leader).await?.growth(&before, tasks);
    ensure!(agents.started()? == indexes.len(), "a task has started again");
    let fifth = indexes.len() / 5;
    let rate = |first: usize| (fifth as f64 / (starts[first + fifth] - starts[first]).as_secs_f64()).round();
    Ok(json!({
        "tasks_per_s": (f64::from(tasks) / took.as_secs_f64()).round(),
        "early_tasks_per_s": rate(0),
        "late_tasks_per_s": rate(indexes.len() - fifth),
        "resident_bytes_per_ended_task": each.resident,
        "stored_bytes_per_ended_task": each.stored,
    }))
}

fn node(number: usize) -> Result<DeclaredNode> {
    let name = format!("gpu-{number}").parse()?;
    let sku = Some(Sku::from_driver("H100"));
    Ok(DeclaredNode { name, sku, devices: 8, cpu_milli: 128_000, memory_mib: 786_432, zone: None, domains: vec![] })
}

/// The size of a replica, in bytes.
struct Footprint {
    resident: f64,
    /// The size of a backup, which has the whole state and the archive. The log has only the submission.
    stored: f64,
}

impl Footprint {
    async fn of(federation: &Federation, replica: usize) -> Result<Self> {
        tokio::time::sleep(SETTLE).await;
        let resident = memory_kib(federation.processes()[replica], "VmRSS")? as f64 * 1024.0;
        let url = format!("http://{}/backup", federation.replicas[replica].http);
        let backup = access::client::plain().build()?.get(url).send().await?.error_for_status()?.bytes().await?;
        Ok(Self { resident, stored: backup.len() as f64 })
    }

    /// Returns the growth for each task.
    fn growth(&self, before: &Self, tasks: u32) -> Self {
        let each = |bytes: f64| round(bytes / f64::from(tasks));
        Self { resident: each(self.resident - before.resident), stored: each(self.stored - before.stored) }
    }
}
