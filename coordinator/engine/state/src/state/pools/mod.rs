//! Resource pools: a tree whose leaves accept workloads, and ownership rules that choose a pool.
//!
//! `rules` checks changes before they are accepted, `tree` has the shape of the tree, and
//! `ownership` chooses the pool of a workload that names none. Only `commands` changes pools. How
//! the fleet is divided among them is in `quota`.
//!
//! The pool [`DEFAULT`] always exists, without a reservation or a limit: a fleet without any pools
//! is one pool.

mod ownership;
pub mod rules;
mod tree;

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use protocol::budget::Budget;
use protocol::ids::{LogIndex, Namespace, PoolName, UnixMs};
use protocol::pool::{Amounts, OwnershipSpec, PoolSpec};
use protocol::resources::Span;
use record::Record;
use serde::Serialize;

pub use protocol::pool::DEFAULT;
pub use rules::PoolError;
pub use tree::MAX_DEPTH;

/// The maximum number of pools, and of ownership rules.
pub const MAX_POOLS: usize = 10_000;

/// The specification of [`DEFAULT`] until a user configures it.
static UNBOUNDED: LazyLock<PoolSpec> = LazyLock::new(PoolSpec::default);

/// A pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct Pool {
    /// Its specification.
    pub spec: PoolSpec,
    /// When it was created.
    pub created_at: UnixMs,
    /// The log entry that last changed it.
    pub version: LogIndex,
}

/// An ownership rule: it chooses the pool for the workloads of an owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct OwnershipRule {
    /// Its specification.
    pub spec: OwnershipSpec,
    /// When it was created.
    pub created_at: UnixMs,
    /// The log entry that last changed it.
    pub version: LogIndex,
}

/// A raised entitlement, which releases before 0.4.0 granted in place of turns. One that exists lasts until its end,
/// and the logs of those releases need the grants for the same results.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct CreditGrant {
    /// The raised entitlement, as far as the pool has demand for it. Reservations of other pools
    /// are met before it, and shares after it.
    pub to: Amounts,
    /// When the pool has got all that it missed, if it gets its whole grant from now on. The grant
    /// ends when the planner withdraws it.
    pub until: UnixMs,
}

/// All pools and ownership rules. Clones share them, because every plan clones the state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Pools {
    pools: Arc<BTreeMap<PoolName, Pool>>,
    owners: Arc<BTreeMap<Namespace, OwnershipRule>>,
    credit_grants: BTreeMap<PoolName, CreditGrant>,
    /// The log entry that last changed any pool or rule.
    pub version: LogIndex,
    /// The log entry that last reset the balances of a pool and of those below it.
    #[n(4, default, level = 8)]
    resets: Arc<BTreeMap<PoolName, LogIndex>>,
}

impl Pools {
    /// Returns a pool's specification. [`DEFAULT`] always has one.
    pub fn spec(&self, name: &PoolName) -> Option<&PoolSpec> {
        match self.pools.get(name) {
            Some(pool) => Some(&pool.spec),
            None => (*name == *DEFAULT).then(|| &*UNBOUNDED),
        }
    }

    /// Returns a pool that was created by a user. [`DEFAULT`] is one only once it has been
    /// configured.
    pub fn get(&self, name: &PoolName) -> Option<&Pool> {
        self.pools.get(name)
    }

    /// Returns the specifications of all pools by name, including [`DEFAULT`].
    pub fn all(&self) -> BTreeMap<&PoolName, &PoolSpec> {
        let mut all: BTreeMap<&PoolName, &PoolSpec> = self.pools.iter().map(|(name, p)| (name, &p.spec)).collect();
        all.entry(&DEFAULT).or_insert(&UNBOUNDED);
        all
    }

    /// Returns true if no pool has been configured, so [`DEFAULT`] has the whole fleet.
    pub fn is_unconfigured(&self) -> bool {
        self.pools.is_empty()
    }

