//! Metrics, alerts and dashboards, with a real Prometheus.

mod prometheus;
mod shipped;

use std::fs::{File, read_to_string};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use self::prometheus::Prometheus;
use super::api::{Api, batch, text};
use super::environment::{MARK, TIMEOUT, TestEnvironment};
use super::federation::{CLUSTERS, Federation, free_port};
use super::program::Program;
use crate::TestResult;

const POOLS: &str = "/apis/tidewater.dev/v1/resourcepools";
const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"
nodes = [{ name = "n", count = 1, sku = "H100", gpus = 8, cpu = 8, memory = "16Gi" }]

[[cluster]]
name = "south"
region = "us"
nodes = [{ name = "s", count = 1, sku = "L4", gpus = 2, cpu = 8, memory = "16Gi" }]
"#;

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn missing(program: &str) -> Option<TestResult> {
    let error = Command::new(program).arg("--version").output().err()?;
    Some(TestResult::Unsupported(format!("{program}: {error}; install Debian's package prometheus")))
}

/// Each alert has a runbook, and cases in which it fires and does not.
pub fn alert_rules(test_env: &TestEnvironment) -> Result<TestResult> {
    let rules = read_to_string(repository("deploy/chart/files/alerts.yaml"))?;
    let cases = read_to_string(repository("tests/alerts.yaml"))?;
    let runbooks = read_to_string(repository("docs/tasks/troubleshooting.md"))?;
    for (name, rule) in rules.split("- alert: ").skip(1).filter_map(|rule| rule.split_once('\n')) {
        let is_linked = rule.contains(&format!("troubleshooting.md#{}\n", name.to_lowercase()));
        ensure!(is_linked && runbooks.contains(&format!("### {name}\n")), "{name} has no runbook");
        for case in ["fires", "stays quiet"] {
            ensure!(cases.contains(&format!("name: {name} {case}")), "no case in which {name} {case}");
        }
    }
    if let Some(unsupported) = missing("promtool") {
        return Ok(unsupported);
    }
    let mut command = Command::new("promtool");
    command.args(["test", "rules"]).arg(repository("tests/alerts.yaml"));
    Program::run(command, &test_env.path(""))?.with_code(0)?;
    Ok(TestResult::Passed)
}

/// With sign-in, the port for probes names pools only on request.
pub fn private_pools(test_env: &TestEnvironment) -> Result<TestResult> {
    let port = super::sign_in::init(test_env)?;
    let probes = format!("127.0.0.1:{}", free_port()?);
    for flag in ["", "--public-pool-metrics"] {
        let line = format!(
            "coordinator --data-dir data --identity ca/replica-1 --listen 127.0.0.1:{port} --http 127.0.0.1:{port} \
             --access access/coordinator/access.yaml --probes {probes} {flag}"
        );
        let mut coordinator = test_env.start("coordinator", &Vec::from_iter(line.split_whitespace()))?;
        coordinator.line("ready: ")?;
        let api = Api::new(vec![format!("http://{probes}")])?;
        api.leader()?;
        let metrics = api.text("/metrics")?;
        ensure!(metrics.contains("tidewater_raft_is_leader 1"), "{metrics}");
        ensure!(metrics.contains("pool=") != flag.is_empty(), "with {flag:?}: {metrics}");
        coordinator.terminate()?;
    }
    Ok(TestResult::Passed)
}

