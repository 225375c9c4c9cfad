//! Balances: how far each pool has fallen behind its entitlement, and each user of a fair-share pool behind an equal
//! part of that pool. The unit is an amount times ms, and the past decays.
//!
//! Unlike usage, a balance charges nobody for capacity that no one else wanted. The credit of releases before 0.4.0
//! has the same unit and format, so it continues as the balance.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{LogIndex, PoolName, UnixMs};
use protocol::pool::Resource;
use protocol::resources::Span;
use record::Record;

use super::Tenant;
use super::pools::Pools;

/// The default half-life. Where a fleet is too small for months, pools with large gangs get nothing for weeks at a
/// stretch, and what is forgotten they never get.
pub const HALF_LIFE: Span = Span(8 * 7 * 24 * 3_600_000);
/// A balance decays in this many steps per half-life, at fixed times. So it does not depend on when plans were made.
const STEPS: u64 = 64;
/// The millionths of a balance that each step leaves: 2^(-1/64).
const KEPT_PER_STEP: i128 = 989_228;
/// The number of steps after which nothing is left of a balance.
const FORGOTTEN_STEPS: u64 = 40 * STEPS;
/// A balance below a GPU-minute is dropped once it no longer changes.
const NEGLIGIBLE: i128 = 1_000 * 60_000;

/// All balances, and how fast they change while nothing happens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Record)]
pub struct Balances {
    at: UnixMs,
    balances: BTreeMap<(PoolName, Resource), Balance>,
    /// Unused. Releases before 0.4.0 require it.
    granted: BTreeMap<PoolName, UnixMs>,
    /// For GPUs.
    #[n(3, default, level = 8)]
    users: BTreeMap<(PoolName, Tenant), Balance>,
    /// The last reset that the balances include.
    #[n(4, default, level = 8)]
    last_reset: LogIndex,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
struct Balance {
    /// Negative for a pool or user that is ahead.
    sum: i128,
    /// By how much `sum` changes in a ms.
    rate: i128,
    /// Unused. Releases before 0.4.0 limit `sum` to it.
    most: i128,
    /// `None` for [`HALF_LIFE`].
    #[n(3, default, level = 8)]
    half_life: Option<Span>,
}

/// How much of a resource a pool or a user is entitled to, holds and demands.
#[derive(Debug, Clone, Copy)]
pub struct Share {
    /// The amount to which it is entitled.
    pub entitled: u64,
    /// The amount that its attempts hold.
    pub held: u64,
    /// The amount that it holds and requests.
    pub demand: u64,
}

impl Balance {
    fn advance(&mut self, from: UnixMs, to: UnixMs) {
        let step_ms = (self.half_life.unwrap_or(HALF_LIFE).0 / STEPS).max(1);
        let mut at_ms = from.0.max(to.0.saturating_sub(step_ms.saturating_mul(FORGOTTEN_STEPS)));
        while at_ms < to.0 {
            let next_ms = (at_ms / step_ms + 1).saturating_mul(step_ms).min(to.0);
            self.sum = self.sum.saturating_add(self.rate.saturating_mul((next_ms - at_ms).into()));
            if next_ms.is_multiple_of(step_ms) {
                let is_negligible = self.rate == 0 && self.sum.saturating_abs() < NEGLIGIBLE;
                self.sum = if is_negligible { 0 } else { self.sum.saturating_mul(KEPT_PER_STEP) / 1_000_000 };
            }
            at_ms = next_ms;
        }
    }

    fn is_empty(&self) -> bool {
        self.sum == 0 && self.rate == 0
    }
}

fn set_rate<K: Ord>(all: &mut BTreeMap<K, Balance>, key: K, share: Share, half_life: Option<Span>) {
    let Share { entitled, held, demand } = share;
    // Nobody falls behind by more than they ask for.
    let rate = i128::from(entitled.min(demand.max(held))) - i128::from(held);
    if rate != 0 {
        all.entry(key).or_insert(Balance { sum: 0, rate, most: i64::MAX.into(), half_life }).rate = rate;
    }
}

impl Balances {
    /// Returns the balances at a later time, if all goes on as it was.
    pub fn at(&self, now: UnixMs) -> Self {
        let mut later = Self { at: now.max(self.at), ..self.clone() };
        later.retain(|_, balance| {
            balance.advance(self.at, now);
            !balance.is_empty()
        });
        later
    }

    fn retain(&mut self, mut keep: impl FnMut(&PoolName, &mut Balance) -> bool) {
        self.balances.retain(|(pool, _), balance| keep(pool, balance));
        self.users.retain(|(pool, _), balance| keep(pool, balance));
    }

    /// Applies the changes of pools: deletions, resets and half-lives. All balances then stay as they are until they
    /// get a new rate.
    pub fn follow(&mut self, pools: &Pools) {
        let last_reset = self.last_reset;
        let all = pools.all();
        let parents: BTreeSet<&PoolName> = all.values().filter_map(|spec| spec.parent.as_ref()).collect();
        let is_leaf = |pool: &PoolName| all.contains_key(pool) && !parents.contains(pool);
        self.retain(|pool, balance| {
            balance.rate = 0;
            balance.half_life = pools.balance_half_life(pool);
            !balance.is_empty() && is_leaf(pool) && pools.last_reset(pool) <= last_reset
        });
        self.last_reset = pools.latest_reset().max(last_reset);
        self.granted.clear();
    }

