//! Gangs on clusters that grow from zero, with the real Karpenter, scheduler and controllers. Nodes are simulated, and
//! boot in ten seconds. Everything runs in a network namespace of its own.

mod karpenter;

use std::collections::BTreeSet;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::batch::v1::Job;
use kube::Api;
use serde_json::{Map, Value, json};
use testbed::Binaries;

use self::karpenter::{BOOT_TIME, Cloud, NAMESPACE};
use crate::clients::tidewater::Submitter;
use crate::federation::{CLUSTERS, Federation};
use crate::objects::until;
use crate::result::{Figures, load_average, quantile, round, table};

/// The variable with the measured program, which is set inside the network namespace.
const PROGRAM: &str = "TIDEWATER_BENCH_PROGRAM";
const NODES: usize = 8;
const STOCK: u32 = 32;
/// The time after which a cluster that has not delivered is given up.
const DEADLINE: Duration = Duration::from_secs(45);
/// How long Karpenter gets to evict pods. It confirms each consolidation after 15 s.
const CONSOLIDATION: Duration = Duration::from_secs(60);
const TIMEOUT: Duration = Duration::from_secs(240);
const RUNS_FOR: (&str, &str) = ("testbed.tidewater.dev/runs-for", "1h");

/// Runs the benchmark.
pub fn run(quick: bool) -> Result<Figures> {
    let binaries = karpenter::programs()?;
    let Some(program) = std::env::var_os(PROGRAM).map(PathBuf::from) else {
        let mut isolated = Command::new("unshare");
        isolated.args(["--net", "--map-root-user", "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"]);
        isolated
            .arg(std::env::current_exe()?)
            .args(std::env::args_os().skip(1))
            .env(PROGRAM, crate::built::tidewater()?);
        return Err(isolated.exec()).context("can't run `unshare`");
    };
    let folder = tempfile::tempdir_in(program.parent().context("the program has no folder")?)?;
    let bench = Bench { binaries, program, folder: folder.path() };
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let mut json = Map::new();
    json.insert("load_before".into(), json!(round(load_average())));
    json.insert("boot_s".into(), json!(BOOT_TIME.as_secs()));
    let mut plain = vec![];
    let mut ours = vec![];
    for round in 0..if quick { 1 } else { 3 } {
        plain.push(runtime.block_on(bench.plain_start(&format!("plain-{round}")))?);
        ours.push(runtime.block_on(bench.start(&format!("ours-{round}")))?);
    }
    for (key, times) in [("plain_starts_s", &plain), ("starts_s", &ours)] {
        json.insert(key.into(), times.iter().copied().map(round).collect());
    }
    let [plain, ours] = [plain, ours].map(|mut times| {
        times.sort_by(f64::total_cmp);
        quantile(&times, 0.5)
    });
    let (surplus, evicted) = runtime.block_on(bench.kills_and_consolidation())?;
    let (fallback, left) = runtime.block_on(bench.fallback())?;
    let mut table = table(&["", "measured", "target"]);
    for (key, value, target) in [
        ("plain_start_s", json!(round(plain)), String::new()),
        ("start_s", json!(round(ours)), String::new()),
        ("added_s", json!(round(ours - plain)), "5".into()),
        ("surplus_nodes", json!(surplus), "0".into()),
        ("gangs_evicted", json!(evicted), "0".into()),
        (
            "second_cluster_start_s",
            json!(round(fallback)),
            (DEADLINE + BOOT_TIME).as_secs().saturating_add(10).to_string(),
        ),
        ("first_cluster_nodes_left", json!(left), "0".into()),
    ] {
        table.add_row([key.to_owned(), value.to_string(), target]);
        json.insert(key.into(), value);
    }
    Ok(Figures { table, json })
}

async fn until_running(cloud: &Cloud, pods: usize) -> Result<BTreeSet<String>> {
    until(&format!("{pods} running pods"), async || Ok(cloud.running().await?.len() == pods)).await?;
    cloud.running().await
}

fn job(name: &str, members: usize, gpus: u32) -> Value {
    let containers =
        json!([{"name": "main", "image": "none", "resources": {"limits": {"nvidia.com/gpu": gpus, "cpu": 8}}}]);
    let template = json!({
        "metadata": {"annotations": {RUNS_FOR.0: RUNS_FOR.1}},
        "spec": {"restartPolicy": "Never", "containers": containers},
    });
    json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"completionMode": "Indexed", "completions": members, "parallelism": members, "template": template},
    })
}

async fn submit(federation: &Federation, name: &str, members: usize, gpus: u32) -> Result<()> {
    let group = json!({"count": members, "cpu": 8, "memory": "1Gi", "gpus": gpus});
    let workload = json!({
        "apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"batch": {"image": "none", "command": ["work"], "groups": [group]}},
    });
    let leader = federation.replicas[federation.leader().await?].http;
    Submitter::connect(leader, String::new()).await?.post(&workload.to_string()).await
}

struct Bench<'a> {
    binaries: Binaries,
    program: PathBuf,
    folder: &'a Path,
}

