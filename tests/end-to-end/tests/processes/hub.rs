//! Tidewater as an APIService of a real API server, as `docs/tasks/kubectl.md` describes it.

use std::time::Duration;

use access::ca::UserCa;
use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{Binaries, Component, ControlPlane, Settings, Tool};
use tokio::runtime::Runtime;

use super::deploy::Kubectl;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::kubectl::workload;
use super::planes::{programs, runtime};
use super::program::Program;
use super::sign_in::{User, init, start};
use crate::TestResult;

const AGGREGATOR: &str = "front-proxy-client";

/// An API server with its controllers, and a coordinator behind it.
pub struct Hub {
    pub plane: ControlPlane,
    pub coordinator: Program,
    binaries: Binaries,
    port: u16,
}

impl Hub {
    pub fn start(test_env: &TestEnvironment, runtime: &Runtime) -> anyhow::Result<Self> {
        let (port, mut settings) =
            (init(test_env)?, Settings::api_only(test_env.path("plane")).and(&[Component::ControllerManager]));
        let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
        let proxy = as_proxy(test_env, &binaries, port, AGGREGATOR)?;
        let credential = |field: &str| {
            let path = format!("jsonpath={{.users[0].user.client-{field}-data}}");
            let encoded = proxy.run(&["config", "view", "--raw", "-o", &path])?.replace('+', "-").replace('/', "_");
            test_env.write(field, &String::from_utf8(access::secret::decode(&encoded).context("no base64")?)?)
        };
        let ca = test_env.path("proxy/ca.pem").display().to_string();
        settings.api_server_flags = vec![
            ("proxy-client-cert-file", credential("certificate")?),
            ("proxy-client-key-file", credential("key")?),
            ("requestheader-client-ca-file", ca.clone()),
            ("requestheader-allowed-names", AGGREGATOR.into()),
            ("requestheader-username-headers", "X-Remote-User".into()),
        ];
        let own = UserCa::open(&test_env.path("access"))?;
        own.write_server(&["tidewater.default.svc".into()])?;
        let hub = format!("clientCA: ca.pem, hub: {{clientCA: {ca}, names: [{AGGREGATOR}]}}");
        std::fs::write(
            own.access_file(),
            std::fs::read_to_string(own.access_file())?.replace("clientCA: ca.pem", &hub),
        )?;
        let mut coordinator = start(test_env, port)?;
        coordinator.line("ready: ")?;
        let hub =
            Self { plane: runtime.block_on(ControlPlane::start(&binaries, settings))?, coordinator, binaries, port };
        hub.register(test_env)?;
        Ok(hub)
    }

    fn register(&self, test_env: &TestEnvironment) -> anyhow::Result<()> {
        let kubectl = self.kubectl(test_env)?;
        let path = "jsonpath={.clusters[0].cluster.certificate-authority-data}";
        let ca = kubectl
            .with_kubeconfig(&test_env.path("access/admin.kubeconfig"))
            .run(&["config", "view", "--raw", "-o", path])?;
        let spec = json!({
            "group": "tidewater.dev", "version": "v1", "groupPriorityMinimum": 1000, "versionPriority": 10, "caBundle": ca,
            "service": {"namespace": "default", "name": "tidewater", "port": self.port},
        });
        let service = json!({"type": "ExternalName", "externalName": "localhost"});
        let objects = [
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "tidewater"}, "spec": service}),
            json!({"apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService", "metadata": {"name": "v1.tidewater.dev"}, "spec": spec}),
        ];
        kubectl.give(&["apply", "-f", "-"], &objects)?;
        wait_for("the hub to serve Tidewater", TIMEOUT, || Ok(kubectl.line("explain wl.spec.priority", 0).ok()))
            .map(drop)
    }

    pub fn kubectl<'a>(&self, test_env: &'a TestEnvironment) -> anyhow::Result<Kubectl<'a>> {
        Kubectl::of(test_env, &self.binaries, &self.plane)
    }

    pub fn stop(mut self) -> anyhow::Result<()> {
        self.plane.stop();
        self.coordinator.terminate().map(drop)
    }
}

/// Returns a kubectl that goes to the coordinator itself, with a certificate of the aggregator's CA.
fn as_proxy<'a>(
    test_env: &'a TestEnvironment,
    binaries: &Binaries,
    port: u16,
    name: &str,
) -> anyhow::Result<Kubectl<'a>> {
    let user = Some((name, None, Duration::from_secs(7_200)));
    let text = UserCa::open(&test_env.path("proxy"))?.kubeconfig(&format!("https://127.0.0.1:{port}"), user)?;
    Kubectl::new(test_env, binaries, test_env.write(&format!("{name}.kubeconfig"), &text)?.into())
}

pub fn decides(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let runtime = runtime()?;
    let hub = Hub::start(test_env, &runtime)?;
    let root = hub.kubectl(test_env)?;
    for line in [
        "create namespace team-a",
        "create namespace team-b",
        "create role user -n team-a --verb=get,list,watch,create,patch --resource=workloads.tidewater.dev",
        "create rolebinding ann -n team-a --role user --user ann",
    ] {
        root.line(line, 0)?;
    }
    test_env.write("train.json", &workload(test_env, "train", "true").to_string())?;
    root.line("apply -n team-b -f train.json", 0)?;
    root.line("--as ann apply -n team-a --server-side -f train.json", 0)?;
    root.line("--as ann get wl -n team-a", 0)?.prints("Queued")?;
    for line in ["get wl -n team-b", "get wl -A", "get pools", "delete wl train -n team-a"] {
        root.line(&format!("--as ann {line}"), 1)?.says("Forbidden")?;
    }
    User::new(test_env, "admin", "access/admin.kubeconfig").run("audit --user hub:ann", 0)?.prints("team-a/train")?;
    // The hub keeps its own kinds.
    root.line("explain job.spec.backoffLimit", 0)?;
    root.line("delete namespace team-b --timeout=120s", 0)?;
    ensure!(root.get(&["wl", "-A"])?["items"].as_array().map(Vec::len) == Some(1));

    // Only the aggregator's certificate makes its headers count, and only for the paths that its RBAC covers.
    let get = |name: &str, path: &str| {
        let config: Value = serde_json::from_str(
            &as_proxy(test_env, &hub.binaries, hub.port, name)?.run(&["config", "view", "--raw", "-o", "json"])?,
        )?;
        let pem = |field: &str| {
            let encoded = config["users"][0]["user"][format!("client-{field}-data")].as_str()?;
            String::from_utf8(access::secret::decode(&encoded.replace('+', "-").replace('/', "_"))?).ok()
        };
        let identity = pem("certificate").zip(pem("key")).map(|(certificate, key)| certificate + &key);
        let ca = Some(access::read(&test_env.path("access/ca.pem"))?);
        let client = access::client::with_tls(&access::client::ClientTls { trusts_machine: false, ca, identity })?
            .no_proxy()
            .build()?;
        let request = client.get(format!("https://127.0.0.1:{}{path}", hub.port)).header("x-remote-user", "ann");
        runtime.block_on(async { anyhow::Ok(request.send().await?.status().as_u16()) })
    };
    let workloads = "/apis/tidewater.dev/v1/workloads";
    ensure!([get(AGGREGATOR, workloads)?, get(AGGREGATOR, "/backup")?, get("admin", workloads)?] == [200, 403, 401]);
    hub.stop()?;
    Ok(TestResult::Passed)
}
