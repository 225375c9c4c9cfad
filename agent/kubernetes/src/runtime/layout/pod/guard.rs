//! Adds guards to the pods of a workload that fails over. A guard starts the container's command,
//! and ends it when its lease expires.
//!
//! An init container copies the guard into a volume of the pod, so that any image can run it.

use pod_guard::pod::{ADDRESS, AFTER_MS, KEY};
use protocol::control::GroupPlacement;
use serde_json::{Value, json};

use super::slot::{DefaultCommand, MANIFEST_COMMAND};
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::{Guard, Layout};
use crate::runtime::objects::fields::{Access, Volume, amounts, merge, push, variable};
use crate::runtime::objects::pods::GUARD_CONTAINER;

/// The guard's path in its image.
pub(super) const IMAGE_PATH: &str = "/usr/bin/tidewater-pod-guard";
/// The mount path of the guard's volume in all containers.
const FOLDER: &str = "/tidewater";
/// The guard's path in all containers.
const GUARD: &str = "/tidewater/guard";
const VOLUME: &str = GUARD_CONTAINER;
/// The user that copies the guard. Any user may write to the volume and run the file.
const NOBODY: u32 = 65_532;

/// Counts the containers of a pod that a guard starts.
pub(crate) fn count_guards(pod: &Value) -> u32 {
    let containers = ["initContainers", "containers"].map(|kind| pod["spec"][kind].as_array());
    let commands = containers.into_iter().flatten().flatten().map(|container| &container["command"][0]);
    commands.filter(|program| *program == GUARD).count() as u32
}

impl Layout<'_> {
    /// Lets a guard start the command of each container, if the workload fails over. `default` is
    /// the command of the first container.
    pub(crate) fn add_guards(
        &self,
        template: &mut Value,
        placement: &GroupPlacement,
        default: &DefaultCommand,
    ) -> Result<(), ManifestError> {
        let Some(after) = self.order.spec.fence() else { return Ok(()) };
        let Guard { image, address, key } = self.guard.ok_or(ManifestError::NoGuard)?;
        let volume = Volume { name: VOLUME, source: json!({"emptyDir": {}}), path: FOLDER, access: Access::Read };
        let env =
            [variable(ADDRESS, &address.to_string()), variable(KEY, key), variable(AFTER_MS, &after.0.to_string())];
        for kind in ["initContainers", "containers"] {
            for (index, container) in template["spec"][kind].as_array_mut().into_iter().flatten().enumerate() {
                let is_first = kind == "containers" && index == 0;
                let default = if is_first { default } else { &DefaultCommand::Unknown(MANIFEST_COMMAND) };
                let command = default.for_container(container)?;
                let guarded = ["run", "--"].map(|word| json!(word)).into_iter().chain(command);
                container["command"] = [json!(GUARD)].into_iter().chain(guarded).collect();
                push(&mut container["env"], env.clone());
                push(&mut container["volumeMounts"], [volume.volume_mount()]);
            }
        }
        push(&mut template["spec"]["volumes"], [volume.volume()]);
        let command = [IMAGE_PATH, "install", GUARD];
        let own = json!({"name": VOLUME, "command": command, "volumeMounts": [{"name": VOLUME, "mountPath": FOLDER}]});
        self.run_guard_first(template, placement, image, own);
        Ok(())
    }

    /// Adds an init container of the guard's image before all others. `own` has the fields that depend on its purpose.
    pub(crate) fn run_guard_first(&self, template: &mut Value, placement: &GroupPlacement, image: &str, own: Value) {
        // It ends before the others start, so it does not add to the pod's resources.
        let resources = amounts(&placement.each);
        let mut init = json!({
            "image": image,
            "resources": {"requests": resources, "limits": resources},
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "runAsNonRoot": true,
                "runAsUser": NOBODY,
                "readOnlyRootFilesystem": true,
                "capabilities": {"drop": ["ALL"]},
            },
        });
        merge(&mut init, own);
        self.set_pull_policy(&mut init);
        let others = template["spec"]["initContainers"].take();
        push(&mut template["spec"]["initContainers"], [init]);
        push(&mut template["spec"]["initContainers"], others.as_array().cloned().unwrap_or_default());
    }
}
