//! The part of the idle capacity that may be borrowed: all but the unused STATIC reservations of other pools.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use protocol::ids::PoolName;
use protocol::pool::{Amounts, Lending, Resource};

use super::ledger::{Ledger, PoolAmounts, of};
use crate::state::pools::Pools;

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
    /// The amount that no attempt holds.
    unheld: u64,
}

impl Unused {
    fn owner(&self, pools: &Pools, borrower: &PoolName, more: u64) -> Option<&PoolName> {
        let own: u64 = pools.with_ancestors(borrower).filter_map(|pool| self.by_pool.get(pool)).sum();
        if more <= own.max(self.idle.saturating_sub(self.total - own)) {
            return None;
        }
        self.by_pool.keys().find(|owner| pools.with_ancestors(borrower).all(|pool| pool != *owner))
    }
}

impl Ledger<'_> {
    /// Returns a pool whose STATIC reservation would no longer be free if `borrower` took this much more.
    pub fn static_owner(&self, borrower: &PoolName, resource: &Resource, more: u64) -> Option<&PoolName> {
        self.unused_now().get(resource)?.owner(self.pools, borrower, more)
    }

    /// Returns a resource of which a pool would take from a STATIC reservation, even once `released` and all that is
    /// ending are gone.
    pub fn static_shortage<'m>(
        &self,
        pool: &PoolName,
        more: &'m Amounts,
        released: &PoolAmounts,
    ) -> Option<&'m Resource> {
        if self.unused_now().is_empty() {
            return None;
        }
        let mut held = self.held.clone();
        self.ending
            .iter()
            .chain(released)
            .for_each(|(leaf, gone)| held.entry(leaf.clone()).or_default().take_all(gone));
        let later = self.unused_reservations(&held, &PoolAmounts::new());
        let is_short = |(resource, more): &(&Resource, u64)| {
            // A gang that only replaces work of its own pool makes nothing worse.
            of(released, pool).of(resource) < *more
                && later.get(resource).is_some_and(|unused| unused.owner(self.pools, pool, *more).is_some())
        };
        more.iter().find(is_short).map(|(resource, _)| resource)
    }

    /// Returns true if a gang needs capacity that only a frame shows as free so far, and that may turn out to belong to a
    /// STATIC reservation once the end of its holder is known.
    pub fn awaits_end_report(&self, more: &Amounts) -> bool {
        self.unused_now().iter().any(|(resource, unused)| more.of(resource) > unused.unheld)
    }

    /// Returns the same for a claim, which also counts on all that is ending and on what its victims hold.
    pub fn claim_awaits_end_report(&self, more: impl Fn() -> Amounts, freed: impl Fn(&Resource) -> u64) -> bool {
        self.unused_now().keys().any(|resource| {
            let held: u64 = self.held.keys().map(|pool| self.will_hold(pool, resource)).sum();
            more().of(resource) > self.fleet.of(resource).saturating_sub(held).saturating_add(freed(resource))
        })
    }

    fn unused_now(&self) -> &UnusedReservations {
        self.unused.get_or_init(|| self.unused_reservations(&self.held, &self.ending))
    }

    fn unused_reservations(&self, held: &PoolAmounts, ending: &PoolAmounts) -> UnusedReservations {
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
        for (leaf, held) in held {
            pools.with_ancestors(leaf).for_each(|above| covered.entry(above.clone()).or_default().add_all(held));
        }
        for (pool, resource, reserved) in reservations {
            let part = reserved.min(self.entitled(pool).of(resource)).saturating_sub(of(&covered, pool).of(resource));
            let unused = all.entry(resource.clone()).or_default();
            if part == 0 {
                continue;
            }
            pools
                .with_ancestors(pool)
                .for_each(|above| covered.entry(above.clone()).or_default().add(resource.clone(), part));

            unused.by_pool.insert(pool.clone(), part);
            unused.total += part;
        }
        for (resource, unused) in &mut all {
            let sum = |all: &PoolAmounts| all.values().map(|amounts| amounts.of(resource)).fold(0, u64::saturating_add);
            let leaving = self.leaving.of(resource).min(sum(ending));
            let capacity = self.fleet.of(resource).saturating_add(leaving);
            unused.unheld = capacity.saturating_sub(sum(held).saturating_sub(sum(&self.claimed)));
            let changing_hands = sum(&self.claimed).min(sum(ending) - leaving);
            unused.idle = capacity.saturating_sub(sum(held).saturating_sub(changing_hands));
        }
        all
    }
}
