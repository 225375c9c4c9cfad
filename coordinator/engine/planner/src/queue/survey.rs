//! A cluster as it will be once its ending attempts are gone and its claims are bound, with what could be preempted
//! beyond that.
//!
//! The log and the frames learn of an end at different times, and no frame says which ends it includes. So all
//! recent and pending ends are added to the free capacity, but a node never gets more than the staying attempts leave.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::{Uid, UnixMs};
use protocol::pool::PoolSpec;
use protocol::resources::Resources;
use protocol::workload::Preemptible;

use super::PlanContext;
use super::claims::slow_from;
use super::fleet_usage::is_usable;
use super::occupants::Occupants;
use super::search::Search;
use super::victims::{Candidates, Kind, Pick};
use crate::capacity::NodeCapacity;
use crate::lifecycle::Phase;
use crate::placement::clusters::TargetCluster;
use crate::placement::fit::{GroupAssignment, packing_order};
use crate::placement::free_capacity::{FreeCapacity, NewNode};
use crate::placement::free_resources::{DEVICE, FreeResources};
use crate::placement::plan_cache::{NodeRows, free_after_attempts};
use crate::quota::ledger::Ledger;
use crate::state::planner_memory::Claim;
use crate::state::{Attempt, State, Workload};

/// How long after its grace period an attempt is still expected to end, in ms. Then others are preempted instead.
const OVERDUE_MS: u64 = 300_000;

/// The attempts on one node.
#[derive(Clone, Copy, Default)]
struct NodeUse {
    /// The requests of the members that stay, and how many of these have a share of a GPU.
    staying: Resources,
    shares: u64,
    /// The last pending end, and its workload.
    last_end: Option<(UnixMs, Uid)>,
    is_unsettled: bool,
}

pub(super) fn is_share(each: &Resources) -> bool {
    (1..DEVICE).contains(&each.gpu_milli)
}

impl NodeUse {
    fn add(&mut self, each: &Resources, members: u64) {
        self.staying += each.times(members);
        self.shares += if is_share(each) { members } else { 0 };
    }

    fn remove(&mut self, each: &Resources, members: u64) {
        self.staying = self.staying.saturating_sub(&each.times(members));
        self.shares = self.shares.saturating_sub(if is_share(each) { members } else { 0 });
    }

    /// Returns what the staying members leave of a node.
    fn rest(&self, node: &NodeCapacity) -> Resources {
        FreeResources::after_attempts(node).all.saturating_sub(&self.staying)
    }

    /// Frees the capacity of members that don't count as staying.
    fn release(&self, node: &NodeCapacity, free: &mut FreeResources, each: &Resources, members: u64) {
        let rest = self.rest(node);
        free.give_up_to(each, members, &rest);
        // On which device a share was is unknown, so shared devices become whole only with a node's last share.
        if is_share(each) && self.shares == 0 {
            free.all.gpu_milli = rest.gpu_milli.max(free.devices() * DEVICE);
            free.shares.clear();
        }
    }
}

#[derive(Clone)]
pub(super) struct Survey<'a> {
    /// The capacity that will be free.
    pub(super) outlook: FreeCapacity,
    /// The same with all cpu and memory, and the GPUs of pools that exceed their entitlements. `None` without pools.
    pub(super) reclaimable: Option<FreeCapacity>,
    /// All its GPUs, in thousandths.
    pub(super) reclaimable_gpus: u64,
    pub(super) candidates: Candidates<'a>,
    pub(super) rows: Arc<NodeRows>,
    nodes: &'a [NodeCapacity],
    uses: Vec<NodeUse>,
    /// When the first attempt that counts as ending becomes a candidate again, if it still runs.
    next_overrun: Option<UnixMs>,
    /// The workloads that only count as ending because of their declared ends, by the rows of their nodes.
    finishing: BTreeMap<u32, Vec<&'a Workload>>,
}

/// Returns the rows of a group's open nodes, each with its number of members.
pub(super) fn on_rows<'g>(rows: &'g NodeRows, group: &'g GroupPlacement) -> impl Iterator<Item = (u32, u64)> + 'g {
    group.nodes.iter().filter_map(|share| Some((*rows.get(&share.node)?, u64::from(share.members))))
}

