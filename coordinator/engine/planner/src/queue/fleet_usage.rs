//! The fleet's resources, and the usage and demand of each pool, at the start of a plan.
//!
//! The fleet is what can be allocated: free capacity of usable clusters, and what attempts hold or
//! have just released there. A cluster that is lost or has sent no capacity counts for nothing, and
//! neither does what attempts hold in it.
//!
//! Demand counts only as far as it can be placed. Otherwise a job with a mistyped region would lower the entitlements
//! of all other pools.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, PoolName};
use protocol::pool::{Amounts, Lending, Quota, Resource};
use protocol::workload::{GroupNeed, Preemptible};

use super::PlanContext;
use super::queued_demand::{QueuedDemand, flexible_groups};
use super::room::Rooms;
use crate::level::Level;
use crate::placement::clusters::{TargetCluster, TargetClusters};
use crate::quota::admission::over_reservation;
use crate::quota::division::divided_resources;
use crate::quota::ledger::{PoolAmounts, backing_off, demands, held_in};
use crate::quota::reclaim::is_gpu;
use crate::state::usage::{holds, needs};
use crate::state::{EquivalenceClass, QueueKey, State};

/// The fleet's resources, and the usage and demand of each pool.
pub(crate) struct FleetUsage {
    pub(super) usable: BTreeSet<ClusterName>,
    pub(crate) fleet: Amounts,
    /// Held by ending members on closed nodes. Nobody will get it, so it is no part of `fleet`.
    pub(super) leaving: Amounts,
    pub(crate) held: PoolAmounts,
    pub(crate) demands: PoolAmounts,
    pub(super) queued: Arc<QueuedDemand>,
    /// The number of classes that the update of `queued` has looked at.
    pub(super) updated_classes: u64,
}

/// Returns whether a cluster counts as part of the fleet.
pub(crate) fn is_usable(target: &TargetCluster<'_>) -> bool {
    target.cluster.lost_since.is_none() && target.frame.is_some()
}

/// Adds up what the fleet has and what pools hold and demand, before anything is placed. `queued` has the sums of
/// the last plan.
pub(crate) fn fleet_usage(
    context: PlanContext<'_>,
    targets: &mut TargetClusters<'_>,
    rooms: &mut Rooms<'_>,
    mut queued: Arc<QueuedDemand>,
) -> FleetUsage {
    let usable: BTreeSet<ClusterName> =
        targets.values().filter(|t| is_usable(t)).map(|t| t.cluster.info.name.clone()).collect();
    let held = held_in(context.state, &usable);
    let mut demands = demands(context.state, &held, context.now);
    // Otherwise others would be entitled to its nodes during its backoff.
    for (gang, _) in context.state.recovering(context.now).filter(|(gang, _)| gang.not_before > Some(context.now)) {
        demands.entry(gang.pool.clone()).or_default().add_all(&needs(&gang.gang()));
    }
    let mut fleet = Amounts::default();
    for target in targets.values().filter(|target| usable.contains(&target.cluster.info.name)) {
        fleet.add_all(target.initially_free());
    }
    held.values().for_each(|held| fleet.add_all(held));
    // Disk is only limited, and commands of earlier feature levels can't name it.
    fleet.0.remove(&Resource::Disk);
    let has_pools = !context.state.pools.is_unconfigured();
    // Below that level, replicas check preemptions against all demand.
    let judges = has_pools && context.state.level >= Level(7) && !protocol::planted::is("count-unplaceable");
    // The index must not have the classes that can never start, or plans would pass over them again and again.
    let needs_verdicts = judges || queued.index.is_some();
    let updated_classes = Arc::make_mut(&mut queued).update(context.state, targets, rooms, needs_verdicts);
    let mut usage = FleetUsage { usable, fleet, leaving: Amounts::default(), held, demands, queued, updated_classes };
    if has_pools {
        usage.leaving = ending_on_closed_nodes(context.state, targets);
        usage.fleet.take_all(&usage.leaving);
        correct_for_lag(&mut usage, context, targets);
    }
    if judges {
        let delayed = delayed_classes(context);
        usage.remove_unplaceable(&delayed);
        usage.cap_non_preemptible(context.state, &delayed);
        usage.cap_models();
        usage.remove_unnamed_models(context.state);
        usage.add_accepted_models(context.state, &delayed);
    }
    usage
}

