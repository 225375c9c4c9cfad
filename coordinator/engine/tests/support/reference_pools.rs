//! A reference model of pools: how a fleet is divided, and what each pool holds. It shares no code
//! with the engine.

use std::collections::{BTreeMap, BTreeSet};

use engine::State;
use engine::quota::division::PoolClaim;
use engine::state::{Attempt, QueueKey, Workload};
use protocol::control::GroupPlacement;
use protocol::ids::*;
use protocol::pool::{Amounts, Lending, PoolSpec, Quota, Resource};
use protocol::workload::Preemptible;

use super::reference_division::{reference_divide, reserve_models};

/// Amounts by the name of the resource.
pub type ResourceSums = BTreeMap<String, u64>;

pub fn add(sums: &mut ResourceSums, resource_name: &str, amount: u64) {
    if amount > 0 {
        *sums.entry(resource_name.to_owned()).or_default() += amount;
    }
}

/// Returns what a workload's live attempt holds.
pub fn holds(workload: &Workload) -> ResourceSums {
    let mut sums = ResourceSums::new();
    for attempt in workload.attempts.iter().filter(|a| a.ended_at.is_none()) {
        let leaving = attempt.resize.iter().flat_map(|resize| &resize.leaving);
        attempt.placement.iter().chain(leaving).for_each(|group| add_group(&mut sums, group));
    }
    sums
}

pub fn add_group(sums: &mut ResourceSums, group: &GroupPlacement) {
    for share in &group.nodes {
        let members = u64::from(share.members);
        add(sums, "cpu", group.each.cpu_milli * members);
        add(sums, "memory", group.each.memory_mib * members);
        add(sums, "gpu", group.each.gpu_milli * members);
        if let Some(sku) = &group.sku {
            add(sums, &format!("gpu/{sku}"), group.each.gpu_milli * members);
        }
    }
}

/// Returns what a live attempt holds that a frame with this watermark does not include.
pub fn not_in_frame(attempt: &Attempt, watermark: CommandNumber) -> Vec<GroupPlacement> {
    if attempt.arrivals.is_empty() {
        return if attempt.launch > watermark { attempt.placement.clone() } else { vec![] };
    }
    let later = attempt.arrivals.iter().filter(|arrival| arrival.number > watermark);
    later.flat_map(|arrival| arrival.placement.clone()).collect()
}

pub(super) fn requests(workload: &Workload) -> ResourceSums {
    let mut sums = ResourceSums::new();
    for group in workload.spec.gang() {
        let members = u64::from(group.count);
        add(&mut sums, "cpu", group.each.cpu_milli * members);
        add(&mut sums, "memory", group.each.memory_mib * members);
        add(&mut sums, "gpu", group.each.gpu_milli * members);
        if group.skus.len() == 1 {
            add(&mut sums, &format!("gpu/{}", group.skus[0]), group.each.gpu_milli * members);
        }
    }
    sums
}

pub(super) fn specs(state: &State) -> BTreeMap<PoolName, PoolSpec> {
    state.pools.all().into_iter().map(|(name, spec)| (name.clone(), spec.clone())).collect()
}

pub(super) fn quota(spec: &PoolSpec, resource_name: &str) -> Quota {
    let found = spec.resources.0.iter().find(|(resource, _)| resource.to_string() == resource_name);
    found.map_or(Quota { reservation: 0, limit: None, share: 1, lending: Lending::Elastic }, |(_, quota)| *quota)
}

/// Returns a pool and all pools above it.
fn with_ancestors(specs: &BTreeMap<PoolName, PoolSpec>, pool: &PoolName) -> Vec<PoolName> {
    let mut path = vec![pool.clone()];
    while let Some(parent) = path.last().and_then(|at| specs[at].parent.clone()) {
        assert!(path.len() < 100, "the tree has a cycle");
        path.push(parent);
    }
    path
}

/// Returns what every pool holds, including the pools below it. `counts` selects workloads.
pub fn held_by_pool(state: &State, counts: impl Fn(&Workload) -> bool) -> BTreeMap<PoolName, ResourceSums> {
    let specs = specs(state);
    let mut held_by_pool: BTreeMap<PoolName, ResourceSums> = BTreeMap::new();
    for workload in state.workloads().filter(|w| !holds(w).is_empty() && counts(w)) {
        for pool in with_ancestors(&specs, &workload.pool) {
            holds(workload).iter().for_each(|(resource_name, amount)| {
                add(held_by_pool.entry(pool.clone()).or_default(), resource_name, *amount)
            });
        }
    }
    held_by_pool
}

