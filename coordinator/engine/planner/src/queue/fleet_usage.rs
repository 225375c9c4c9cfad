//! The fleet's resources, and the usage and demand of each pool, at the start of a plan.
//!
//! The fleet is what can be allocated: free capacity of usable clusters, and what attempts hold or
//! have just released there. A cluster that is lost or has sent no capacity counts for nothing, and
//! neither does what attempts hold in it.
//!
//! Demand counts only as far as it can be placed. Otherwise a job with a mistyped region would lower the entitlements
//! of all other pools.

use std::collections::{BTreeMap, BTreeSet};

use protocol::ids::ClusterName;
use protocol::pool::{Amounts, Resource};
use protocol::workload::Preemptible;

use super::PlanContext;
use super::request::ClassId;
use super::room::{Rooms, View};
use crate::level::Level;
use crate::placement::clusters::{TargetCluster, TargetClusters};
use crate::quota::admission::{below_all_limits, could_ever_admit, over_reservation};
use crate::quota::division::divided_resources;
use crate::quota::ledger::{PoolAmounts, backing_off, demands, held_in};
use crate::state::usage::needs;
use crate::state::{QueueKey, State};

/// The fleet's resources, and the usage and demand of each pool.
pub(crate) struct FleetUsage {
    pub(super) usable: BTreeSet<ClusterName>,
    pub(crate) fleet: Amounts,
    pub(crate) held: PoolAmounts,
    pub(crate) demands: PoolAmounts,
    /// The classes that don't count as demand.
    pub(super) unplaceable: BTreeSet<ClassId>,
}

/// Returns whether a cluster counts as part of the fleet.
pub(crate) fn is_usable(target: &TargetCluster<'_>) -> bool {
    target.cluster.lost_since.is_none() && target.frame.is_some()
}

/// Adds up what the fleet has and what pools hold and demand, before anything is placed.
pub(crate) fn fleet_usage(
    context: PlanContext<'_>,
    targets: &mut TargetClusters<'_>,
    rooms: &mut Rooms<'_>,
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
    let mut usage = FleetUsage { usable, fleet, held, demands, unplaceable: BTreeSet::new() };
    if !context.state.pools.is_unconfigured() {
        correct_for_lag(&mut usage.fleet, context, targets, &usage.usable);
        // Below that level, replicas check preemptions against all demand.
        if context.state.level >= Level(7) && !protocol::planted::is("count-unplaceable") {
            usage.remove_unplaceable(context, targets, rooms);
            usage.cap_non_preemptible(context);
            usage.cap_models();
            usage.remove_unnamed_models(context.state);
            usage.add_accepted_models(context);
        }
    }
    usage
}

impl FleetUsage {
    /// Removes the demand of gangs that no usable cluster could hold, or that their pools could never admit.
    fn remove_unplaceable(
        &mut self,
        context: PlanContext<'_>,
        targets: &mut TargetClusters<'_>,
        rooms: &mut Rooms<'_>,
    ) {
        let PlanContext { state, now } = context;
        let mut removed = PoolAmounts::new();
        for (pool, classes) in state.indices.equivalence_classes.by_pool() {
            let unlimited = below_all_limits(&state.pools, pool);
            for (position, class) in &classes.heads {
                let is_admissible = (class.preemptible == Preemptible::Yes && class.total.fits_in(&unlimited))
                    || could_ever_admit(&state.pools, pool, &needs(&class.gang), class.preemptible);
                if is_admissible && rooms.of((class, *position), targets, View::Healthy, 0).may_hold(class) {
                    continue;
                }
                self.unplaceable.insert(ClassId::of(class));
                let size = classes.size_of(class);
                let sum = removed.entry(pool.clone()).or_default();
                needs(&class.gang)
                    .0
                    .into_iter()
                    .for_each(|(resource, each)| sum.add(resource, each.saturating_mul(size)));
            }
        }
        // These were never counted.
        let uncounted =
            backing_off(state, now).filter_map(|workload| state.queue_entry(&workload.pool, QueueKey::of(workload)));
        for entry in uncounted.filter(|entry| self.unplaceable.contains(&ClassId::of(&entry.class))) {
            removed.entry(entry.class.pool.clone()).or_default().take_all(&needs(&entry.class.gang));
        }
        removed.into_iter().for_each(|(pool, amounts)| self.demands.entry(pool).or_default().take_all(&amounts));
    }

