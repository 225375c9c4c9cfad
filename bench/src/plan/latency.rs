//! The time from a submission to its binding, without a backlog.

use std::collections::HashMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::Sizes;
use super::agents::Agents;
use super::fleet::JobMix;
use crate::clients::tidewater::Submitter;
use crate::federation::Federation;
use crate::result::{quantile, round};

/// The time between two submissions.
const INTERVAL: Duration = Duration::from_millis(10);
/// Enough clients that a slow response does not hold back the next submission.
pub const CLIENTS: usize = 50;
/// The time in which clusters join, and in which the last workload is bound.
pub const SETTLE: Duration = Duration::from_secs(2);

/// The times of one job's requests.
pub struct Sample {
    name: String,
    sent: Instant,
    submission: Duration,
    read: Duration,
}

/// A client of either system.
pub trait JobClient {
    /// Submits the job with this number, whose name is `w` and that number.
    async fn submit_job(&mut self, mix: &JobMix, number: usize) -> Result<()>;
    /// Reads a job.
    async fn read_job(&mut self, name: &str) -> Result<()>;
}

impl JobClient for Submitter {
    async fn submit_job(&mut self, mix: &JobMix, number: usize) -> Result<()> {
        self.post(&mix.workload(number)).await
    }

    async fn read_job(&mut self, name: &str) -> Result<()> {
        self.get(&format!("/apis/tidewater.dev/v1/namespaces/bench/workloads/{name}")).await
    }
}

/// Measures three replicas with the smaller fleet.
pub async fn measure(program: &Path, folder: &Path, mix: &JobMix, sizes: &Sizes) -> Result<Value> {
    let federation = Federation::start(program, folder).await?;
    let agents = Agents::start(&federation, sizes.fleets[0], |number| mix.node(number)).await?;
    tokio::time::sleep(SETTLE).await;
    let address = federation.replicas[federation.leader().await?].http;
    let clients = try_join_all((0..CLIENTS).map(|_| Submitter::connect(address, String::new()))).await?;
    let samples = submit_steadily(clients, mix, sizes.time).await?;
    tokio::time::sleep(SETTLE).await;
    agents.started()?;
    figures(&samples, &agents.starts().into_iter().map(|(name, at)| (name.to_string(), at)).collect())
}

/// Submits and reads one job in each interval.
pub async fn submit_steadily(clients: Vec<impl JobClient>, mix: &JobMix, time: Duration) -> Result<Vec<Sample>> {
    let (began, count) = (tokio::time::Instant::now(), time.div_duration_f64(INTERVAL) as usize);
    let runs = clients.into_iter().enumerate().map(|(first, mut client)| async move {
        let mut samples = vec![];
        for number in (first..count).step_by(CLIENTS) {
            tokio::time::sleep_until(began + INTERVAL * number as u32).await;
            let (name, sent) = (format!("w{number}"), Instant::now());
            client.submit_job(mix, number).await?;
            let submission = sent.elapsed();
            client.read_job(&name).await?;
            samples.push(Sample { name, sent, submission, read: sent.elapsed() - submission });
        }
        anyhow::Ok(samples)
    });
    Ok(try_join_all(runs).await?.into_iter().flatten().collect())
}

/// Returns the latencies. That of the API is the worse of submissions and reads.
pub fn figures(samples: &[Sample], bound: &HashMap<String, Instant>) -> Result<Value> {
    let wait = |sample: &Sample| Some(bound.get(&sample.name)?.duration_since(sample.sent));
    let waits: Vec<Duration> = samples.iter().map(wait).collect::<Option<_>>().context("a job was not bound")?;
    let (submissions, reads): (Vec<_>, Vec<_>) = samples.iter().map(|sample| (sample.submission, sample.read)).unzip();
    let ms = |times: &[Duration], of| {
        let mut ms: Vec<f64> = times.iter().map(|time| time.as_secs_f64() * 1000.0).collect();
        ms.sort_by(f64::total_cmp);
        round(quantile(&ms, of))
    };
    Ok(json!({
        "submit_to_bound_p50_ms": ms(&waits, 0.5),
        "submit_to_bound_p99_ms": ms(&waits, 0.99),
        "api_p99_ms": ms(&submissions, 0.99).max(ms(&reads, 0.99)),
    }))
}
