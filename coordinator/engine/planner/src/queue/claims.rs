//! Claims: exact placements that are kept for gangs while their capacity is being freed.
//!
//! Whatever is free of a claim is withheld from all others, the oldest claim first. So it makes no difference in which
//! order victims end and frames arrive. `handovers` binds the gang once all of it is free, and a `survey` drops a claim
//! whose capacity is not coming after all.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::ids::{Uid, UnixMs};
use protocol::resources::Span;
use protocol::workload::Preemptible;

use super::cycle::Cycle;
use crate::placement::clusters::{TargetCluster, TargetClusters};
use crate::placement::free_capacity::FreeCapacity;
use crate::placement::free_resources::FreeResources;
use crate::pods::Members;
use crate::state::Workload;
use crate::state::planner_memory::Claim;
use crate::state::reasons::ReservationHolder;
use crate::state::recently_ended::SETTLING_MS;
use crate::state::usage::total;

/// How long an owed gang waits before it takes over another pool's claim, in ms. Most victims exit sooner, and this fits
/// into the 5 s that the gang may take beyond their grace period.
pub(super) const OVERTAKE_AFTER_MS: u64 = 3_000;

/// Returns from when a claim is slow, so that other pools may overtake it. It never is once its victims' time is up.
pub(super) fn slow_from(gang: &Workload, claim: &Claim, now: UnixMs) -> Option<UnixMs> {
    let from = claim.made_at.plus(OVERTAKE_AFTER_MS);
    (gang.spec.preemptible == Preemptible::Yes && claim.turn.is_none() && claim.until > from.max(now)).then_some(from)
}

/// The conditions on which a gang starts.
pub(super) struct Terms {
    /// The length of its turn, if it has one.
    pub(super) turn: Option<Span>,
    /// The gangs for which it is preempted once they can start.
    pub(super) bypassed: Vec<ReservationHolder>,
}

impl Terms {
    pub(super) fn of(claim: &Claim) -> Self {
        Self { turn: claim.turn, bypassed: claim.bypassed.clone() }
    }
}

/// The free capacity of one node that is withheld for members of a claim.
struct Withheld {
    row: u32,
    pods: Option<Arc<Members>>,
    members: i64,
    free: FreeResources,
}

/// A claim during a plan.
pub(super) struct ActiveClaim<'a> {
    pub(super) gang: &'a Workload,
    pub(super) stored: Arc<Claim>,
    /// The index of its cluster.
    pub(super) cluster: usize,
    age: usize,
    withheld: Vec<Withheld>,
}

impl<'a> ActiveClaim<'a> {
    pub(super) fn new(gang: &'a Workload, stored: Arc<Claim>, cluster: usize) -> Self {
        Self { gang, stored, cluster, age: 0, withheld: vec![] }
    }

    pub(super) fn withhold(&mut self, target: &mut TargetCluster<'_>) {
        let rows = target.node_rows();
        self.withheld.clear();
        for group in &self.stored.placement {
            let pods = target.members_of(self.gang, &group.group);
            for (row, members) in group.nodes.iter().filter_map(|share| Some((*rows.get(&share.node)?, share.members)))
            {
                let mut rest = target.free_capacity.on_node(row).clone();
                let free = rest.withhold(&group.each, members.into());
                target.free_capacity.set_for(pods.as_ref(), row, members.into(), rest);
                self.withheld.push(Withheld { row, pods: pods.clone(), members: members.into(), free });
            }
        }
    }

    /// Adds the withheld capacity to that of its cluster.
    pub(super) fn put_back(&self, capacity: &mut FreeCapacity) {
        for Withheld { row, pods, members, free } in &self.withheld {
            let mut all = capacity.on_node(*row).clone();
            all.put_back(free);
            capacity.set_for(pods.as_ref(), *row, -members, all);
        }
    }

    /// Returns true if it keeps GPUs idle.
    pub(super) fn withholds_gpus(&self) -> bool {
        self.withheld.iter().any(|withheld| withheld.free.all.gpu_milli > 0)
    }
}

