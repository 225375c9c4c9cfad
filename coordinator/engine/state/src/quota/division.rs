//! Divides the fleet among all pools by demand, from the top of the tree down, one resource at a
//! time:
//!
//! 1. A pool's demand is what its workloads hold and request, at most its limit. The demand of an
//!    inner pool is that of all pools below it.
//! 2. Each pool gets its reservation: all of it if lending is STATIC, else as much as it demands.
//!    The reserved GPUs of single models also count as a reservation of `gpu`, and reserved GPUs
//!    come with their part of the models, cpu and memory that nobody has reserved.
//! 3. The rest goes by share to pools with more demand, round by round (max-min water filling).
//! 4. What is still left goes by share to all pools, at most to their limits: idle capacity is
//!    lent.
//!
//! A raised entitlement of an earlier release ([`CreditGrant`](crate::state::pools::CreditGrant)) comes after step 2.
//!
//! If reservations exceed the fleet, they are filled by share in the same way. All numbers are
//! integers. What a round can't divide is handed out in pool order, one allocation unit each, so
//! that pools get whole devices.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::PoolName;
use protocol::pool::{Amounts, Lending, PoolSpec, Quota, Resource};

use crate::level::Level;
use crate::state::State;
use crate::state::pools::Pools;

/// The entitlements of pools.
pub type Entitlements = BTreeMap<PoolName, Amounts>;

/// One pool's claim to a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolClaim {
    /// Its quota.
    pub quota: Quota,
    /// Resources that its workloads hold and request.
    pub demand: u64,
    /// The entitlement that a credit grant promises; 0 without one.
    pub granted: u64,
}

/// Returns the smallest amount of a resource that is handed out: a whole device, a thousandth of a
/// core, or a MiB.
pub fn allocation_unit(resource: &Resource) -> u64 {
    match resource {
        Resource::Gpu | Resource::Model(_) => 1000,
        Resource::Cpu | Resource::Memory | Resource::Disk => 1,
    }
}

/// Returns the part of its reservation that a pool gets.
fn reserved(claim: &PoolClaim) -> u64 {
    match claim.quota.lending {
        Lending::Static => claim.quota.reservation,
        Lending::Elastic => claim.demand.min(claim.quota.cap()).min(claim.quota.reservation),
    }
}

/// Divides an amount among siblings. Returns what each gets, in their order.
pub fn divide(amount: u64, claims: &[PoolClaim], unit: u64) -> Vec<u64> {
    let demand = |claim: &PoolClaim| claim.demand.min(claim.quota.cap());
    let shares: Vec<u64> = claims.iter().map(|claim| u64::from(claim.quota.share)).collect();
    let granted = |claim: &PoolClaim| demand(claim).min(claim.granted);
    let by_share = |claim: &PoolClaim| if claim.granted > 0 { granted(claim) } else { demand(claim) };
    let bounds: [Vec<u64>; 5] = [
        claims.iter().map(reserved).collect(),
        claims.iter().map(granted).collect(),
        claims.iter().map(by_share).collect(),
        claims.iter().map(demand).collect(),
        claims.iter().map(|claim| claim.quota.cap()).collect(),
    ];
    let mut given = vec![0; claims.len()];
    let mut left = amount;
    for bound in &bounds {
        let wanted: Vec<u64> = bound.iter().zip(&given).map(|(bound, given)| bound.saturating_sub(*given)).collect();
        for (sum, more) in given.iter_mut().zip(fill(left, &wanted, &shares, unit)) {
            *sum += more;
            left -= more;
        }
    }
    given
}

/// Fills by max-min water filling: each gets its share of `left`, at most what it wants, and the
/// others get the rest.
fn fill(mut left: u64, wanted: &[u64], shares: &[u64], unit: u64) -> Vec<u64> {
    let mut given = vec![0; wanted.len()];
    let mut open: Vec<usize> = (0..wanted.len()).filter(|&i| wanted[i] > 0 && shares[i] > 0).collect();
    while left > 0 && !open.is_empty() {
        let all: u128 = open.iter().map(|&i| u128::from(shares[i])).sum();
        let fair = |i: usize| u128::from(left) * u128::from(shares[i]) / all;
        let full: Vec<usize> = open.iter().copied().filter(|&i| u128::from(wanted[i]) <= fair(i)).collect();
        if full.is_empty() {
            let parts: Vec<(usize, u64)> = open.iter().map(|&i| (i, narrow(fair(i)) / unit * unit)).collect();
            for (i, part) in parts {
                given[i] = part;
                left -= part;
            }
            hand_out_rest(left, &open, wanted, &mut given, unit);
            return given;
        }
        for &i in &full {
            given[i] = wanted[i];
            left -= wanted[i];
        }
        open.retain(|i| !full.contains(i));
    }
    given
}