    /// Returns the time of these balances.
    pub(crate) fn noted_at(&self) -> UnixMs {
        self.at
    }

    /// Returns the same balances after a gap, in ms, in which nobody observed what pools held.
    pub(crate) fn after_a_gap(&self, ms: u64) -> Self {
        Self { at: self.at.plus(ms), ..self.clone() }
    }

    /// Drops the balances of users, which need feature level 8 in the log.
    pub(crate) fn forget_users(&mut self) {
        self.users.clear();
    }

    /// Returns true if nobody is ahead or behind, or about to be.
    pub(crate) fn is_empty(&self) -> bool {
        self.balances.is_empty() && self.users.is_empty()
    }

    /// Returns a pool's balance of a resource.
    pub fn of(&self, pool: &PoolName, resource: &Resource) -> i128 {
        self.balances.get(&(pool.clone(), resource.clone())).map_or(0, |balance| balance.sum)
    }

    /// Returns a user's balance of GPUs in a pool.
    pub fn of_user(&self, pool: &PoolName, user: &Tenant) -> i128 {
        self.users.get(&(pool.clone(), user.clone())).map_or(0, |balance| balance.sum)
    }

    /// Returns the users of a pool that have a balance, with it.
    pub fn users_in<'a>(&'a self, pool: &'a PoolName) -> impl Iterator<Item = (&'a Tenant, i128)> {
        let first = (pool.clone(), Tenant::User(String::new()));
        let own = self.users.range(first..).take_while(move |((other, _), _)| other == pool);
        own.map(|((_, user), balance)| (user, balance.sum))
    }

    /// Sets at which rate a pool's balance changes from now on.
    pub fn set_rate(&mut self, pools: &Pools, pool: &PoolName, resource: &Resource, share: Share) {
        set_rate(&mut self.balances, (pool.clone(), resource.clone()), share, pools.balance_half_life(pool));
    }

    /// Does the same for a user.
    pub fn set_rate_of_user(&mut self, pools: &Pools, pool: &PoolName, user: &Tenant, share: Share) {
        set_rate(&mut self.users, (pool.clone(), user.clone()), share, pools.balance_half_life(pool));
    }
}

#[cfg(test)]
mod tests {
    use protocol::pool::DEFAULT;

    use super::*;

    const HOUR: u64 = 3_600_000;

    /// Returns the balance in GPU-hours at this time, and sets its rate from then on.
    fn hours_at(balances: &mut Balances, now: u64, [entitled, held, demand]: [u64; 3]) -> i128 {
        let pools = Pools::default();
        *balances = balances.at(UnixMs(now));
        balances.follow(&pools);
        let share = Share { entitled: entitled * 1_000, held: held * 1_000, demand: demand * 1_000 };
        balances.set_rate(&pools, &DEFAULT, &Resource::Gpu, share);
        balances.of(&DEFAULT, &Resource::Gpu) / i128::from(1_000 * HOUR)
    }

    #[test]
    fn balance_follows_entitlement_minus_use() {
        let mut balances = Balances::default();
        assert_eq!(hours_at(&mut balances, 0, [8, 2, 100]), 0);
        assert_eq!(hours_at(&mut balances, HOUR, [8, 20, 100]), 6);
        assert_eq!(hours_at(&mut balances, 2 * HOUR, [8, 2, 2]), -6);
        assert_eq!(hours_at(&mut balances, 3 * HOUR, [8, 2, 4]), -6, "it asked for no more");
        assert_eq!(hours_at(&mut balances, 4 * HOUR, [8, 2, 4]), -4);
    }

    #[test]
    fn stored_credit_continues_as_the_balance() {
        /// The types of 0.3.0.
        #[derive(Record)]
        struct Credit {
            at: UnixMs,
            balances: BTreeMap<(PoolName, Resource), Account>,
            granted: BTreeMap<PoolName, UnixMs>,
        }
        #[derive(Record)]
        struct Account {
            sum: i128,
            rate: i128,
            most: i128,
        }
        let sum = i128::from(5_000 * HOUR);
        let accounts = [((DEFAULT.clone(), Resource::Gpu), Account { sum, rate: 1_000, most: sum })];
        let credit = Credit { at: UnixMs(0), balances: accounts.into(), granted: BTreeMap::new() };
        let mut writer = record::Writer::after(vec![]);
        credit.write(&mut writer);
        let (stored, _) = writer.finish();
        let mut balances = Balances::read(&mut record::Reader::new(&stored, 1 << 20)).unwrap();
        assert_eq!(hours_at(&mut balances, HOUR, [0, 0, 0]), 6);
    }

    #[test]
    fn balance_halves_in_a_half_life() {
        let mut balances = Balances::default();
        hours_at(&mut balances, 0, [1_001, 0, 2_000]);
        hours_at(&mut balances, HOUR, [0, 0, 0]);
        assert_eq!(hours_at(&mut balances, HOUR + HALF_LIFE.0, [0, 0, 0]), 500);
        assert!(balances.at(UnixMs(u64::MAX)).is_empty());
    }

    #[test]
    fn decay_does_not_depend_on_the_times_of_plans() {
        let mut balances = Balances::default();
        hours_at(&mut balances, 0, [8, 3, 100]);
        let stepwise = (1..=1_000).fold(balances.clone(), |last, plan| last.at(UnixMs(plan * 999_999)));
        assert_eq!(stepwise, balances.at(UnixMs(1_000 * 999_999)));
    }
}
