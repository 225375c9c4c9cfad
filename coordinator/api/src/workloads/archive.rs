//! Access to archived workloads. The state only has the number under which an archived workload is
//! stored on disk. It is loaded on another thread, and then looks like any other workload.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::handle::{Consistency, Handle, View};
use engine::State;
use engine::reasons::Waiting;
use engine::state::{Workload, WorkloadRecord};
use protocol::api::ClientMetadata;
use protocol::ids::{LogIndex, Region, Uid, WorkloadKey};

use crate::Api;
use crate::errors::ApiError;
use crate::objects::WorkloadCopy;
use crate::sign_in::Session;

/// Finds a workload, unless a tenant may not see it.
pub fn find<'a>(state: &'a State, key: &WorkloadKey, tenant: Option<&Session>) -> Option<WorkloadRecord<'a>> {
    state.find(key).filter(|record| tenant.is_none_or(|tenant| tenant.sees_record(state, *record)))
}

/// A workload as a read of the state found it.
#[derive(Debug, Clone)]
pub enum FoundWorkload {
    /// A workload that the state has as a whole.
    Copied(Box<WorkloadCopy>),
    /// A workload that has to be loaded from disk.
    Archived {
        /// Its number in the archive.
        number: u64,
        /// The region of the cluster of its last attempt.
        region: Option<Region>,
        /// Its version and metadata, if these have changed since it was archived.
        relabelled: Option<(LogIndex, Arc<ClientMetadata>)>,
        /// Its name. A rerun may have taken the one in its record.
        key: WorkloadKey,
        /// The parent of a task, which has its specification.
        parent: Option<Arc<Workload>>,
    },
}

impl FoundWorkload {
    /// Copies what the state has of a workload.
    pub fn of(view: &View<'_>, one: WorkloadRecord<'_>, waiting: &BTreeMap<Uid, Waiting>) -> Self {
        match one {
            WorkloadRecord::InMemory(workload) => Self::Copied(Box::new(WorkloadCopy::of(view, workload, waiting))),
            WorkloadRecord::Archived(key, archived) => {
                let cluster = archived.cluster().and_then(|cluster| view.state.clusters.get(cluster));
                Self::Archived {
                    number: archived.number,
                    region: cluster.map(|cluster| cluster.info.region.clone()),
                    relabelled: archived.metadata.clone().map(|metadata| (archived.version, metadata)),
                    key: key.clone(),
                    parent: view.state.parent_of(key).and_then(|parent| view.state.workloads.get(&parent.key)).cloned(),
                }
            }
        }
    }

    fn number(&self) -> Option<u64> {
        match self {
            Self::Copied(_) => None,
            Self::Archived { number, .. } => Some(*number),
        }
    }
}

/// Loads archived workloads on a thread that may block. Those that were deleted meanwhile are
/// `None`.
///
/// # Errors
/// The archive can't be read.
pub async fn load(handle: &Handle, found: Vec<FoundWorkload>) -> Result<Vec<Option<WorkloadCopy>>, ApiError> {
    if found.iter().all(|found| found.number().is_none()) {
        return load_blocking(handle, found);
    }
    let handle = handle.clone();
    let loaded = crate::http::offload::spawn(move || load_blocking(&handle, found)).await;
    loaded.map_err(|cause| ApiError::Unavailable(cause.to_string()))?
}

/// Does the same on this thread.
pub(crate) fn load_blocking(handle: &Handle, found: Vec<FoundWorkload>) -> Result<Vec<Option<WorkloadCopy>>, ApiError> {
    let numbers: Vec<u64> = found.iter().filter_map(FoundWorkload::number).collect();
    let archived = if numbers.is_empty() { Ok(vec![]) } else { handle.archived(&numbers) };
    let archived = archived.map_err(|cause| {
        tracing::error!(%cause, "archived workloads can't be shown");
        ApiError::Unavailable(cause.to_string())
    })?;
    let mut archived = archived.into_iter();
    let copies = found.into_iter().map(|found| match found {
        FoundWorkload::Copied(copy) => Some(*copy),
        FoundWorkload::Archived { region, relabelled, key, parent, .. } => {
            let mut workload = archived.next()??;
            if let Some((version, metadata)) = relabelled {
                (workload.version, workload.metadata) = (version, Some(metadata));
            }
            workload.key = key;
            if let Some(parent) = &parent {
                workload.inherit_from(parent);
            }
            Some(WorkloadCopy::archived(Arc::new(workload), region).with_parent(parent.as_deref()))
        }
    });
    Ok(copies.collect())
}

impl Api {
    /// Loads archived workloads, and leaves out those that were deleted meanwhile. The copies hide the
    /// names that the request's user may not see.
    ///
    /// # Errors
    /// [`ApiError::Unavailable`] if the archive can't be read.
    pub async fn load_workloads(&self, found: Vec<FoundWorkload>) -> Result<Vec<WorkloadCopy>, ApiError> {
        Ok(load(self.handle(), found).await?.into_iter().flatten().map(|copy| copy.shown_to(self)).collect())
    }

    /// Calls `look` with a workload, archived or not. Returns `None` if there is none that the user may see.
    ///
    /// # Errors
    /// The state or the archive can't be read.
    pub async fn look<T: Send + 'static>(
        &self,
        consistency: Consistency,
        key: WorkloadKey,
        look: impl Fn(&View<'_>, &Workload) -> T + Clone + Send + 'static,
    ) -> Result<Option<T>, ApiError> {
        let (here, tenant) = (look.clone(), self.tenant());
        let found = self.read(consistency, move |view| match find(view.state, &key, tenant.as_deref())? {
            WorkloadRecord::InMemory(workload) => Some(Ok(here(view, workload))),
            archived => Some(Err(FoundWorkload::of(view, archived, &BTreeMap::new()))),
        });
        let found = match found.await? {
            None => return Ok(None),
            Some(Ok(looked)) => return Ok(Some(looked)),
            Some(Err(found)) => found,
        };
        let Some(copy) = self.load_workloads(vec![found]).await?.pop() else {
            return Ok(None);
        };
        self.read(Consistency::Stale, move |view| Some(look(view, &copy.workload))).await
    }

    /// Calls `look` like [`Self::look`], but on another thread, where it may take long.
    ///
    /// # Errors
    /// The state or the archive can't be read.
    pub async fn look_aside<T: Send + 'static>(
        &self,
        consistency: Consistency,
        key: WorkloadKey,
        look: impl FnOnce(&View<'_>, &Workload) -> T + Send + 'static,
    ) -> Result<Option<T>, ApiError> {
        let copy = self.read(consistency, |view| view.copy()).await?;
        let found = match find(&copy.state, &key, self.tenant().as_deref()) {
            None => return Ok(None),
            Some(archived @ WorkloadRecord::Archived(..)) => {
                FoundWorkload::of(&copy.view(), archived, &BTreeMap::new())
            }
            Some(WorkloadRecord::InMemory(_)) => {
                let look = move || copy.state.workload(&key).map(|workload| look(&copy.view(), workload));
                return self.compute(look).await;
            }
        };
        let Some(archived) = self.load_workloads(vec![found]).await?.pop() else { return Ok(None) };
        self.compute(move || Some(look(&copy.view(), &archived.workload))).await
    }
}
