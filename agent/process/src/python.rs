//! Python environments. Each combination of Python version and packages is built once and shared by
//! all agents of this user.
//!
//! An environment is built at its final path, because its scripts contain that path. It is valid
//! once its `complete` marker exists. A lock prevents concurrent builds. The installer inherits the
//! lock, so it stays locked while the installer of a killed agent is still writing.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_runtime::guard::{durable, tail};
use tokio::process::Command;

/// A callback for progress messages, called about once a second.
pub type Progress = Arc<dyn Fn(&str) + Send + Sync>;

/// The oldest Python version that is supported for Ray and Spark.
const MIN_VERSION: (u32, u32) = (3, 9);

/// An error while building an environment. An incomplete environment is never used.
#[derive(Debug, thiserror::Error)]
pub enum ProvisionError {
    /// There is no usable Python.
    #[error("{0}")]
    Python(String),
    /// The cache can't be written.
    #[error(
        "the cache {place} cannot be used: {source}; free some space, or set XDG_CACHE_HOME to a folder with enough space"
    )]
    Cache {
        /// The folder.
        place: String,
        /// The system's error.
        source: io::Error,
    },
    /// The installer failed.
    #[error("{what} failed ({cure}); the end of {log}:\n{end}")]
    Install {
        /// The failed step.
        what: String,
        /// How to resolve the failure.
        cure: &'static str,
        /// The installer's log.
        log: String,
        /// The last lines of the log.
        end: String,
    },
}

/// The contents of an environment.
#[derive(Debug, Clone)]
pub(super) struct PythonEnv {
    /// Its name for people, such as `Ray 2.52.1`.
    pub title: &'static str,
    /// Its name in the folder's name.
    pub key: &'static str,
    /// Its packages in pip's notation.
    pub packages: &'static [&'static str],
}

/// A Python installation of this machine.
#[derive(Debug, Clone)]
pub(super) struct Python {
    program: PathBuf,
    version: (u32, u32),
}

impl PythonEnv {
    /// Returns the environment's Python program, and installs the environment if necessary.
    pub(super) async fn ready(&self, cache: &Path, progress: Progress) -> Result<PathBuf, ProvisionError> {
        self.ready_with(find_python().await?, cache, progress).await
    }

    async fn ready_with(&self, python: Python, cache: &Path, progress: Progress) -> Result<PathBuf, ProvisionError> {
        let envs = cache.join("envs");
        let (major, minor) = python.version;
        let dir = envs.join(format!("{}-py{major}.{minor}", self.key));
        if dir.join(COMPLETE).exists() {
            return Ok(dir.join("bin/python"));
        }
        let unusable = |source| ProvisionError::Cache { place: envs.display().to_string(), source };
        fs::create_dir_all(&envs).map_err(unusable)?;
        let lock = self.lock(&dir.with_added_extension("lock"), &progress).await.map_err(unusable)?;
        // Another process may have built it while this one waited for the lock.
        if !dir.join(COMPLETE).exists() {
            self.build(&python, &dir, &lock, &progress).await?;
        }
        Ok(dir.join("bin/python"))
    }

    async fn lock(&self, path: &Path, progress: &Progress) -> io::Result<File> {
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
        let began = Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::Error(e)) => return Err(e),
                Err(TryLockError::WouldBlock) => {
                    let s = began.elapsed().as_secs();
                    progress(&format!("another process that installs {} ({s} s)", self.title));
                    tokio::time::sleep(Duration::from_millis(500)).await;
                }
            }
        }
    }

    async fn build(&self, python: &Python, dir: &Path, lock: &File, progress: &Progress) -> Result<(), ProvisionError> {
        let unusable = |source| ProvisionError::Cache { place: dir.display().to_string(), source };
        // Removes an incomplete environment of a killed installer.
        match fs::remove_dir_all(dir) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(unusable(e)),
            _ => {}
        }
        let log = dir.with_added_extension("log");
        File::create(&log).map_err(unusable)?;
        let step = InstallStep { title: self.title, log: &log, lock, progress, began: Instant::now() };
        let mut venv = Command::new(&python.program);
        venv.args(["-m", "venv"]).arg(dir);
        step.run(venv, "creating a Python environment", "on Debian and Ubuntu: apt install python3-venv").await?;
        let mut pip = Command::new(dir.join("bin/python"));
        pip.args(["-m", "pip", "install", "--disable-pip-version-check", "--no-input", "--progress-bar", "off"]);
        pip.args(self.packages);
        let cure = "it needs PyPI or a mirror of it (PIP_INDEX_URL), and about 1 GB of space";
        step.run(pip, &format!("installing {}", self.title), cure).await?;
        durable::write(&dir.join(COMPLETE), b"").map_err(unusable)
    }
}

const COMPLETE: &str = "complete";

struct InstallStep<'a> {
    title: &'a str,
    log: &'a Path,
    lock: &'a File,
    progress: &'a Progress,
    began: Instant,
}

