//! Node roles as separate processes with a fake NVIDIA driver library. The coordinators get their
//! measurements, data of a silent node becomes stale, and no node can report for another one.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::api::batch;
use super::environment::{MARK, TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation, free_port, identity};
use super::program::{CommandResult, Program};
use crate::TestResult;

/// A machine with GPUs.
struct Machine<'w> {
    test_env: &'w TestEnvironment,
    name: &'static str,
    state: PathBuf,
    agent: String,
}

impl<'w> Machine<'w> {
    /// Makes a machine with this name and two GPUs, whose agent listens on this port.
    fn new(test_env: &'w TestEnvironment, name: &'static str, port: u16) -> anyhow::Result<Self> {
        let machine =
            Self { test_env, name, state: test_env.path(&format!("{name}.json")), agent: format!("127.0.0.1:{port}") };
        machine.gpus(&[json!({}), json!({})])?;
        Ok(machine)
    }

    /// Changes the state of its GPUs.
    fn gpus(&self, gpus: &[Value]) -> anyhow::Result<()> {
        self.gpus_after(gpus, &[])
    }

    /// Changes the state of its GPUs after these XID errors, each with the index of its GPU.
    fn gpus_after(&self, gpus: &[Value], xids: &[(usize, u64)]) -> anyhow::Result<()> {
        let named = gpus.iter().enumerate().map(|(at, gpu)| {
            let mut gpu = gpu.clone();
            gpu["uuid"] = format!("GPU-{at}-of-{}", self.name).into();
            gpu
        });
        let part = self.state.with_extension("part");
        let xids: Vec<Value> = xids.iter().map(|(device, xid)| json!({"device": device, "xid": xid})).collect();
        std::fs::write(&part, json!({"devices": named.collect::<Vec<_>>(), "xids": xids}).to_string())?;
        Ok(std::fs::rename(part, &self.state)?)
    }

    fn own_identity(&self) -> anyhow::Result<String> {
        identity(self.test_env, "ca", ["--cluster", CLUSTERS[0], "--node", self.name])
    }

    /// Starts its node role.
    fn start(&self) -> anyhow::Result<Program> {
        self.start_as(&self.own_identity()?)
    }

    fn start_as(&self, identity: &str) -> anyhow::Result<Program> {
        let library = end_to_end::fake_nvml::library().context("libfake_nvml.so was not built with these tests")?;
        let library = library.display().to_string();
        let given = ["node", "--agent", &self.agent, "--identity", identity, "--nvml-lib", &library];
        let mut command = self.test_env.command(&given);
        command.env("FAKE_NVML_STATE", &self.state);
        Program::start(self.name, command, &self.test_env.path(""))
    }
}

/// Starts one coordinator, and one agent that accepts nodes.
fn federation(test_env: &TestEnvironment) -> anyhow::Result<(Federation<'_>, u16)> {
    let mut federation = Federation::prepare(test_env, 1)?;
    let port = free_port()?;
    federation.listen_nodes = Some(port);
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    Ok((federation, port))
}

/// Returns the coordinators' data about a node, or null if there is none.
fn seen(federation: &Federation<'_>, name: &str) -> anyhow::Result<Value> {
    let list = federation.api.get(&format!("/apis/tidewater.dev/v1/clusters/{}/nodes", CLUSTERS[0]))?;
    let nodes = list["items"].as_array().cloned().unwrap_or_default();
    Ok(nodes.into_iter().find(|node| node["name"] == name).unwrap_or_default())
}

/// Waits until the coordinators' data about a node satisfies `so`. Returns the duration.
fn until(federation: &Federation<'_>, name: &str, what: &str, so: impl Fn(&Value) -> bool) -> anyhow::Result<Duration> {
    let (began, mut last) = (Instant::now(), Value::Null);
    wait_for(&format!("{name} {what}"), Duration::from_secs(60), || {
        last = seen(federation, name)?;
        Ok(so(&last).then(|| began.elapsed()))
    })
    .with_context(|| last.to_string())
}

fn ready(node: &Value) -> bool {
    node["source"] == "measured" && node["state"] == "ready"
}

fn stale(node: &Value) -> bool {
    node["state"] == "stale"
}

fn states(node: &Value) -> Vec<&str> {
    node["devices"].as_array().into_iter().flatten().filter_map(|device| device["state"].as_str()).collect()
}

