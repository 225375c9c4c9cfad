//! The short form of an array, as in Slurm: `0-9999%50`, `1,3,10-19` or `0-90:10`.

use std::num::{NonZeroU32, NonZeroUsize};
use std::str::FromStr;

use super::{ArraySpec, BadIndexes, IndexSet, MAX_TASKS};
use crate::api::reasons::Grouped;

/// A text that describes no array.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadArray {
    /// A part is neither an index nor a range.
    #[error(transparent)]
    Indexes(#[from] BadIndexes),
    /// A part is empty.
    #[error("an index is missing: write indexes such as 0-99 or 1,3,10-19")]
    Empty,
    /// A step is not a positive number, or follows no range.
    #[error("a step is a positive number after a range: write it as in 0-90:10")]
    Step,
    /// The limit is not a positive number.
    #[error("the limit of running tasks is a positive number at the end: write it as in 0-99%10")]
    Parallelism,
    /// There are too many indexes.
    #[error("an array has at most {} tasks: split it into several", Grouped(MAX_TASKS.into()))]
    TooLarge,
}

impl FromStr for ArraySpec {
    type Err = BadArray;

    fn from_str(text: &str) -> Result<Self, BadArray> {
        let (list, limit) = text.split_once('%').unzip();
        let limit = limit.map(str::parse::<NonZeroU32>).transpose().map_err(|_| BadArray::Parallelism)?;
        let mut indexes = vec![];
        for part in list.unwrap_or(text).split(',') {
            indexes.extend(expand(part)?.take(MAX_TASKS as usize + 1));
            if indexes.len() > MAX_TASKS as usize {
                return Err(BadArray::TooLarge);
            }
        }
        Ok(Self { parallelism: limit.map(NonZeroU32::get), ..Self::from(IndexSet::from_iter(indexes)) })
    }
}

/// Returns the indexes of `N`, `FIRST-LAST` or `FIRST-LAST:STEP`.
fn expand(part: &str) -> Result<impl Iterator<Item = u32>, BadArray> {
    let (range, step) = match part.split_once(':') {
        Some((range, step)) if range.contains('-') => (range, step.parse().map_err(|_| BadArray::Step)?),
        Some(_) => return Err(BadArray::Step),
        None => (part, NonZeroUsize::MIN),
    };
    let range = range.parse::<IndexSet>()?.ranges().next().ok_or(BadArray::Empty)?;
    Ok(range.step_by(step.get()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_steps_and_limits_are_parsed() {
        for (text, indexes, parallelism) in [
            ("0-99999%50", "0-99999", Some(50)),
            ("7", "7", None),
            ("9,1-3,2", "1-3,9", None),
            ("0-15:4,20%2", "0,4,8,12,20", Some(2)),
            ("0-4000000000:2000000000", "0,2000000000,4000000000", None),
        ] {
            let parsed = text.parse().map(|array: ArraySpec| (array.indexes.to_string(), array.parallelism));
            assert_eq!(parsed, Ok((indexes.to_owned(), parallelism)));
        }
    }

    #[test]
    fn invalid_arrays_name_their_fault() {
        for (texts, error) in [
            (["", "%5", "1,,2"], BadArray::Empty),
            (["0-9:0", "0:9", "0-9:"], BadArray::Step),
            (["0-9%0", "0-9%", "0-9%2,12"], BadArray::Parallelism),
            (["0-100000", "0-4294967295:2", "0-99999,200000"], BadArray::TooLarge),
        ] {
            for text in texts {
                assert_eq!(text.parse::<ArraySpec>(), Err(error.clone()), "{text}");
            }
        }
        assert!(matches!("9-0".parse::<ArraySpec>(), Err(BadArray::Indexes(_))));
    }
}
