//! Lost work: preempts training loops and a Ray Train job that take 15 s to save, and compares the last
//! step of each first attempt with the step from which the second resumes. The jobs are those of `examples/`.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use crate::federation::Federation;
use crate::result::{Figures, load_average, quantile, round, table};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");
const STEP_S: f64 = 0.1;
/// The time limit of each wait. The first start of Ray installs it.
const PATIENCE: Duration = Duration::from_secs(600);

/// A preempted job.
struct Preempted {
    lost_s: f64,
    /// The time from the preemption until its capacity was free.
    stop_s: f64,
    was_killed: bool,
}

struct Run<'a> {
    federation: &'a Federation,
    client: reqwest::Client,
    folder: &'a Path,
    save_s: u64,
}

/// Preempts the loops in rounds, and then the Ray job.
pub fn run(quick: bool) -> Result<Figures> {
    let (rounds, at_once, save_s) = if quick { (1, 2, 1) } else { (10, 10, 15) };
    let program = crate::built::tidewater()?;
    let load_before = load_average();
    let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (loops, ray) = runtime.block_on(async {
        let mut federation = Federation::start(&program, folder.path()).await?;
        federation.start_agents().await?;
        let client = access::client::plain().build()?;
        let run = Run { federation: &federation, client, folder: folder.path(), save_s };
        // Each round is preempted once the one before has saved.
        let rounds = (0..rounds).map(async |number| {
            tokio::time::sleep(Duration::from_secs(number * (save_s + 2))).await;
            run.preempt(&format!("loops-{number}"), at_once, "resume_loop.py").await
        });
        let loops: Vec<Preempted> = try_join_all(rounds).await?.into_iter().flatten().collect();
        let ray = if quick { vec![] } else { run.preempt("ray", 1, "resume_ray.py").await? };
        anyhow::Ok((loops, ray))
    })?;
    Ok(figures(&loops, &ray, load_before))
}

