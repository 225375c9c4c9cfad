//! The balances during a plan: the order that they give to pools, and their new rates.

use std::collections::BTreeMap;

use protocol::ids::PoolName;
use protocol::pool::{Quota, Resource};

use super::cycle::Cycle;
use crate::quota::division::{PoolClaim, divide, exact_entitlements};
use crate::quota::ledger::{Ledger, of};
use crate::state::Tenant;
use crate::state::balances::{Balances, Share};

/// A queue is ordered by the balances that its pools or users will have after this time, in ms. So what one gets counts
/// at once, and a single plan does not give everything to whoever is furthest behind.
pub(super) const HORIZON_MS: i128 = 3_600_000;
/// The least entitlement by which a balance is measured: a tenth of a GPU or of a core.
pub(super) const LEAST_ENTITLEMENT: u64 = 100;

/// Returns for how long a balance would pay for a pool's whole entitlement to a resource, in ms.
pub(super) fn as_time_ms(balance: i128, ledger: &Ledger<'_>, pool: &PoolName, resource: &Resource) -> i128 {
    balance / i128::from(ledger.entitled(pool).of(resource).max(LEAST_ENTITLEMENT))
}

/// Returns for how long a pool has missed its whole entitlement to a resource, in ms. That is negative if it is ahead.
pub(super) fn behind_ms(balances: &Balances, ledger: &Ledger<'_>, pool: &PoolName, resource: &Resource) -> i128 {
    as_time_ms(balances.of(pool, resource), ledger, pool, resource)
}

/// Returns the same for the resource in which a pool will be furthest ahead after [`HORIZON_MS`], with the opposite sign.
pub(super) fn ahead_ms(balances: &Balances, ledger: &Ledger<'_>, pool: &PoolName) -> i128 {
    let of_resource = |resource: &Resource| {
        let used = i128::from(ledger.held(pool).of(resource)) * HORIZON_MS - balances.of(pool, resource);
        (used != 0).then(|| as_time_ms(used, ledger, pool, resource))
    };
    ledger.divided.iter().filter_map(of_resource).max().unwrap_or(0)
}

impl Cycle<'_> {
    /// Returns the balances with the rates at which they change after this plan.
    pub(crate) fn next_balances(&self) -> Balances {
        let state = self.context.state;
        if state.pools.is_unconfigured() {
            return Balances::default();
        }
        let entitlements = exact_entitlements(state, &self.ledger.fleet, &self.usage.demands);
        let mut balances = Balances::clone(&self.balances);
        for pool in state.indices.usage.keys() {
            for resource in &self.ledger.divided {
                let share = Share {
                    entitled: of(&entitlements, pool).of(resource),
                    held: self.ledger.held(pool).of(resource),
                    demand: of(&self.usage.demands, pool).of(resource),
                };
                balances.set_rate(&state.pools, pool, resource, share);
            }
            if self.users.share(pool) {
                for (user, share) in self.shares_of_users(pool) {
                    balances.set_rate_of_user(&state.pools, pool, user, share);
                }
            }
        }
        balances
    }

    /// Divides the GPUs that a pool holds equally among its users, as far as they ask for them.
    fn shares_of_users(&self, pool: &PoolName) -> Vec<(&Tenant, Share)> {
        let state = self.context.state;
        let Some(queued) = self.usage.queued.of_pool(pool) else { return vec![] };
        let holders = state.usage(pool).into_iter().flat_map(|usage| usage.by_user.keys());
        let mut waiting: BTreeMap<&Tenant, u64> = holders.map(|user| (user, 0)).collect();
        waiting.extend(queued.by_user.iter().map(|(user, (gpus, _))| (user, *gpus)));
        let share = |(user, waiting): (&&Tenant, &u64)| {
            let held = self.users.holds(pool, user).gpu_milli;
            let placed = self.users.added(pool, user).gpu_milli;
            Share { entitled: 0, held, demand: held.saturating_add(waiting.saturating_sub(placed)) }
        };
        let shares: Vec<Share> = waiting.iter().map(share).collect();
        let claim = |share: &Share| PoolClaim { quota: Quota::default(), demand: share.demand, granted: 0 };
        let parts = divide(shares.iter().map(|share| share.held).sum(), &Vec::from_iter(shares.iter().map(claim)), 1);
        let entitled = shares.into_iter().zip(parts).map(|(share, entitled)| Share { entitled, ..share });
        waiting.into_keys().zip(entitled).collect()
    }
}
