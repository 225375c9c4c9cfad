//! Copies of installed programs with exactly the pinned version, which save a build.
//!
//! They are searched for in the folder `TIDEWATER_TEST_PROGRAMS`, then in `PATH`. They are copied
//! because a package manager may later install another version in the same place.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{BuildError, Progress, Tool, unusable};

/// The variable with a folder that is searched before `PATH`.
const FOLDER: &str = "TIDEWATER_TEST_PROGRAMS";

/// Copies a program with the pinned version to `to`. Returns false if this machine has none.
pub(super) fn copy(tool: Tool, to: &Path, progress: Progress) -> Result<bool, BuildError> {
    let folders = [std::env::var_os(FOLDER), std::env::var_os("PATH")];
    copy_from(folders.iter().flatten().flat_map(std::env::split_paths), tool, to, progress)
}

fn copy_from(
    mut folders: impl Iterator<Item = PathBuf>,
    tool: Tool,
    to: &Path,
    progress: Progress,
) -> Result<bool, BuildError> {
    let Some(arguments) = asks_for_version(tool) else { return Ok(false) };
    let (_, version) = tool.origin();
    let fits = |place: &PathBuf| place.is_file() && tells(place, arguments, version);
    let Some(place) = folders.find_map(|folder| Some(folder.join(tool.name())).filter(fits)) else { return Ok(false) };
    let folder = to.parent().unwrap_or(to);
    let half = to.with_extension("half");
    fs::create_dir_all(folder).and_then(|()| fs::copy(&place, &half)).map_err(unusable(&half))?;
    fs::rename(&half, to).map_err(unusable(to))?;
    progress(&format!("took {} {version} from {}", tool.name(), place.display()));
    Ok(true)
}

/// Returns the arguments that make a program print its version. The other programs don't support
/// that, or are built here with changes.
fn asks_for_version(tool: Tool) -> Option<&'static [&'static str]> {
    match tool {
        Tool::Kubectl => Some(&["version", "--client"]),
        Tool::Etcd | Tool::Kwok | Tool::ApiServer | Tool::ControllerManager | Tool::Scheduler => Some(&["--version"]),
        Tool::Kubelet | Tool::KubeProxy => Some(&["--version"]),
        _ => None,
    }
}

/// Returns true if the program reports exactly this version.
fn tells(place: &Path, arguments: &[&str], version: &str) -> bool {
    let result = Command::new(place).args(arguments).stdin(Stdio::null()).stderr(Stdio::null()).output();
    let text = result.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    let bare = |word: &str| word.trim_start_matches('v').to_owned();
    // Only the first line has the program's version. Others are about libraries.
    text.lines().next().unwrap_or("").split_whitespace().any(|word| bare(word) == bare(version))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn program(folder: &Path, name: &str, says: &str) {
        fs::create_dir_all(folder).expect("made");
        let place = folder.join(name);
        fs::write(&place, format!("#!/bin/sh\necho '{says}'\n")).expect("written");
        fs::set_permissions(&place, fs::Permissions::from_mode(0o755)).expect("executable");
    }

    #[test]
    fn installed_tool_must_match_pinned_version() {
        let dir = tempfile::tempdir().expect("a folder");
        let (old, new, to) = (dir.path().join("old"), dir.path().join("new"), dir.path().join("cache/key/kubelet"));
        let (_, version) = Tool::Kubelet.origin();
        program(&old, "kubelet", "Kubernetes v1.34.30");
        let take = |tool| copy_from([old.clone(), new.clone()].into_iter(), tool, &to, &|_| {}).expect("no failure");
        assert!(!take(Tool::Kubelet) && !to.exists());
        program(&new, "kubelet", &format!("Kubernetes {version}"));
        assert!(take(Tool::Kubelet) && fs::read_to_string(&to).expect("copied").contains(version));
        program(&new, "coredns", "anything");
        assert!(!take(Tool::CoreDns), "its plugins are chosen here");
    }
}
