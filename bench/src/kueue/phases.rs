//! The course of one side's run: borrowers fill the fleet, probes pass while jobs end, and then the owner reclaims.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use indicatif::ProgressIterator;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::Patch;
use serde_json::json;
use testbed::{Component, ControlPlane};

use super::Scheduler;
use super::fleet::{Fleet, Job, RUNS_FOR};
use super::pods::Pods;
use crate::landing::cluster::NAMESPACE;
use crate::objects::until;
use crate::result::quantile;
use crate::usage;

const ARRIVAL_INTERVAL: Duration = Duration::from_millis(100);
/// The time between two probes, and between two ends. Ends fall halfway between probes.
const PROBE_INTERVAL: Duration = Duration::from_millis(700);
/// A cluster has settled if no pod has changed for this time. Kueue retries waiting jobs in batches, once a second.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// The figures of one side, by key.
pub type Measured = Vec<(&'static str, f64)>;

struct Run<S> {
    fleet: Fleet,
    scheduler: S,
    api: Api<Pod>,
    pods: Pods,
    borrowers: Vec<Job>,
    /// The GPUs of the borrowers that the benchmark has let finish.
    finished_gpus: usize,
    /// The number of phases after which pods never stopped changing.
    unsettled_phases: u32,
    measured: Measured,
}

pub async fn measure(fleet: Fleet, plane: &ControlPlane, scheduler: impl Scheduler) -> Result<Measured> {
    let api = Api::namespaced(plane.client(), NAMESPACE);
    let pods = Pods::default();
    let mut watch = tokio::spawn(pods.clone().watch(api.clone()));
    let store = [Component::ApiServer, Component::Etcd].map(|component| plane.process(component)?.pid());
    let store = Vec::from_iter(store.into_iter().flatten().map(i32::cast_unsigned));
    let processes = scheduler.processes();
    let cpu_s = |processes: &[u32]| processes.iter().map(|process| usage::cpu(*process).as_secs_f64()).sum::<f64>();
    let before = [cpu_s(&processes), cpu_s(&store)];
    let mut run = Run {
        fleet,
        scheduler,
        api,
        pods,
        borrowers: fleet.borrowers()?,
        finished_gpus: 0,
        unsettled_phases: 0,
        measured: vec![],
    };
    let phases = async {
        run.fill().await?;
        run.probe().await?;
        run.reclaim().await
    };
    tokio::select! {
        finished = phases => finished?,
        failed = &mut watch => failed??,
    }
    watch.abort();
    let peak_kib: u64 = processes.iter().map(|process| usage::memory_kib(*process, "VmHWM")).sum::<Result<_>>()?;
    run.measured.extend([
        ("unsettled_phases", f64::from(run.unsettled_phases)),
        ("cpu_s", cpu_s(&processes) - before[0]),
        ("peak_memory_mib", peak_kib as f64 / 1024.0),
        ("api_server_and_etcd_cpu_s", cpu_s(&store) - before[1]),
    ]);
    Ok(run.measured)
}

impl<S: Scheduler> Run<S> {
    async fn fill(&mut self) -> Result<()> {
        let mut arrivals = tokio::time::interval(ARRIVAL_INTERVAL);
        for job in self.borrowers.iter().progress() {
            arrivals.tick().await;
            self.scheduler.submit(job).await?;
        }
        self.settle("allocated_percent", &[]).await;
        Ok(())
    }

    async fn probe(&mut self) -> Result<()> {
        let probes = self.fleet.probes();
        let mut due = vec![];
        let mut ticks = tokio::time::interval(PROBE_INTERVAL / 2);
        for job in probes.iter().progress() {
            due.push(ticks.tick().await.into_std());
            self.scheduler.submit(job).await?;
            ticks.tick().await;
            self.end_oldest_job().await?;
        }
        let latencies = self.latencies(&probes, due, "probes_unbound").await;
        self.measured.push(("submit_to_bound_p50_ms", 1e3 * quantile(&latencies, 0.5)));
        self.measured.push(("submit_to_bound_p99_ms", 1e3 * quantile(&latencies, 0.99)));
        self.settle("allocated_after_ends_percent", &[]).await;
        Ok(())
    }

    async fn reclaim(&mut self) -> Result<()> {
        let owners = self.fleet.owners();
        let ended_before = self.ended_gpus();
        self.measured.push(("earlier_preempted_gpus", ended_before.saturating_sub(self.finished_gpus) as f64));
        let began = Instant::now();
        for job in &owners {
            self.scheduler.submit(job).await?;
        }
        let latencies = self.latencies(&owners, std::iter::repeat(began), "owners_unbound").await;
        self.measured.push(("reclaim_p50_s", quantile(&latencies, 0.5)));
        self.measured.push(("reclaim_s", quantile(&latencies, 1.0)));
        self.settle("allocated_after_reclaim_percent", &owners).await;
        self.measured.push(("reclaimed_gpus", owners.iter().map(Job::gpus).sum::<usize>() as f64));
        self.measured.push(("preempted_gpus", (self.ended_gpus() - ended_before) as f64));
        Ok(())
    }

    /// Lets the containers of the oldest running borrower succeed.
    async fn end_oldest_job(&mut self) -> Result<()> {
        let pods = {
            let seen = self.pods.seen();
            let oldest = self.borrowers.iter().find_map(|job| Some((job, seen.complete(job)?)));
            let (job, pods) = oldest.context("no borrower runs")?;
            self.finished_gpus += job.gpus();
            pods.clone()
        };
        let patch = Patch::Merge(json!({"metadata": {"annotations": {RUNS_FOR: "0s"}}}));
        for pod in pods {
            match self.api.patch(&pod, &Default::default(), &patch).await {
                // The job was preempted just now.
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                result => drop(result?),
            }
        }
        Ok(())
    }

    /// Returns the GPUs of the borrowers' pods that were bound and are gone.
    fn ended_gpus(&self) -> usize {
        let seen = self.pods.seen();
        self.borrowers.iter().map(|job| seen.ended(job) * job.gang.gpus).sum()
    }

    /// Waits until all pods of these jobs are bound. Returns the sorted times since each job was due, in seconds. A job
    /// that is not bound in time counts with its wait so far, and under `unbound_key`.
    async fn latencies(
        &mut self,
        jobs: &[Job],
        due: impl IntoIterator<Item = Instant>,
        unbound_key: &'static str,
    ) -> Vec<f64> {
        let bound = || {
            let seen = self.pods.seen();
            Vec::from_iter(jobs.iter().map(|job| seen.bound_at(job)))
        };
        let awaited = format!("binding of all jobs of {}", jobs[0].team.name);
        if let Err(timeout) = until(&awaited, async || Ok(!bound().contains(&None))).await {
            eprintln!("{timeout}");
        }
        let bound = bound();
        let now = Instant::now();
        self.measured.push((unbound_key, bound.iter().filter(|at| at.is_none()).count() as f64));
        let times = bound.into_iter().zip(due);
        let mut latencies = Vec::from_iter(times.map(|(bound, due)| (bound.unwrap_or(now) - due).as_secs_f64()));
        latencies.sort_by(f64::total_cmp);
        latencies
    }

    /// Waits until no pod changes, and notes the share of the GPUs that complete gangs hold.
    async fn settle(&mut self, key: &'static str, owners: &[Job]) {
        let is_quiet = async || Ok(self.pods.seen().last_change.is_some_and(|at| at.elapsed() >= QUIET_TIME));
        if let Err(timeout) = until("quiet cluster", is_quiet).await {
            eprintln!("{timeout}");
            self.unsettled_phases += 1;
        }
        let seen = self.pods.seen();
        let complete = self.borrowers.iter().chain(owners).filter(|job| seen.complete(job).is_some());
        self.measured.push((key, 100.0 * complete.map(Job::gpus).sum::<usize>() as f64 / self.fleet.gpus() as f64));
    }
}