impl InstallStep<'_> {
    async fn run(&self, mut command: Command, what: &str, cure: &'static str) -> Result<(), ProvisionError> {
        let failed = |end: String| ProvisionError::Install {
            what: what.to_owned(),
            cure,
            log: self.log.display().to_string(),
            end,
        };
        let io_failed = |e: io::Error| failed(e.to_string());
        let out = OpenOptions::new().append(true).open(self.log).map_err(io_failed)?;
        command.env_remove("PYTHONHOME").env_remove("PYTHONPATH").kill_on_drop(true);
        // The lock file is the installer's stdin, so it stays locked for as long as the installer
        // lives, even if this process ends.
        command.stdin(Stdio::from(self.lock.try_clone().map_err(io_failed)?));
        command.stdout(out.try_clone().map_err(io_failed)?).stderr(out);
        let mut child = command.spawn().map_err(io_failed)?;
        let status = loop {
            (self.progress)(&format!("the installation of {} ({} s)", self.title, self.began.elapsed().as_secs()));
            if let Ok(status) = tokio::time::timeout(Duration::from_secs(1), child.wait()).await {
                break status.map_err(io_failed)?;
            }
        };
        if status.success() { Ok(()) } else { Err(failed(tail::last_lines(self.log))) }
    }
}

/// Finds the Python program that builds environments: `TIDEWATER_PYTHON`, or else `python3`.
pub(super) async fn find_python() -> Result<Python, ProvisionError> {
    check_python(std::env::var_os("TIDEWATER_PYTHON").map_or_else(|| PathBuf::from("python3"), PathBuf::from)).await
}

async fn check_python(program: PathBuf) -> Result<Python, ProvisionError> {
    let shown = program.display();
    let cure = format!("install Python {}.{} or later, or set TIDEWATER_PYTHON to one", MIN_VERSION.0, MIN_VERSION.1);
    let script = "import sys, venv, ensurepip; print(sys.version_info[0], sys.version_info[1])";
    let mut command = Command::new(&program);
    let out = command.args(["-c", script]).stdin(Stdio::null()).kill_on_drop(true).output();
    let out = out.await.map_err(|e| ProvisionError::Python(format!("{shown} cannot be run: {e}; {cure}")))?;
    let text = String::from_utf8_lossy(&out.stdout);
    let version = text.split_whitespace().filter_map(|n| n.parse().ok()).collect::<Vec<u32>>();
    match version[..] {
        [major, minor] if (major, minor) >= MIN_VERSION => Ok(Python { program, version: (major, minor) }),
        [major, minor] => {
            Err(ProvisionError::Python(format!("{shown} is Python {major}.{minor}, which is too old; {cure}")))
        }
        _ => {
            let error = String::from_utf8_lossy(&out.stderr);
            let why = error.trim_end().lines().last().unwrap_or("it said nothing").to_owned();
            Err(ProvisionError::Python(format!(
                "{shown} can't create environments: {why}; on Debian and Ubuntu: apt install python3-venv"
            )))
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;
    use std::sync::atomic::{AtomicU32, Ordering};

    fn program(dir: &Path, text: &str) -> PathBuf {
        let path = dir.join("python");
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    async fn refusal(program: PathBuf) -> String {
        check_python(program).await.unwrap_err().to_string()
    }

    #[tokio::test]
    async fn unusable_python_errors_suggest_fix() {
        let dir = tempfile::tempdir().unwrap();
        let absent = refusal(dir.path().join("none")).await;
        assert!(absent.contains("install Python 3.9"), "{absent}");
        let old = refusal(program(dir.path(), "echo 3 7")).await;
        assert!(old.contains("Python 3.7, which is too old"), "{old}");
        let error = "echo \"ModuleNotFoundError: No module named 'ensurepip'\" >&2; exit 1";
        let stripped = refusal(program(dir.path(), error)).await;
        assert!(stripped.contains("ensurepip") && stripped.contains("apt install python3-venv"), "{stripped}");
    }

    /// An environment that needs no network, because pip is already there.
    const BARE: PythonEnv = PythonEnv { title: "Nothing", key: "nothing-1", packages: &["pip"] };

    #[tokio::test(flavor = "multi_thread")]
    async fn concurrent_builders_replace_partial_environment_once() {
        let Ok(python) = find_python().await else {
            eprintln!("SKIPPED: no python3 with venv");
            return;
        };
        let cache = tempfile::tempdir().unwrap();
        let (major, minor) = python.version;
        let half = cache.path().join(format!("envs/nothing-1-py{major}.{minor}"));
        fs::create_dir_all(half.join("bin")).unwrap();
        fs::write(half.join("bin/python"), "half a file").unwrap();
        let waited = Arc::new(AtomicU32::new(0));
        let seen = waited.clone();
        let progress: Progress = Arc::new(move |text| {
            seen.fetch_add(u32::from(text.starts_with("another process")), Ordering::Relaxed);
        });
        let build = || BARE.ready_with(python.clone(), cache.path(), progress.clone());
        let (one, other) = tokio::join!(build(), build());
        let found = one.unwrap();
        assert_eq!(found, other.unwrap());
        assert!(waited.load(Ordering::Relaxed) > 0, "one waited for the other");
        let out = Command::new(&found).args(["-c", "print(1)"]).output().await.unwrap();
        assert_eq!(out.stdout, b"1\n");
        // Now that it exists, no installer is needed, not even a Python.
        let gone = Python { program: "/nonexistent".into(), version: python.version };
        assert_eq!(BARE.ready_with(gone, cache.path(), progress).await.unwrap(), found);
    }

    #[tokio::test]
    async fn failed_install_reports_output_and_stays_incomplete() {
        let dir = tempfile::tempdir().unwrap();
        let failing = program(dir.path(), "echo no room at the inn; exit 1");
        let python = Python { program: failing, version: (3, 99) };
        let error = BARE.ready_with(python, dir.path(), Arc::new(|_| {})).await.unwrap_err().to_string();
        assert!(error.contains("no room at the inn") && error.contains("python3-venv"), "{error}");
        assert!(!dir.path().join("envs/nothing-1-py3.99").join(COMPLETE).exists());
    }
}