    /// Returns the pools that have budgets, with these.
    pub(crate) fn budgets(&self) -> impl Iterator<Item = (&PoolName, &[Budget])> {
        self.pools.iter().map(|(name, pool)| (name, &pool.spec.budgets[..])).filter(|(_, budgets)| !budgets.is_empty())
    }

    /// Returns all ownership rules, by owner.
    pub fn owners(&self) -> &BTreeMap<Namespace, OwnershipRule> {
        &self.owners
    }

    pub(crate) fn set(&mut self, name: &PoolName, spec: PoolSpec, now: UnixMs, index: LogIndex) {
        self.version = index;
        let created_at = self.pools.get(name).map_or(now, |pool| pool.created_at);
        Arc::make_mut(&mut self.pools).insert(name.clone(), Pool { spec, created_at, version: index });
    }

    pub(crate) fn remove(&mut self, name: &PoolName, index: LogIndex) {
        self.version = index;
        Arc::make_mut(&mut self.pools).remove(name);
        self.credit_grants.remove(name);
        Arc::make_mut(&mut self.resets).remove(name);
    }

    /// Returns the reclaim delay of a pool, or else of the nearest one above it that has one.
    pub fn reclaim_after(&self, pool: &PoolName) -> Option<Span> {
        self.with_ancestors(pool).find_map(|name| self.spec(name)?.reclaim_after)
    }

    /// Returns the half-life of a pool's balances, which is inherited in the same way.
    pub fn balance_half_life(&self, pool: &PoolName) -> Option<Span> {
        self.with_ancestors(pool).find_map(|name| self.spec(name)?.balance_half_life)
    }

    pub(crate) fn reset_balances(&mut self, pool: &PoolName, index: LogIndex) {
        Arc::make_mut(&mut self.resets).insert(pool.clone(), index);
    }

    /// Returns the log entry that last reset a pool's balances, or 0.
    pub(crate) fn last_reset(&self, pool: &PoolName) -> LogIndex {
        self.with_ancestors(pool).filter_map(|name| self.resets.get(name)).max().copied().unwrap_or_default()
    }

    /// Returns true if a pool or one above it was changed, or had its balances reset, after this version of the pools.
    pub fn has_changed_since(&self, pool: &PoolName, version: LogIndex) -> bool {
        self.last_reset(pool) > version
            || self.with_ancestors(pool).filter_map(|name| self.get(name)).any(|pool| pool.version > version)
    }

    /// Returns the log entry that last reset any balances, or 0.
    pub(crate) fn latest_reset(&self) -> LogIndex {
        self.resets.values().max().copied().unwrap_or_default()
    }

    /// Returns the pools from `pool` upwards that are not above `other` too.
    pub fn apart_from<'p>(&'p self, pool: &'p PoolName, other: &'p PoolName) -> impl Iterator<Item = &'p PoolName> {
        self.with_ancestors(pool).take_while(move |own| self.with_ancestors(other).all(|above| above != *own))
    }

    /// Returns the credit grants of all pools that have one.
    pub fn credit_grants(&self) -> &BTreeMap<PoolName, CreditGrant> {
        &self.credit_grants
    }

    /// Sets a pool's credit grant, or removes it if `grant` is `None`.
    pub(crate) fn set_credit_grant(&mut self, name: &PoolName, grant: Option<CreditGrant>) {
        match grant {
            Some(grant) => self.credit_grants.insert(name.clone(), grant),
            None => self.credit_grants.remove(name),
        };
    }

    pub(crate) fn set_owner(&mut self, owner: &Namespace, spec: OwnershipSpec, now: UnixMs, index: LogIndex) {
        self.version = index;
        let created_at = self.owners.get(owner).map_or(now, |rule| rule.created_at);
        Arc::make_mut(&mut self.owners).insert(owner.clone(), OwnershipRule { spec, created_at, version: index });
    }

    pub(crate) fn remove_owner(&mut self, owner: &Namespace, index: LogIndex) {
        self.version = index;
        Arc::make_mut(&mut self.owners).remove(owner);
    }
}
