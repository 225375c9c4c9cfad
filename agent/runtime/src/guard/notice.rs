//! Tells processes to save their work and exit, in an order that lets them do so.
//!
//! SIGTERM for the first process alone would not pass a shell. SIGTERM for all would end what the job
//! needs while it saves: its data loaders, the reader of its pipe, or Ray. So it goes out in rounds, each
//! of which waits for its recipients:
//!
//! 1. under Ray or Spark, to the job's own processes;
//! 2. to the topmost processes that handle it, repeatedly. A shell that traps it comes after those below it;
//! 3. to all that are left.
//!
//! Shells above a recipient are paused, so that they don't go on with their next command. In pods,
//! `notice.sh` does the same.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::{note, sweep};

/// The beginning of the title of each of Ray's workers.
const RAY: &str = "ray::";
/// The actor that starts the driver of a Ray job.
const RAY_SUPERVISOR: &str = "ray::JobSupervisor";
/// Ray's processes that do no work for a job, by the rest of their titles.
const RAY_IDLE: [&str; 6] = ["IDLE", "DashboardAgent", "RuntimeEnvAgent", "SPILL", "RESTORE", "DELETE"];
/// Actors that get no notice, because it would end them while the job saves its work: private ones, and
/// those of Ray's libraries.
const RAY_SPARED: [&str; 12] = [
    "_",
    "JobSupervisor",
    "TrainController",
    "TrainStateActor",
    "TrainTrainable",
    "RayTrainWorker",
    "SynchronizationActor",
    "PlacementGroupCleaner",
    "ImplicitFunc",
    "DatasetManager",
    "SplitCoordinator",
    "AutoscalingRequester",
];
/// A part of the command line of each of Spark's JVMs.
const SPARK: &str = "org.apache.spark.";
/// A part of the command line of the process that forks PySpark's workers, and of those.
const SPARK_DAEMON: &str = "pyspark.daemon";
const SHELLS: [&str; 7] = ["sh", "dash", "bash", "ash", "zsh", "ksh", "busybox"];
/// The time that Ray's daemons get once the job has exited. They have nothing to save.
const RAY_END: Duration = Duration::from_secs(3);

/// The progress of a notice to some processes.
pub(super) struct Notice {
    deadline: Instant,
    round: Round,
    /// The processes for which this round waits.
    awaited: Vec<i32>,
    was_killed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Round {
    First,
    RayJob,
    Handlers,
    Rest,
    RayDaemons,
}

impl Notice {
    /// Prepares a notice. Nothing is sent before the first call of `advance`.
    pub(super) fn new(grace: Duration) -> Self {
        Self { deadline: Instant::now() + grace, round: Round::First, awaited: vec![], was_killed: false }
    }

    /// Sends SIGTERM to all these processes now, and shortens the grace period to this one.
    pub(super) fn hurry(&mut self, pids: impl IntoIterator<Item = i32>, grace: Duration) {
        sweep::signal(pids, &sweep::POLITE, note);
        (self.round, self.awaited) = (Round::Rest, vec![]);
        self.shorten(grace);
    }

    /// Ends the grace period after this time at the latest.
    pub(super) fn shorten(&mut self, grace: Duration) {
        self.deadline = self.deadline.min(Instant::now() + grace);
    }

    /// Returns true if a process of the job had to be killed.
    pub(super) fn was_killed(&self) -> bool {
        self.was_killed
    }

    /// Returns true while recipients are saving their work in time.
    pub(super) fn is_waiting(&mut self) -> bool {
        while self.awaited.last().is_some_and(|pid| Process::of(*pid).is_none_or(|process| process.is_idle())) {
            self.awaited.pop();
        }
        !self.awaited.is_empty() && Instant::now() < self.deadline
    }

    /// Sends the signals that are due. `pids` returns all processes that are left.
    pub(super) fn advance(&mut self, pids: impl FnOnce() -> BTreeSet<i32>) {
        if Instant::now() >= self.deadline {
            // Repeated each time, because processes may have forked since the last one.
            let pids = pids();
            self.was_killed |= !pids.is_empty() && self.round != Round::RayDaemons;
            return sweep::signal(pids, &[libc::SIGKILL], note);
        }
        if self.is_waiting() || matches!(self.round, Round::Rest | Round::RayDaemons) {
            return;
        }
        let tree = Tree(pids().into_iter().filter_map(|pid| Some((pid, Process::of(pid)?))).collect());
        if self.round == Round::First {
            let (recipients, spared) = tree.framework_job();
            let is_ray = tree.0.values().any(|process| process.title.starts_with(RAY_SUPERVISOR)) || !spared.is_empty();
            self.round =
                if is_ray && !(recipients.is_empty() && spared.is_empty()) { Round::RayJob } else { Round::Handlers };
            self.send(recipients);
            self.awaited.extend(spared);
        } else if self.round == Round::RayJob {
            self.hurry(tree.0.into_keys(), RAY_END);
            self.round = Round::RayDaemons;
        } else {
            let roots = tree.0.iter().filter(|(_, process)| !tree.0.contains_key(&process.parent));
            match roots.flat_map(|(pid, _)| tree.handlers(*pid)).collect::<Vec<_>>() {
                handlers if handlers.is_empty() => self.hurry(tree.0.keys().copied(), self.deadline - Instant::now()),
                handlers => self.send(handlers),
            }
        }
    }

