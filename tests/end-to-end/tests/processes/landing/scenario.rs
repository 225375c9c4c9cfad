//! One control plane with an agent and a coordinator, and the steps that all landing tests share.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use testbed::{ControlPlane, Settings};

use super::cluster::Cluster;
use super::layout::{Free, Layout, number};
use super::objects::{FABRIC, FOREIGN, Gang, HOST, hard_taints, items, labels, name_of, node, volume};
use super::watch::PlanWatch;
use crate::TestResult;
use crate::api::{Api, is_terminal, phase, text};
use crate::environment::{TIMEOUT, TestEnvironment, wait_for};
use crate::federation::{CLUSTERS, Federation};
use crate::planes::{nothing_left, programs, runtime};

/// The API's path of the cluster.
pub const CLUSTER_PATH: &str = "/apis/tidewater.dev/v1/clusters/north";
/// The label and taint of the node that only [`Scenario::sync`] uses.
const MARKER: &str = "example.org/marker";
const MARKER_NODE: &str = "marker";

pub struct Scenario<'a> {
    pub api: Api,
    pub cluster: Cluster,
    pub plans: PlanWatch,
    test_env: &'a TestEnvironment,
    federation: Federation<'a>,
    syncs: Cell<u32>,
    /// The workloads since the last [`Scenario::clear`].
    submitted: RefCell<BTreeSet<String>>,
}

