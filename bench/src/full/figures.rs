//! The results of one run of `bench full`. Whatever has not happened by its end counts with the time until then,
//! which is above every target.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, stream};
use serde_json::{Value, json};

use super::history::Verdict;
use super::jobs::{Part, number_of};
use super::load::Load;
use super::phases::{Phase, Phases};
use super::runtime::Runtime;
use super::{GRACE, RECLAIM_DELAY};
use crate::federation::Federation;
use crate::result::{quantile, round};

/// The time limit for reading the timelines of all victims.
const READ_TIMEOUT: Duration = Duration::from_secs(20);
const CONCURRENT_READS: usize = 16;

pub async fn of(federation: &Federation, load: Load, phases: &Phases, idle: &Phase) -> Value {
    let now = Instant::now();
    let runtime = load.runtime.into_inner();
    let probes = load.probes.into_inner();
    let history = &runtime.history;
    let mut figures = of_phase(&runtime, &probes, &phases.steady, now);
    figures["during_reclaim"] = of_phase(&runtime, &probes, &phases.reclaim, now);
    figures["idle_leader_cpu_percent_of_core"] = json!(percent_of_core(idle.leader_cpu, idle));
    figures["starts_while_idle"] = json!(history.runs.iter().filter(|run| idle.time.contains(&run.started)).count());

    let starts = || phases.owed.clone().map(|job| history.first_start(job));
    let excess = |start: Option<Instant>| {
        (start.unwrap_or(now) - phases.reclaim.time.start).as_secs_f64() - (RECLAIM_DELAY + GRACE).as_secs_f64()
    };
    figures["reclaim_excess_s"] = json!(quantile_of(starts().map(excess), 1.0));
    figures["reclaim_excess_p50_s"] = json!(quantile_of(starts().map(excess), 0.5));
    figures["owed_unbound"] = json!(starts().filter(Option::is_none).count());

    let is_victim = |run: &usize| history.runs[*run].preempted.is_some_and(|at| at < phases.reclaim.time.end);
    let victims: Vec<usize> = (0..history.runs.len()).filter(is_victim).collect();
    let reads = stream::iter(&victims).map(|run| verdict(federation, load.leader, &runtime, *run));
    let reads = reads.buffer_unordered(CONCURRENT_READS).take_until(tokio::time::sleep(READ_TIMEOUT));
    let verdicts: Vec<Verdict> = reads.filter_map(std::future::ready).collect().await;
    let count = |wanted| verdicts.iter().filter(|verdict| **verdict == wanted).count();
    figures["preemptions"] = json!(victims.len());
    let used = count(Verdict::Used) + count(Verdict::UsedQuota) + count(Verdict::UsedForMove);
    figures["wasted_preemptions"] = json!(victims.len() - used);
    figures["details"] = json!({
        "preemptor_used_only_quota": count(Verdict::UsedQuota),
        "used_by_moved_job": count(Verdict::UsedForMove),
        "preemptor_not_bound": count(Verdict::NotBound),
        "preemptor_bound_elsewhere": count(Verdict::BoundElsewhere),
        "preemptor_unknown": victims.len() - verdicts.len(),
        "running_at_end": history.runs.iter().filter(|run| run.ended.is_none()).count(),
        "rejected_launches": runtime.agents.rejected(),
        "elections": phases.elections,
    });
    figures
}

fn of_phase(runtime: &Runtime, probes: &[(usize, Instant)], phase: &Phase, now: Instant) -> Value {
    let history = &runtime.history;
    let length = phase.time.end - phase.time.start;
    let ms = |time: Duration| time.as_secs_f64() * 1000.0;
    let probes = || probes.iter().filter(|(_, due)| phase.time.contains(due));
    let submitted = || probes().map(|(job, due)| ms(history.first_start(*job).unwrap_or(now) - *due));
    let busy = || history.runs.iter().filter(|run| runtime.jobs[run.job].part == Part::Busy);
    let freed = || busy().filter_map(|run| run.freed_to_bound(&phase.time, now)).map(ms);
    json!({
        "submit_to_bound_p50_ms": quantile_of(submitted(), 0.5),
        "submit_to_bound_p99_ms": quantile_of(submitted(), 0.99),
        "probes_unbound": probes().filter(|(job, _)| history.first_start(*job).is_none()).count(),
        "freed_to_bound_p50_ms": quantile_of(freed(), 0.5),
        "freed_to_bound_p99_ms": quantile_of(freed(), 0.99),
        "ends_per_s": round(freed().count() as f64 / length.as_secs_f64()),
        "allocated_percent": round(phase.allocated.iter().sum::<f64>() / phase.allocated.len() as f64),
        "queued_min": phase.queued.iter().min(),
        "queued_max": phase.queued.iter().max(),
        "leader_cpu_percent_of_core": percent_of_core(phase.leader_cpu, phase),
        "bench_cpu_percent_of_core": percent_of_core(phase.bench_cpu, phase),
    })
}

fn percent_of_core(cpu: Duration, phase: &Phase) -> f64 {
    round(100.0 * cpu.div_duration_f64(phase.time.end - phase.time.start))
}

fn quantile_of(values: impl Iterator<Item = f64>, of: f64) -> Option<f64> {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    (!values.is_empty()).then(|| round(quantile(&values, of)))
}

/// Judges a preemption by the job that the victim's timeline names. Returns `None` if that can't be read.
async fn verdict(federation: &Federation, leader: SocketAddr, runtime: &Runtime, victim: usize) -> Option<Verdict> {
    let job = runtime.history.runs[victim].job;
    let (_, attempt) = runtime.attempts[victim];
    let path = format!("/apis/tidewater.dev/v1/namespaces/bench/workloads/w{job}?consistency=stale");
    let workload = federation.get(leader, &path).await.ok()?;
    let (_, rest) = workload.split_once(&format!("attempt {} is preempted by bench/", attempt.number))?;
    let preemptor = number_of(rest.split(' ').next()?)?;
    Some(match runtime.history.verdict(victim, preemptor) {
        Verdict::BoundElsewhere if runtime.jobs[job].pool == runtime.jobs[preemptor].pool => Verdict::UsedQuota,
        verdict => verdict,
    })
}
