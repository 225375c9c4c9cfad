//! Sorts rows into the groups of a report. Names are compared once for each page, and rows only by numbers.

use std::collections::HashMap;

use protocol::api::history::{Dimension, Usage, UsageRow};
use protocol::budget::{DAY_MS, Period};
use protocol::ids::UnixMs;
use rustc_hash::FxHashMap;

use super::UsageQuery;
use super::totals::Totals;
use crate::{HistoryError, MAX_ROWS};

/// The order of the names in a key, and in the stored buckets of activity.
const NAMED: [Dimension; 5] =
    [Dimension::Pool, Dimension::Namespace, Dimension::User, Dimension::Cluster, Dimension::Model];

/// The numbers of a row's names, with 0 in the dimensions that the report does not have.
type Key = [u32; 5];

pub(super) struct Groups<'a> {
    query: &'a UsageQuery<'a>,
    pub by: &'a [Dimension],
    numbers: HashMap<String, u32>,
    names: Vec<String>,
    is_grouped: [bool; 5],
    only: [Option<u32>; 5],
    period: Option<Period>,
    /// The start and end of the period of each day.
    periods: FxHashMap<u64, (u64, u64)>,
    /// The answers of `admits`, by namespace and pool.
    admitted: FxHashMap<(u32, u32), bool>,
    /// By key and the start of the period.
    totals: FxHashMap<(Key, u64), Totals>,
}

impl<'a> Groups<'a> {
    pub fn new(query: &'a UsageQuery<'a>, by: &'a [Dimension]) -> Self {
        let periods = [(Dimension::Day, Period::Day), (Dimension::Month, Period::Month)];
        let mut groups = Self {
            query,
            by,
            numbers: HashMap::new(),
            names: vec![],
            is_grouped: NAMED.map(|dimension| by.contains(&dimension)),
            only: [None; 5],
            period: periods.into_iter().find(|(dimension, _)| by.contains(dimension)).map(|(_, period)| period),
            periods: FxHashMap::default(),
            admitted: FxHashMap::default(),
            totals: FxHashMap::default(),
        };
        groups.only = NAMED.map(|dimension| query.only.get(&dimension).map(|name| groups.number(name)));
        groups
    }

    fn number(&mut self, name: &str) -> u32 {
        self.numbers.get(name).copied().unwrap_or_else(|| {
            let number = self.names.len() as u32;
            self.numbers.insert(name.to_owned(), number);
            self.names.push(name.to_owned());
            number
        })
    }

    /// Returns the numbers of a page's names.
    pub fn intern(&mut self, names: &[String]) -> Vec<u32> {
        names.iter().map(|name| self.number(name)).collect()
    }

    /// Returns the key of a row with these positions on its page, or `None` if the row does not count.
    pub fn key(&mut self, numbers: &[u32], positions: [u32; 5]) -> Option<Key> {
        let mut key = positions;
        for (number, only) in key.iter_mut().zip(&self.only) {
            *number = *numbers.get(*number as usize).filter(|own| only.is_none_or(|only| only == **own))?;
        }
        let [pool, namespace, ..] = key;
        if let Some(admits) = self.query.admits {
            let ask = || admits(&self.names[namespace as usize], &self.names[pool as usize]);
            self.admitted.entry((namespace, pool)).or_insert_with(ask).then_some(())?;
        }
        Some(std::array::from_fn(|index| if self.is_grouped[index] { key[index] } else { 0 }))
    }

    fn period(&mut self, at: u64) -> (u64, u64) {
        let Some(period) = self.period else { return (0, u64::MAX) };
        *self.periods.entry(at / DAY_MS).or_insert_with(|| (period.start(UnixMs(at)).0, period.next(UnixMs(at)).0))
    }

    /// Returns the totals of a group at a time, and the time at which the next period begins.
    pub fn totals(&mut self, key: Key, at: u64) -> Result<(&mut Totals, u64), HistoryError> {
        let (start, end) = self.period(at);
        if self.totals.len() >= MAX_ROWS && !self.totals.contains_key(&(key, start)) {
            return Err(HistoryError::TooManyRows);
        }
        Ok((self.totals.entry((key, start)).or_default(), end))
    }

    /// Returns the totals of a group that has held something.
    pub fn existing(&mut self, key: Key, at: u64) -> Option<&mut Totals> {
        let (start, _) = self.period(at);
        self.totals.get_mut(&(key, start))
    }

    /// Returns the rows in the order of their names, and their sum.
    pub fn finish(self) -> (Vec<UsageRow>, Usage) {
        let mut sum = Totals::default();
        let mut rows = Vec::with_capacity(self.totals.len());
        for ((key, start), mut totals) in self.totals {
            let name = |dimension: Dimension| match NAMED.iter().position(|named| *named == dimension) {
                Some(index) => self.names[key[index] as usize].clone(),
                None => UnixMs(start).date().to_string()[..if dimension == Dimension::Day { 10 } else { 7 }].to_owned(),
            };
            let names: Vec<String> = self.by.iter().map(|dimension| name(*dimension)).collect();
            totals.limit_activity();
            sum.add(&totals);
            rows.push((names, totals.usage()));
        }
        rows.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        let row = |(names, usage): (Vec<String>, Usage)| UsageRow {
            group: self.by.iter().copied().zip(names).collect(),
            usage,
        };
        (rows.into_iter().map(row).collect(), sum.usage())
    }
}
