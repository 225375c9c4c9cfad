//! Which stored objects a workload uses, and how long it waits for those that its client may still be sending.
//!
//! `kubectl apply` and Helm send the objects of a file one by one, and a job is bound within milliseconds.

use std::sync::Arc;

use protocol::ids::UnixMs;
use protocol::workload::{Companion, CompanionKind, MAX_COMPANION_BYTES, MAX_COMPANIONS, Reference};

use super::{State, StoredObject, Workload};

/// How long a workload waits for an object that is not stored, in ms. Then it uses the one in its cluster.
pub const MISSING_OBJECT_MS: u64 = 5_000;
/// How long it waits for a change of one that is, or for a first Service if it serves, in ms. Objects that were written
/// this shortly before it count as parts of the same file.
pub const CHANGED_OBJECT_MS: u64 = 2_000;

impl Workload {
    /// Returns true if it is queued only because objects may still arrive.
    pub fn awaits_objects(&self, now: UnixMs) -> bool {
        self.is_in_queue() && (self.spec.awaits_parts() || (self.is_new() && self.not_before > Some(now)))
    }

    /// Returns true if it can't have a backoff, because nothing of it has run.
    pub(crate) fn is_new(&self) -> bool {
        self.attempts.is_empty() && self.task.is_none() && !self.delegates()
    }

    /// Says what it waits for while [`Self::awaits_objects`].
    pub fn describe_awaited_objects(&self) -> String {
        if let Some(description) = self.spec.describe_awaited_parts() {
            return description;
        }
        let names = self.spec.references().map(|Reference { kind, name }| format!("{kind:?} {name}"));
        let names = Some(names.take(3).collect::<Vec<_>>().join(", ")).filter(|names| !names.is_empty());
        let names = names.as_deref().unwrap_or("a Service");
        format!("it waits up to {} s for {names}, which its client may still send", MISSING_OBJECT_MS / 1_000)
    }
}

impl State {
    fn named_object(&self, workload: &Workload, reference: &Reference) -> Option<&Arc<StoredObject>> {
        let found = self.objects.get(reference.kind, &workload.key.namespace, &reference.name);
        found.filter(|object| may_use(workload, object))
    }

    /// Returns the Services that select its pods, unless it has its own of these names.
    fn selecting_services<'a>(&'a self, workload: &'a Workload) -> impl Iterator<Item = &'a Arc<StoredObject>> {
        let spec = &workload.spec;
        let name = workload.task.as_ref().map_or(&workload.key.name, |task| &task.parent);
        // `spark-submit` sends the only Service of its driver, and a namespace may have thousands of these.
        let searches = spec.needs_operator() && !spec.awaits_parts() && !self.objects.is_empty();
        let all = searches.then(|| self.objects.all(CompanionKind::Service, Some(&workload.key.namespace)));
        all.into_iter().flatten().map(|(_, service)| service).filter(move |service| {
            let is_same =
                |own: &Companion| own.kind == CompanionKind::Service && own.name == service.written.companion.name;
            spec.is_selected_by(&service.written.selector, name)
                && may_use(workload, service)
                && !spec.objects.iter().any(is_same)
        })
    }

    /// Returns the objects for a workload's next attempt. If they exceed the limits, the last has no content, and
    /// the agent fails the attempt: it must not use another object of that name instead.
    pub(crate) fn objects_for(&self, workload: &Workload) -> Vec<Companion> {
        let own = &workload.spec.objects;
        let named = workload.spec.references().filter_map(|reference| self.named_object(workload, reference));
        let contents = own.iter().filter_map(|object| {
            object.content.as_ref().or_else(|| self.contents.get(&workload.key.namespace, &object.digest))
        });
        let mut bytes: usize = contents.map(|text| text.len()).sum();
        let mut objects: Vec<Companion> = vec![];
        for object in named.chain(self.selecting_services(workload)) {
            let companion = &object.written.companion;
            if objects.contains(companion) {
                continue;
            }
            bytes += object.written.content_bytes();
            if bytes > MAX_COMPANION_BYTES || own.len() + objects.len() >= MAX_COMPANIONS {
                objects.push(Companion { digest: String::new(), content: None, ..companion.clone() });
                break;
            }
            objects.push(companion.clone());
        }
        objects
    }

    /// Returns the time until which a new workload waits for objects. Only Kubernetes clients send them separately.
    pub(crate) fn awaits_objects_until(&self, workload: &Workload) -> Option<UnixMs> {
        workload.metadata.as_ref().filter(|metadata| !metadata.written_kind.is_empty())?;
        let delay = |reference| match self.named_object(workload, reference) {
            None => MISSING_OBJECT_MS,
            Some(object) if object.changed_at.plus(CHANGED_OBJECT_MS) < workload.submitted_at => CHANGED_OBJECT_MS,
            Some(_) => 0,
        };
        let lacks_service = workload.spec.is_serving()
            && workload.spec.objects.is_empty()
            && self.selecting_services(workload).next().is_none();
        let longest = workload.spec.references().map(delay).chain(lacks_service.then_some(CHANGED_OBJECT_MS)).max();
        Some(workload.submitted_at.plus(longest?)).filter(|until| *until > self.now)
    }
}

fn may_use(workload: &Workload, object: &StoredObject) -> bool {
    object.pool.as_ref().is_none_or(|pool| *pool == workload.pool)
        && (workload.spec.is_serving() || !object.written.is_exposed)
}