/// Returns what non-preemptible workloads hold. Of elastic ones, only the minimum counts.
fn non_preemptible(state: &State) -> BTreeMap<PoolName, ResourceSums> {
    let mut non_preemptible: BTreeMap<PoolName, ResourceSums> = BTreeMap::new();
    for w in state.workloads().filter(|w| w.spec.preemptible == Preemptible::No) {
        for group in w.attempts.iter().filter(|a| a.ended_at.is_none()).flat_map(|a| &a.placement) {
            let least = w.spec.gang().into_iter().find(|need| need.name == group.group).unwrap().count;
            let mut shares = group.clone();
            shares.nodes.truncate(1);
            shares.nodes[0].members = least;
            add_group(non_preemptible.entry(w.pool.clone()).or_default(), &shares);
        }
    }
    non_preemptible
}

/// Checks a workload that was just bound: it stays within all limits, and within its pool's
/// reservation if it is non-preemptible.
pub fn check_bound(state: &State, workload: &Workload, members: &[GroupPlacement]) -> Result<(), String> {
    check_limits(state, workload, members)?;
    let specs = specs(state);
    let non_preemptible = non_preemptible(state);
    for resource_name in amounts_of(members).keys().filter(|_| workload.spec.preemptible == Preemptible::No) {
        let has = non_preemptible[&workload.pool].get(resource_name).copied().unwrap_or(0);
        let reserved = quota(&specs[&workload.pool], resource_name).reservation;
        if reserved > 0 && has > reserved {
            return Err(format!(
                "non-preemptible workloads of pool {} hold {has} {resource_name}, and its reservation is {reserved}",
                workload.pool
            ));
        }
    }
    Ok(())
}

/// Checks that new members exceed no limit of the pools above them. Members that are added to a
/// running attempt can always be preempted, so the reservation of their pool does not matter.
pub fn check_limits(state: &State, workload: &Workload, members: &[GroupPlacement]) -> Result<(), String> {
    let specs = specs(state);
    let all = held_by_pool(state, |_| true);
    for pool in with_ancestors(&specs, &workload.pool) {
        for resource_name in amounts_of(members).keys() {
            let has = all[&pool].get(resource_name).copied().unwrap_or(0);
            if let Some(limit) = quota(&specs[&pool], resource_name).limit.filter(|limit| has > *limit) {
                return Err(format!("pool {pool} holds {has} {resource_name}, over its limit of {limit}"));
            }
        }
    }
    Ok(())
}

fn amounts_of(members: &[GroupPlacement]) -> ResourceSums {
    let mut sums = ResourceSums::new();
    members.iter().for_each(|group| add_group(&mut sums, group));
    sums.retain(|_, amount| *amount > 0);
    sums
}

/// Checks the rules of the pool tree.
pub fn check_tree(state: &State) -> Result<(), String> {
    let specs = specs(state);
    for (name, spec) in &specs {
        if spec.parent.as_ref().is_some_and(|parent| !specs.contains_key(parent)) {
            return Err(format!("the parent of {name} does not exist"));
        }
        with_ancestors(&specs, name);
        let children: Vec<&PoolSpec> = specs.values().filter(|s| s.parent.as_ref() == Some(name)).collect();
        let live = state.workloads().filter(|w| w.pool == *name && !w.phase.is_terminal()).count();
        if !children.is_empty() && live > 0 {
            return Err(format!("{name} has pools below it and {live} workloads"));
        }
        for resource_name in children.iter().flat_map(|c| c.resources.0.keys()).map(ToString::to_string) {
            let own = quota(spec, &resource_name);
            let sum: u64 = children.iter().map(|c| quota(c, &resource_name).reservation).sum();
            let exceeds = children
                .iter()
                .any(|c| quota(c, &resource_name).limit.is_some_and(|l| own.limit.is_some_and(|o| l > o)));
            if sum > own.reservation || exceeds {
                return Err(format!("the pools below {name} have more {resource_name} than it"));
            }
        }
    }
    match state.workloads().find(|w| !w.phase.is_terminal() && !specs.contains_key(&w.pool)) {
        Some(w) => Err(format!("{} is in pool {}, which does not exist", w.key, w.pool)),
        None => Ok(()),
    }
}

