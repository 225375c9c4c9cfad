//! The caches of client-go's informers and of kube-rs' watchers. Their programs in `tests/clients` take minutes
//! to build, so this test runs before releases.

use std::path::Path;
use std::process::Command;

use anyhow::Context;
use serde_json::json;
use testbed::Tool;

use super::conformance::output_of;
use super::deploy::Kubectl;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::free_port;
use super::kubectl::workload;
use super::planes::programs;
use super::program::{Program, tidewater};
use crate::TestResult;

const CLIENTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../clients");

/// Lints and builds the programs, and checks the table that one of them generates.
fn build(into: &Path) -> anyhow::Result<()> {
    let go = |line: &str| {
        let mut go = Command::new("go");
        go.args(line.split(' ')).current_dir(Path::new(CLIENTS).join("client-go"));
        output_of(go.env("CGO_ENABLED", "0").env("GOBIN", into).env("GOFLAGS", "-trimpath"))
    };
    go("vet")?;
    go("install")?;
    let fields = output_of(Command::new(into.join("client-go")).arg("fields"))?;
    anyhow::ensure!(
        fields == include_str!("../../../../coordinator/api/src/kubernetes/protobuf/fields.txt"),
        "generate fields.txt"
    );
    let mut cargo = testbed::cargo();
    cargo.arg("build").current_dir(Path::new(CLIENTS).join("kube-rs")).env("CARGO_TARGET_DIR", into);
    output_of(cargo.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver").env("CLIPPY_ARGS", "-Dwarnings")).map(drop)
}

/// Each cache follows all changes of its selection, also those that it missed while the server was down.
pub fn follow_changes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let built = tidewater().with_file_name("clients");
    build(&built)?;
    let start_dev = |port: u16| {
        let mut dev = test_env.start("dev", &["dev", "--secure", "--data-dir", "dev", "--port", &port.to_string()])?;
        dev.line("ready: ").map(|_| dev)
    };
    let (port, kubeconfig) = (free_port()?, test_env.path("dev/kubeconfig"));
    let (mut dev, kubectl) =
        (start_dev(port)?, Kubectl::new(test_env, &programs(&[Tool::Kubectl])?, kubeconfig.clone())?);
    let command = |program: &str, mode: &str| {
        let mut command = Command::new(built.join(program));
        command
            .arg(mode)
            .env("KUBECONFIG", &kubeconfig)
            .env("KUBE_FEATURE_WatchListClient", (mode == "streaming").to_string());
        command
    };
    let create = |name: &str| {
        let mut object = workload(test_env, name, "true");
        object["metadata"]["labels"] = json!({"team": "a"});
        kubectl.give(&["create", "-f", "-"], &[object])
    };
    create("one")?;
    output_of(&mut command("client-go", "job"))?;

    let mut clients = vec![];
    for program in ["client-go", "debug/kube-rs-watcher"] {
        for mode in ["listing", "streaming"] {
            clients.push((program, mode, Program::start("client", command(program, mode), &test_env.path("tmp"))?));
        }
    }
    let all_have = |expected: &str| {
        clients.iter().try_for_each(|(program, mode, client)| {
            wait_for(expected, TIMEOUT, || Ok((client.out().lines().last() == Some(expected)).then_some(())))
                .with_context(|| format!("{program} {mode}: {}{}", client.out(), client.err()))
        })
    };
    all_have("[Job/typed=go Pod/one-0=a Pod/one-1=a Workload/one=a Workload/typed=go]")?;

    let pool = json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": "p", "labels": {"team": "a"}}});
    kubectl.give(&["create", "-f", "-"], &[pool])?;
    create("two")?;
    kubectl.line("wait wl/one wl/two --for=condition=Finished --timeout=100s", 0)?;
    kubectl.line("label wl one team-", 0)?;
    kubectl.line("label job typed team=b --overwrite", 0)?;
    all_have("[Job/typed=b Pod/two-0=a Pod/two-1=a ResourcePool/p=a Workload/two=a Workload/typed=b]")?;

    // The clients can't reach the server on another port.
    dev.terminate()?;
    dev = start_dev(free_port()?)?;
    kubectl.line("delete wl/two pool/p job/typed", 0)?;
    kubectl.line("label wl one team=c", 0)?;
    dev.terminate()?;
    dev = start_dev(port)?;
    all_have("[Pod/one-0=c Pod/one-1=c Workload/one=c]")?;
    dev.terminate()?;
    Ok(TestResult::Passed)
}
