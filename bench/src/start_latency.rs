//! The time from submission to the first output of a container on a real node, compared with the
//! same Job from a plain client. Both alternate, one container at a time, so that they run under
//! the same conditions. Each container sends its name over TCP first, because a kubelet reports the
//! start time only in whole seconds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use k8s_openapi::api::batch::v1::Job;
use kube::api::{DeleteParams, ListParams, PostParams};
use kube::{Api, Client};
use serde_json::{Map, json};
use testbed::{Binaries, ControlPlane, Image, Images, NodeSettings, Settings};
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

use crate::clients::tidewater::Submitter;
use crate::federation::Federation;
use crate::jobs::without_owner;
use crate::landing::gates;
use crate::result::{Figures, load_average, quantile, round, table};

const NAMESPACE: &str = "bench";
/// The time limit for a container to send its name.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two containers, in which the last one is cleaned up.
const PAUSE: Duration = Duration::from_millis(1_500);
/// The first pairs aren't measured, because their caches are cold.
const WARM_UP: usize = 3;

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let pairs = if quick { 2 } else { 30 };
    let program = crate::built::tidewater()?;
    testbed::node::check()?;
    let load_before = load_average();
    let folder = tempfile::tempdir_in(program.parent().context("a program lies in a folder")?)?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let (mut ours, mut plain) = runtime.block_on(measure(&program, folder.path(), pairs))?;
    let mut shown = table(&["from submission to the container's first word", "p50, ms", "p90, ms"]);
    let mut figures = Map::new();
    let mut of = |name: &str, key: &str, waits: &mut Vec<f64>| {
        waits.sort_by(f64::total_cmp);
        let (half, most) = (quantile(waits, 0.5), quantile(waits, 0.9));
        shown.add_row([name.to_owned(), format!("{half:.0}"), format!("{most:.0}")]);
        figures.insert(format!("{key}_p50_ms"), json!(round(half)));
        figures.insert(format!("{key}_p90_ms"), json!(round(most)));
        half
    };
    let through = of("through Tidewater", "ours", &mut ours);
    let alone = of("the same Job, plainly created", "plain", &mut plain);
    shown.add_row(["added (aim: 50)".to_owned(), format!("{:.0}", through - alone), String::new()]);
    figures.insert("added_p50_ms".into(), json!(round(through - alone)));
    figures.insert("pairs".into(), json!(pairs));
    figures.insert("load_before".into(), json!(round(load_before)));
    let mut figures = Figures { table: shown, json: figures };
    runtime.block_on(gates::add_latency(&mut figures, &program, folder.path(), quick))?;
    Ok(figures)
}

async fn measure(program: &Path, folder: &Path, pairs: usize) -> Result<(Vec<f64>, Vec<f64>)> {
    let bar = ProgressBar::new((pairs + WARM_UP) as u64);
    bar.set_style(ProgressStyle::with_template("{msg:28} {bar:40} {pos}/{len} {elapsed}")?);
    bar.set_message("the real node starts");
    let images = Images::provide(&[Image::Batch], &|line| bar.println(line))?;
    let settings = Settings::with_real_node(folder.join("plane"), NodeSettings::new(images));
    let binaries = Binaries::provide(&settings.tools(), &|line| bar.println(line))?;
    let plane = ControlPlane::start(&binaries, settings).await?;
    let client = plane.client();
    testbed::make_namespace(&client, NAMESPACE).await?;
    let mut federation = Federation::start_replicas(program, folder, 1).await?;
    federation.start_kubernetes_agents(&[plane.kubeconfig()]).await?;
    let host = plane.link().context("a real node has a link")?.host();
    let mut listener = StartListener::open(SocketAddr::from((host, 0))).await?;

    bar.set_message("submitted and created in turn");
    let mut submitter = Submitter::connect(federation.replicas[0].http, String::new()).await?;
    let jobs: Api<Job> = Api::namespaced(client.clone(), NAMESPACE);
    let (mut ours, mut plain, mut manifest) = (vec![], vec![], None);
    for number in 0..pairs + WARM_UP {
        let name = format!("ours-{number}");
        let began = Instant::now();
        submitter.post(&workload(&name, listener.address)).await?;
        if number == 0 {
            manifest = Some(job_of_agent(&client).await?);
        }
        let duration = listener.wait_for(&name, began).await?;
        tokio::time::sleep(PAUSE).await;
        let name = format!("plain-{number}");
        let job = renamed(manifest.clone().context("the first was submitted")?, &name, listener.address)?;
        let plainly = Instant::now();
        jobs.create(&PostParams::default(), &job).await?;
        let alone = listener.wait_for(&name, plainly).await?;
        jobs.delete(&name, &DeleteParams::background()).await?;
        if number >= WARM_UP {
            ours.push(duration);
            plain.push(alone);
        }
        tokio::time::sleep(PAUSE).await;
        bar.inc(1);
    }
    bar.finish_and_clear();
    drop(federation);
    plane.end()?;
    Ok((ours, plain))
}

