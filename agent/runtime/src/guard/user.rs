//! Runs an attempt's processes as a user of their own, so that they can read neither other attempts'
//! files nor the agent's key.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use super::record::GuardRecord;
use super::{note, sys};

/// Where programs look up the names of users.
const PASSWD: &str = "/etc/passwd";
/// The user's name, which only the attempt's own processes see.
pub const NAME: &str = "tidewater";

/// Prepares the guard for processes of this user. Files that it creates from now on are for their owner
/// alone.
pub fn prepare(record: &GuardRecord, user: u32) {
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o077));
    if let Err(error) = add_name(record, user) {
        // Most programs need no name.
        note(format_args!("user {user} has no name, which Java programs such as Spark need: {error}"));
    }
}

/// Gives the user a name that only this process and its children see.
fn add_name(record: &GuardRecord, user: u32) -> io::Result<()> {
    let (file, home) = (record.path("passwd"), record.path("work"));
    let known = fs::read_to_string(PASSWD)?;
    fs::write(&file, format!("{}\n{NAME}:x:{user}:{user}::{}:/bin/sh\n", known.trim_end(), home.display()))?;
    fs::set_permissions(&file, fs::Permissions::from_mode(0o644))?;
    sys::replace_file(Path::new(PASSWD), &file)
}

/// Makes a command run as this user, without any other group.
pub fn set(command: &mut Command, user: u32) {
    command.uid(user).gid(user);
}
