//! The cluster's cache of uploaded code. The agent fetches each chunk from the coordinators once, for all members and all
//! later attempts of its namespace.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io;
use std::io::Write;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use code_archive::{Chunk, Digest, Index};
use futures_util::future::BoxFuture;
use futures_util::stream::{self, FuturesUnordered};
use futures_util::{StreamExt, TryStreamExt};
use protocol::atomic_file::{self, Durability};
use protocol::code::{CodeAnswer, CodeRequest};
use protocol::control::LaunchOrder;
use protocol::errors::FailureClass;
use protocol::ids::{AttemptId, Namespace};
use protocol::quic::{CodeLink, request_code};
use quinn::Connection;
use tokio::time::Instant;

use crate::backoff::Backoff;

/// The size above which the least recently used contents are deleted, in bytes.
const MAX_CACHE: u64 = 2 << 30;
/// Contents that were used within this time are never deleted, because members may still be reading them.
const IN_USE: Duration = Duration::from_secs(600);
/// How long an attempt waits for coordinators that can't provide its code.
const PATIENCE: Duration = Duration::from_secs(600);
const PARALLEL_CHUNKS: usize = 8;

/// The reason why an attempt can't get its code.
#[derive(Debug, thiserror::Error)]
pub enum CodeError {
    /// The coordinators have lost it.
    #[error("its code is not stored any more: submit it again with --code")]
    Gone,
    /// No coordinator has provided it.
    #[error("its code can't be fetched: {0}")]
    Unavailable(String),
    /// The agent's disk has failed, or the archive is invalid.
    #[error("its code can't be unpacked: {0}")]
    Files(#[from] io::Error),
}

impl CodeError {
    /// Returns whose failure it is. Another cluster would not help with the user's.
    pub fn class(&self) -> FailureClass {
        match self {
            Self::Gone => FailureClass::User,
            Self::Files(error) if error.kind() == io::ErrorKind::InvalidData => FailureClass::User,
            _ => FailureClass::Infrastructure,
        }
    }
}

/// The way to a coordinator that has code.
pub trait CodeSource: Send + Sync {
    /// Opens a connection with [`protocol::quic::CODE_ALPN`].
    fn connect(&self) -> BoxFuture<'_, Result<Connection, Box<dyn std::error::Error + Send + Sync>>>;
}

impl CodeSource for CodeLink {
    fn connect(&self) -> BoxFuture<'_, Result<Connection, Box<dyn std::error::Error + Send + Sync>>> {
        Box::pin(async { Ok(CodeLink::connect(self).await?) })
    }
}

/// The cache. All clones share it.
#[derive(Clone)]
pub struct CodeCache(Arc<Inner>);

struct Inner {
    folder: PathBuf,
    coordinators: Vec<Box<dyn CodeSource>>,
    /// One download at a time for each namespace, because its archives share chunks.
    downloads: Mutex<BTreeMap<Namespace, Arc<tokio::sync::Mutex<()>>>>,
}

/// The code of one attempt.
#[derive(Clone)]
pub struct AttemptCode {
    cache: CodeCache,
    attempt: AttemptId,
    namespace: Namespace,
    digest: Digest,
}

impl CodeCache {
    /// Creates a cache in a folder, which need not exist.
    pub fn new(folder: PathBuf, coordinators: Vec<CodeLink>) -> Self {
        Self::with_sources(folder, coordinators.into_iter().map(|link| Box::new(link) as _).collect())
    }

    /// Creates a cache that reaches the coordinators in any way.
    pub fn with_sources(folder: PathBuf, coordinators: Vec<Box<dyn CodeSource>>) -> Self {
        Self(Arc::new(Inner { folder, coordinators, downloads: Mutex::default() }))
    }
}

impl AttemptCode {
    /// Returns `None` for a workload without code.
    pub fn of(order: &LaunchOrder, cache: Option<&CodeCache>) -> Result<Option<Self>, CodeError> {
        let Some(digest) = &order.spec.code else { return Ok(None) };
        Ok(Some(Self {
            cache: cache.cloned().ok_or_else(|| CodeError::Unavailable("this agent has no coordinators".into()))?,
            attempt: order.attempt,
            namespace: order.key.namespace.clone(),
            digest: digest.parse().map_err(|_| CodeError::Gone)?,
        }))
    }

    fn path(&self, digest: Digest) -> PathBuf {
        self.cache.0.folder.join(format!("{}.{}", self.namespace, digest.hex()))
    }

    /// Reads a content from the cache. A damaged one is deleted, so that the next try fetches it again. Blocks.
    pub fn read(&self, digest: Digest) -> io::Result<Vec<u8>> {
        let content = fs::read(self.path(digest))?;
        if Digest::of(&content) != digest {
            fs::remove_file(self.path(digest))?;
            return Err(io::Error::other("the agent's copy was damaged"));
        }
        Ok(content)
    }

    /// Makes sure that the cache has all chunks, and returns their index. `waits` is told why that takes a while.
    pub async fn fetch<F: Future>(&self, waits: impl Fn(String) -> F) -> Result<Index, CodeError> {
        if let Some((index, missing)) = self.cached().await
            && missing.is_empty()
        {
            return Ok(index);
        }
        waits("its code".into()).await;
        let began = Instant::now();
        let mut backoff = Backoff::new();
        loop {
            match Box::pin(self.download()).await {
                Err(CodeError::Unavailable(why)) if began.elapsed() < PATIENCE => {
                    drop(waits(format!("its code: {why}")).await)
                }
                done => return done,
            }
            backoff.wait().await;
        }
    }

