//! The entitlements of pools and what they hold, while a plan or a preemption changes that.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::{ClusterName, PoolName, UnixMs};
use protocol::pool::{Amounts, PoolSpec, Resource};
use protocol::sku::Sku;
use protocol::workload::Preemptible;

use super::admission::{ReservedQuota, held_in_tree};
use super::division::{Entitlements, divided_resources};
use super::lending::UnusedReservations;
use super::ratio::Ratio;
use crate::level::Level;
use crate::state::pools::Pools;
use crate::state::usage::{holds, needs};
use crate::state::{QueueKey, State, Workload};

/// Resources by pool.
pub type PoolAmounts = BTreeMap<PoolName, Amounts>;

/// The amounts of a pool that has no entry.
pub static NOTHING: Amounts = Amounts(BTreeMap::new());

/// Returns a pool's amounts, which are empty if it has no entry.
pub fn of<'a>(amounts: &'a PoolAmounts, pool: &PoolName) -> &'a Amounts {
    amounts.get(pool).unwrap_or(&NOTHING)
}

/// Returns what each leaf holds in these clusters.
pub fn held_in(state: &State, clusters: &BTreeSet<ClusterName>) -> PoolAmounts {
    let mut held: PoolAmounts =
        state.indices.usage.iter().map(|(pool, usage)| (pool.clone(), usage.held.clone())).collect();
    let others = state.indices.live.keys().filter(|name| !clusters.contains(*name));
    for (workload, attempt) in others.flat_map(|cluster| state.live_in(cluster)) {
        held.entry(workload.pool.clone()).or_default().take_all(&holds(attempt.held()));
    }
    held
}

/// Returns the queued workloads that wait out a backoff.
pub fn backing_off(state: &State, now: UnixMs) -> impl Iterator<Item = &Workload> {
    let pending = state.indices.backoffs.iter().rev().take_while(move |(until, _)| *until > now);
    pending.filter_map(|(_, key)| state.workload(key))
}

/// Adds up what each leaf holds and requests. A workload that waits out a backoff requests nothing yet.
pub fn demands(state: &State, held: &PoolAmounts, now: UnixMs) -> PoolAmounts {
    let mut demands: PoolAmounts =
        state.indices.usage.iter().map(|(pool, usage)| (pool.clone(), usage.pending.clone())).collect();
    // `pending` already leaves out dependent workloads.
    for workload in backing_off(state, now).filter(|workload| !workload.is_dependent()) {
        demands.entry(workload.pool.clone()).or_default().take_all(&needs(&workload.gang()));
    }
    for (workload, _) in state.short_of_members() {
        demands.entry(workload.pool.clone()).or_default().add_all(&needs(&workload.lacking_members()));
    }
    for (pool, held) in held {
        demands.entry(pool.clone()).or_default().add_all(held);
    }
    demands
}

/// Returns a pool's reservation of a resource. Reservations of the models that `counts` selects are also
/// a reservation of `gpu`.
pub(super) fn reservation_with_models(spec: &PoolSpec, resource: &Resource, counts: impl Fn(&Sku) -> bool) -> u64 {
    let models = spec.resources.0.iter().filter(|(model, _)| matches!(model, Resource::Model(sku) if counts(sku)));
    let of_models = models.filter(|_| *resource == Resource::Gpu).map(|(_, quota)| quota.reservation);
    spec.quota(resource).reservation.max(of_models.fold(0, u64::saturating_add))
}

/// The pools' quotas.
pub struct Ledger<'a> {
    pub(super) pools: &'a Pools,
    /// All that can be allocated.
    pub fleet: Amounts,
    /// The part of `ending` that is outside `fleet`.
    pub(super) leaving: Amounts,
    /// The resources for which pools are held to their entitlements.
    pub divided: BTreeSet<Resource>,
    entitled: Entitlements,
    level: Level,
    /// Resources that the leaves hold or have claimed in usable clusters.
    pub(super) held: PoolAmounts,
    /// The same in all clusters, for each pool with all pools below it.
    pub(super) tree: PoolAmounts,
    /// The part of `held` that is only claimed.
    pub(super) claimed: PoolAmounts,
    /// The part of `held` that is being given up.
    pub(super) ending: PoolAmounts,
    /// Resources that non-preemptible workloads hold.
    pub(super) non_preemptible: PoolAmounts,
    /// Reserved for the first waiting gang of a pool.
    pub(super) reserved: BTreeMap<PoolName, ReservedQuota>,
    /// The position and the needs of the first non-preemptible gang that waits for its pool's reservation.
    pub(super) first_firm: BTreeMap<PoolName, (QueueKey, Amounts)>,
    /// Computed on first use after each change.
    pub(super) unused: OnceCell<UnusedReservations>,
}

