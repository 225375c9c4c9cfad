//! Consolidation: small preemptible workloads are moved together to other nodes, so that a gang
//! that needs whole nodes can start. Without it such a gang can wait for weeks on a fleet that is
//! nearly idle, because every node runs something small.
//!
//! The workloads are preempted and start again. Their pools lose nothing by that, so it needs no
//! right to reclaim capacity. It has three conditions instead:
//!
//! - Each moved workload is smaller than the gang, and none of the gang's pool ranks higher. All of
//!   them fit on other nodes of their cluster at once, where each gets a claim.
//! - They lose less work than the gang has lost by waiting: its size times the time for which it
//!   has been blocked. So the waiting and the lost work cost at most about twice as much as with
//!   knowledge of the future (the ski rental problem).
//! - The gang has a reservation, and fits its pool's quota.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use protocol::control::GroupPlacement;
use protocol::ids::UnixMs;
use protocol::pool::Resource;
use protocol::workload::GroupNeed;

use super::SchedulingPass;
use super::request::PlacementRequest;
use super::survey::on_rows;
use super::victims::{Pick, Scope, VictimSet};
use crate::placement::architecture::keep_architecture;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::evaluation::{allocate, place_gang};
use crate::placement::fit::{BestFit, Fit, fit};
use crate::placement::gpu_taints::keep_off_gpu_nodes;
use crate::quota::ledger::NOTHING;
use crate::state::Workload;
use crate::state::attained_service::{size, size_of_gang};
use crate::state::planner_memory::Claim;

/// The time between two searches, in ms: each looks at all attempts of a cluster.
const SEARCH_INTERVAL_MS: u64 = 10_000;

/// The moved workloads, each with its new placement.
type Destinations<'a> = Vec<(&'a Workload, Vec<GroupPlacement>)>;

impl<'a> SchedulingPass<'a> {
    /// Moves workloads for the gangs for which that pays off. All queues must have been handled: whoever still waits
    /// then can't use the capacity to which the workloads move.
    pub(super) fn consolidate(&mut self) {
        let now = self.context.now;
        let mut gangs: Vec<&'a Workload> = self.reservations.holders().collect();
        let is_due = self.memory.consolidated_at.is_none_or(|at| at.0.saturating_add(SEARCH_INTERVAL_MS) <= now.0);
        if gangs.is_empty() || !is_due || self.review.is_paused() || self.focus.is_some() {
            return;
        }
        self.next.consolidated_at = Some(now);
        self.next.consolidation_from.retain(|uid, _| gangs.iter().any(|gang| gang.uid == *uid));
        // The budget may not reach all gangs, so they take turns at being first.
        let first = (now.0 / SEARCH_INTERVAL_MS) as usize % gangs.len();
        gangs.rotate_left(first);
        for (index, gang) in gangs.into_iter().enumerate() {
            if index > 0 && !self.review.has_budget() {
                return;
            }
            self.next.consolidation_from.remove(&gang.uid);
            let request = self
                .request_of(gang)
                .filter(|request| self.ledger.is_entitled_to(&gang.pool, &request.needs, &NOTHING));
            if let Some(request) = request {
                self.consolidate_for(&request);
            }
        }
    }

    fn consolidate_for(&mut self, request: &PlacementRequest<'a>) {
        let now = self.context.now;
        let uid = request.workload.uid;
        let found = (0..self.placer.targets.len()).filter_map(|cluster| self.moves_in(cluster, request));
        let Some((set, destinations)) = found.min_by_key(|(set, _)| set.lost_work()) else { return };
        let own_size = size_of_gang(&request.gang);
        let waited_ms = self.next.blocked_since(uid).map_or(0, |since| now.0.saturating_sub(since.0));
        if let Some(deficit) = set.lost_work().checked_sub(u128::from(own_size) * u128::from(waited_ms)) {
            // The moved workloads lose more with each ms too, at least until their next checkpoints.
            let moved = set.victims.iter().map(|pick| size(&pick.members)).fold(0, u64::saturating_add);
            if let Some(ms) = deficit.checked_div(own_size.saturating_sub(moved).into()) {
                let ms = u64::try_from(ms).unwrap_or(u64::MAX).saturating_add(1).max(SEARCH_INTERVAL_MS);
                self.next.consolidation_from.insert(uid, UnixMs(now.0.saturating_add(ms)));
            }
            return;
        }
        self.claim(request, &set, true);
        let Some(of_gang) = self.claims.of(uid).map(|claim| claim.stored.clone()) else { return };
        for (workload, placement) in destinations {
            let claim = Claim {
                uid: workload.uid,
                attempt: workload.next_attempt(),
                cluster: of_gang.cluster.clone(),
                placement,
                bypassed: workload.live_attempt().map(|attempt| attempt.decision.bypassed.clone()).unwrap_or_default(),
                victims: vec![],
                unconfirmed: vec![],
                ..*of_gang
            };
            self.add_claim(workload, set.cluster, claim);
        }
    }

