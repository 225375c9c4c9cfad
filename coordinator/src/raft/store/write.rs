//! Makes changes of a store durable. A small batch that only appends goes to the write-ahead log, and
//! everything else to a transaction of the database.

use redb::WriteTransaction;

use super::cache::LogCache;
use super::snapshots::{CHUNKS, write_chunk};
use super::wal::WalBatch;
use super::{
    Batch, Compaction, FORMAT, FORMAT_WITHOUT_WAL, LOG, LogPosition, PersistError, STATE, StateTable, Store,
    StoreIdentity, StoredSnapshot, VoterStatus, archive, name, open, put, size, write_snapshot,
};
use crate::raft::wire::{ConfState, HardState};

impl Store {
    /// Lets the store use a write-ahead log of this size. Earlier versions can't open it afterwards.
    pub fn enable_wal(&mut self, bytes: u64) {
        self.wal.enable(bytes);
    }

    /// Counts a start of the driver, and writes the voters to a new store.
    pub(in crate::raft) fn record_start(&mut self, voters: ConfState) -> Result<(), PersistError> {
        let identity = StoreIdentity { life: self.identity.life + 1, ..self.identity };
        self.transact(|_, transaction, state| {
            put(state, name::IDENTITY, &identity)?;
            put(state, name::CONF_STATE, &voters)?;
            // Stores of earlier versions don't have this table.
            Ok(transaction.open_table(archive::ARCHIVE).map(drop)?)
        })?;
        self.identity = identity;
        self.conf_state = voters;
        Ok(())
    }

    /// Lets a replica with a new disk take part, in this term and run.
    pub(in crate::raft) fn admit(
        &mut self,
        hard_state: HardState,
        voter_status: VoterStatus,
        life: u64,
    ) -> Result<(), PersistError> {
        let identity = StoreIdentity { life, ..self.identity };
        self.transact(|_, _, state| {
            put(state, name::IDENTITY, &identity)?;
            put(state, name::HARD_STATE, &hard_state)?;
            put(state, name::STANDING, &voter_status)
        })?;
        (self.identity, self.hard_state, self.voter_status) = (identity, hard_state, voter_status);
        Ok(())
    }

    /// Persists a batch with one sync.
    pub(in crate::raft) fn persist(&mut self, batch: Batch<'_>) -> Result<(), PersistError> {
        self.check(&batch)?;
        let compacted = batch.compaction.as_ref().map(|compaction| self.position_after(compaction, &batch));
        if !self.append_to_wal(&batch)? {
            self.transact(|store, transaction, state| store.write_batch(transaction, state, &batch, compacted))?;
        }
        self.update_memory(batch, compacted);
        Ok(())
    }

    /// Writes a batch to the WAL. Returns false if it needs a transaction.
    fn append_to_wal(&mut self, batch: &Batch<'_>) -> Result<bool, PersistError> {
        let Batch { chunks, archived, install, entries, hard_state, compaction, confirmations } = batch;
        let has_snapshot = !chunks.is_empty() || !archived.is_empty() || install.is_some() || compaction.is_some();
        let replaces_entries = entries.first().is_some_and(|first| first.index <= self.last());
        // Transactions also delete obsolete data, which would pile up if they were rare.
        let has_obsolete = self.places.has_free() || self.runs.has_obsolete();
        if has_snapshot || replaces_entries || has_obsolete || !self.wal.is_open_to(entries.iter().map(size).sum()) {
            return Ok(false);
        }
        let record = WalBatch {
            entries: entries.iter().map(Into::into).collect(),
            hard_state: *hard_state,
            confirmations: confirmations.clone(),
        };
        let is_written = self.unless_failed(|store| store.wal.append(record))?;
        self.entries_in_wal += if is_written { entries.len() } else { 0 };
        Ok(is_written)
    }