    /// Removes the demand of the non-preemptible gangs that their pools' reservations can't hold beside those before them.
    fn cap_non_preemptible(&mut self, PlanContext { state, now }: PlanContext<'_>) {
        let firm = backing_off(state, now)
            .filter(|workload| workload.spec.preemptible == Preemptible::No && !workload.is_dependent());
        let entries = firm.filter_map(|workload| state.queue_entry(&workload.pool, QueueKey::of(workload)));
        let mut uncounted: BTreeMap<ClassId, u64> = BTreeMap::new();
        entries.for_each(|entry| *uncounted.entry(ClassId::of(&entry.class)).or_default() += 1);
        for (pool, classes) in state.indices.equivalence_classes.by_pool() {
            let Some((spec, usage)) = state.pools.spec(pool).zip(state.usage(pool)) else { continue };
            let mut admitted = usage.non_preemptible.clone();
            let firm = classes.heads.values().filter(|class| class.preemptible == Preemptible::No);
            for class in firm.filter(|class| !self.unplaceable.contains(&ClassId::of(class))) {
                let gang = needs(&class.gang);
                let mut beyond =
                    classes.size_of(class).saturating_sub(uncounted.get(&ClassId::of(class)).copied().unwrap_or(0));
                while beyond > 0 && over_reservation(spec, pool, &admitted, &gang).is_none() {
                    admitted.add_all(&gang);
                    beyond -= 1;
                }
                let demand = self.demands.entry(pool.clone()).or_default();
                gang.iter().for_each(|(resource, each)| demand.take(resource, each.saturating_mul(beyond)));
            }
        }
    }

    /// Removes the GPUs of named-only models from `gpu`, as far as nobody asks for them. Otherwise they would raise the
    /// entitlements of borrowers, although the lenders can't use them.
    fn remove_unnamed_models(&mut self, state: &State) {
        let named_only =
            self.fleet.iter().filter(|(model, _)| matches!(model, Resource::Model(sku) if state.is_named_only(sku)));
        let unwanted = named_only.map(|(model, total)| {
            self.demands.values().fold(total, |left, demand| left.saturating_sub(demand.of(model)))
        });
        self.fleet.take(&Resource::Gpu, unwanted.sum());
    }

    /// Counts groups that accept several models as demand for each of them that is divided. Otherwise their pools would
    /// be entitled to none of these, and could reclaim nothing.
    fn add_accepted_models(&mut self, PlanContext { state, now }: PlanContext<'_>) {
        let mut models = divided_resources(&state.pools, &self.fleet);
        models.retain(|resource| matches!(resource, Resource::Model(_)));
        if models.is_empty() {
            return;
        }
        let mut delayed = BTreeMap::<ClassId, u64>::new();
        for entry in
            backing_off(state, now).filter_map(|workload| state.queue_entry(&workload.pool, QueueKey::of(workload)))
        {
            *delayed.entry(ClassId::of(&entry.class)).or_default() += 1;
        }
        for (pool, classes) in state.indices.equivalence_classes.by_pool() {
            let demand = self.demands.entry(pool.clone()).or_default();
            for class in classes.heads.values().filter(|class| !self.unplaceable.contains(&ClassId::of(class))) {
                for group in class.gang.iter().filter(|group| group.each.gpu_milli > 0 && group.skus.len() != 1) {
                    let is_open = |model: &&Resource| {
                        matches!(model, Resource::Model(sku) if state.accepts(group, sku))
                            && demand.of(model) < self.fleet.of(model)
                    };
                    for model in models.iter().filter(is_open).collect::<Vec<_>>() {
                        let ready = classes
                            .size_of(class)
                            .saturating_sub(delayed.get(&ClassId::of(class)).copied().unwrap_or(0));
                        let wanted = group.each.times(group.count.into()).gpu_milli.saturating_mul(ready);
                        demand.add(model.clone(), wanted.min(self.fleet.of(model) - demand.of(model)));
                    }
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
    fleet: &mut Amounts,
    PlanContext { state, now }: PlanContext<'_>,
    targets: &TargetClusters<'_>,
    usable: &BTreeSet<ClusterName>,
) {
    let mut released = state.recently_released(usable, now);
    // No frame says which ends it includes, but together they bound what can be missing.
    let mut missing = Amounts::default();
    targets.values().filter(|target| is_usable(target)).for_each(|target| missing.add_all(target.free_or_used()));
    let mut twice = fleet.clone();
    twice.take_all(&missing);
    fleet.take_all(&twice);
    missing.take_all(fleet);
    while !missing.is_empty()
        && let Some(released) = released.next()
    {
        for (resource, amount) in released.iter() {
            fleet.add(resource.clone(), amount.min(missing.of(resource)));
            missing.take(resource, amount);
        }
    }
}
