//! The ways from an agent to the coordinators: UDP through load balancers, and WebSockets through a proxy.

mod balancer;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use anyhow::{Context, ensure};
use end_to_end::chromium::in_own_network;
use tokio::runtime::Runtime;

use super::api::Api;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation, free_port};
use super::laptop::Laptop;
use super::planes::runtime;
use super::program::Program;
use crate::TestResult;
use balancer::Balancer;

/// A job that would end itself, and start again, if its leases stopped for long.
const SUBMIT: &str = r#"
cat >job.yaml <<END
apiVersion: tidewater.dev/v1
kind: Workload
metadata: {name: job}
spec:
  onClusterLoss: failover
  failoverAfter: 90s
  batch:
    command: [sh, -c, 'seq 300000; exec sleep 900']
    groups: [{cpu: 1, memory: 1Gi}]
END
mkdir -p code; echo uploaded >code/file
tidewater submit -f job.yaml --env "$MARKED" --code code
tidewater wait job --for running
"#;

const USE_JOB: &str = r#"
eventually prints 300000 tidewater logs job --tail 1
tidewater logs job | cmp - <(seq 300000)
same "$(tidewater exec job -- cat file)" uploaded
"#;

/// Returns three coordinators that are not started yet, each behind a load balancer.
fn behind_balancers<'e>(
    test_env: &'e TestEnvironment,
    runtime: &Runtime,
) -> anyhow::Result<(Federation<'e>, Vec<Balancer>)> {
    let mut federation = Federation::prepare(test_env, 3)?;
    let balancers: Vec<Balancer> =
        (1..=3).map(|id| Balancer::to(runtime, federation.quic_port(id))).collect::<Result<_, _>>()?;
    federation.balancers = balancers.iter().map(|balancer| balancer.port).collect();
    Ok((federation, balancers))
}

/// Waits until a replica has a connection from the agent with this transport.
fn until_transport(federation: &Federation<'_>, id: usize, transport: &str) -> anyhow::Result<()> {
    let replica = Api::new(vec![federation.api.places()[id - 1].clone()])?;
    wait_for(&format!("{transport} at replica {id}"), TIMEOUT, || {
        let cluster = replica.get(&format!("/apis/tidewater.dev/v1/clusters/{}", CLUSTERS[0]));
        Ok(cluster.is_ok_and(|cluster| cluster["status"]["transport"] == transport).then_some(()))
    })
}