impl Run<'_> {
    /// Fills a new pool with jobs, and submits one that needs all of it.
    async fn preempt(&self, pool: &str, jobs: u64, program: &str) -> Result<Vec<Preempted>> {
        let is_ray = program.contains("ray");
        let cpu = format!("{}m", jobs * 200);
        let limits = json!({"preemptionWithin": "byPriority", "resources": {"cpu": {"limit": cpu}}});
        self.create("resourcepools", "ResourcePool", pool, limits).await?;
        let names: Vec<String> = (0..jobs).map(|number| format!("{pool}-{number}")).collect();
        for name in &names {
            let folder = self.folder.join(name);
            std::fs::create_dir(&folder)?;
            let command = format!("python3 '{EXAMPLES}/{program}' . 1000000 {STEP_S} {} && echo done", self.save_s);
            let mut spec = json!({"pool": pool, "workingDir": folder, "gracePeriod": "1m"});
            let member = json!({"cpu": "100m", "memory": "2Gi"});
            match is_ray {
                true => spec["ray"] = json!({"entrypoint": command, "head": member, "workers": [member]}),
                false => spec["batch"] = batch(&command, "200m"),
            }
            self.create(WORKLOADS, "Workload", name, spec).await?;
        }
        try_join_all(names.iter().map(|name| self.step(name, &[1], "finished step "))).await?;
        let urgent = json!({"pool": pool, "priority": 1, "batch": batch("true", &cpu)});
        self.create(WORKLOADS, "Workload", &format!("{pool}-urgent"), urgent).await?;
        try_join_all(names.iter().map(|name| self.measure(name))).await
    }

    async fn measure(&self, name: &str) -> Result<Preempted> {
        // The second attempt may be preempted again before it prints anything.
        let resumed = self.step(name, &[2, 3], "starting after step ").await?;
        let stopped = self.step(name, &[1], "finished step ").await?;
        let cancelled = self.client.post(self.url(&format!("{WORKLOADS}/{name}/cancel?now=true"))).send().await?;
        let workload: Value = serde_json::from_str(&cancelled.error_for_status()?.text().await?)?;
        let attempt = &workload["status"]["attempts"][0];
        let later = workload["status"]["attempts"].as_array().into_iter().flatten().skip(1);
        let is_killed_later =
            later.filter(|later| later["stop"]["gracePeriod"] != "0s").any(|later| later["stop"]["killed"] == true);
        let time = |at: &Value| anyhow::Ok(humantime::parse_rfc3339(at.as_str().context("the stop has no time")?)?);
        Ok(Preempted {
            lost_s: stopped.saturating_sub(resumed) as f64 * STEP_S,
            stop_s: time(&attempt["endedAt"])?.duration_since(time(&attempt["stop"]["requestedAt"])?)?.as_secs_f64(),
            was_killed: attempt["stop"]["killed"] != false || is_killed_later,
        })
    }

    /// Waits for a text in the log of one of these attempts, and returns the number after its last occurrence.
    async fn step(&self, name: &str, attempts: &[u32], text: &str) -> Result<u64> {
        let began = Instant::now();
        loop {
            for attempt in attempts {
                let path = format!("/logs/default/{name}?attempt={attempt}");
                let log = self.federation.get(self.federation.replicas[0].http, &path).await.unwrap_or_default();
                let digits =
                    log.rsplit_once(text).and_then(|(_, rest)| rest.split(|c: char| !c.is_ascii_digit()).next());
                if let Some(number) = digits.and_then(|digits| digits.parse().ok()) {
                    return Ok(number);
                }
                ensure!(began.elapsed() < PATIENCE, "attempt {attempt} of {name} has not printed {text:?}: {log}");
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn create(&self, path: &str, kind: &str, name: &str, spec: Value) -> Result<()> {
        let object = json!({"apiVersion": "tidewater.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec});
        let request = self.client.post(self.url(path)).header("content-type", "application/json");
        let response = request.body(object.to_string()).send().await?;
        ensure!(response.status().is_success(), "{kind} {name} is rejected: {}", response.text().await?);
        Ok(())
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}/apis/tidewater.dev/v1/{path}", self.federation.replicas[0].http)
    }
}

const WORKLOADS: &str = "namespaces/default/workloads";

fn batch(command: &str, cpu: &str) -> Value {
    json!({"command": ["sh", "-c", command], "groups": [{"cpu": cpu, "memory": "64Mi"}]})
}

fn figures(loops: &[Preempted], ray: &[Preempted], load_before: f64) -> Figures {
    let p99 = |jobs: &[&Preempted], value: fn(&Preempted) -> f64| {
        let mut values: Vec<f64> = jobs.iter().map(|job| value(job)).collect();
        values.sort_by(f64::total_cmp);
        round(quantile(&values, 0.99))
    };
    let mut table = table(&["jobs", "preempted", "lost work, p99 (s)", "time to stop, p99 (s)", "killed"]);
    let mut json = serde_json::Map::from_iter([("load_before".to_owned(), json!(load_before))]);
    let groups: [(&str, &str, Vec<&Preempted>); 3] = [
        ("loops", "loops_", loops.iter().collect()),
        ("Ray Train", "ray_", ray.iter().collect()),
        ("all", "", loops.iter().chain(ray).collect()),
    ];
    for (name, prefix, jobs) in groups.into_iter().filter(|(.., jobs)| !jobs.is_empty()) {
        let row = [
            ("preempted", json!(jobs.len())),
            ("lost_work_p99_s", json!(p99(&jobs, |job| job.lost_s))),
            ("stop_p99_s", json!(p99(&jobs, |job| job.stop_s))),
            ("killed", json!(jobs.iter().filter(|job| job.was_killed).count())),
        ];
        table.add_row(std::iter::once(name.to_owned()).chain(row.iter().map(|(_, value)| value.to_string())));
        json.extend(row.map(|(key, value)| (format!("{prefix}{key}"), value)));
    }
    Figures { table, json }
}
