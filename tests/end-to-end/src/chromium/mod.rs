//! Headless Chromium, for tests of web pages.

mod tab;

use std::ffi::OsStr;
use std::io;
use std::path::Path;
use std::process::Command;

pub use tab::Tab;

/// The program of Debian's package.
pub const CHROMIUM: &str = "/usr/bin/chromium";

/// Errors with which Chromium abandons a page because the machine has changed, as it does whenever
/// another test adds a network interface.
const INTERRUPTIONS: [&str; 2] = ["net::ERR_NETWORK_CHANGED", "net::ERR_CERT_VERIFIER_CHANGED"];

/// Runs the browser with this profile until it exits, and returns its standard output.
///
/// # Errors
/// It can't be started, or can't load the page. The error then has its messages.
pub fn run(profile: &Path, arguments: &[impl AsRef<OsStr>]) -> io::Result<String> {
    for _ in 0..3 {
        match run_once(profile, arguments) {
            Err(error) if INTERRUPTIONS.iter().any(|code| error.to_string().contains(code)) => {}
            result => return result,
        }
    }
    run_once(profile, arguments)
}

fn run_once(profile: &Path, arguments: &[impl AsRef<OsStr>]) -> io::Result<String> {
    let output = Command::new(CHROMIUM).args(options(profile)).args(arguments).output()?;
    let messages = String::from_utf8_lossy(&output.stderr);
    // It exits with 0 even if the page was not loaded.
    if !output.status.success() || messages.contains("Page load failed") {
        return Err(io::Error::other(format!("{}: {messages}", output.status)));
    }
    String::from_utf8(output.stdout).map_err(io::Error::other)
}

fn options(profile: &Path) -> Vec<String> {
    let fixed = "--headless --no-sandbox --disable-gpu --disable-quic --no-first-run --disable-background-networking \
                 --disable-component-update --disable-sync --disable-dev-shm-usage --hide-scrollbars";
    fixed.split(' ').map(str::to_owned).chain([format!("--user-data-dir={}", profile.display())]).collect()
}

/// Runs a test and all that it starts in a network namespace of their own, because a page's own requests can't be
/// repeated after one of the `INTERRUPTIONS`. Without the right to create one, no test adds interfaces either.
pub fn in_own_network<T: Send>(test: impl FnOnce() -> T + Send) -> T {
    let isolated = || {
        // SAFETY: this changes only the network of the calling thread, which has no sockets yet.
        #[allow(unsafe_code)]
        if unsafe { libc::unshare(libc::CLONE_NEWNET) } == 0 {
            let status = Command::new("ip").args(["link", "set", "lo", "up"]).status();
            assert!(status.is_ok_and(|status| status.success()), "`ip` has failed: install the package iproute2");
        }
        test()
    };
    std::thread::scope(|threads| threads.spawn(isolated).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
