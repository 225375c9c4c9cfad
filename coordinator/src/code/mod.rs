//! Uploaded code. It is kept outside the Raft log, by namespace and digest.
//!
//! Without a bucket, each replica has a store on its disk. A chunk counts as stored once a majority has it, any replica
//! can provide it by asking the others, and `upkeep` copies the code of unfinished workloads to all of them.

mod aliases;
mod bucket;
mod peers;
mod store;
#[cfg(test)]
mod tests;
mod upkeep;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use code_archive::{BadIndex, Chunk, Digest, Index};
use futures_util::StreamExt;
use protocol::code::{CodeAnswer, CodeRequest, ContentKind};
use protocol::ids::Namespace;
use protocol::quic::CodeLink;
use protocol::resources::Span;

use crate::handle::{Handle, ReadError};
use aliases::Alias;
pub use bucket::{BadBucket, Bucket};
use peers::Peers;
use store::Store;
pub use store::{FOLDER, Location, RESERVE, delete_unfinished};
pub use upkeep::{in_use, index_of, indexes_of};

/// How long a registration waits for replicas whose answers could change its result.
const PEER_TIME: Duration = Duration::from_secs(3);

/// The settings of the store. They should be the same on all replicas.
#[derive(Debug, Clone)]
pub struct CodeSettings {
    /// The bucket that all replicas share, instead of their disks.
    pub bucket: Option<Bucket>,
    /// The most bytes of all namespaces.
    pub max_bytes: u64,
    /// The most bytes of one namespace.
    pub max_bytes_of_namespace: u64,
    /// How long code is kept that no unfinished workload uses.
    pub expiry: Span,
}

impl Default for CodeSettings {
    fn default() -> Self {
        Self { bucket: None, max_bytes: 4 << 30, max_bytes_of_namespace: 2 << 30, expiry: Span(14 * 86_400_000) }
    }
}

/// A limit on stored code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CodeLimit {
    /// That of one namespace.
    Namespace,
    /// That of all namespaces.
    Store,
    /// The free space of a replica's disk.
    Disk,
}

impl CodeLimit {
    fn place(self) -> &'static str {
        match self {
            Self::Namespace => "its namespace",
            Self::Store => "the store",
            Self::Disk => "a coordinator's disk, which keeps 1 GiB free for its own data,",
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Namespace => "raise --max-code-of-namespace",
            Self::Store => "raise --max-code",
            Self::Disk => "enlarge it",
        }
    }
}

/// The reason why code can't be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum CodeError {
    /// The index is invalid.
    #[error(transparent)]
    Index(#[from] BadIndex),
    /// A limit is reached.
    #[error(
        "the code needs {} MiB more, and {} has {} MiB left: delete workloads that wait with old code, upload less, or have \
         an administrator {}", .needed.div_ceil(1 << 20), .limit.place(), .left >> 20, .limit.remedy()
    )]
    Full {
        /// The bytes that are not stored yet.
        needed: u64,
        /// The bytes that are left.
        left: u64,
        /// The place that is full.
        limit: CodeLimit,
    },
    /// No replica has the content.
    #[error("it is not stored, or has expired")]
    Gone,
    /// Too few replicas have responded.
    #[error("too few coordinators can store or provide code: {0}")]
    Peers(String),
    /// The state can't be read.
    #[error(transparent)]
    State(#[from] ReadError),
    /// The disk or the bucket has failed.
    #[error("the store for code: {0}")]
    Store(#[from] object_store::Error),
}

/// The code of all namespaces, as one replica sees it. It is cheap to clone.
#[derive(Clone)]
pub struct CodeStore(Arc<Inner>);

struct Inner {
    store: Store,
    peers: Peers,
    handle: Handle,
    expiry: Span,
}

impl std::fmt::Debug for CodeStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("CodeStore")
    }
}

impl CodeStore {
    /// Opens the store of a replica. `peers` lead to the others.
    pub fn open(
        settings: CodeSettings,
        data_dir: &Path,
        handle: Handle,
        peers: Vec<CodeLink>,
    ) -> Result<Self, CodeError> {
        let expiry = settings.expiry;
        Ok(Self(Arc::new(Inner { store: Store::open(settings, data_dir)?, peers: Peers::new(peers), handle, expiry })))
    }

    /// Returns true if the contents are in a bucket.
    pub fn is_shared(&self) -> bool {
        self.0.store.is_shared()
    }

    /// Returns the number of stores that must have a chunk.
    fn copies(&self) -> usize {
        if self.is_shared() { 1 } else { self.0.peers.len().div_ceil(2) + 1 }
    }

    /// Begins or repeats an upload, and returns the chunks that are not stored safely.
    pub async fn register(&self, namespace: &Namespace, index: &Index) -> Result<BTreeSet<Chunk>, CodeError> {
        self.missing(namespace, index, self.copies()).await
    }

    /// Checks that an archive is complete, and restarts the time until it expires.
    pub async fn confirm(&self, namespace: &Namespace, digest: Digest) -> Result<(), CodeError> {
        let index = self.index(namespace, digest).await?;
        if self.missing(namespace, &index, 1).await?.is_empty() { Ok(()) } else { Err(CodeError::Gone) }
    }

