//! Rewrites journals of format 13, which stored records in a positional encoding.
//!
//! `format-13.txt` describes the types of that format. That file and this one must stay unchanged
//! for as long as such journals are supported. Nothing else uses them.

use std::path::Path;

use protocol::codec::{Stored, decode_record};
use record::Schema;
use record::positional::Positional;
use record::rewrite::{self, RewriteError};
use redb::{ReadTransaction, ReadableTable, WriteTransaction};

use super::{Launched, META, PROGRESS, Progress, Table};

/// The format that this module reads.
pub const FORMAT: u128 = 13;
const LAYOUT: &str = include_str!("format-13.txt");
/// The length of the header of each record: its size and the version of its encoding.
const HEADER_BYTES: usize = 5;
const VERSION: u8 = 15;

/// Rewrites the journal in this file.
pub fn renew(path: &Path) -> Result<(), RewriteError> {
    let layout = LAYOUT
        .parse::<Schema>()
        .and_then(|schema| Positional::new(&schema))
        .expect("the description of format 13 is sound");
    rewrite::rewrite(path, |old, new| {
        numbers(old, new)?;
        records::<Progress>(&layout, "Progress", PROGRESS, old, new)?;
        records::<Launched>(&layout, "Launched", super::LAUNCHED, old, new)
    })
}

fn numbers(old: &ReadTransaction, new: &WriteTransaction) -> Result<(), RewriteError> {
    let old = old.open_table(META).map_err(RewriteError::read)?;
    let mut new = new.open_table(META).map_err(RewriteError::write)?;
    for row in old.iter().map_err(RewriteError::read)? {
        let (name, number) = row.map_err(RewriteError::read)?;
        new.insert(name.value(), number.value()).map_err(RewriteError::write)?;
    }
    new.insert("format", super::FORMAT).map_err(RewriteError::write)?;
    Ok(())
}

/// Rewrites a table that has records of only this type.
fn records<T: Stored>(
    layout: &Positional,
    kind: &str,
    table: Table,
    old: &ReadTransaction,
    new: &WriteTransaction,
) -> Result<(), RewriteError> {
    let old = old.open_table(table).map_err(RewriteError::read)?;
    let mut new = new.open_table(table).map_err(RewriteError::write)?;
    for row in old.iter().map_err(RewriteError::read)? {
        let (key, frame) = row.map_err(RewriteError::read)?;
        let what = || format!("the record of attempt {}", super::attempt(key.value()));
        let body = match frame.value().split_at_checked(HEADER_BYTES) {
            Some(([.., VERSION], body)) => body,
            _ => return Err(RewriteError::damaged(what(), "it has no header")),
        };
        let body = layout.renew(kind, body).map_err(|cause| RewriteError::damaged(what(), cause))?;
        decode_record::<T>(&body).map_err(|cause| RewriteError::damaged(what(), cause))?;
        new.insert(key.value(), body.as_slice()).map_err(RewriteError::write)?;
    }
    Ok(())
}