impl Bench<'_> {
    async fn cloud(&self, name: &str, stock: u32) -> Result<Cloud> {
        Cloud::start(&self.binaries, &self.folder.join(name).join("plane"), stock).await
    }

    /// Starts three coordinators, and the agents of these clusters. The first is the cheapest.
    async fn federate(&self, name: &str, clouds: &[&Cloud], timeout: Duration) -> Result<Federation> {
        let folder = self.folder.join(name);
        let section = |(cluster, price): (&str, u32)| {
            format!(
                "[[cluster]]\nname = '{cluster}'\nregion = 'r'\n[[cluster.node-group]]\nname = 'gpu'\n\
                 selector = {{'karpenter.sh/nodepool' = 'gpu'}}\nsku = 'H100'\ngpus = 8\ncpu = 190\nmemory = '2000Gi'\n\
                 max = {STOCK}\nprice = {price}\nboot-time = '{}s'\ntimeout = '{}s'\n",
                BOOT_TIME.as_secs(),
                timeout.as_secs()
            )
        };
        std::fs::write(folder.join("fleet.toml"), CLUSTERS.into_iter().zip(30..).map(section).collect::<String>())?;
        let mut federation = Federation::start(&self.program, &folder).await?;
        self.start_agents(&mut federation, name, clouds).await?;
        Ok(federation)
    }

    async fn start_agents(&self, federation: &mut Federation, name: &str, clouds: &[&Cloud]) -> Result<()> {
        let fleet = format!("--fleet={}", self.folder.join(name).join("fleet.toml").display());
        let annotation = format!("--pod-annotation={}={}", RUNS_FOR.0, RUNS_FOR.1);
        let kubeconfigs: Vec<PathBuf> = clouds.iter().map(|cloud| cloud.plane.kubeconfig()).collect();
        federation.start_kubernetes_agents_with(&kubeconfigs, &[&fleet, &annotation]).await
    }

    /// Returns the seconds from the creation of a plain Job until all its pods run.
    async fn plain_start(&self, name: &str) -> Result<f64> {
        let cloud = self.cloud(name, STOCK).await?;
        // Karpenter is slower in its first seconds, so both starts follow the same preparation.
        let _federation = self.federate(name, &[&cloud], TIMEOUT).await?;
        let jobs = Api::<Job>::namespaced(cloud.plane.client(), NAMESPACE);
        let began = Instant::now();
        jobs.create(&Default::default(), &serde_json::from_value(job("gang", NODES, 8))?).await?;
        until_running(&cloud, NODES).await?;
        Ok(began.elapsed().as_secs_f64())
    }

    /// Returns the same for a submission.
    async fn start(&self, name: &str) -> Result<f64> {
        let cloud = self.cloud(name, STOCK).await?;
        let federation = self.federate(name, &[&cloud], TIMEOUT).await?;
        let began = Instant::now();
        submit(&federation, "gang", NODES, 8).await?;
        until_running(&cloud, NODES).await?;
        Ok(began.elapsed().as_secs_f64())
    }

    /// Kills the leader and the agent while nodes boot. Then it leaves two gangs on nodes that one could hold. Returns
    /// the nodes that were bought beyond the need, and the gangs that lost a pod.
    async fn kills_and_consolidation(&self) -> Result<(usize, usize)> {
        let cloud = self.cloud("kills", STOCK).await?;
        let mut federation = self.federate("kills", &[&cloud], TIMEOUT).await?;
        submit(&federation, "gang", NODES, 8).await?;
        until("purchase", async || Ok(cloud.machines().await? > 0)).await?;
        let leader = federation.leader().await?;
        federation.kill_replica(leader)?;
        federation.kill_agents()?;
        self.start_agents(&mut federation, "kills", &[&cloud]).await?;
        let mut gangs = vec![until_running(&cloud, NODES).await?];
        let surplus = cloud.purchases()?.saturating_sub(NODES);
        let mut known = gangs[0].clone();
        for (name, gpus) in [("first", 2), ("filler", 6), ("second", 2)] {
            submit(&federation, name, 1, gpus).await?;
            let new = &until_running(&cloud, known.len() + 1).await? - &known;
            known.extend(new.clone());
            gangs.extend((name != "filler").then_some(new));
        }
        let server = format!("--server=http://{}", federation.replicas[federation.leader().await?].http);
        let cancel = Command::new(&self.program).args([&server, "cancel", "filler", "-n", NAMESPACE]).output()?;
        ensure!(cancel.status.success(), "{}", String::from_utf8_lossy(&cancel.stderr));
        tokio::time::sleep(CONSOLIDATION).await;
        let running = cloud.running().await?;
        Ok((surplus, gangs.iter().filter(|pods| !pods.is_subset(&running)).count()))
    }

    /// Lets the cheaper cluster deliver five nodes. Returns the seconds until the gang runs in the other, and the nodes
    /// that the first still has after its consolidation.
    async fn fallback(&self) -> Result<(f64, usize)> {
        let short = self.cloud("fallback", 5).await?;
        let stocked = self.cloud("second", STOCK).await?;
        let federation = self.federate("fallback", &[&short, &stocked], DEADLINE).await?;
        let began = Instant::now();
        submit(&federation, "gang", NODES, 8).await?;
        until_running(&stocked, NODES).await?;
        let took = began.elapsed().as_secs_f64();
        ensure!(short.purchases()? == 5, "the first cluster bought {} nodes", short.purchases()?);
        let _ = tokio::time::timeout(CONSOLIDATION, until("release", async || Ok(short.machines().await? == 0))).await;
        Ok((took, short.machines().await?))
    }
}
