//! Container images that are made from this machine's busybox, and packages of Debian, PyPI and
//! conda-forge, without a registry. An image has one or two layers. A layer is made once in the user's cache, in
//! a folder with a hash of its recipe in its name. This module writes to that cache, and runs
//! `debootstrap`, `pip`, `micromamba` and `tar`.

pub mod built;
mod layers;
mod oci;
pub mod program;
mod tar;

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};

use serde_json::{Value, json};

use crate::build::Progress;
use crate::folders::folder_of_user;
use layers::{Layer, TORCH_PREFIX};

/// The version of Ray in its image.
pub const RAY_VERSION: &str = "2.52.1";
/// A program for Ray, for `python3 -c` in double quotes. It waits until two workers have joined,
/// and sums the results of all nodes. Spark's image has a similar program,
/// `/opt/tidewater/squares.py`.
pub const RAY_SQUARES: &str = include_str!("ray_squares.py");
/// The program's output.
pub const RAY_ANSWER: &str = "SUM 2470 NODES 3";
/// The version of Spark in its image.
pub const SPARK_VERSION: &str = "4.0.1";
/// The version of PyTorch in its image.
pub const TORCH_VERSION: &str = "2.13.0";

/// An image for pods of the real node, with `imagePullPolicy: Never` or `IfNotPresent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Image {
    /// Busybox: a shell and basic tools. Pod sandboxes use it too.
    Batch,
    /// Python and Ray.
    Ray,
    /// Python, Java and Spark, with an entrypoint for drivers and executors.
    Spark,
    /// Python and PyTorch for CPUs.
    Torch,
    /// Python and Ray with Ray Serve.
    RayServe,
}

impl Image {
    /// All images.
    pub const ALL: [Image; 5] = [Image::Batch, Image::Ray, Image::Spark, Image::Torch, Image::RayServe];

    /// Returns its short name.
    pub fn name(self) -> &'static str {
        match self {
            Image::Batch => "batch",
            Image::Ray => "ray",
            Image::RayServe => "ray-serve",
            Image::Spark => "spark",
            Image::Torch => "torch",
        }
    }

    /// Returns its reference for the `image` field of containers.
    pub fn reference(self) -> String {
        match self {
            Image::Batch => "localhost/tidewater-batch:1".to_owned(),
            Image::Ray => format!("localhost/tidewater-ray:{RAY_VERSION}"),
            Image::RayServe => format!("localhost/tidewater-ray-serve:{RAY_VERSION}"),
            Image::Spark => format!("localhost/tidewater-spark:{SPARK_VERSION}"),
            Image::Torch => format!("localhost/tidewater-torch:{TORCH_VERSION}"),
        }
    }

    fn layers(self) -> &'static [Layer] {
        match self {
            Image::Batch => &[Layer::Busybox],
            Image::Ray => &[Layer::Base, Layer::Ray],
            Image::RayServe => &[Layer::Base, Layer::RayServe],
            Image::Spark => &[Layer::Base, Layer::Spark],
            Image::Torch => &[Layer::Base, Layer::Torch],
        }
    }

    /// Returns the `config` part of the image configuration.
    fn settings(self) -> Value {
        let path = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
        match self {
            // A sandbox has no command of its own, and must run until it is ended.
            Image::Batch => json!({"Cmd": ["/bin/sleep", "2147483647"], "Env": [path]}),
            Image::Ray | Image::RayServe => {
                json!({"Cmd": ["/bin/bash"], "Env": [path, "HOME=/root", "RAY_USAGE_STATS_ENABLED=0"]})
            }
            Image::Torch => {
                let path = format!("PATH=/{TORCH_PREFIX}/bin:/usr/bin:/bin");
                json!({"Cmd": ["/bin/bash"], "Env": [path, "HOME=/root"]})
            }
            // Its programs run for seconds, so the second compiler stage costs more than it gains.
            Image::Spark => {
                let java = "JDK_JAVA_OPTIONS=-XX:TieredStopAtLevel=1 -XX:+UseSerialGC";
                json!({"Entrypoint": ["/opt/entrypoint.sh"], "Env": [path, "HOME=/root", java]})
            }
        }
    }
}

