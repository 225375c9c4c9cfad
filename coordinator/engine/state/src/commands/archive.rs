//! Moves ended workloads out of memory on all replicas. The caller of `apply` gets their records
//! and keeps them on disk. Users notice no difference: the workloads are found, listed and deleted
//! as before.

use protocol::ids::{Uid, WorkloadKey};

use super::context::CommandContext;
use super::{Gone, Outcome, Refusal, Remains};
use crate::state::{PREFETCH_GROUP, prefetch};

impl CommandContext<'_> {
    pub(super) fn archive(&mut self, workloads: &[(WorkloadKey, Uid)]) -> Result<Outcome, Refusal> {
        for group in workloads.chunks(PREFETCH_GROUP) {
            let found: Vec<_> =
                group.iter().filter_map(|(key, uid)| Some((key, uid, self.state.workload(key)?))).collect();
            prefetch(found.iter().map(|(.., workload)| *workload));
            // A workload that was deleted meanwhile, or replaced by another of the same name, is skipped.
            let ended =
                found.into_iter().filter(|(_, uid, workload)| workload.uid == **uid && workload.phase.is_terminal());
            let keys: Vec<&WorkloadKey> = ended.map(|(key, ..)| key).collect();
            self.archived.extend(keys.into_iter().filter_map(|key| self.state.archive(key)));
        }
        Ok(Outcome::Done)
    }

    /// Deletes an archived workload. Returns false if there is none of this name.
    pub(super) fn discard(&mut self, key: &WorkloadKey) -> bool {
        let Some(archived) = self.state.discard(key) else { return false };
        self.gone(Gone { key: key.clone(), uid: archived.uid, remains: Remains::Archived(archived.number) });
        true
    }
}
