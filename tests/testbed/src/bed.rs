//! Control planes that outlive the command that started them, for `xtask`. All state is in a
//! folder. Each cluster's folder in it has records of its processes, so that a later command can
//! find and end exactly these.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use rustix::process::Signal;

use crate::Operator;
use crate::build::{Binaries, BuildError, Progress};
use crate::control_plane::{Component, ControlPlane, Settings, StartError};
use crate::fake::{self, FakeNodes};
use crate::folders::folder_of_user;
use crate::images::{Image, ImageError, Images};
use crate::node::{self, Link, MissingPrerequisite, NODE_NAME, NodeError, NodeSettings};
use crate::process::{Lifetime, ProcessRecord};

/// The time that processes have to end by themselves.
const END_TIMEOUT: Duration = Duration::from_secs(3);
/// The time limit for each thousand fake nodes to become ready.
const NODES_TIMEOUT: Duration = Duration::from_secs(120);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// An error while starting or ending clusters.
#[derive(Debug, thiserror::Error)]
pub enum BedError {
    /// The folder can't be used.
    #[error("{place}: {cause}")]
    Folder {
        /// The file or folder.
        place: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// Another command is using it.
    #[error("another `up` or `down` is using {0}; wait until it ends")]
    Busy(PathBuf),
    /// Clusters are already running.
    #[error("{count} processes of an earlier `up` still run in {folder}; end them with `cargo xtask kubernetes down`")]
    AlreadyUp {
        /// Their number.
        count: usize,
        /// The folder with their records.
        folder: PathBuf,
    },
    /// Some processes don't end.
    #[error("{0} processes still run; list them with `cargo xtask kubernetes status`")]
    StillThere(usize),
    /// A program is missing.
    #[error(transparent)]
    Build(#[from] BuildError),
    /// This machine can't run a real node.
    #[error(transparent)]
    Lack(#[from] MissingPrerequisite),
    /// An image is missing.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// The real node can't be ended.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// A control plane didn't start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The API server rejected fake nodes.
    #[error("the fake nodes of {cluster} can't be created: {cause}")]
    Nodes {
        /// The cluster.
        cluster: String,
        /// The API server's error.
        cause: Box<kube::Error>,
    },
    /// Fake nodes weren't ready in time.
    #[error("{ready} of {wanted} fake nodes of {cluster} were ready in time; kwok's log is in its folder")]
    NotReady {
        /// The cluster.
        cluster: String,
        /// The number of ready nodes.
        ready: usize,
        /// The number of requested nodes.
        wanted: usize,
    },
}

/// The clusters to start.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The number of control planes.
    pub clusters: u32,
    /// The number of fake nodes for each, with 8 GPUs.
    pub fake_nodes: u32,
    /// The real node of the first one, if it has one.
    pub real_node: Option<RealNode>,
    /// The operators of the first one, besides those of its real node.
    pub operators: Vec<Operator>,
}

/// The images and operators for a real node.
#[derive(Debug, Clone, Default)]
pub struct RealNode {
    /// The images for pods, besides the batch image.
    pub images: Vec<Image>,
    /// The operators: [`Component::KubeRay`], [`Component::SparkOperator`].
    pub operators: Vec<Component>,
    /// Called with the progress of long steps while the node starts.
    pub say: Option<fn(&str)>,
}

/// A cluster of the test bed.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// `cluster-1` and so on.
    pub name: String,
    /// Its folder.
    pub folder: PathBuf,
    /// Its processes at the time of its start, in the order of [`Component::ALL`].
    pub processes: Vec<(Component, ProcessRecord)>,
}

impl Cluster {
    /// Returns its administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.folder.join("kubeconfig")
    }

    /// Returns the addresses between it and its real node, if it has one.
    pub fn link(&self) -> Option<Link> {
        Link::read(&self.folder)
    }
}

/// The clusters in one folder.
#[derive(Debug, Clone)]
pub struct Bed {
    folder: PathBuf,
}

impl Bed {
    /// Returns `$XDG_STATE_HOME/tidewater/kubernetes`, or `~/.local/state/tidewater/kubernetes`.
    pub fn default_folder() -> PathBuf {
        folder_of_user("XDG_STATE_HOME", ".local/state", "kubernetes")
    }