    /// Registers an index with all replicas, and returns the chunks that have fewer copies.
    async fn missing(&self, namespace: &Namespace, index: &Index, copies: usize) -> Result<BTreeSet<Chunk>, CodeError> {
        let mut lacking = vec![0; index.chunks.len()];
        self.register_here(namespace, index).await?.into_iter().for_each(|position| lacking[position as usize] += 1);
        let request = CodeRequest::Register { namespace: namespace.clone(), index: index.to_bytes() };
        let mut answers = Box::pin(self.0.peers.ask_all(request).take_until(tokio::time::sleep(PEER_TIME)));
        let mut stores = 1;
        let mut failure = "they do not respond".to_owned();
        // Any replica may be sweeping a shared store, and tells the result of that.
        let is_missing =
            |lacking: usize, stores: usize| if self.is_shared() { lacking > 0 } else { stores - lacking < copies };
        while self.is_shared() || stores < self.copies() || lacking.iter().any(|count| is_missing(*count, stores)) {
            match answers.next().await {
                Some(CodeAnswer::Missing(positions)) => {
                    stores += 1;
                    for position in BTreeSet::from_iter(positions) {
                        lacking.get_mut(position as usize).into_iter().for_each(|count| *count += 1);
                    }
                }
                Some(CodeAnswer::Failed(reason)) => failure = reason,
                Some(_) => {}
                None => break,
            }
        }
        if stores < self.copies() {
            return Err(CodeError::Peers(failure));
        }
        let missing = index.chunks.iter().zip(lacking).filter(|(_, count)| is_missing(*count, stores));
        Ok(missing.map(|(chunk, _)| *chunk).collect())
    }

    async fn register_here(&self, namespace: &Namespace, index: &Index) -> Result<Vec<u32>, CodeError> {
        match self.0.store.register(namespace, index).await {
            Err(CodeError::Full { limit, .. }) => {
                self.make_room((limit == CodeLimit::Namespace).then_some(namespace)).await?;
                self.0.store.register(namespace, index).await
            }
            registered => registered,
        }
    }

    /// Stores a chunk, and returns once it would survive the loss of a replica.
    pub async fn put(&self, namespace: &Namespace, chunk: Bytes) -> Result<(), CodeError> {
        self.0.store.put(namespace, ContentKind::Chunk, chunk.clone()).await?;
        self.copy(CodeRequest::Put { namespace: namespace.clone(), chunk: chunk.into() }).await
    }

    /// Has the other replicas store what this one has, and returns once there are enough copies.
    async fn copy(&self, request: CodeRequest) -> Result<(), CodeError> {
        if self.copies() == 1 {
            return Ok(());
        }
        let mut answers = self.0.peers.ask_all(request);
        let mut stores = 1;
        let mut failure = String::new();
        while stores < self.copies() {
            match answers.next().await {
                Some(CodeAnswer::Stored) => stores += 1,
                Some(CodeAnswer::Failed(reason)) => failure = reason,
                Some(_) => {}
                None => return Err(CodeError::Peers(failure)),
            }
        }
        Ok(())
    }

    /// Reads a content, from another replica if this one lacks it.
    pub async fn get(&self, location: &Location) -> Result<Bytes, CodeError> {
        let mut error = match self.0.store.get(location).await {
            Err(error) if !self.is_shared() => error,
            found => return found,
        };
        let Location { namespace, kind, digest } = location.clone();
        let mut answers = self.0.peers.ask_all(CodeRequest::Get { namespace, kind, digest: digest.to_string() });
        while let Some(answer) = answers.next().await {
            match answer {
                CodeAnswer::Content(content) if Digest::of(&content) == digest => return Ok(content.into()),
                CodeAnswer::Failed(reason) => error = CodeError::Peers(reason),
                _ => {}
            }
        }
        Err(error)
    }

    /// Reads the index of an archive.
    pub async fn index(&self, namespace: &Namespace, digest: Digest) -> Result<Index, CodeError> {
        Ok(Index::parse(&self.get(&Location::index(namespace, digest)).await?)?)
    }

    /// Answers another replica.
    pub(crate) async fn answer_peer(&self, request: CodeRequest) -> Result<CodeAnswer, CodeError> {
        match request {
            CodeRequest::Register { namespace, index } => {
                self.register_here(&namespace, &Index::parse(&index)?).await.map(CodeAnswer::Missing)
            }
            CodeRequest::Put { namespace, chunk } => {
                self.0.store.put(&namespace, ContentKind::Chunk, chunk.into()).await.map(|()| CodeAnswer::Stored)
            }
            CodeRequest::Get { namespace, kind, digest } => {
                let location = Location { namespace, kind, digest: digest.parse().map_err(|_| CodeError::Gone)? };
                Ok(CodeAnswer::Content(self.0.store.get(&location).await?.into()))
            }
            CodeRequest::Alias { namespace, name, alias } => {
                let Some(alias) = Alias::parse(&alias) else {
                    return Ok(CodeAnswer::Failed("the alias has an unknown format".into()));
                };
                self.0.store.put_alias(&Location::alias(&namespace, &name), alias).await.map(|()| CodeAnswer::Stored)
            }
            CodeRequest::Fetch { .. } => Ok(CodeAnswer::Failed("only agents run attempts".into())),
        }
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.0.handle
    }
}