impl<'a> Search<'_, 'a> {
    pub(super) fn survey_fleet(&mut self) {
        if !std::mem::replace(&mut self.surveys.is_complete, true) {
            (0..self.cycle.placer.targets.len()).for_each(|cluster| self.survey(cluster));
        }
    }

    /// Surveys a cluster if its capacity is known, and verifies its claims.
    pub(super) fn survey(&mut self, cluster: usize) {
        let PlanContext { state, now } = self.cycle.context;
        let target = self.cycle.placer.targets.at_mut(cluster);
        if self.surveys.all.contains_key(&cluster) || !is_usable(target) || !target.is_fresh() {
            return;
        }
        let occupants = self.surveys.occupants;
        self.cycle.work.nodes += target.nodes().len() as u64;
        self.cycle.work.attempts += occupants.in_cluster(&target.cluster.info.name).count() as u64;
        let mut survey = Survey {
            outlook: target.free_capacity.unranked_copy(),
            reclaimable: None,
            reclaimable_gpus: 0,
            candidates: Candidates::default(),
            rows: target.node_rows(),
            nodes: target.nodes(),
            uses: vec![NodeUse::default(); target.nodes().len()],
            next_overrun: None,
            finishing: BTreeMap::new(),
        };
        let mut claims = vec![];
        for claim in self.cycle.claims.iter().filter(|claim| claim.cluster == cluster) {
            claim.put_back(&mut survey.outlook);
            claims.push((claim.gang, Arc::clone(&claim.stored)));
        }
        for binding in
            self.cycle.decisions.bindings.iter().filter(|binding| binding.cluster == target.cluster.info.name)
        {
            binding.placement.iter().for_each(|group| survey.count_staying(group, true));
        }
        survey.add_attempts(target, occupants, self.cycle.context, &self.cycle.ledger);
        if let Some(at) = survey.next_overrun {
            self.cycle.plan_again_at(at);
        }
        for (gang, claim) in claims {
            let target = self.cycle.placer.targets.at(cluster);
            let is_covered = survey.occupy(target, gang, &claim.placement);
            match self.cycle.claims.verify(gang.uid, is_covered, now) {
                // With a timely frame its gang would be bound already, so nobody may take the claim over.
                None if survey.awaits_only_frame(state, &claim) => {}
                None if gang.phase == Phase::Queued => {
                    survey.candidates.add_claim(self.cycle.context, &survey.rows, gang, &claim);
                    let has_rivals = self.cycle.memory.blocked_pools.keys().any(|pool| *pool != gang.pool);
                    if let Some(from) = slow_from(gang, &claim, now).filter(|from| *from > now && has_rivals) {
                        self.cycle.plan_again_at(from);
                    }
                }
                None => {}
                Some(deadline) if deadline <= now => self.cycle.drop_claim(gang.uid),
                Some(deadline) => self.cycle.plan_again_at(deadline),
            }
        }
        survey.candidates.index(&survey.outlook, survey.nodes.len(), &self.cycle.ledger, &self.cycle.balances);
        survey.reclaimable = (!state.pools.is_unconfigured()).then(|| survey.without_borrowers());
        survey.reclaimable_gpus = survey.reclaimable.as_ref().map_or(0, gpus_of);
        self.surveys.all.insert(cluster, survey);
    }
}

impl<'a> Survey<'a> {
    fn add_attempts(
        &mut self,
        target: &TargetCluster<'a>,
        occupants: &'a Occupants,
        context: PlanContext<'a>,
        ledger: &Ledger<'_>,
    ) {
        let PlanContext { state, now } = context;
        let mut ending = vec![];
        let mut finishing = vec![];
        for (workload, attempt) in occupants.in_cluster(&target.cluster.info.name) {
            attempt.held().for_each(|group| self.count_staying(group, false));
            match ends_in_time(context, ledger, workload, attempt) {
                Some(end) => finishing.push((workload, attempt, end)),
                None => self.candidates.add_attempt(target, &self.rows, workload, attempt, context),
            }
            ending.extend(expected_exit(workload, attempt, now).map(|end| (workload, attempt, end)));
        }
        for (workload, attempt, end) in ending {
            self.vacate(target, workload, attempt.ending(), Some(end));
        }
        for (workload, attempt, end) in finishing {
            self.vacate(target, workload, &attempt.placement, Some(end));
            for (row, _) in attempt.placement.iter().flat_map(|group| on_rows(&self.rows, group)) {
                self.finishing.entry(row).or_default().push(workload);
            }
            self.next_overrun = self.next_overrun.into_iter().chain([end]).min();
        }
        let framed_at = UnixMs(now.0.saturating_sub(target.frame.map_or(0, |frame| frame.age_ms)));
        let rows = Arc::clone(&self.rows);
        for (workload, attempt) in
            state.recently_ended(framed_at).filter(|(_, gone)| gone.cluster == target.cluster.info.name)
        {
            if attempt.ended_at.is_some() {
                for group in attempt.held() {
                    on_rows(&rows, group).for_each(|(row, members)| self.add_recent_end(row, &group.each, members));
                }
                continue;
            }
            // The nodes of members that have left an elastic attempt are not recorded.
            for group in workload.elastic_groups(attempt) {
                rows.values().for_each(|row| self.add_recent_end(*row, &group.placement.each, group.growth.into()));
            }
        }
    }

