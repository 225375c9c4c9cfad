//! Messages about uploaded code, whose format is in the crate `code-archive`. They have connections of their own, so that
//! a transfer never delays Raft or a lease. Each stream carries one request and its answer.

use record::Record;
use serde::{Deserialize, Serialize};

use crate::ids::{AttemptId, Namespace};

/// Begins a `spec.code` that has been uploaded.
pub const DIGEST_PREFIX: &str = "sha256:";

/// The kinds of stored contents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Record)]
pub enum ContentKind {
    /// The list of an archive's chunks.
    Index,
    /// A part of an archive.
    Chunk,
    /// A name for an archive. It is stored under the digest of the name.
    Alias,
}

/// A request to a coordinator replica. Agents may send only `Fetch`.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub enum CodeRequest {
    /// Store an index, which keeps its chunks from expiring. The answer is `Missing`.
    Register {
        /// The namespace that it belongs to.
        namespace: Namespace,
        /// Its text.
        index: Vec<u8>,
    },
    /// Store a chunk.
    Put {
        /// The namespace that it belongs to.
        namespace: Namespace,
        /// Its content.
        chunk: Vec<u8>,
    },
    /// Send a content that this very replica has.
    Get {
        /// The namespace that it belongs to.
        namespace: Namespace,
        /// Its kind.
        kind: ContentKind,
        /// Its digest.
        digest: String,
    },
    /// Send a part of the code of an attempt that lives in the agent's cluster.
    Fetch {
        /// The attempt.
        attempt: AttemptId,
        /// The position of a chunk, or `None` for the index.
        chunk: Option<u32>,
    },
    /// Store an alias, unless this replica has a newer one. The answer is `Stored`.
    Alias {
        /// The namespace that it belongs to.
        namespace: Namespace,
        /// The name.
        name: String,
        /// Its text, with a version and the digest of an index.
        alias: Vec<u8>,
    },
}

/// The answer to a [`CodeRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub enum CodeAnswer {
    /// The positions of the chunks that this replica lacks.
    Missing(Vec<u32>),
    /// The chunk is durable.
    Stored,
    /// The requested content.
    Content(Vec<u8>),
    /// The content is not stored.
    Gone,
    /// The request failed for this reason, and may be repeated.
    Failed(String),
}

/// The response of the HTTP API to an index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upload {
    /// The value for `spec.code`.
    pub digest: String,
    /// The digests of the chunks that have to be uploaded first.
    pub missing: Vec<String>,
}