    fn send(&mut self, recipients: Vec<i32>) {
        sweep::signal(recipients.iter().copied(), &sweep::POLITE, note);
        self.awaited = recipients;
    }
}

/// A live process.
struct Process {
    parent: i32,
    /// Its command line.
    title: String,
    is_shell: bool,
    handles_sigterm: bool,
    /// True if it ignores both SIGINT and SIGQUIT.
    ignores_keyboard: bool,
}

impl Process {
    fn of(pid: i32) -> Option<Self> {
        let read = |name: &str| std::fs::read(format!("/proc/{pid}/{name}")).ok();
        let (stat, title) = (read("stat")?, read("cmdline")?);
        let stat = String::from_utf8_lossy(&stat);
        // proc_pid_stat(5), from the third field on.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        let has = |field: usize, signal: i32| Some(fields.get(field)?.parse::<u64>().ok()? >> (signal - 1) & 1 == 1);
        let program = std::fs::read_link(format!("/proc/{pid}/exe")).unwrap_or_default();
        let process = Self {
            parent: fields.get(1)?.parse().ok()?,
            title: String::from_utf8_lossy(&title).into_owned(),
            is_shell: program.file_name().is_some_and(|name| SHELLS.iter().any(|shell| name == *shell)),
            handles_sigterm: has(31, libc::SIGTERM)?,
            ignores_keyboard: has(30, libc::SIGINT)? && has(30, libc::SIGQUIT)?,
        };
        (!matches!(*fields.first()?, "Z" | "X")).then_some(process)
    }

    fn is_ray(&self, names: &[&str]) -> bool {
        self.title.strip_prefix(RAY).is_some_and(|rest| names.iter().any(|name| rest.starts_with(name)))
    }

    fn is_idle(&self) -> bool {
        self.is_ray(&RAY_IDLE)
    }
}

struct Tree(BTreeMap<i32, Process>);

impl Tree {
    fn children(&self, parent: i32) -> impl Iterator<Item = i32> {
        self.0.iter().filter(move |(_, process)| process.parent == parent).map(|(pid, _)| *pid)
    }

    /// Returns the topmost processes at or below this one that handle SIGTERM, and pauses the shells above them.
    fn handlers(&self, pid: i32) -> Vec<i32> {
        let process = &self.0[&pid];
        if process.handles_sigterm && !process.is_shell {
            return vec![pid];
        }
        let below: Vec<i32> = self.children(pid).flat_map(|child| self.handlers(child)).collect();
        if below.is_empty() && process.handles_sigterm {
            return self.with_foreground(pid);
        }
        if !below.is_empty() && process.is_shell {
            sweep::signal([pid], &[libc::SIGSTOP], note);
        }
        below
    }

    /// Returns a shell with the commands for which it waits before it runs its trap.
    fn with_foreground(&self, pid: i32) -> Vec<i32> {
        // A shell makes its background commands ignore the keyboard. That means nothing if they have inherited it.
        let is_inherited = self.0[&pid].ignores_keyboard;
        let awaited = self.children(pid).filter(|child| is_inherited || !self.0[child].ignores_keyboard);
        std::iter::once(pid).chain(awaited.flat_map(|child| self.with_foreground(child))).collect()
    }

    /// Returns true for a process of Ray or Spark that starts those of the job.
    fn is_host(&self, process: &Process) -> bool {
        let is_daemon = |process: &Process| process.title.contains(SPARK_DAEMON);
        process.title.starts_with(RAY_SUPERVISOR)
            || process.title.contains(SPARK)
            || (is_daemon(process) && !self.0.get(&process.parent).is_some_and(is_daemon))
    }

    /// Returns the recipients among the processes of a Ray or Spark job, and the actors to wait for besides.
    /// Where the driver runs, it decides when those are done.
    fn framework_job(&self) -> (Vec<i32>, Vec<i32>) {
        let (mut recipients, mut spared) = (vec![], vec![]);
        for (&pid, process) in self.0.iter().filter(|(_, process)| !process.is_idle()) {
            if process.is_ray(&RAY_SPARED) {
                spared.push(pid);
            } else if process.title.starts_with(RAY) {
                // Processes that a worker has forked have its title.
                let is_fork = self.0.get(&process.parent).is_some_and(|parent| parent.title.starts_with(RAY));
                recipients.extend((!is_fork).then_some(pid));
            } else if !self.is_host(process) && self.0.get(&process.parent).is_some_and(|host| self.is_host(host)) {
                recipients.extend(self.handlers(pid));
            }
        }
        if spared.iter().any(|pid| self.0[pid].title.starts_with(RAY_SUPERVISOR)) {
            spared.clear();
        }
        (recipients, spared)
    }
}

/// Returns the script that does the same for the processes of a container.
pub fn script() -> String {
    let patterns = |prefix: &str, names: &[&str]| {
        names.iter().map(|name| format!("{prefix}{RAY}{name}*")).collect::<Vec<_>>().join("|")
    };
    let lines = include_str!("notice.sh").lines().map(str::trim);
    let code = lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect::<Vec<_>>().join("\n");
    code.replace("@IDLE@", &patterns("", &RAY_IDLE)).replace("@SPARED@", &patterns("*/", &RAY_SPARED))
}