impl<'a> Ledger<'a> {
    /// Opens the ledger for a fleet of these clusters, in which the leaves hold `held`.
    pub fn new(
        state: &'a State,
        clusters: &BTreeSet<ClusterName>,
        fleet: Amounts,
        entitled: Entitlements,
        held: PoolAmounts,
    ) -> Self {
        let usage = &state.indices.usage;
        let ending = usage.iter().filter(|(_, usage)| !usage.ending.is_empty());
        let mut ending: PoolAmounts = ending.map(|(pool, usage)| (pool.clone(), usage.ending.clone())).collect();
        let others = state.indices.live.keys().filter(|name| !clusters.contains(*name));
        for (workload, attempt) in others.flat_map(|cluster| state.ending_in(cluster)) {
            ending.entry(workload.pool.clone()).or_default().take_all(&holds(attempt.ending()));
        }
        let firm = usage.iter().filter(|(_, usage)| !usage.non_preemptible.is_empty());
        Self {
            pools: &state.pools,
            divided: divided_resources(&state.pools, &fleet),
            fleet,
            leaving: Amounts::default(),
            entitled,
            level: state.level,
            held,
            tree: held_in_tree(&state.pools, usage),
            claimed: PoolAmounts::new(),
            ending,
            non_preemptible: firm.map(|(pool, usage)| (pool.clone(), usage.non_preemptible.clone())).collect(),
            reserved: BTreeMap::new(),
            first_firm: BTreeMap::new(),
            unused: OnceCell::new(),
        }
    }

    /// Notes how much the ending attempts hold on nodes that are no part of the fleet any more.
    #[must_use]
    pub fn with_leaving(self, leaving: Amounts) -> Self {
        Self { leaving, ..self }
    }

    /// Returns what a pool is entitled to.
    pub fn entitled(&self, pool: &PoolName) -> &Amounts {
        of(&self.entitled, pool)
    }

    /// Returns a pool's entitlement to a resource, unless only free capacity bounds it: the resource is not divided,
    /// or the pool is entitled to all of it.
    pub fn bound(&self, pool: &PoolName, resource: &Resource) -> Option<u64> {
        let most = self.divided.contains(resource).then(|| self.entitled(pool).of(resource))?;
        (most < self.fleet.of(resource)).then_some(most)
    }

    /// Returns what a pool holds or has claimed in usable clusters.
    pub fn held(&self, pool: &PoolName) -> &Amounts {
        of(&self.held, pool)
    }

    /// Returns what a pool will hold once its ending attempts are gone and its claims are bound.
    pub fn will_hold(&self, pool: &PoolName, resource: &Resource) -> u64 {
        self.held(pool).of(resource).saturating_sub(of(&self.ending, pool).of(resource))
    }

    /// Returns what a pool's attempts hold that are not ending.
    pub(super) fn keeps(&self, pool: &PoolName, resource: &Resource) -> u64 {
        self.will_hold(pool, resource).saturating_sub(of(&self.claimed, pool).of(resource))
    }

    /// Returns how much of their reservations all pools use or request that are neither this one nor above it.
    pub fn reserved_apart_from(&self, pool: &PoolName, resource: &Resource) -> u64 {
        let is_own = |other: &PoolName| self.pools.with_ancestors(pool).any(|own| own == other);
        let of_sibling = |(other, entitled): (&PoolName, &Amounts)| {
            let spec =
                self.pools.spec(other).filter(|spec| !is_own(other) && spec.parent.as_ref().is_none_or(is_own))?;
            Some(reservation_with_models(spec, resource, |_| true).min(entitled.of(resource)))
        };
        self.entitled.iter().filter_map(of_sibling).fold(0, u64::saturating_add)
    }

    /// Returns the leaves below a pool that hold anything.
    pub(super) fn leaves_below<'l>(&'l self, pool: &'l PoolName) -> impl Iterator<Item = &'l PoolName> {
        self.held.keys().filter(move |leaf| self.pools.with_ancestors(leaf).any(|above| above == pool))
    }

    /// Returns which part of its entitlement a pool uses: the highest `held / entitled` of all resources.
    pub fn ratio(&self, pool: &PoolName) -> Ratio {
        let entitled = self.entitled(pool);
        let divided = self.held(pool).iter().filter(|(resource, _)| self.divided.contains(resource));
        divided.map(|(resource, held)| Ratio::new(held, entitled.of(resource))).max().unwrap_or(Ratio::new(0, 1))
    }

