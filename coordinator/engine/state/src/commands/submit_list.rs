//! Adds several workloads to the queue with one entry of the log. Each is checked like a single
//! submission, and sees those before it.

use std::sync::Arc;

use protocol::api::ClientMetadata;
use protocol::ids::{Namespace, Uid, WorkloadKey};
use protocol::workload::WorkloadSpec;

use super::context::CommandContext;
use super::{Command, Outcome, Refusal};
use crate::state::encoded_size;
use crate::state::{State, Workload, WorkloadRecord, stored_size};

/// A workload of a list.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct Submission {
    /// Its name.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its specification.
    pub spec: Arc<WorkloadSpec>,
    /// Its labels and annotations.
    #[n(3, default, level = 4)]
    pub metadata: Option<Arc<ClientMetadata>>,
}

impl Command {
    /// Returns the workloads that it submits, alone or as a list.
    pub fn submissions(&self) -> impl Iterator<Item = (&WorkloadKey, Uid, &WorkloadSpec)> {
        let (single, list) = match self.action() {
            Command::Submit { key, uid, spec } => (Some((key, *uid, &**spec)), &[][..]),
            Command::SubmitList { items, .. } => (None, &items[..]),
            _ => (None, &[][..]),
        };
        single.into_iter().chain(list.iter().map(|item| (&item.key, item.uid, &*item.spec)))
    }

    /// Returns the bytes that it adds to the workloads of namespaces. A repeated submission adds nothing.
    pub fn added_bytes(&self, state: &State) -> Vec<(&Namespace, u64)> {
        let bytes = |metadata: &Option<Arc<ClientMetadata>>| metadata.as_deref().map_or(0, ClientMetadata::bytes);
        let is_new = |uid: &Uid| !state.by_uid.contains_key(uid);
        match self {
            Command::As { command, .. } | Command::InPlaceOf { command, .. } => command.added_bytes(state),
            Command::WithMetadata { metadata, command } => {
                command.added_bytes(state).into_iter().map(|(at, added)| (at, added + metadata.bytes())).collect()
            }
            Command::Submit { key, uid, spec } if is_new(uid) => vec![(&key.namespace, stored_size(spec))],
            Command::SubmitList { items, .. } => {
                let new = items.iter().filter(|item| is_new(&item.uid));
                new.map(|item| (&item.key.namespace, stored_size(&item.spec) + bytes(&item.metadata))).collect()
            }
            Command::Edit(edit) => {
                let before = state.find(&edit.key).map_or(0, |record| match record {
                    WorkloadRecord::InMemory(workload) => bytes(&workload.metadata),
                    WorkloadRecord::Archived(_, archived) => bytes(&archived.metadata),
                });
                vec![(&edit.key.namespace, edit.metadata.bytes().saturating_sub(before))]
            }
            Command::Reschedule(change) => {
                let before = state.workload(&change.key).map_or(0, Workload::stored_bytes);
                let after = stored_size(&change.spec) + change.metadata.bytes();
                vec![(&change.key.namespace, after.saturating_sub(before))]
            }
            Command::Revise(change) => {
                let before = state.workload(&change.key).map_or(0, Workload::stored_bytes);
                let spec = WorkloadSpec { manifest: Some(change.manifest.clone()), ..WorkloadSpec::default() };
                vec![(&change.key.namespace, (stored_size(&spec) + change.metadata.bytes()).saturating_sub(before))]
            }
            Command::Rerun { key, changes: Some(changes), .. } => vec![(&key.namespace, encoded_size(changes))],
            Command::CompleteDriver { key, application, .. } => vec![(&key.namespace, stored_size(application))],
            _ => vec![],
        }
    }

    /// Returns true if it submits workloads. Such a command can be repeated: a UID creates only one.
    pub fn is_submission(&self) -> bool {
        matches!(self.action(), Command::Submit { .. } | Command::SubmitList { .. })
    }
}

impl CommandContext<'_> {
    pub(super) fn submit_list(&mut self, items: &[Submission], atomic: bool) -> Result<Outcome, Refusal> {
        let mut before = atomic.then(|| self.state.clone());
        let objects =
            items.iter().flat_map(|item| item.spec.objects.iter().map(|object| (&item.key.namespace, object)));
        let sent = objects
            .filter_map(|(namespace, object)| Some(((namespace, &*object.digest), object.content.as_ref()?)))
            .collect();
        let mut results = Vec::with_capacity(items.len());
        for (index, Submission { key, uid, spec, metadata }) in items.iter().enumerate() {
            self.metadata.clone_from(metadata);
            let result = self.submit(key, *uid, Arc::clone(spec), &sent);
            if let Err(cause) = &result
                && let Some(before) = before.take()
            {
                self.roll_back(before);
                return Err(Refusal::InList { index, cause: Box::new(cause.clone()) });
            }
            results.push(result);
        }
        Ok(Outcome::Listed(results))
    }
}