pub fn lives_in(workload: &Workload, clusters: &BTreeSet<ClusterName>) -> bool {
    workload.attempts.last().is_some_and(|a| a.ended_at.is_none() && clusters.contains(&a.cluster))
}

pub(super) fn is_ready(workload: &Workload, now: UnixMs) -> bool {
    workload.phase == engine::Phase::Queued
        && workload.awaits.is_empty()
        && workload.not_before.is_none_or(|until| until <= now)
}

/// Returns what pools hold in these clusters, plus what the workloads request that `counts` selects.
pub(super) fn demands(
    state: &State,
    usable: &BTreeSet<ClusterName>,
    counts: impl Fn(&Workload) -> bool,
) -> BTreeMap<PoolName, ResourceSums> {
    let mut demands: BTreeMap<PoolName, ResourceSums> = BTreeMap::new();
    for workload in state.workloads() {
        let demand = demands.entry(workload.pool.clone()).or_default();
        if lives_in(workload, usable) {
            holds(workload).iter().for_each(|(resource_name, amount)| add(demand, resource_name, *amount));
        }
        if counts(workload) {
            requests(workload).iter().for_each(|(resource_name, amount)| add(demand, resource_name, *amount));
        }
    }
    demands
}

/// Returns the entitlement of each pool to a fleet in these clusters.
pub fn entitlements(
    state: &State,
    usable: &BTreeSet<ClusterName>,
    fleet: &ResourceSums,
    now: UnixMs,
    is_placeable: impl Fn(&Workload) -> bool,
) -> BTreeMap<PoolName, ResourceSums> {
    let counts =
        |workload: &Workload| is_ready(workload, now) && is_admissible(state, workload) && is_placeable(workload);
    let excess = beyond_reservations(state, counts);
    let backs_off = |workload: &Workload| workload.not_before > Some(now) && workload.keeps_nodes_until(now).is_some();
    let requesting = |w: &Workload| backs_off(w) || (counts(w) && !excess.contains(&w.uid));
    entitlements_with(state, usable, fleet, requesting, counts)
}

/// Returns the same if `requesting` selects the workloads that request resources, and `counts` the ones that request
/// each GPU model that they accept.
pub fn entitlements_with(
    state: &State,
    usable: &BTreeSet<ClusterName>,
    fleet: &ResourceSums,
    requesting: impl Fn(&Workload) -> bool,
    counts: impl Fn(&Workload) -> bool,
) -> BTreeMap<PoolName, ResourceSums> {
    let mut demands = demands(state, usable, requesting);
    for (pool, demand) in &mut demands {
        let named: BTreeSet<String> =
            demand.keys().chain(fleet.keys()).filter(|name| name.starts_with("gpu/")).cloned().collect();
        for model in named {
            let available = amount_of(Some(fleet), &model);
            let required = amount_of(Some(demand), &model);
            *demand.entry("gpu".into()).or_default() -= required.saturating_sub(available);
            let groups = state.workloads().filter(|w| w.pool == *pool && counts(w)).flat_map(|w| w.spec.gang());
            let flexible = groups.filter(|group| match &group.skus[..] {
                [] => true,
                [_] => false,
                several => several.iter().any(|sku| format!("gpu/{sku}") == model),
            });
            let accepted: u64 = flexible.map(|group| group.each.gpu_milli * u64::from(group.count)).sum();
            demand.insert(model, (required + accepted).min(available));
        }
    }
    division(state, fleet, &demands, fleet)
}

