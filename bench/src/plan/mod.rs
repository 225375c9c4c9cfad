//! From queue to binding, with coordinators that run as processes and write their log to disk. A binding
//! counts once it is committed and its agent has accepted the launch.
//!
//! - Throughput: 100,000 workloads are queued, and lists of new ones replace those that leave. Each start
//!   ends the oldest running attempt. So for every binding the coordinators also commit a submission and
//!   three reports, and archive a workload. It is measured with three replicas and with one, because
//!   replicas on one machine compete for its cores.
//! - Latency: 100 single submissions a second that fit at once, each followed by a read of the workload.
//!
//! `fleet` has the jobs and nodes, `agents` the clusters, and `kubernetes` the same for kube-scheduler.

pub mod agents;
mod fleet;
mod kubernetes;
mod latency;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};

use crate::clients::tidewater::{Submitter, list};
use crate::federation::Federation;
use crate::result::{Figures, load_average, round, table};
use crate::usage::{cpu, memory_kib};
use agents::Agents;
use fleet::JobMix;

/// The number of workloads in a list that refills the queue.
const REFILL: usize = 1_000;

struct Sizes {
    fleets: [usize; 2],
    queued: usize,
    /// Longer than ended workloads stay in memory, so that archiving them is part of the measurement.
    warm_up: Duration,
    time: Duration,
}

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let seconds = Duration::from_secs;
    let sizes = match quick {
        true => Sizes { fleets: [500, 2_500], queued: 2_000, warm_up: seconds(1), time: seconds(1) },
        false => Sizes { fleets: [5_000, 125_000], queued: 100_000, warm_up: seconds(15), time: seconds(20) },
    };
    let (mix, program) = (JobMix::read()?, crate::built::tidewater()?);
    let folder = || anyhow::Ok(tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?);
    let runtime = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let mut json = Map::from_iter([("load_average_before".into(), json!(load_average()))]);
    let mut shown = table(&["figure", "result"]);
    let mut add = |prefix: &str, figures: Value, suffix: &str| {
        for (key, value) in figures.as_object().into_iter().flatten() {
            let key = format!("{prefix}{key}{suffix}");
            eprintln!("{key}: {value}");
            shown.add_row([key.clone(), value.to_string()]);
            json.insert(key, value.clone());
        }
    };
    add("", runtime()?.block_on(latency::measure(&program, folder()?.path(), &mix, &sizes))?, "");
    for (prefix, replicas) in [("", 3), ("one_replica_", 1)] {
        for nodes in sizes.fleets {
            let figures =
                runtime()?.block_on(throughput(&program, folder()?.path(), &mix, &sizes, (replicas, nodes)))?;
            add(prefix, figures, &format!("_{nodes}"));
        }
    }
    add("kube_scheduler_", runtime()?.block_on(kubernetes::measure(folder()?.path(), &mix, &sizes))?, "");
    Ok(Figures { table: shown, json })
}

async fn throughput(
    program: &Path,
    folder: &Path,
    mix: &JobMix,
    sizes: &Sizes,
    (replicas, nodes): (usize, usize),
) -> Result<Value> {
    let federation = Federation::start_replicas(program, folder, replicas).await?;
    let leader = federation.leader().await?;
    let address = federation.replicas[leader].http;
    let mut queue = Queue { client: Submitter::connect(address, String::new()).await?, mix, submitted: 0 };
    queue.fill_to(sizes.queued).await?;
    let agents = Agents::start(&federation, nodes, |number| mix.node(number)).await?;
    queue.keep_full(&agents, sizes.queued, sizes.warm_up).await?;

    let (processes, term) = (federation.processes(), metric(&federation, leader, "raft_term").await?);
    let spent =
        || [processes.iter().map(|process| cpu(*process)).sum(), cpu(processes[leader]), cpu(std::process::id())];
    let (began, started, before) = (Instant::now(), agents.started()?, spent());
    queue.keep_full(&agents, sizes.queued, sizes.time).await?;
    let (took, bound, after) = (began.elapsed(), (agents.started()? - started) as f64, spent());
    let us = |whose: usize| ((after[whose] - before[whose]).as_secs_f64() * 1e6 / bound).round();
    Ok(json!({
        "bindings_per_s": (bound / took.as_secs_f64()).round(),
        "details": {
            "coordinators_cpu_us": us(0),
            "leader_cpu_us": us(1),
            "agents_and_client_cpu_us": us(2),
            "leader_rss_gib": round(memory_kib(processes[leader], "VmHWM")? as f64 / f64::from(1 << 20)),
            "rejected_launches": agents.rejected(),
            "queued_at_end": metric(&federation, leader, "queue_length").await?,
            "elections": metric(&federation, leader, "raft_term").await? - term,
        },
    }))
}

/// Returns a metric without labels.
pub async fn metric(federation: &Federation, replica: usize, name: &str) -> Result<u64> {
    let (text, name) =
        (federation.get(federation.replicas[replica].http, "/metrics").await?, format!("tidewater_{name} "));
    Ok(text.lines().find_map(|line| line.strip_prefix(&name)).with_context(|| format!("no metric {name}"))?.parse()?)
}

/// The client that fills the queue.
struct Queue<'a> {
    client: Submitter,
    mix: &'a JobMix,
    submitted: usize,
}

impl Queue<'_> {
    async fn fill_to(&mut self, submitted: usize) -> Result<()> {
        while self.submitted < submitted {
            let count = (submitted - self.submitted).clamp(REFILL, 4 * REFILL);
            self.client.post(&list((self.submitted..).take(count).map(|number| self.mix.workload(number)))).await?;
            self.submitted += count;
        }
        Ok(())
    }

    async fn keep_full(&mut self, agents: &Agents, length: usize, time: Duration) -> Result<()> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.fill_to(agents.started()? + length + REFILL).await?;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }
}
