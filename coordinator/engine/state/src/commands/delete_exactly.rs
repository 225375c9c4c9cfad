//! Deletes an object only if it is still the one that the user saw. It may have changed since, or
//! another object may have its name.

use protocol::ids::{BindingName, DataName, DefinitionName, LogIndex, Namespace, PoolName, Uid, WorkloadKey};
use protocol::workload::CompanionKind;

use super::cancel::AfterEnd;
use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::state::WorkloadRecord;
use crate::state::pools::PoolError;

/// An object to delete.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
#[n(name = "Doomed")]
pub enum DeletionTarget {
    /// A workload. It is deleted as by `Delete`.
    Workload {
        /// Its name.
        key: WorkloadKey,
        /// Its expected UID. `None` accepts any.
        uid: Option<Uid>,
    },
    /// A pool.
    Pool(PoolName),
    /// The ownership rule of a namespace.
    OwnershipRule(Namespace),
    /// A data location.
    Data(DataName),
    /// An access binding.
    #[n(4, level = 4)]
    Binding(BindingName),
    /// The definition of a kind.
    #[n(5, level = 7)]
    Kind(DefinitionName),
    /// A training runtime.
    #[n(6, level = 7)]
    Runtime(DefinitionName),
    /// A ConfigMap or a Service.
    #[n(7, level = 7)]
    Object {
        /// Its kind.
        kind: CompanionKind,
        /// Its namespace.
        namespace: Namespace,
        /// Its name.
        name: String,
    },
}

impl CommandContext<'_> {
    pub(super) fn delete_exactly(
        &mut self,
        target: &DeletionTarget,
        version: Option<LogIndex>,
    ) -> Result<Outcome, Refusal> {
        let current = match target {
            DeletionTarget::Workload { key, uid } => {
                let found = self.state.find(key);
                if let (Some(found), Some(uid)) = (found, uid)
                    && found.uid() != *uid
                {
                    return Err(Refusal::OtherUid { key: key.clone(), uid: found.uid() });
                }
                // The first request already changes the version, so a repeated one must not fail
                // because of that.
                let is_being_deleted = self.state.workload(key).is_some_and(|workload| workload.delete_requested);
                found.filter(|_| !is_being_deleted).map(WorkloadRecord::version)
            }
            DeletionTarget::Pool(name) => self.state.pools.get(name).map(|pool| pool.version),
            DeletionTarget::OwnershipRule(owner) => self.state.pools.owners().get(owner).map(|rule| rule.version),
            DeletionTarget::Binding(name) => self.state.access.bindings.get(name).map(|binding| binding.version),
            DeletionTarget::Data(name) => self.state.data.get(name).map(|data| data.version),
            DeletionTarget::Kind(name) => self.state.definitions.kinds.get(name).map(|kind| kind.version),
            DeletionTarget::Runtime(name) => self.state.definitions.runtimes.get(name).map(|runtime| runtime.version),
            DeletionTarget::Object { kind, namespace, name } => {
                self.state.objects.get(*kind, namespace, name).map(|object| object.version)
            }
        };
        if let (Some(now), Some(expected)) = (current, version)
            && now != expected
        {
            return Err(PoolError::Changed { expected: expected.0, now: now.0 }.into());
        }
        match target {
            DeletionTarget::Workload { key, .. } => self.cancel(key, AfterEnd::DeleteRecord),
            DeletionTarget::Pool(name) => self.delete_pool(name),
            DeletionTarget::OwnershipRule(owner) => self.delete_ownership_rule(owner),
            DeletionTarget::Data(name) => self.delete_data(name),
            DeletionTarget::Binding(name) => self.delete_binding(name),
            DeletionTarget::Kind(name) => self.delete_kind(name),
            DeletionTarget::Runtime(name) => self.delete_runtime(name),
            DeletionTarget::Object { kind, namespace, name } => self.delete_object(*kind, namespace, name),
        }
    }
}
