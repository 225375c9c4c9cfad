//! The contents of the ConfigMaps and Services that come with workloads, each once for its namespace.
//!
//! A content is kept for an hour after it was last sent, and for as long as a workload that may still run uses it.
//! So a submission may leave out a content that was sent recently: it will still be there when that is applied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::ids::{Namespace, UnixMs};
use protocol::workload::Companion;
use record::Record;

use super::State;

/// How long a content is kept without a workload, in ms.
const KEPT_MS: u64 = 3_600_000;
/// The time between two searches for unused contents, in ms. Each looks at all workloads.
const SWEEP_MS: u64 = 600_000;
/// The most bytes of one namespace, and of all.
const MAX_BYTES: (u64, u64) = (64 << 20, 256 << 20);
/// The size that a smaller content counts as, which also limits their number.
const LEAST_BYTES: u64 = 4096;

/// The stored contents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(name = "StoredContents")]
pub struct Contents {
    by_namespace: BTreeMap<Namespace, Arc<NamespaceContents>>,
    /// The time of the next search for unused contents.
    next_sweep: UnixMs,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
struct NamespaceContents {
    by_digest: BTreeMap<String, Content>,
    /// The sum of their [`size`].
    bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Record)]
struct Content {
    text: Arc<String>,
    sent_at: UnixMs,
}

fn size(text: &str) -> u64 {
    (text.len() as u64).max(LEAST_BYTES)
}

impl Contents {
    fn find(&self, namespace: &Namespace, digest: &str) -> Option<&Content> {
        self.by_namespace.get(namespace)?.by_digest.get(digest)
    }

    /// Returns a content.
    pub fn get(&self, namespace: &Namespace, digest: &str) -> Option<&Arc<String>> {
        self.find(namespace, digest).map(|content| &content.text)
    }

    /// Returns true if a submission that is proposed now can leave this content out.
    pub fn will_have(&self, namespace: &Namespace, digest: &str, now: UnixMs) -> bool {
        self.find(namespace, digest).is_some_and(|content| now < content.sent_at.plus(KEPT_MS / 2))
    }

    /// Moves the contents of these objects here. If they exceed a limit, it changes nothing.
    pub(crate) fn take(
        &mut self,
        namespace: &Namespace,
        objects: &mut [Companion],
        now: UnixMs,
    ) -> Result<(), ContentsFull> {
        let new = objects.iter().filter(|object| self.find(namespace, &object.digest).is_none());
        let added: u64 = new.flat_map(|object| &object.content).map(|text| size(text)).sum();
        let own = self.by_namespace.get(namespace).map_or(0, |contents| contents.bytes);
        let all = || self.by_namespace.values().map(|contents| contents.bytes).sum::<u64>();
        if added > 0 && (own + added > MAX_BYTES.0 || all() + added > MAX_BYTES.1) {
            return Err(ContentsFull);
        }
        for object in objects {
            let Some(text) = object.content.take() else { continue };
            let contents = Arc::make_mut(self.by_namespace.entry(namespace.clone()).or_default());
            contents.bytes += size(&text);
            let before = contents.by_digest.insert(object.digest.clone(), Content { text, sent_at: now });
            contents.bytes -= before.map_or(0, |before| size(&before.text));
        }
        Ok(())
    }

    /// Moves the contents of an attempt's copies here. A binding can't be refused for their size. Instead, changes
    /// to the originals are refused while [`Self::is_overfull`].
    pub(crate) fn keep(&mut self, namespace: &Namespace, copies: &mut [Companion]) {
        for copy in copies {
            let Some(text) = copy.content.take().filter(|_| self.find(namespace, &copy.digest).is_none()) else {
                continue;
            };
            let contents = Arc::make_mut(self.by_namespace.entry(namespace.clone()).or_default());
            contents.bytes += size(&text);
            contents.by_digest.insert(copy.digest.clone(), Content { text, sent_at: UnixMs(0) });
        }
    }

    /// Returns true if copies have taken a namespace to twice its limit.
    pub(crate) fn is_overfull(&self, namespace: &Namespace) -> bool {
        self.by_namespace.get(namespace).is_some_and(|contents| contents.bytes > 2 * MAX_BYTES.0)
    }
}

impl State {
    /// Drops unused contents, if it is time for that.
    pub(crate) fn sweep_contents(&mut self) {
        if self.contents.by_namespace.is_empty() || self.now < self.contents.next_sweep {
            return;
        }
        let live = self.workloads.values().filter(|workload| workload.may_run_again());
        let used = live.flat_map(|w| {
            let copies = w.live_attempt().into_iter().flat_map(|attempt| &attempt.copied_objects);
            w.spec.objects.iter().chain(copies).map(|object| (&w.key.namespace, &object.digest))
        });
        let used: BTreeSet<(&Namespace, &String)> = used.collect();
        self.contents.by_namespace.retain(|namespace, contents| {
            let contents = Arc::make_mut(contents);
            contents.by_digest.retain(|digest, content| {
                self.now < content.sent_at.plus(KEPT_MS) || used.contains(&(namespace, digest))
            });
            contents.bytes = contents.by_digest.values().map(|content| size(&content.text)).sum();
            !contents.by_digest.is_empty()
        });
        self.contents.next_sweep = self.now.plus(SWEEP_MS);
    }
}

/// The contents would exceed a limit.
#[derive(Debug, thiserror::Error)]
#[error(
    "ConfigMaps and Services of workloads may take {} MiB in a namespace and {} MiB in all: let workloads share them, \
     create them in the clusters, or wait until others have ended",
    MAX_BYTES.0 >> 20,
    MAX_BYTES.1 >> 20
)]
pub(crate) struct ContentsFull;