/// Hands out what a round could not divide, in pool order, one unit each.
fn hand_out_rest(mut left: u64, open: &[usize], wanted: &[u64], given: &mut [u64], unit: u64) {
    while left > 0 {
        let before = left;
        for &i in open {
            let more = unit.min(left).min(wanted[i] - given[i]);
            given[i] += more;
            left -= more;
        }
        if left == before {
            return;
        }
    }
}

/// Converts a part of a `u64`, which always fits in one.
fn narrow(part: u128) -> u64 {
    u64::try_from(part).unwrap_or(u64::MAX)
}

/// Returns the resources for which pools are held to their entitlements: GPUs (cpu and memory in a
/// fleet without any), and whatever a pool names.
///
/// Others are not divided: a pool that reserves GPUs is not kept from them by a share of cpu that
/// nobody asked for.
pub fn divided_resources(pools: &Pools, fleet: &Amounts) -> BTreeSet<Resource> {
    let always = match fleet.of(&Resource::Gpu) {
        0 => vec![Resource::Cpu, Resource::Memory, Resource::Gpu],
        _ => vec![Resource::Gpu],
    };
    let named = pools.all().into_values().flat_map(|spec| spec.resources.0.keys().cloned());
    named.filter(|resource| *resource != Resource::Disk).chain(always).collect()
}

/// Returns what each pool is entitled to of `fleet`, for these demands of its leaves. Each resource is divided on its
/// own, which is how replicas check preemptions below level 7.
pub fn entitlements(pools: &Pools, fleet: &Amounts, demands: &BTreeMap<PoolName, Amounts>) -> Entitlements {
    PoolTree::of(pools).divide_all(fleet, demands)
}

/// Returns the entitlements to all resources, at the state's level.
pub fn all_entitlements(state: &State, fleet: &Amounts, demands: &BTreeMap<PoolName, Amounts>) -> Entitlements {
    PoolTree::in_state(state).divide_all(fleet, demands)
}

/// Returns the entitlements to the resources for which pools are held to them.
pub fn binding_entitlements(state: &State, fleet: &Amounts, demands: &BTreeMap<PoolName, Amounts>) -> Entitlements {
    PoolTree::in_state(state).divide(fleet, demands, divided_resources(&state.pools, fleet).iter())
}

/// Returns the same without rounding to whole devices. Parts of a device add up in a balance over time.
pub fn exact_entitlements(state: &State, fleet: &Amounts, demands: &BTreeMap<PoolName, Amounts>) -> Entitlements {
    let tree = PoolTree { grants: vec![], unit: |_| 1, ..PoolTree::in_state(state) };
    tree.divide(fleet, demands, divided_resources(&state.pools, fleet).iter())
}

/// The tree of pools, ready for several divisions. A pool is its index in the order of names.
struct PoolTree<'a> {
    pools: Vec<(&'a PoolName, &'a PoolSpec)>,
    /// Pools without a parent.
    roots: Vec<usize>,
    /// The children of each pool.
    children: Vec<Vec<usize>>,
    /// Pools with a credit grant, and the promised entitlement.
    grants: Vec<(usize, &'a Amounts)>,
    unit: fn(&Resource) -> u64,
    /// Whether reservations of GPUs count in the division of other resources.
    links_resources: bool,
}

/// Returns the index of a pool among these, which are sorted by name.
fn index_of(pools: &[(&PoolName, &PoolSpec)], pool: &PoolName) -> Option<usize> {
    pools.binary_search_by(|(name, _)| (*name).cmp(pool)).ok()
}

/// The division of one resource, by pool.
struct Claims {
    demand: Vec<u64>,
    granted: Vec<u64>,
    /// The GPUs that its reservations get, those of single models included.
    gpus: Vec<u64>,
}

