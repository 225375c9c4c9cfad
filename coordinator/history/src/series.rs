//! Sums over time, by minute, hour and day. Each sample is added to all three, so that a long question reads few
//! buckets, and fine ones can expire without any compaction.

use std::collections::BTreeMap;

use engine::accounting::Names;
use protocol::budget::DAY_MS;
use protocol::codec::{decode_record, encode_record};
use protocol::ids::UnixMs;
use record::Record;
use redb::{ReadTransaction, ReadableTable, TableDefinition, WriteTransaction};

use crate::{HistoryError, guarded};

pub(crate) const MINUTE_MS: u64 = 60_000;
pub(crate) const HOUR_MS: u64 = 60 * MINUTE_MS;
/// The lengths of buckets, the finest first.
pub(crate) const RESOLUTIONS: [u64; 3] = [MINUTE_MS, HOUR_MS, DAY_MS];

/// The sums of one bucket. Each row has `K` names and `V` values, which its series fixes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub(crate) struct Bucket {
    /// The time for which it has samples.
    pub covered_ms: u64,
    pub names: Vec<String>,
    /// The positions in `names`, row after row.
    keys: Vec<u32>,
    values: Vec<u64>,
}

protocol::stored! { Bucket: usize::MAX }

impl Bucket {
    /// Returns its rows. Those of a damaged bucket that refer to no name are left out.
    pub fn rows<const K: usize, const V: usize>(&self) -> impl Iterator<Item = (&[u32; K], &[u64; V])> {
        let rows = self.keys.as_chunks().0.iter().zip(self.values.as_chunks().0);
        rows.filter(|(key, _): &(&[u32; K], _)| key.iter().all(|name| (*name as usize) < self.names.len()))
    }
}

/// A bucket that is being filled.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sums<const K: usize, const V: usize> {
    pub covered_ms: u64,
    rows: BTreeMap<[String; K], [u64; V]>,
}

impl<const K: usize, const V: usize> Sums<K, V> {
    pub fn add(&mut self, key: [&str; K], values: [u64; V]) {
        let sums = self.rows.entry(key.map(str::to_owned)).or_insert([0; V]);
        sums.iter_mut().zip(values).for_each(|(sum, value)| *sum = sum.saturating_add(value));
    }

    pub fn add_bucket(&mut self, bucket: &Bucket) {
        self.covered_ms += bucket.covered_ms;
        for (key, values) in bucket.rows::<K, V>() {
            self.add(key.map(|name| bucket.names[name as usize].as_str()), *values);
        }
    }

    pub fn bucket(&self) -> Bucket {
        let mut names = Names::default();
        let keys = self.rows.keys().flatten().map(|name| names.position(name)).collect();
        let values = self.rows.values().flatten().copied().collect();
        Bucket { covered_ms: self.covered_ms, names: names.into_list(), keys, values }
    }
}

/// A table of buckets, by resolution and start.
pub(crate) struct Series<const K: usize, const V: usize> {
    pub table: TableDefinition<'static, (u64, u64), &'static [u8]>,
    /// How long the buckets of each resolution are kept, in ms.
    pub kept_ms: [u64; 3],
}

impl<const K: usize, const V: usize> Series<K, V> {
    /// Adds the sums of a minute, and deletes the buckets that have expired by then.
    pub fn write(&self, to: &WriteTransaction, minute: UnixMs, sums: &Sums<K, V>) -> Result<(), HistoryError> {
        let mut table = to.open_table(self.table)?;
        for (resolution, kept_ms) in RESOLUTIONS.into_iter().zip(self.kept_ms) {
            let key = (resolution, minute.0 - minute.0 % resolution);
            if sums.covered_ms > 0 {
                let mut all = sums.clone();
                if let Some(stored) = table.get(key)? {
                    all.add_bucket(&decode_record(stored.value())?);
                }
                table.insert(key, &encode_record(&all.bucket())?[..])?;
            }
            table.retain_in((resolution, 0)..(resolution, key.1.saturating_sub(kept_ms)), |_, _| false)?;
        }
        Ok(())
    }

    /// Returns the finest resolution that is still kept for a time.
    pub fn finest(&self, at: UnixMs, now: UnixMs) -> u64 {
        let mut kept = RESOLUTIONS.into_iter().zip(self.kept_ms);
        kept.find(|(_, kept_ms)| at.plus(*kept_ms) >= now).map_or(DAY_MS, |(resolution, _)| resolution)
    }

    /// Returns the latest bucket of a resolution.
    pub fn last(&self, from: &ReadTransaction, resolution: u64) -> Result<Option<Bucket>, HistoryError> {
        let table = from.open_table(self.table)?;
        let last = table.range((resolution, 0)..=(resolution, u64::MAX))?.next_back().transpose()?;
        Ok(last.map(|(_, bytes)| decode_record(bytes.value())).transpose()?)
    }
}

/// A series at one moment, including the minute that is not written yet.
pub(crate) struct Reader {
    pub table: redb::ReadOnlyTable<(u64, u64), &'static [u8]>,
    pub unwritten: (UnixMs, Bucket),
}

impl Reader {
    /// Calls `visit` with the buckets that make up the one of this resolution and start.
    pub fn visit(&self, resolution: u64, start: u64, mut visit: impl FnMut(&Bucket)) -> Result<(), HistoryError> {
        if let Some(stored) = guarded(|| Ok(self.table.get((resolution, start))?))? {
            visit(&decode_record(stored.value())?);
        }
        let (minute, unwritten) = &self.unwritten;
        if (start..start + resolution).contains(&minute.0) {
            visit(unwritten);
        }
        Ok(())
    }
}
