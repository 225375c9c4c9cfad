//! A change of a workload, and its line in a watch.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use engine::state::Workload;
use protocol::ids::{LogIndex, PoolName, Uid, WorkloadKey};

use super::batch::Entries;
use crate::client::Client;
use crate::objects::{self, WorkloadCopy};
use crate::{Api, kubernetes, watch};

#[derive(Debug)]
pub(super) enum EventKind {
    Added(Box<WorkloadCopy>),
    Modified(Box<WorkloadCopy>),
    /// The last state and the pool, as far as they are known.
    Deleted(Option<Box<WorkloadCopy>>, Option<PoolName>),
}

impl EventKind {
    pub(super) fn deleted(last: Option<Arc<Workload>>, pool: Option<PoolName>) -> Self {
        Self::Deleted(last.map(|last| Box::new(WorkloadCopy::archived(last, None))), pool)
    }
}

/// An event. Its text is created once, when the first watch needs it.
#[derive(Debug)]
pub struct WorkloadEvent {
    /// The position of the change in the log.
    pub position: LogIndex,
    /// The position of the first change that it stands for. The states in between are not kept.
    pub first: LogIndex,
    /// True if other workloads have changed at its position too.
    pub(super) is_shared: bool,
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    pub(super) kind: EventKind,
    /// The lines for other programs, and for Kubernetes clients.
    lines: [OnceLock<Arc<str>>; 2],
}

impl WorkloadEvent {
    pub(super) fn new(entries: Entries, key: WorkloadKey, uid: Uid, kind: EventKind) -> Self {
        let Entries { first, last: position, is_shared } = entries;
        Self { position, first, is_shared, key, uid, kind, lines: Default::default() }
    }

    /// Returns its type for a watch that has reported everything up to `since`.
    pub fn type_after(&self, since: LogIndex) -> &'static str {
        match &self.kind {
            // The event may combine a creation that the client knows with a later change.
            EventKind::Added(copy) if copy.workload.created <= since && since < self.position => "MODIFIED",
            EventKind::Added(_) => "ADDED",
            EventKind::Modified(_) => "MODIFIED",
            EventKind::Deleted(..) => "DELETED",
        }
    }

    fn copy_and_pool(&self) -> (Option<&WorkloadCopy>, Option<&PoolName>) {
        match &self.kind {
            EventKind::Added(copy) | EventKind::Modified(copy) => (Some(copy), Some(&copy.workload.pool)),
            EventKind::Deleted(copy, pool) => (copy.as_deref(), pool.as_ref()),
        }
    }

    pub(crate) fn parent_key(&self) -> Option<WorkloadKey> {
        self.copy_and_pool().0?.workload.parent_key()
    }

    /// Returns true if the request's user may see the workload.
    pub fn is_visible(&self, api: &Api) -> bool {
        let (namespace, pool) = (&self.key.namespace, self.copy_and_pool().1);
        api.tenant().is_none_or(|tenant| tenant.with_state(|state| tenant.sees_in(&state.pools, namespace, pool)))
    }

    /// Returns the workload as the request may see it. It is borrowed if nothing is hidden.
    pub fn copy_for(&self, api: &Api) -> Option<Cow<'_, WorkloadCopy>> {
        let copy = self.copy_and_pool().0?;
        let may_hide = api.client().is_before_level_8() || api.tenant().is_some();
        let shown = may_hide.then(|| copy.clone().shown_to(api)).filter(WorkloadCopy::hides_something);
        Some(shown.map_or(Cow::Borrowed(copy), Cow::Owned))
    }

    /// Returns the line for a watch that has reported everything up to `since`, or `None` if the workload is
    /// another tenant's.
    pub fn line_for(&self, api: &Api, since: LogIndex) -> Option<Arc<str>> {
        self.is_visible(api).then_some(())?;
        let (copy, event, is_kubernetes) =
            (self.copy_for(api), self.type_after(since), api.client() == Client::Kubernetes);
        let write = || self.line(event, copy.as_deref(), is_kubernetes);
        let is_common = !matches!(copy, Some(Cow::Owned(_))) && event == self.type_after(LogIndex(0));
        Some(if is_common { self.lines[usize::from(is_kubernetes)].get_or_init(write).clone() } else { write() })
    }

    fn line(&self, event: &str, copy: Option<&WorkloadCopy>, is_kubernetes: bool) -> Arc<str> {
        let deleted_at = matches!(self.kind, EventKind::Deleted(..)).then_some(self.position);
        let mut object = match copy {
            Some(copy) if is_kubernetes => return watch::line(event, &kubernetes::workload_object(copy, deleted_at)),
            Some(copy) if event == "MODIFIED" => return watch::line(event, &without_parameters(copy.object())),
            Some(copy) if deleted_at.is_none() => return watch::line(event, &copy.object()),
            // Its expiry may be all that a client learns of the outcome.
            Some(copy) if copy.workload.spec.ttl_after_finished.is_some() => copy.object(),
            Some(copy) => objects::without_status(&self.key, self.uid, &copy.workload.spec),
            None => objects::without_status(&self.key, self.uid, &Default::default()),
        };
        object.metadata.resource_version = Some(self.position.to_string());
        watch::line(event, &object)
    }
}

/// An array changes with each of its tasks, so repeating its parameters would make the cost of a watch quadratic.
fn without_parameters(mut object: protocol::api::WorkloadObject) -> protocol::api::WorkloadObject {
    if let Some(array) = &mut object.spec.array {
        array.parameters = Arc::default();
    }
    object
}
