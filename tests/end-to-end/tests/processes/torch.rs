//! Real PyTorch with the launcher `torch`: as processes, and in the pods of a real node. It computes on
//! CPUs, with gloo. The GPUs of the process clusters are only declared.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{EvictParams, ListParams, PostParams};
use kube::{Api, Client};
use serde_json::{from_value, json};
use testbed::images::torch_programs;
use testbed::{ControlPlane, Image, Images, NodeSettings, Settings, node};

use super::api::{is_terminal, phase};
use super::environment::{TestEnvironment, wait_for};
use super::federation::{CLUSTERS, Federation};
use super::planes::{programs, runtime};
use super::program::CommandResult;
use crate::TestResult;

const SCRIPT: &str = include_str!("../../../../examples/torch_train.py");
const TRAIN: &str = include_str!("../../../../examples/torch-train.yaml");
const RESUME: &str = include_str!("../../../../examples/torch-resume.yaml");
const LIGHTNING: &str = include_str!("torch/lightning_fit.py");
const ACCELERATE: &str = include_str!("torch/accelerate_fit.py");
const TRAINERS: [&str; 2] = ["lightning==2.6.6", "accelerate==1.16.0"];
/// Each process needs seconds of CPU time to import PyTorch.
const PATIENCE: Duration = Duration::from_secs(400);
const FLEET: &str = r#"
[[cluster]]
name = "north"
region = "eu"
nodes = [{ name = "n", count = 2, cpu = 8, memory = "16Gi", sku = "H100", gpus = 4 }]

[[cluster]]
name = "south"
region = "us"
nodes = [{ name = "s", count = 1, cpu = 1, memory = "1Gi" }]
"#;

