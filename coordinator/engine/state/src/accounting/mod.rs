//! The accounts: who held which GPUs when, and at what price.
//!
//! Each live attempt has an open [`Interval`]. It is closed when the attempt ends or changes its size, and when its
//! price changes. Closed intervals are sealed into [`Page`]s, which leave memory like archived workloads. So all replicas
//! have the same accounts, backups include them, and they outlive the records of workloads. Only sums for `budgets`
//! stay in memory.

mod budgets;
mod interval;
mod meter;
mod names;
mod page;

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use protocol::budget::DAY_MS;
use protocol::control::Price;
use protocol::ids::{ClusterName, PoolName, Uid, UnixMs};
use record::Record;
use smol_str::SmolStr;

use crate::state::codec::stored_map;
use crate::state::pools::Pools;
use crate::state::{Cluster, State, Workload};
use budgets::{Alert, BudgetKey};
use meter::Meter;

pub use budgets::{BudgetUse, Notice};
pub use interval::{End, Holding, Interval, user_of};
pub use names::Names;
pub use page::{Page, PageEntry, Row, SealedPage};

/// How long pages are kept, in ms: more than any 13 months.
pub const KEPT_MS: u64 = 400 * DAY_MS;
/// The number of intervals on the first page. It doubles with each page, so that small fleets seal pages too.
const FIRST_PAGE: usize = 16;
/// How often it doubles.
const DOUBLINGS: usize = 8;
const MAX_LINEAGE: usize = 64;

/// The accounts of a federation. They begin with feature level 7.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Accounts {
    /// True if attempts are recorded.
    pub is_kept: bool,
    /// Nothing is known before this time. It is 0 until a page expires, if the federation began with accounts.
    pub since: UnixMs,
    /// The times that restores have lost, the oldest first.
    pub losses: Vec<Loss>,
    /// The number of attempts that were ever recorded.
    attempts: u64,
    #[n(with = by_workload)]
    open: OrdMap<Uid, Arc<Interval>>,
    /// The intervals of the next page, in the order in which they were closed.
    #[n(with = by_position)]
    closed: OrdMap<u32, Arc<Interval>>,
    /// The sealed pages, the oldest first.
    pub pages: Arc<Vec<PageEntry>>,
    #[n(with = by_spender)]
    meters: OrdMap<Spender, Meter>,
    /// The deleted pools that had a parent, with that and the time.
    deleted_pools: Arc<BTreeMap<PoolName, (PoolName, UnixMs)>>,
    /// The budgets that had reached their warning at the last review.
    alerts: Arc<BTreeMap<BudgetKey, Alert>>,
}

stored_map!(by_workload, Uid, Arc<Interval>);
stored_map!(by_position, u32, Arc<Interval>);
stored_map!(by_spender, Spender, Meter);

/// The time between a backup and the moment at which its clusters had reported again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub struct Loss {
    /// The end of the backup.
    pub since: UnixMs,
    /// The last first report. `None` before the first term after the restore.
    pub until: Option<UnixMs>,
}

/// A user in a pool, including the pools that were below it at the time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Record)]
struct Spender {
    pool: PoolName,
    user: SmolStr,
}

impl std::fmt::Display for Spender {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} in {}", self.user, self.pool)
    }
}

/// The changes of the stored pages that a command has caused.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PageChanges {
    /// The new page.
    pub sealed: Option<SealedPage>,
    /// The numbers of the pages that have expired.
    pub expired: Vec<u64>,
}

impl Accounts {
    /// Returns the intervals that are on no sealed page, as a page on which the open ones end now.
    pub fn unsealed(&self, now: UnixMs) -> Page {
        let closed = self.closed.values().map(|interval| (&**interval, interval.until));
        Page::of(closed.chain(self.open.values().map(|interval| (&**interval, now))))
    }

    /// Brings the open interval of a workload up to date, after any change of the workload or its cluster's prices.
    pub(crate) fn observe(
        &mut self,
        workload: &Workload,
        clusters: &BTreeMap<ClusterName, Cluster>,
        pools: &Pools,
        now: UnixMs,
    ) {
        if !self.is_kept || workload.attempts.is_empty() {
            return;
        }
        // An attempt from a backup may have ended long ago.
        let live = workload.live_attempt().filter(|_| !workload.in_doubt).map(|attempt| {
            let prices: &[Price] = clusters.get(&attempt.cluster).map_or(&[], |cluster| &cluster.info.prices);
            (attempt, interval::holdings(attempt, prices))
        });
        let open = self.open.get(&workload.uid).cloned();
        match (open, live) {
            (Some(open), Some((attempt, holdings))) if open.number == attempt.number => {
                if open.holdings != holdings || open.pool != workload.pool {
                    self.close(workload.uid, End::Continues, pools, now);
                    self.open(workload.uid, open.successor(workload.pool.clone(), holdings, now), pools);
                }
            }
            (open, live) => {
                if let Some(open) = open {
                    self.close(workload.uid, End::of(workload, open.number), pools, now);
                }
                if let Some((attempt, holdings)) = live {
                    self.attempts += 1;
                    self.open(workload.uid, Interval::first(self.attempts, workload, attempt, holdings, now), pools);
                }
            }
        }
    }

    fn open(&mut self, workload: Uid, interval: Interval, pools: &Pools) {
        self.change_meters(&interval, pools, interval.since, Meter::start);
        self.open.insert(workload, Arc::new(interval));
    }