/// The claims of a plan.
#[derive(Default)]
pub(super) struct ActiveClaims<'a> {
    /// By age.
    all: BTreeMap<usize, ActiveClaim<'a>>,
    ages: BTreeMap<Uid, usize>,
    /// How many were added or removed.
    pub(super) changes: usize,
}

impl<'a> ActiveClaims<'a> {
    pub(super) fn of(&self, gang: Uid) -> Option<&ActiveClaim<'a>> {
        self.all.get(self.ages.get(&gang)?)
    }

    /// Returns all, the oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &ActiveClaim<'a>> {
        self.all.values()
    }

    /// Returns those that were added after this many changes.
    pub(super) fn added_after(&self, changes: usize) -> impl Iterator<Item = &ActiveClaim<'a>> {
        self.all.range(changes + 1..).map(|(_, claim)| claim)
    }

    /// Notes whether the ending attempts free enough for a claim. Returns when it is dropped if they don't: the
    /// record of an end may be deleted before a frame shows it.
    pub(super) fn verify(&mut self, gang: Uid, is_covered: bool, now: UnixMs) -> Option<UnixMs> {
        let stored = &mut self.all.get_mut(self.ages.get(&gang)?)?.stored;
        if is_covered == stored.doubted_since.is_some() {
            Arc::make_mut(stored).doubted_since = (!is_covered).then_some(now);
        }
        stored.doubted_since.map(|since| UnixMs(since.0.saturating_add(SETTLING_MS)))
    }

    /// Shows the withheld capacity as free again, for explanations.
    pub(super) fn put_all_back(&self, targets: &mut TargetClusters<'_>) {
        self.iter().for_each(|claim| claim.put_back(&mut targets.at_mut(claim.cluster).free_capacity));
    }

    pub(super) fn to_remember(&self) -> Vec<Arc<Claim>> {
        self.iter().map(|claim| Arc::clone(&claim.stored)).collect()
    }
}

impl<'a> Cycle<'a> {
    /// Adds a new claim.
    pub(super) fn add_claim(&mut self, gang: &'a Workload, cluster: usize, stored: Claim) {
        let target = self.placer.targets.at_mut(cluster);
        let mut claim = ActiveClaim::new(gang, Arc::new(stored), cluster);
        claim.withhold(target);
        self.count_claim(claim);
    }

    /// Drops a claim. The gangs that were visited before can use its capacity in the next plan.
    pub(super) fn drop_claim(&mut self, gang: Uid) {
        self.take_claim(gang);
        self.claims.changes += 1;
        self.plan_again_at(self.context.now);
    }

    pub(super) fn count_claim(&mut self, claim: ActiveClaim<'a>) {
        self.users.serve(claim.gang, total(&claim.stored.placement));
        self.contended.insert(claim.cluster);
        self.claims.changes += 1;
        self.insert_claim(ActiveClaim { age: self.claims.changes, ..claim });
    }

    fn insert_claim(&mut self, claim: ActiveClaim<'a>) {
        self.ledger.claim(claim.gang, &claim.gang.holds(&claim.stored.placement));
        self.claims.ages.insert(claim.gang.uid, claim.age);
        self.claims.all.insert(claim.age, claim);
    }

    pub(super) fn take_claim(&mut self, gang: Uid) -> Option<ActiveClaim<'a>> {
        let claim = self.claims.all.remove(&self.claims.ages.remove(&gang)?)?;
        claim.put_back(&mut self.placer.targets.at_mut(claim.cluster).free_capacity);
        self.ledger.unclaim(claim.gang, &claim.gang.holds(&claim.stored.placement));
        Some(claim)
    }

    /// Undoes [`Self::take_claim`].
    pub(super) fn return_claim(&mut self, mut claim: ActiveClaim<'a>) {
        claim.withhold(self.placer.targets.at_mut(claim.cluster));
        self.insert_claim(claim);
    }
}