/// Plain sums over all replicas agree with the API, through a leader's crash and the replay of its log.
pub fn scraped(test_env: &TestEnvironment) -> Result<TestResult> {
    if let Some(unsupported) = ["prometheus", "promtool"].into_iter().find_map(missing) {
        return Ok(unsupported);
    }
    let (mut federation, agents) = start(test_env)?;
    let api = federation.another_api()?;
    let prometheus = Prometheus::start(test_env, api.places(), &agents)?;
    create_pools(&api)?;
    prometheus.expect(r#"count(tidewater_pool_successes_total{pool="owner"})"#, 3.0)?;
    let run = |name: &str, pool: &str, model: &str, gpus: u32, script: &str, phase: &str| {
        let mut job = batch(name, &["sh", "-c", script], 1, &[(MARK, test_env.mark().to_owned())]);
        job["spec"]["pool"] = json!(pool);
        job["spec"]["batch"]["groups"][0]["gpus"] = json!(gpus);
        job["spec"]["batch"]["groups"][0]["gpu"] = json!([model]);
        api.submit(&job)?;
        api.until(name, &[phase], TIMEOUT)
    };
    run("good", "guest", "L4", 1, "true", "Succeeded")?;
    run("bad", "guest", "L4", 1, "exit 3", "Failed")?;
    run("borrower", "guest", "H100", 8, "exec sleep 900", "Running")?;
    run("training", "owner", "H100", 6, "exec sleep 900", "Running")?;
    run("huge", "guest", "L4", 4, "true", "Queued")?;
    compare(&api, &prometheus, 1.0)?;
    prometheus.data(r#"sum(increase(tidewater_pool_failures_total{pool="guest"}[1h])) > 0"#)?;
    // The owner has waited for the reclaim delay.
    prometheus.expect(r#"sum(tidewater_pool_wait_seconds_bucket{pool="owner", le="1.0"})"#, 0.0)?;
    prometheus.expect(r#"sum(tidewater_pool_wait_seconds_bucket{pool="owner", le="300.0"})"#, 1.0)?;
    api.places().iter().chain(&agents).try_for_each(|url| lint(test_env, url))?;
    let choices = json!({"pool": "owner", "member_cluster": "north", "model": "H100"});
    shipped::dashboards(&prometheus, &choices)?;
    shipped::alerts(&prometheus)?;

    let leader = usize::try_from(api.leader()?)?;
    federation.kill_coordinator(leader);
    run("worse", "guest", "L4", 1, "exit 3", "Failed")?;
    prometheus.data("tidewater_agent_coordinator_fault")?;
    for alert in ["TidewaterReplicaUnreachable", "TidewaterAgentDisconnected", "TidewaterUpkeepNeeded"] {
        prometheus.data(&format!(r#"ALERTS{{alertname="{alert}"}}"#))?;
    }
    federation.start_coordinator(leader)?;
    prometheus.expect(r#"count(tidewater_workloads{phase="Failed"} == 2)"#, 3.0)?;
    let restarted = api.places()[leader - 1].trim_start_matches("http://");
    prometheus.until(&format!(r#"up{{instance="{restarted}"}} == 1 and up offset 3s == 1"#), |up| !up.is_empty())?;
    prometheus.expect(&format!(r#"sum(tidewater_pool_wait_seconds_count{{instance="{restarted}"}})"#), 0.0)?;
    compare(&api, &prometheus, 2.0)?;
    shipped::reference(&prometheus)?;

    for name in ["huge", "borrower", "training"] {
        api.cancel(name)?;
        api.until(name, &["Cancelled"], TIMEOUT)?;
    }
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Starts three coordinators and two agents. Returns the agents' URLs too.
fn start(test_env: &TestEnvironment) -> Result<(Federation<'_>, Vec<String>)> {
    let mut federation = Federation::prepare_of(test_env, 3, &CLUSTERS, FLEET)?;
    federation.coordinator_variables = vec![("TIDEWATER_TEST_RECLAIM_MS", "2000")];
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    let mut agents = vec![];
    for place in 0..CLUSTERS.len() {
        let address = format!("127.0.0.1:{}", free_port()?);
        agents.push(format!("http://{address}"));
        federation.agent_arguments = vec!["--probes".into(), address];
        federation.start_agent(place)?;
    }
    federation.until_free(10)?;
    Ok((federation, agents))
}

fn create_pools(api: &Api) -> Result<()> {
    let quota = json!({"reservation": 8, "limit": 8});
    // Too many reserved cores cause a warning.
    let greedy = json!({"cpu": {"reservation": 99, "limit": 99}, "memory": {"limit": "1Gi"}});
    for (name, resources) in
        [("guest", json!({})), ("greedy", greedy), ("owner", json!({"gpu": quota, "gpu/H100": quota}))]
    {
        let spec = json!({"resources": resources});
        let pool =
            json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": name}, "spec": spec});
        api.post(POOLS, &pool)?;
    }
    Ok(())
}

fn compare(api: &Api, prometheus: &Prometheus, failures: f64) -> Result<()> {
    // A counter that was reset has stayed at zero, so its maximum is exact where `increase` would extrapolate.
    let total =
        |series: &str, expected| prometheus.expect(&format!("sum(max_over_time(tidewater_{series}[1h]))"), expected);
    let attempts = api.workloads()?.values().map(|job| items(&job["status"]["attempts"]).count()).sum::<usize>();
    for scope in ["pool", "cluster"] {
        total(&format!("{scope}_wait_seconds_count"), attempts as f64)?;
        total(&format!("{scope}_successes_total"), 1.0)?;
        total(&format!("{scope}_failures_total"), failures)?;
        total(&format!("{scope}_preemptions_total"), 1.0)?;
    }
    total(r#"pool_preemptions_total{pool="guest", reason="reclaim"}"#, 1.0)?;
    total(r#"cluster_failures_total{member_cluster="south", model="L4", class="user"}"#, failures)?;

    let equals = |series: &str, expected: &Value| {
        let number = expected.as_f64().or_else(|| text(expected).parse().ok());
        prometheus.expect(&format!("sum(tidewater_{series})"), number.with_context(|| format!("{series}: {expected}"))?)
    };
    equals(r#"cluster_gpus{state="free"}"#, &json!(4))?;
    equals(r#"allocated_gpus{pool="owner", member_cluster="north", model="H100"}"#, &json!(6))?;
    for reason in ["entitlement", "unplaceable"] {
        equals(&format!(r#"pool_queued_workloads{{reason="{reason}"}}"#), &json!(1))?;
    }
    for pool in ["owner", "guest"] {
        let status = &api.get(&format!("{POOLS}/{pool}"))?["status"];
        for phase in ["queued", "running"] {
            equals(&format!(r#"pool_{phase}_workloads{{pool="{pool}"}}"#), &status[phase])?;
        }
        let fields = [
            ("entitled", "entitlement"),
            ("reserved", "reservation"),
            ("allocated", "allocated"),
            ("pending", "pending"),
        ];
        for (figure, field) in fields {
            let of = |resource: &str| &status["resources"][resource][field];
            equals(&format!(r#"pool_{figure}_gpus{{pool="{pool}"}}"#), of("gpu"))?;
            equals(&format!(r#"pool_{figure}_cpu_cores{{pool="{pool}"}}"#), of("cpu"))?;
            equals(&format!(r#"pool_model_{figure}_gpus{{pool="{pool}", model="H100"}}"#), of("gpu/H100"))?;
        }
    }
    for row in items(&api.get("/capacity")?["rows"]) {
        let labels = format!("member_cluster={}, model={}", row["cluster"], row["sku"]);
        equals(&format!("cluster_nodes{{{labels}}}"), &row["nodes"])?;
        equals(&format!("cluster_gpus{{{labels}}}"), &row["gpus"]["total"])?;
        equals(&format!(r#"cluster_gpus{{{labels}, state="held"}}"#), &row["gpus"]["held"])?;
    }
    Ok(())
}

fn lint(test_env: &TestEnvironment, url: &str) -> Result<()> {
    let request = access::client::plain().build()?.get(format!("{url}/metrics")).header("accept", "text/plain");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let metrics =
        runtime.block_on(async { request.timeout(TIMEOUT).send().await?.error_for_status()?.text().await })?;
    let file = File::open(test_env.write("metrics.txt", &metrics)?)?;
    let output = Command::new("promtool").args(["check", "metrics"]).stdin(file).output()?;
    ensure!(output.status.success(), "{url}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