    /// Returns the workloads of a cluster that lose least if they move for a gang.
    fn moves_in(
        &mut self,
        cluster: usize,
        request: &PlacementRequest<'a>,
    ) -> Option<(VictimSet<'a>, Destinations<'a>)> {
        // Moved workloads take as much as they free: there must be enough capacity for the gang, only not on whole nodes.
        let scarce = if request.class.total.gpu_milli > 0 { Resource::Gpu } else { Resource::Cpu };
        let target = self.placer.targets.at(cluster);
        if target.initially_free().of(&scarce) < size_of_gang(&request.gang) || !request.permits(target) {
            return None;
        }
        self.survey(cluster);
        let scope = Some(Scope { other_pools: true, ..Scope::default() });
        let found =
            self.avoiding(request, |pass| pass.cheapest_victims(request, &[cluster], scope, &request.access, true));
        let set = found.ok().filter(|set| !set.victims.is_empty())?;
        let destinations = self.destinations(request, &set)?;
        Some((set, destinations))
    }

    /// Places the moved workloads beside the gang, the largest first. Returns `None` if one does not fit.
    fn destinations(&mut self, request: &PlacementRequest<'a>, set: &VictimSet<'a>) -> Option<Destinations<'a>> {
        let survey = self.review.surveys.get_mut(&set.cluster)?;
        let target = self.placer.targets.at_mut(set.cluster);
        let mut after = survey.outlook.clone();
        after.set_marks(target.free_capacity.marks());
        self.review.victim_work += target.nodes().len() / 4;
        let mut freed = BTreeMap::<u32, Vec<_>>::new();
        for (workload, group) in
            set.victims.iter().flat_map(|pick| pick.members.iter().map(|group| (pick.workload, group)))
        {
            for (row, members) in on_rows(&survey.rows, group) {
                let gone = freed.entry(row).or_default();
                gone.push((group.each, members));
                let free = survey.free_after(row, survey.outlook.on_node(row), gone.iter().copied());
                after.set_for(target.members_of(workload, &group.group).as_ref(), row, -members.cast_signed(), free);
            }
        }
        let present = std::mem::replace(&mut target.free_capacity, after);
        allocate(target, Some(request.workload), &request.gang, &set.assignments);
        // The gang gives up its reservation.
        let access = self.reservations.access(Some(&request.class.pool), None);
        let mut moved: Vec<&Pick<'a>> = set.victims.iter().collect();
        moved.sort_by_key(|pick| {
            Reverse(pick.members.iter().map(|group| (group.each.gpu_milli, group.each.cpu_milli)).max())
        });
        let place = |pick: &Pick<'a>| {
            let gang = as_placed(target, pick);
            let mut avoids = pick.workload.avoids(self.context.now);
            self.quarantines.add_to(&mut avoids, pick.workload);
            target.avoid(&avoids);
            let shapes = target.shapes(&gang, ModelOrder::InOrder, Some(pick.workload));
            let found = fit(&mut target.free_capacity, &access, &shapes, &BestFit);
            target.avoid_nothing(None);
            let Fit::Fits(assignments, _) = found else { return None };
            Some((pick.workload, place_gang(target, Some(pick.workload), &gang, &assignments)))
        };
        let destinations = moved.into_iter().map(place).collect();
        target.free_capacity = present;
        destinations
    }
}

/// Returns the gang of a running workload with its present architecture and GPU models, so that its image, its cost
/// and its quota still hold.
fn as_placed(target: &mut TargetCluster<'_>, pick: &Pick<'_>) -> Vec<GroupNeed> {
    let mut gang = pick.workload.spec.gang();
    for need in &mut gang {
        let Some(placed) = pick.members.iter().find(|group| group.group == need.name) else { continue };
        need.skus = placed.sku.iter().cloned().collect();
        if target.profiles().has_arm() {
            keep_architecture(need, target.nodes_of(std::slice::from_ref(placed)).into_iter());
        }
    }
    keep_off_gpu_nodes(target, pick.workload, &mut gang);
    gang
}