/// An amount that siblings divide, and the GPUs that go with it.
#[derive(Clone, Copy)]
struct Whole {
    amount: u64,
    gpus: u64,
}

impl<'a> PoolTree<'a> {
    fn of(pools: &'a Pools) -> Self {
        let grants = pools.credit_grants();
        let pools: Vec<(&PoolName, &PoolSpec)> = pools.all().into_iter().collect();
        let (mut roots, mut children) = (vec![], vec![vec![]; pools.len()]);
        for (pool, (_, spec)) in pools.iter().enumerate() {
            match spec.parent.as_ref().map(|parent| index_of(&pools, parent)) {
                None => roots.push(pool),
                Some(Some(parent)) => children[parent].push(pool),
                // A pool with an unknown parent, which no command makes, gets nothing.
                Some(None) => {}
            }
        }
        let grants = grants.iter().filter_map(|(pool, grant)| Some((index_of(&pools, pool)?, &grant.to))).collect();
        Self { pools, roots, children, grants, unit: allocation_unit, links_resources: false }
    }

    fn in_state(state: &'a State) -> Self {
        Self { links_resources: state.level >= Level(7), ..Self::of(&state.pools) }
    }

    fn divide_all(&self, fleet: &Amounts, demands: &BTreeMap<PoolName, Amounts>) -> Entitlements {
        let named = self.pools.iter().flat_map(|(_, spec)| spec.resources.0.keys());
        let demanded = demands.values().flat_map(|demand| demand.0.keys());
        let resources: BTreeSet<&Resource> = named.chain(fleet.0.keys()).chain(demanded).collect();
        self.divide(fleet, demands, resources.into_iter())
    }

