//! Converts a store of format 17, in which each snapshot was one record. All other records are
//! copied unchanged.

use ::record::rewrite::RewriteError;
use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::WholeSnapshot;
use crate::raft::record;
use crate::raft::store::snapshots::CHUNKS;
use crate::raft::store::{LOG, SNAPSHOT, STATE, name, open};

/// Writes the new store.
pub fn renew(old: &ReadTransaction, new: &WriteTransaction) -> Result<(), RewriteError> {
    let from = old.open_table(STATE).map_err(RewriteError::read)?;
    let mut to = new.open_table(STATE).map_err(RewriteError::write)?;
    for row in from.iter().map_err(RewriteError::read)? {
        let (key, record) = row.map_err(RewriteError::read)?;
        to.insert(key.value(), record.value()).map_err(RewriteError::write)?;
    }
    open::write_format(&mut to, crate::raft::store::FORMAT_WITHOUT_WAL).map_err(RewriteError::write)?;

    let from = old.open_table(LOG).map_err(RewriteError::read)?;
    let mut to = new.open_table(LOG).map_err(RewriteError::write)?;
    for row in from.iter().map_err(RewriteError::read)? {
        let (key, record) = row.map_err(RewriteError::read)?;
        to.insert(key.value(), record.value()).map_err(RewriteError::write)?;
    }

    new.open_table(CHUNKS).map_err(RewriteError::write)?;
    new.open_table(SNAPSHOT).map_err(RewriteError::write)?;
    let from = old.open_table(SNAPSHOT).map_err(RewriteError::read)?;
    let Some(sealed) = from.get(name::SNAPSHOT).map_err(RewriteError::read)? else { return Ok(()) };
    record::read::<WholeSnapshot>(name::SNAPSHOT.as_bytes(), sealed.value())
        .map_err(|cause| RewriteError::damaged("the snapshot", cause))?
        .write_in_chunks(new)
}
