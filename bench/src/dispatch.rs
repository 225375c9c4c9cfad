//! Jobs per second through one coordinator and three agents into three API servers, compared with a
//! plain client that creates the same Jobs over 64 connections. As in MultiKueue's own benchmark,
//! only the API servers and their etcd run: there are no controllers, so Jobs get no pods. Rounds
//! of both sides alternate, so that they run under the same conditions. Each cluster has its own
//! data, and each workload requires that of one cluster, so that all three API servers get a third
//! of the Jobs.
//!
//! The comparison runs twice: first the API servers and their etcd have half of the cores to
//! themselves, as in production, where they have their own machines. Then all processes share all
//! cores.
//!
//! On their own cores the API servers' CPU is the limit: a Job costs an API server 2.3 ms and etcd
//! 0.4 ms, from either side. Tidewater also writes a record for some 28 attempts, and its agents
//! watch their objects. It makes up for that because agents request only metadata of their objects,
//! in Protobuf (8% of a Job's cost), and skip the validation of unknown fields (4%). On shared
//! cores, the agents (2.0 ms) and the coordinator (0.7 ms) compete with the API servers. MultiKueue
//! creates about 45 suspended Jobs per second in its own benchmark on similar machines.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures_util::future::try_join_all;
use indicatif::{ProgressBar, ProgressStyle};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::api::{ListParams, PostParams};
use kube::{Api, Client};
use serde_json::{Map, json};
use testbed::{Binaries, Component, ControlPlane, FakeNodes, Settings};

use crate::clients::tidewater::Submitter;
use crate::cores::Halves;
use crate::federation::{CLUSTERS, Federation};
use crate::jobs::without_owner;
use crate::landing::gates;
use crate::result::{Figures, load_average, round, table};
use crate::usage::cpu;

/// The connections of the plain client to all API servers together.
const CONNECTIONS: usize = 64;
/// The connections over which workloads are submitted.
const SUBMITTERS: usize = 8;
/// The nodes of each cluster, with 192 cores each.
const NODES: u32 = 20;
/// The shortest interval between two counts of the Jobs. Counts are rarer while many Jobs are
/// missing, because the API server reads all Jobs from its store for each, and only Tidewater's
/// rounds need them.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The time limit of one round through Tidewater.
const TIMEOUT: Duration = Duration::from_secs(300);
const NAMESPACE: &str = "bench";
/// The number of process kinds whose CPU time is measured.
const PROCESSES: usize = 4;

/// The size of the rounds. They are long enough that the half seconds at the start and end, in
/// which not all API servers are busy, hardly matter. Six rounds of each side are needed, because
/// the speed of a shared machine can change by half within a minute: with three, identical runs
/// differed by a tenth.
struct Sizes {
    workloads: usize,
    raw: Duration,
    rounds: usize,
}

/// The result of one side.
#[derive(Default)]
struct SideResult {
    jobs: usize,
    time: Duration,
    /// CPU time of the API servers, their etcd, the agents and the coordinator.
    cpu: [Duration; PROCESSES],
}

impl SideResult {
    fn add(&mut self, other: SideResult) {
        self.jobs += other.jobs;
        self.time += other.time;
        (0..PROCESSES).for_each(|i| self.cpu[i] += other.cpu[i]);
    }

    fn per_s(&self) -> f64 {
        self.jobs as f64 / self.time.as_secs_f64().max(f64::MIN_POSITIVE)
    }

    fn cpu_ms(&self, of: usize) -> f64 {
        self.cpu[of].as_secs_f64() * 1000.0 / self.jobs.max(1) as f64
    }
}

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let sizes = match quick {
        true => Sizes { workloads: 60, raw: Duration::from_secs(1), rounds: 1 },
        false => Sizes { workloads: 5_000, raw: Duration::from_secs(15), rounds: 6 },
    };
    let program = crate::built::tidewater()?;
    let load_before = load_average();
    let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let bar = ProgressBar::new(4 * sizes.rounds as u64 + 2);
    bar.set_style(ProgressStyle::with_template("{msg:40} {bar:40} {pos}/{len} {elapsed}")?);
    let measured = runtime.block_on(measure(&program, folder.path(), &sizes, &bar))?;
    bar.finish_and_clear();
    let mut figures = figures(&measured, load_before);
    runtime.block_on(gates::add_rate(&mut figures, &program, folder.path(), quick))?;
    Ok(figures)
}

