//! The record of one attempt: a folder with these files.
//!
//! | file | written by | meaning |
//! |---|---|---|
//! | `plan.json` | agent | the processes to run |
//! | `guard.lock` | locked by the guard while it is alive | whether a guard is alive |
//! | `resize.json` | agent | the latest change of the members |
//! | `started.json` | guard | the plan was started, and must never be started again |
//! | `revoked` | agent, holding the lock | a late guard must not start |
//! | `stop.json` | agent | the attempt is to be stopped |
//! | `outcome.json` | guard, or the agent holding the lock | how it ended, and whether nothing of it is left |

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use protocol::errors::FailureClass;
use serde::{Deserialize, Serialize};

use super::durable;
use super::plan::{Plan, Resize};

/// The space for an outcome, whose message has the end of a log, and for an order to stop.
const OUTCOME_BYTES: usize = 16 * 1024;
const STOP_BYTES: usize = 256;

/// The record of one attempt.
#[derive(Debug, Clone)]
pub struct GuardRecord {
    dir: PathBuf,
}

/// The way in which an attempt ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "result")]
pub enum Ending {
    /// Every deciding process ended with 0.
    Succeeded,
    /// It failed.
    Failed {
        /// The class of the failure: who is responsible for it.
        class: FailureClass,
        /// The error.
        message: String,
        /// The exit code that decided the outcome, if any.
        exit_code: Option<i32>,
    },
    /// It was stopped by an order.
    Stopped,
}

/// The outcome of an attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// How it ended.
    pub ending: Ending,
    /// True if no process of the attempt is left.
    pub gone: bool,
    /// True if a process was killed at the end of its grace period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub killed: bool,
}

/// An order to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// Time that processes get to end before they are killed, in ms.
    pub grace_ms: u64,
    /// The reason.
    pub why: StopWhy,
}

/// The reason for stopping an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopWhy {
    /// The coordinator ordered it: the attempt counts as stopped.
    Order,
    /// The agent or its machine is shutting down: the attempt counts as an infrastructure failure.
    Shutdown,
    /// The attempt's permission to run expired: it counts as an infrastructure failure.
    Fence,
}

impl StopWhy {
    /// Returns the ending of an attempt that was stopped for this reason.
    pub fn ending(self) -> Ending {
        match self {
            StopWhy::Order => Ending::Stopped,
            StopWhy::Shutdown => Ending::Failed {
                class: FailureClass::Infrastructure,
                message: "ended because its agent was shut down".into(),
                exit_code: None,
            },
            StopWhy::Fence => Ending::Failed {
                class: FailureClass::Infrastructure,
                message: "it ended itself: it had no permission to run on for longer than spec.failoverAfter".into(),
                exit_code: None,
            },
        }
    }
}

/// The record that a guard writes before it starts the first process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Started {
    /// The guard's process ID.
    pub guard_pid: u32,
}

impl GuardRecord {
    /// Returns the record in this folder, which need not exist yet.
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Returns the folder.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of a file in the folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Takes the space for the outcome and for orders to stop. Otherwise a full disk could keep an attempt running, or
    /// have it run again.
    pub fn reserve_space(&self) -> io::Result<()> {
        durable::reserve(&self.path("outcome.json"), OUTCOME_BYTES)?;
        durable::reserve(&self.path("stop.json"), STOP_BYTES)
    }

    /// Frees what is left of that space.
    pub fn release_space(&self) {
        durable::release(&self.path("outcome.json"));
        durable::release(&self.path("stop.json"));
    }

    /// Takes the guard's lock. Returns `None` if a guard or another agent holds it.
    pub fn try_lock(&self) -> io::Result<Option<GuardLock>> {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(self.path("guard.lock"))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(GuardLock(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(e)) => Err(e),
        }
    }

    /// Prevents all later guards from starting. The caller must hold the lock.
    pub fn revoke(&self) -> io::Result<()> {
        durable::write(&self.path("revoked"), b"")
    }

    /// Returns true if no guard may start.
    pub fn is_revoked(&self) -> bool {
        self.path("revoked").exists()
    }

    /// Returns the plan, if it exists yet.
    pub fn plan(&self) -> io::Result<Option<Plan>> {
        durable::read_json(&self.path("plan.json"))
    }

    /// Returns the record of the plan's start, if a guard has started it.
    pub fn started(&self) -> io::Result<Option<Started>> {
        durable::read_json(&self.path("started.json"))
    }

    /// Returns the order to stop, if there is one.
    pub fn stop(&self) -> io::Result<Option<Stop>> {
        durable::read_json(&self.path("stop.json"))
    }

    /// Makes an order to stop durable. An earlier order of the coordinator keeps its reason: the
    /// attempt then ends as `Stopped` even if the agent is shut down before it is gone.
    pub fn order_stop(&self, stop: Stop) -> io::Result<Stop> {
        let why = match self.stop()? {
            Some(Stop { why: StopWhy::Order, .. }) => StopWhy::Order,
            _ => stop.why,
        };
        let stop = Stop { why, ..stop };
        durable::write_json(&self.path("stop.json"), &stop)?;
        Ok(stop)
    }

    /// Returns the latest change of the members, if there is one.
    pub fn resize(&self) -> io::Result<Option<Resize>> {
        durable::read_json(&self.path("resize.json"))
    }

    /// Makes a change of the members durable.
    pub fn order_resize(&self, resize: &Resize) -> io::Result<()> {
        durable::write_json(&self.path("resize.json"), resize)
    }

    /// Returns the outcome, if it is decided.
    pub fn outcome(&self) -> io::Result<Option<Outcome>> {
        durable::read_json(&self.path("outcome.json"))
    }

    /// Makes the outcome durable.
    pub fn decide(&self, outcome: &Outcome) -> io::Result<()> {
        durable::write_json(&self.path("outcome.json"), outcome)
    }

    /// Deletes folders that only this attempt used.
    pub fn remove_scratch(scratch: &[PathBuf]) {
        for dir in scratch {
            // A leftover folder only takes space on the disk and doesn't affect the outcome.
            let _ = fs::remove_dir_all(dir);
        }
    }
}

/// The lock on an attempt's record.
#[derive(Debug)]
pub struct GuardLock(File);

impl Drop for GuardLock {
    /// Releases the lock. Closing the file would not: a process that another thread is starting shares it
    /// until its `exec`.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn lock_is_exclusive_until_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let record = GuardRecord::at(dir.path());
        let held = record.try_lock().unwrap().unwrap();
        assert!(record.try_lock().unwrap().is_none());
        drop(held);
        assert!(record.try_lock().unwrap().is_some());
    }

    #[test]
    fn shutdown_preserves_earlier_stop_reason() {
        let dir = tempfile::tempdir().unwrap();
        let record = GuardRecord::at(dir.path());
        record.order_stop(Stop { grace_ms: 9, why: StopWhy::Order }).unwrap();
        let now = record.order_stop(Stop { grace_ms: 1, why: StopWhy::Shutdown }).unwrap();
        assert_eq!(now, Stop { grace_ms: 1, why: StopWhy::Order });
        assert_eq!(record.stop().unwrap(), Some(now));
    }

    #[test]
    fn inherited_descriptor_does_not_keep_lock() {
        let dir = tempfile::tempdir().unwrap();
        let record = GuardRecord::at(dir.path());
        let held = record.try_lock().unwrap().unwrap();
        let _inherited = held.0.try_clone().unwrap();
        drop(held);
        assert!(record.try_lock().unwrap().is_some());
    }
}