    fn close(&mut self, workload: Uid, end: End, pools: &Pools, now: UnixMs) {
        let Some(mut shared) = self.open.remove(&workload) else { return };
        self.change_meters(&shared, pools, now, Meter::stop);
        let interval = Arc::make_mut(&mut shared);
        interval.until = now;
        interval.end = end;
        self.closed.insert(self.closed.len() as u32, shared);
    }

    fn change_meters(&mut self, interval: &Interval, pools: &Pools, now: UnixMs, change: fn(&mut Meter, &[Holding])) {
        let Some(holdings) = interval.holdings.as_ref().filter(|holdings| !holdings.is_empty()) else { return };
        for pool in pools.with_ancestors(&interval.pool) {
            let meter = self.meters.entry(Spender { pool: pool.clone(), user: interval.user.clone() }).or_default();
            meter.advance(now);
            change(meter, holdings);
        }
    }

    /// Ends all intervals with the backup from which the state is restored.
    pub(crate) fn interrupt(&mut self, pools: &Pools, as_of: UnixMs) {
        for workload in self.open.keys().copied().collect::<Vec<_>>() {
            self.close(workload, End::Continues, pools, as_of);
        }
        if self.is_kept {
            self.losses.push(Loss { since: as_of, until: None });
        }
    }

    /// Lets the last loss end now.
    pub(crate) fn extend_loss(&mut self, now: UnixMs) {
        self.losses.last_mut().into_iter().for_each(|loss| loss.until = Some(now));
    }

    /// Charges live attempts to their new ancestors after a pool has moved. The old ones keep what was spent so far.
    pub(crate) fn move_pool(&mut self, before: &Pools, after: &Pools, now: UnixMs) {
        for interval in self.open.clone().values() {
            self.change_meters(interval, before, now, Meter::stop);
            self.change_meters(interval, after, now, Meter::start);
        }
    }

    /// Remembers the parent of a pool that is about to be deleted.
    pub(crate) fn delete_pool(&mut self, pool: &PoolName, pools: &Pools, now: UnixMs) {
        if !self.is_kept {
            return;
        }
        let deleted = Arc::make_mut(&mut self.deleted_pools);
        deleted.retain(|name, (_, at)| name != pool && at.plus(KEPT_MS) >= now);
        deleted
            .extend(pools.spec(pool).and_then(|spec| spec.parent.clone()).map(|parent| (pool.clone(), (parent, now))));
    }

    /// Returns a pool and those above it. A deleted one stays below its last parent.
    pub fn lineage<'a>(&'a self, pools: &'a Pools, pool: &'a PoolName) -> impl Iterator<Item = &'a PoolName> {
        let parent = |at: &&'a PoolName| match pools.spec(at) {
            Some(spec) => spec.parent.as_ref(),
            None => self.deleted_pools.get(*at).map(|(parent, _)| parent),
        };
        // Names can be used again, so deleted pools may form a cycle.
        std::iter::successors(Some(pool), parent).take(MAX_LINEAGE)
    }

    fn expire(&mut self, now: UnixMs) -> Vec<u64> {
        let oldest = UnixMs(now.0.saturating_sub(KEPT_MS));
        let unused = self.meters.iter().filter(|(_, meter)| meter.is_unused_since(oldest));
        for spender in unused.map(|(spender, _)| spender.clone()).collect::<Vec<_>>() {
            self.meters.remove(&spender);
        }
        let pages = Arc::make_mut(&mut self.pages);
        let expired: Vec<PageEntry> = pages.drain(..pages.partition_point(|page| page.until < oldest)).collect();
        self.since = expired.last().map_or(self.since, |page| page.until.max(self.since));
        self.losses.retain(|loss| loss.until.is_none_or(|until| until > self.since));
        expired.iter().map(|page| page.number).collect()
    }
}

impl State {
    /// Begins the accounts. Only a new federation has no unknown past.
    pub(crate) fn begin_accounts(&mut self) {
        self.accounts.is_kept = true;
        self.accounts.since = if self.submitted == 0 { UnixMs(0) } else { self.now };
        for cluster in self.clusters.keys().cloned().collect::<Vec<_>>() {
            self.account_for_cluster(&cluster);
        }
    }

    /// Brings the intervals of a cluster's attempts up to date.
    pub(crate) fn account_for_cluster(&mut self, cluster: &ClusterName) {
        let keys = self.indices.live.get(cluster).into_iter().flat_map(OrdMap::values);
        for workload in keys.filter_map(|key| self.workloads.get(key)) {
            self.accounts.observe(workload, &self.clusters, &self.pools, self.now);
        }
    }

    /// Seals the closed intervals if they fill a page.
    pub(crate) fn seal_accounts(&mut self) -> PageChanges {
        let accounts = &mut self.accounts;
        if accounts.closed.len() < FIRST_PAGE << accounts.pages.len().min(DOUBLINGS) {
            return PageChanges::default();
        }
        let closed = std::mem::take(&mut accounts.closed);
        let number = self.archive.take_number();
        let since = closed.values().map(|interval| interval.began_at).min().unwrap_or(self.now);
        Arc::make_mut(&mut accounts.pages).push(PageEntry { number, since, until: self.now });
        let page = Page::of(closed.values().map(|interval| (&**interval, interval.until)));
        PageChanges { sealed: Some(SealedPage { number, page }), expired: accounts.expire(self.now) }
    }
}