    /// Returns the index if the cache has it, and the positions of the missing chunks. The others count as used now.
    async fn cached(&self) -> Option<(Index, Vec<u32>)> {
        let code = self.clone();
        let look = move || {
            let index = Index::parse(&code.read(code.digest).ok()?).ok()?;
            let touch = |digest| {
                let file = File::open(code.path(digest))?;
                file.set_modified(SystemTime::now()).and_then(|()| file.metadata())
            };
            touch(code.digest).ok()?;
            let mut seen = BTreeSet::new();
            let mut is_missing = |chunk: &Chunk| {
                seen.insert(chunk.digest) && !touch(chunk.digest).is_ok_and(|file| file.len() == chunk.size as u64)
            };
            let missing = (0..).zip(&index.chunks).filter(|(_, chunk)| is_missing(chunk)).map(|(at, _)| at).collect();
            Some((index, missing))
        };
        tokio::task::spawn_blocking(look).await.ok()?
    }

    /// Tries each coordinator, the nearest first.
    async fn download(&self) -> Result<Index, CodeError> {
        let Inner { folder, coordinators, downloads } = &*self.cache.0;
        let turn =
            downloads.lock().expect("no holder of this lock panics").entry(self.namespace.clone()).or_default().clone();
        let _turn = turn.lock().await;
        if let Some((index, missing)) = self.cached().await
            && missing.is_empty()
        {
            return Ok(index);
        }
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        let folder = folder.clone();
        tokio::task::spawn_blocking(move || evict(&folder, MAX_CACHE)).await.map_err(io::Error::other)??;
        let mut connections: FuturesUnordered<_> = coordinators.iter().map(|source| source.connect()).collect();
        let mut failure = "no coordinator is configured".to_owned();
        while let Some(connection) = connections.next().await {
            failure = match connection {
                Ok(connection) => match self.download_over(&connection).await {
                    Err(CodeError::Unavailable(why)) => why,
                    done => return done,
                },
                Err(error) => format!("a coordinator does not respond: {error}"),
            };
        }
        Err(CodeError::Unavailable(failure))
    }

    async fn download_over(&self, connection: &Connection) -> Result<Index, CodeError> {
        self.download_one(connection, None, self.digest).await?;
        let (index, missing) = self.cached().await.ok_or_else(|| io::Error::other("its index can't be read"))?;
        let count = missing.len();
        let chunks =
            stream::iter(missing).map(|at| self.download_one(connection, Some(at), index.chunks[at as usize].digest));
        chunks.buffer_unordered(PARALLEL_CHUNKS).try_collect::<()>().await?;
        tracing::info!(attempt = %self.attempt, chunks = count, "fetched code");
        Ok(index)
    }

    async fn download_one(&self, connection: &Connection, chunk: Option<u32>, digest: Digest) -> Result<(), CodeError> {
        let content = match request_code(connection, &CodeRequest::Fetch { attempt: self.attempt, chunk }).await {
            Ok(CodeAnswer::Content(content)) if Digest::of(&content) == digest => content,
            Ok(CodeAnswer::Gone) => return Err(CodeError::Gone),
            Ok(CodeAnswer::Failed(why)) => return Err(CodeError::Unavailable(why)),
            Ok(_) => return Err(CodeError::Unavailable("a coordinator has sent other code".into())),
            Err(error) => return Err(CodeError::Unavailable(error.to_string())),
        };
        let path = self.path(digest);
        let write =
            move || atomic_file::replace_with(&path, 0o666, Durability::Unsynced, |file| file.write_all(&content));
        Ok(tokio::task::spawn_blocking(write).await.map_err(io::Error::from)??)
    }
}

/// Deletes the least recently used files above a size.
fn evict(folder: &Path, max_bytes: u64) -> io::Result<()> {
    let describe = |entry: fs::DirEntry| {
        let file = entry.metadata().ok()?;
        Some((file.modified().ok()?.elapsed().unwrap_or_default(), file.len(), entry.path()))
    };
    let mut files = Vec::from_iter(fs::read_dir(folder)?.flatten().filter_map(describe));
    files.sort_unstable();
    let mut total = 0;
    for (age, size, path) in files {
        total += size;
        if total > max_bytes && age > IN_USE {
            let _ = fs::remove_file(path);
        }
    }
    Ok(())
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn eviction_spares_recent_contents() {
        let folder = tempfile::tempdir().unwrap();
        for minutes in [0, 1, 20, 30] {
            let file = File::create(folder.path().join(minutes.to_string())).unwrap();
            file.set_len(10).unwrap();
            file.set_modified(SystemTime::now() - Duration::from_secs(minutes * 60)).unwrap();
        }
        let left =
            |max_bytes| evict(folder.path(), max_bytes).and_then(|()| fs::read_dir(folder.path())).unwrap().count();
        assert_eq!([left(40), left(30), left(0)], [4, 3, 2]);
    }
}
