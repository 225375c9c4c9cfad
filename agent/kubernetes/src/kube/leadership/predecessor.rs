//! Recognises the agent process that led before in the same folder (`--data-dir`) and has ended.
//!
//! A crashed leader's Lease holds for 15 s. Its successor in the same folder acquires it after 5 s,
//! the margin between a leader's deadline and the Lease's duration, in which requests that were
//! sent before the crash arrive or are dropped. Those 10 s matter: a coordinator gives a cluster up
//! after 30 s without its agent, and a new leader of a busy cluster first has to find what runs
//! there. With the full wait, a cluster was given up and its workloads became unknown.
//!
//! The proof is a lock on a file in that folder, which the kernel releases as the process ends,
//! however it ends. The file has the machine's boot id, since a lock proves nothing after a restart
//! of the machine or on another one with the same folder.

use std::io::Result;
use std::path::Path;

use crate::locked::LockedFile;

const FILE: &str = "lease-holder";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The locked file with the name of the last leader in a folder. It is dropped after this replica's
/// last change, or as its process ends.
#[derive(Debug)]
pub(super) struct LeaderFile {
    file: LockedFile,
    boot_id: String,
}

impl LeaderFile {
    /// Locks the folder's file. Returns `None` if a live replica has it.
    pub(super) fn lock(folder: &Path) -> Result<Option<Self>> {
        Self::lock_in_boot(folder, std::fs::read_to_string(BOOT_ID)?.trim())
    }

    fn lock_in_boot(folder: &Path, boot_id: &str) -> Result<Option<Self>> {
        std::fs::create_dir_all(folder)?;
        let locked = LockedFile::take(&folder.join(FILE))?;
        Ok(locked.ok().map(|file| Self { file, boot_id: boot_id.to_owned() }))
    }

    /// Returns the last leader in this folder, if it has certainly ended.
    pub(super) fn predecessor(&self) -> Option<String> {
        let (boot_id, identity) = self.file.before.split_once(' ')?;
        (boot_id == self.boot_id).then(|| identity.to_owned())
    }

    /// Writes the name of a replica that leads. Not earlier: one that acquired the Lease and ended
    /// before it led may have been waiting for an earlier leader to stop.
    pub(super) fn write(&mut self, identity: &str) -> Result<()> {
        self.file.write(&format!("{} {identity}", self.boot_id))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn lock_identifies_previous_leader() {
        let folder = tempfile::tempdir().unwrap();
        let lock = |boot_id| LeaderFile::lock_in_boot(&folder.path().join("new"), boot_id).unwrap();
        let mut first = lock("x").unwrap();
        assert_eq!(first.predecessor(), None);
        first.write("a-longer-name").unwrap();
        assert!(lock("x").is_none(), "it lives");
        drop(first);
        let second = lock("x").unwrap();
        assert_eq!(second.predecessor().as_deref(), Some("a-longer-name"));
        drop(second);
        let mut third = lock("x").unwrap();
        assert_eq!(third.predecessor().as_deref(), Some("a-longer-name"), "the second never led");
        third.write("c").unwrap();
        drop(third);
        assert_eq!(lock("x").unwrap().predecessor().as_deref(), Some("c"));
        // On another machine, or after a restart of this one, a lock proves nothing.
        assert_eq!(lock("y").unwrap().predecessor(), None);
        std::fs::write(folder.path().join("new").join(FILE), b"x \xff").unwrap();
        assert_eq!(lock("x").unwrap().predecessor(), None);
    }
}
