//! Provides the programs of the test bed. They are taken from the user's cache, copied from this
//! machine if it has the pinned version, or built once by Go from pinned modules.
//!
//! A program is built under a temporary name and then renamed, and a lock prevents concurrent
//! builds. So everything in the cache is complete, and matches the versions and flags in the name
//! of its folder. Modules are downloaded according to the user's Go settings. This module writes to
//! the cache and runs `go`.

mod go_errors;
mod installed;
mod kustomize;
mod manifests;
mod recipes;
mod tool;

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub(crate) use manifests::Manifests;
pub use tool::Tool;

use crate::folders::folder_of_user;
use crate::process::{self, Lifetime};
use recipes::Module;

/// A callback for progress: one line for each step, and one every half minute of a long step.
pub type Progress<'a> = &'a (dyn Fn(&str) + Sync);

/// The interval of lines about the same step.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reason why a program is missing.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// Go isn't installed.
    #[error(
        "Go is not installed: `go` is not in PATH, and {program} is built with it; install Go {version} or later from \
         Go's download page, or Debian's package golang-go where it is as new"
    )]
    NoGo {
        /// The program.
        program: &'static str,
        /// The oldest suitable version of Go.
        version: &'static str,
    },
    /// Go is too old, and may not download a newer version.
    #[error(
        "{program} is built with Go {version} or later, and {found} is installed; install a newer one, or set GOTOOLCHAIN=auto"
    )]
    OldGo {
        /// The program.
        program: &'static str,
        /// The oldest suitable version of Go.
        version: &'static str,
        /// The installed version.
        found: String,
    },
    /// Modules can't be downloaded.
    #[error(
        "{program}: its Go modules cannot be fetched; the network or what GOPROXY names (`go env GOPROXY`) cannot be reached:\n{end}"
    )]
    Network {
        /// The program.
        program: &'static str,
        /// The end of Go's output.
        end: String,
    },
    /// The disk is full.
    #[error(
        "{program}: the disk is full; free 6 GB in the folders that `go env GOCACHE GOMODCACHE` name and in {cache}, or set \
         them and XDG_CACHE_HOME to places that have it"
    )]
    Disk {
        /// The program.
        program: &'static str,
        /// The cache.
        cache: PathBuf,
    },
    /// The build failed for another reason.
    #[error("{program} was not built; the end of {log}:\n{end}")]
    Failed {
        /// The program.
        program: &'static str,
        /// The whole output.
        log: PathBuf,
        /// The last lines of the output.
        end: String,
    },
    /// The cache can't be used.
    #[error(
        "the cache {place} cannot be used: {cause}; free some space, or set XDG_CACHE_HOME to a folder that has it"
    )]
    Cache {
        /// The file or folder.
        place: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
}

impl BuildError {
    /// Returns true if this machine lacks a prerequisite that tests may not require. Such tests are
    /// skipped with this message.
    pub fn is_missing_prerequisite(&self) -> bool {
        matches!(self, BuildError::NoGo { .. } | BuildError::OldGo { .. } | BuildError::Network { .. })
    }
}

/// Programs that are in the cache.
#[derive(Debug, Clone)]
pub struct Binaries {
    cache: PathBuf,
    paths: BTreeMap<Tool, PathBuf>,
}

impl Binaries {
    /// Provides these programs in the user's cache (`$XDG_CACHE_HOME` or `~/.cache`).
    pub fn provide(tools: &[Tool], progress: Progress) -> Result<Self, BuildError> {
        Self::provide_in(&default_cache(), tools, progress)
    }

    /// Provides these programs in another cache.
    pub fn provide_in(cache: &Path, tools: &[Tool], progress: Progress) -> Result<Self, BuildError> {
        let paths: BTreeMap<Tool, PathBuf> = tools.iter().map(|tool| (*tool, place(cache, *tool))).collect();
        if paths.values().all(|path| path.exists()) {
            return Ok(Self { cache: cache.to_owned(), paths });
        }
        fs::create_dir_all(cache).map_err(unusable(cache))?;
        let _only_builder = lock(cache, progress)?;
        // Another process may have built some of them while this one waited for the lock.
        for (tool, path) in paths.iter().filter(|(_, path)| !path.exists()) {
            installed::copy(*tool, path, progress)?;
        }
        go_is_there(&paths)?;
        for (tool, path) in paths.iter().filter(|(_, path)| !path.exists()) {
            build(cache, *tool, path, progress)?;
        }
        Ok(Self { cache: cache.to_owned(), paths })
    }

    /// Returns the custom resource definitions for this program.
    pub fn custom_resources(&self, tool: Tool) -> Result<Vec<serde_json::Value>, BuildError> {
        Ok(self.manifests(tool)?.definitions)
    }

    /// Returns the configurations of this program's admission webhooks.
    pub fn webhooks(&self, tool: Tool) -> Result<Vec<serde_json::Value>, BuildError> {
        Ok(self.manifests(tool)?.webhooks)
    }

