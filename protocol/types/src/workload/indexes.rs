//! Sets of task indexes, written as Kubernetes writes `completedIndexes`: `0-3,7`.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use record::Record;
use serde::{Deserialize, Serialize};

/// A set of indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(try_from = "String", into = "String")]
#[n(check = IndexSet::checked)]
pub struct IndexSet {
    /// The first and last index of each range, in ascending order. No two ranges overlap or touch.
    ranges: Vec<(u32, u32)>,
}

/// A part of a text that is neither an index nor a range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an index or an ascending range: write indexes such as 0-99 or 1,3,10-19")]
pub struct BadIndexes(String);

impl IndexSet {
    /// Returns the union of ranges in any order.
    pub fn from_ranges(ranges: impl IntoIterator<Item = RangeInclusive<u32>>) -> Self {
        let mut ranges: Vec<_> =
            ranges.into_iter().filter(|range| !range.is_empty()).map(RangeInclusive::into_inner).collect();
        ranges.sort();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1.saturating_add(1);
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        Self { ranges }
    }

    /// Returns the indexes from 0 to `count - 1`.
    pub fn below(count: u32) -> Self {
        Self::from_ranges(count.checked_sub(1).map(|last| 0..=last))
    }

    /// Returns its ranges in ascending order.
    pub fn ranges(&self) -> impl DoubleEndedIterator<Item = RangeInclusive<u32>> {
        self.ranges.iter().map(|&(first, last)| first..=last)
    }

    /// Returns its indexes in ascending order.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = u32> {
        self.ranges().flatten()
    }

    /// Returns the number of indexes, at most `u32::MAX`.
    pub fn len(&self) -> u32 {
        self.ranges
            .iter()
            .fold(0, |sum, (first, last)| sum.saturating_add(last.saturating_sub(*first)).saturating_add(1))
    }

    /// Returns true if it has no index.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns true if it has this index.
    pub fn contains(&self, index: u32) -> bool {
        let position = self.ranges.partition_point(|&(_, last)| last < index);
        self.ranges.get(position).is_some_and(|&(first, _)| first <= index)
    }

    /// Returns the indexes that are in either set.
    pub fn union(&self, other: &Self) -> Self {
        Self::from_ranges(self.ranges().chain(other.ranges()))
    }

    /// Returns the indexes that are not in `other`.
    pub fn difference(&self, other: &Self) -> Self {
        self.complement().union(other).complement()
    }

    /// Returns the indexes that are in both sets.
    pub fn intersection(&self, other: &Self) -> Self {
        self.difference(&other.complement())
    }

    fn checked(self) -> Result<Self, &'static str> {
        let are_apart = self.ranges.windows(2).all(|pair| pair[0].1.saturating_add(1) < pair[1].0);
        let ascend = self.ranges.iter().all(|(first, last)| first <= last);
        if are_apart && ascend { Ok(self) } else { Err("ranges of indexes overlap or are out of order") }
    }

    fn complement(&self) -> Self {
        let starts = [Some(0)].into_iter().chain(self.ranges.iter().map(|(_, last)| last.checked_add(1)));
        let ends = self.ranges.iter().map(|(first, _)| first.checked_sub(1)).chain([Some(u32::MAX)]);
        Self::from_ranges(starts.zip(ends).filter_map(|(first, last)| Some(first?..=last?)))
    }
}

impl FromIterator<u32> for IndexSet {
    fn from_iter<I: IntoIterator<Item = u32>>(indexes: I) -> Self {
        Self::from_ranges(indexes.into_iter().map(|index| index..=index))
    }
}

impl FromStr for IndexSet {
    type Err = BadIndexes;

    fn from_str(text: &str) -> Result<Self, BadIndexes> {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            match (first.trim().parse::<u32>(), last.trim().parse()) {
                (Ok(first), Ok(last)) if first <= last => Ok(first..=last),
                _ => Err(BadIndexes(part.chars().take(40).collect())),
            }
        };
        text.split_terminator(',').map(range).collect::<Result<Vec<_>, _>>().map(Self::from_ranges)
    }
}

impl fmt::Display for IndexSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (first, last)) in self.ranges.iter().enumerate() {
            let comma = if position == 0 { "" } else { "," };
            match last.saturating_sub(*first) {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

impl TryFrom<String> for IndexSet {
    type Error = BadIndexes;

    fn try_from(text: String) -> Result<Self, BadIndexes> {
        text.parse()
    }
}

impl From<IndexSet> for String {
    fn from(set: IndexSet) -> Self {
        set.to_string()
    }
}
