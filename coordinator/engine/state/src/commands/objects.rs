//! Stores and deletes ConfigMaps and Services, and releases the workloads that wait for them.

use std::sync::Arc;

use protocol::access::Role;
use protocol::ids::{Namespace, PoolName, Uid, WorkloadKey};
use protocol::workload::{CompanionKind, MAX_COMPANION_BYTES, MAX_COMPANIONS, POOL_LABEL, WorkloadSpec};

use super::context::CommandContext;
use super::edit::invalid;
use super::set_pool::check_expected;
use super::submit::SentContents;
use super::{Expect, Outcome, Refusal};
use crate::access::Target;
use crate::state::{MAX_OBJECT_BYTES, MAX_OBJECT_BYTES_OF_NAMESPACE, State, StoredObject, Workload, WrittenObject};

impl CommandContext<'_> {
    pub(super) fn set_object(&mut self, written: &WrittenObject, expect: Expect) -> Result<Outcome, Refusal> {
        let WrittenObject { namespace, companion, .. } = written;
        let before = self.state.objects.get(companion.kind, namespace, &companion.name).cloned();
        before.iter().try_for_each(|before| self.check_object_rights(namespace, before.pool.as_ref()))?;
        let pool = self.pool_of_object(written, before.as_ref().and_then(|before| before.pool.as_ref()));
        self.check_object_rights(namespace, pool.as_ref())?;
        let current = before.as_ref().map(|before| (before.written == *written, before.version));
        if let Some(version) = check_expected(current, expect, || format!("{:?} {}", companion.kind, companion.name))? {
            return Ok(Outcome::Set { version });
        }
        // Kubernetes would collect it a moment later.
        if before.is_none() && written.owner.is_some_and(|owner| self.state.deleted.contains(owner)) {
            return Ok(Outcome::Set { version: self.index });
        }
        let added = written.stored_bytes().saturating_sub(before.as_ref().map_or(0, |old| old.written.stored_bytes()));
        if !self.state.objects.has_room(namespace, added) {
            let problem = format!(
                "ConfigMaps and Services may take {} MiB in a namespace and {} MiB in all: delete some",
                MAX_OBJECT_BYTES_OF_NAMESPACE >> 20,
                MAX_OBJECT_BYTES >> 20
            );
            return Err(invalid("metadata.name", &problem));
        }
        if self.state.contents.is_overfull(namespace) {
            let problem = "running workloads have too many versions of this namespace's objects: wait until some end";
            return Err(invalid("metadata.name", problem));
        }
        self.state.objects.insert(Arc::new(StoredObject {
            written: written.clone(),
            pool,
            created_at: before.as_ref().map_or(self.now, |before| before.created_at),
            changed_at: self.now,
            created: before.as_ref().map_or(self.index, |before| before.created),
            version: self.index,
        }));
        self.objects_changed();
        self.release_waiting(written);
        Ok(Outcome::Set { version: self.index })
    }

    /// Returns the pool to which an object belongs after a write. A write by a user with access to all pools clears the
    /// pool, unless the label still names it: whoever took the name first must not control what others write to it.
    fn pool_of_object(&self, written: &WrittenObject, before: Option<&PoolName>) -> Option<PoolName> {
        let state = &*self.state;
        let labelled = written.metadata.labels.get(POOL_LABEL).and_then(|name| PoolName::new(name).ok());
        let all_pools = Target::Workload(&written.namespace, None);
        if self.rights().is_none_or(|rights| rights.allow(Role::Submitter, all_pools, &state.pools)) {
            return labelled.filter(|pool| Some(pool) == before);
        }
        let owner = written.owner.and_then(|uid| state.workload(state.by_uid.get(&uid)?));
        let of_owner = owner.filter(|owner| owner.key.namespace == written.namespace).map(|owner| owner.pool.clone());
        Some(labelled.or(before.cloned()).or(of_owner).unwrap_or_else(|| state.pools.pool_of_owner(&written.namespace)))
    }

    fn check_object_rights(&self, namespace: &Namespace, pool: Option<&PoolName>) -> Result<(), Refusal> {
        let Some(rights) = self.rights() else { return Ok(()) };
        let action = format!("change this object (the label {POOL_LABEL} chooses its pool)");
        rights.check(&action, Role::Submitter, Target::Workload(namespace, pool), &self.state.pools)
    }

    /// Shortens the wait of the new workloads that use an object.
    fn release_waiting(&mut self, written: &WrittenObject) {
        let state = &*self.state;
        let companion = &written.companion;
        let uses = |workload: &&Workload| {
            workload.spec.references().any(|used| used.kind == companion.kind && used.name == companion.name)
                || workload.spec.is_selected_by(&written.selector, &workload.key.name)
        };
        let delayed = state.indices.backoffs.iter().rev().take_while(|(until, _)| *until > self.now);
        let keys = delayed.map(|(_, key)| key).filter(|key| key.namespace == written.namespace);
        let waiting = keys.filter_map(|key| state.workload(key)).filter(|workload| workload.is_new()).filter(uses);
        let released = waiting.map(|workload| (workload.key.clone(), state.awaits_objects_until(workload)));
        for (key, until) in released.collect::<Vec<_>>() {
            self.change(&key, |workload, _| workload.not_before = until);
        }
    }

    pub(super) fn delete_object(
        &mut self,
        kind: CompanionKind,
        namespace: &Namespace,
        name: &str,
    ) -> Result<Outcome, Refusal> {
        let object = self.state.objects.get(kind, namespace, name).cloned();
        let object = object.ok_or_else(|| Refusal::Missing { what: format!("{kind:?} {name}") })?;
        self.check_object_rights(namespace, object.pool.as_ref())?;
        self.state.objects.remove(&object.written, self.index);
        self.objects_changed();
        Ok(Outcome::Done)
    }

    /// Deletes the objects that a workload owns.
    pub(super) fn delete_owned_objects(&mut self, owner: &WorkloadKey, uid: Uid) {
        let owned = self.state.objects.owned_by(uid);
        for object in owned.iter().filter(|object| object.written.namespace == owner.namespace) {
            self.state.objects.remove(&object.written, self.index);
            self.objects_changed();
        }
    }

    /// Checks that a new workload can get the stored objects that it uses.
    pub(super) fn check_stored_objects(&self, workload: &Workload) -> Result<(), Refusal> {
        if self.state.objects.is_empty() {
            return Ok(());
        }
        let Some(withheld) = self.state.objects_for(workload).pop().filter(|last| last.content.is_none()) else {
            return Ok(());
        };
        let problem = format!(
            "with {:?} {}, it uses more than {MAX_COMPANIONS} objects or {} KiB: create the large ones in the clusters, \
             and delete them here",
            withheld.kind,
            withheld.name,
            MAX_COMPANION_BYTES >> 10
        );
        Err(invalid("spec", &problem))
    }

    /// Replaces the Pod of a Spark driver by its whole application.
    pub(super) fn complete_driver(
        &mut self,
        key: &WorkloadKey,
        uid: Uid,
        application: &WorkloadSpec,
    ) -> Result<Outcome, Refusal> {
        let before = self.state.workloads.get(key).filter(|workload| workload.uid == uid).cloned();
        let before = before.ok_or_else(|| Refusal::NoWorkload { key: key.clone() })?;
        // The request was repeated, or the Pod was cancelled meanwhile.
        if !is_waiting_driver(&before) {
            return Ok(Outcome::Set { version: before.version });
        }
        // Its other fields may have been edited since the application was read.
        let mut spec = Arc::new(WorkloadSpec {
            manifest: application.manifest.clone(),
            objects: application.objects.clone(),
            ..(*before.spec).clone()
        });
        if !spec.is_from_spark_submit() {
            return Err(invalid("spec.manifest", "it is no application of spark-submit"));
        }
        self.check_change(&before, &spec)?;
        self.take_contents(key, &mut spec, &SentContents::new())?;
        self.change(key, |workload, _| {
            workload.spec = spec;
            workload.not_before = None;
        });
        self.state.recount(&before);
        Ok(Outcome::Set { version: self.index })
    }
}

fn is_waiting_driver(workload: &Workload) -> bool {
    workload.is_in_queue() && workload.is_new() && workload.spec.awaits_parts()
}

impl State {
    /// Returns the workload with this UID if it is a Spark driver that waits for its properties.
    pub fn waiting_driver(&self, uid: Uid) -> Option<&Workload> {
        self.workload(self.by_uid.get(&uid)?).filter(|workload| is_waiting_driver(workload))
    }
}
