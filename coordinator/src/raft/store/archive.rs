//! Records that were moved from the state to disk. The log assigned their numbers, which are the
//! same on all replicas. The store does not know their content.
//!
//! A record is written without a sync when the entry that archives it is applied. A crash loses no
//! record that the log can't restore, because the log still has those entries then. Every later
//! durable transaction, including that of the next snapshot, also covers the records. An [`ArchiveReader`] reads
//! them from any thread. A follower that copies a snapshot also copies the records that it lacks,
//! page by page.

use std::ops::Range;
use std::sync::{Arc, Weak};

use ::record::Record;
use bytes::Bytes;
use redb::{
    Database, Durability, OwnedRange, ReadOnlyTable, ReadableDatabase, ReadableTable, Table, TableDefinition,
    WriteTransaction,
};

use super::{PersistError, Store};
use crate::raft::record::{self, RecordError};
use crate::raft::wire::Payload;

/// The table of records, by number.
pub(super) const ARCHIVE: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("archive");

/// The size at which a page takes no more records, in bytes.
const PAGE_BYTES: usize = 1024 * 1024;
/// The maximum number of records on a page.
const PAGE_RECORDS: usize = 4096;

/// The number and content of an archived record.
pub type ArchivedRecord = (u64, Vec<u8>);

/// A record on a page. Records that the follower already has come without their content.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
#[n(name = "Numbered")]
pub struct PageRecord {
    /// Its number.
    pub number: u64,
    /// Its content.
    pub bytes: Option<Payload>,
}

/// All existing records in a range of numbers.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
#[n(name = "Page")]
pub struct ArchivePage {
    /// The first number.
    pub from: u64,
    /// The first number after the range. `None` if there are no more records.
    pub to: Option<u64>,
    /// The records, in order.
    pub records: Vec<PageRecord>,
}

impl ArchivePage {
    fn numbers(&self) -> Range<u64> {
        self.from..self.to.unwrap_or(u64::MAX)
    }
}

/// The reason why archived records can't be read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveReadError {
    /// The store is closed.
    #[error("this coordinator is shutting down")]
    Closed,
    /// The disk failed.
    #[error("the archive can't be read ({0}): check the disk")]
    Read(#[from] redb::Error),
    /// A record is damaged.
    #[error("archived record {number} is damaged: {cause}. Check the disk")]
    Damaged {
        /// The number of the record.
        number: u64,
        /// The inconsistency.
        cause: RecordError,
    },
}

macro_rules! read_errors {
    ($($error:ty),*) => {$(
        impl From<$error> for ArchiveReadError {
            fn from(cause: $error) -> Self {
                ArchiveReadError::Read(cause.into())
            }
        }
    )*};
}
read_errors!(redb::StorageError, redb::TransactionError, redb::TableError);

/// Reads archived records from any thread. It does not keep the store open. The default one has no
/// store.
#[derive(Clone, Default)]
pub struct ArchiveReader(Weak<Database>);

/// All archived records at one point in time.
pub struct ArchivedRecords(OwnedRange<u64, &'static [u8]>);

impl std::fmt::Debug for ArchiveReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Shelf")
    }
}

fn open(number: u64, sealed: &[u8]) -> Result<Vec<u8>, ArchiveReadError> {
    let body = record::unseal(&number.to_be_bytes(), sealed);
    body.map(<[u8]>::to_vec).map_err(|cause| ArchiveReadError::Damaged { number, cause })
}

impl ArchiveReader {
    fn table(&self) -> Result<ReadOnlyTable<u64, &'static [u8]>, ArchiveReadError> {
        let db = self.0.upgrade().ok_or(ArchiveReadError::Closed)?;
        Ok(db.begin_read()?.open_table(ARCHIVE)?)
    }

    /// Reads records by their numbers. Deleted ones are `None`.
    pub fn read(&self, numbers: &[u64]) -> Result<Vec<Option<Vec<u8>>>, ArchiveReadError> {
        let table = self.table()?;
        let one = |number: &u64| table.get(number)?.map(|sealed| open(*number, sealed.value())).transpose();
        numbers.iter().map(one).collect()
    }

    /// Returns all current records in order. Later changes don't affect them.
    pub fn all(&self) -> Result<ArchivedRecords, ArchiveReadError> {
        Ok(ArchivedRecords(self.table()?.range_owned::<u64>(..).map_err(redb::Error::from)?))
    }
}

