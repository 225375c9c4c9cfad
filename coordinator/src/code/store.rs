//! The contents that one replica can reach by itself: on its disk, or in the shared bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use code_archive::{Digest, Index};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use protocol::code::ContentKind;
use protocol::ids::Namespace;
use tokio::sync::RwLock;

use super::{Alias, CodeError, CodeLimit, CodeSettings};

/// The store's folder in a replica's data directory.
pub const FOLDER: &str = "code";
/// The space that code and kept logs leave free on the disk, for Raft's log and snapshots.
pub const RESERVE: u64 = 1 << 30;
/// The least that a content counts: a block of the disk.
const BLOCK: u64 = 4096;
/// An index that was written this recently is not written again to postpone its expiry.
const FRESH: Duration = Duration::from_secs(600);
const PARALLEL_REQUESTS: usize = 32;
/// The most contents that are deleted while uploads wait.
const DELETES_AT_ONCE: usize = 1000;

/// The name of a content: `NAMESPACE/index/HEX`, `NAMESPACE/chunks/HEX` or `NAMESPACE/aliases/HEX`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The namespace that it belongs to.
    pub namespace: Namespace,
    /// Its kind.
    pub kind: ContentKind,
    /// Its digest.
    pub digest: Digest,
}

impl Location {
    /// Names an index.
    pub fn index(namespace: &Namespace, digest: Digest) -> Self {
        Self { namespace: namespace.clone(), kind: ContentKind::Index, digest }
    }

    /// Names a chunk.
    pub fn chunk(namespace: &Namespace, digest: Digest) -> Self {
        Self { namespace: namespace.clone(), kind: ContentKind::Chunk, digest }
    }

    /// Returns its path in the store.
    pub fn path(&self) -> String {
        let folder = match self.kind {
            ContentKind::Index => "index",
            ContentKind::Chunk => "chunks",
            ContentKind::Alias => "aliases",
        };
        format!("{}/{folder}/{}", self.namespace, self.digest.hex())
    }

    /// Reads a path. Other objects of a bucket are `None`, and are never touched.
    pub fn parse(path: &str) -> Option<Self> {
        let (namespace, kind, hex) = match path.split('/').collect::<Vec<_>>()[..] {
            [namespace, "index", hex] => (namespace, ContentKind::Index, hex),
            [namespace, "chunks", hex] => (namespace, ContentKind::Chunk, hex),
            [namespace, "aliases", hex] => (namespace, ContentKind::Alias, hex),
            _ => return None,
        };
        Some(Self { namespace: Namespace::new(namespace).ok()?, kind, digest: Digest::from_hex(hex).ok()? })
    }
}

pub(super) struct Store {
    objects: Arc<dyn ObjectStore>,
    /// `None` for a bucket.
    folder: Option<PathBuf>,
    settings: CodeSettings,
    /// The bytes of each namespace as of the last sweep, and what this replica has added since.
    used: Mutex<BTreeMap<Namespace, u64>>,
    /// Keeps a sweep from deleting a chunk that a new index was just found to have.
    sweeping: RwLock<()>,
    /// Keeps an older alias from replacing a newer one that arrives at the same time.
    aliasing: tokio::sync::Mutex<()>,
}

