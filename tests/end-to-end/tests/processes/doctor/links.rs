//! Faults of connections, as the logs of agents and node roles, the agent's probes and the doctor show them.

use std::net::{TcpStream, UdpSocket};

use anyhow::{Context, ensure};

use super::{Doctor, shifted_clock};
use crate::TestResult;
use crate::api::Api;
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::federation::{Federation, free_port, identity};
use crate::program::Program;
use crate::relay::Relay;

/// An agent of the cluster `north` with a single coordinator.
struct Agent<'w> {
    program: Program,
    probes: u16,
    nodes: u16,
    doctor: Doctor<'w>,
}

impl<'w> Agent<'w> {
    fn start(
        test_env: &'w TestEnvironment,
        identity: &str,
        peer: &str,
        clock: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let probes = free_port()?;
        let nodes = free_port()?;
        let line = format!(
            "agent --cluster north --fleet fleet.toml --job-users agent --data-dir agent-{probes} --identity {identity} \
             --coordinator {peer} --probes [::]:{probes} --listen-nodes [::]:{nodes}"
        );
        let mut program = start(test_env, &line, clock)?;
        program.line("ready: ")?;
        Ok(Self { program, probes, nodes, doctor: Doctor::new(test_env, format!("--agent http://127.0.0.1:{probes}")) })
    }

    /// Checks that its log, its metrics and the doctor name a fault, and that it stays live and ready.
    fn names(&self, check: &str, cause: &str, words: &str) -> anyhow::Result<()> {
        self.program.says(words, TIMEOUT)?;
        self.doctor.names(&[(check, words)])?;
        let probes = Api::new(vec![format!("http://127.0.0.1:{}", self.probes)])?;
        let series = format!("cause=\"{cause}\"}} 1");
        wait_for(&series, TIMEOUT, || Ok(probes.text("/metrics")?.contains(&series).then_some(())))?;
        ensure!(probes.text("/healthz")? == "ok\n" && probes.readiness(0).0);
        Ok(())
    }
}

/// Starts a role at the default log level.
fn start(test_env: &TestEnvironment, line: &str, variables: &[(&str, &str)]) -> anyhow::Result<Program> {
    let arguments: Vec<_> = line.split(' ').collect();
    let mut command = test_env.command(&arguments);
    command.env_remove("RUST_LOG").envs(variables.iter().copied());
    Program::start(arguments[0], command, &test_env.path(""))
}

pub fn dropped_udp(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.start_coordinator(1)?;
    let uplink = Relay::to(federation.quic_port(1))?;
    uplink.cut(true);
    let own = identity(test_env, "ca", ["--cluster", "north"])?;
    let agent = Agent::start(test_env, &own, &format!("1=127.0.0.1:{}", uplink.port()), &[])?;
    let downlink = Relay::to(agent.nodes)?;
    downlink.cut(true);
    let of_node = identity(test_env, "ca", ["--cluster", "north", "--node", "n-1"])?;
    let mut node = start(test_env, &format!("node --identity {of_node} --agent 127.0.0.1:{}", downlink.port()), &[])?;
    // More idle connections than the probes port keeps.
    let _idle = (0..100).map(|_| TcpStream::connect(("127.0.0.1", agent.probes))).collect::<Result<Vec<_>, _>>()?;
    agent.names("udp", "no-answer", "no answer on UDP")?;
    node.says("no answer on UDP. Check that", TIMEOUT)?;

    let cut = |is_cut| [&uplink, &downlink].map(|relay| relay.cut(is_cut));
    cut(false);
    agent.program.says("connected to coordinator 1", TIMEOUT)?;
    node.line("streams to the agent at ")?;
    agent.doctor.is_quiet()?;

    cut(true);
    for role in [&agent.program, &node] {
        wait_for(
            "a second outage",
            TIMEOUT,
            || Ok((role.err().matches("no answer on UDP").count() > 1).then_some(())),
        )?;
    }
    Ok(TestResult::Passed)
}