fn command(
    test_env: &TestEnvironment,
    federation: &Federation<'_>,
    arguments: &[&str],
) -> anyhow::Result<CommandResult> {
    test_env.run(&[&["--server", &federation.api.places()[0]], arguments].concat())?.with_code(0)
}

/// Two nodes stream their readings, and only one of them is also declared in the fleet file. One
/// node role and the agent are killed and restarted, and a GPU is lost and found again.
pub fn stream(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut federation, port) = federation(test_env)?;
    let declared = Machine::new(test_env, "n-1", port)?;
    let other = Machine::new(test_env, "gpu-7", port)?;
    let (mut first, mut second) = (declared.start()?, other.start()?);
    first.line("streams to the agent at ")?;
    until(&federation, "n-1", "measured", ready)?;
    until(&federation, "gpu-7", "measured", ready)?;
    let node = seen(&federation, "n-1")?;
    ensure!(states(&node) == ["free", "free"] && node["sku"] == "H100", "{node}");
    ensure!(node["total"]["cpuMilli"] == 8_000, "a declared node keeps its cpu: {node}");
    command(test_env, &federation, &["clusters", CLUSTERS[0]])?.prints("measured")?;
    command(test_env, &federation, &["get", "nodes", CLUSTERS[0]])?.prints("gpu-7")?;
    let capacity = command(test_env, &federation, &["capacity"])?;
    capacity.prints("H100")?;
    capacity.prints("measured")?;

    // From now on only changes are sent: a GPU becomes busy, and another one falls off the bus and
    // returns.
    declared.gpus(&[json!({"sm_activity": 59.0, "memory_used": 8u64 << 30}), json!({"lost": true})])?;
    until(&federation, "n-1", "with a ghost and a lost GPU", |node| states(node) == ["ghost", "sick"])?;
    let node = seen(&federation, "n-1")?;
    ensure!(node["devices"][0]["activityPercent"] == 59, "{node}");
    ensure!(node["devices"][1]["activityPercent"].is_null(), "a lost GPU's activity is unknown: {node}");
    declared.gpus(&[json!({}), json!({})])?;
    until(&federation, "n-1", "whole again", |node| states(node) == ["free", "free"])?;

    second.kill();
    let silent = until(&federation, "gpu-7", "stale", stale)?;
    ensure!(silent >= Duration::from_secs(2), "stale after {silent:?} already: each pause would make it so");
    ensure!(ready(&seen(&federation, "n-1")?), "the other node is not worse off");
    let mut second = other.start()?;
    let back = until(&federation, "gpu-7", "back", ready)?;

    // A paused node role continues with the same or a new connection.
    second.signal(Signal::STOP);
    until(&federation, "gpu-7", "stale", stale)?;
    second.signal(Signal::CONT);
    until(&federation, "gpu-7", "back", ready)?;

    federation.kill_agent(0);
    first.says("trying again", Duration::from_secs(30))?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let again = until(&federation, "n-1", "measured by the agent's next life", ready)?;
    until(&federation, "gpu-7", "measured by the agent's next life", ready)?;
    eprintln!(
        "    stale {:.1} s after its end, back after {:.1} s; {:.1} s after its agent was",
        silent.as_secs_f64(),
        back.as_secs_f64(),
        again.as_secs_f64()
    );
    first.terminate()?;
    second.terminate()?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// A GPU fails during an attempt, and then its program fails. That counts as a failure of the
