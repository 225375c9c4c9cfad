//! The guard of one container, for attempts that end themselves when their cluster is cut off. It
//! starts the container's command once the agent permits it, and ends the command once the last
//! permission has expired.
//!
//! An init container copies the program into a volume of the pod (`install TO`). From there it runs
//! as the container's first process (`run -- COMMAND ARGUMENT…`). It needs no privileges, no name
//! service and nothing from the image. From outside it looks like the command: it forwards signals
//! and returns the exit code. A restarted container, or a pod that an operator creates again, needs
//! a permission too. After an end by the guard, the exit code is [`FENCED`] and the container's
//! termination message gives the reason.
//!
//! Another init container runs it to get the workload's uploaded code (`fetch TO`).

mod agent;
mod code;
mod command;

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

pub use code::{BAD_CODE, JARS};
pub use command::FENCED;

use crate::messages::Key;

/// The variable with the agent's address, as IP:PORT.
pub const ADDRESS: &str = "TIDEWATER_GUARD_ADDRESS";
/// The variable with the attempt's key, as [`Key::read`] reads it.
pub const KEY: &str = "TIDEWATER_GUARD_KEY";
/// The variable with the time for which the attempt continues without a new permission, in ms.
pub const AFTER_MS: &str = "TIDEWATER_GUARD_AFTER_MS";
/// The variable with the digest of the uploaded code.
pub const CODE: &str = "TIDEWATER_CODE";
/// The prefix of the termination message of a container that the guard ended.
pub const MESSAGE: &str = "tidewater-pod-guard: ";

/// The exit code for invalid arguments or variables.
const USAGE_ERROR: i32 = 2;
/// The file from which Kubernetes reads a container's termination message.
const TERMINATION_LOG: &str = "/dev/termination-log";
const USAGE: &str =
    "usage: tidewater-pod-guard install TO | fetch TO | run -- COMMAND ARGUMENT... (written into pods by the agent)";

/// Runs the program with these arguments and returns its exit code. Must be called before any other
/// thread starts.
pub fn run_from_args(args: impl Iterator<Item = OsString>) -> i32 {
    let args: Vec<OsString> = args.collect();
    let words: Vec<&OsStr> = args.iter().map(OsString::as_os_str).collect();
    match words[..] {
        [verb, to] if verb == "install" => match install(Path::new(to)) {
            Ok(()) => 0,
            Err(cause) => {
                log(format_args!("can't be installed as {}: {cause}", to.display()));
                1
            }
        },
        [verb, to] if verb == "fetch" => code::run(Path::new(to)),
        [verb, dashes, _, ..] if verb == "run" && dashes == "--" => match Settings::from_environment() {
            Ok(settings) => command::run(settings, &args[2..]),
            Err(error) => {
                log(format_args!("{error}"));
                USAGE_ERROR
            }
        },
        _ => {
            log(format_args!("{USAGE}"));
            USAGE_ERROR
        }
    }
}

/// The settings that the agent writes into the pod.
struct Settings {
    attempt: String,
    address: std::net::SocketAddr,
    key: Key,
    after_ms: u64,
}

impl Settings {
    fn from_environment() -> Result<Self, String> {
        Ok(Self {
            attempt: variable(crate::MARK, |text| Some(text.to_owned()))?,
            address: variable(ADDRESS, |text| text.parse().ok())?,
            key: variable(KEY, Key::read)?,
            after_ms: variable(AFTER_MS, |text| text.parse().ok())?,
        })
    }
}

fn variable<T>(name: &str, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, String> {
    let text = std::env::var(name).map_err(|_| format!("the variable {name} is not set"))?;
    parse(&text).ok_or_else(|| format!("the variable {name} is invalid"))
}

/// Copies this program to a file that everybody may execute. The file appears only once it is
/// complete.
fn install(to: &Path) -> io::Result<()> {
    let partial = to.with_extension("half");
    io::copy(&mut File::open("/proc/self/exe")?, &mut File::create(&partial)?)?;
    fs::set_permissions(&partial, fs::Permissions::from_mode(0o755))?;
    fs::rename(&partial, to)
}

/// Writes a line to the container's log, if possible.
fn log(line: std::fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{MESSAGE}{line}");
}

/// Writes a line to the container's log and, if Kubernetes has created the file for it, as the
/// termination message.
fn log_final(line: &str) {
    if let Ok(mut file) = OpenOptions::new().write(true).truncate(true).open(TERMINATION_LOG) {
        let _ = writeln!(file, "{MESSAGE}{line}");
    }
    // This comes last because it blocks while the log is full.
    log(format_args!("{line}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The guard comes from an image of its own, so an agent of another release starts it and reads
    /// how it ended.
    #[test]
    fn variable_names_and_exit_code_are_stable() {
        let variables = [crate::MARK, ADDRESS, KEY, AFTER_MS];
        let names = ["TIDEWATER_ATTEMPT", "TIDEWATER_GUARD_ADDRESS", "TIDEWATER_GUARD_KEY", "TIDEWATER_GUARD_AFTER_MS"];
        assert_eq!(variables, names);
        assert_eq!((FENCED, MESSAGE), (75, "tidewater-pod-guard: "));
    }
}