pub fn rejections(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let Some(long_ago) = shifted_clock("-100d") else { return Ok(TestResult::Unsupported("no libfaketime".into())) };
    let clock = |offset| shifted_clock(offset).context("no libfaketime");
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.start_coordinator(1)?;
    let peer = &format!("1=127.0.0.1:{}", federation.quic_port(1));
    let issue =
        |variables: &[(&str, &str)]| start(test_env, "identity --ca ca --cluster north --new-key", variables)?.line("");
    let agent = |identity: &str, peer: &str| Agent::start(test_env, identity, peer, &[]);

    agent(&issue(&long_ago)?, peer)?.names("certificates", "expired", "the local certificate expired on")?;
    agent(&issue(&clock("+1d")?)?, peer)?.names("clocks", "not-yet-valid", "the local certificate is not yet valid")?;
    let foreign = agent(&identity(test_env, "other-ca", ["--cluster", "north"])?, peer)?;
    foreign.names("certificates", "other-ca", "from another CA")?;

    let own = &issue(&[])?;
    let late = Agent::start(test_env, own, peer, &long_ago)?;
    late.names("clocks", "not-yet-valid", "its certificate is not yet valid")?;
    late.doctor.names(&[("clocks", "behind the others")])?;
    Agent::start(test_env, own, peer, &clock("+100d")?)?.names(
        "certificates",
        "expired",
        "its certificate has expired",
    )?;
    agent(own, &peer.replace("1=", "2="))?.names("udp", "wrong-peer", "another replica")?;
    // The port for nodes has none of the protocols of a coordinator, like a distant release.
    agent(own, &format!("1=127.0.0.1:{}", late.nodes))?.names("versions", "incompatible", "incompatible version")?;
    // The resolver rejects an empty label without asking a server.
    agent(own, "1=no..name:7600")?.names("udp", "unresolved", "does not resolve")?;

    let accepted = agent(own, peer)?;
    accepted.doctor.is_quiet()?;
    federation.until_cluster("north", "Ready")?;
    test_env.run(&["--server", &federation.api.places()[0], "revoke", "--cluster", "north"])?.with_code(0)?;
    accepted.names("certificates", "revoked", "is revoked")?;

    // It has retried all along. On an overloaded machine, other causes may have come between.
    let log = foreign.program.err();
    let causes: Vec<_> = log.lines().filter_map(|line| Some(line.split_once("cause=")?.1)).collect();
    ensure!(!causes.is_empty() && causes.windows(2).all(|pair| pair[0] != pair[1]), "{log}");
    Ok(TestResult::Passed)
}

pub fn dual_stack(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    if UdpSocket::bind("[::1]:0").is_err() {
        return Ok(TestResult::Unsupported("this machine has no IPv6".into()));
    }
    test_env.write("fleet.toml", "[[cluster]]\nname = 'north'\nregion = 'eu'")?;
    let port = free_port()?;
    let line = format!(
        "coordinator --data-dir log --identity {} --listen [::]:{port} --probes [::]:{port} --http [::1]:0",
        identity(test_env, "ca", ["--replica", "1"])?
    );
    let mut coordinator = start(test_env, &line, &[])?;
    coordinator.line("ready: ")?;
    let own = identity(test_env, "ca", ["--cluster", "north"])?;
    let of_node = identity(test_env, "ca", ["--cluster", "north", "--node", "n-1"])?;
    for host in ["[::1]", "127.0.0.1"] {
        Api::new(vec![format!("http://{host}:{port}")])?.text("/healthz")?;
        let agent = Agent::start(test_env, &own, &format!("1={host}:{port}"), &[])?;
        Doctor::new(test_env, format!("--agent http://{host}:{}", agent.probes)).is_quiet()?;
        start(test_env, &format!("node --identity {of_node} --agent {host}:{}", agent.nodes), &[])?
            .line("streams to")?;
    }
    Ok(TestResult::Passed)
}