/// Returns the non-preemptible workloads that their pools' reservations can't hold beside those before them.
fn beyond_reservations(state: &State, counts: impl Fn(&Workload) -> bool) -> BTreeSet<Uid> {
    let specs = specs(state);
    let mut admitted = non_preemptible(state);
    let mut waiting = Vec::from_iter(state.workloads().filter(|w| w.spec.preemptible == Preemptible::No && counts(w)));
    // Equal workloads are counted together, at the position of the first one.
    let class =
        |workload: &Workload| state.queue_entry(&workload.pool, QueueKey::of(workload)).map(|entry| &entry.class);
    waiting.sort_by_cached_key(|workload| {
        let equal = state.workloads().filter(|other| other.awaits.is_empty() && class(other) == class(workload));
        equal.map(QueueKey::of).min()
    });
    waiting.retain(|workload| {
        let mut total = of_pool(&admitted, &workload.pool);
        requests(workload).iter().for_each(|(name, amount)| add(&mut total, name, *amount));
        let is_over = |name: &String| (1..total[name]).contains(&quota(&specs[&workload.pool], name).reservation);
        let is_beyond = requests(workload).keys().any(is_over);
        if !is_beyond {
            admitted.insert(workload.pool.clone(), total);
        }
        is_beyond
    });
    waiting.into_iter().map(|workload| workload.uid).collect()
}

fn is_admissible(state: &State, workload: &Workload) -> bool {
    let specs = specs(state);
    let gang = requests(workload);
    let limits = |pool: &PoolName| {
        gang.iter().any(|(name, amount)| quota(&specs[pool], name).limit.is_some_and(|limit| *amount > limit))
    };
    let reserves = |name: &str| quota(&specs[&workload.pool], name).reservation;
    let main = if gang.contains_key("gpu") { "gpu" } else { "cpu" };
    let is_guaranteed = gang.keys().any(|name| name.starts_with(main) && reserves(name) > 0)
        && gang.iter().all(|(name, amount)| reserves(name) == 0 || *amount <= reserves(name));
    !with_ancestors(&specs, &workload.pool).iter().any(limits)
        && (workload.spec.preemptible == Preemptible::Yes || is_guaranteed)
}

pub fn sums_of(amounts: &Amounts) -> ResourceSums {
    amounts.iter().map(|(resource, amount)| (resource.to_string(), amount)).collect()
}

pub(super) fn of_pool(held_by_pool: &BTreeMap<PoolName, ResourceSums>, pool: &PoolName) -> ResourceSums {
    held_by_pool.get(pool).cloned().unwrap_or_default()
}

/// Divides every resource over the whole tree. Reservations of the GPUs in `models` count for other resources too.
pub(super) fn division(
    state: &State,
    fleet: &ResourceSums,
    demands: &BTreeMap<PoolName, ResourceSums>,
    models: &ResourceSums,
) -> BTreeMap<PoolName, ResourceSums> {
    let (specs, mut all): (_, BTreeMap<PoolName, ResourceSums>) = (specs(state), BTreeMap::new());
    let resources: BTreeSet<String> = fleet
        .keys()
        .cloned()
        .chain(demands.values().flat_map(|d| d.keys().cloned()))
        .chain(specs.values().flat_map(|s| s.resources.0.keys().map(Resource::to_string)))
        .collect();
    for resource_name in resources {
        let amount = fleet.get(&resource_name).copied().unwrap_or(0);
        let (mut plain, mut granted): (BTreeMap<PoolName, ResourceSums>, BTreeMap<PoolName, u64>) = Default::default();
        divide_below(
            None,
            (amount, amount_of(Some(models), "gpu")),
            (&resource_name, models),
            &specs,
            demands,
            &BTreeMap::new(),
            &mut plain,
        );
        // Divides it again, and raises the entitlements of pools with a credit grant, and of all
        // pools above them.
        for (leaf, grant) in state.pools.credit_grants() {
            let has_children = specs.values().any(|s| s.parent.as_ref() == Some(leaf));
            let requests = grant.to.iter().find(|(r, _)| r.to_string() == resource_name).map_or(0, |(_, to)| to);
            let entitlement = amount_of(plain.get(leaf), &resource_name);
            let to = requests.min(demand_of(leaf, &resource_name, &specs, demands));
            for pool in with_ancestors(&specs, leaf).into_iter().filter(|_| !has_children && requests > 0) {
                *granted.entry(pool.clone()).or_insert(amount_of(plain.get(&pool), &resource_name)) +=
                    to.saturating_sub(entitlement);
            }
        }
        divide_below(
            None,
            (amount, amount_of(Some(models), "gpu")),
            (&resource_name, models),
            &specs,
            demands,
            &granted,
            &mut all,
        );
    }
    all
}

