//! Lays out the volumes of a member's container: the workload's claims, and shared memory.

use protocol::resources::Resources;
use protocol::workload::{SparkSpec, VolumeUse, is_same_folder};
use serde_json::{Value, json};

use super::fields::{Access, Volume, push};
use super::layout::Layout;

const SHARED_MEMORY: &str = "/dev/shm";

impl Layout<'_> {
    /// Mounts the workload's claims in the first container.
    pub(super) fn mount_claims(&self, template: &mut Value) {
        for (index, volume) in self.order.spec.volumes.iter().enumerate() {
            // A kubelet may never start a pod that has two volumes of one claim.
            let name = volume_of_claim(template, &volume.claim).unwrap_or_else(|| {
                let name = json!(format!("tidewater-volume-{index}"));
                let source = self.claim_source(&volume.claim);
                push(&mut template["spec"]["volumes"], [json!({"name": name, "persistentVolumeClaim": source})]);
                name
            });
            push(&mut template["spec"]["containers"][0]["volumeMounts"], [volume_mount(name, volume)]);
        }
    }

    /// Returns the source of a claim's volume. Some storage can only be attached to several nodes if
    /// the source itself is read-only.
    fn claim_source(&self, claim: &str) -> Value {
        let mut uses = self.order.spec.volumes.iter().filter(|volume| volume.claim == claim);
        json!({"claimName": claim, "readOnly": uses.all(|volume| volume.read_only)})
    }

    /// Replaces Kubernetes' 64 MiB of shared memory, where NCCL, PyTorch's data loaders or Ray's object
    /// store need more. Only the pages in use take memory, and they count as the container's own.
    pub(super) fn mount_shared_memory(&self, template: &mut Value, member: &Resources) {
        let workload = &self.order.spec;
        let is_needed = member.gpu_milli > 0 || workload.ray.is_some() || workload.launcher().is_some();
        let mut mounts = template["spec"]["containers"][0]["volumeMounts"].as_array().into_iter().flatten();
        let has_own =
            mounts.any(|own| own["mountPath"].as_str().is_some_and(|path| is_same_folder(path, SHARED_MEMORY)));
        // Of Spark's members, only executors have GPUs.
        let has_own = has_own || workload.spark.as_deref().is_some_and(executors_mount_shared_memory);
        // A pod in the node's IPC namespace has the node's shared memory.
        if is_needed && !has_own && template["spec"]["hostIPC"] != true {
            let source = json!({"emptyDir": {"medium": "Memory", "sizeLimit": format!("{}Mi", member.memory_mib)}});
            Volume { name: "tidewater-shm", source, path: SHARED_MEMORY, access: Access::Write }.mount(template);
        }
    }
}

/// Returns true if Spark adds such a mount to the executors' template. Kubernetes rejects a second one.
fn executors_mount_shared_memory(spark: &SparkSpec) -> bool {
    let is_mount = |key: &str| key.starts_with("spark.kubernetes.executor.volumes.") && key.ends_with(".mount.path");
    spark.conf.iter().any(|(key, path)| is_mount(key) && is_same_folder(path, SHARED_MEMORY))
}

/// Returns the name of the pod's volume with this claim.
fn volume_of_claim(template: &Value, claim: &str) -> Option<Value> {
    let mut volumes = template["spec"]["volumes"].as_array()?.iter();
    volumes.find(|volume| volume["persistentVolumeClaim"]["claimName"] == claim).map(|volume| volume["name"].clone())
}

fn volume_mount(name: Value, volume: &VolumeUse) -> Value {
    let mut mount = json!({"name": name, "mountPath": volume.mount_path, "readOnly": volume.read_only});
    if let Some(folder) = &volume.sub_path {
        mount["subPath"] = json!(folder);
    }
    mount
}