/// The results of both sides under the same condition.
#[derive(Default)]
struct Comparison {
    ours: SideResult,
    raw: SideResult,
}

struct Measured {
    /// The API servers and etcd have their own cores. `None` on a machine with one core.
    separate_cores: Option<Comparison>,
    /// The number of these cores.
    server_cores: usize,
    /// All processes share all cores.
    shared: Comparison,
    /// The numbers of Jobs, Services and attempt records that agents created.
    created: [usize; 3],
}

/// The running processes, and their addresses.
struct Setup<'a> {
    clients: Vec<Client>,
    http: std::net::SocketAddr,
    /// API servers, their etcd, agents, coordinator.
    processes: [Vec<u32>; PROCESSES],
    sizes: &'a Sizes,
    bar: &'a ProgressBar,
}

impl Setup<'_> {
    fn step(&self, what: String) {
        self.bar.set_message(what);
        self.bar.inc(1);
    }

    fn cpu_times(&self) -> [Duration; PROCESSES] {
        std::array::from_fn(|of| self.processes[of].iter().map(|pid| cpu(*pid)).sum())
    }

    /// Alternates between rounds of both sides.
    async fn rounds(&self, condition: &str, manifest: &Job) -> Result<Comparison> {
        let mut comparison = Comparison::default();
        for number in 0..self.sizes.rounds {
            for is_ours in [true, false] {
                self.step(format!("{}, {condition}", if is_ours { "through Tidewater" } else { "raw" }));
                let (before, name) = (self.cpu_times(), format!("{}-{number}", condition.replace(' ', "-")));
                let (jobs, time) = match is_ours {
                    true => ours(&self.clients, self.http, &name, self.sizes.workloads).await?,
                    false => raw(&self.clients, manifest, &name, self.sizes.raw).await?,
                };
                let after = self.cpu_times();
                let cpu = std::array::from_fn(|i| after[i].saturating_sub(before[i]));
                let side = if is_ours { &mut comparison.ours } else { &mut comparison.raw };
                side.add(SideResult { jobs, time, cpu });
            }
        }
        Ok(comparison)
    }
}

async fn measure(program: &Path, folder: &Path, sizes: &Sizes, bar: &ProgressBar) -> Result<Measured> {
    bar.set_message("API servers start");
    let binaries = Binaries::provide(&Settings::api_only("").tools(), &|line| bar.println(line))?;
    let starts = CLUSTERS.map(|name| start(&binaries, folder.join(name)));
    let planes = try_join_all(starts).await?;
    let clients: Vec<Client> = planes.iter().map(ControlPlane::client).collect();
    let mut federation = Federation::start_replicas(program, folder, 1).await?;
    let kubeconfigs: Vec<_> = planes.iter().map(ControlPlane::kubeconfig).collect();
    federation.start_kubernetes_agents(&kubeconfigs).await?;
    let of = |component| planes.iter().filter_map(|plane| Some(plane.process(component)?.pid()? as u32)).collect();
    let (servers, stores) = (of(Component::ApiServer), of(Component::Etcd));
    let processes = [servers, stores, federation.agents(), federation.processes()];
    let setup = Setup { clients, http: federation.replicas[0].http, processes, sizes, bar };

    let (separate_cores, server_cores, shared) = match both_conditions(&setup).await {
        Ok(both_conditions) => both_conditions,
        Err(error) => return Err(error.context(format!("{}dispatch broke off", federation.ended_agents()))),
    };
    setup.step("counting".to_owned());
    let mut created = [0; 3];
    for client in &setup.clients {
        created[0] += Api::<Job>::namespaced(client.clone(), NAMESPACE).list_metadata(&all()).await?.items.len();
        created[1] += Api::<Service>::namespaced(client.clone(), NAMESPACE).list_metadata(&all()).await?.items.len();
        created[2] +=
            Api::<ConfigMap>::namespaced(client.clone(), "tidewater").list_metadata(&all()).await?.items.len();
    }
    drop(federation);
    planes.into_iter().for_each(ControlPlane::stop);
    Ok(Measured { separate_cores, server_cores, shared, created })
}

