//! Detection of processes that the kernel killed because memory ran out. Such a process can't
//! report it, and its signal is the same as any other SIGKILL, but the kernel counts these kills.
//!
//! The count of the guard's memory cgroup, which contains all processes of the attempt, shows that
//! the attempt exceeded its own limit. Without such a cgroup, the machine's count is used. That
//! only shows that the machine ran out of memory: the kernel may have killed this attempt for what
//! others used.
//!
//! Sources: Linux's Documentation/admin-guide/cgroup-v2.rst (`memory.events`), cgroup-v1/memory.rst
//! (`memory.oom_control`) and `/proc/vmstat`, each with a line `oom_kill N`.

use std::fs;
use std::path::{Path, PathBuf};

/// The kernel's counts at the start of the attempt.
#[derive(Debug)]
pub struct OomMonitor {
    cgroup: Option<(PathBuf, u64)>,
    machine: Option<u64>,
}

/// The number of processes that were killed since then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OomKills {
    /// The number of killed processes in the attempt's memory cgroup.
    Cgroup(u64),
    /// The number of killed processes on the machine.
    Machine(u64),
}

const MACHINE: &str = "/proc/vmstat";

impl OomMonitor {
    /// Records the current counts.
    pub fn watch() -> Self {
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let counted = candidates(&own, Path::new("/sys/fs/cgroup")).into_iter().find_map(|file| {
            let count = count(&file)?;
            Some((file, count))
        });
        Self { cgroup: counted, machine: count(Path::new(MACHINE)) }
    }

    /// Returns the number of kills since the start. `None` if there were none or nothing counts
    /// them.
    pub fn kills(&self) -> Option<OomKills> {
        if let Some((file, before)) = &self.cgroup {
            return count(file)?.checked_sub(*before).filter(|n| *n > 0).map(OomKills::Cgroup);
        }
        let now = count(Path::new(MACHINE))?;
        now.checked_sub(self.machine?).filter(|n| *n > 0).map(OomKills::Machine)
    }
}

/// Returns the files in which the kernel may count for the cgroups in `/proc/self/cgroup`. Version
/// 2 has one line `0::PATH`, version 1 a line `N:CONTROLLERS:PATH` for each hierarchy.
fn candidates(own: &str, root: &Path) -> Vec<PathBuf> {
    let place = |below: &str, path: &str, file: &str| root.join(below).join(path.trim_start_matches('/')).join(file);
    own.lines()
        .filter_map(|line| {
            let mut parts = line.splitn(3, ':').skip(1);
            let (controllers, path) = (parts.next()?, parts.next()?);
            match controllers {
                "" => Some(place("", path, "memory.events")),
                some if some.split(',').any(|c| c == "memory") => Some(place("memory", path, "memory.oom_control")),
                _ => None,
            }
        })
        .collect()
}

fn count(file: &Path) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    text.lines().find_map(|line| line.strip_prefix("oom_kill ")?.trim().parse().ok())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn candidates_cover_cgroup_v1_and_v2() {
        let root = Path::new("/sys/fs/cgroup");
        let v2 = candidates("0::/system.slice/agent.service\n", root);
        assert_eq!(v2, [Path::new("/sys/fs/cgroup/system.slice/agent.service/memory.events")]);
        let v1 = candidates("5:cpu,cpuacct:/a\n4:memory:/docker/0a\n0::/\n", root);
        let expected = ["/sys/fs/cgroup/memory/docker/0a/memory.oom_control", "/sys/fs/cgroup/memory.events"];
        assert_eq!(v1, expected.map(PathBuf::from));
        assert!(candidates("nonsense\n\n1:\n", root).is_empty());
    }

    #[test]
    fn oom_count_uses_new_cgroup_kills() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("memory.events");
        let write =
            |n: u64| fs::write(&file, format!("low 0\noom {}\noom_kill {n}\noom_group_kill 9\n", n + 5)).unwrap();
        write(3);
        let oom = OomMonitor { cgroup: Some((file.clone(), count(&file).unwrap())), machine: Some(0) };
        assert_eq!(oom.kills(), None);
        write(5);
        assert_eq!(oom.kills(), Some(OomKills::Cgroup(2)));
        // A recreated cgroup counts from 0, which proves nothing.
        write(0);
        assert_eq!(oom.kills(), None);
        let nobody_counts = OomMonitor { cgroup: None, machine: None };
        assert_eq!(nobody_counts.kills(), None);
    }
}