impl<'a> Scenario<'a> {
    /// Runs a test in a cluster that has no GPU nodes yet.
    pub fn run(
        test_env: &'a TestEnvironment,
        test: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<TestResult> {
        let mut settings = Settings::with_fake_nodes(test_env.path("plane"));
        settings.api_server_flags.push(("enable-admission-plugins", "PodNodeSelector".to_owned()));
        let runtime = runtime()?;
        let plane = runtime.block_on(ControlPlane::start(&programs(&settings.tools())?, settings))?;
        let cluster = Cluster { client: plane.client(), runtime: runtime.handle().clone() };
        let marker = json!({
            "metadata": {"labels": {MARKER: "none", FABRIC: "ib"}},
            "spec": {"taints": [{"key": MARKER, "effect": "NoSchedule"}]},
        });
        cluster.add_nodes(&[node(MARKER_NODE, 0, marker)])?;
        let mut federation = Federation::prepare(test_env, 1)?;
        federation.kubeconfigs = vec![plane.kubeconfig()];
        federation.start_coordinator(1)?;
        federation.start_agent(0)?;
        federation.until_cluster(CLUSTERS[0], "Ready")?;
        let api = federation.another_api()?;
        let plans = PlanWatch::start(runtime.handle(), &api.places()[0])?;
        let mut scene =
            Self { api, cluster, plans, test_env, federation, syncs: Cell::new(0), submitted: RefCell::default() };
        test(&mut scene)?;
        nothing_left(&runtime, &plane)?;
        scene.federation.stop()?;
        plane.stop();
        Ok(TestResult::Passed)
    }

    pub fn restart_agent(&mut self, arguments: &[&str]) -> anyhow::Result<()> {
        self.federation.agent(0)?.terminate()?;
        self.federation.agent_arguments = arguments.iter().map(ToString::to_string).collect();
        self.federation.start_agent(0)?;
        self.federation.agent(0)?.line("ready: ").map(drop)
    }

    pub fn tidewater(&self, arguments: &[&str]) -> anyhow::Result<String> {
        Ok(self.test_env.run(&[&["--server", &self.api.places()[0]], arguments].concat())?.with_code(0)?.out)
    }

    /// Submits a gang with further fields of the workload's specification.
    pub fn submit_with(&self, gang: &Gang, spec: Value) -> anyhow::Result<()> {
        self.api.submit(&gang.workload(spec)).with_context(|| gang.job().to_string())?;
        self.submitted.borrow_mut().insert(gang.name.clone());
        Ok(())
    }

    /// Submits a file with the gang's Job and other objects.
    pub fn submit_file(&self, gang: &Gang, others: &[Value]) -> anyhow::Result<()> {
        let file: String = others.iter().chain([&gang.job()]).map(|object| format!("---\n{object}\n")).collect();
        self.tidewater(&["submit", "-f", &self.test_env.write("job.yaml", &file)?])?;
        self.submitted.borrow_mut().insert(gang.name.clone());
        Ok(())
    }

    pub fn submit(&self, gang: &Gang) -> anyhow::Result<()> {
        self.submit_with(gang, json!({}))
    }

    /// Waits until the planner knows all changes so far, so that the next job races with none of them. Watches are
    /// ordered, so it suffices that it places a probe which needs the latest node label, pod and volume.
    pub fn sync(&self) -> anyhow::Result<()> {
        let name = format!("sync-{}", self.syncs.replace(self.syncs.get() + 1));
        let target = format!("{name}-target");
        self.cluster.patch("Node", MARKER_NODE, labels(json!({MARKER: name})))?;
        self.cluster.add_volume(&volume(&name, "ReadWriteMany"))?;
        self.cluster.create(&Gang::new(&target, 1, 0).spec(json!({"nodeName": MARKER_NODE})).foreign_pod())?;
        let probe = Gang::new(&name, 1, 0).tolerate(MARKER).select(MARKER, &name);
        self.submit(&probe.claim(&name).affinity(HOST, json!({"app": target})))?;
        self.until_bound(&name)?;
        self.end(&[name])?;
        self.until_capacity_matches()
    }

    /// Waits for a workload's first attempt.
    pub fn until_bound(&self, name: &str) -> anyhow::Result<Value> {
        wait_for(
            "a binding",
            TIMEOUT,
            || Ok(Some(self.api.workload(name)?).filter(|found| !attempts(found).is_empty())),
        )
        .with_context(|| self.diagnose(name))
    }

    /// Cancels workloads, and waits for their end.
    pub fn end(&self, names: &[String]) -> anyhow::Result<()> {
        for name in names {
            // After an interrupted launch, the agent waits for over a minute in case its request still takes effect.
            let launched = wait_for("the end of a launch", TIMEOUT, || {
                Ok(Some(phase(&self.api.workload(name)?)).filter(|phase| !matches!(&**phase, "Bound" | "Launching")))
            })?;
            if !is_terminal(&launched) {
                self.api.cancel(name)?;
            }
        }
        names.iter().try_for_each(|name| self.api.until(name, &["Cancelled", "Failed"], TIMEOUT).map(drop))
    }

    /// Removes all workloads, pods and GPU nodes.
    pub fn clear(&self) -> anyhow::Result<()> {
        self.end(&Vec::from_iter(self.submitted.take()))?;
        self.cluster.delete_all("Pod", FOREIGN)?;
        self.cluster.delete_all("Node", &format!("!{MARKER}"))
    }

    /// Waits until `why` has these words, and checks that the workload was never placed.
    pub fn is_blocked(&self, name: &str, words: &str) -> anyhow::Result<()> {
        wait_for(&format!("{words:?} in `why`"), TIMEOUT, || {
            let why = self.tidewater(&["why", name])?;
            let workload = self.api.workload(name)?;
            ensure!(phase(&workload) == "Queued" && attempts(&workload).is_empty(), "it was placed");
            ensure!(self.pods(name)?.is_empty(), "it has pods");
            Ok(why.contains(words).then_some(()))
        })
        .with_context(|| self.diagnose(name))
    }

    /// Waits until this attempt of a workload runs as planned. Returns the nodes of its members, sorted.
    pub fn lands(&self, name: &str, attempt: usize) -> anyhow::Result<Vec<String>> {
        let check = || {
            let workload = self.api.until(name, &["Running"], TIMEOUT)?;
            ensure!(attempts(&workload).len() == attempt, "attempt {attempt} should run");
            let planned = self.plans.nodes(&workload)?;
            Layout::read(&self.cluster)?.check_plan(name, &planned)?;
            self.until_capacity_matches()?;
            Ok(planned)
        };
        check().with_context(|| self.diagnose(name))
    }

    pub fn pods(&self, name: &str) -> anyhow::Result<Vec<Value>> {
        self.cluster.list("Pod", &format!("tidewater.dev/workload={name}"))
    }

    pub fn until_capacity_matches(&self) -> anyhow::Result<()> {
        let mut difference = None;
        wait_for("the capacity that the API server shows", TIMEOUT, || {
            difference = self.capacity_difference(&Layout::read(&self.cluster)?)?;
            Ok(difference.is_none().then_some(()))
        })
        .with_context(|| difference.unwrap_or_default())
    }

    /// Compares the free resources of each node, and the sum in `capacity`, with a layout.
    pub fn capacity_difference(&self, layout: &Layout) -> anyhow::Result<Option<String>> {
        let actual = layout.free()?;
        let nodes = self.api.get(&format!("{CLUSTER_PATH}/nodes"))?;
        let free = |node: &Value| Free {
            gpus: number(&node["free"]["gpuMilli"]) / 1000,
            cores: number(&node["free"]["cpuMilli"]) / 1000,
        };
        let reported: BTreeMap<String, Free> =
            items(&nodes["items"]).iter().map(|node| (text(&node["name"]), free(node))).collect();
        if let Some((name, free)) = actual.iter().find(|(name, free)| reported.get(*name) != Some(free)) {
            return Ok(Some(format!("node {name} has {free:?}, but Tidewater counts {:?}", reported.get(name))));
        }
        let capacity = self.api.get("/capacity")?;
        let counted: u64 = items(&capacity["rows"]).iter().map(|row| number(&row["gpus"]["free"])).sum();
        // The sum leaves out cordoned clusters, and nodes that only some jobs tolerate.
        let is_cordoned = !items(&capacity["cordoned"]).is_empty();
        let open = layout.nodes.iter().filter(|node| !is_cordoned && hard_taints(node).next().is_none());
        let gpus: u64 = open.map(|node| actual[&name_of(node)].gpus).sum();
        Ok((counted != gpus).then(|| format!("{gpus} GPUs are free, but the capacity is {capacity}")))
    }

    /// Describes a workload for a failure's message.
    pub fn diagnose(&self, name: &str) -> String {
        let workload = self.api.workload(name).unwrap_or_default();
        let mut lines = vec![
            format!("manifest: {}", workload["spec"]["manifest"]),
            format!("attempts: {}", workload["status"]["attempts"]),
            format!("why: {}", self.tidewater(&["why", name]).unwrap_or_else(|error| error.to_string())),
        ];
        for pod in self.pods(name).unwrap_or_default() {
            let unmet = items(&pod["status"]["conditions"]).iter().filter(|condition| condition["status"] != "True");
            let unmet = Value::from_iter(unmet.cloned());
            lines.push(format!("pod {} on {}, unmet conditions {unmet}", name_of(&pod), pod["spec"]["nodeName"]));
        }
        format!("\n{}\nworkload {name}", lines.join("\n"))
    }
}

pub fn attempts(workload: &Value) -> &[Value] {
    items(&workload["status"]["attempts"])
}
