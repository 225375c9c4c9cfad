//! Moves the output of Spark's executors into the attempt's logs. Spark's workers write it to files of their own, which
//! have no limit.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

use super::log_file::open_log;
use super::output::{CHUNK, Logs};

/// The bytes that stay at each end of a file. The driver searches the beginning, and Spark's web page shows the end.
const KEPT: u64 = 1 << 20;

/// Returns the member name and the folder of each executor below the folder of an attempt's logs.
pub fn executor_folders(logs: &Path) -> Vec<(String, PathBuf)> {
    let list =
        |folder: &Path| Vec::from_iter(fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()));
    let numbers = list(&logs.join("executors")).into_iter().flat_map(|application| list(&application));
    let named =
        |folder: PathBuf| Some((format!("executor-{}", folder.file_name()?.to_str()?.parse::<u32>().ok()?), folder));
    numbers.filter_map(named).collect()
}

/// The progress in each file.
pub(super) struct ExecutorLogs {
    logs: PathBuf,
    owner: u32,
    copied: BTreeMap<PathBuf, u64>,
}

impl ExecutorLogs {
    /// Returns `None` unless the attempt is a Spark application.
    pub(super) fn below(logs: &Path, user: Option<u32>) -> Option<Self> {
        let owner = user.unwrap_or_else(|| rustix::process::getuid().as_raw());
        logs.join("executors").is_dir().then(|| Self { logs: logs.to_owned(), owner, copied: BTreeMap::new() })
    }

    pub(super) fn copy(&mut self, logs: &Logs) {
        for (member, folder) in executor_folders(&self.logs) {
            for name in ["stderr", "stdout"] {
                // The file may not exist yet, and is tried again.
                let _ = self.copy_file(&member, folder.join(name), logs);
            }
        }
    }

    fn copy_file(&mut self, member: &str, path: PathBuf, logs: &Logs) -> io::Result<()> {
        let file = open_log(&self.logs, &path)?;
        let metadata = file.metadata()?;
        // The job owns the folder, and must not get another user's file read or erased.
        if metadata.uid() != self.owner {
            return Ok(());
        }
        let offset = self.copied.entry(path).or_default();
        let start = *offset;
        let mut buffer = [0; CHUNK];
        while *offset < metadata.len()
            && let length @ 1.. = file.read_at(&mut buffer, *offset)?
        {
            logs.append(member, &buffer[..length]);
            *offset += length as u64;
        }
        if *offset > start.max(2 * KEPT) {
            let file = File::options().write(true).open(format!("/proc/self/fd/{}", file.as_raw_fd()))?;
            fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, KEPT, *offset - 2 * KEPT)?;
        }
        Ok(())
    }
}