/// Returns whether entitlements apply to a resource.
pub fn is_divided(state: &State, fleet: &ResourceSums, resource_name: &str) -> bool {
    let no_gpus = amount_of(Some(fleet), "gpu") == 0 && !resource_name.starts_with("gpu/");
    let named = |spec: &PoolSpec| spec.resources.0.keys().any(|r| r.to_string() == resource_name);
    resource_name == "gpu" || no_gpus || specs(state).values().any(named)
}

/// Returns an amount, or 0 if there is none.
pub fn amount_of(sums: Option<&ResourceSums>, resource_name: &str) -> u64 {
    sums.and_then(|s| s.get(resource_name)).copied().unwrap_or(0)
}

fn demand_of(
    pool: &PoolName,
    resource_name: &str,
    specs: &BTreeMap<PoolName, PoolSpec>,
    demands: &BTreeMap<PoolName, ResourceSums>,
) -> u64 {
    let below: Vec<&PoolName> = specs.iter().filter(|(_, s)| s.parent.as_ref() == Some(pool)).map(|(n, _)| n).collect();
    let sum = match below.is_empty() {
        true => demands.get(pool).and_then(|d| d.get(resource_name)).copied().unwrap_or(0),
        false => below.iter().map(|child| demand_of(child, resource_name, specs, demands)).sum(),
    };
    sum.min(quota(&specs[pool], resource_name).limit.unwrap_or(u64::MAX))
}

fn divide_below(
    parent: Option<&PoolName>,
    (amount, all_gpus): (u64, u64),
    (resource_name, models): (&str, &ResourceSums),
    specs: &BTreeMap<PoolName, PoolSpec>,
    demands: &BTreeMap<PoolName, ResourceSums>,
    granted: &BTreeMap<PoolName, u64>,
    all: &mut BTreeMap<PoolName, ResourceSums>,
) {
    let below: Vec<&PoolName> = specs.iter().filter(|(_, s)| s.parent.as_ref() == parent).map(|(n, _)| n).collect();
    let claim = |pool: &&PoolName, resource_name: &str| PoolClaim {
        quota: quota(&specs[*pool], resource_name),
        demand: demand_of(pool, resource_name, specs, demands),
        granted: granted.get(*pool).copied().unwrap_or(0),
    };
    let claims_to = |name: &str| -> Vec<PoolClaim> { below.iter().map(|pool| claim(pool, name)).collect() };
    let mut claims = claims_to(resource_name);
    let mut gpu_claims = claims_to("gpu");
    let of_models = models.iter().filter(|(name, _)| name.starts_with("gpu/"));
    reserve_models(&mut gpu_claims, &of_models.map(|(name, amount)| (*amount, claims_to(name))).collect::<Vec<_>>());
    let gets = |claim: &PoolClaim| match claim.quota.lending {
        Lending::Static => claim.quota.reservation,
        Lending::Elastic => claim.quota.reservation.min(claim.demand),
    };
    let gpus: Vec<u64> = gpu_claims.iter().map(gets).collect();
    if resource_name == "gpu" {
        claims = gpu_claims;
    } else if all_gpus > 0 {
        // Reserved GPUs come with their part of the rest.
        let rest = amount.saturating_sub(claims.iter().map(gets).sum());
        let part = |own: u64| rest * own.min(all_gpus) / all_gpus.max(gpus.iter().sum());
        for ((claim, own), pool) in claims.iter_mut().zip(&gpus).zip(&below) {
            let implied = match resource_name.starts_with("gpu/") {
                true => part(quota(&specs[*pool], "gpu").reservation.min(*own)) / 1000 * 1000,
                false => part(*own),
            };
            claim.quota.reservation = claim.quota.reservation.max(implied.min(claim.demand));
        }
    }
    let unit = if resource_name.starts_with("gpu") { 1000 } else { 1 };
    for ((pool, entitlement), gpus) in below.iter().zip(reference_divide(amount, &claims, unit)).zip(gpus) {
        add(all.entry((*pool).clone()).or_default(), resource_name, entitlement);
        divide_below(
            Some(pool),
            (entitlement, gpus.min(all_gpus)),
            (resource_name, models),
            specs,
            demands,
            granted,
            all,
        );
    }
}