    /// Returns what a pool keeps of a resource and is entitled to, if it exceeds that even without `released`.
    pub fn excess(&self, pool: &PoolName, resource: &Resource, released: &Amounts) -> Option<(u64, u64)> {
        let entitled = self.bound(pool, resource)?;
        let held = self.keeps(pool, resource).saturating_sub(released.of(resource));
        (held > entitled).then_some((held, entitled))
    }

    /// Returns true if a pool's reservations of single models cover all GPUs of `amounts`, given its `total` of each
    /// model. Such GPUs are its own, however many others it uses.
    pub(super) fn reserves_models(&self, pool: &PoolName, amounts: &Amounts, total: impl Fn(&Resource) -> u64) -> bool {
        let Some(spec) = self.pools.spec(pool).filter(|_| self.level >= Level(7)) else { return false };
        let is_covered = |model: &Resource| {
            let reserved = spec.quota(model).reservation;
            reserved > 0 && total(model) <= reserved.min(self.entitled(pool).of(model))
        };
        let covered =
            amounts.iter().filter(|(resource, _)| matches!(resource, Resource::Model(_)) && is_covered(resource));
        covered.map(|(_, amount)| amount).sum::<u64>() >= amounts.of(&Resource::Gpu).max(1)
    }

    /// Returns true if a pool has not used up its reservation of some GPU model.
    pub fn has_unused_models(&self, pool: &PoolName) -> bool {
        let mut quotas = self.pools.spec(pool).into_iter().flat_map(|spec| &spec.resources.0);
        quotas.any(|(resource, quota)| {
            matches!(resource, Resource::Model(_)) && self.will_hold(pool, resource) < quota.reservation
        })
    }

    /// Returns true if any pool exceeds its entitlement.
    pub fn has_borrowers(&self) -> bool {
        self.held.keys().any(|pool| self.borrows(pool))
    }

    /// Returns true if a pool exceeds its entitlement to any resource.
    pub fn borrows(&self, pool: &PoolName) -> bool {
        self.divided.iter().any(|resource| self.excess(pool, resource, &NOTHING).is_some())
    }

    /// Returns true if it does so once its claims are bound.
    pub fn will_borrow(&self, pool: &PoolName) -> bool {
        self.divided.iter().any(|resource| self.will_exceed(pool, resource))
    }

    /// Returns the same for one resource.
    pub fn will_exceed(&self, pool: &PoolName, resource: &Resource) -> bool {
        self.bound(pool, resource).is_some_and(|most| self.will_hold(pool, resource) > most)
    }

    /// Adds what a placed gang holds.
    pub fn allocate(&mut self, pool: &PoolName, more: &Amounts, preemptible: Preemptible) {
        self.change(pool, preemptible, |sum| sum.add_all(more));
    }

    /// Adds what a gang has claimed.
    pub fn claim(&mut self, gang: &Workload, amounts: &Amounts) {
        self.allocate(&gang.pool, amounts, gang.spec.preemptible);
        self.claimed.entry(gang.pool.clone()).or_default().add_all(amounts);
    }

    /// Removes what a gang had claimed.
    pub fn unclaim(&mut self, gang: &Workload, amounts: &Amounts) {
        self.change(&gang.pool, gang.spec.preemptible, |sum| sum.take_all(amounts));
        self.claimed.entry(gang.pool.clone()).or_default().take_all(amounts);
    }

    /// Keeps a part of these pools' limits from everybody.
    pub fn withhold(&mut self, quota: &PoolAmounts) {
        quota.iter().for_each(|(pool, amounts)| self.tree.entry(pool.clone()).or_default().add_all(amounts));
    }

    /// Undoes [`Self::withhold`].
    pub fn put_back(&mut self, quota: &PoolAmounts) {
        quota.iter().for_each(|(pool, amounts)| self.tree.entry(pool.clone()).or_default().take_all(amounts));
    }

    /// Notes that a pool gives up what preempted members hold.
    pub fn preempt(&mut self, pool: &PoolName, amounts: &Amounts) {
        self.unused.take();
        self.ending.entry(pool.clone()).or_default().add_all(amounts);
    }

    /// Undoes [`Self::preempt`].
    pub fn spare(&mut self, pool: &PoolName, amounts: &Amounts) {
        self.unused.take();
        self.ending.entry(pool.clone()).or_default().take_all(amounts);
    }

    fn change(&mut self, pool: &PoolName, preemptible: Preemptible, change: impl Fn(&mut Amounts)) {
        self.unused.take();
        change(self.held.entry(pool.clone()).or_default());
        for above in self.pools.with_ancestors(pool) {
            change(self.tree.entry(above.clone()).or_default());
        }
        if preemptible == Preemptible::No {
            change(self.non_preemptible.entry(pool.clone()).or_default());
        }
    }
}
