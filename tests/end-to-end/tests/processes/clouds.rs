//! GPU jobs on nodes that have only the labels and taints of GKE, EKS and AKS. The API server, the controllers and the
//! scheduler are Kubernetes' own; kwok simulates the kubelets, and no cloud is involved.

use anyhow::{Context, ensure};
use protocol::kubernetes::{
    ARCH, EFA, GKE_ACCELERATOR, GKE_CLIENTS, GKE_PARTITION, GKE_SHARING, GPU, INSTANCE_TYPE, ZONE,
};
use serde_json::{Value, json};
use testbed::{FakeNodes, NodeShape, Settings, Tool};

use super::api::{Api, phase, text};
use super::deploy::Kubectl;
use super::environment::{TIMEOUT, TestEnvironment, wait_for};
use super::federation::Federation;
use super::planes::{gang, nothing_left, programs, runtime, with_h100_nodes};
use crate::TestResult;

const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"

[[gpu-model]]
model = "NVIDIA L20"
labels = { "example.com/card" = "l20-*" }
"#;
/// One node for each shape.
const SHAPES: u32 = NodeShape::CLOUDS.len() as u32;

struct Scenario<'a> {
    test_env: &'a TestEnvironment,
    api: Api,
    kubectl: Kubectl<'a>,
}

/// Each job runs on nodes of the model, zone and architecture that it should get.
pub fn run_gpu_jobs(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let settings = Settings::with_fake_nodes(test_env.path("plane"));
    let binaries = programs(&[settings.tools(), vec![Tool::Kubectl]].concat())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(with_h100_nodes(&binaries, settings, SHAPES))?;
    let mut federation = Federation::prepare_of(test_env, 1, &["north"], FLEET)?;
    federation.kubeconfigs = vec![plane.kubeconfig()];
    federation.agent_arguments = ["--pod-annotation", "testbed.tidewater.dev/runs-for=1h"].map(str::to_owned).into();
    let mut federation = federation.start_all()?;
    federation.until_free(u64::from(SHAPES) * 8)?;
    let kubectl = Kubectl::of(test_env, &binaries, &plane)?;
    let scene = Scenario { test_env, api: federation.another_api()?, kubectl };
    scene.the_node_role_gets_every_shape()?;
    // This gang keeps all H100 busy while the other jobs run.
    scene.a_gang_uses_every_shape()?;
    scene.other_models_are_named_or_explained()?;
    scene.divided_gpus_go_to_those_who_select_them()?;
    scene.arm_is_used_on_request()?;
    scene.efa_stays_in_one_zone()?;
    scene.sick_gpus_wait_for_their_repair()?;
    scene.cpu_jobs_stay_off_gpu_nodes()?;
    // Only pods that are not pinned can stray.
    federation.agent(0)?.terminate()?;
    federation.agent_arguments.extend(["--pin", "preferred", "--toleration", GPU].map(str::to_owned));
    federation.start_agent(0)?;
    scene.agent_toleration_opens_gpu_nodes()?;
    scene.pods_avoid_nodes_that_only_look_alike()?;
    for name in scene.api.workloads()?.keys() {
        scene.api.cancel(name)?;
    }
    wait_for("the end of all workloads", TIMEOUT, || {
        Ok(scene.api.workloads()?.values().all(|workload| phase(workload) == "Cancelled").then_some(()))
    })?;
    nothing_left(&runtime, &plane)?;
    federation.stop()?;
    plane.stop();
    Ok(TestResult::Passed)
}

/// Returns a node with these labels and units of `nvidia.com/gpu`.
fn node(name: &str, labels: Value, units: u32) -> Value {
    let mut node = json!(FakeNodes { gpus: 0, ..FakeNodes::h100(name, 1) }.node(0));
    for (key, value) in labels.as_object().into_iter().flatten() {
        node["metadata"]["labels"][key] = value.clone();
    }
    node["metadata"]["labels"]["beta.kubernetes.io/arch"] = node["metadata"]["labels"][ARCH].clone();
    for amounts in ["allocatable", "capacity"] {
        node["status"][amounts][GPU] = json!(units.to_string());
        node["status"][amounts][EFA] = json!("4");
    }
    node
}

