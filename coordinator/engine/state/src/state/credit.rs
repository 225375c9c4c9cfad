//! Entitlement credit: what pools were entitled to and did not get while they had demand.
//!
//! A pool earns credit while it holds less than its entitlement and demands more, and loses it
//! while it holds more. The amount is resource times time. Pools spend credit on grants
//! (`queue::credit_grants`), which raise their entitlement for a while.

use std::collections::BTreeMap;

use protocol::ids::{PoolName, UnixMs};
use protocol::pool::Resource;
use record::Record;

/// The most credit or debt that is kept: a pool's whole entitlement for this long, in ms. Where a
/// fleet is too small for months, pools with large gangs get nothing for weeks at a stretch, and
/// what is forgotten they never get.
const KEPT_MS: u64 = 8 * 7 * 24 * 3_600_000;

/// The balances of all pools, and how fast they change while nothing happens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct EntitlementCredit {
    at: UnixMs,
    balances: BTreeMap<(PoolName, Resource), CreditBalance>,
    /// Pools that have a grant, and since when.
    granted: BTreeMap<PoolName, UnixMs>,
}

/// The credit of one pool for one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
struct CreditBalance {
    /// Amount times ms; negative is a debt.
    sum: i128,
    /// By how much `sum` changes in a ms.
    rate: i128,
    /// The largest `sum` that is kept, in either direction.
    most: i128,
}

/// How much of a resource a pool is entitled to, holds and demands.
#[derive(Debug, Clone, Copy)]
pub struct Share {
    /// The amount to which the pool is entitled.
    pub entitled: u64,
    /// The amount that its attempts hold.
    pub held: u64,
    /// The amount that the pool demands.
    pub demand: u64,
}

impl EntitlementCredit {
    /// Returns the balances at a later time, if all goes on as it was.
    pub fn at(&self, now: UnixMs) -> Self {
        let ms = i128::from(now.0.saturating_sub(self.at.0));
        let later = |balance: &CreditBalance| {
            let change = balance.rate.saturating_mul(ms);
            let most = balance.most.max(0);
            let sum = balance.sum.saturating_add(change).clamp(-most, most);
            CreditBalance { sum, ..*balance }
        };
        let balances = self.balances.iter().map(|(key, balance)| (key.clone(), later(balance)));
        Self { at: now.max(self.at), balances: balances.collect(), granted: self.granted.clone() }
    }

    /// Returns the time of these balances.
    pub(crate) fn noted_at(&self) -> UnixMs {
        self.at
    }

    /// Returns the same balances after a gap, in ms, in which nobody observed what pools held.
    pub(crate) fn after_a_gap(&self, ms: u64) -> Self {
        let later = |at: UnixMs| UnixMs(at.0.saturating_add(ms));
        let granted = self.granted.iter().map(|(pool, since)| (pool.clone(), later(*since))).collect();
        Self { at: later(self.at), balances: self.balances.clone(), granted }
    }

