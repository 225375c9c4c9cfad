//! Simulated GPUs for a real node. NVIDIA's own device plugin offers them to the kubelet, and the
//! node role reads them. Both use the fake driver library.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Context;
use rustix::process::Signal;
use serde_json::{Value, json};
use testbed::{Binaries, ControlPlane, Tool};

use super::api::text;
use super::deploy::Kubectl;
use super::environment::{MARK, TIMEOUT, TestEnvironment, signal, wait_for};
use super::program::Program;

/// The name under which the library is found, and its folder in pods.
const LIBRARY: &str = "libnvidia-ml.so.1";
const IN_POD: &str = "/nvml";

/// How a cloud's device plugin names GPUs to the kubelet.
#[derive(Debug, Clone, Copy)]
pub enum DeviceNames {
    /// EKS, AKS and OpenShift run NVIDIA's plugin.
    Uuids,
    /// GKE's plugin names a GPU after its device file. It needs real ones, so NVIDIA's plugin stands in for it, with a
    /// driver of its own that reports those names in place of UUIDs.
    Gke,
}

impl DeviceNames {
    fn of(self, at: usize) -> String {
        match self {
            Self::Uuids => format!("GPU-00000000-0000-0000-0000-00000000000{at}"),
            Self::Gke => format!("nvidia{at}"),
        }
    }
}

/// The simulated GPUs.
pub struct Gpus {
    folder: PathBuf,
    names: DeviceNames,
    count: usize,
}

impl Gpus {
    /// Makes a copy of the library in a folder of the test, whose driver has this number of GPUs.
    pub fn make(test_env: &TestEnvironment, count: usize, names: DeviceNames) -> anyhow::Result<Self> {
        let gpus = Self { folder: test_env.path(&format!("nvml-{names:?}")), names, count };
        std::fs::create_dir(&gpus.folder)?;
        let library = end_to_end::fake_nvml::library().context("libfake_nvml.so was not built with these tests")?;
        std::fs::copy(library, gpus.folder.join(LIBRARY))?;
        gpus.used(&[])?;
        Ok(gpus)
    }

    /// Marks these GPUs as used.
    pub fn used(&self, which: &[usize]) -> anyhow::Result<()> {
        let gpu = |at: usize| json!({"uuid": self.names.of(at), "memory_used": if which.contains(&at) { 8u64 << 30 } else { 0 }});
        let state = json!({"devices": (0..self.count).map(gpu).collect::<Vec<_>>()});
        // The default path of the library's state file.
        let (state_file, part) = (self.folder.join("state.json"), self.folder.join("state.part"));
        std::fs::write(&part, state.to_string())?;
        Ok(std::fs::rename(part, state_file)?)
    }

    /// Returns the GPU that a container's log names, as the plugin has told the container.
    pub fn named_in(&self, log: &str) -> anyhow::Result<usize> {
        (0..self.count)
            .find(|at| log.contains(&self.names.of(*at)))
            .with_context(|| format!("no GPU is named in {log:?}"))
    }

    /// Lets NVIDIA's plugin offer the GPUs to the node's kubelet. Returns once Kubernetes can
    /// allocate them.
    pub fn offer(
        &self,
        test_env: &TestEnvironment,
        binaries: &Binaries,
        plane: &ControlPlane,
        kubectl: &Kubectl<'_>,
        node: &str,
    ) -> anyhow::Result<Program> {
        let plugin = binaries.path(Tool::DevicePlugin).context("the device plugin was not asked for")?;
        let mut command: Command = plane.command_in_node(plugin).context("there is no real node")?;
        command.args(["--device-discovery-strategy=nvml", "--fail-on-init-error=true"]);
        command.env("LD_LIBRARY_PATH", &self.folder).env("DP_DISABLE_HEALTHCHECKS", "all").env(MARK, test_env.mark());
        let plugin = Program::start("device-plugin", command, &test_env.path(""))?;
        until_offered(kubectl, node, self.count).with_context(|| plugin.err())?;
        Ok(plugin)
    }

    /// Returns a patch for a resource that creates pods. It gives the library to the container with
    /// this name, as NVIDIA's container runtime would.
    pub fn in_pods_of(&self, container: &str) -> Value {
        let found = json!([{"name": "LD_LIBRARY_PATH", "value": IN_POD}]);
        let mounts = json!([{"name": "nvml", "mountPath": IN_POD, "readOnly": true}]);
        json!({"spec": {"template": {"spec": {
            "containers": [{"name": container, "env": found, "volumeMounts": mounts}],
            "volumes": [{"name": "nvml", "hostPath": {"path": self.folder, "type": "Directory"}}],
        }}}})
    }
}

/// Ends a device plugin, and waits until its GPUs are no longer allocatable.
pub fn withdraw(plugin: Program, kubectl: &Kubectl<'_>, node: &str) -> anyhow::Result<()> {
    // The plugin is the only child of `nsenter`.
    let child = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", plugin.pid()))?;
    signal(child.trim().parse()?, Signal::KILL);
    until_offered(kubectl, node, 0)
}

fn until_offered(kubectl: &Kubectl<'_>, node: &str, count: usize) -> anyhow::Result<()> {
    wait_for(&format!("{count} allocatable GPUs"), TIMEOUT, || {
        let node = kubectl.get(&["node", node])?;
        Ok((text(&node["status"]["allocatable"]["nvidia.com/gpu"]) == count.to_string()).then_some(()))
    })
}

/// Makes a pod with one GPU, independent of Tidewater, that prints its GPU.
pub fn foreign_pod(name: &str, image: &str) -> Value {
    let command = "echo \"has $NVIDIA_VISIBLE_DEVICES\"; sleep 600";
    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "namespace": "default"},
        "spec": {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, "containers": [{
            "name": "c", "image": image, "imagePullPolicy": "Never", "command": ["sh", "-c", command],
            "resources": {"limits": {"nvidia.com/gpu": 1}},
        }]},
    })
}

/// Returns the states of a node's devices according to the coordinators.
pub fn states(node: &Value) -> Vec<String> {
    let devices = node["devices"].as_array().into_iter().flatten();
    devices.filter_map(|device| device["state"].as_str()).map(str::to_owned).collect()
}

/// Waits until the coordinators have these states of a node's devices.
pub fn until_states(
    what: &str,
    expected: &[&str],
    mut look: impl FnMut() -> anyhow::Result<Value>,
) -> anyhow::Result<()> {
    let mut last = Value::Null;
    wait_for(what, TIMEOUT, || {
        last = look()?;
        Ok((states(&last) == expected && last["source"] == "measured").then_some(()))
    })
    .with_context(|| last.to_string())
}