/// infrastructure, names the GPU, and doesn't count as a retry. The same failure on a working GPU
/// is the program's own.
pub fn fault(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut federation, port) = federation(test_env)?;
    let machine = Machine::new(test_env, "n-1", port)?;
    let mut node = machine.start()?;
    until(&federation, "n-1", "measured", ready)?;
    let go = test_env.path("go");
    let env = [("GO", go.display().to_string()), (MARK, test_env.mark().to_owned())];
    let workload = |name| {
        let mut workload = batch(name, &["sh", "-c", "until [ -e $GO ]; do sleep 0.1; done; exit 3"], 1, &env);
        workload["spec"]["batch"]["groups"][0]["gpus"] = json!(1);
        workload["spec"]["retries"] = json!({"limit": 0});
        workload
    };
    federation.api.submit(&workload("hit"))?;
    federation.api.until("hit", &["Running"], TIMEOUT)?;
    until(&federation, "n-1", "with a GPU that is held", |node| states(node) == ["held", "free"])?;
    machine.gpus_after(&[json!({}), json!({})], &[(0, 79)])?;
    until(&federation, "n-1", "with a GPU that is sick", |node| states(node) == ["sick", "free"])?;
    std::fs::write(&go, "")?;
    let ended = federation.api.until("hit", &["Failed"], 3 * TIMEOUT)?;
    let attempts = ended["status"]["attempts"].as_array().cloned().unwrap_or_default();
    ensure!(attempts.len() == 2, "{ended:#}");
    let (first, second) = (attempts[0].to_string(), attempts[1].to_string());
    let named = "during the attempt these GPUs failed: GPU 0 of node n-1 (XID 79: GPU has fallen off the bus)";
    ensure!(first.contains(named) && first.contains("nfrastructure"), "{first}");
    ensure!(!second.contains("XID") && !second.contains("nfrastructure"), "{second}");
    command(test_env, &federation, &["why", "hit"])?
        .prints("exit code 3, and its log is empty (attempt 2 on north)")?;

    // An XID that a program itself causes is reported, but the failure remains the program's own.
    std::fs::remove_file(&go)?;
    federation.api.submit(&workload("own"))?;
    federation.api.until("own", &["Running"], TIMEOUT)?;
    machine.gpus_after(&[json!({}), json!({})], &[(0, 79), (1, 31)])?;
    // The XID is read within a second. The coordinators don't show it before the failure is
    // reported.
    std::thread::sleep(Duration::from_secs(5));
    std::fs::write(&go, "")?;
    let ended = federation.api.until("own", &["Failed"], TIMEOUT)?;
    let attempts = ended["status"]["attempts"].as_array().cloned().unwrap_or_default();
    let named = "failed (user, exit code 3): during the attempt the driver reported: GPU 1 of node n-1 (XID 31: GPU memory page fault); ";
    ensure!(attempts.len() == 1 && attempts[0]["state"].as_str().is_some_and(|s| s.starts_with(named)), "{ended:#}");
    node.terminate()?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Two jobs with an `idleTimeout` share a node. Only the one whose own GPU is idle is ended.
pub fn idle_timeout(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut federation, port) = federation(test_env)?;
    let machine = Machine::new(test_env, "n-1", port)?;
    machine.gpus(&[json!({"sm_activity": 35.0, "utilization": 35}), json!({})])?;
    let mut node = machine.start()?;
    until(&federation, "n-1", "measured", ready)?;
    // The busy job starts first, so it gets GPU 0, and its timeout would expire first.
    for (name, expected) in [("busy", ["held", "free"]), ("idle", ["held", "held"])] {
        let mut workload = batch(name, &["sleep", "600"], 1, &[(MARK, test_env.mark().to_owned())]);
        workload["spec"]["batch"]["groups"][0]["gpus"] = json!(1);
        workload["spec"]["idleTimeout"] = json!("1m");
        federation.api.submit(&workload)?;
        federation.api.until(name, &["Running"], TIMEOUT)?;
        until(&federation, "n-1", "with the job's GPU held", |node| states(node) == expected)?;
    }
    let run = |arguments: &[&str]| command(test_env, &federation, arguments);
    let idle =
        wait_for("readings", TIMEOUT, || Ok(Some(run(&["top", "--idle"])?.out).filter(|out| out.contains("0%"))))?;
    ensure!(idle.contains(" idle ") && !idle.contains("busy"), "{idle}");
    let ended = federation.api.until("idle", &["Failed"], Duration::from_secs(120) + TIMEOUT)?;
    ensure!(ended["status"]["timeline"].to_string().contains("idle"), "{ended:#}");
    until(&federation, "n-1", "with the idle GPU free", |node| states(node) == ["held", "free"])?;
    let busy = federation.api.workload("busy")?;
    ensure!(busy["status"]["phase"] == "Running", "{busy:#}");
    run(&["top", "busy"])?.prints("35%")?;
    let usage = federation.api.get("/usage")?["total"].take();
    let seconds = |field: &str| usage[field].as_f64().unwrap_or(0.0) * 3600.0;
    ensure!(seconds("activeGpuHours") > 20.0 && seconds("idleGpuHours") > 20.0, "{usage}");
    federation.api.cancel("busy")?;
    federation.api.until("busy", &["Cancelled"], TIMEOUT)?;
    node.terminate()?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Nodes whose certificate doesn't belong to this cluster, and invalid command lines.