/// Measures both conditions. Returns the result with separate cores if there are enough, the number
/// of those cores, and the result with shared cores.
async fn both_conditions(setup: &Setup<'_>) -> Result<(Option<Comparison>, usize, Comparison)> {
    make_data(setup.http).await?;
    setup.step("warm-up".to_owned());
    ours(&setup.clients, setup.http, "warm", setup.sizes.workloads.div_ceil(20)).await?;
    let manifest = job_of_agent(&setup.clients).await?;
    let (halves, mut separate_cores) = (Halves::of_this_machine()?, None);
    if let Some(halves) = &halves {
        let [servers, stores, agents, coordinator] = &setup.processes;
        let (servers, others) = ([&servers[..], stores].concat(), [&agents[..], coordinator].concat());
        halves.part(&servers, &others)?;
        separate_cores = Some(setup.rounds("servers apart", &manifest).await?);
        halves.join(&servers, &others)?;
    }
    let shared = setup.rounds("cores shared", &manifest).await?;
    Ok((separate_cores, halves.map_or(0, |halves| halves.first_count), shared))
}

fn all() -> ListParams {
    ListParams::default().labels("app.kubernetes.io/managed-by=tidewater")
}

/// Starts an API server with ready nodes that have no kubelets.
async fn start(binaries: &Binaries, folder: std::path::PathBuf) -> Result<ControlPlane> {
    let plane = ControlPlane::start(binaries, Settings::api_only(folder)).await?;
    let client = plane.client();
    crate::nodes::make(&client, &FakeNodes { gpus: 0, ..FakeNodes::h100("cpu", NODES) }, || ()).await?;
    for name in ["tidewater", NAMESPACE] {
        testbed::make_namespace(&client, name).await?;
    }
    Ok(plane)
}

/// Submits this number of workloads at once, and waits until each has a Job.
async fn ours(
    clients: &[Client],
    http: std::net::SocketAddr,
    name: &str,
    workloads: usize,
) -> Result<(usize, Duration)> {
    let before = counted(clients).await?;
    let began = Instant::now();
    let submit = try_join_all((0..SUBMITTERS).map(|part| async move {
        let mut submitter = Submitter::connect(http, String::new()).await?;
        for number in (part..workloads).step_by(SUBMITTERS) {
            let cluster = CLUSTERS[number / SUBMITTERS % CLUSTERS.len()];
            submitter.post(&workload(&format!("w-{name}-{number}"), cluster)).await?;
        }
        anyhow::Ok(())
    }));
    let watch = async {
        let mut there = 0;
        while there < workloads {
            if began.elapsed() > TIMEOUT {
                bail!("{there} of {workloads} Jobs after {TIMEOUT:?}");
            }
            tokio::time::sleep(pause(there, workloads, began.elapsed())).await;
            there = counted(clients).await?.saturating_sub(before);
        }
        Ok(began.elapsed())
    };
    let (_, time) = tokio::try_join!(submit, watch)?;
    Ok((workloads, time))
}

/// Returns the time until the next count: a quarter of the estimated remaining time.
fn pause(there: usize, of: usize, since: Duration) -> Duration {
    let left = of.saturating_sub(there) as f64 / there.max(1) as f64;
    since.mul_f64(left / 4.0).clamp(POLL_INTERVAL, 20 * POLL_INTERVAL)
}

/// Creates a data location for each cluster that only this cluster has.
async fn make_data(http: std::net::SocketAddr) -> Result<()> {
    let client = access::client::plain().build()?;
    for cluster in CLUSTERS {
        let data = json!({
            "apiVersion": "tidewater.dev/v1", "kind": "DataLocation",
            "metadata": {"name": data_of(cluster)}, "spec": {"size": "1Ti", "clusters": [cluster]},
        });
        let url = format!("http://{http}/apis/tidewater.dev/v1/datalocations");
        let answer = client.post(url).json(&data).send().await?;
        if !answer.status().is_success() {
            bail!("data for {cluster} is refused: {}", answer.text().await?);
        }
    }
    Ok(())
}

fn data_of(cluster: &str) -> String {
    format!("in-{cluster}")
}

fn workload(name: &str, cluster: &str) -> String {
    let group = json!({"name": "main", "count": 1, "cpu": "10m", "memory": "16Mi"});
    let data = json!([{"name": data_of(cluster), "require": true}]);
    json!({
        "apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": name},
        "spec": {
            "batch": {"image": "none", "command": ["true"], "groups": [group]},
            "data": data,
        },
    })
    .to_string()
}