fn finish(mut federation: Federation<'_>, laptop: &Laptop<'_>) -> anyhow::Result<TestResult> {
    let status = federation.api.workload("job")?["status"].take();
    ensure!(status["phase"] == "Running" && status["attempts"][1].is_null(), "{status:#}");
    laptop.run("tidewater cancel job; fails 1 cancelled tidewater wait job")?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Each replica is replaced once its predecessor's load balancer works again, as readiness gates ensure.
pub fn rolling_update(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let runtime = runtime()?;
    let (mut federation, balancers) = behind_balancers(test_env, &runtime)?;
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let laptop = Laptop::of(test_env, federation.api.places());
    laptop.run(SUBMIT)?;
    for (id, balancer) in (1..).zip(&balancers) {
        federation.coordinator(id)?.terminate()?;
        balancer.replace_pod();
        federation.start_coordinator(id)?;
        // The agent's first attempts begin flows that will never work.
        std::thread::sleep(std::time::Duration::from_secs(2));
        balancer.register();
        until_transport(&federation, id, "udp")?;
    }
    laptop.run(USE_JOB)?;
    finish(federation, &laptop)
}

/// tinyproxy is the real one, and the way to it loses packets. The API's own HTTPS stands for an ingress that leads to any replica.
pub fn without_udp(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if Command::new("tinyproxy").arg("-v").output().is_err() {
        return Ok(TestResult::Unsupported("it needs Debian's package tinyproxy-bin".into()));
    }
    in_own_network(|| through_proxy(test_env))
}

/// Drops one in 30 of the TCP packets to and from a port, in the test's own network namespace.
fn lose_packets(port: u16) -> anyhow::Result<bool> {
    let is_own = std::fs::read_link("/proc/thread-self/ns/net")? != std::fs::read_link("/proc/self/ns/net")?;
    if !is_own {
        return Ok(false);
    }
    for end in ["--sport", "--dport"] {
        let rule = format!("-A INPUT -p tcp {end} {port} -m statistic --mode nth --every 30 --packet 0 -j DROP");
        ensure!(Command::new("iptables").args(rule.split(' ')).status()?.success(), "iptables {rule} has failed");
    }
    Ok(true)
}

fn through_proxy(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let port = free_port()?;
    if !lose_packets(port)? {
        return Ok(TestResult::Unsupported("it needs root, for a network namespace that loses packets".into()));
    }
    let runtime = runtime()?;
    let (mut federation, balancers) = behind_balancers(test_env, &runtime)?;
    balancers.iter().for_each(Balancer::replace_pod);
    let plain = federation.api.places().to_vec();
    let secure: Vec<String> = plain.iter().map(|url| url.replace("http:", "https:")).collect();
    let laptop =
        Laptop::of(test_env, &secure).with("TIDEWATER_KUBECONFIG", test_env.path("access/admin.kubeconfig").display());
    laptop.run(&format!("tidewater access init --dir access --url {}", secure[0]))?;
    federation.coordinator_arguments =
        vec!["--access".into(), test_env.path("access/coordinator/access.yaml").display().to_string()];
    (1..=3).try_for_each(|id| federation.start_coordinator(id))?;

    let settings =
        test_env.write("tinyproxy.conf", &format!("Listen 127.0.0.1\nPort {port}\nBasicAuth user secret\n"))?;
    let mut command = Command::new("tinyproxy");
    command.args(["-d", "-c", &settings]);
    let proxy = Program::start("tinyproxy", command, &test_env.path("tmp"))?;
    federation.agent_arguments = vec![format!("--coordinator-url={}", secure.join(","))];
    federation.agent_variables =
        vec![("HTTPS_PROXY", format!("http://user:secret@127.0.0.1:{port}")), ("NO_PROXY", "none".into())];
    federation.start_agent(0)?;
    laptop.run("eventually prints 'over a WebSocket' tidewater clusters; eventually prints 'over a WebSocket' tidewater doctor")?;
    ensure!(proxy.out().contains("CONNECT 127.0.0.1"), "the proxy was bypassed: {}", proxy.out());
    laptop.run(SUBMIT)?;
    laptop.run(USE_JOB)?;
    closes_without_proof(&plain[0])?;

    let leader = usize::try_from(federation.api.leader()?)?;
    federation.kill_coordinator(leader);
    laptop.run(r#"same "$(tidewater submit --name after --env "$MARKED" --retry-for 2m --follow -- echo done | tail -1)" done"#)?;
    federation.start_coordinator(leader)?;
    laptop.run(USE_JOB).context("after a change of leader")?;

    for balancer in &balancers {
        balancer.lose_every(20);
        balancer.register();
    }
    for server in &secure {
        // The first server answers. The kubeconfig applies only if its own is among them.
        laptop.run(&format!("eventually prints udp tidewater --server {server},{} clusters -o wide", secure[0]))?;
    }
    laptop.run(USE_JOB).context("on UDP with losses")?;
    laptop.run(
        r#"same "$(tidewater get job -o json | python3 -c 'import json,sys; print(len(json.load(sys.stdin)["status"]["attempts"]))')" 1
           tidewater cancel job; fails 1 cancelled tidewater wait job"#,
    )?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Checks that a client without a certificate can't keep a WebSocket, or reach anything but a replica.
fn closes_without_proof(server: &str) -> anyhow::Result<()> {
    let open = |replica: &str| {
        let mut stream = TcpStream::connect(server.trim_start_matches("http://"))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let headers = "host: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-key: a\r\n";
        stream.write_all(format!("GET /agents/quic/{replica} HTTP/1.1\r\n{headers}\r\n").as_bytes())?;
        let mut status = [0; 12];
        stream.read_exact(&mut status)?;
        anyhow::Ok((stream, String::from_utf8_lossy(&status[9..]).into_owned()))
    };
    ensure!(open("4")?.1 == "404");
    let (mut stream, status) = open("2")?;
    ensure!(status == "101", "{status}");
    stream.read_to_end(&mut vec![]).context("the WebSocket stays open").map(drop)
}
