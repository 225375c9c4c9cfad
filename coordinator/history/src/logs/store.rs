//! The objects with logs: `NAMESPACE/ATTEMPT.PART.log`. Their lines begin with their times.

use std::collections::{BTreeMap, BinaryHeap};
use std::fmt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use coordinator::code::{RESERVE, delete_unfinished};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path as Location;
use object_store::{ObjectStore, ObjectStoreExt};
use protocol::ids::{AttemptId, Namespace, Uid, UnixMs};

use super::LogSettings;

/// The store's folder in a replica's data directory.
pub const FOLDER: &str = "logs";
/// The least that a log counts: a block of the disk.
const BLOCK: u64 = 4096;

/// One of the logs of an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The output of its program, or of all its members.
    Main,
    /// The output of a worker that is not part of that.
    Worker(u32),
    /// The events of its pods.
    Events,
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Main => f.write_str("main"),
            Self::Worker(number) => write!(f, "worker-{number}"),
            Self::Events => f.write_str("events"),
        }
    }
}

/// The reason why a log can't be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum LogStoreError {
    /// The disk or the bucket has failed.
    #[error("the store for logs: {0}")]
    Store(#[from] object_store::Error),
    /// The folder can't be created.
    #[error("the folder for logs: {0}")]
    Folder(#[from] std::io::Error),
    /// The disk has too little space.
    #[error("less than 1 GiB of the coordinator's disk is free: enlarge it, or set --log-store")]
    DiskFull,
}

/// The kept logs. It is cheap to clone.
#[derive(Debug, Clone)]
pub struct LogStore {
    objects: Arc<dyn ObjectStore>,
    /// `None` for a bucket.
    folder: Option<PathBuf>,
    pub(super) settings: LogSettings,
    /// The bytes as of the last sweep, and what this replica has added since.
    used: Arc<AtomicU64>,
}

fn location(namespace: &Namespace, attempt: AttemptId, part: Part) -> Location {
    format!("{namespace}/{}.{}.{part}.log", attempt.workload, attempt.number).into()
}

/// Returns the namespace of a log. Other objects of a bucket have none, and are never touched.
fn namespace_of(location: &Location) -> Option<Namespace> {
    let (namespace, name) = location.as_ref().split_once('/')?;
    let [uid, number, _, "log"] = name.split('.').collect::<Vec<_>>()[..] else { return None };
    uid.parse::<Uid>().ok().zip(number.parse::<u32>().ok())?;
    Namespace::new(namespace).ok()
}

impl LogStore {
    /// Opens the store of a replica.
    ///
    /// # Errors
    /// The folder can't be created, or the bucket's settings are invalid.
    pub fn open(settings: LogSettings, data_dir: &Path) -> Result<Self, LogStoreError> {
        let folder = data_dir.join(FOLDER);
        let objects = match &settings.bucket {
            Some(bucket) => bucket.open()?,
            None => {
                std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder)?;
                delete_unfinished(&folder);
                Arc::new(LocalFileSystem::new_with_prefix(&folder)?)
            }
        };
        Ok(Self { objects, folder: settings.bucket.is_none().then_some(folder), settings, used: Arc::default() })
    }

    /// Returns true if the logs are in a bucket.
    pub fn is_shared(&self) -> bool {
        self.folder.is_none()
    }

    pub(super) fn is_full(&self) -> bool {
        self.used.load(Ordering::Relaxed) > self.settings.max_bytes
    }

    /// Reads a log, if it is kept.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn get(
        &self,
        namespace: &Namespace,
        attempt: AttemptId,
        part: Part,
    ) -> Result<Option<Bytes>, LogStoreError> {
        match self.objects.get(&location(namespace, attempt, part)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(found?.bytes().await?)),
        }
    }

    pub(super) async fn has(&self, namespace: &Namespace, attempt: AttemptId) -> Result<bool, LogStoreError> {
        match self.objects.head(&location(namespace, attempt, Part::Main)).await {
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            found => Ok(found.map(|_| true)?),
        }
    }

    /// Stores a log.
    ///
    /// # Errors
    /// The store has failed, or its disk is full.
    pub async fn put(
        &self,
        namespace: &Namespace,
        attempt: AttemptId,
        part: Part,
        log: Vec<u8>,
    ) -> Result<(), LogStoreError> {
        let disk = self.folder.as_ref().and_then(|folder| rustix::fs::statvfs(folder).ok());
        if disk.is_some_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < RESERVE) {
            return Err(LogStoreError::DiskFull);
        }
        let size = BLOCK.max(log.len() as u64);
        self.objects.put(&location(namespace, attempt, part), log.into()).await?;
        self.used.fetch_add(size, Ordering::Relaxed);
        Ok(())
    }

    /// Deletes the logs that have expired. If the rest exceeds the limit, the namespace with the most bytes loses its
    /// oldest logs until a tenth is free, so that one tenant's output can't displace that of all others.
    ///
    /// # Errors
    /// The store has failed.
    pub async fn sweep(&self, now: UnixMs) -> Result<(), LogStoreError> {
        let mut deleted = vec![];
        let mut kept: BTreeMap<Namespace, Vec<(UnixMs, u64, Location)>> = BTreeMap::new();
        let mut objects = self.objects.list(None);
        while let Some(object) = objects.try_next().await? {
            let Some(namespace) = namespace_of(&object.location) else { continue };
            let written_at = UnixMs::from(SystemTime::from(object.last_modified));
            if written_at.plus(self.settings.expiry.0) < now {
                deleted.push(object.location);
            } else {
                kept.entry(namespace).or_default().push((written_at, BLOCK.max(object.size), object.location));
            }
        }
        let mut namespaces: Vec<_> = kept.into_values().collect();
        namespaces.iter_mut().for_each(|logs| logs.sort_unstable_by(|one, other| other.cmp(one)));
        let mut by_size: BinaryHeap<(u64, usize)> =
            namespaces.iter().map(|logs| logs.iter().map(|log| log.1).sum()).zip(0..).collect();
        let mut used: u64 = by_size.iter().map(|(size, _)| size).sum();
        let target = if used > self.settings.max_bytes { self.settings.max_bytes / 10 * 9 } else { used };
        while used > target
            && let Some((size, index)) = by_size.pop()
            && let Some((_, bytes, location)) = namespaces[index].pop()
        {
            used -= bytes;
            by_size.push((size - bytes, index));
            deleted.push(location);
        }
        let mut results = self.objects.delete_stream(stream::iter(deleted).map(Ok).boxed());
        while let Some(result) = results.next().await {
            // Another replica may sweep a shared store at the same time.
            if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                result?;
            }
        }
        self.used.store(used, Ordering::Relaxed);
        Ok(())
    }
}