/// The plain client: each connection creates one Job after another, on alternating API servers.
async fn raw(clients: &[Client], manifest: &Job, name: &str, time: Duration) -> Result<(usize, Duration)> {
    let began = Instant::now();
    let tasks = (0..CONNECTIONS).map(|connection| {
        let jobs: Api<Job> = Api::namespaced(clients[connection % clients.len()].clone(), NAMESPACE);
        let (mut job, name) = (manifest.clone(), name.to_owned());
        tokio::spawn(async move {
            let mut created = 0;
            while began.elapsed() < time {
                job.metadata.name = Some(format!("raw-{name}-{connection}-{created}"));
                jobs.create(&PostParams::default(), &job).await?;
                created += 1;
            }
            anyhow::Ok(created)
        })
    });
    let mut created = 0;
    for task in tasks.collect::<Vec<_>>() {
        created += task.await??;
    }
    Ok((created, began.elapsed()))
}

/// Returns a Job that an agent created, as a template for the plain client.
async fn job_of_agent(clients: &[Client]) -> Result<Job> {
    for client in clients {
        let jobs: Api<Job> = Api::namespaced(client.clone(), NAMESPACE);
        let Some(job) = jobs.list(&all().limit(1)).await?.items.pop() else { continue };
        return Ok(without_owner(job));
    }
    bail!("no agent has made a Job")
}

async fn counted(clients: &[Client]) -> Result<usize> {
    let counts = try_join_all(clients.iter().map(count)).await?;
    Ok(counts.into_iter().sum())
}

/// Returns the number of Jobs. The API server counts them, and sends only one.
async fn count(client: &Client) -> Result<usize> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), NAMESPACE);
    let page = jobs.list_metadata(&ListParams::default().limit(1)).await?;
    Ok(page.items.len() + page.metadata.remaining_item_count.unwrap_or(0) as usize)
}

/// Keys without a prefix are the results with separate cores, if there are any.
fn figures(measured: &Measured, load_before: f64) -> Figures {
    let Measured { separate_cores, server_cores, shared, created } = measured;
    // Agents also create records of attempts.
    let objects = created.iter().sum::<usize>() as f64 / created[0].max(1) as f64;
    let columns =
        ["", "Jobs a second", "objects a second", "CPU ms a Job: API servers", "etcd", "agents", "coordinator"];
    let mut table = table(&columns);
    let mut figures = Map::new();
    figures.insert("jobs".to_owned(), json!(shared.ours.jobs));
    figures.insert("objects_for_a_job".to_owned(), json!(round(objects)));
    figures.insert("load_before".to_owned(), json!(round(load_before)));
    figures.insert("server_cores".to_owned(), json!(server_cores));
    let prefix = if separate_cores.is_some() { "shared_" } else { "" };
    let conditions = [(separate_cores.as_ref(), "API servers apart", ""), (Some(shared), "cores shared", prefix)];
    for (comparison, condition, prefix) in
        conditions.into_iter().filter_map(|(comparison, c, p)| Some((comparison?, c, p)))
    {
        let Comparison { ours, raw } = comparison;
        for (name, side, objects) in [("through Tidewater", ours, objects), ("raw, 64 connections", raw, 1.0)] {
            let rates = [side.per_s(), side.per_s() * objects].map(|rate| format!("{rate:.0}"));
            let cpu = (0..PROCESSES).map(|of| format!("{:.2}", side.cpu_ms(of)));
            table.add_row([format!("{name}, {condition}")].into_iter().chain(rates).chain(cpu));
        }
        let mut put = |key: &str, value: f64| figures.insert(format!("{prefix}{key}"), json!(round(value)));
        put("ours_per_s", ours.per_s());
        put("raw_per_s", raw.per_s());
        put("ours_of_raw", ours.per_s() / raw.per_s());
        put("ours_objects_per_s", ours.per_s() * objects);
        put("objects_of_raw", ours.per_s() * objects / raw.per_s());
        for (key, of) in [("servers", 0), ("etcd", 1), ("agents", 2), ("coordinator", 3)] {
            put(&format!("ours_{key}_cpu_ms"), ours.cpu_ms(of));
            put(&format!("raw_{key}_cpu_ms"), raw.cpu_ms(of));
        }
    }
    Figures { table, json: figures }
}
