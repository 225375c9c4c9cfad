//! Gives pods their workload's uploaded code. An init container fetches it from the agent into a volume, so the
//! workload's own image needs no tools.

use agent_runtime::guard::plan::MARK;
use code_archive::DIRECTORY_VARIABLE;
use pod_guard::pod::{ADDRESS, CODE, KEY};
use protocol::control::GroupPlacement;
use serde_json::{Value, json};

use super::guard::IMAGE_PATH;
use crate::runtime::layout::error::ManifestError;
use crate::runtime::layout::input::{Guard, Layout};
use crate::runtime::objects::fields::{Access, Volume, list, push, variable};
use crate::runtime::objects::pods::CODE_CONTAINER;

/// The mount path of the volume. No image has files there.
pub(crate) const FOLDER: &str = "/tidewater-work";
/// The code's directory in all containers.
pub(crate) const DIRECTORY: &str = "/tidewater-work/code";

impl Layout<'_> {
    /// Returns the directory within the code in which commands run.
    pub(crate) fn working_dir(&self) -> String {
        self.order.spec.folder_in_code().map_or_else(|| DIRECTORY.to_owned(), |folder| format!("{DIRECTORY}/{folder}"))
    }

    /// Mounts the code in all containers. It becomes the working directory of the first one, unless that states its own.
    pub(crate) fn add_code(&self, template: &mut Value, placement: &GroupPlacement) -> Result<(), ManifestError> {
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
            *directory = json!(self.working_dir());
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
