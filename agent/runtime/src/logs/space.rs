//! Keeps the logs of all attempts within their share of the agent's disk.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use protocol::control::DiskState;

use super::LogWriter;

/// The file in which writers find the current limit of an attempt. Guards outlive the agent, so they can't ask it.
pub const LIMIT_FILE: &str = "log-limit";
/// The time in which the coordinators usually copy the logs of an ended attempt.
const COPY_TIME: Duration = Duration::from_secs(300);
/// The size below which a log that may not be copied yet is not shortened.
const MIN_SHARE: u64 = 256 * 1024;
const MIB: u64 = 1 << 20;

/// The limits on an agent's logs, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// For all attempts together. They never get more than half of the disk.
    pub total: u64,
    /// For one attempt. It never gets more than a quarter of the total.
    pub of_attempt: u64,
}

impl Default for LogLimits {
    fn default() -> Self {
        Self { total: 5 << 30, of_attempt: 256 * MIB }
    }
}

/// The space of a file system, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Disk {
    size: u64,
    free: u64,
}

impl Disk {
    /// Measures the file system of a folder, or of its nearest parent that exists.
    pub fn of(folder: &Path) -> Option<Self> {
        let stat = folder.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok())?;
        let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
        // Without inodes, no file can be created.
        let has_inodes = stat.f_files == 0 || stat.f_favail > 0;
        (stat.f_blocks > 0)
            .then(|| Self { size: bytes(stat.f_blocks), free: bytes(stat.f_bavail) * u64::from(has_inodes) })
    }

    /// Returns how full it is.
    pub fn state(self) -> DiskState {
        match self.free {
            free if free < (self.size / 50).min(16 * MIB) => DiskState::Full,
            free if free < (self.size / 10).min(1024 * MIB) => DiskState::Low,
            _ => DiskState::HasRoom,
        }
    }

    /// Returns the size up to which the logs of an attempt may use the disk's reserve.
    pub(super) fn short_log(self) -> u64 {
        (self.size / 64).min(4 * MIB)
    }
}

/// A folder or a file with logs of one attempt.
#[derive(Debug, Clone)]
pub struct AttemptLogs {
    /// Its path.
    pub path: PathBuf,
    /// True while it may be written.
    pub is_live: bool,
}

/// The logs of all attempts.
#[derive(Debug)]
pub struct LogSpace {
    /// The folder of the [`LIMIT_FILE`].
    folder: PathBuf,
    limits: LogLimits,
    /// The size of each ended attempt's logs, and since when that is known.
    ended: HashMap<PathBuf, (u64, Instant)>,
}

impl LogSpace {
    /// Begins without knowledge of any logs.
    pub fn new(folder: PathBuf, limits: LogLimits) -> Self {
        Self { folder, limits, ended: HashMap::new() }
    }

    /// Returns how full the disk is.
    pub fn disk_state(&self) -> DiskState {
        Disk::of(&self.folder).map(Disk::state).unwrap_or_default()
    }

    /// Deletes logs of ended attempts, and lowers the limit of live ones, as far as the total requires. The longest logs
    /// suffer first, so that one job's output doesn't displace that of all others. Blocks.
    pub fn keep_limits(&mut self, all: &[AttemptLogs]) -> io::Result<()> {
        let disk = Disk::of(&self.folder);
        let total = disk.map_or(self.limits.total, |disk| self.limits.total.min(disk.size / 2));
        let mut known = std::mem::take(&mut self.ended);
        let mut live = vec![];
        for AttemptLogs { path, is_live } in all {
            if *is_live {
                live.push(size_of(path));
            } else {
                let ended = known.remove(path).unwrap_or_else(|| (size_of(path), Instant::now()));
                self.ended.insert(path.clone(), ended);
            }
        }
        let of_attempt = self.limits.of_attempt.min(total / 4).min(fair_share(&mut live, total / 4 * 3));
        let of_live: u64 = live.iter().map(|size| of_attempt.min(*size)).sum();
        self.delete_ended((total / 10 * 9).saturating_sub(of_live), disk);
        self.publish(of_attempt)
    }

    fn delete_ended(&mut self, room: u64, disk: Option<Disk>) {
        let mut size: u64 = self.ended.values().map(|(size, _)| size).sum();
        let short_log = disk.filter(|disk| !disk.state().has_room()).map(Disk::short_log);
        if size <= room && short_log.is_none() {
            return;
        }
        let is_recent = |since: &Instant| since.elapsed() < COPY_TIME;
        let mut recent =
            Vec::from_iter(self.ended.values().filter(|(_, since)| is_recent(since)).map(|(size, _)| *size));
        let share = fair_share(&mut recent, room).max(MIN_SHARE);
        // The coordinators may lack these, so they lose their middle before any is deleted.
        for (path, (own, _)) in self.ended.iter_mut().filter(|(_, (own, since))| *own > share && is_recent(since)) {
            LogWriter::open(path, &self.folder.join(LIMIT_FILE)).shorten_to(share);
            let left = size_of(path);
            size = size - std::mem::replace(own, left) + left;
        }
        let mut victims = Vec::from_iter(self.ended.iter_mut());
        victims.sort_by_cached_key(|(_, (size, since))| (since.elapsed() < COPY_TIME, Reverse(*size)));
        for (path, (own, since)) in victims {
            let frees_disk = short_log.is_some_and(|short| *own > short) && since.elapsed() >= COPY_TIME;
            if *own > 0 && (size > room || frees_disk) {
                match fs::remove_dir_all(path).or_else(|_| fs::remove_file(path)) {
                    Ok(()) => tracing::warn!(path = %path.display(), "deleted logs early, for lack of space"),
                    Err(error) => tracing::warn!(path = %path.display(), %error, "logs can't be deleted"),
                }
                size -= std::mem::take(own);
            }
        }
    }

    fn publish(&self, of_attempt: u64) -> io::Result<()> {
        let file = self.folder.join(LIMIT_FILE);
        if read_limit(&file) == Some(of_attempt) {
            return Ok(());
        }
        fs::create_dir_all(&self.folder)?;
        // A short link needs no block, so the limit can be lowered on a full disk.
        let aside = file.with_extension("new");
        let _ = fs::remove_file(&aside);
        std::os::unix::fs::symlink(of_attempt.to_string(), &aside)?;
        fs::rename(aside, file)
    }
}

/// Reads the [`LIMIT_FILE`], which is a link to the number.
pub(super) fn read_limit(file: &Path) -> Option<u64> {
    fs::read_link(file).ok()?.to_str()?.parse().ok()
}

/// Returns the size to which the longest logs must be cut, so that all fit into `room`. While they fit, it is the size to
/// which the longest may grow.
pub(super) fn fair_share(sizes: &mut [u64], mut room: u64) -> u64 {
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let left = (sizes.len() - index) as u64;
        if *size > room / left || left == 1 {
            return room / left;
        }
        room -= size;
    }
    room
}

/// Returns the space that a file or a folder takes.
fn size_of(path: &Path) -> u64 {
    let Ok(metadata) = fs::symlink_metadata(path) else { return 0 };
    let entries = metadata.is_dir().then(|| fs::read_dir(path).ok()).flatten().into_iter().flatten().flatten();
    metadata.blocks() * 512 + entries.map(|entry| size_of(&entry.path())).sum::<u64>()
}