impl Iterator for ArchivedRecords {
    type Item = Result<ArchivedRecord, ArchiveReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.0.next()?.map_err(ArchiveReadError::from);
        Some(row.and_then(|(number, sealed)| Ok((number.value(), open(number.value(), sealed.value())?))))
    }
}

impl Store {
    /// Returns a reader of the archived records.
    pub fn archive_reader(&self) -> ArchiveReader {
        ArchiveReader(Arc::downgrade(&self.db))
    }

    /// Stores records and deletes others. Returns the deleted ones. The change becomes durable with
    /// the next transaction; until then, the log has the entries that caused it.
    pub fn archive(
        &mut self,
        added: impl IntoIterator<Item = ArchivedRecord>,
        dropped: &[u64],
    ) -> Result<Vec<Option<Vec<u8>>>, PersistError> {
        let mut transaction = self.db.begin_write()?;
        transaction.set_durability(Durability::None).map_err(|cause| PersistError::Write { cause: cause.into() })?;
        let mut deleted = Vec::with_capacity(dropped.len());
        {
            let mut table = transaction.open_table(ARCHIVE)?;
            for (number, bytes) in added {
                table.insert(number, record::seal(&number.to_be_bytes(), &bytes).as_slice())?;
            }
            for number in dropped {
                let sealed = table.remove(number)?;
                // The content of a damaged record is not needed.
                deleted.push(sealed.and_then(|sealed| open(*number, sealed.value()).ok()));
            }
        }
        transaction.commit()?;
        Ok(deleted)
    }

    /// Returns the current archived records, for a follower.
    pub(in crate::raft) fn copied(&self) -> Result<ArchiveSnapshot, PersistError> {
        Ok(ArchiveSnapshot(self.db.begin_read()?.open_table(ARCHIVE)?))
    }

    /// Returns the number after the last record.
    pub(in crate::raft) fn archived_to(&self) -> Result<u64, PersistError> {
        let table = self.db.begin_read()?.open_table(ARCHIVE)?;
        Ok(table.last()?.map_or(0, |(number, _)| number.value() + 1))
    }
}

/// The archived records of a store at one point in time, for copying them page by page.
pub(in crate::raft) struct ArchiveSnapshot(ReadOnlyTable<u64, &'static [u8]>);

impl std::fmt::Debug for ArchiveSnapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Copied")
    }
}

impl ArchiveSnapshot {
    /// Returns the page that begins at `from`. Records below `held` come without their content.
    pub fn page(&self, from: u64, held: u64) -> Result<ArchivePage, ArchiveReadError> {
        let (mut records, mut bytes) = (Vec::new(), 0);
        for row in self.0.range::<u64>(from..)? {
            let (number, sealed) = row?;
            let number = number.value();
            if bytes >= PAGE_BYTES || records.len() >= PAGE_RECORDS {
                return Ok(ArchivePage { from, to: Some(number), records });
            }
            // Records are copied with their checksum.
            let sealed = (number >= held).then(|| Bytes::copy_from_slice(sealed.value()));
            bytes += sealed.as_ref().map_or(0, Bytes::len);
            records.push(PageRecord { number, bytes: sealed.map(Payload::from) });
        }
        Ok(ArchivePage { from, to: None, records })
    }
}

/// Replaces the store's records in the range of a page by those on the page.
pub(super) fn store_page(transaction: &WriteTransaction, page: &ArchivePage) -> Result<(), PersistError> {
    let mut table: Table<'_, u64, &'static [u8]> = transaction.open_table(ARCHIVE)?;
    let mut existing = page.records.iter().map(|record| record.number).peekable();
    table.retain_in(page.numbers(), |number, _| {
        while existing.next_if(|listed| *listed < number).is_some() {}
        existing.peek() == Some(&number)
    })?;
    for PageRecord { number, bytes } in &page.records {
        if let Some(bytes) = bytes {
            table.insert(number, &**bytes)?;
        }
    }
    Ok(())
}