    fn count_staying(&mut self, group: &GroupPlacement, is_new: bool) {
        for (row, members) in on_rows(&self.rows, group) {
            self.uses[row as usize].add(&group.each, members);
            self.uses[row as usize].is_unsettled |= is_new;
        }
    }

    fn add_recent_end(&mut self, row: u32, each: &Resources, members: u64) {
        let node = &self.nodes[row as usize];
        let used = &mut self.uses[row as usize];
        let mut free = self.outlook.on_node(row).clone();
        // Frames don't tell the cpu and memory of other pods from ours, but its GPUs show whether an end is included.
        if each.gpu_milli > 0 && used.rest(node).gpu_milli <= free.all.gpu_milli {
            return;
        }
        used.release(node, &mut free, each, members);
        if free.all != self.outlook.on_node(row).all {
            used.is_unsettled = true;
            self.outlook.set_for(None, row, 0, free);
        }
    }

    /// Frees the capacity of members that will be gone by `end`, or of a claim.
    fn vacate<'g>(
        &mut self,
        target: &TargetCluster<'_>,
        workload: &Workload,
        groups: impl IntoIterator<Item = &'g GroupPlacement>,
        end: Option<UnixMs>,
    ) {
        for group in groups {
            let pods = target.members_of(workload, &group.group);
            for (row, members) in on_rows(&self.rows, group) {
                let free = self.free_after(row, self.outlook.on_node(row), [(group.each, members)]);
                self.outlook.set_for(pods.as_ref(), row, -members.cast_signed(), free);
                let used = &mut self.uses[row as usize];
                used.remove(&group.each, members);
                used.last_end = used.last_end.max(end.map(|end| (end, workload.uid)));
            }
        }
    }

    /// Frees the capacity of a victim that will be gone by `end`, and keeps it from later searches.
    pub(super) fn preempt(&mut self, target: &TargetCluster<'_>, pick: &Pick<'_>, end: Option<UnixMs>) {
        self.candidates.take(pick);
        self.vacate(target, pick.workload, &*pick.members, end);
    }

    /// Returns the workloads on whose declared ends a placement may count. They may run for longer.
    pub(super) fn finishing_on<'s>(
        &'s self,
        assignments: &'s [GroupAssignment],
    ) -> impl Iterator<Item = &'a Workload> + 's {
        let rows = assignments.iter().flat_map(|assignment| assignment.nodes.keys());
        rows.filter_map(|row| self.finishing.get(row)).flatten().copied()
    }

    /// Frees the capacity of a claim, for a search of its own gang.
    pub(super) fn withdraw(&mut self, target: &TargetCluster<'_>, gang: &Workload, placement: &[GroupPlacement]) {
        self.candidates.skip_claim(gang.uid);
        self.vacate(target, gang, placement, None);
    }

    /// Takes the capacity of a binding or a claim. Returns false if some of it will not be free.
    pub(super) fn occupy(
        &mut self,
        target: &TargetCluster<'_>,
        workload: &Workload,
        placement: &[GroupPlacement],
    ) -> bool {
        let mut fits = true;
        for index in packing_order(placement.iter().map(|group| group.each)) {
            let group = &placement[index];
            self.count_staying(group, true);
            let pods = target.members_of(workload, &group.group);
            for (row, members) in on_rows(&self.rows, group) {
                let mut free = self.outlook.on_node(row).clone();
                fits &= free.members(&group.each) >= members;
                free.take_at_most(&group.each, members);
                self.outlook.set_for(pods.as_ref(), row, members.cast_signed(), free);
            }
        }
        fits
    }

    /// Returns what is free on a node without some of its staying members, if `before` is free with them.
    pub(super) fn free_after(
        &self,
        row: u32,
        before: &FreeResources,
        gone: impl IntoIterator<Item = (Resources, u64)>,
    ) -> FreeResources {
        let mut used = self.uses[row as usize];
        let mut free = before.clone();
        for (each, members) in gone {
            used.remove(&each, members);
            used.release(&self.nodes[row as usize], &mut free, &each, members);
        }
        free
    }

    /// Returns true if the victims of a claim are gone, and nothing else is ending on its nodes.
    fn awaits_only_frame(&self, state: &State, claim: &Claim) -> bool {
        let mut victims = claim.victims.iter().filter_map(|uid| state.workload_by_uid(*uid)?.live_attempt());
        let mut rows = claim.placement.iter().flat_map(|group| on_rows(&self.rows, group));
        !claim.victims.is_empty()
            && victims.all(|attempt| attempt.ending().next().is_none())
            && rows.all(|(row, _)| self.last_end(row).is_none())
    }

    /// Returns the last pending end on a node, and its workload.
    pub(super) fn last_end(&self, row: u32) -> Option<(UnixMs, Uid)> {
        self.uses[row as usize].last_end
    }

    /// Returns true if some of a node's capacity is neither free now nor held by a live attempt.
    pub(super) fn is_unsettled(&self, row: u32) -> bool {
        self.uses[row as usize].is_unsettled
    }

    /// Returns the GPUs that will be free, in thousandths.
    pub(super) fn free_gpus(&self) -> u64 {
        gpus_of(&self.outlook)
    }

    fn without_borrowers(&self) -> FreeCapacity {
        let pools = &self.candidates.pools;
        let nodes = (0u32..).zip(self.nodes).map(|(row, node)| {
            let borrowed = self.candidates.on_node(row).filter(|(candidate, _)| match candidate.kind {
                Kind::Claim => candidate.is_slow_claim && pools[candidate.pool].will_borrow,
                Kind::Member | Kind::Attempt => pools[candidate.pool].borrows,
            });
            let free = free_after_attempts(node).map(|whole| {
                let free = self.free_after(
                    row,
                    self.outlook.on_node(row),
                    borrowed.map(|(_, share)| (share.each, share.members)),
                );
                FreeResources {
                    all: Resources { gpu_milli: free.all.gpu_milli, ..whole.all },
                    shares: free.shares,
                    ..whole
                }
            });
            NewNode { sku: self.outlook.sku(row), profile: self.outlook.profile(row), free, activity: 0 }
        });
        FreeCapacity::new(nodes)
    }
}