fn ending_on_closed_nodes(state: &State, targets: &mut TargetClusters<'_>) -> Amounts {
    let mut leaving = Amounts::default();
    for target in targets.values_mut().filter(|target| is_usable(target)) {
        let cluster = target.cluster;
        for group in state.ending_in(&cluster.info.name).flat_map(|(_, attempt)| attempt.ending()) {
            let open = target.node_rows();
            let nodes = Vec::from_iter(group.nodes.iter().filter(|share| !open.contains_key(&share.node)).cloned());
            if !nodes.is_empty() {
                leaving.add_all(&holds([&GroupPlacement { nodes, ..group.clone() }]));
            }
        }
    }
    leaving
}

/// The number of workloads of each class that wait out a backoff. They don't count as demand.
type Delayed<'s> = BTreeMap<&'s EquivalenceClass, u64>;

fn delayed_classes(PlanContext { state, now }: PlanContext<'_>) -> Delayed<'_> {
    let entries = backing_off(state, now).filter_map(|one| state.queue_entry(&one.pool, QueueKey::of(one)));
    let mut delayed = Delayed::new();
    entries.filter(|entry| !entry.dependent).for_each(|entry| *delayed.entry(&entry.class).or_default() += 1);
    delayed
}

fn times(mut amounts: Amounts, factor: u64) -> Amounts {
    amounts.0.values_mut().for_each(|amount| *amount = amount.saturating_mul(factor));
    amounts
}

impl FleetUsage {
    /// Removes the demand of gangs that no usable cluster could hold, or that their pools could never admit.
    fn remove_unplaceable(&mut self, delayed: &Delayed<'_>) {
        for (class, count) in delayed.iter().filter(|(class, _)| self.queued.is_unplaceable(class)) {
            self.demands.entry(class.pool.clone()).or_default().add_all(&times(needs(&class.gang), *count));
        }
        for (pool, queued) in self.queued.by_pool().filter(|(_, queued)| !queued.unplaceable.is_empty()) {
            self.demands.entry(pool.clone()).or_default().take_all(&queued.unplaceable);
        }
    }

    /// Removes the demand of the non-preemptible gangs that their pools' reservations can't hold beside those before them.
    fn cap_non_preemptible(&mut self, state: &State, delayed: &Delayed<'_>) {
        let is_firm =
            |class: &EquivalenceClass| class.preemptible == Preemptible::No && !self.queued.is_unplaceable(class);
        for (class, count) in delayed.iter().filter(|(class, _)| is_firm(class)) {
            self.demands.entry(class.pool.clone()).or_default().add_all(&times(needs(&class.gang), *count));
        }
        for (pool, classes) in state.indices.equivalence_classes.by_pool() {
            let Some(queued) = self.queued.of_pool(pool).filter(|queued| !queued.firm_heads.is_empty()) else {
                continue;
            };
            let Some((spec, usage)) = state.pools.spec(pool).zip(state.usage(pool)) else { continue };
            let demand = self.demands.entry(pool.clone()).or_default();
            demand.take_all(&queued.firm);
            let mut admitted = usage.non_preemptible.clone();
            // The next class of each size, with the other classes of that size.
            let sizes = queued.firm_heads_by_gpus.values();
            let mut next: BTreeMap<_, _> = sizes.filter_map(|heads| Some((heads.first()?, heads))).collect();
            while let Some((head, of_same_size)) = next.pop_first() {
                let Some(class) = classes.heads.get(head) else { continue };
                let is_used_up = |(resource, quota): (&Resource, &Quota)| {
                    let least = queued.least_firm_need(resource);
                    quota.reservation > 0
                        && least > 0
                        && admitted.of(resource).saturating_add(least) > quota.reservation
                };
                if spec.resources.0.iter().any(is_used_up) {
                    break;
                }
                self.updated_classes += 1;
                let gang = needs(&class.gang);
                let mut ready = classes.size_of(class).saturating_sub(delayed.get(&**class).copied().unwrap_or(0));
                while ready > 0 && over_reservation(spec, pool, &admitted, &gang).is_none() {
                    admitted.add_all(&gang);
                    demand.add_all(&gang);
                    ready -= 1;
                }
                if !over_reservation(spec, pool, &admitted, &gang).is_some_and(|short| is_gpu(&short.resource)) {
                    let following = of_same_size.range((Excluded(head), Unbounded)).next();
                    next.extend(following.map(|head| (head, of_same_size)));
                }
            }
        }
    }

    /// Removes the GPUs of named-only models from `gpu`, as far as nobody asks for them. Otherwise they would raise the
    /// entitlements of borrowers, although the lenders can't use them.
    fn remove_unnamed_models(&mut self, state: &State) {
        let named_only =
            self.fleet.iter().filter(|(model, _)| matches!(model, Resource::Model(sku) if state.is_named_only(sku)));
        let unwanted = named_only.map(|(model, total)| total.saturating_sub(self.wanted(state, model)));
        self.fleet.take(&Resource::Gpu, unwanted.sum());
    }

    /// Returns how much of a model all pools demand, or keep free by STATIC reservations.
    fn wanted(&self, state: &State, model: &Resource) -> u64 {
        let pools = &state.pools;
        let mut wanted: Vec<(&PoolName, u64)> = self.demands.iter().map(|(pool, all)| (pool, all.of(model))).collect();
        let quotas = pools.all().into_iter().map(|(pool, spec)| (pool, spec.quota(model)));
        let mut keepers = Vec::from_iter(quotas.filter(|(_, quota)| quota.lending == Lending::Static));
        // A reservation includes those of the pools below it, so the deepest pools are counted first.
        keepers.sort_by_key(|(pool, _)| pools.with_ancestors(pool).count());
        for (keeper, quota) in keepers.into_iter().rev() {
            let below = wanted.iter().filter(|(pool, _)| pools.with_ancestors(pool).any(|above| above == keeper));
            let unused = below.fold(quota.reservation, |left, (_, amount)| left.saturating_sub(*amount));
            wanted.push((keeper, unused));
        }
        wanted.into_iter().map(|(_, amount)| amount).fold(0, u64::saturating_add)
    }

    /// Counts groups that accept several models as demand for each of them that is divided. Otherwise their pools would
    /// be entitled to none of these, and could reclaim nothing.
    fn add_accepted_models(&mut self, state: &State, delayed: &Delayed<'_>) {
        let mut models = divided_resources(&state.pools, &self.fleet);
        models.retain(|resource| matches!(resource, Resource::Model(_)));
        if models.is_empty() {
            return;
        }
        let mut uncounted: BTreeMap<&PoolName, BTreeMap<GroupNeed, u64>> = BTreeMap::new();
        for (class, count) in delayed.iter().filter(|(class, _)| !self.queued.is_unplaceable(class)) {
            for (group, gpus) in flexible_groups(&class.gang) {
                *uncounted.entry(&class.pool).or_default().entry(group).or_default() += gpus.saturating_mul(*count);
            }
        }
        for (pool, queued) in self.queued.by_pool() {
            let demand = self.demands.entry(pool.clone()).or_default();
            for (group, gpus) in &queued.flexible {
                let ready =
                    gpus.saturating_sub(uncounted.get(pool).and_then(|all| all.get(group)).map_or(0, |gpus| *gpus));
                for model in
                    models.iter().filter(|model| matches!(model, Resource::Model(sku) if state.accepts(group, sku)))
                {
                    demand.add(model.clone(), ready.min(self.fleet.of(model).saturating_sub(demand.of(model))));
                }
            }
        }
    }

    /// Removes a pool's demand for more GPUs of one model than the fleet has.
    fn cap_models(&mut self) {
        for demand in self.demands.values_mut() {
            let models = demand.iter().filter(|(resource, _)| matches!(resource, Resource::Model(_)));
            let mut beyond = Amounts::default();
            for (model, wanted) in models {
                let more = wanted.saturating_sub(self.fleet.of(model));
                beyond.add(model.clone(), more);
                beyond.add(Resource::Gpu, more);
            }
            demand.take_all(&beyond);
        }
    }
}

/// Adds what attempts have released and the frames still show as used. Otherwise all entitlements would dip until
/// the next frame, and a gang would lose its reservation just when its nodes become free.
///
/// A frame can also show an end before the log has it. That capacity must not count as both free and held.
fn correct_for_lag(
    FleetUsage { fleet, leaving, usable, .. }: &mut FleetUsage,
    PlanContext { state, now }: PlanContext<'_>,
    targets: &TargetClusters<'_>,
) {
    let mut released = state.recently_released(usable, now);
    // No frame says which ends it includes, but together they bound what can be missing.
    let mut missing = Amounts::default();
    targets.values().filter(|target| is_usable(target)).for_each(|target| missing.add_all(target.free_or_used()));
    let mut twice = fleet.clone();
    twice.take_all(&missing);
    fleet.take_all(&twice);
    missing.take_all(fleet);
    missing.take_all(leaving);
    while !missing.is_empty()
        && let Some(released) = released.next()
    {
        for (resource, amount) in released.iter() {
            fleet.add(resource.clone(), amount.min(missing.of(resource)));
            missing.take(resource, amount);
        }
    }
}