fn workload(name: &str, gpus: u32, models: &[&str]) -> Value {
    let mut workload = gang(name, (1, gpus));
    workload["spec"]["batch"]["groups"][0]["gpu"] = json!(models);
    workload
}

fn job(name: &str, count: u32, selector: Value, limits: Value) -> Value {
    let containers = json!([{"name": "main", "image": "none", "resources": {"limits": limits}}]);
    let pod = json!({"restartPolicy": "Never", "nodeSelector": selector, "containers": containers});
    json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
        "spec": {"completionMode": "Indexed", "completions": count, "parallelism": count, "template": {"spec": pod}},
    })
}

impl Scenario<'_> {
    fn tidewater(&self, arguments: &[&str]) -> anyhow::Result<String> {
        Ok(self.test_env.run(&[&["--server", &self.api.places()[0]], arguments].concat())?.with_code(0)?.out)
    }

    fn until_printed(&self, arguments: &[&str], words: &str) -> anyhow::Result<()> {
        wait_for(words, TIMEOUT, || Ok(self.tidewater(arguments)?.contains(words).then_some(())))
            .with_context(|| self.tidewater(arguments).unwrap_or_default())
    }

    fn add(&self, nodes: &[Value]) -> anyhow::Result<()> {
        self.kubectl.give(&["create", "-f", "-"], nodes)?;
        wait_for("the new nodes", TIMEOUT, || {
            let table = self.tidewater(&["clusters", "north"])?;
            let is_ready = |node: &Value| {
                let name = text(&node["metadata"]["name"]);
                table.lines().any(|line| line.starts_with(&name) && line.contains("Ready"))
            };
            Ok(nodes.iter().all(is_ready).then_some(()))
        })
    }

    fn submit(&self, object: &Value) -> anyhow::Result<String> {
        self.tidewater(&["submit", "-f", &self.test_env.write("job.yaml", &object.to_string())?])?;
        Ok(text(&object["metadata"]["name"]))
    }

    /// Waits until a workload runs, and returns its pods.
    fn pods(&self, name: &str) -> anyhow::Result<Vec<Value>> {
        self.api
            .until(name, &["Running"], TIMEOUT)
            .with_context(|| self.tidewater(&["why", name]).unwrap_or_default())?;
        let pods = self.kubectl.get(&["pods", "-l", &format!("tidewater.dev/workload={name}")])?;
        Ok(pods["items"].as_array().cloned().unwrap_or_default())
    }

    /// Submits a workload, and checks on which nodes Kubernetes runs it, and for which model it is charged.
    fn runs(&self, object: &Value, nodes: &[&str], model: &str) -> anyhow::Result<()> {
        let name = self.submit(object)?;
        let mut found: Vec<String> = self.pods(&name)?.iter().map(|pod| text(&pod["spec"]["nodeName"])).collect();
        found.sort();
        let attempts = self.api.workload(&name)?["status"]["attempts"].take();
        ensure!(found == nodes, "{name} runs on {found:?}");
        let placement = text(&attempts[0]["placement"][0]);
        ensure!(attempts[1].is_null() && placement.contains(&format!(" {model} on ")), "{attempts:#}");
        Ok(())
    }

    fn the_node_role_gets_every_shape(&self) -> anyhow::Result<()> {
        self.kubectl.install("node")?;
        wait_for("a pod of the node role on each node", TIMEOUT, || {
            let pods = self.kubectl.get(&["pods", "--namespace", "tidewater-nodes"])?;
            let placed =
                pods["items"].as_array().into_iter().flatten().filter(|pod| pod["spec"]["nodeName"].is_string());
            Ok((placed.count() == SHAPES as usize).then_some(()))
        })?;
        // No such node exists here, so only their acceptance is checked.
        ["node-gke", "node-bottlerocket", "node-runtime-class"]
            .into_iter()
            .try_for_each(|part| self.kubectl.install(part))?;
        self.kubectl.run(&["delete", "daemonset", "node", "--namespace", "tidewater-nodes"]).map(drop)
    }

    fn a_gang_uses_every_shape(&self) -> anyhow::Result<()> {
        let pods = self.pods(&self.submit(&gang("everywhere", (SHAPES, 8)))?)?;
        ensure!(pods.len() == SHAPES as usize);
        let annotations = &pods[0]["metadata"]["annotations"];
        ensure!(annotations["karpenter.sh/do-not-disrupt"] == "true", "{annotations}");
        ensure!(annotations["cluster-autoscaler.kubernetes.io/safe-to-evict"] == "false", "{annotations}");
        Ok(())
    }

    fn other_models_are_named_or_explained(&self) -> anyhow::Result<()> {
        self.add(&[
            node("odd", json!({INSTANCE_TYPE: "p9.metal"}), 2),
            node("own", json!({"example.com/card": "l20-b"}), 1),
        ])?;
        self.until_printed(&["clusters"], r#"labels = { "node.kubernetes.io/instance-type" = "p9.metal" }"#)?;
        self.runs(&workload("named", 1, &["L20"]), &["own-0"], "NVIDIA-L20")?;
        self.runs(&workload("any", 2, &[]), &["odd-0"], "unknown")
    }

    fn divided_gpus_go_to_those_who_select_them(&self) -> anyhow::Result<()> {
        let whole = json!({GKE_ACCELERATOR: "nvidia-l4"});
        let shared = json!({GKE_ACCELERATOR: "nvidia-l4", GKE_SHARING: "time-sharing", GKE_CLIENTS: "4"});
        let sliced = json!({GKE_ACCELERATOR: "nvidia-tesla-a100", GKE_PARTITION: "1g.5gb"});
        self.add(&[node("whole", whole.clone(), 1), node("shared", shared.clone(), 4), node("sliced", sliced, 7)])?;
        self.runs(&job("whole", 1, whole, json!({GPU: 1})), &["whole-0"], "L4")?;
        self.runs(&job("shared", 2, shared, json!({GPU: 1})), &["shared-0", "shared-0"], "L4")?;
        self.runs(
            &job("sliced", 1, json!({GKE_PARTITION: "1g.5gb"}), json!({GPU: 1})),
            &["sliced-0"],
            "A100-40GB-MIG-1g.5gb",
        )
    }

    fn arm_is_used_on_request(&self) -> anyhow::Result<()> {
        let mut grace = node("grace", json!({GKE_ACCELERATOR: "nvidia-gb200", ARCH: "arm64"}), 4);
        grace["spec"]["taints"] = json!([{"key": ARCH, "value": "arm64", "effect": "NoSchedule"}]);
        self.add(&[grace])?;
        self.submit(&workload("plain", 4, &[]))?;
        self.until_printed(&["why", "plain"], "are Arm machines")?;
        self.runs(&workload("grace", 4, &["GB200"]), &["grace-0"], "GB200")?;
        self.api.cancel("plain")
    }

    fn efa_stays_in_one_zone(&self) -> anyhow::Result<()> {
        let h200 = json!({INSTANCE_TYPE: "p5en.48xlarge"});
        let in_zone = |name: &str, zone: &str| node(name, json!({INSTANCE_TYPE: "p5en.48xlarge", ZONE: zone}), 8);
        self.add(&[in_zone("efa-a", "us-east-1a"), in_zone("efa-b", "us-east-1b")])?;
        self.submit(&job("efa", 2, h200, json!({GPU: 8, EFA: 4})))?;
        self.until_printed(&["why", "efa"], "EFA does not cross zones")?;
        self.add(&[in_zone("efa-c", "us-east-1b")])?;
        let pods = self.pods("efa")?;
        ensure!(pods.iter().all(|pod| pod["spec"]["nodeName"] != "efa-a-0"), "{pods:#?}");
        Ok(())
    }

    /// Leaves the job `cpu-waiting` in the queue.
    fn cpu_jobs_stay_off_gpu_nodes(&self) -> anyhow::Result<()> {
        let rack = json!({"example.com/rack": "mixed"});
        let mut small = node("small", rack.clone(), 0);
        small["status"]["allocatable"]["cpu"] = json!("4");
        let mut tainted = node("tainted", rack.clone(), 1);
        tainted["metadata"]["labels"][GKE_ACCELERATOR] = json!("nvidia-tesla-t4");
        tainted["spec"]["taints"] = json!([{"key": GPU, "value": "present", "effect": "NoSchedule"}]);
        self.add(&[small, tainted])?;
        let cpu_job = |name: &str, cores: u32| job(name, 1, rack.clone(), json!({"cpu": cores}));
        let mut tolerating = cpu_job("cpu-tolerating", 3);
        tolerating["spec"]["template"]["spec"]["tolerations"] = json!([{"key": GPU, "operator": "Exists"}]);
        for (job, node) in
            [(cpu_job("cpu-small", 3), "small-0"), (cpu_job("cpu-large", 5), "tainted-0"), (tolerating, "tainted-0")]
        {
            let pod = &self.pods(&self.submit(&job)?)?[0]["spec"];
            ensure!(pod["nodeName"] == node, "{pod:#}");
            ensure!(pod["tolerations"].to_string().contains(GPU) == (node == "tainted-0"), "{pod:#}");
        }
        self.submit(&cpu_job("cpu-waiting", 3))?;
        self.until_printed(&["why", "cpu-waiting"], "are kept for GPU jobs")
    }

    fn agent_toleration_opens_gpu_nodes(&self) -> anyhow::Result<()> {
        let pods = self.pods("cpu-waiting")?;
        ensure!(pods[0]["spec"]["nodeName"] == "tainted-0", "{pods:#?}");
        Ok(())
    }

    /// The scheduler prefers any other node to one that an autoscaler wants to remove.
    fn pods_avoid_nodes_that_only_look_alike(&self) -> anyhow::Result<()> {
        let g5 = |name: &str, units| node(name, json!({INSTANCE_TYPE: "g5.xlarge"}), units);
        let idle = |name: &str| {
            let mut idle = g5(name, 1);
            idle["spec"]["taints"] =
                json!([{"key": "DeletionCandidateOfClusterAutoscaler", "effect": "PreferNoSchedule"}]);
            idle
        };
        self.add(&[idle("idle"), g5("ill", 1), g5("timed", 4)])?;
        let patch = json!({"status": {"conditions": [{"type": "GPUMissing", "status": "True"}]}});
        self.kubectl.run(&["patch", "node", "ill-0", "--subresource=status", "--patch", &patch.to_string()])?;
        self.until_printed(&["clusters", "north"], "Sick(GPUMissing=True)")?;
        self.runs(&workload("beside-two", 1, &["A10G"]), &["idle-0"], "A10G")?;
        // These are more than a pod excludes by name.
        self.add(&Vec::from_iter((0..32).map(|number| g5(&format!("timed-{number}"), 4)).chain([idle("last")])))?;
        self.runs(&workload("beside-many", 1, &["A10G"]), &["last-0"], "A10G")
    }

    fn sick_gpus_wait_for_their_repair(&self) -> anyhow::Result<()> {
        let set = |status: &str| {
            let patch = json!({"status": {"conditions": [{"type": "AcceleratedHardwareReady", "status": status}]}});
            self.kubectl.run(&["patch", "node", "efa-a-0", "--subresource=status", "--patch", &patch.to_string()])
        };
        set("False")?;
        self.until_printed(&["clusters", "north"], "Sick(AcceleratedHardwareReady=False)")?;
        self.submit(&workload("patient", 8, &["H200"]))?;
        self.until_printed(&["why", "patient"], "faulty GPUs")?;
        ensure!(phase(&self.api.workload("patient")?) == "Queued");
        set("True")?;
        self.pods("patient").map(drop)
    }
}