    /// Commits a durable transaction, which has the batches of the WAL and then these changes.
    pub(super) fn transact(
        &mut self,
        change: impl FnOnce(&mut Self, &WriteTransaction, &mut StateTable<'_>) -> Result<(), PersistError>,
    ) -> Result<(), PersistError> {
        self.unless_failed(|store| {
            let epoch = store.wal.next_epoch()?;
            let transaction = store.db.begin_write()?;
            {
                let mut state = transaction.open_table(STATE)?;
                open::write_format(&mut state, if epoch.is_some() { FORMAT } else { FORMAT_WITHOUT_WAL })?;
                epoch.iter().try_for_each(|epoch| put(&mut state, name::WAL_EPOCH, epoch))?;
                if store.wal.has_records() {
                    let latest = store.cache.latest();
                    let in_wal = latest.range(latest.len() - store.entries_in_wal..);
                    store.runs.append(&mut transaction.open_table(LOG)?, in_wal)?;
                    put(&mut state, name::HARD_STATE, &store.hard_state)?;
                    put(&mut state, name::CONFIRMATIONS, &store.confirmations)?;
                }
                change(store, &transaction, &mut state)?;
            }
            transaction.commit()?;
            store.wal.begin(epoch);
            store.entries_in_wal = 0;
            Ok(())
        })
    }

    /// Runs a write, unless an earlier one has failed. A failure in one file must also end the writes to the other.
    fn unless_failed<T>(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<T, PersistError>,
    ) -> Result<T, PersistError> {
        if std::mem::replace(&mut self.has_failed, true) {
            return Err(redb::StorageError::PreviousIo.into());
        }
        let written = write(self)?;
        self.has_failed = false;
        Ok(written)
    }

    fn write_batch(
        &mut self,
        transaction: &WriteTransaction,
        state: &mut StateTable<'_>,
        batch: &Batch<'_>,
        compacted: Option<LogPosition>,
    ) -> Result<(), PersistError> {
        let mut log = transaction.open_table(LOG)?;
        if !batch.chunks.is_empty() || self.places.has_free() {
            let mut chunks = transaction.open_table(CHUNKS)?;
            batch.chunks.iter().try_for_each(|chunk| write_chunk(&mut chunks, chunk))?;
            self.places.delete_obsolete(&mut chunks)?;
        }
        batch.archived.iter().try_for_each(|page| archive::store_page(transaction, page))?;
        if let Some(placed @ StoredSnapshot { snapshot, .. }) = &batch.install {
            self.runs.clear(&mut log)?;
            write_snapshot(transaction, placed)?;
            put(state, name::TRUNCATED, &LogPosition::of(snapshot))?;
            put(state, name::CONF_STATE, &snapshot.conf_state)?;
        }
        let last = batch.install.as_ref().map_or(self.last(), |placed| placed.snapshot.index);
        match batch.entries.first() {
            Some(first) if first.index <= last => self.runs.replace(&mut log, self.cache.latest(), batch.entries)?,
            _ => self.runs.append(&mut log, batch.entries.iter())?,
        }
        if let (Some(compaction), Some(position)) = (&batch.compaction, compacted) {
            write_snapshot(transaction, &compaction.snapshot)?;
            put(state, name::TRUNCATED, &position)?;
            self.runs.mark_obsolete(position.index, batch.entries.last().map_or(last, |entry| entry.index));
        }
        self.runs.delete_obsolete(&mut log)?;
        batch.hard_state.iter().try_for_each(|hard_state| put(state, name::HARD_STATE, hard_state))?;
        batch.confirmations.iter().try_for_each(|confirmations| put(state, name::CONFIRMATIONS, confirmations))
    }

    /// Rejects a batch that does not fit the log before anything is written. It would leave a gap
    /// that can't be repaired.
    fn check(&self, batch: &Batch<'_>) -> Result<(), PersistError> {
        let (first, last) = match &batch.install {
            Some(placed) => (placed.snapshot.index + 1, placed.snapshot.index),
            None => (self.first(), self.last()),
        };
        let gap = |what| Err(PersistError::Gap { what, first, last });
        if let Some(entry) = batch.entries.first()
            && !(first..=last + 1).contains(&entry.index)
        {
            return gap("entries to append do not follow the log");
        }
        if batch.entries.windows(2).any(|pair| pair[1].index != pair[0].index + 1) {
            return gap("entries to append are not in order");
        }
        let end = batch.entries.last().map_or(last, |entry| entry.index);
        if let Some(compaction) = &batch.compaction
            && (compaction.drop_to + 1 < first || compaction.drop_to > compaction.snapshot.snapshot.index.min(end))
        {
            return gap("a compaction drops what its snapshot does not hold");
        }
        Ok(())
    }

    fn position_after(&self, compaction: &Compaction, batch: &Batch<'_>) -> LogPosition {
        let index = compaction.drop_to;
        let appended = batch.entries.iter().find(|entry| entry.index == index).map(|entry| entry.term);
        let install = batch.install.as_ref().map(|placed| &placed.snapshot);
        let installed = || install.filter(|snapshot| snapshot.index == index).map(|snapshot| snapshot.term);
        // `check` ensured that the index is in the log or directly before it.
        let term =
            appended.or_else(installed).or_else(|| self.term_of(index)).unwrap_or(compaction.snapshot.snapshot.term);
        LogPosition { index, term }
    }

    /// Updates the memory after a batch was persisted.
    fn update_memory(&mut self, batch: Batch<'_>, compacted: Option<LogPosition>) {
        if let Some(placed) = batch.install {
            self.truncated = LogPosition::of(&placed.snapshot);
            self.conf_state = placed.snapshot.conf_state.clone();
            self.cache = LogCache::default();
            self.replace_snapshot(placed);
        }
        if let Some(first) = batch.entries.first() {
            self.cache.remove_from((first.index - self.first()) as usize);
            batch.entries.iter().for_each(|entry| self.cache.push(entry.clone()));
        }
        if let (Some(compaction), Some(position)) = (batch.compaction, compacted) {
            self.cache.remove_before((position.index - self.truncated.index) as usize);
            self.truncated = position;
            self.replace_snapshot(compaction.snapshot);
        }
        if let Some(hard_state) = batch.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(confirmations) = batch.confirmations {
            self.confirmations = confirmations;
        }
    }

    fn replace_snapshot(&mut self, placed: StoredSnapshot) {
        let before = self.snapshot.replace(placed);
        before.into_iter().for_each(|before| self.places.release(before.place));
        self.is_snapshot_damaged = false;
    }
}

impl Drop for Store {
    /// Empties the WAL, because damage to its last record would look like a crash.
    fn drop(&mut self) {
        if self.wal.has_records() && !std::thread::panicking() {
            // After a failure, the next start finds the records in the WAL.
            let _ = self.transact(|_, _, _| Ok(()));
        }
    }
}
