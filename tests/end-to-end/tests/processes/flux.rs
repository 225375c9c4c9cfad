//! Flux's kustomize-controller syncs a pool, a rule and a workload through a hub. In place of its source-controller, the
//! test serves the repository's archive and writes the status of the `GitRepository`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::conformance::output_of;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::hub::Hub;
use super::kubectl::workload;
use super::planes::runtime;
use super::program::Program;
use crate::TestResult;

const MODULE: &str = "github.com/fluxcd/kustomize-controller@v1.9.0";
const SOURCES: &str = "source.toolkit.fluxcd.io";

/// Builds the controller in a copy of its module, which it returns. `go install` rejects its `replace` lines.
fn build(test_env: &TestEnvironment) -> anyhow::Result<PathBuf> {
    let module: Value =
        serde_json::from_str(&output_of(Command::new("go").args(["mod", "download", "-json", MODULE]))?)?;
    let folder = test_env.path("flux");
    output_of(
        Command::new("cp")
            .args(["-r", "--no-preserve=mode", module["Dir"].as_str().context("no folder")?])
            .arg(&folder),
    )?;
    for line in
        ["mod edit -dropreplace github.com/fluxcd/kustomize-controller/api", "build -mod=mod -trimpath -o controller ."]
    {
        output_of(Command::new("go").args(line.split(' ')).current_dir(&folder).env("CGO_ENABLED", "0"))?;
    }
    Ok(folder)
}

fn source_definition(kind: &str, plural: &str) -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": format!("{plural}.{SOURCES}")},
        "spec": {
            "group": SOURCES, "names": {"kind": kind, "plural": plural}, "scope": "Namespaced",
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    })
}

pub fn syncs(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let (flux, runtime) = (build(test_env)?, runtime()?);
    let hub = Hub::start(test_env, &runtime)?;
    let kubectl = hub.kubectl(test_env)?;
    let kinds = [
        ("GitRepository", "gitrepositories"),
        ("OCIRepository", "ocirepositories"),
        ("Bucket", "buckets"),
        ("ExternalArtifact", "externalartifacts"),
    ];
    kubectl.give(&["create", "-f", "-"], &kinds.map(|(kind, plural)| source_definition(kind, plural)))?;
    kubectl.line("create -f flux/config/crd/bases", 0)?;
    kubectl.line("wait crd --all --for=condition=Established", 0)?;
    let mut command = Command::new(flux.join("controller"));
    command.args(["--metrics-addr=127.0.0.1:0", "--health-addr=127.0.0.1:0"]).env("KUBECONFIG", hub.plane.kubeconfig());
    command.arg("--custom-apply-stage-kinds=tidewater.dev/ResourcePool");
    let mut controller = Program::start("flux", command, &test_env.path("tmp"))?;

    let archive = test_env.path("repository.tar.gz");
    let (listener, served) = (runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))?, archive.clone());
    let url = format!("http://{}/repository.tar.gz", listener.local_addr()?);
    let files = axum::Router::new().fallback(move || std::future::ready(std::fs::read(&served).unwrap_or_default()));
    runtime.spawn(async { axum::serve(listener, files).await });
    let sync = |revision: &str, objects: &[&Value]| {
        test_env.write("all.yaml", &objects.iter().map(|object| format!("---\n{object}\n")).collect::<String>())?;
        output_of(Command::new("tar").arg("-czf").arg(&archive).arg("-C").arg(test_env.path("")).arg("all.yaml"))?;
        let digest = format!("sha256:{}", &output_of(Command::new("sha256sum").arg(&archive))?[..64]);
        let artifact = json!({"url": url, "revision": revision, "digest": digest, "path": "", "lastUpdateTime": "2026-01-01T00:00:00Z"});
        let source = json!({"apiVersion": format!("{SOURCES}/v1"), "kind": "GitRepository", "metadata": {"name": "jobs"}, "status": {"artifact": artifact}});
        let spec = json!({"interval": "2s", "prune": true, "wait": true, "timeout": "60s", "sourceRef": {"kind": "GitRepository", "name": "jobs"}});
        let kustomization = json!({"apiVersion": "kustomize.toolkit.fluxcd.io/v1", "kind": "Kustomization", "metadata": {"name": "jobs"}, "spec": spec});
        kubectl.give(&["apply", "-f", "-"], &[source, kustomization])?;
        let status = || anyhow::Ok(kubectl.get(&["kustomization", "jobs"])?["status"].take());
        wait_for("Flux", TIMEOUT, || {
            Ok(Some(status()?).filter(|status: &Value| status["lastAppliedRevision"] == revision))
        })
        .with_context(|| format!("{:#}", status().unwrap_or_default()))?;
        kubectl.line("wait kustomization/jobs --for=condition=Healthy --timeout=100s", 0)
    };

    let spec = json!({"resources": {"gpu": {"limit": 8}}});
    let pool = json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": "research"}, "spec": spec});
    let mut train = workload(test_env, "train", "true");
    (train["metadata"]["namespace"], train["spec"]["pool"], train["spec"]["priority"]) =
        (json!("default"), json!("research"), json!(1));
    let rule = json!({"apiVersion": "tidewater.dev/v1", "kind": "OwnershipRule", "metadata": {"name": "team"}, "spec": {"pool": "research"}});
    sync("main@sha1:1", &[&pool, &rule, &train])?;
    // Drift is corrected, and an object without drift is left alone.
    let version = || kubectl.run(&["get", "pool", "research", "-o", "jsonpath={.metadata.resourceVersion}"]);
    let before = version()?;
    kubectl.line(r#"patch wl train --type merge -p {"spec":{"priority":9}}"#, 0)?;
    kubectl.line("wait wl/train --for=jsonpath={.spec.priority}=1 --timeout=100s", 0)?;
    train["spec"]["priority"] = json!(2);
    sync("main@sha1:2", &[&pool, &rule, &train])?;
    ensure!(kubectl.get(&["wl", "train"])?["spec"]["priority"] == 2 && version()? == before);
    sync("main@sha1:3", &[&pool])?;
    kubectl.line("get wl train", 1)?.says("not found")?;
    kubectl.line("get ownershiprule team", 1)?.says("not found")?;
    controller.kill();
    hub.stop()?;
    Ok(TestResult::Passed)
}
