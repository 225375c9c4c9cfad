//! The plan that a guard runs: processes with their environment, folder and log, and which of them
//! decide the outcome.
//!
//! The agent's runtime writes the plan, and the guard reads it once. Nothing here depends on the
//! framework.
//!
//! Guards and agents of adjacent versions read each other's files. So a new field needs
//! `#[serde(default)]` and is omitted if it has its default value. A field that readers must not
//! ignore needs a mark; see [`durable`](super::durable).

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use pod_guard::{MARK, MEMBER};
use serde::{Deserialize, Serialize};

/// The processes of one attempt. They are started at most once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The attempt's ID, which each process has in the variable [`MARK`].
    pub attempt: String,
    /// The processes, in the order in which they are started.
    pub processes: Vec<Process>,
    /// The condition for the attempt to count as running.
    pub ready: Ready,
    /// Time that the remaining processes get to end before they are killed, once the outcome is
    /// decided, in ms.
    pub end_grace_ms: u64,
    /// A file (see [`Verdict`]) in which a deciding process can explain its failure. It is
    /// optional, and ignored if it is unreadable.
    #[serde(default)]
    pub verdict: Option<PathBuf>,
    /// Folders that only this attempt uses. They are deleted once it is gone.
    #[serde(default)]
    pub scratch: Vec<PathBuf>,
    /// Time that the attempt runs on without permission, in ms. `None` if there is no limit.
    #[serde(default)]
    pub fence_ms: Option<u64>,
    /// The ID of the user and group that run the processes. `None` for those of the guard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<u32>,
}

/// One process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The member's name, such as `workers-0`, which is also the name of its log.
    pub name: String,
    /// The program and its arguments.
    pub argv: Vec<String>,
    /// Its complete environment. Nothing is inherited from the guard.
    pub env: BTreeMap<String, String>,
    /// The working directory.
    pub cwd: PathBuf,
    /// The file with the beginning of its output.
    pub log: PathBuf,
    /// The effect of its end.
    pub role: Role,
}

/// The effect of a process's end on its attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    /// The attempt succeeds once all of these ended with 0, and fails with the first that did not.
    Decides,
    /// The attempt fails with an infrastructure failure if it ends before the outcome is decided.
    Supports,
    /// The attempt continues without it.
    Extra,
}

/// A change of the members while the attempt runs. It is stored in the attempt's folder, and a
/// later one replaces it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resize {
    /// Processes to run in addition to those of the plan. A process that was started before or is
    /// in `end` is not started.
    pub start: Vec<Process>,
    /// Members to remove, by name.
    pub end: Vec<String>,
    /// Time that removed members get to end before they are killed, in ms.
    pub grace_ms: u64,
}

/// The condition for an attempt to count as running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ready {
    /// Every process was started.
    Started,
    /// This file contains `running`. Until then, its text describes what the attempt waits for.
    File(PathBuf),
}

/// A deciding process's own explanation of its failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The class of the failure: who is responsible for it.
    pub class: protocol::errors::FailureClass,
    /// The error.
    pub message: String,
    /// The program's exit code, if known.
    #[serde(default)]
    pub exit_code: Option<i32>,
}