/// Returns the declared end of an attempt that could be preempted, but would not be gone any sooner.
fn ends_in_time(
    context: PlanContext<'_>,
    ledger: &Ledger<'_>,
    workload: &Workload,
    attempt: &Attempt,
) -> Option<UnixMs> {
    let end = workload.ends_within_grace_period(attempt, context.now)?;
    let may_be_victim = !attempt.decision.bypassed.is_empty()
        || ledger.borrows(&workload.pool)
        || context.state.pools.spec(&workload.pool).is_some_and(PoolSpec::gives_way_within);
    (may_be_victim && attempt.stop.is_none() && workload.spec.preemptible == Preemptible::Yes).then_some(end)
}

fn gpus_of(capacity: &FreeCapacity) -> u64 {
    capacity.by_node().map(|(_, free)| free.gpu_milli).sum()
}

/// Returns by when the ending members of an attempt will be gone, if it has any and they are not long overdue.
pub(super) fn expected_exit(workload: &Workload, attempt: &Attempt, now: UnixMs) -> Option<UnixMs> {
    let end = |not_before| match attempt.stop {
        Some(_) => workload.stopped_by(attempt, not_before),
        None => workload.shrunk_by(attempt, not_before),
    };
    let long_ago = UnixMs(now.0.saturating_sub(OVERDUE_MS));
    let is_overdue = || now.0 > OVERDUE_MS && end(long_ago) == long_ago;
    (attempt.ending().next().is_some() && !attempt.is_unconfirmed() && !is_overdue()).then(|| end(now))
}