    /// Notes which pools have a grant now.
    pub fn set_granted<'a>(&mut self, pools: impl Iterator<Item = &'a PoolName>) {
        let since = |pool: &PoolName| self.granted.get(pool).copied().unwrap_or(self.at);
        self.granted = pools.map(|pool| (pool.clone(), since(pool))).collect();
    }

    /// Returns for how long a pool has had its grant, in ms.
    pub fn granted_for(&self, pool: &PoolName) -> u64 {
        self.granted.get(pool).map_or(0, |since| self.at.0.saturating_sub(since.0))
    }

    /// Returns a pool's credit for a resource, as amount times ms; 0 if it has a debt.
    pub fn of(&self, pool: &PoolName, resource: &Resource) -> u128 {
        let balance = self.balances.get(&(pool.clone(), resource.clone()));
        balance.map_or(0, |balance| u128::try_from(balance.sum).unwrap_or(0))
    }

    /// Sets at which rate a pool earns or loses credit from now on.
    pub fn set_rate(&mut self, pool: &PoolName, resource: &Resource, share: Share) {
        let Share { entitled, held, demand } = share;
        let key = (pool.clone(), resource.clone());
        // A pool that demands no more than it holds earns nothing.
        let rate = i128::from(entitled.min(demand.max(held))) - i128::from(held);
        let most = i128::from(entitled) * i128::from(KEPT_MS);
        let sum = self.balances.get(&key).map_or(0, |balance| balance.sum);
        if sum == 0 && rate == 0 {
            self.balances.remove(&key);
        } else {
            // Credit that exists already is not cut if the entitlement has shrunk.
            self.balances.insert(key, CreditBalance { sum, rate, most: most.max(sum.saturating_abs()) });
        }
    }

    /// Keeps all balances as they are until they get a new rate.
    pub fn clear_rates(&mut self) {
        self.balances.retain(|_, balance| {
            balance.rate = 0;
            balance.sum != 0
        });
    }

    /// Forgets the balances of all pools for which `is_kept` is false.
    pub fn retain(&mut self, is_kept: impl Fn(&PoolName) -> bool) {
        self.balances.retain(|(pool, _), _| is_kept(pool));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;

    fn after(credit: &mut EntitlementCredit, now: u64, (entitled, held, demand): (u64, u64, u64)) -> u128 {
        let pool = PoolName::new("a").unwrap();
        *credit = credit.at(UnixMs(now));
        credit.set_rate(&pool, &Resource::Gpu, Share { entitled, held, demand });
        credit.of(&pool, &Resource::Gpu)
    }

    #[test]
    fn credit_accrues_and_drains_above_entitlement() {
        let mut credit = EntitlementCredit::default();
        assert_eq!(after(&mut credit, 0, (8, 2, 100)), 0);
        assert_eq!(after(&mut credit, HOUR, (8, 20, 100)), u128::from(6 * HOUR));
        assert_eq!(after(&mut credit, HOUR + HOUR / 4, (8, 8, 100)), u128::from(3 * HOUR));
        assert_eq!(after(&mut credit, 3 * HOUR, (8, 8, 100)), u128::from(3 * HOUR), "it has its entitlement");
        assert_eq!(after(&mut credit, 3 * HOUR, (8, 20, 100)), u128::from(3 * HOUR));
        assert_eq!(after(&mut credit, 4 * HOUR, (8, 2, 100)), 0, "it had 9 GPU-hours too many");
        assert_eq!(after(&mut credit, 5 * HOUR, (8, 2, 100)), 0);
        assert_eq!(after(&mut credit, 6 * HOUR, (8, 2, 100)), u128::from(3 * HOUR));
    }

    #[test]
    fn a_pool_without_demand_earns_nothing() {
        let mut credit = EntitlementCredit::default();
        after(&mut credit, 0, (8, 2, 2));
        assert_eq!(after(&mut credit, HOUR, (8, 2, 4)), 0);
        assert_eq!(after(&mut credit, 2 * HOUR, (8, 2, 4)), u128::from(2 * HOUR), "no more than its demand");
    }

    #[test]
    fn credit_is_capped_at_eight_weeks() {
        let mut credit = EntitlementCredit::default();
        after(&mut credit, 0, (8, 0, 100));
        assert_eq!(after(&mut credit, 1000 * 24 * HOUR, (8, 0, 100)), u128::from(8 * KEPT_MS));
        after(&mut credit, u64::MAX, (u64::MAX, 0, u64::MAX));
        // Nor is a debt: what nobody else demanded is paid back within eight weeks.
        let (mut credit, years) = (EntitlementCredit::default(), 1000 * 24 * HOUR);
        after(&mut credit, 0, (8, 100, 100));
        assert_eq!(after(&mut credit, years, (8, 0, 100)), 0);
        assert_eq!(after(&mut credit, years + KEPT_MS, (8, 0, 100)), 0);
        assert_eq!(after(&mut credit, years + KEPT_MS + HOUR, (8, 0, 100)), u128::from(8 * HOUR));
    }
}
