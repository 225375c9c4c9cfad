//! One cluster whose agent has the rights of `deploy/agent/access`, and kubectl for it and for the fleet.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use serde_json::{Value, json};
use testbed::{Binaries, ControlPlane, Settings, Tool};
use tokio::runtime::Runtime;

use crate::api::{phase, text};
use crate::deploy::{Kubectl, NAMESPACE};
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::federation::{CLUSTERS, Federation};
use crate::planes::{programs, runtime, with_h100_nodes};
use crate::program::CommandResult;

/// Keeps polls from taking the CPU from the controllers.
const POLL_PAUSE: Duration = Duration::from_millis(250);

pub struct Stage<'t> {
    pub test_env: &'t TestEnvironment,
    pub federation: Federation<'t>,
    /// kubectl for the member cluster.
    pub cluster: Kubectl<'t>,
    /// kubectl for the fleet.
    pub user: Kubectl<'t>,
    pub binaries: Binaries,
    pub plane: ControlPlane,
    pub runtime: Runtime,
}

impl<'t> Stage<'t> {
    /// Starts it with this many nodes of 8 GPUs. The pool `default` preempts by priority.
    pub fn start(
        test_env: &'t TestEnvironment,
        mut settings: Settings,
        nodes: u32,
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        // KubeRay asks the API server to connect to its pods, and the addresses of simulated ones are not ours.
        let nowhere =
            json!({"proxyProtocol": "HTTPConnect", "transport": {"uds": {"udsName": test_env.path("nowhere")}}});
        let egress = json!({
            "apiVersion": "apiserver.k8s.io/v1beta1", "kind": "EgressSelectorConfiguration",
            "egressSelections": [{"name": "cluster", "connection": nowhere}],
        });
        settings
            .api_server_flags
            .push(("egress-selector-config-file", test_env.write("egress.json", &egress.to_string())?));
        let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
        let runtime = runtime()?;
        let plane = runtime.block_on(with_h100_nodes(&binaries, settings, nodes))?;
        Self::on(test_env, (binaries, plane, runtime), flags)
    }

    /// Starts it on a running control plane.
    pub fn on(
        test_env: &'t TestEnvironment,
        (binaries, plane, runtime): (Binaries, ControlPlane, Runtime),
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        let cluster = Kubectl::of(test_env, &binaries, &plane)?;
        cluster.install("namespace")?;
        cluster.install("agent/access")?;
        let mut federation = Federation::prepare(test_env, 1)?;
        federation.kubeconfigs = vec![cluster.kubeconfig_of(NAMESPACE, "agent")?];
        federation.agent_arguments = flags.iter().map(|flag| (*flag).to_owned()).collect();
        federation.start_coordinator(1)?;
        federation.start_agent(0)?;
        federation.until_cluster(CLUSTERS[0], "Ready")?;
        let user = Kubectl::at(test_env, &binaries, &federation.api.places()[0])?;
        let stage = Self { test_env, federation, cluster, user, binaries, plane, runtime };
        stage.set_pool(json!({"preemptionWithin": "byPriority"}))?;
        Ok(stage)
    }

    pub fn set_pool(&self, spec: Value) -> anyhow::Result<()> {
        let pool = json!({"apiVersion": "tidewater.dev/v1", "kind": "ResourcePool", "metadata": {"name": "default"}, "spec": spec});
        self.tidewater(&["pool", "apply", "-f", &self.file(&[pool])?]).map(drop)
    }

    /// Writes objects to a file, and returns its path.
    pub fn file(&self, objects: &[Value]) -> anyhow::Result<String> {
        let documents: Vec<String> = objects.iter().map(|object| format!("{object:#}\n")).collect();
        self.test_env.write("objects.yaml", &documents.join("---\n"))
    }

    pub fn try_tidewater(&self, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        self.test_env.run(&[&["--server", &self.federation.api.places()[0]], arguments].concat())
    }

    pub fn tidewater(&self, arguments: &[&str]) -> anyhow::Result<String> {
        Ok(self.try_tidewater(arguments)?.with_code(0)?.out)
    }

    /// Gives the agent the rights that `tidewater kinds check` prints, and adds the kind.
    pub fn add_kind(&self, definition: &str, sample: &str) -> anyhow::Result<()> {
        let access = self.tidewater(&["kinds", "check", "-f", definition, "--sample", sample])?;
        self.cluster.run(&["apply", "--validate=strict", "-f", &self.test_env.write("access.yaml", &access)?])?;
        self.tidewater(&["kinds", "apply", "-f", definition]).map(drop)
    }