pub fn refused(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut federation, port) = federation(test_env)?;
    let machine = Machine::new(test_env, "gpu-7", port)?;
    let own = machine.own_identity()?;
    let foreign = identity(test_env, "another-ca", ["--cluster", CLUSTERS[0], "--node", "gpu-7"])?;
    let wrong = machine.start_as(&foreign)?;
    wrong.says("certificate", TIMEOUT)?;
    wrong.says("tidewater identity --ca", TIMEOUT)?;
    drop(wrong);
    // A node of the other cluster rejects this agent.
    let elsewhere = identity(test_env, "ca", ["--cluster", CLUSTERS[1], "--node", "gpu-7"])?;
    let wrong = machine.start_as(&elsewhere)?;
    wrong.says(&format!("it must be the agent of cluster {}", CLUSTERS[1]), TIMEOUT)?;
    drop(wrong);
    // An agent without an API server can't verify tokens.
    let (token, ca) = (test_env.write("token", "a.b.c")?, format!("{own}/ca.pem"));
    let who = ["--cluster", CLUSTERS[0], "--node-name", "gpu-7", "--ca", &ca, "--token", &token];
    let wrong = test_env.start("by-token", &[&["node", "--agent", &machine.agent][..], &who].concat())?;
    wrong.says("which requires a Kubernetes cluster", TIMEOUT)?;
    drop(wrong);
    ensure!(seen(&federation, "gpu-7")?.is_null(), "one of them was let in");

    let agent = identity(test_env, "ca", ["--cluster", CLUSTERS[0]])?;
    let cases: [(&[&str], &[&str]); 6] = [
        (&["--agent", &machine.agent, "--identity", &agent], &["which is not a node", "--node NODE"]),
        (&["--agent", &machine.agent, "--identity", "/nowhere"], &["/nowhere", "tidewater identity"]),
        (&["--agent", &machine.agent, "--identity", &own, "--node-name", "gpu-8"], &["gpu-8", "for node gpu-7"]),
        (&["--agent", "127.0.0.1", "--identity", &own], &["--agent 127.0.0.1", "HOST:PORT"]),
        (&["--agent", ":7700", "--identity", &own], &["--agent :7700", "HOST:PORT"]),
        (&["--interval", "1ms"], &["--interval", "at least 100ms"]),
    ];
    for (arguments, words) in cases {
        let ran = test_env.run(&[&["node"], arguments].concat())?.with_code(1)?;
        ensure!(ran.err.lines().count() == 1, "not one line: {}", ran.err);
        words.iter().try_for_each(|word| ran.says(word))?;
    }
    test_env.run(&["node", "--agent", &machine.agent])?.with_code(2)?.says("--identity")?;
    test_env.run(&["node", "--agent", &machine.agent, "--token", &token])?.with_code(2)?.says("--ca")?;
    test_env.run(&["node", "--agent", &machine.agent, "--identity", &own, "--once"])?.with_code(2)?.says("--once")?;

    // An unknown host name is tried again, and reported once.
    let nowhere = Machine { agent: format!("127.0.0.1:{}", free_port()?), ..Machine::new(test_env, "gpu-7", port)? };
    let mut lost = nowhere.start()?;
    lost.says("trying again", Duration::from_secs(30))?;
    lost.terminate()?;
    let mut right = machine.start()?;
    until(&federation, "gpu-7", "measured", ready)?;
    right.terminate()?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Two processes have the same node certificate. The newer one is used, and the older one is
/// informed and stops.
pub fn twins(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (mut federation, port) = federation(test_env)?;
    let machine = Machine::new(test_env, "gpu-7", port)?;
    let mut older = machine.start()?;
    until(&federation, "gpu-7", "measured", ready)?;
    let twin = Machine { state: test_env.path("twin.json"), ..Machine::new(test_env, "gpu-7", port)? };
    twin.gpus(&[json!({}), json!({}), json!({})])?;
    let mut newer = twin.start()?;
    until(&federation, "gpu-7", "as the newer one sees it", |node| states(node).len() == 3)?;
    older.says("a newer connection reports on node gpu-7", TIMEOUT)?;
    federation.agent(0)?.says("a newer connection reports on node gpu-7", TIMEOUT)?;
    std::thread::sleep(Duration::from_secs(5));
    let node = seen(&federation, "gpu-7")?;
    ensure!(ready(&node) && states(&node).len() == 3, "the older one came back: {node}");
    if newer.err().contains("newer") {
        bail!("both were sent away: {}", newer.err());
    }
    older.terminate()?;
    newer.terminate()?;
    federation.stop()?;
    Ok(TestResult::Passed)
}
