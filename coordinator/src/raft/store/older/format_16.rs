//! Converts a store of format 16, whose records were positional. `format-16.txt` describes the
//! types of that time.

use std::path::Path;

use protocol::codec::{Stored, decode_record};
use record::Schema;
use record::positional::Positional;
use record::rewrite::{self, RewriteError};
use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::WholeSnapshot;
use crate::raft::record as sealed;
use crate::raft::store::snapshots::CHUNKS;
use crate::raft::store::{LOG, SNAPSHOT, STATE, name, open, runs::EntryRun};
use crate::raft::wire::EntryKind;
use crate::replica;

const LAYOUT: &str = include_str!("../format-16.txt");

/// Converts the store in this file.
pub fn renew(path: &Path) -> Result<(), RewriteError> {
    let layout = LAYOUT
        .parse::<Schema>()
        .and_then(|schema| Positional::new(&schema))
        .expect("the description of format 16 is sound");
    rewrite::rewrite(path, |old, new| Renewal { layout, old, new }.all())
}

struct Renewal<'t> {
    layout: Positional,
    old: &'t ReadTransaction,
    new: &'t WriteTransaction,
}

impl Renewal<'_> {
    fn all(&self) -> Result<(), RewriteError> {
        self.states()?;
        self.snapshot()?;
        self.log()
    }

    /// Converts an encoded value of this type.
    fn renewed(&self, kind: &str, what: &str, bytes: &[u8]) -> Result<Vec<u8>, RewriteError> {
        self.layout.renew(kind, bytes).map_err(|cause| RewriteError::damaged(what, cause))
    }

    /// Reads a record as the type of today.
    fn read<T: Stored>(&self, kind: &str, what: &str, key: &[u8], record: &[u8]) -> Result<T, RewriteError> {
        let body = sealed::unseal(key, record).map_err(|cause| RewriteError::damaged(what, cause))?;
        decode_record(&self.renewed(kind, what, body)?).map_err(|cause| RewriteError::damaged(what, cause))
    }

    fn states(&self) -> Result<(), RewriteError> {
        let old = self.old.open_table(STATE).map_err(RewriteError::read)?;
        let mut new = self.new.open_table(STATE).map_err(RewriteError::write)?;
        for row in old.iter().map_err(RewriteError::read)? {
            let (key, record) = row.map_err(RewriteError::read)?;
            let (key, what) = (key.value(), format!("the record `{}`", key.value()));
            let kind = match key {
                name::IDENTITY => "Identity",
                name::HARD_STATE => "HardState",
                name::CONF_STATE => "ConfState",
                name::TRUNCATED => "Position",
                name::STANDING => "Standing",
                _ => continue,
            };
            let body =
                sealed::unseal(key.as_bytes(), record.value()).map_err(|cause| RewriteError::damaged(&what, cause))?;
            let record = sealed::seal(key.as_bytes(), &self.renewed(kind, &what, body)?);
            new.insert(key, record.as_slice()).map_err(RewriteError::write)?;
        }
        open::write_format(&mut new, crate::raft::store::FORMAT_WITHOUT_WAL).map_err(RewriteError::write)
    }

    fn snapshot(&self) -> Result<(), RewriteError> {
        let old = self.old.open_table(SNAPSHOT).map_err(RewriteError::read)?;
        self.new.open_table(CHUNKS).map_err(RewriteError::write)?;
        self.new.open_table(SNAPSHOT).map_err(RewriteError::write)?;
        let Some(record) = old.get(name::SNAPSHOT).map_err(RewriteError::read)? else { return Ok(()) };
        let (key, what) = (name::SNAPSHOT.as_bytes(), "the snapshot");
        let mut snapshot: WholeSnapshot = self.read("Snapshot", what, key, record.value())?;
        let outer = self.renewed("StateSnapshot", what, &snapshot.data)?;
        snapshot.data = replica::renew_snapshot(&outer, |state| self.layout.renew("State", state))
            .map_err(|cause| RewriteError::damaged(what, cause))?;
        snapshot.write_in_chunks(self.new)
    }

    fn log(&self) -> Result<(), RewriteError> {
        let old = self.old.open_table(LOG).map_err(RewriteError::read)?;
        let mut new = self.new.open_table(LOG).map_err(RewriteError::write)?;
        for row in old.iter().map_err(RewriteError::read)? {
            let (begin, record) = row.map_err(RewriteError::read)?;
            let begin = begin.value();
            let (key, what) = (begin.to_be_bytes(), format!("the run of entries from {begin}"));
            let mut run: EntryRun = self.read("Run", &what, &key, record.value())?;
            for entry in run.0.iter_mut().filter(|entry| entry.kind == EntryKind::Normal && !entry.data.is_empty()) {
                let what = format!("log entry {}", entry.index);
                let data = self.renewed("LogEntry", &what, &entry.data)?;
                replica::check_entry(&data).map_err(|cause| RewriteError::damaged(&what, cause))?;
                entry.data = data.into();
            }
            let record = sealed::write(&key, &run).map_err(|cause| RewriteError::damaged(&what, cause))?;
            new.insert(begin, record.as_slice()).map_err(RewriteError::write)?;
        }
        Ok(())
    }
}