/// The example trains on two members, and plain torchrun starts one rank for each GPU.
pub fn as_processes(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let path = format!("{}:/usr/bin:/bin", torch_programs(&|line| eprintln!("    {line}"))?.display());
    let mut federation = Federation::start_on(test_env, FLEET)?;
    let scene = Scenario { test_env, federation: &federation };
    test_env.write("torch_train.py", SCRIPT)?;
    scene.submit_file(&format!("{TRAIN}  env: {{PATH: {path:?}}}\n"))?;
    let log = scene.log_of_success("torch-train")?;
    ensure!(log.contains("2 ranks start after step 0") && log.matches("result ").count() == 1, "{log}");
    eprintln!("    as processes the result is {}", word_after(&log, "result ")?);

    let ranks = ["--no-python", "sh", "-c", "echo rank $RANK of $WORLD_SIZE"];
    for (name, options, world) in [("all-gpus", &[][..], 6), ("own-count", &["--nproc-per-node", "2"], 4)] {
        let log = scene.run(name, "3", &path, &[&["torchrun"], options, &ranks].concat())?;
        ensure!((0..world).all(|rank| log.contains(&format!("rank {rank} of {world}"))), "{log}");
    }
    scene
        .tidewater(&["submit", "--name", "apart", "--count", "2", "--", "torchrun", "t.py"])?
        .says("launcher: torch")?;
    scene.tidewater(&["submit", "--name", "mounts", "--volume", "data:/data", "--", "true"])?.says("spec.volumes")?;
    federation.api.until("apart", &["Failed"], PATIENCE)?;
    ensure!(phase(&federation.api.workload("mounts")?) == "Queued", "a process cluster has no claims");
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Lightning and Accelerate form one group, whether a member has no GPU, one, or several.
pub fn with_trainers(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    let torch = torch_programs(&|line| eprintln!("    {line}"))?;
    let path = format!("{}:{}:/usr/bin:/bin", install_trainers(test_env, &torch)?, torch.display());
    let mut federation = Federation::start_on(test_env, FLEET)?;
    let scene = Scenario { test_env, federation: &federation };
    test_env.write("lightning_fit.py", LIGHTNING)?;
    test_env.write("accelerate_fit.py", ACCELERATE)?;
    let cases = [
        ("lightning-2", "2", 4, "python lightning_fit.py"),
        ("lightning-1", "1", 2, "python lightning_fit.py"),
        ("lightning-torchrun", "2", 4, "torchrun lightning_fit.py"),
        ("accelerate-0", "0", 2, "accelerate launch --cpu accelerate_fit.py"),
        ("accelerate-1", "1", 2, "accelerate launch accelerate_fit.py cpu"),
        // Where CUDA shows it two GPUs, Accelerate adds these two options by itself.
        ("accelerate-2", "2", 4, "accelerate launch --multi_gpu --num_processes 2 accelerate_fit.py cpu"),
    ];
    for (name, gpus, world, command) in cases {
        let log = scene.run(name, gpus, &path, &command.split(' ').collect::<Vec<_>>())?;
        let ranks: Vec<u32> = (0..world).collect();
        ensure!(ranks.iter().all(|rank| log.contains(&format!("rank {rank} sees {ranks:?}"))), "{name}: {log}");
        eprintln!("    2 members with {gpus} GPUs, `{command}`: one group of {world}");
    }
    federation.stop()?;
    Ok(TestResult::Passed)
}

/// Makes an environment with Lightning and Accelerate on top of PyTorch's, and returns its programs' folder.
fn install_trainers(test_env: &TestEnvironment, torch: &Path) -> anyhow::Result<String> {
    let folder = test_env.path("trainers");
    let mut create = Command::new(torch.join("python3"));
    create.args(["-m", "venv", "--system-site-packages"]).arg(&folder);
    let mut install = Command::new(folder.join("bin/pip"));
    install.args(["install", "--quiet", "--no-compile"]).args(TRAINERS);
    for mut command in [create, install] {
        let output = command.output()?;
        ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(folder.join("bin").display().to_string())
}

/// After one of its pods is evicted, the example resumes from its volume, and ends with the weights of an
/// undisturbed run.
pub fn resumes_in_pods(test_env: &TestEnvironment) -> anyhow::Result<TestResult> {
    node::check_with(&[])?;
    let images = Images::provide(&[Image::Torch], &|line| eprintln!("    {line}"))?;
    let settings = Settings::with_real_node(test_env.path("plane"), NodeSettings::new(images));
    let binaries = programs(&settings.tools())?;
    let runtime = runtime()?;
    let plane = runtime.block_on(ControlPlane::start(&binaries, settings))?;
    runtime.block_on(create_claim_and_script(plane.client()))?;
    let mut federation = Federation::prepare(test_env, 1)?;
    federation.kubeconfigs = vec![plane.kubeconfig()];
    federation.agent_arguments = ["--image-pull-policy", "never"].map(str::to_owned).into();
    federation.start_coordinator(1)?;
    federation.start_agent(0)?;
    federation.until_cluster(CLUSTERS[0], "Ready")?;
    let scene = Scenario { test_env, federation: &federation };
    let example = RESUME.replace("pytorch/pytorch", &Image::Torch.reference());

    scene.submit_file(&example)?;
    scene.until_logged("torch-resume", "finished step 20")?;
    runtime.block_on(evict_second_member(plane.client()))?;
    let resumed = scene.log_of_success("torch-resume")?;
    let step: u32 = word_after(&resumed, "2 ranks start after step ")?.parse()?;
    ensure!((20..200).contains(&step), "it resumed after step {step}");
    let workload = federation.api.workload("torch-resume")?;
    ensure!(workload["status"]["attempts"].as_array().map(Vec::len) == Some(2), "{workload:#}");

    scene.submit_file(&example.replace("torch-resume", "undisturbed").replace("\"0.1\"", "\"0\""))?;
    let undisturbed = scene.log_of_success("undisturbed")?;
    let result = word_after(&undisturbed, "result ")?;
    ensure!(undisturbed.contains("2 ranks start after step 0"), "{undisturbed}");
    ensure!(word_after(&resumed, "result ")? == result, "{resumed}\n{undisturbed}");
    eprintln!("    it resumed after step {step}, and both runs have the result {result}");

    scene.pods_have_what_they_asked_for()?;
    federation.stop()?;
    plane.end()?;
    Ok(TestResult::Passed)
}

/// Creates what the example needs. A folder of the only node stands in for a network file system.
async fn create_claim_and_script(client: Client) -> anyhow::Result<()> {
    let parameters = PostParams::default();
    let modes = ["ReadWriteMany"];
    let size = json!({"storage": "1Gi"});
    let folder = json!({"path": "/var/lib/checkpoints", "type": "DirectoryOrCreate"});
    let volume =
        json!({"metadata": {"name": "nfs"}, "spec": {"capacity": size, "accessModes": modes, "hostPath": folder}});
    Api::<PersistentVolume>::all(client.clone()).create(&parameters, &from_value(volume)?).await?;
    let claim =
        json!({"metadata": {"name": "checkpoints"}, "spec": {"accessModes": modes, "resources": {"requests": size}}});
    Api::<PersistentVolumeClaim>::namespaced(client.clone(), "default")
        .create(&parameters, &from_value(claim)?)
        .await?;
    let script = json!({"metadata": {"name": "torch-train"}, "data": {"torch_train.py": SCRIPT}});
    Api::<ConfigMap>::namespaced(client, "default").create(&parameters, &from_value(script)?).await?;
    Ok(())
}

/// Evicts a pod as `kubectl drain` does.
async fn evict_second_member(client: Client) -> anyhow::Result<()> {
    let pods = Api::<Pod>::namespaced(client, "default");
    let listed = pods.list(&ListParams::default().labels("batch.kubernetes.io/job-completion-index=1")).await?;
    let name = listed.items.first().and_then(|pod| pod.metadata.name.as_deref()).context("it has no second pod")?;
    pods.evict(name, &EvictParams::default()).await?;
    Ok(())
}

struct Scenario<'a> {
    test_env: &'a TestEnvironment,
    federation: &'a Federation<'a>,
}

impl Scenario<'_> {
    fn tidewater(&self, arguments: &[&str]) -> anyhow::Result<CommandResult> {
        self.test_env.run(&[&["--server", &self.federation.api.places().join(",")], arguments].concat())?.with_code(0)
    }

    fn submit_file(&self, text: &str) -> anyhow::Result<()> {
        self.tidewater(&["submit", "-f", &self.test_env.write("workload.yaml", text)?]).map(drop)
    }

    /// Runs a command in two members with these GPUs, and returns their log.
    fn run(&self, name: &str, gpus: &str, path: &str, command: &[&str]) -> anyhow::Result<String> {
        let path = format!("PATH={path}");
        let members = ["submit", "--name", name, "--framework", "torch", "--count", "2", "--gpus", gpus];
        let env = ["--env", &path, "--env", "HF_HUB_OFFLINE=1", "--env", "HF_HUB_DISABLE_TELEMETRY=1", "--"];
        self.tidewater(&[&members[..], &env, command].concat())?;
        self.log_of_success(name)
    }

    /// Waits for a workload's success, and returns the log of its last attempt.
    fn log_of_success(&self, name: &str) -> anyhow::Result<String> {
        let ended = self.federation.api.until(name, &["Succeeded", "Failed"], PATIENCE);
        let log = self.tidewater(&["logs", name]).map(|ran| ran.out);
        let ended = ended.with_context(|| format!("{log:?}"))?;
        ensure!(phase(&ended) == "Succeeded", "{:#}\n{}", ended["status"], log.unwrap_or_default());
        log
    }

    fn until_logged(&self, name: &str, line: &str) -> anyhow::Result<()> {
        wait_for(&format!("{line:?} in the log of {name}"), PATIENCE, || {
            let workload = self.federation.api.workload(name)?;
            let log = self.tidewater(&["logs", name]).map(|ran| ran.out).unwrap_or_default();
            ensure!(!is_terminal(&phase(&workload)), "{:#}\n{log}", workload["status"]);
            std::thread::sleep(Duration::from_millis(500));
            Ok(log.contains(line).then_some(()))
        })
    }

    /// Checks shared memory, a read-only volume and a sidecar that never exits, as a container sees them.
    fn pods_have_what_they_asked_for(&self) -> anyhow::Result<()> {
        let image = Image::Batch.reference();
        let script = "dd if=/dev/zero of=/dev/shm/big bs=1M count=100 && ls /saved/latest.pt && ! touch /saved/new \
                      && until [ -e /box/sidecar ]; do sleep 1; done";
        let mounts = json!([{"name": "box", "mountPath": "/box"}]);
        let sidecar = json!({
            "name": "sidecar", "image": image, "volumeMounts": mounts,
            "command": ["sh", "-c", "trap exit TERM; touch /box/sidecar; while sleep 1; do :; done"],
            "resources": {"requests": {"cpu": "50m", "memory": "16Mi"}},
        });
        let pod = json!({"containers": [sidecar, {"name": "main", "volumeMounts": mounts}], "volumes": [{"name": "box", "emptyDir": {}}]});
        let groups = json!([{"cpu": "200m", "memory": "256Mi"}]);
        let spec = json!({
            "batch": {"launcher": "torch", "image": image, "command": ["sh", "-c", script], "groups": groups},
            "volumes": [{"claim": "checkpoints", "mountPath": "/saved", "subPath": "undisturbed", "readOnly": true}],
            "podTemplate": {"spec": pod},
        });
        let workload =
            json!({"apiVersion": "tidewater.dev/v1", "kind": "Workload", "metadata": {"name": "mounts"}, "spec": spec});
        self.submit_file(&workload.to_string())?;
        let log = self.log_of_success("mounts")?;
        ensure!(log.contains("Read-only file system"), "{log}");
        Ok(())
    }
}

/// Returns the word after the first occurrence of a text.
fn word_after<'a>(log: &'a str, text: &str) -> anyhow::Result<&'a str> {
    let word = log.split_once(text).and_then(|(_, rest)| rest.split_whitespace().next());
    word.with_context(|| format!("{text:?} is not in the log: {log}"))
}
