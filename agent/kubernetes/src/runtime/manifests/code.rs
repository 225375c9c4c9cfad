//! Gives pods their workload's uploaded code. An init container fetches it from the agent into a volume, so the
//! workload's own image needs no tools.

use agent_runtime::guard::plan::MARK;
use code_archive::DIRECTORY_VARIABLE;
use pod_guard::pod::{ADDRESS, CODE, JARS, KEY};
use protocol::control::GroupPlacement;
use serde_json::{Value, json};

use super::super::pods::CODE_CONTAINER;
use super::error::ManifestError;
use super::fields::{Access, Volume, list, push, variable};
use super::guard::IMAGE_PATH;
use super::layout::{Guard, Layout};

/// The mount path of the volume. No image has files there.
const FOLDER: &str = "/tidewater-work";
/// The code's directory in all containers.
const DIRECTORY: &str = "/tidewater-work/code";

/// Returns the path in a pod at which Spark finds a file of the code.
pub(super) fn path_for_spark(file: &str) -> String {
    let file = file.trim_start_matches("./");
    if file.ends_with(".jar") && !file.contains('/') {
        format!("{FOLDER}/{JARS}/{file}")
    } else {
        format!("{DIRECTORY}/{file}")
    }
}

impl Layout<'_> {
    /// Mounts the code in all containers. It becomes the working directory of the first one, unless that states its own.
    pub(super) fn add_code(&self, template: &mut Value, placement: &GroupPlacement) -> Result<(), ManifestError> {
        // Ray distributes a job's packages itself, so only its submitter needs them.
        match self.order.spec.ray_job().is_some_and(|job| !job.packages().is_empty()) {
            true => Ok(()),
            false => self.fetch_code(template, placement),
        }
    }

    /// Does the same for a pod that needs the code in any case.
    pub(super) fn fetch_code(&self, template: &mut Value, placement: &GroupPlacement) -> Result<(), ManifestError> {
        let Some(digest) = &self.order.spec.code else { return Ok(()) };
        let Guard { image, address, key } = self.guard.ok_or(ManifestError::NoGuard)?;
        let volume =
            Volume { name: CODE_CONTAINER, source: json!({"emptyDir": {}}), path: FOLDER, access: Access::Write };
        for kind in ["initContainers", "containers"] {
            for container in list(&mut template["spec"][kind]) {
                list(&mut container["env"]).insert(0, variable(DIRECTORY_VARIABLE, DIRECTORY));
                push(&mut container["volumeMounts"], [volume.volume_mount()]);
            }
        }
        push(&mut template["spec"]["volumes"], [volume.volume()]);
        let directory = &mut template["spec"]["containers"][0]["workingDir"];
        if directory.as_str().is_none_or(str::is_empty) {
            *directory = json!(DIRECTORY);
        }
        let env = [
            variable(MARK, &self.order.attempt.to_string()),
            variable(ADDRESS, &address.to_string()),
            variable(KEY, key),
            variable(CODE, digest),
        ];
        let command = [IMAGE_PATH, "fetch", DIRECTORY];
        let own =
            json!({"name": CODE_CONTAINER, "command": command, "env": env, "volumeMounts": [volume.volume_mount()]});
        self.run_guard_first(template, placement, image, own);
        Ok(())
    }
}
