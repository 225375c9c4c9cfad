//! Names for archives, for clients that do not name an upload by the digest of its content, such as Ray's.
//!
//! An alias is written to a majority and read from a majority, so every replica sees the last one that was confirmed.
//! It does not keep its archive from expiring.

use std::time::SystemTime;

use code_archive::{Digest, Index};
use futures_util::StreamExt;
use protocol::code::{CodeAnswer, CodeRequest, ContentKind};
use protocol::ids::Namespace;

use super::{CodeError, CodeStore, Location};

/// The archive that a name points to. If replicas disagree, the higher version wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Alias {
    /// The time of the upload in milliseconds, raised if necessary to exceed the previous version.
    pub(super) version: u64,
    pub(super) index: Digest,
}

impl Alias {
    pub(super) fn parse(bytes: &[u8]) -> Option<Self> {
        let (version, index) = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split_once(' ')?;
        Some(Self { version: version.parse().ok()?, index: index.parse().ok()? })
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        format!("{} {}\n", self.version, self.index).into_bytes()
    }
}

impl Location {
    pub(super) fn alias(namespace: &Namespace, name: &str) -> Self {
        Self { namespace: namespace.clone(), kind: ContentKind::Alias, digest: Digest::of(name.as_bytes()) }
    }
}

impl CodeStore {
    /// Makes a name stand for a stored archive, instead of any other.
    pub async fn set_alias(&self, namespace: &Namespace, name: &str, index: Digest) -> Result<(), CodeError> {
        let now = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_millis() as u64);
        // The clocks of replicas may differ.
        let least = self.read_alias(namespace, name).await?.map_or(0, |earlier| earlier.version.saturating_add(1));
        self.write_alias(namespace, name, Alias { version: now.max(least), index }).await
    }

    /// Returns the complete archive that a name stands for, and restarts the time until both expire.
    pub async fn resolve(&self, namespace: &Namespace, name: &str) -> Result<Index, CodeError> {
        let alias = self.read_alias(namespace, name).await?.ok_or(CodeError::Gone)?;
        self.confirm(namespace, alias.index).await?;
        self.write_alias(namespace, name, alias).await?;
        self.index(namespace, alias.index).await
    }

    async fn write_alias(&self, namespace: &Namespace, name: &str, alias: Alias) -> Result<(), CodeError> {
        self.0.store.put_alias(&Location::alias(namespace, name), alias).await?;
        self.copy(CodeRequest::Alias { namespace: namespace.clone(), name: name.into(), alias: alias.to_bytes() }).await
    }

    async fn read_alias(&self, namespace: &Namespace, name: &str) -> Result<Option<Alias>, CodeError> {
        let location = Location::alias(namespace, name);
        let mut newest = match self.0.store.get(&location).await {
            Err(CodeError::Gone) => None,
            found => Alias::parse(&found?),
        };
        if self.copies() == 1 {
            return Ok(newest);
        }
        let Location { namespace, kind, digest } = location;
        let mut answers = self.0.peers.ask_all(CodeRequest::Get { namespace, kind, digest: digest.to_string() });
        let mut stores = 1;
        let mut failure = String::new();
        while stores < self.copies() {
            match answers.next().await {
                Some(CodeAnswer::Content(content)) => {
                    stores += 1;
                    newest = newest.max(Alias::parse(&content));
                }
                Some(CodeAnswer::Gone) => stores += 1,
                Some(CodeAnswer::Failed(reason)) => failure = reason,
                Some(_) => {}
                None => return Err(CodeError::Peers(failure)),
            }
        }
        Ok(newest)
    }
}