    /// Makes a test bed with its state in this folder.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder }
    }

    /// Returns its folder.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Starts control planes in parallel, and returns once all are ready. They continue to run. If
    /// one fails, or the future is dropped, all are ended.
    pub async fn up(&self, plan: &Plan, progress: Progress<'_>) -> Result<Vec<Cluster>, BedError> {
        let _only_one = self.lock()?;
        let running = self.clusters()?.iter().flat_map(|c| &c.processes).filter(|(_, record)| record.exists()).count();
        if running > 0 {
            return Err(BedError::AlreadyUp { count: running, folder: self.folder.clone() });
        }
        self.clear()?;
        let node = match &plan.real_node {
            Some(real) => {
                node::check_with(&real.operators)?;
                let images = Images::provide(&real.images, progress)?;
                Some((real, NodeSettings { say: real.say, ..NodeSettings::new(images) }))
            }
            None => None,
        };
        let settings = |number: u32| {
            let folder = self.folder.join(format!("cluster-{number}"));
            let settings =
                if plan.fake_nodes > 0 { Settings::with_fake_nodes(folder) } else { Settings::whole(folder) };
            let settings = match &node {
                Some((real, node)) if number == 1 => settings.and_real_node(node.clone()).and(&real.operators),
                _ => settings,
            };
            let operators = plan.operators.iter().copied().filter(|_| number == 1);
            let settings = operators.fold(settings, Settings::with_operator);
            Settings { lifetime: Lifetime::Detached, ..settings }
        };
        let binaries = Binaries::provide(&settings(1).tools(), progress)?;
        let starts = (1..=plan.clusters).map(|number| {
            let (settings, binaries) = (settings(number), &binaries);
            async move {
                let plane = ControlPlane::start(binaries, settings).await?;
                progress(&format!("cluster-{number} is ready after {:.1} s", plane.ready_in().as_secs_f64()));
                if let Some(node) = plane.node() {
                    let images: Vec<String> = node.images.images().iter().map(|image| image.reference()).collect();
                    progress(&format!("cluster-{number}'s node {NODE_NAME} runs containers of {}", images.join(", ")));
                }
                fill(&plane, &format!("cluster-{number}"), plan.fake_nodes, progress).await?;
                Ok::<_, BedError>(plane)
            }
        });
        let planes = try_join_all(starts).await?;
        planes.into_iter().for_each(ControlPlane::release);
        self.clusters()
    }

    /// Ends all running processes that `up` started, and returns their number. Also deletes the
    /// folders unless `keep` is set.
    pub fn down(&self, keep: bool) -> Result<usize, BedError> {
        if !self.folder.exists() {
            return Ok(0);
        }
        let _only_one = self.lock()?;
        let clusters = self.clusters()?;
        let mut ended = 0;
        // Processes that depend on others end first.
        for component in Component::ALL.into_iter().rev() {
            let of_kind = clusters.iter().flat_map(|c| &c.processes).filter(|(c, r)| *c == component && r.exists());
            ended += end(&of_kind.map(|(_, record)| record.clone()).collect::<Vec<_>>())?;
        }
        for cluster in &clusters {
            node::clear(&cluster.folder)?;
        }
        if !keep {
            self.clear()?;
        }
        Ok(ended)
    }

    /// Returns the clusters with a folder here, whether they run or not.
    pub fn clusters(&self) -> Result<Vec<Cluster>, BedError> {
        let mut found = vec![];
        for folder in self.cluster_folders()? {
            let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let record = |c: Component| Some((c, ProcessRecord::read(&folder.join(format!("{}.pid", c.name())))?));
            let processes = Component::ALL.into_iter().filter_map(record).collect();
            found.push(Cluster { name, folder, processes });
        }
        Ok(found)
    }

    fn cluster_folders(&self) -> Result<Vec<PathBuf>, BedError> {
        let entries = match fs::read_dir(&self.folder) {
            Ok(entries) => entries,
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(vec![]),
            Err(cause) => return Err(self.unusable(cause)),
        };
        let number = |path: &PathBuf| path.file_name()?.to_str()?.strip_prefix("cluster-")?.parse::<u32>().ok();
        let paths = entries.map(|entry| entry.map(|e| e.path())).collect::<io::Result<Vec<_>>>();
        let paths = paths.map_err(|cause| self.unusable(cause))?;
        let mut folders: Vec<(u32, PathBuf)> = paths.into_iter().filter_map(|p| Some((number(&p)?, p))).collect();
        folders.sort();
        Ok(folders.into_iter().map(|(_, folder)| folder).collect())
    }

    fn clear(&self) -> Result<(), BedError> {
        for folder in self.cluster_folders()? {
            // Another program may have killed the node's processes.
            node::clear(&folder)?;
            fs::remove_dir_all(&folder).map_err(|cause| BedError::Folder { place: folder, cause })?;
        }
        Ok(())
    }

    fn lock(&self) -> Result<File, BedError> {
        fs::create_dir_all(&self.folder).map_err(|cause| self.unusable(cause))?;
        let file = File::create(self.folder.join("lock")).map_err(|cause| self.unusable(cause))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => Err(BedError::Busy(self.folder.clone())),
            Err(TryLockError::Error(cause)) => Err(self.unusable(cause)),
        }
    }

    fn unusable(&self, cause: io::Error) -> BedError {
        BedError::Folder { place: self.folder.clone(), cause }
    }
}

async fn fill(plane: &ControlPlane, cluster: &str, count: u32, progress: Progress<'_>) -> Result<(), BedError> {
    if count == 0 {
        return Ok(());
    }
    let began = Instant::now();
    let failed = |cause| BedError::Nodes { cluster: cluster.to_owned(), cause: Box::new(cause) };
    let client = plane.client();
    FakeNodes::h100("gpu", count).make(&client).await.map_err(failed)?;
    let (wanted, within) = (count as usize, NODES_TIMEOUT * (1 + count / 1000));
    if let Err(ready) = fake::until_ready(&client, wanted, within).await.map_err(failed)? {
        return Err(BedError::NotReady { cluster: cluster.to_owned(), ready, wanted });
    }
    progress(&format!("{cluster} has {count} nodes of 8 fake GPUs after {:.1} s", began.elapsed().as_secs_f64()));
    Ok(())
}

/// Ends these processes, and waits until they are gone.
fn end(records: &[ProcessRecord]) -> Result<usize, BedError> {
    let left = |within: Duration| {
        let began = Instant::now();
        loop {
            let left = records.iter().filter(|record| record.exists()).count();
            if left == 0 || began.elapsed() > within {
                return left;
            }
            thread::sleep(POLL_INTERVAL);
        }
    };
    for (signal, patience) in [(Signal::TERM, END_TIMEOUT), (Signal::KILL, END_TIMEOUT * 3)] {
        records.iter().for_each(|record| record.signal(signal));
        if left(patience) == 0 {
            return Ok(records.len());
        }
    }
    Err(BedError::StillThere(left(Duration::ZERO)))
}
