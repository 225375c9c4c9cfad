//! The users that run attempts. If the agent is root, each attempt has a user of its own, which can use
//! only the attempt's files. Otherwise attempts run as the agent's user, and can read what it can read.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown};
use std::path::{Path, PathBuf};

use agent_runtime::guard::plan::Plan;
use agent_runtime::guard::record::GuardRecord;

use crate::prepare_error::PrepareError;

/// The users that run attempts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobUsers {
    /// The agent's user runs all of them.
    Agent,
    /// Each has a user of its own.
    Own,
}

/// The first of the IDs that no system assigns (<https://systemd.io/UIDS-GIDS/>), and their number.
const FIRST: u32 = 0x7000_0000;
const COUNT: u32 = 0x1000_0000;

/// The folder with what an attempt's processes tell the guard.
pub(super) const STATUS: &str = "status";

impl JobUsers {
    /// Returns [`JobUsers::Own`] if this process may use such IDs: as root, and outside of a container
    /// that has only some.
    pub fn possible() -> Self {
        let maps = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
        let has_all = maps.lines().any(|line| {
            let numbers: Vec<u64> = line.split_whitespace().filter_map(|word| word.parse().ok()).collect();
            matches!(numbers[..], [first, _, count] if first + count >= u64::from(FIRST + COUNT))
        });
        if rustix::process::geteuid().is_root() && has_all { JobUsers::Own } else { JobUsers::Agent }
    }

    /// Returns the permissions of folders that jobs have to pass through.
    pub(super) fn mode_of_parents(self) -> u32 {
        match self {
            JobUsers::Agent => 0o700,
            JobUsers::Own => 0o711,
        }
    }
}

/// Returns the ID for a new attempt. It is random, so that nobody can choose that of another one.
pub(super) fn new_user() -> u32 {
    FIRST + (uuid::Uuid::new_v4().as_u128() as u32 % COUNT)
}

/// Gives a planned attempt to its user, which owns what the processes write, and can read the rest of
/// the attempt's folder. The error is shown to the submitter.
pub(super) fn hand_over(record: &GuardRecord, plan: &Plan, user: u32) -> Result<(), PrepareError> {
    for process in &plan.processes {
        let program = process.argv.first().map(PathBuf::from).filter(|program| program.is_absolute());
        let program = program.and_then(|program| fs::canonicalize(program).ok());
        if let Some(closed) = program.iter().chain([&record.dir().to_owned()]).find_map(|path| closed_parent(path)) {
            return Err(PrepareError::ClosedFolder(closed.to_owned()));
        }
    }
    give(record, plan, user).map_err(|error| PrepareError::io("its folder can't be given to its user", error))
}

/// Returns the first folder above a path that not everybody may enter.
fn closed_parent(path: &Path) -> Option<PathBuf> {
    let parents = path.ancestors().skip(1).filter(|parent| !parent.as_os_str().is_empty());
    let is_closed = |parent: &&Path| fs::metadata(parent).is_ok_and(|found| found.permissions().mode() & 0o001 == 0);
    parents.filter(is_closed).last().map(Path::to_owned)
}

fn give(record: &GuardRecord, plan: &Plan, user: u32) -> io::Result<()> {
    let readable = |path: &Path, mode: u32| {
        chown(path, None, Some(user))?;
        fs::set_permissions(path, Permissions::from_mode(mode))
    };
    for entry in fs::read_dir(record.dir())? {
        let entry = entry?;
        match entry.file_type()? {
            kind if kind.is_file() => readable(&entry.path(), 0o640)?,
            kind if kind.is_dir() => readable(&entry.path(), 0o750)?,
            _ => {}
        }
    }
    for folder in fs::read_dir(record.path("tokens")).into_iter().flatten().flatten() {
        readable(&folder.path(), 0o750)?;
        for file in fs::read_dir(folder.path())? {
            readable(&file?.path(), 0o640)?;
        }
    }
    let own = ["work", STATUS, "logs/executors"].map(|name| record.path(name));
    own.iter().chain(&plan.scratch).filter(|folder| folder.is_dir()).try_for_each(|folder| own_all(folder, user))?;
    readable(record.dir(), 0o710)
}

/// Gives a folder and all that is in it to a user. Nothing of the attempt runs yet, so nobody can change
/// it meanwhile.
fn own_all(path: &Path, user: u32) -> io::Result<()> {
    if fs::symlink_metadata(path)?.is_dir() {
        for entry in fs::read_dir(path)? {
            own_all(&entry?.path(), user)?;
        }
    }
    lchown(path, Some(user), Some(user))
}

/// Lets the group of a folder read a file that the agent has created there.
pub(super) fn share_with_group(file: &fs::File, folder: &Path) -> io::Result<()> {
    let group = fs::metadata(folder)?.gid();
    if group >= FIRST {
        std::os::unix::fs::fchown(file, None, Some(group))?;
        file.set_permissions(Permissions::from_mode(0o640))?;
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn closed_parent_finds_outermost_private_directory() {
        let place = tempfile::tempdir().unwrap();
        fs::set_permissions(place.path(), Permissions::from_mode(0o755)).unwrap();
        let (closed, inner) = (place.path().join("closed"), place.path().join("closed/inner"));
        fs::create_dir_all(&inner).unwrap();
        fs::set_permissions(&closed, Permissions::from_mode(0o700)).unwrap();
        fs::set_permissions(&inner, Permissions::from_mode(0o700)).unwrap();
        assert_eq!(closed_parent(&inner.join("program")), Some(closed));
        assert_eq!(closed_parent(Path::new("/etc/passwd")), None);
    }
}
