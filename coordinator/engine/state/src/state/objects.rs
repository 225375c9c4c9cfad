//! The ConfigMaps and Services that clients store by themselves. Each attempt gets a copy of those that its manifest
//! uses, as they are when it is bound.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use protocol::api::ClientMetadata;
use protocol::ids::{LogIndex, Namespace, PoolName, Uid, UnixMs};
use protocol::workload::{Companion, CompanionKind};
use record::Record;

use super::codec::stored_map;

/// The most bytes of one namespace.
pub const MAX_OBJECT_BYTES_OF_NAMESPACE: u64 = 64 << 20;
/// The most bytes of all namespaces.
pub const MAX_OBJECT_BYTES: u64 = 256 << 20;
/// The size that a smaller object counts as, which also limits their number.
const LEAST_BYTES: u64 = 4096;

/// All stored objects. Clones share their memory.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(check = StoredObjects::indexed)]
pub struct StoredObjects {
    /// By `KIND/NAMESPACE/NAME`.
    #[n(with = by_key)]
    by_key: OrdMap<String, Arc<StoredObject>>,
    /// The last log entry that deleted one. Watches can't continue from before it.
    pub last_deletion: LogIndex,
    #[n(skip)]
    by_owner: OrdSet<(Uid, String)>,
    #[n(skip)]
    bytes: OrdMap<Namespace, u64>,
    /// The number of objects by namespace and pool, which decide who may see them.
    #[n(skip)]
    by_scope: OrdMap<(Namespace, Option<PoolName>), u64>,
}

/// A ConfigMap or a Service.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct StoredObject {
    /// The part that its client has written.
    pub written: WrittenObject,
    /// The pool of a writer who may use only some pools of the namespace. Workloads of other pools don't get it.
    pub pool: Option<PoolName>,
    /// When it was created.
    pub created_at: UnixMs,
    /// When it was last changed.
    pub changed_at: UnixMs,
    /// The log entry that created it.
    pub created: LogIndex,
    /// The log entry that last changed it.
    pub version: LogIndex,
}

/// An object as the API has read it.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct WrittenObject {
    /// Its namespace.
    pub namespace: Namespace,
    /// Its ID.
    pub uid: Uid,
    /// Its kind, name, content and digest.
    pub companion: Companion,
    /// Its metadata.
    pub metadata: Arc<ClientMetadata>,
    /// The selector of a Service.
    pub selector: BTreeMap<String, String>,
    /// True for a Service that can be reached from outside its cluster. Only serving workloads get it.
    pub is_exposed: bool,
    /// Its only owner. If that is a workload, it is deleted with it.
    pub owner: Option<Uid>,
}

impl WrittenObject {
    fn key(&self) -> String {
        key(self.companion.kind, &self.namespace, &self.companion.name)
    }

    /// Returns the size of its content.
    pub(crate) fn content_bytes(&self) -> usize {
        self.companion.content.as_ref().map_or(0, |text| text.len())
    }

    /// Returns the size that counts against the limits.
    pub(crate) fn stored_bytes(&self) -> u64 {
        (self.content_bytes() as u64 + self.metadata.bytes()).max(LEAST_BYTES)
    }
}

fn key(kind: CompanionKind, namespace: &Namespace, name: &str) -> String {
    format!("{kind:?}/{namespace}/{name}")
}

impl StoredObjects {
    fn indexed(mut self) -> Result<Self, &'static str> {
        for (key, object) in std::mem::take(&mut self.by_key) {
            if key != object.written.key() {
                return Err("an object is stored under another name than its own");
            }
            self.insert(object);
        }
        Ok(self)
    }

    /// Returns an object.
    pub fn get(&self, kind: CompanionKind, namespace: &Namespace, name: &str) -> Option<&Arc<StoredObject>> {
        self.by_key.get(&key(kind, namespace, name))
    }

    /// Returns the objects of a kind in one namespace or all, each with a key by which they are sorted.
    pub fn all<'a>(
        &'a self,
        kind: CompanionKind,
        namespace: Option<&Namespace>,
    ) -> impl Iterator<Item = (&'a String, &'a Arc<StoredObject>)> + use<'a> {
        let prefix = namespace.map_or_else(|| format!("{kind:?}/"), |namespace| key(kind, namespace, ""));
        self.by_key.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&prefix))
    }

    /// Returns each object that differs from an earlier state, as it was and as it is.
    pub fn changes_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = [Option<&'a Arc<StoredObject>>; 2]> {
        earlier.by_key.diff(&self.by_key).map(|item| match item {
            DiffItem::Add(_, new) => [None, Some(new)],
            DiffItem::Update { old, new } => [Some(old.1), Some(new.1)],
            DiffItem::Remove(_, old) => [Some(old), None],
        })
    }

    /// Returns true if there are none.
    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// Returns the namespaces that have objects, once for each pool of those.
    pub fn scopes(&self) -> impl Iterator<Item = &(Namespace, Option<PoolName>)> {
        self.by_scope.keys()
    }

    /// Returns true if this many more bytes are within the limits.
    pub(crate) fn has_room(&self, namespace: &Namespace, added: u64) -> bool {
        let own = self.bytes.get(namespace).copied().unwrap_or(0);
        added == 0
            || (own + added <= MAX_OBJECT_BYTES_OF_NAMESPACE
                && self.bytes.values().sum::<u64>() + added <= MAX_OBJECT_BYTES)
    }

    pub(crate) fn insert(&mut self, object: Arc<StoredObject>) {
        let key = object.written.key();
        self.take(&key);
        *self.bytes.entry(object.written.namespace.clone()).or_default() += object.written.stored_bytes();
        self.by_owner.extend(object.written.owner.map(|owner| (owner, key.clone())));
        *self.by_scope.entry((object.written.namespace.clone(), object.pool.clone())).or_default() += 1;
        self.by_key.insert(key, object);
    }

    fn take(&mut self, key: &str) {
        let Some(object) = self.by_key.remove(key) else { return };
        let written = &object.written;
        let rest = self.bytes.remove(&written.namespace).unwrap_or(0).saturating_sub(written.stored_bytes());
        self.bytes.extend((rest > 0).then(|| (written.namespace.clone(), rest)));
        let scope = (written.namespace.clone(), object.pool.clone());
        if let Some(count @ 2..) = self.by_scope.remove(&scope) {
            self.by_scope.insert(scope, count - 1);
        }
        written.owner.and_then(|owner| self.by_owner.remove(&(owner, key.to_owned())));
    }

    pub(crate) fn remove(&mut self, object: &WrittenObject, at: LogIndex) {
        self.take(&object.key());
        self.last_deletion = at;
    }

    /// Returns the objects that name this owner.
    pub(crate) fn owned_by(&self, owner: Uid) -> Vec<Arc<StoredObject>> {
        let keys = self.by_owner.range((owner, String::new())..).take_while(|(uid, _)| *uid == owner);
        keys.filter_map(|(_, key)| self.by_key.get(key).cloned()).collect()
    }
}

stored_map!(by_key, String, Arc<StoredObject>);
