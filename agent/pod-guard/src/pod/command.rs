//! Runs the container's command under its guard: one thread, besides those that ask the agent and
//! log an expiry.

use std::ffi::OsString;
use std::io;
use std::os::fd::AsRawFd;
use std::process::Command;
use std::thread;
use std::time::Duration;

use super::agent::{Agent, Outcome};
use super::{ADDRESS, AFTER_MS, KEY, Settings, log, log_final};
use crate::clock;
use crate::fence::{Fence, Permission};
use crate::sweep;
use crate::sys::{self, Exit, Reaped, Signals};

/// The exit code of a container that ended without permission to continue (`EX_TEMPFAIL` of
/// sysexits).
pub const FENCED: i32 = 75;
/// The exit codes of shells for a command that doesn't exist, and for one that can't be executed.
const NOT_FOUND: i32 = 127;
const NOT_EXECUTABLE: i32 = 126;
/// How often the remaining processes are checked while they end.
const END_POLL_MS: u64 = 20;
/// Signals that are forwarded to the command.
const FORWARDED: [i32; 6] = [libc::SIGTERM, libc::SIGINT, libc::SIGHUP, libc::SIGQUIT, libc::SIGUSR1, libc::SIGUSR2];

/// Runs the command to its end and returns the exit code.
pub(super) fn run(settings: Settings, argv: &[OsString]) -> i32 {
    let after_ms = settings.after_ms;
    let set_up = || -> io::Result<(Signals, Agent)> {
        // Signals have to be blocked before another thread starts, or they would end that one.
        let signals = Signals::of(&[&[libc::SIGCHLD], &FORWARDED[..]].concat())?;
        sys::adopt()?;
        Ok((signals, Agent::start(settings)?))
    };
    let ended = set_up().and_then(|(signals, agent)| {
        let fence = Fence::new(after_ms, clock::since_boot_ms());
        let guard = Guard { argv, after_ms, signals, agent, fence, child: None, last_error: None, wait_logged: false };
        guard.run()
    });
    ended.unwrap_or_else(|cause| {
        log_final(&format!("a system call failed: {cause}"));
        NOT_EXECUTABLE
    })
}

struct Guard<'a> {
    argv: &'a [OsString],
    after_ms: u64,
    signals: Signals,
    agent: Agent,
    fence: Fence,
    /// The command's process, once it is started.
    child: Option<i32>,
    /// The error of the last failed request.
    last_error: Option<String>,
    /// True once the log says that the command waits.
    wait_logged: bool,
}

impl Guard<'_> {
    fn run(mut self) -> io::Result<i32> {
        loop {
            let now = clock::since_boot_ms();
            if self.fence.request_due(now) {
                self.agent.ask(now);
            }
            match (self.fence.permission(now), self.child) {
                (Permission::Over, _) => return self.end(),
                (Permission::Granted, None) => match self.start_command() {
                    Ok(pid) => self.child = Some(pid),
                    Err(code) => return Ok(code),
                },
                (Permission::NotYet, _) => self.log_wait(),
                (Permission::Granted, Some(_)) => {}
            }
            if let Some(exit) = self.reap_command()? {
                kill_descendants()?;
                return Ok(exit);
            }
            let wait = self.fence.next().saturating_sub(clock::since_boot_ms()).max(1);
            sys::wait_readable(&[self.signals.as_raw_fd(), self.agent.as_raw_fd()], Some(Duration::from_millis(wait)))?;
            for signal in self.signals.arrived().into_iter().filter(|signal| FORWARDED.contains(signal)) {
                match self.child {
                    Some(child) => sweep::signal([child], &[signal], log),
                    // The command is not started yet.
                    None => return Ok(128 + signal),
                }
            }
            for Outcome { asked, ttl_ms } in self.agent.outcomes() {
                match ttl_ms {
                    Ok(ttl_ms) => self.fence.grant(asked, ttl_ms),
                    Err(error) => self.last_error = Some(error),
                }
            }
        }
    }

    /// Logs once why the command waits, unless it starts at once.
    fn log_wait(&mut self) {
        if let (Some(error), false) = (&self.last_error, self.wait_logged) {
            log(format_args!("waiting for permission to start: {error}"));
            self.wait_logged = true;
        }
    }

    /// Returns the process id, or the guard's exit code if the command can't be started.
    fn start_command(&self) -> Result<i32, i32> {
        let Some((program, arguments)) = self.argv.split_first() else { return Err(NOT_FOUND) };
        let mut command = Command::new(program);
        command.args(arguments);
        // The command doesn't need them, and nobody else should have them.
        for name in [ADDRESS, KEY, AFTER_MS] {
            command.env_remove(name);
        }
        sys::tie_to_guard(&mut command);
        match command.spawn() {
            // `reap_command` waits for it, so the handle can be dropped.
            Ok(child) => Ok(child.id() as i32),
            Err(cause) => {
                log_final(&format!("{} cannot be started: {cause}", program.display()));
                Err(if cause.kind() == io::ErrorKind::NotFound { NOT_FOUND } else { NOT_EXECUTABLE })
            }
        }
    }

    /// Returns the command's exit code once it has ended. Also reaps orphans, whose exit codes
    /// don't matter.
    fn reap_command(&self) -> io::Result<Option<i32>> {
        loop {
            match sys::reap()? {
                Reaped::Child(pid, exit) if Some(pid) == self.child => {
                    return Ok(Some(match exit {
                        Exit::Code(code) => code,
                        Exit::Signal(signal) => 128 + signal,
                    }));
                }
                Reaped::Child(..) => {}
                Reaped::Living | Reaped::Childless => return Ok(None),
            }
        }
    }

    /// Ends all processes: first by SIGTERM, and after the grace period by SIGKILL.
    fn end(self) -> io::Result<i32> {
        sweep::signal_descendants(&sweep::POLITE, |_| {});
        // The container may be killed during the grace period, so the reason is logged now. Another
        // thread does that, because a write blocks while the container's log is full.
        let reason = self.expiry_reason();
        let logger = thread::Builder::new().spawn(move || log_final(&reason));
        while clock::since_boot_ms() < self.fence.grace_end() && !is_childless()? {
            sys::wait_readable(&[], Some(Duration::from_millis(END_POLL_MS)))?;
        }
        sweep::signal_descendants(&[libc::SIGKILL], |_| {});
        kill_descendants()?;
        match logger {
            Ok(logger) => drop(logger.join()),
            // The command may have used up the container's process limit.
            Err(_) => log_final(&self.expiry_reason()),
        }
        Ok(FENCED)
    }

    fn expiry_reason(&self) -> String {
        let error = self.last_error.as_ref().map_or_else(String::new, |error| format!(" ({error})"));
        let action = if self.child.is_some() { "continue" } else { "start" };
        let seconds = self.after_ms / 1000;
        format!("attempt {} had no permission to {action} for {seconds} s and was ended{error}", attempt())
    }
}

fn attempt() -> String {
    std::env::var(crate::MARK).unwrap_or_default()
}

fn is_childless() -> io::Result<bool> {
    loop {
        match sys::reap()? {
            Reaped::Child(..) => {}
            Reaped::Living => return Ok(false),
            Reaped::Childless => return Ok(true),
        }
    }
}

/// Kills all remaining processes. Where the guard is a container's first process, the kernel does
/// that as it ends.
fn kill_descendants() -> io::Result<()> {
    while std::process::id() != 1 && !is_childless()? {
        sweep::signal_descendants(&[libc::SIGKILL], log);
        sys::wait_readable(&[], Some(Duration::from_millis(END_POLL_MS)))?;
    }
    Ok(())
}