impl Store {
    pub(super) fn open(settings: CodeSettings, data_dir: &Path) -> Result<Self, CodeError> {
        let folder = settings.bucket.is_none().then(|| data_dir.join(FOLDER));
        let objects = match &settings.bucket {
            Some(bucket) => bucket.open()?,
            None => {
                use std::os::unix::fs::DirBuilderExt;
                let folder = data_dir.join(FOLDER);
                let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&folder);
                created.map_err(|error| object_store::Error::Generic { store: "disk", source: error.into() })?;
                delete_unfinished(&folder);
                Arc::new(LocalFileSystem::new_with_prefix(folder)?.with_fsync(true))
            }
        };
        Ok(Self {
            objects,
            folder,
            settings,
            used: Mutex::default(),
            sweeping: RwLock::default(),
            aliasing: Default::default(),
        })
    }

    pub(super) fn is_shared(&self) -> bool {
        self.folder.is_none()
    }

    fn lock_used(&self) -> MutexGuard<'_, BTreeMap<Namespace, u64>> {
        self.used.lock().expect("no holder of this lock panics")
    }

    async fn head(&self, location: Location) -> Result<Option<ObjectMeta>, CodeError> {
        match self.objects.head(&location.path().into()).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            found => Ok(Some(found?)),
        }
    }

    /// Reads a content. A damaged one is deleted, so that it is copied or uploaded again.
    pub(super) async fn get(&self, location: &Location) -> Result<Bytes, CodeError> {
        let path = location.path().into();
        let content = match self.objects.get(&path).await {
            Err(object_store::Error::NotFound { .. }) => return Err(CodeError::Gone),
            found => found?.bytes().await?,
        };
        let is_intact = match location.kind {
            ContentKind::Alias => Alias::parse(&content).is_some(),
            ContentKind::Index | ContentKind::Chunk => Digest::of(&content) == location.digest,
        };
        if !is_intact {
            tracing::error!(%path, "a damaged part of uploaded code is deleted");
            self.objects.delete(&path).await?;
            return Err(CodeError::Gone);
        }
        Ok(content)
    }

    pub(super) async fn put(&self, namespace: &Namespace, kind: ContentKind, content: Bytes) -> Result<(), CodeError> {
        let location = Location { namespace: namespace.clone(), kind, digest: Digest::of(&content) };
        match self.head(location.clone()).await? {
            Some(stored)
                if stored.size == content.len() as u64 && (kind == ContentKind::Chunk || age(&stored) < FRESH) =>
            {
                return Ok(());
            }
            Some(_) => {}
            None => self.take_room(namespace, BLOCK.max(content.len() as u64))?,
        }
        self.objects.put(&location.path().into(), content.into()).await?;
        Ok(())
    }

    /// Stores an alias or postpones its expiry, unless a newer one is stored.
    pub(super) async fn put_alias(&self, location: &Location, alias: Alias) -> Result<(), CodeError> {
        let _no_sweep = self.sweeping.read().await;
        let _alone = self.aliasing.lock().await;
        match self.get(location).await.map(|stored| Alias::parse(&stored)) {
            Ok(stored) if stored > Some(alias) => return Ok(()),
            Ok(stored) if stored == Some(alias) => {
                if self.head(location.clone()).await?.is_some_and(|stored| age(&stored) < FRESH) {
                    return Ok(());
                }
            }
            Ok(_) => {}
            Err(CodeError::Gone) => self.take_room(&location.namespace, BLOCK)?,
            Err(error) => return Err(error),
        }
        self.objects.put(&location.path().into(), alias.to_bytes().into()).await?;
        Ok(())
    }

    fn take_room(&self, namespace: &Namespace, size: u64) -> Result<(), CodeError> {
        self.check_room(namespace, size)?;
        *self.lock_used().entry(namespace.clone()).or_default() += size;
        Ok(())
    }

    /// Stores an index if there is room for its chunks, and returns the positions of those that are missing.
    pub(super) async fn register(&self, namespace: &Namespace, index: &Index) -> Result<Vec<u32>, CodeError> {
        let _no_sweep = self.sweeping.read().await;
        let wanted = Vec::from_iter(index.chunks.iter().map(|chunk| Location::chunk(namespace, chunk.digest)));
        let heads = stream::iter(wanted).map(|location| self.head(location)).buffered(PARALLEL_REQUESTS);
        let found: Vec<Option<ObjectMeta>> = heads.try_collect().await?;
        let mut missing = Vec::from_iter((0..).zip(&index.chunks));
        missing
            .retain(|(at, chunk)| found[*at as usize].as_ref().is_none_or(|stored| stored.size != chunk.size as u64));
        let distinct: BTreeSet<_> = missing.iter().map(|(_, chunk)| chunk).collect();
        self.check_room(namespace, distinct.iter().map(|chunk| BLOCK.max(chunk.size as u64)).sum())?;
        self.put(namespace, ContentKind::Index, index.to_bytes().into()).await?;
        Ok(missing.iter().map(|(position, _)| *position).collect())
    }

    fn check_room(&self, namespace: &Namespace, needed: u64) -> Result<(), CodeError> {
        let disk = self.folder.as_ref().and_then(|folder| rustix::fs::statvfs(folder).ok());
        let free = disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
        let used = self.lock_used();
        let own = used.get(namespace).copied().unwrap_or(0);
        let limits = [
            (self.settings.max_bytes_of_namespace.saturating_sub(own), CodeLimit::Namespace),
            (self.settings.max_bytes.saturating_sub(used.values().sum()), CodeLimit::Store),
            (free.saturating_sub(RESERVE), CodeLimit::Disk),
        ];
        match limits.into_iter().find(|(left, _)| needed > *left) {
            // The user can compare this with `df`.
            Some((_, limit @ CodeLimit::Disk)) => Err(CodeError::Full { needed, left: free, limit }),
            Some((left, limit)) => Err(CodeError::Full { needed, left, limit }),
            None => Ok(()),
        }
    }

    /// Deletes the indexes and aliases that are neither in use nor younger than `expiry`, and the chunks that no
    /// remaining index lists.
    pub(super) async fn sweep(
        &self,
        in_use: &BTreeSet<Location>,
        expiry: impl Fn(&Namespace) -> Duration + Copy,
    ) -> Result<(), CodeError> {
        let mut indexes = BTreeMap::new();
        // Usually nothing has expired, and then no upload has to wait.
        let mut has_garbage = !self.garbage(in_use, expiry, &mut indexes).await?.is_empty();
        while has_garbage {
            let _no_upload = self.sweeping.write().await;
            let mut garbage = self.garbage(in_use, expiry, &mut indexes).await?;
            has_garbage = garbage.len() > DELETES_AT_ONCE;
            garbage.truncate(DELETES_AT_ONCE);
            let paths = Vec::from_iter(garbage.iter().map(|(location, _)| Ok(location.path().into())));
            let mut deleted = self.objects.delete_stream(stream::iter(paths).boxed());
            while let Some(result) = deleted.next().await {
                if !matches!(result, Err(object_store::Error::NotFound { .. })) {
                    result?;
                }
            }
            let mut used = self.lock_used();
            for (location, size) in garbage {
                used.entry(location.namespace).and_modify(|bytes| *bytes = bytes.saturating_sub(size));
            }
        }
        Ok(())
    }

    /// Counts the bytes of each namespace, and returns what can be deleted. `indexes` caches those that were read.
    async fn garbage(
        &self,
        in_use: &BTreeSet<Location>,
        expiry: impl Fn(&Namespace) -> Duration,
        indexes: &mut BTreeMap<Location, Index>,
    ) -> Result<Vec<(Location, u64)>, CodeError> {
        let listed: Vec<ObjectMeta> = self.objects.list(None).try_collect().await?;
        let mut all = BTreeMap::from_iter(
            listed.into_iter().filter_map(|one| Some((Location::parse(one.location.as_ref())?, one))),
        );
        let mut used = BTreeMap::new();
        for (location, stored) in &all {
            *used.entry(location.namespace.clone()).or_default() += BLOCK.max(stored.size);
        }
        *self.lock_used() = used;
        let is_kept = |(location, stored): &(&Location, &ObjectMeta)| {
            location.kind != ContentKind::Chunk
                && (in_use.contains(*location) || age(stored) < expiry(&location.namespace))
        };
        let kept = Vec::from_iter(all.iter().filter(is_kept).map(|(location, _)| location.clone()));
        for location in kept {
            all.remove(&location);
            if location.kind == ContentKind::Alias {
                continue;
            }
            if !indexes.contains_key(&location) {
                indexes.insert(location.clone(), Index::parse(&self.get(&location).await?)?);
            }
            for chunk in &indexes[&location].chunks {
                all.remove(&Location::chunk(&location.namespace, chunk.digest));
            }
        }
        Ok(all.into_iter().map(|(location, stored)| (location, BLOCK.max(stored.size))).collect())
    }
}

/// Deletes the files below a store's folder that a killed process was writing. They have names such as `DIGEST#1`, which
/// the store never lists. Nothing may be writing to the store.
pub fn delete_unfinished(folder: &Path) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            delete_unfinished(&entry.path());
        } else if entry
            .file_name()
            .to_string_lossy()
            .rsplit_once('#')
            .is_some_and(|(_, end)| end.parse::<u32>().is_ok())
            && let Err(error) = std::fs::remove_file(entry.path())
        {
            tracing::warn!(path = %entry.path().display(), %error, "an unfinished file can't be deleted");
        }
    }
}

fn age(stored: &ObjectMeta) -> Duration {
    SystemTime::from(stored.last_modified).elapsed().unwrap_or_default()
}
