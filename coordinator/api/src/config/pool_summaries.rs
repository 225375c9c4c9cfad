//! A short-lived cache of the usage of all pools, which is expensive to compute for large fleets.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use engine::overcommit::{Overcommitment, overcommitments};
use engine::plan::{self, PoolSummary};
use protocol::ids::{LogIndex, PoolName};

use coordinator::handle::View;

/// How old summaries may be, for each node of the fleet. Clients that read what they just changed
/// see it, unless the fleet is so large that many readers would keep a core busy.
const MAX_AGE_PER_NODE: Duration = Duration::from_micros(10);
const MAX_AGE: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct Summaries {
    pub by_pool: BTreeMap<PoolName, PoolSummary>,
    pub overcommitments: Vec<Overcommitment>,
}

/// The usage of all pools, as of a moment ago.
#[derive(Debug, Default)]
pub struct PoolSummaries(Mutex<Option<Cached>>);

#[derive(Debug)]
struct Cached {
    computed_at: Instant,
    /// The version of the pools.
    version: LogIndex,
    summaries: Arc<Summaries>,
}

impl PoolSummaries {
    /// Returns the summaries, computed anew if the cached ones are too old.
    pub(super) fn get(&self, view: &View<'_>) -> Arc<Summaries> {
        let mut cached = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let version = view.state.pools.version;
        let nodes: usize = view.capacity.clusters.values().map(|cluster| cluster.nodes.len()).sum();
        let max_age = MAX_AGE_PER_NODE.saturating_mul(u32::try_from(nodes).unwrap_or(u32::MAX)).min(MAX_AGE);
        if let Some(cached) = cached.as_ref()
            && cached.computed_at.elapsed() < max_age
            && cached.version == version
        {
            return cached.summaries.clone();
        }
        let summaries = Arc::new(Summaries {
            by_pool: plan::pools(view.state, view.capacity, view.now),
            overcommitments: overcommitments(view.state, view.capacity),
        });
        *cached = Some(Cached { computed_at: Instant::now(), version, summaries: summaries.clone() });
        summaries
    }
}
