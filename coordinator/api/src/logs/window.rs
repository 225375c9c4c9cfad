//! Selects the recent part of a log: its last lines, or those since a time.

use std::collections::HashMap;
use std::ops::Range;

use axum::body::{Body, Bytes};
use futures_util::{StreamExt, TryStreamExt, stream};
use protocol::ids::UnixMs;
use protocol::log_lines::{LineFilter, LineRule, TimeRule, split_member, split_time};

use crate::errors::ApiError;
use crate::params::Params;

/// The most members whose lines are counted apart.
const MAX_MEMBERS: usize = 100_000;

/// The parameters `tailLines`, `sinceSeconds`, `sinceTime` and `timestamps`, as in Kubernetes.
#[derive(Debug, Clone, Copy, Default)]
pub struct Window {
    pub tail: Option<u64>,
    since: Option<UnixMs>,
    timestamps: bool,
}

impl Window {
    pub fn of(params: &Params) -> Result<Self, ApiError> {
        let now = || access::now().saturating_mul(1_000);
        let ago =
            params.parsed::<u64>("sinceSeconds")?.map(|seconds| now().saturating_sub(seconds.saturating_mul(1_000)));
        let at = params.parsed::<jiff::Timestamp>("sinceTime")?.map(|at| at.as_millisecond().max(0).unsigned_abs());
        Ok(Self {
            tail: params.parsed("tailLines")?,
            since: ago.max(at).map(UnixMs),
            timestamps: params.switch("timestamps")?,
        })
    }

    pub fn needs_times(self) -> bool {
        self.timestamps || self.since.is_some()
    }

    /// Drops the old lines of a log with times, and the times unless they are wanted.
    pub fn by_time(self, log: Body) -> Body {
        if self.needs_times() { filtered(log, TimeRule::new(self.since, self.timestamps)) } else { log }
    }
}

/// Applies a rule to each line of a log.
pub fn filtered(log: Body, rule: impl LineRule + Send + 'static) -> Body {
    let mut filter = LineFilter::new(rule);
    let chunks = log.into_data_stream().map(Some).chain(stream::iter([None]));
    Body::from_stream(chunks.map(move |chunk| match chunk {
        Some(chunk) => chunk.map(|chunk| Bytes::from(filter.pass(&chunk))),
        None => Ok(filter.finish().into()),
    }))
}

/// Keeps the last lines of each member. The members of a merged log come in any order, so its last lines would be
/// those of whichever is read last.
pub struct Tail {
    is_merged: bool,
    /// The numbers of each member's next line, and of those that are kept.
    members: HashMap<String, (u64, Range<u64>)>,
    is_counting: bool,
}

impl Tail {
    /// Counts the lines of a log, and returns the rule for reading it again. Lines that are written meanwhile are only
    /// kept with `follow`.
    pub async fn of(log: Body, lines: u64, is_merged: bool, follow: bool) -> Result<Self, ApiError> {
        let mut counter = LineFilter::new(Self { is_merged, members: HashMap::new(), is_counting: true });
        let mut chunks = log.into_data_stream();
        while let Some(chunk) = chunks.try_next().await.map_err(|error| ApiError::Unavailable(error.to_string()))? {
            counter.pass(&chunk);
        }
        counter.finish();
        for (next, kept) in counter.rule.members.values_mut() {
            let count = std::mem::take(next);
            *kept = count.saturating_sub(lines)..if follow { u64::MAX } else { count };
        }
        Ok(Self { is_counting: false, ..counter.rule })
    }
}

impl LineRule for Tail {
    fn apply(&mut self, head: &[u8], previous: Option<bool>) -> Option<Vec<u8>> {
        let member = split_member(split_time(head).1).filter(|_| self.is_merged).map(|(name, _)| name);
        // Another member's line may follow an update of a progress bar, so each update in a merged log counts as a line.
        let is_kept = previous.filter(|_| member.is_none()).unwrap_or_else(|| {
            let member = member.unwrap_or_default();
            let has_room = self.members.len() < MAX_MEMBERS;
            match self.members.get_mut(member) {
                Some((next, kept)) => kept.contains(&std::mem::replace(next, *next + 1)),
                None if self.is_counting && has_room => {
                    self.members.insert(member.to_owned(), (1, 0..0));
                    false
                }
                None => !self.is_counting,
            }
        });
        is_kept.then(|| head.to_vec())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    async fn tail(log: &'static str, lines: u64, is_merged: bool) -> Bytes {
        let rule = Tail::of(log.into(), lines, is_merged, false).await.unwrap();
        axum::body::to_bytes(filtered(log.into(), rule), usize::MAX).await.unwrap()
    }

    #[tokio::test]
    async fn tail_has_the_last_lines_of_each_member() {
        let log = "a-0 | 1\na-0 | 2\r\na-1 | 1\na-1 | 2\na-1 | 3";
        assert_eq!(tail(log, 1, true).await, "a-0 | 2\r\na-1 | 3");
        assert_eq!(tail(log, 2, false).await, "a-1 | 2\na-1 | 3");
        assert_eq!(tail(log, 0, true).await, "");
        assert_eq!(tail(log, 9, true).await, log);
    }

    #[tokio::test]
    async fn progress_bar_hides_no_line_of_another_member() {
        let rule = Tail::of("a-0 | 1%\ra-0 | 2%\na-1 | old\n".into(), 0, true, true).await.unwrap();
        let live = "a-0 | 1%\ra-1 | old\na-0 | 2%\ra-1 | new\n";
        assert_eq!(axum::body::to_bytes(filtered(live.into(), rule), 99).await.unwrap(), "a-1 | new\n");
    }

    #[tokio::test]
    async fn tail_has_later_lines_only_if_it_follows() {
        for (follow, expected) in [(false, "2\n"), (true, "2\n3\n")] {
            let rule = Tail::of("1\n2\n".into(), 1, false, follow).await.unwrap();
            assert_eq!(axum::body::to_bytes(filtered("1\n2\n3\n".into(), rule), 9).await.unwrap(), expected);
        }
    }
}
