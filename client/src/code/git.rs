//! Asks git which files of a directory it tracks, and at which commit. The program is used, because only it reads every
//! form of index, worktree and submodule.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

fn git(directory: &Path, arguments: &[&str]) -> io::Result<Vec<u8>> {
    let mut command = Command::new("git");
    command.args(["--no-optional-locks", "-c", "core.fsmonitor=false"]).args(arguments).current_dir(directory);
    // Within a hook of git, these describe the hook's repository.
    let output = command.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE").output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).lines().next().unwrap_or_default()));
    }
    Ok(output.stdout)
}

/// Returns the relative paths of the tracked files, and of the directories above them.
pub(super) fn tracked(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let names = git(directory, &["ls-files", "-z", "--recurse-submodules"])?;
    let files = names.split(|byte| *byte == 0).filter(|name| !name.is_empty());
    Ok(files.flat_map(|name| Path::new(OsStr::from_bytes(name)).ancestors()).map(PathBuf::from).collect())
}

/// Returns the current commit, followed by `-dirty` if the directory differs from it.
pub(super) fn commit(directory: &Path, has_untracked_files: bool) -> Option<String> {
    let hash = String::from_utf8(git(directory, &["rev-parse", "--verify", "HEAD"]).ok()?).ok()?;
    let changes = git(directory, &["status", "--porcelain", "--untracked-files=no", "--", "."]).ok()?;
    let suffix = if has_untracked_files || !changes.is_empty() { "-dirty" } else { "" };
    Some(format!("{}{suffix}", hash.trim()))
}

/// Returns the path of a repository's own ignore file, which is not part of its commits.
pub(super) fn exclude_file(repository: &Path) -> Option<PathBuf> {
    let path = git(repository, &["rev-parse", "--git-path", "info/exclude"]).ok()?;
    Some(repository.join(OsStr::from_bytes(path.trim_ascii_end())))
}
