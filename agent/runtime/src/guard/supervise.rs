//! The supervision of one attempt. It starts all processes, serves the agent, decides the outcome,
//! ends the remaining processes, and only reports the attempt as gone once none is left.
//!
//! All this runs in one thread, because a child is bound to the lifetime of the thread that
//! forked it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::AsRawFd;
use std::process::{Command, Stdio};
use std::time::Duration;

use pod_guard::fence::{Fence, Permission};
use protocol::errors::FailureClass;
use protocol::failure::{is_of_setup, with_log};

use super::commands::Commands;
use super::durable;
use super::log_file::read_small;
use super::members::Members;
use super::notice::Notice;
use super::oom::{OomKills, OomMonitor};
use super::output::Output;
use super::plan::{Plan, Process, Ready, Role, Verdict};
use super::record::{Ending, GuardRecord, Outcome, Stop, StopWhy};
use super::socket::{GuardRequest, Server, Status};
use super::sys::{self, Exit, Reaped, Signals};
use super::{note, sweep, user};

/// Interval at which a ready file is checked.
const READY_POLL: Duration = Duration::from_millis(100);
/// Interval at which the remaining processes are checked while an attempt ends.
const END_POLL: Duration = Duration::from_millis(20);
/// The longest time between two checks.
const IDLE_POLL: Duration = Duration::from_secs(1);
/// The grace period if the guard itself receives a signal to end, in ms.
const SIGNAL_GRACE_MS: u64 = 5_000;

/// Runs the plan. Returns once no process is left and the outcome is durable.
pub(super) fn supervise(
    record: &GuardRecord,
    plan: &Plan,
    signals: &Signals,
    server: Server,
    commands: Commands,
    output: Output,
) -> io::Result<()> {
    let status = Status::Starting { waiting_for: "processes to start".into() };
    let oom = OomMonitor::watch();
    let members = Members::of(plan);
    let fence = plan.fence_ms.map(|after_ms| Fence::new(after_ms, now()));
    let mut guard = Guard {
        record,
        plan,
        server,
        commands,
        output,
        status,
        running: BTreeMap::new(),
        members,
        undecided: 0,
        has_started: false,
        fence,
        ending: None,
        oom,
    };
    loop {
        guard.update_fence();
        let childless = guard.reap_all()?;
        guard.check_ready();
        guard.continue_removals();
        if guard.continue_ending(childless) {
            return guard.finish();
        }
        let mut fds = vec![signals.as_raw_fd()];
        fds.extend(guard.server.fds().chain(guard.commands.fds()));
        sys::wait_readable(&fds, Some(guard.next_check().map_or(IDLE_POLL, |due| due.min(IDLE_POLL))))?;
        if signals.asked_to_end() {
            guard.stop(Stop { grace_ms: SIGNAL_GRACE_MS, why: StopWhy::Shutdown });
        }
        let full_status = guard.full_status();
        for asked in guard.server.serve(&full_status) {
            match asked {
                GuardRequest::Stop(stop) => guard.stop(stop),
                GuardRequest::Resize => guard.resize(),
                GuardRequest::GoOn { asked, ttl_ms } => guard.extend_permission(asked, ttl_ms),
            }
        }
        guard.serve_commands();
    }
}

struct Guard<'a> {
    record: &'a GuardRecord,
    plan: &'a Plan,
    server: Server,
    commands: Commands,
    output: Output,
    status: Status,
    /// Live direct children, by process ID.
    running: BTreeMap<i32, Process>,
    /// The members that were added and removed.
    members: Members,
    /// The number of deciding processes that have not ended with 0 yet.
    undecided: usize,
    /// True if the first process may have been started.
    has_started: bool,
    /// The permission to run, if the attempt is fenced.
    fence: Option<Fence>,
    ending: Option<Decision>,
    oom: OomMonitor,
}

struct Decision {
    ending: Ending,
    notice: Notice,
}

