//! Headless Chromium, for tests of web pages.

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::Command;

/// The program of Debian's package.
pub const CHROMIUM: &str = "/usr/bin/chromium";

/// Runs the browser with this profile until it exits, and returns its standard output.
///
/// # Errors
/// It can't be started, or it fails. The error then has its messages.
pub fn run(profile: &Path, arguments: &[impl AsRef<OsStr>]) -> io::Result<String> {
    let output = Command::new(CHROMIUM)
        .args(["--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run"])
        .args(["--disable-background-networking", "--disable-component-update", "--disable-sync"])
        .args(["--disable-dev-shm-usage", "--hide-scrollbars"])
        .arg(format!("--user-data-dir={}", profile.display()))
        .args(arguments)
        .output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr))));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}
