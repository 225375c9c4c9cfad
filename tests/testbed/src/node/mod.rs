//! The real node of a control plane: containerd, kubelet and kube-proxy run containers on this
//! machine.
//!
//! The node has its own namespaces, so that nothing needs to be tracked to end it. Its processes
//! are in a process namespace that ends with its first process, its mounts in a mount namespace,
//! and its links and iptables chains in a network namespace that ends with the process that holds
//! it. Besides them there are only its folder (in the cluster's folder) and its branch of the
//! cgroups, which `clear` removes. The node's programs use fixed paths (`/run`, `/var/lib/kubelet`,
//! …) in the mount namespace, and those of this machine remain untouched.
//!
//! The control plane calls this module, which manages processes, namespaces, cgroups and that
//! folder.

mod cgroups;
mod configuration;
mod link;
mod namespaces;
mod prerequisites;
mod programs;

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::images::{ImageError, Images};
use crate::process::ProcessRecord;
pub use link::Link;
pub(crate) use namespaces::{child_of, open_network};
pub(crate) use prerequisites::find;
pub use prerequisites::{Machine, MissingPrerequisite, check, check_with};
pub(crate) use programs::{PROXY_HEALTH, program};

/// The node's name in its cluster.
pub const NODE_NAME: &str = "real-0";
/// The node's label, by which pods can select or avoid it.
pub const REAL_LABEL: (&str, &str) = ("testbed.tidewater.dev/node", "real");

/// The time that the kernel may take to end everything in the node's namespaces.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The longest path of a Unix socket, in bytes.
const SOCKET_PATH: usize = 107;

/// An error while a real node is started or ended.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// This machine can't run one.
    #[error(transparent)]
    Lack(#[from] MissingPrerequisite),
    /// A file or folder can't be used.
    #[error("{place}: {cause}")]
    Folder {
        /// The file or folder.
        place: PathBuf,
        /// The system's error.
        cause: io::Error,
    },
    /// The node's programs couldn't see this folder.
    #[error(
        "{0}: a cluster with a real node can't have its folder below /run or /var, because its node has its own ones"
    )]
    Hidden(PathBuf),
    /// The path of the folder is too long.
    #[error(
        "{0}: the path of a socket below it would be longer than {SOCKET_PATH} bytes; use a folder with a shorter path"
    )]
    TooDeep(PathBuf),
    /// There are no free addresses.
    #[error(
        "no range of 512 addresses for the node: the requested address doesn't start a /23, or all of 10.64.0.0/11 has routes"
    )]
    NoRange,
    /// The network can't be created.
    #[error("the node's network can't be created: {said}")]
    Network {
        /// The error.
        said: String,
    },
    /// An image can't be imported.
    #[error(transparent)]
    Image(#[from] ImageError),
    /// Processes or cgroups of the node can't be removed.
    #[error("the node in {place} can't be removed: {what}")]
    StillThere {
        /// The cluster's folder.
        place: PathBuf,
        /// A description of the remains.
        what: String,
    },
}

/// The settings of a real node.
#[derive(Debug, Clone)]
pub struct NodeSettings {
    /// The images for pods. They include the batch image, from which pod sandboxes are made.
    pub images: Images,
    /// The start of its 512 addresses. `None` to use a free range in 10.64.0.0/11.
    pub range: Option<Ipv4Addr>,
    /// Called with the progress of long steps while the node starts.
    pub say: Option<fn(&str)>,
}

impl NodeSettings {
    /// Makes settings with these images and a free address range.
    pub fn new(images: Images) -> Self {
        Self { images, range: None, say: None }
    }
}

/// The node's files, in `node/` of its cluster's folder.
#[derive(Debug, Clone)]
pub(crate) struct NodeFiles {
    cluster: PathBuf,
}

impl NodeFiles {
    pub(crate) fn of(cluster: &Path) -> Self {
        Self { cluster: cluster.to_owned() }
    }

    pub(crate) fn at(&self, name: &str) -> PathBuf {
        self.cluster.join("node").join(name)
    }

    /// Returns containerd's socket, which is also accessible from outside the namespaces.
    pub(crate) fn socket(&self) -> PathBuf {
        self.at("containerd.sock")
    }

    /// Returns a file that exists once the namespaces have their mounts.
    pub(crate) fn ready(&self) -> PathBuf {
        self.at("ready")
    }

    /// Returns the record of the first process in the namespaces.
    pub(crate) fn init(&self) -> PathBuf {
        self.cluster.join("node-init.pid")
    }

    /// Returns the file with the name of the node's cgroup branch.
    fn branch(&self) -> PathBuf {
        self.at("cgroup")
    }
}

/// Creates the node's folder with its configuration, and its cgroup branch.
pub(crate) fn prepare(cluster: &Path, link: Link) -> Result<(), NodeError> {
    let machine = check()?;
    if ["/run", "/var"].iter().any(|hidden| cluster.starts_with(hidden)) {
        return Err(NodeError::Hidden(cluster.to_owned()));
    }
    let files = NodeFiles::of(cluster);
    if files.socket().as_os_str().len() > SOCKET_PATH {
        return Err(NodeError::TooDeep(cluster.to_owned()));
    }
    clear(cluster)?;
    let failed = |place: &Path| {
        let place = place.to_owned();
        move |cause| NodeError::Folder { place, cause }
    };
    for folder in ["containerd", "kubelet", "log", "cni"] {
        fs::create_dir_all(files.at(folder)).map_err(failed(&files.at(folder)))?;
    }
    let name = format!("tidewater-{}", uuid::Uuid::new_v4().simple());
    fs::write(files.branch(), &name).map_err(failed(&files.branch()))?;
    cgroups::make(&name).map_err(failed(Path::new("/sys/fs/cgroup")))?;
    for (file, text) in configuration::all(&files, &machine, link, &name) {
        fs::write(&file, text).map_err(failed(&file))?;
    }
    Ok(())
}

/// Ends the remaining processes in the namespaces of this cluster's node, waits for them, and
/// removes its cgroup branch. Does nothing if there is no node.
pub(crate) fn clear(cluster: &Path) -> Result<(), NodeError> {
    let files = NodeFiles::of(cluster);
    let left = |what: String| NodeError::StillThere { place: cluster.to_owned(), what };
    if let Some(init) = ProcessRecord::read(&files.init()) {
        let began = Instant::now();
        init.signal(Signal::KILL);
        while init.exists() {
            if began.elapsed() > TIMEOUT {
                return Err(left(format!("process {}, the first of its namespaces, does not end", init.pid)));
            }
            thread::sleep(POLL_INTERVAL);
        }
        let _ = fs::remove_file(files.init());
    }
    Link::read(cluster).into_iter().for_each(namespaces::release_range);
    let Ok(branch) = fs::read_to_string(files.branch()) else { return Ok(()) };
    // Only names that were generated here are removed, never a path that leads elsewhere.
    if branch.starts_with("tidewater-") && !branch.contains('/') {
        cgroups::remove(&branch).map_err(|cause| left(format!("its cgroup {cause}")))?;
    }
    let _ = fs::remove_file(files.branch());
    let _ = fs::remove_file(files.ready());
    Ok(())
}
