//! Reports on usage. Held time, cost, losses and waits are exact: they come from the accounts. The split into active
//! and idle time comes from this replica's samples.

mod groups;
mod totals;

use std::collections::{BTreeMap, HashMap};

use coordinator::raft::store::ArchiveReader;
use engine::State;
use engine::accounting::{End, KEPT_MS, Page};
use protocol::api::history::{Dimension, Gap, UsageReport};
use protocol::budget::DAY_MS;
use protocol::codec::decode_record;
use protocol::ids::UnixMs;

use crate::samples::ACTIVITY;
use crate::series::RESOLUTIONS;
use crate::{HistoryError, Samples};
use groups::Groups;

/// A question about usage.
pub struct UsageQuery<'a> {
    /// The start.
    pub since: UnixMs,
    /// The end, which is not included.
    pub until: UnixMs,
    /// Only usage with these names counts.
    pub only: BTreeMap<Dimension, String>,
    /// Tells whether the usage of a namespace in a pool counts. Without it, all does.
    pub admits: Option<Admits<'a>>,
}

/// A test of a namespace and a pool.
pub type Admits<'a> = &'a dyn Fn(&str, &str) -> bool;

/// Returns a report for each list of dimensions, from one pass over the data. It blocks.
///
/// # Errors
/// The answer is too large, or a file has failed.
pub fn reports<const N: usize>(
    query: &UsageQuery<'_>,
    by: [&[Dimension]; N],
    (state, now): (&State, UnixMs),
    archive: &ArchiveReader,
    samples: &Samples,
) -> Result<[UsageReport; N], HistoryError> {
    let mut all = by.map(|by| Groups::new(query, by));
    let (since, until, gaps) = gather(query, &mut all, (state, now), archive, samples)?;
    let is_all_gap = gaps.iter().any(|gap| gap.since <= since && gap.until >= until);
    Ok(all.map(|groups| {
        let by = groups.by.to_vec();
        let (rows, total) = groups.finish();
        let is_unknown = rows.is_empty() && is_all_gap;
        UsageReport { since, until, by, rows, total: (!is_unknown).then_some(total), gaps: gaps.clone() }
    }))
}

/// Adds all usage to the groups. Returns the time that they cover, and its gaps.
fn gather(
    query: &UsageQuery<'_>,
    all: &mut [Groups<'_>],
    (state, now): (&State, UnixMs),
    archive: &ArchiveReader,
    samples: &Samples,
) -> Result<(UnixMs, UnixMs, Vec<Gap>), HistoryError> {
    let now = now.max(state.now);
    let until = query.until.min(now);
    let since = query.since.min(until);
    let gaps = gaps(state, since, until, now);
    let known_since = since.max(if state.accounts.is_kept { state.accounts.since } else { now });
    // An attempt that was bound in this very millisecond has started too.
    let range = (known_since.0, if until == now { u64::MAX } else { until.0 });
    // The newest rows come first, because only the last interval of an attempt tells how it ended.
    let mut ends = HashMap::new();
    let mut add = |page: Page| all.iter_mut().try_for_each(|groups| add_page(groups, &page, range, &mut ends));
    add(state.accounts.unsealed(now))?;
    for entry in state.accounts.pages.iter().rev().filter(|page| page.since.0 < range.1 && page.until.0 >= range.0) {
        let bytes = archive.read(&[entry.number])?.pop().flatten().ok_or(HistoryError::MissingPage(entry.number))?;
        add(decode_record(&bytes)?)?;
    }
    add_activity(all, samples, (range.0, range.1.min((now.0 + 1).next_multiple_of(DAY_MS))), now)?;
    Ok((since, until, gaps))
}

fn add_page(
    groups: &mut Groups<'_>,
    page: &Page,
    (since, until): (u64, u64),
    ends: &mut HashMap<u64, End>,
) -> Result<(), HistoryError> {
    let names = groups.intern(&page.names);
    for row in page.rows.iter().rev() {
        let end = match row.end {
            End::Continues => ends.get(&row.attempt).copied().unwrap_or(End::Continues),
            end if row.attempt > 0 => *ends.entry(row.attempt).or_insert(end),
            end => end,
        };
        let mut from = row.since.0.max(since);
        let to = row.since.plus(row.ms).0.min(until);
        let mut waited_ms = row.waited_ms.filter(|_| (since..until).contains(&row.since.0));
        if from >= to && waited_ms.is_none() {
            continue;
        }
        let Some(key) = groups.key(&names, [row.pool, row.namespace, row.user, row.cluster, row.model]) else {
            continue;
        };
        loop {
            let (totals, period_end) = groups.totals(key, from)?;
            let part_end = to.min(period_end);
            totals.add_interval(row, part_end.saturating_sub(from), end, waited_ms.take());
            from = part_end;
            if from >= to {
                break;
            }
        }
    }
    Ok(())
}

/// Adds the coarsest buckets that fit into the range. One that reaches beyond it counts in proportion.
fn add_activity(
    all: &mut [Groups<'_>],
    samples: &Samples,
    (since, until): (u64, u64),
    now: UnixMs,
) -> Result<(), HistoryError> {
    let reader = samples.activity_reader()?;
    let mut at = since.max(now.0.saturating_sub(KEPT_MS));
    while at < until {
        let finest = ACTIVITY.finest(UnixMs(at), now);
        let fits =
            |resolution: &u64| *resolution >= finest && at.is_multiple_of(*resolution) && at + resolution <= until;
        let resolution = RESOLUTIONS.into_iter().rfind(fits).unwrap_or(finest);
        let start = at - at % resolution;
        let end = until.min(start + resolution);
        let weight = (end - at) as f64 / resolution as f64;
        reader.visit(resolution, start, |bucket| {
            for groups in &mut *all {
                let names = groups.intern(&bucket.names);
                for (key, [active, idle]) in bucket.rows::<5, 2>() {
                    if let Some(totals) = groups.key(&names, *key).and_then(|key| groups.existing(key, at)) {
                        totals.add_activity(*active as f64 * weight, *idle as f64 * weight);
                    }
                }
            }
        })?;
        at = end;
    }
    Ok(())
}

/// Returns the parts of a time that the accounts don't cover.
fn gaps(state: &State, since: UnixMs, until: UnixMs, now: UnixMs) -> Vec<Gap> {
    let accounts = &state.accounts;
    let before = match accounts.is_kept {
        true => (UnixMs(0), accounts.since, "it is from before the upgrade to 0.3.0, or older than 13 months"),
        false => (UnixMs(0), now, "usage is recorded once `tidewater upgrade finish` has run"),
    };
    let awaits_clusters = state.unheard().next().is_some();
    let losses = accounts.losses.iter().enumerate().map(|(index, loss)| {
        let is_open = awaits_clusters && index + 1 == accounts.losses.len();
        (loss.since, loss.until.filter(|_| !is_open).unwrap_or(now), "it was lost by a restore from a backup")
    });
    let all = std::iter::once(before).chain(losses);
    let gaps =
        all.map(|(from, to, reason)| Gap { since: from.max(since), until: to.min(until), reason: reason.into() });
    gaps.filter(|gap| gap.since < gap.until).collect()
}
