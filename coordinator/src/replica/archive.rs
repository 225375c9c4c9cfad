//! Archived and deleted workloads: writing them to disk, reading them back, and reporting deletions
//! to watchers.

use std::sync::Arc;

use engine::accounting::PageChanges;
use engine::commands::{Applied, Gone, Remains};
use engine::state::{ArchivedWorkload, State, Workload, prefetching};
use protocol::codec::{append_record, decode_record, encode_record};

use crate::handle::DeletedWorkload;
use crate::raft::store::{ArchiveReadError, ArchiveReader, ArchivedRecord};

/// The reason why an archived workload can't be shown.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The archive can't be read.
    #[error(transparent)]
    Read(#[from] ArchiveReadError),
    /// A record can't be decoded.
    #[error("archived record {number} can't be read: {cause}")]
    Record {
        /// The number of the record.
        number: u64,
        /// The decoder's error.
        cause: String,
    },
}

/// Reads archived workloads by their numbers. Deleted ones are `None`.
///
/// # Errors
/// Fails if the disk or a record is damaged.
pub fn archived(archive_reader: &ArchiveReader, numbers: &[u64]) -> Result<Vec<Option<Workload>>, ArchiveError> {
    let records = archive_reader.read(numbers)?.into_iter().zip(numbers);
    let read = |(bytes, number): (Option<Vec<u8>>, &u64)| {
        let workload = bytes.map(|bytes| decode_record(&bytes)).transpose();
        workload.map_err(|cause| ArchiveError::Record { number: *number, cause: cause.to_string() })
    };
    records.map(read).collect()
}

/// Lets `archive` store the workloads and pages that a command archived and delete the records that it
/// deleted. Returns the deleted workloads, for watchers.
///
/// # Errors
/// Returns the error of `archive`.
pub fn store_archived<E>(
    applied: &mut Applied,
    archive: impl FnOnce(Vec<ArchivedRecord>, &[u64]) -> Result<Vec<Option<Vec<u8>>>, E>,
) -> Result<Vec<DeletedWorkload>, E> {
    let (archived, gone) = (std::mem::take(&mut applied.archived), std::mem::take(&mut applied.gone));
    let PageChanges { sealed, expired } = std::mem::take(&mut applied.pages);
    let dropped: Vec<u64> = gone.iter().filter_map(number).chain(expired).collect();
    let mut remains = vec![];
    if !archived.is_empty() || !dropped.is_empty() || sealed.is_some() {
        let encode = |ArchivedWorkload { number, workload }: ArchivedWorkload| {
            let mut record = Vec::with_capacity(1024);
            append_record(&mut record, &*workload).expect("a workload may be as large as it is");
            (number, record)
        };
        let page = sealed.map(|sealed| (sealed.number, encode_record(&sealed.page).expect("a page has no size limit")));
        let records = prefetching(archived, |archived| &archived.workload).map(encode).chain(page);
        remains = archive(records.collect(), &dropped)?;
    }
    let mut remains = remains.into_iter();
    let deleted = |gone: Gone| {
        let last = match gone.remains {
            Remains::Workload(workload) => Some(workload),
            // If the log is applied again after a restart, the record may already be deleted.
            Remains::Archived(_) => {
                let record = remains.next().flatten().and_then(|bytes| decode_record::<Workload>(&bytes).ok());
                // A rerun may have taken the name in the record.
                record.map(|record| Arc::new(Workload { key: gone.key.clone(), ..record }))
            }
        };
        DeletedWorkload { key: gone.key, uid: gone.uid, pool: last.as_ref().map(|last| last.pool.clone()), last }
    };
    Ok(gone.into_iter().map(deleted).collect())
}

fn number(gone: &Gone) -> Option<u64> {
    match gone.remains {
        Remains::Archived(number) => Some(number),
        Remains::Workload(_) => None,
    }
}

/// Returns the workloads that are in one state and not in the other. The specifications of archived
/// ones are unknown.
pub(super) fn deleted_between(before: &State, now: &State) -> Vec<DeletedWorkload> {
    let is_deleted = |key, uid| now.find(key).is_none_or(|there| there.uid() != uid);
    let live = before.workloads.values().filter(|w| is_deleted(&w.key, w.uid));
    let live = live.map(|w| DeletedWorkload {
        key: w.key.clone(),
        uid: w.uid,
        last: Some(w.clone()),
        pool: Some(w.pool.clone()),
    });
    let archived = before.archive.all().iter().filter(|(key, archived)| is_deleted(key, archived.uid));
    live.chain(archived.map(|(key, archived)| DeletedWorkload {
        key: key.clone(),
        uid: archived.uid,
        last: None,
        pool: archived.pool().cloned(),
    }))
    .collect()
}
