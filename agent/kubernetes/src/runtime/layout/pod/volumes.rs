//! Lays out the volumes of a member's container: the workload's secrets and claims, and shared memory.

use protocol::workload::{VolumeUse, is_same_folder};
use serde_json::{Value, json};

use super::slot::PodSlot;
use crate::runtime::layout::input::Layout;
use crate::runtime::objects::fields::{Access, Volume, push};

pub(crate) const SHARED_MEMORY: &str = "/dev/shm";

impl Layout<'_> {
    /// Mounts the workload's secrets with a path in the first container.
    pub(crate) fn mount_secrets(&self, template: &mut Value) {
        let files =
            self.order.spec.secrets.iter().filter_map(|secret| Some((&secret.name, secret.mount_path.as_ref()?)));
        for (index, (secret, path)) in files.enumerate() {
            let name = format!("secret-{index}");
            let source = json!({"secret": {"secretName": secret}});
            Volume { name: &name, source, path, access: Access::Read }.mount(template);
        }
    }

    /// Mounts the workload's claims in the first container.
    pub(crate) fn mount_claims(&self, template: &mut Value) {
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
    pub(crate) fn mount_shared_memory(&self, template: &mut Value, slot: &PodSlot) {
        let member = self.main_resources(&slot.placement);
        let mut mounts = template["spec"]["containers"][0]["volumeMounts"].as_array().into_iter().flatten();
        let has_own =
            mounts.any(|own| own["mountPath"].as_str().is_some_and(|path| is_same_folder(path, SHARED_MEMORY)));
        // A pod in the node's IPC namespace has the node's shared memory.
        if slot.needs_shared_memory && !has_own && template["spec"]["hostIPC"] != true {
            let source = json!({"emptyDir": {"medium": "Memory", "sizeLimit": format!("{}Mi", member.memory_mib)}});
            Volume { name: "tidewater-shm", source, path: SHARED_MEMORY, access: Access::Write }.mount(template);
        }
    }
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