impl Guard<'_> {
    /// Requests permission, starts the processes once it is granted, and ends them once it has
    /// expired, even in their grace period: their successor starts then.
    fn update_fence(&mut self) {
        let now = now();
        let leave = match &mut self.fence {
            None => Permission::Granted,
            Some(fence) => {
                if fence.request_due(now) {
                    self.server.broadcast(&Status::Asks { asked: now });
                }
                fence.permission(now)
            }
        };
        match leave {
            Permission::NotYet | Permission::Granted if self.ending.is_some() => {}
            Permission::NotYet => self.become_status(Status::Starting { waiting_for: "permission to start".into() }),
            Permission::Granted if self.has_started => {}
            Permission::Granted => {
                self.has_started = true;
                self.start_all();
            }
            // Signals come first: a hanging disk must not keep processes alive.
            Permission::Over => {
                let grace_ms = self.fence.take().map_or(0, |fence| fence.grace_end().saturating_sub(now));
                let grace = Duration::from_millis(grace_ms);
                match &mut self.ending {
                    Some(decided) => decided.notice.hurry(descendants(), grace),
                    None => self.end_at_once(StopWhy::Fence.ending(), grace_ms),
                }
            }
        }
    }

    fn extend_permission(&mut self, asked: u64, ttl_ms: u64) {
        if let Some(fence) = &mut self.fence {
            fence.grant(asked, ttl_ms);
        }
    }

    fn start_all(&mut self) {
        self.undecided = self.plan.processes.iter().filter(|p| p.role == Role::Decides).count();
        for process in &self.plan.processes {
            match spawn(process, self.plan.user, &mut self.output) {
                Ok(pid) => {
                    self.running.insert(pid, process.clone());
                }
                Err(message) => {
                    let class = match process.role {
                        Role::Decides => FailureClass::User,
                        Role::Supports | Role::Extra => FailureClass::Infrastructure,
                    };
                    self.end_at_once(Ending::Failed { class, message, exit_code: None }, self.plan.end_grace_ms);
                    return;
                }
            }
        }
        if self.plan.ready == Ready::Started {
            self.become_status(Status::Running);
        }
    }

    fn serve_commands(&mut self) {
        let running = || self.running.values().filter(|_| self.ending.is_none());
        let named = |name: &str| running().find(|process| process.name == name);
        let first = || self.plan.processes.iter().filter(|p| p.role == Role::Decides).find_map(|p| named(&p.name));
        self.commands.serve(self.plan.user, |member| member.map_or_else(first, named));
    }

    fn become_status(&mut self, status: Status) {
        if self.status != status {
            self.server.broadcast(&status);
            self.status = status;
        }
    }

    /// Returns the time until the next check, unless a file descriptor becomes readable before.
    /// `None` if no check is needed.
    fn next_check(&self) -> Option<Duration> {
        match (&self.ending, &self.status) {
            (Some(_), _) => Some(END_POLL),
            _ if self.members.is_any_leaving() => Some(END_POLL),
            (None, Status::Starting { .. }) => Some(READY_POLL),
            _ => self.fence.as_ref().map(|fence| Duration::from_millis(fence.next().saturating_sub(now()).max(1))),
        }
    }

    fn reap_all(&mut self) -> io::Result<bool> {
        loop {
            match sys::reap()? {
                // The end of an adopted orphan has no effect.
                Reaped::Child(pid, exit) => {
                    self.commands.on_exit(pid, exit);
                    if let Some(process) = self.running.remove(&pid) {
                        self.on_exit(&process, exit);
                    }
                }
                Reaped::Living => return Ok(false),
                Reaped::Childless => return Ok(true),
            }
        }
    }

    fn on_exit(&mut self, process: &Process, exit: Exit) {
        if self.ending.is_some() || self.members.ends_alone(&self.plan.attempt, process) {
            return;
        }
        match (process.role, exit) {
            (Role::Decides, Exit::Code(0)) => {
                self.undecided -= 1;
                if self.undecided == 0 {
                    self.end_at_once(Ending::Succeeded, self.plan.end_grace_ms);
                }
            }
            _ => {
                let ending = failure(self.plan, process, exit, self.oom.kills(), &self.output);
                self.end_at_once(ending, self.plan.end_grace_ms);
            }
        }
    }

    fn check_ready(&mut self) {
        let (Ready::File(path), Status::Starting { .. }, true) = (&self.plan.ready, &self.status, self.has_started)
        else {
            return;
        };
        if let Ok(text) = read_small(path) {
            let text = text.trim();
            if text == "running" {
                self.become_status(Status::Running);
            } else if !text.is_empty() {
                self.become_status(Status::Starting { waiting_for: text.to_owned() });
            }
        }
    }

    /// Returns the status for a new watcher.
    fn full_status(&self) -> Vec<Status> {
        let gone = self.members.gone();
        let asks = self.fence.as_ref().and_then(Fence::asked);
        let asks = asks.map(|asked| Status::Asks { asked });
        let gone = (!gone.is_empty()).then_some(Status::Members { gone });
        std::iter::once(self.status.clone()).chain(gone).chain(asks).collect()
    }

    /// Starts added members and ends removed ones.
    fn resize(&mut self) {
        if self.ending.is_some() || !self.has_started {
            return;
        }
        let order = match self.record.resize() {
            Ok(Some(order)) => order,
            Ok(None) => return,
            Err(e) => return note(format_args!("can't read the change of members: {e}")),
        };
        for process in self.members.start(&order) {
            match spawn(&process, self.plan.user, &mut self.output) {
                Ok(pid) => drop(self.running.insert(pid, process)),
                Err(message) => {
                    note(format_args!("{message}"));
                    self.members.is_gone(&process.name);
                }
            }
        }
        self.members.end(&self.plan.attempt, &self.running, &order);
        self.send_members();
    }

    /// Continues to end removed members while the attempt runs.
    fn continue_removals(&mut self) {
        if self.ending.is_none() && self.members.advance(&self.plan.attempt, &self.running) {
            self.send_members();
        }
    }

    fn send_members(&mut self) {
        let gone = self.members.gone();
        if !gone.is_empty() {
            self.server.broadcast(&Status::Members { gone });
        }
    }

    /// Lets the processes save their work. A later order can only shorten the grace period.
    fn stop(&mut self, stop: Stop) {
        let grace = Duration::from_millis(stop.grace_ms);
        match &mut self.ending {
            Some(decided) => decided.notice.shorten(grace),
            None => self.decide(stop.why.ending(), Notice::new(grace)),
        }
    }

    /// Sends SIGTERM to all processes, and decides the outcome.
    fn end_at_once(&mut self, ending: Ending, grace_ms: u64) {
        let grace = Duration::from_millis(grace_ms);
        let mut notice = Notice::new(grace);
        notice.hurry(descendants(), grace);
        self.decide(ending, notice);
    }

    fn decide(&mut self, ending: Ending, notice: Notice) {
        self.commands.hang_up();
        // If this guard is killed during the cleanup, the agent still learns the outcome.
        if let Err(e) = self.record.decide(&Outcome { ending: ending.clone(), gone: false, killed: false }) {
            note(format_args!("the outcome is not durable yet: {e}"));
        }
        self.ending = Some(Decision { ending, notice });
        self.become_status(Status::Ending);
    }

    /// Continues to end the remaining processes. Returns true once none is left.
    fn continue_ending(&mut self, childless: bool) -> bool {
        let Some(decided) = &mut self.ending else { return false };
        if !childless {
            decided.notice.advance(descendants);
        }
        childless
    }

    fn finish(mut self) -> io::Result<()> {
        self.output.finish();
        GuardRecord::remove_scratch(&self.plan.scratch);
        let Decision { ending, notice } = self.ending.take().expect("finish follows a decision");
        let outcome = Outcome { ending, gone: true, killed: notice.was_killed() };
        durable_despite_full_disk(|| self.record.decide(&outcome))?;
        self.become_status(Status::Gone);
        Ok(())
    }
}

