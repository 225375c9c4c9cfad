//! The part of the idle capacity that may be borrowed: all but the unused STATIC reservations of other pools.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use protocol::ids::PoolName;
use protocol::pool::{Lending, Resource};

use super::ledger::{Ledger, PoolAmounts, of};

/// The unused STATIC reservations, by resource.
pub(super) type UnusedReservations = BTreeMap<Resource, Unused>;

/// The unused STATIC reservations of one resource.
#[derive(Default)]
pub(super) struct Unused {
    /// A pool's part excludes those of the pools below it.
    by_pool: BTreeMap<PoolName, u64>,
    total: u64,
    /// The amount that is idle now, and stays so after all claims.
    idle: u64,
}

impl Ledger<'_> {
    /// Returns a pool whose STATIC reservation would no longer be free if `borrower` took this much more.
    pub(crate) fn static_owner(&self, borrower: &PoolName, resource: &Resource, more: u64) -> Option<&PoolName> {
        let unused = self.unused.get_or_init(|| self.unused_reservations()).get(resource)?;
        let own: u64 = self.pools.with_ancestors(borrower).filter_map(|pool| unused.by_pool.get(pool)).sum();
        if more <= unused.idle.saturating_sub(unused.total - own) {
            return None;
        }
        unused.by_pool.keys().find(|owner| self.pools.with_ancestors(borrower).all(|pool| pool != *owner))
    }

    fn unused_reservations(&self) -> UnusedReservations {
        let pools = self.pools;
        let mut reservations = vec![];
        for (pool, spec) in pools.all() {
            let kept = spec.resources.0.iter().filter(|(_, quota)| quota.lending == Lending::Static);
            reservations.extend(kept.map(|(resource, quota)| (pool, resource, quota.reservation)));
        }
        let mut all = UnusedReservations::new();
        if reservations.is_empty() {
            return all;
        }
        reservations.sort_by_cached_key(|(pool, ..)| Reverse(pools.with_ancestors(pool).count()));
        let mut covered = PoolAmounts::new();
        for (leaf, held) in &self.held {
            pools.with_ancestors(leaf).for_each(|above| covered.entry(above.clone()).or_default().add_all(held));
        }
        for (pool, resource, reserved) in reservations {
            let part = reserved.min(self.entitled(pool).of(resource)).saturating_sub(of(&covered, pool).of(resource));
            if part == 0 {
                continue;
            }
            pools
                .with_ancestors(pool)
                .for_each(|above| covered.entry(above.clone()).or_default().add(resource.clone(), part));
            let unused = all.entry(resource.clone()).or_default();
            unused.by_pool.insert(pool.clone(), part);
            unused.total += part;
        }
        for (resource, unused) in &mut all {
            let sum = |all: &PoolAmounts| all.values().map(|amounts| amounts.of(resource)).fold(0, u64::saturating_add);
            let changing_hands = sum(&self.claimed).min(sum(&self.ending));
            unused.idle = self.fleet.of(resource).saturating_sub(sum(&self.held).saturating_sub(changing_hands));
        }
        all
    }
}