/// A listener to which containers send their names.
pub struct StartListener {
    pub address: SocketAddr,
    received: mpsc::Receiver<(String, Instant)>,
    starts: BTreeMap<String, Instant>,
}

impl StartListener {
    pub async fn open(address: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind(address).await?;
        let address = listener.local_addr()?;
        let (sender, received) = mpsc::channel(16);
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let at = Instant::now();
                let mut name = String::new();
                // An incomplete name matches no container.
                let _ = tokio::time::timeout(Duration::from_secs(5), stream.read_to_string(&mut name)).await;
                if sender.send((name.trim().to_owned(), at)).await.is_err() {
                    return;
                }
            }
        });
        Ok(Self { address, received, starts: BTreeMap::new() })
    }

    /// Returns the time in ms until this container sent its name.
    pub async fn wait_for(&mut self, name: &str, since: Instant) -> Result<f64> {
        while !self.starts.contains_key(name) {
            let received = tokio::time::timeout(TIMEOUT, self.received.recv()).await;
            let (who, at) =
                received.with_context(|| format!("{name} has not started"))?.context("the door is closed")?;
            self.starts.insert(who, at);
        }
        let at = self.starts.remove(name).context("just heard")?;
        Ok(at.duration_since(since).as_secs_f64() * 1000.0)
    }
}

pub fn command(name: &str, listener: SocketAddr) -> Vec<String> {
    let sender = format!("echo {name} | nc -w 2 {} {}", listener.ip(), listener.port());
    ["sh", "-c", &sender].map(str::to_owned).into()
}

fn workload(name: &str, listener: SocketAddr) -> String {
    let group = json!({"name": "main", "count": 1, "cpu": "10m", "memory": "16Mi"});
    json!({
        "apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": name},
        "spec": {"batch": {"image": Image::Batch.reference(), "command": command(name, listener), "groups": [group]}},
    })
    .to_string()
}

/// Returns the Job that the agent created for the first workload, before a controller changes it.
async fn job_of_agent(client: &Client) -> Result<Job> {
    let jobs: Api<Job> = Api::namespaced(client.clone(), NAMESPACE);
    let ours = ListParams::default().labels("app.kubernetes.io/managed-by=tidewater");
    let began = Instant::now();
    loop {
        if let Some(job) = jobs.list(&ours).await?.items.pop() {
            return Ok(job);
        }
        ensure!(began.elapsed() < TIMEOUT, "no agent has made a Job");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Returns the same Job with another name, and without the agent's ownership. Controllers create
/// its pods here, which no agent may take for those of an attempt.
fn renamed(job: Job, name: &str, listener: SocketAddr) -> Result<Job> {
    let mut job = without_owner(job);
    job.metadata.name = Some(name.to_owned());
    let spec = job.spec.get_or_insert_default();
    let pods = spec.template.metadata.get_or_insert_default().labels.get_or_insert_default();
    pods.insert("app.kubernetes.io/managed-by".to_owned(), "benchmark".to_owned());
    for labels in [pods, job.metadata.labels.get_or_insert_default()] {
        labels.retain(|label, _| !label.starts_with("tidewater.dev/"));
    }
    let pod = spec.template.spec.get_or_insert_default();
    let [container] = &mut pod.containers[..] else { bail!("a Job of one container") };
    container.command = Some(command(name, listener));
    Ok(job)
}