/// Returns the time of the clock that [`Fence`] uses.
fn now() -> u64 {
    crate::clock::monotonic().0
}

fn descendants() -> BTreeSet<i32> {
    sweep::descendants(std::process::id() as i32).into_iter().collect()
}

/// Retries until there is space, in case the reserved space was not enough. Without an outcome, the job would run again.
fn durable_despite_full_disk(mut write: impl FnMut() -> io::Result<()>) -> io::Result<()> {
    loop {
        match write() {
            // A folder that was deleted doesn't come back.
            Err(e) if e.kind() != io::ErrorKind::NotFound => {
                note(format_args!("cannot write the outcome: {e}"));
            }
            done => return done,
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Starts one process. The error is shown to the user.
fn spawn(process: &Process, user: Option<u32>, output: &mut Output) -> Result<i32, String> {
    let name = &process.name;
    let (program, arguments) = process.argv.split_first().ok_or(format!("member {name} has no command"))?;
    if !process.cwd.is_dir() {
        return Err(format!(
            "member {name}: the working directory {} does not exist on this node; set spec.workingDir to one that does",
            process.cwd.display()
        ));
    }
    let log = |e| format!("member {name}: its log cannot be opened: {e}");
    let out = output.add(name).map_err(log)?;
    let err = out.try_clone().map_err(log)?;
    let mut command = Command::new(program);
    command.args(arguments).env_clear().envs(&process.env).current_dir(&process.cwd);
    command.stdin(Stdio::null()).stdout(out).stderr(err);
    if let Some(user) = user {
        user::set(&mut command, user);
    }
    sys::tie_to_guard(&mut command);
    // `reap_all` reaps the child, so its handle isn't needed.
    command.spawn().map(|child| child.id() as i32).map_err(|e| match e.kind() {
        io::ErrorKind::NotFound => format!("member {name}: command not found: {program:?} (looked in PATH)"),
        io::ErrorKind::PermissionDenied if user.is_some() => format!(
            "member {name}: {program:?} is not executable, or the attempt's own user can't use it or the working directory {}: allow \
             all users to read them, or start the agent with --job-users agent",
            process.cwd.display()
        ),
        io::ErrorKind::PermissionDenied => format!("member {name}: {program:?} is not executable"),
        _ => format!("member {name}: cannot start {program:?}: {e}"),
    })
}

/// The exit code that shells return for a process killed by SIGKILL.
const KILLED: i32 = 128 + libc::SIGKILL;

/// Determines who is responsible for a SIGKILL and probably sent it.
fn sigkill_cause(oom: Option<OomKills>) -> (FailureClass, String) {
    match oom {
        Some(OomKills::Cgroup(n)) => (
            FailureClass::User,
            format!(
                "by the kernel because memory ran out ({n} processes of its memory cgroup were killed): reduce its \
                 memory use or request more"
            ),
        ),
        Some(OomKills::Machine(n)) => (
            FailureClass::Infrastructure,
            format!(
                "by SIGKILL, most likely from the kernel: the machine ran out of memory, and {n} processes were killed"
            ),
        ),
        None => (
            FailureClass::Infrastructure,
            "by SIGKILL from another process: the kernel reports no lack of memory".to_owned(),
        ),
    }
}

fn failure(plan: &Plan, process: &Process, exit: Exit, oom: Option<OomKills>, output: &Output) -> Ending {
    let stated = plan.verdict.as_ref().filter(|_| process.role == Role::Decides);
    let stated = stated.and_then(|path| durable::parse(read_small(path).ok()?.as_bytes()).ok());
    if let Some(Verdict { class, message, exit_code }) = stated {
        return Ending::Failed { class, message, exit_code };
    }
    let name = &process.name;
    let (class, what, exit_code) = match exit {
        // Shells return this code if a process that they ran was killed by SIGKILL.
        Exit::Code(KILLED) => {
            let (_, by) = sigkill_cause(oom);
            (
                FailureClass::User,
                format!("member {name} ended with exit code {KILLED}: a process of it was killed {by}"),
                KILLED,
            )
        }
        Exit::Code(code) => (FailureClass::User, format!("member {name} ended with exit code {code}"), code),
        Exit::Signal(libc::SIGKILL) => {
            let (class, by) = sigkill_cause(oom);
            (class, format!("member {name} was killed {by}"), KILLED)
        }
        Exit::Signal(n) => {
            (FailureClass::User, format!("member {name} was killed by {}", sys::signal_name(n)), 128 + n)
        }
    };
    let log = output.last_lines(name);
    let class = if process.role == Role::Supports && !is_of_setup(&log) { FailureClass::Infrastructure } else { class };
    let message = with_log(&what, &log);
    Ending::Failed { class, message, exit_code: Some(exit_code) }
}
