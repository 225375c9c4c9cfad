//! A set of task indexes that changes one index at a time.

use std::ops::RangeInclusive;

use imbl::OrdMap;
use protocol::workload::IndexSet;
use record::{Fault, Reader, Record, Schema, Writer};

/// A set of indexes. Unlike with an [`IndexSet`], a change takes logarithmic time, even while a plan holds a clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskSet {
    /// The last index of each range by its first. No two ranges overlap or touch.
    ranges: OrdMap<u32, u32>,
    len: u32,
}

impl TaskSet {
    /// Returns the number of indexes.
    pub fn len(&self) -> u32 {
        self.len
    }

    /// Returns true if it has no index.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns true if it has this index.
    pub fn contains(&self, index: u32) -> bool {
        self.range_of(index).is_some()
    }

    /// Returns the lowest index.
    pub fn first(&self) -> Option<u32> {
        self.ranges.get_min().map(|(first, _)| *first)
    }

    /// Returns its ranges in ascending order.
    pub fn ranges(&self) -> impl Iterator<Item = RangeInclusive<u32>> {
        self.ranges.iter().map(|(first, last)| *first..=*last)
    }

    /// Returns its indexes in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> {
        self.ranges().flatten()
    }

    /// Copies all its ranges.
    pub fn to_indexes(&self) -> IndexSet {
        IndexSet::from_ranges(self.ranges())
    }

    pub(super) fn insert(&mut self, index: u32) {
        if self.contains(index) {
            return;
        }
        let below = index.checked_sub(1).and_then(|previous| self.range_of(previous));
        let last = index.checked_add(1).and_then(|next| self.ranges.remove(&next)).unwrap_or(index);
        self.ranges.insert(below.map_or(index, |(first, _)| first), last);
        self.len += 1;
    }

    pub(super) fn remove(&mut self, index: u32) {
        let Some((first, last)) = self.range_of(index) else { return };
        if first < index {
            self.ranges.insert(first, index - 1);
        } else {
            self.ranges.remove(&first);
        }
        if index < last {
            self.ranges.insert(index + 1, last);
        }
        self.len -= 1;
    }

    /// Moves those of `indexes` that it has to another set.
    pub(super) fn transfer(&mut self, indexes: &IndexSet, to: &mut Self) {
        let own = self.to_indexes();
        *to = Self::from(&own.intersection(indexes).union(&to.to_indexes()));
        *self = Self::from(&own.difference(indexes));
    }

    fn range_of(&self, index: u32) -> Option<(u32, u32)> {
        let (first, last) = self.ranges.range(..=index).next_back()?;
        (index <= *last).then_some((*first, *last))
    }
}

impl From<&IndexSet> for TaskSet {
    fn from(indexes: &IndexSet) -> Self {
        Self { ranges: indexes.ranges().map(RangeInclusive::into_inner).collect(), len: indexes.len() }
    }
}

impl Record for TaskSet {
    fn write(&self, to: &mut Writer) {
        self.to_indexes().write(to);
    }
    fn read(from: &mut Reader<'_>) -> Result<Self, Fault> {
        Ok(Self::from(&IndexSet::read(from)?))
    }
    fn describe(schema: &mut Schema) -> String {
        IndexSet::describe(schema)
    }
}