    /// Returns the ClusterTrainingRuntimes that come with Kubeflow Trainer. No control plane has
    /// them until a test creates them.
    pub fn training_runtimes(&self) -> Result<Vec<serde_json::Value>, BuildError> {
        manifests::training_runtimes(&self.cache)
    }

    pub(crate) fn manifests(&self, tool: Tool) -> Result<Manifests, BuildError> {
        manifests::provide(&self.cache, tool)
    }

    /// Returns the custom resource definitions of the Ray and Spark operators, for an API server
    /// without the operators themselves.
    pub fn operators_resources(&self) -> Result<Vec<serde_json::Value>, BuildError> {
        let mut all = self.custom_resources(Tool::KubeRay)?;
        all.extend(self.custom_resources(Tool::SparkOperator)?);
        Ok(all)
    }

    /// Returns the path of a program, or `None` if it wasn't requested.
    pub fn path(&self, tool: Tool) -> Option<&Path> {
        self.paths.get(&tool).map(PathBuf::as_path)
    }
}

/// Returns `$XDG_CACHE_HOME/tidewater/kubernetes`, or `~/.cache/tidewater/kubernetes`.
pub fn default_cache() -> PathBuf {
    folder_of_user("XDG_CACHE_HOME", ".cache", "kubernetes")
}

fn place(cache: &Path, tool: Tool) -> PathBuf {
    cache.join(tool.module().key()).join(tool.name())
}

fn unusable(place: &Path) -> impl Fn(io::Error) -> BuildError {
    move |cause| BuildError::Cache { place: place.to_owned(), cause }
}

/// Checks Go before anything is built, for the newest version that a missing program needs.
fn go_is_there(paths: &BTreeMap<Tool, PathBuf>) -> Result<(), BuildError> {
    match Command::new("go").arg("version").output() {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
            let missing = paths.iter().filter(|(_, path)| !path.exists()).map(|(tool, _)| *tool);
            let newest = missing.max_by_key(|tool| tool.module().oldest_go_parts());
            let Some(tool) = newest else { return Ok(()) };
            Err(BuildError::NoGo { program: tool.name(), version: tool.module().oldest_go() })
        }
        // The build will report other problems.
        _ => Ok(()),
    }
}

/// Waits for other builds: two at once would take twice as long for the same result.
fn lock(cache: &Path, progress: Progress) -> Result<File, BuildError> {
    let place = cache.join("lock");
    let file = File::create(&place).map_err(unusable(&place))?;
    match file.try_lock() {
        Ok(()) => return Ok(file),
        Err(TryLockError::WouldBlock) => progress("waiting for another process that builds the same programs"),
        Err(TryLockError::Error(cause)) => return Err(BuildError::Cache { place, cause }),
    }
    file.lock().map_err(unusable(&place))?;
    Ok(file)
}

fn build(cache: &Path, tool: Tool, path: &Path, progress: Progress) -> Result<(), BuildError> {
    let (module, program) = (tool.module(), tool.name());
    let folder = cache.join(module.key());
    write_module(&folder, module)?;
    let began = Instant::now();
    progress(&format!("building {program} from its Go module, once; this can take minutes"));
    let half = folder.join(format!("{program}.half"));
    let log = folder.join(format!("{program}.log"));
    let written = File::create(&log).map_err(unusable(&log))?;
    let mut go = Command::new("go");
    go.arg("build").args(module.flags()).arg("-o").arg(&half).arg(tool.package());
    go.current_dir(folder.join("module")).env("GO111MODULE", "on").env("GOWORK", "off").envs(module.environment());
    go.stdin(Stdio::null()).stdout(Stdio::null()).stderr(written);
    let mut running = process::spawn(go, Lifetime::Ours).map_err(unusable(&folder))?;
    let mut last_progress = Instant::now();
    let status = loop {
        if let Some(status) = running.try_wait().map_err(unusable(&folder))? {
            break status;
        }
        if last_progress.elapsed() >= PROGRESS_INTERVAL {
            progress(&format!("still building {program}: {} s", began.elapsed().as_secs()));
            last_progress = Instant::now();
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    if !status.success() {
        let _ = fs::remove_file(&half);
        return Err(go_errors::explain(tool, cache, &log));
    }
    fs::rename(&half, path).map_err(unusable(path))?;
    progress(&format!("built {program} in {:.0} s", began.elapsed().as_secs_f64()));
    Ok(())
}

/// Writes the module's files, since Go builds in a folder that has them. Correct files stay
/// untouched, because a build of another program may be reading them.
fn write_module(folder: &Path, module: &Module) -> Result<(), BuildError> {
    let place = folder.join("module");
    for (name, text) in [("go.mod", module.go_mod), ("go.sum", module.go_sum)].iter().chain(module.sources) {
        let file = place.join(name);
        if !fs::read_to_string(&file).is_ok_and(|found| found == *text) {
            fs::create_dir_all(file.parent().unwrap_or(&place)).map_err(unusable(&place))?;
            fs::write(&file, text).map_err(unusable(&file))?;
        }
    }
    Ok(())
}