    /// Replaces the agent by one that has only the records in the cluster.
    pub fn replace_agent(&mut self, meanwhile: impl FnOnce(&Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.federation.kill_agent(0);
        meanwhile(self)?;
        self.federation.start_agent(0)?;
        self.federation.agent(0)?.line("ready: ").map(drop)
    }

    /// Polls until `look` is content. Its last complaint is part of the error.
    pub fn until<T>(&self, what: &str, mut look: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let mut last = None;
        let found = wait_for(what, TIMEOUT, || {
            let found = look().map_err(|error| last = Some(error)).ok();
            found.is_none().then(|| std::thread::sleep(POLL_PAUSE));
            Ok(found)
        });
        found.with_context(|| {
            format!("{}\n{}", last.map(|error| format!("{error:#}")).unwrap_or_default(), self.state())
        })
    }

    /// Describes the workloads and the objects in the cluster, for an error.
    pub fn state(&self) -> String {
        let workloads = self.tidewater(&["get", "--output", "wide"]).unwrap_or_default();
        let objects = self.cluster.run(&["get", "all", "--output", "wide"]).unwrap_or_default();
        format!("{workloads}{objects}{}", self.plane.crash().unwrap_or_default())
    }

    pub fn until_phase(&self, name: &str, wanted: &str) -> anyhow::Result<Value> {
        self.until(&format!("{name} as {wanted}"), || {
            let workload = self.federation.api.workload(name)?;
            ensure!(phase(&workload) == wanted, "{:#}", workload["status"]);
            Ok(workload)
        })
    }

    /// Waits until a command's output has a text.
    pub fn until_told(&self, arguments: &[&str], words: &str) -> anyhow::Result<()> {
        self.until(&format!("{words:?} from {arguments:?}"), || {
            let told = self.tidewater(arguments)?;
            let told = told.split_whitespace().collect::<Vec<_>>().join(" ");
            ensure!(told.contains(words), "{told}");
            Ok(())
        })
    }

    /// Returns a workload's pods in the cluster, by name.
    pub fn pods(&self, name: &str) -> anyhow::Result<Vec<Value>> {
        let pods = Api::<Pod>::namespaced(self.plane.client(), "default");
        let of_workload = ListParams::default().labels(&format!("tidewater.dev/workload={name}"));
        Ok(self.runtime.block_on(pods.list(&of_workload))?.iter().map(|pod| json!(pod)).collect())
    }

    /// Waits until a workload runs in this attempt, with `count` pods, each where Tidewater has placed a member of its group.
    pub fn until_as_placed(&self, name: &str, attempt: usize, count: usize) -> anyhow::Result<Vec<Value>> {
        self.until(&format!("{count} pods of attempt {attempt} of {name}"), || {
            let status = self.federation.api.workload(name)?["status"].take();
            let attempts = status["attempts"].as_array().map_or(&[][..], Vec::as_slice);
            ensure!(status["phase"] == "Running" && attempts.len() == attempt, "{status:#}");
            let mut pods = self.pods(name)?;
            pods.retain(|pod| !["Succeeded", "Failed"].contains(&&*text(&pod["status"]["phase"])));
            let runs =
                |pod: &Value| pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null();
            let place =
                |pod: &Value| (text(&pod["metadata"]["labels"]["tidewater.dev/group"]), text(&pod["spec"]["nodeName"]));
            let actual = counts(pods.iter().map(place));
            let placed = counts(attempts[attempt - 1]["placement"].as_array().into_iter().flatten().flat_map(members));
            ensure!(pods.len() == count && pods.iter().all(runs) && actual == placed, "{actual:?}, but {status:#}");
            let gpus: u64 = pods.iter().map(gpus_of).sum();
            ensure!(status["resources"]["gpuMilli"] == gpus * 1000, "the pods have {gpus} GPUs: {status:#}");
            Ok(pods)
        })
    }

    /// Waits until the namespace has no object of an attempt, nor any that its operator has made.
    pub fn until_clean(&self, kinds: &[&str]) -> anyhow::Result<()> {
        let common =
            ["pods", "jobs", "replicasets", "statefulsets", "services", "configmaps", "secrets", "networkpolicies"];
        let kinds = [&common[..], kinds].concat().join(",");
        self.until("the end of all objects", || {
            let left = self.cluster.run(&["get", &kinds, "--output=name"])?;
            let is_permanent = |line: &str| ["service/kubernetes", "configmap/kube-root-ca.crt"].contains(&line);
            ensure!(left.lines().all(is_permanent), "{left}");
            Ok(())
        })
    }

    pub fn end(mut self) -> anyhow::Result<crate::TestResult> {
        let forbidden =
            self.plane.audited()?.into_iter().find(|entry| entry.forbidden && entry.user == crate::deploy::AGENT);
        ensure!(forbidden.is_none(), "the agent lacks a right: {forbidden:?}");
        self.federation.stop()?;
        self.plane.end()?;
        Ok(crate::TestResult::Passed)
    }
}

/// Reads a line such as `workers: 3 x 1 H100 on gpu-0 (2), gpu-1`, and returns the group and the node of each member.
fn members(line: &Value) -> Vec<(String, String)> {
    let line = text(line);
    let group = line.split(':').next().unwrap_or_default();
    let nodes = line.rsplit(" on ").next().unwrap_or_default().split(", ").filter(|node| !node.is_empty());
    let each = nodes.flat_map(|node| {
        let (node, count) = node.trim_end_matches(')').split_once(" (").unwrap_or((node, "1"));
        std::iter::repeat_n((group.to_owned(), node.to_owned()), count.parse().unwrap_or(0))
    });
    each.collect()
}

fn counts<T: Ord + Debug>(all: impl Iterator<Item = T>) -> BTreeMap<T, u32> {
    let mut counts = BTreeMap::new();
    all.for_each(|one| *counts.entry(one).or_default() += 1);
    counts
}

pub fn gpus_of(pod: &Value) -> u64 {
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    containers
        .filter_map(|container| text(&container["resources"]["limits"]["nvidia.com/gpu"]).parse::<u64>().ok())
        .sum()
}