/// The reason why an image is missing.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// A program that is needed to make it is missing.
    #[error(
        "the {layer} layer is made with {program}; install Debian's package {package}, or the equivalent of your system"
    )]
    Program {
        /// The layer.
        layer: &'static str,
        /// The program.
        program: &'static str,
        /// The Debian package that has it.
        package: &'static str,
    },
    /// The installer of conda-forge's packages is missing.
    #[error("the {0} layer is made from conda-forge's packages; install micromamba")]
    Micromamba(&'static str),
    /// Only root can make the system's files.
    #[error("the {0} layer has files of root; run the command with sudo")]
    Root(&'static str),
    /// A download failed.
    #[error("the {layer} layer: Debian's mirror, PyPI or conda-forge cannot be reached; the end of {log}:\n{end}")]
    Network {
        /// The layer.
        layer: &'static str,
        /// The log.
        log: PathBuf,
        /// The last lines of the log.
        end: String,
    },
    /// A program failed.
    #[error("the {layer} layer was not made; the end of {log}:\n{end}")]
    Failed {
        /// The layer.
        layer: &'static str,
        /// The log.
        log: PathBuf,
        /// The last lines of the log.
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
    /// containerd rejected the image.
    #[error("containerd rejected the image {image}: {said}")]
    Import {
        /// The image.
        image: String,
        /// The output of the import.
        said: String,
    },
    /// The image wasn't requested when the images were provided.
    #[error("{0} is not one of the provided images")]
    NotProvided(String),
}

impl ImageError {
    /// Returns true if this machine lacks a prerequisite that tests may not require. Such tests are
    /// skipped with this message.
    pub fn is_missing_prerequisite(&self) -> bool {
        matches!(
            self,
            ImageError::Program { .. } | ImageError::Micromamba(_) | ImageError::Root(_) | ImageError::Network { .. }
        )
    }
}

/// Images that are in the cache.
#[derive(Debug, Clone)]
pub struct Images {
    layers: BTreeMap<Layer, layers::CachedLayer>,
    images: Vec<Image>,
}

impl Images {
    /// Provides these images in the user's cache (`$XDG_CACHE_HOME` or `~/.cache`). The batch image
    /// is always included.
    pub fn provide(images: &[Image], progress: Progress<'_>) -> Result<Self, ImageError> {
        Self::provide_in(&default_cache(), images, progress)
    }

    /// Provides these images in another cache.
    pub fn provide_in(cache: &Path, images: &[Image], progress: Progress<'_>) -> Result<Self, ImageError> {
        let mut images: Vec<Image> = images.iter().copied().chain([Image::Batch]).collect();
        images.sort_unstable();
        images.dedup();
        let mut made = BTreeMap::new();
        for layer in images.iter().flat_map(|image| image.layers()) {
            if !made.contains_key(layer) {
                made.insert(*layer, provide(cache, *layer, progress)?);
            }
        }
        Ok(Self { layers: made, images })
    }

    /// Returns the images, smallest first.
    pub fn images(&self) -> &[Image] {
        &self.images
    }

    /// Returns the size of an image's layers in MiB.
    pub fn mib(&self, image: Image) -> u64 {
        image.layers().iter().filter_map(|layer| self.layers.get(layer)).map(|made| made.bytes >> 20).sum()
    }

    /// Returns the folder with Spark on this machine (`SPARK_HOME`), or `None` without its image.
    pub fn spark_home(&self) -> Option<PathBuf> {
        Some(self.layers.get(&Layer::Spark)?.root.join("usr/lib/python3/dist-packages/pyspark"))
    }

    /// Imports an image into the containerd with this socket.
    pub fn import(&self, image: Image, socket: &Path) -> Result<(), ImageError> {
        let layers = image.layers().iter().map(|layer| self.layers.get(layer)).collect::<Option<Vec<_>>>();
        let layers = layers.ok_or_else(|| ImageError::NotProvided(image.reference()))?;
        give(&image.reference(), socket, |mut out| {
            oci::write(&mut out, &image.reference(), &image.settings(), &layers).map(drop)
        })
    }
}

/// Provides the PyTorch of [`Image::Torch`] for processes of this machine, and returns the folder with its
/// `python3` and `torchrun`. That needs no root.
pub fn torch_programs(progress: Progress<'_>) -> Result<PathBuf, ImageError> {
    Ok(provide(&default_cache(), Layer::Torch, progress)?.root.join(TORCH_PREFIX).join("bin"))
}

/// Imports an image from an archive into the containerd with this socket.
pub(crate) fn load(archive: &Path, socket: &Path) -> Result<(), ImageError> {
    let mut file = File::open(archive).map_err(unusable(archive))?;
    give(&archive.display().to_string(), socket, |mut out| io::copy(&mut file, &mut out).map(drop))
}

/// Imports what `write` produces into the containerd with this socket.
fn give(image: &str, socket: &Path, write: impl FnOnce(ChildStdin) -> io::Result<()>) -> Result<(), ImageError> {
    let failed = |said: String| ImageError::Import { image: image.to_owned(), said };
    let mut command = Command::new("ctr");
    command.arg("--address").arg(socket).args(["--namespace", "k8s.io", "images", "import", "-"]);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut ctr = command.spawn().map_err(|cause| failed(cause.to_string()))?;
    let written = ctr.stdin.take().map_or(Ok(()), write);
    let output = ctr.wait_with_output().map_err(|cause| failed(cause.to_string()))?;
    if !output.status.success() {
        return Err(failed(String::from_utf8_lossy(&output.stderr).trim().to_owned()));
    }
    written.map_err(|cause| failed(cause.to_string()))
}

/// Returns `$XDG_CACHE_HOME/tidewater/images`, or `~/.cache/tidewater/images`.
pub fn default_cache() -> PathBuf {
    folder_of_user("XDG_CACHE_HOME", ".cache", "images")
}

fn unusable(place: &Path) -> impl Fn(io::Error) -> ImageError {
    move |cause| ImageError::Cache { place: place.to_owned(), cause }
}

/// Returns a layer, and makes it if necessary. It is made under a temporary name and then renamed,
/// so that everything in the cache is complete.
fn provide(cache: &Path, layer: Layer, progress: Progress<'_>) -> Result<layers::CachedLayer, ImageError> {
    let folder = cache.join(layer.key()?);
    if let Some(made) = layers::CachedLayer::read(&folder) {
        return Ok(made);
    }
    fs::create_dir_all(cache).map_err(unusable(cache))?;
    let place = cache.join(format!("{}.lock", layer.name()));
    let lock = File::create(&place).map_err(unusable(&place))?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            progress(&format!("waiting for another process that makes the {} layer", layer.name()));
            lock.lock().map_err(unusable(&place))?;
        }
        Err(TryLockError::Error(cause)) => return Err(ImageError::Cache { place, cause }),
    }
    // Another process may have made it while this one waited for the lock.
    if layers::CachedLayer::read(&folder).is_none() {
        let half = folder.with_extension("half");
        if half.exists() {
            fs::remove_dir_all(&half).map_err(unusable(&half))?;
        }
        fs::create_dir_all(&half).map_err(unusable(&half))?;
        layer.make(&half, progress)?;
        fs::rename(&half, &folder).map_err(unusable(&folder))?;
    }
    layers::CachedLayer::read(&folder).ok_or_else(|| {
        let cause = io::Error::other(format!("it has no whole {} layer; delete it", layer.name()));
        ImageError::Cache { place: folder, cause }
    })
}
