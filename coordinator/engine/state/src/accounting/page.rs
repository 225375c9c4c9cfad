//! The stored form of closed intervals. A report reads millions of rows, so they have numbers instead of names.

use protocol::ids::UnixMs;
use record::Record;

use super::{End, Interval, Names};

/// Intervals in the order in which they were closed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
#[n(name = "UsagePage")]
pub struct Page {
    /// The distinct names, to which rows refer by position.
    pub names: Vec<String>,
    /// A row for each interval and GPU model.
    pub rows: Vec<Row>,
}

protocol::stored! { Page: usize::MAX }

/// The GPUs of one model during one interval.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
#[n(name = "UsageRow")]
pub struct Row {
    /// The namespace.
    pub namespace: u32,
    /// The user.
    pub user: u32,
    /// The pool.
    pub pool: u32,
    /// The cluster.
    pub cluster: u32,
    /// The model. Its name is empty for an attempt without GPUs.
    pub model: u32,
    /// Thousandths of a GPU. `None` if the attempt's size is unknown.
    pub gpu_milli: Option<u64>,
    /// The price of a GPU-hour in thousandths.
    pub price_milli: Option<u64>,
    /// The start of the interval.
    pub since: UnixMs,
    /// Its length.
    pub ms: u64,
    /// The wait before the attempt. Only its very first row has it.
    pub waited_ms: Option<u64>,
    /// How it ended.
    pub end: End,
    /// Identifies the attempt if it has further intervals, or 0. Only the last one knows how it ended.
    pub attempt: u64,
}

/// The part of a page that stays in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub struct PageEntry {
    /// The number of its record in the archive.
    pub number: u64,
    /// When the first of its attempts began.
    pub since: UnixMs,
    /// When it was sealed.
    pub until: UnixMs,
}

/// A page that has to be stored on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedPage {
    /// The number of its record in the archive.
    pub number: u64,
    /// Its content.
    pub page: Page,
}

impl Page {
    /// Converts intervals, each with its end.
    pub(super) fn of<'a>(intervals: impl Iterator<Item = (&'a Interval, UnixMs)>) -> Self {
        let mut names = Names::default();
        let mut position = |name| names.position(name);
        let mut rows = vec![];
        for (interval, until) in intervals {
            let is_whole = interval.began_at == interval.since && interval.end != End::Continues;
            let mut row = Row {
                namespace: position(interval.namespace.as_str()),
                user: position(&interval.user),
                pool: position(interval.pool.as_str()),
                cluster: position(interval.cluster.as_str()),
                model: position(""),
                gpu_milli: interval.holdings.as_ref().map(|_| 0),
                price_milli: None,
                since: interval.since,
                ms: until.0.saturating_sub(interval.since.0),
                waited_ms: interval.waited_ms,
                end: interval.end,
                attempt: if is_whole { 0 } else { interval.attempt },
            };
            let holdings = interval.holdings.as_deref().unwrap_or_default();
            for holding in holdings {
                let model = position(holding.model.as_str());
                let gpu_milli = Some(holding.gpu_milli);
                rows.push(Row { model, gpu_milli, price_milli: holding.price_milli, ..row.clone() });
                row.waited_ms = None;
            }
            rows.extend(holdings.is_empty().then_some(row));
        }
        Self { names: names.into_list(), rows }
    }
}
