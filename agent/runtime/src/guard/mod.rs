//! The guard: a small process per attempt that outlives the agent that started it.
//!
//! It runs the attempt's [`plan`], becomes the parent of all orphaned descendants, serves the agent
//! on a [`socket`], and only reports the attempt as gone once no descendant is left. It uses no
//! async runtime, and further threads only for the processes' [`output`]. Only the agent's process runtime starts guards and reads
//! their [`record`]s.
//!
//! A plan is started at most once. The guard holds a lock for its lifetime, refuses a record that
//! was revoked, stopped or started before, and durably records the start before it runs the first
//! process.

pub mod commands;
pub mod durable;
pub mod executors;
pub mod log_file;
pub mod log_times;
mod members;
pub mod notice;
mod oom;
pub mod output;
pub mod plan;
pub mod record;
pub mod socket;
mod supervise;
pub mod tail;
pub mod user;

use std::ffi::OsString;
use std::io::{self, Write};

pub use pod_guard::{sweep, sys};

use record::{GuardRecord, Outcome, Started};
use socket::Server;

/// The exit code of a guard that may not start: another one is alive, or the attempt was revoked,
/// stopped or started before.
pub const REFUSED: i32 = 3;

/// Runs a guard for the attempt whose folder is the only argument. Returns the exit code: 0 once
/// the attempt is gone, [`REFUSED`], or 1 with a message on stderr. Must be called before any other
/// thread starts.
pub fn run_from_args(args: impl Iterator<Item = OsString>) -> i32 {
    let args: Vec<OsString> = args.collect();
    let [dir] = &args[..] else {
        note(format_args!("usage: guard DIR (an attempt's folder; started by the agent, not by people)"));
        return 2;
    };
    match guard(&GuardRecord::at(dir)) {
        Ok(true) => 0,
        Ok(false) => REFUSED,
        Err(e) => {
            note(format_args!("guard of {}: {e}", dir.display()));
            1
        }
    }
}

/// Writes a message to stderr. If that fails, for example on a full disk, the guard continues;
/// `eprintln!` would panic and end the attempt.
fn note(line: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Returns false if the attempt may not start.
fn guard(record: &GuardRecord) -> io::Result<bool> {
    sys::detach_and_adopt()?;
    // The lock is held until this process ends, however it ends.
    let Some(_lock) = record.try_lock()? else { return Ok(false) };
    if record.is_revoked() || record.started()?.is_some() || record.outcome()?.is_some() {
        return Ok(false);
    }
    let Some(plan) = record.plan()? else {
        return Err(io::Error::new(io::ErrorKind::NotFound, "it has no plan.json"));
    };
    if let Some(stop) = record.stop()? {
        record.decide(&Outcome { ending: stop.why.ending(), gone: true, killed: false })?;
        return Ok(false);
    }
    if let Some(user) = plan.user {
        user::prepare(record, user);
    }
    let signals = sys::Signals::open()?;
    let commands = commands::Commands::listen(record.dir())?;
    let server = Server::listen(record.dir())?;
    let output = output::Output::open(record, plan.user)?;
    durable::write_json(&record.path("started.json"), &Started { guard_pid: std::process::id() })?;
    supervise::supervise(record, &plan, &signals, server, commands, output)?;
    Ok(true)
}
