//! CAs are replaced, first as planned and then as after a theft.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use coordinator::identity::ca::{Ca, ExistingKey, LIFE_MS};
use protocol::identity::Identity;
use protocol::quic::Credentials;
use testbed::Settings;

use super::{Jobs, restart_agent, restart_replica, until_ready};
use crate::TestResult;
use crate::api::text;
use crate::deploy::Kubectl;
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::federation::{CLUSTERS, Federation, free_port, identity};
use crate::planes::{made, programs, runtime, with_h100_nodes};
use crate::sign_in::{self, User};

const STEPS: [&str; 4] = ["trust", "reissue", "finish", "now"];
const AGENT: &str = "ca/cluster-north";

/// With three replicas, an agent with a renewed certificate, and a node with a certificate.
pub fn of_processes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let mut federation = Federation::prepare(test_env, 3)?;
    start(test_env, &mut federation)?;
    wait_for("the renewal", TIMEOUT, || Ok(Credentials::load(&test_env.path(AGENT))?.holder()?.renewed_by()))?;
    let node = identity(test_env, "ca", ["--cluster", CLUSTERS[0], "--node", "n-1"])?;
    let mut jobs = Jobs::submit(test_env, &federation)?;
    for steps in [&STEPS[..3], &STEPS[3..]] {
        let old = test_env.path("old");
        copy(&test_env.path(AGENT), &old, &["cert.pem", "key.pem"])?;
        rotate(test_env, &mut federation, &mut jobs, steps, &["--identity", &node])?;

        // It trusts the new CA, so only the replicas can reject the connection.
        copy(&test_env.path(AGENT), &old, &["ca.pem"])?;
        federation.agent(0)?.terminate()?;
        federation.start_agent_as(0, &old.display().to_string())?;
        federation.agent(0)?.says("it rejects the local certificate", TIMEOUT)?;
        restart_agent(&mut federation)?;
    }
    jobs.finish(&federation)?;
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// With a real API server and a simulated node. The agent's renewed certificate is in a ConfigMap, and the
/// node role has a token.
pub fn of_kubernetes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = Settings::with_fake_nodes(test_env.path("plane"));
    let binaries = programs(&[settings.tools(), vec![testbed::Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(with_h100_nodes(&binaries, settings, 1))?;
    let kubectl = Kubectl::of(test_env, &binaries, &plane)?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = vec![plane.kubeconfig()];
    federation.agent_arguments = ["--node-account", "default/node"].map(str::to_owned).into();
    start(test_env, &mut federation)?;
    wait_for("the renewal", TIMEOUT, || {
        Ok(made(&plane, "create", "configmaps")?.into_iter().find(|entry| entry.name.starts_with("certificate-")))
    })?;
    let name = text(&kubectl.get(&["nodes"])?["items"][0]["metadata"]["name"]);
    kubectl.run(&["create", "serviceaccount", "node"])?;
    let bound = format!("--bound-object-name={name}");
    let token =
        kubectl.run(&["create", "token", "node", "--audience=tidewater-agent", "--bound-object-kind=Node", &bound])?;
    let token = test_env.write("token", token.trim())?;
    let node = ["--cluster", CLUSTERS[0], "--node-name", &name, "--ca", "ca/ca.pem", "--token", &token];

    let mut jobs = Jobs::submit(test_env, &federation)?;
    let pod = || kubectl.run(&["get", "pods", "-l", "tidewater.dev/workload=running", "-o", "name"]);
    let before = pod()?;
    rotate(test_env, &mut federation, &mut jobs, &STEPS, &node)?;
    ensure!(!before.is_empty() && pod()? == before, "the pod was replaced");
    jobs.finish(&federation)?;
    federation.stop()?;
    plane.stop();
    Ok(TestResult::Passed)
}

/// Starts the replicas, and an agent whose certificate is due for renewal.
fn start(test_env: &TestEnvironment, federation: &mut Federation<'_>) -> anyhow::Result<()> {
    federation.listen_nodes = Some(free_port()?);
    (1..=federation.known_replicas).try_for_each(|id| federation.start_coordinator(id))?;
    let agent = Identity::Cluster(CLUSTERS[0].parse()?);
    let due = Ca::open(&test_env.path("ca"))?.issue_for(&agent, ExistingKey::Keep, LIFE_MS / 2)?;
    federation.start_agent_as(0, &due.display().to_string())?;
    federation.until_cluster(CLUSTERS[0], "Ready")
}

/// Takes steps, and restarts everything after each. In planned steps, old and new members must work together.
fn rotate(
    test_env: &TestEnvironment,
    federation: &mut Federation<'_>,
    jobs: &mut Jobs<'_>,
    steps: &[&str],
    node: &[&str],
) -> anyhow::Result<()> {
    let agent = format!("127.0.0.1:{}", federation.listen_nodes.unwrap_or_default());
    for step in steps {
        let is_planned = *step != "now";
        test_env.run(&["identity", "--ca", "ca", "--rotate", step])?.with_code(0)?.prints(AGENT)?;
        // A new key's certificate is valid from the next second on.
        std::thread::sleep(Duration::from_secs(1));
        for id in 1..=federation.known_replicas {
            restart_replica(federation, id)?;
            if is_planned {
                until_ready(federation, id)?;
            }
        }
        if is_planned {
            jobs.check(federation)?;
        }
        restart_agent(federation)?;
        jobs.check(federation)?;
        let mut node = test_env.start("node", &[&["node", "--agent", &agent], node].concat())?;
        node.line("streams to the agent at ")?;
        node.terminate()?;
    }
    Ok(())
}

fn copy(from: &Path, to: &Path, names: &[&str]) -> std::io::Result<()> {
    fs::create_dir_all(to)?;
    names.iter().try_for_each(|name| fs::copy(from.join(name), to.join(name)).map(drop))
}

/// A kubeconfig works for one more planned step, and not after its CA is dropped.
pub fn of_users(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let port = sign_in::init(test_env)?;
    let mut coordinator = sign_in::start(test_env, port)?;
    coordinator.line("ready: https")?;
    let admin = User::new(test_env, "admin", "access/admin.kubeconfig");
    let before = |step: &str| User::new(test_env, "admin", &format!("{step}/admin.kubeconfig"));
    for step in STEPS {
        copy(&test_env.path("access"), &test_env.path(step), &["admin.kubeconfig"])?;
        admin.run(&format!("access init --dir access --rotate {step}"), 0)?;
        coordinator.terminate()?;
        coordinator = sign_in::start(test_env, port)?;
        coordinator.line("ready: https")?;
        admin.run("get --retry-for 60s", 0)?;
        if step != "now" {
            before(step).run("get --retry-for 60s", 0)?;
        }
        let rejected = match step {
            "finish" => before("reissue"),
            "now" => before("now"),
            _ => continue,
        };
        rejected.run("get --retry-for 1s --ca-file access/ca.pem", 4)?;
    }
    coordinator.terminate()?;
    Ok(TestResult::Passed)
}
