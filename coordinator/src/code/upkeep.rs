//! Keeps the code of unfinished workloads on every replica, and deletes code that has expired.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::State;
use engine::state::Workload;
use protocol::code::ContentKind;
use protocol::ids::Namespace;
use tokio::time::Instant;

use super::{CodeError, CodeStore, Location};
use crate::handle::Consistency;

/// The time between two looks for new workloads, and between two sweeps.
const REPAIR_INTERVAL: Duration = Duration::from_secs(5);
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// How often the code of a workload is checked again, which also postpones its expiry.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1800);
/// The expiry in a full store. It protects uploads whose workloads are not submitted yet.
const EXPIRY_WHEN_FULL: Duration = Duration::from_secs(3600);

/// Returns the indexes of all workloads that have not ended. It visits each, so it must not run on the core's thread.
pub fn in_use(state: &State) -> BTreeSet<Location> {
    state.workloads().filter(|workload| !workload.phase.is_terminal()).flat_map(indexes_of).collect()
}

/// Returns the indexes of a workload's code, and of the code that its tasks were rerun with.
pub fn indexes_of(workload: &Workload) -> Vec<Location> {
    let specs = workload.tasks.iter().flat_map(|tasks| tasks.rerun_specs());
    let digests = specs.filter_map(|spec| spec.code.as_ref()?.parse().ok());
    digests.map(|digest| Location::index(&workload.key.namespace, digest)).chain(index_of(workload)).collect()
}

/// Returns the index of a workload's code, if it has any.
pub fn index_of(workload: &Workload) -> Option<Location> {
    Some(Location::index(&workload.key.namespace, workload.spec.code.as_ref()?.parse().ok()?))
}

impl CodeStore {
    /// Looks after the store for ever.
    pub(crate) async fn maintain(self) {
        let mut checked = BTreeMap::new();
        let mut swept: Option<Instant> = None;
        let expiry = Duration::from_millis(self.0.expiry.0);
        loop {
            // Without a quorum, the workloads are not known.
            if let Ok(in_use) = self.in_use().await {
                checked.retain(|index, at: &mut Instant| in_use.contains(index) && at.elapsed() < RECHECK_INTERVAL);
                let mut is_complete = true;
                for index in in_use.iter().filter(|index| !checked.contains_key(*index)).collect::<Vec<_>>() {
                    match self.repair(index).await {
                        Ok(()) => {}
                        Err(error @ (CodeError::Gone | CodeError::Full { .. })) => {
                            tracing::error!(index = index.path(), %error, "this replica lacks the code of a workload");
                        }
                        Err(error) => {
                            tracing::warn!(index = index.path(), %error, "the code of a workload is not copied yet");
                            is_complete = false;
                            continue;
                        }
                    }
                    checked.insert(index.clone(), Instant::now());
                }
                // Chunks whose index is still missing here would count as garbage.
                if is_complete && swept.is_none_or(|at| at.elapsed() > SWEEP_INTERVAL.min(expiry)) {
                    swept = Some(Instant::now());
                    if let Err(error) = self.sweep(|_| expiry).await {
                        tracing::error!(%error, "expired code can't be deleted");
                    }
                }
            }
            tokio::time::sleep(REPAIR_INTERVAL).await;
        }
    }

    async fn in_use(&self) -> Result<BTreeSet<Location>, CodeError> {
        let state = self.0.handle.read(Consistency::Linearizable, |view| view.state.clone()).await?;
        Ok(tokio::task::spawn_blocking(move || in_use(&state)).await.expect("reading the state does not panic"))
    }

    async fn sweep(&self, expiry: impl Fn(&Namespace) -> Duration + Copy) -> Result<(), CodeError> {
        self.0.store.sweep(&self.in_use().await?, expiry).await
    }

    /// Deletes unused code early: that of one namespace, or of all.
    pub(super) async fn make_room(&self, only: Option<&Namespace>) -> Result<(), CodeError> {
        let usual = Duration::from_millis(self.0.expiry.0);
        self.sweep(
            |namespace| if only.is_none_or(|full| full == namespace) { usual.min(EXPIRY_WHEN_FULL) } else { usual },
        )
        .await
    }

    /// Copies what this replica lacks of an archive from the others.
    async fn repair(&self, Location { namespace, digest, .. }: &Location) -> Result<(), CodeError> {
        let index = self.index(namespace, *digest).await?;
        for position in self.register_here(namespace, &index).await? {
            let chunk = self.get(&Location::chunk(namespace, index.chunks[position as usize].digest)).await?;
            self.0.store.put(namespace, ContentKind::Chunk, chunk).await?;
        }
        Ok(())
    }
}