    /// Returns what each pool is entitled to of these resources of `fleet`, for these demands of
    /// the leaves.
    fn divide<'r>(
        &self,
        fleet: &Amounts,
        demands: &BTreeMap<PoolName, Amounts>,
        resources: impl Iterator<Item = &'r Resource>,
    ) -> Entitlements {
        let leaves: Vec<Option<&Amounts>> = self.pools.iter().map(|(name, _)| demands.get(*name)).collect();
        let mut entitled = vec![Amounts::default(); self.pools.len()];
        let gpus = if self.links_resources { self.reserved_gpus(fleet, &leaves) } else { vec![0; self.pools.len()] };
        for resource in resources {
            let zeros = vec![0; self.pools.len()];
            let mut claims = Claims { demand: zeros.clone(), granted: zeros, gpus: gpus.clone() };
            self.add_demand(&self.roots, resource, &leaves, &mut claims.demand);
            let whole = Whole { amount: fleet.of(resource), gpus: fleet.of(&Resource::Gpu) };
            let mut parts = vec![0; self.pools.len()];
            self.entitle(&self.roots, whole, resource, &claims, &mut parts);
            if self.add_grants(&self.roots, resource, &parts, &mut claims).is_some() {
                self.entitle(&self.roots, whole, resource, &claims, &mut parts);
            }
            entitled.iter_mut().zip(parts).for_each(|(sum, part)| sum.add(resource.clone(), part));
        }
        self.pools.iter().map(|(name, _)| (*name).clone()).zip(entitled).collect()
    }

    /// Returns the GPUs that each pool's reservations get: that of `gpu`, or those of single models together.
    fn reserved_gpus(&self, fleet: &Amounts, leaves: &[Option<&Amounts>]) -> Vec<u64> {
        let mut gpu_demand = vec![0; self.pools.len()];
        self.add_demand(&self.roots, &Resource::Gpu, leaves, &mut gpu_demand);
        let mut demands = BTreeMap::new();
        let of_pool = |(pool, (_, spec)): (usize, &(&PoolName, &'a PoolSpec))| {
            let mut used = 0u64;
            let mut kept_free = 0u64;
            for (model, quota) in spec.resources.0.iter().filter(|(resource, _)| matches!(resource, Resource::Model(_)))
            {
                let demand = demands.entry(model).or_insert_with(|| {
                    let mut demand = vec![0; self.pools.len()];
                    self.add_demand(&self.roots, model, leaves, &mut demand);
                    demand
                });
                let reserved = quota.reservation.min(fleet.of(model));
                used += reserved.min(demand[pool]);
                if quota.lending == Lending::Static {
                    kept_free += reserved.saturating_sub(demand[pool]);
                }
            }
            let any = PoolClaim { quota: spec.quota(&Resource::Gpu), demand: gpu_demand[pool], granted: 0 };
            // A workload that accepts several models demands each of them.
            (used.min(any.demand) + kept_free).min(any.quota.cap()).max(reserved(&any))
        };
        self.pools.iter().enumerate().map(of_pool).collect()
    }

    /// Fills in the demand of these pools and of all pools below them. Returns their sum.
    fn add_demand(&self, pools: &[usize], resource: &Resource, leaves: &[Option<&Amounts>], demand: &mut [u64]) -> u64 {
        let mut sum = 0u64;
        for &pool in pools {
            let own = match &self.children[pool][..] {
                [] => leaves[pool].map_or(0, |d| d.of(resource)),
                children => self.add_demand(children, resource, leaves, demand),
            };
            demand[pool] = own.min(self.pools[pool].1.quota(resource).cap());
            sum = sum.saturating_add(demand[pool]);
        }
        sum
    }

    /// Fills in the entitlements that credit grants promise to these pools and to all pools below
    /// them. An inner pool gets as much more as those below it together. Returns the sum of what is
    /// added, or `None` if there are no grants.
    ///
    /// A pool whose grant promises no more than it has is included, so that the grants of others
    /// take nothing from it.
    fn add_grants(&self, pools: &[usize], resource: &Resource, parts: &[u64], claims: &mut Claims) -> Option<u64> {
        if self.grants.is_empty() {
            return None;
        }
        let mut sum: Option<u64> = None;
        for &pool in pools {
            let more = match &self.children[pool][..] {
                [] => {
                    let to = self.grants.iter().find(|(at, _)| *at == pool).map(|(_, to)| to.of(resource));
                    to.filter(|to| *to > 0).map(|to| to.min(claims.demand[pool]).saturating_sub(parts[pool]))
                }
                children => self.add_grants(children, resource, parts, claims),
            };
            let Some(more) = more else { continue };
            claims.granted[pool] = parts[pool].saturating_add(more);
            sum = Some(sum.unwrap_or_default().saturating_add(more));
        }
        sum
    }

    /// Divides an amount among these pools, and the part of each among the pools below it.
    fn entitle(&self, pools: &[usize], whole: Whole, resource: &Resource, claims: &Claims, parts: &mut [u64]) {
        let claim = |&pool: &usize| PoolClaim {
            quota: self.pools[pool].1.quota(resource),
            demand: claims.demand[pool],
            granted: claims.granted[pool],
        };
        let mut of_pools: Vec<PoolClaim> = pools.iter().map(claim).collect();
        let unreserved = of_pools.iter().map(reserved).fold(whole.amount, u64::saturating_sub);
        let all_gpus = pools.iter().map(|pool| u128::from(claims.gpus[*pool])).sum::<u128>().max(whole.gpus.into());
        let part_of = |gpus: u64| narrow(u128::from(unreserved) * u128::from(gpus.min(whole.gpus)) / all_gpus.max(1));
        for (claim, &pool) in of_pools.iter_mut().zip(pools) {
            let gpus = claims.gpus[pool];
            let implied = match resource {
                Resource::Gpu => gpus,
                Resource::Model(_) => {
                    let of_any_model = gpus.min(self.pools[pool].1.quota(&Resource::Gpu).reservation);
                    let unit = (self.unit)(resource);
                    (part_of(of_any_model) / unit * unit).min(claim.demand)
                }
                Resource::Cpu | Resource::Memory | Resource::Disk => part_of(gpus).min(claim.demand),
            };
            claim.quota = Quota { reservation: reserved(claim).max(implied), lending: Lending::Static, ..claim.quota };
        }
        for (&pool, part) in pools.iter().zip(divide(whole.amount, &of_pools, (self.unit)(resource))) {
            parts[pool] = part;
            if !self.children[pool].is_empty() {
                self.entitle(
                    &self.children[pool],
                    Whole { amount: part, gpus: claims.gpus[pool].min(whole.gpus) },
                    resource,
                    claims,
                    parts,
                );
            }
        }
    }
}
