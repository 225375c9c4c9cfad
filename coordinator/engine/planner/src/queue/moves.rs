//! Finds the workloads that a `consolidation` moves, and their new nodes.
//!
//! A moved workload gets free capacity in its cluster, or else in another. A full fleet has none. If other pools borrow,
//! the gang then reclaims what it is owed on the nodes to which the workloads move. Otherwise one small, entitled job on
//! each node would keep it from its entitlement for as long as those run.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use protocol::control::GroupPlacement;
use protocol::pool::Resource;
use protocol::workload::GroupNeed;

use super::PlanContext;
use super::candidates::would_hold;
use super::consolidation::Consolidation;
use super::request::PlacementRequest;
use super::reservations::ReservationAccess;
use super::step::Step;
use super::survey::Survey;
use super::victims::{Pick, Query, Scope, VictimSet};
use crate::level::Level;
use crate::placement::architecture::keep_architecture;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::evaluation::placements;
use crate::placement::fit::{BestFit, Fit, GroupAssignment, fit};
use crate::placement::free_capacity::FreeCapacity;
use crate::placement::gpu_taints::keep_off_gpu_nodes;
use crate::placement::obstacles::obstacle_to_cluster;
use crate::quota::reclaim::{Released, Rights};
use crate::requirements::Requirements;
use crate::state::Workload;
use crate::state::attained_service::size_of_gang;

/// How many sets of nodes are tried in a cluster. Each is without a workload that could not be moved before.
const TRIES: usize = 4;

/// The new place of a moved workload.
pub(super) struct Destination<'a> {
    pub(super) workload: &'a Workload,
    /// The index of the cluster.
    pub(super) cluster: usize,
    pub(super) placement: Vec<GroupPlacement>,
}

/// A way to make room for a gang in one cluster.
pub(super) struct Moves<'a> {
    /// The victims are the borrowers, and then the moved workloads.
    pub(super) set: VictimSet<'a>,
    pub(super) destinations: Vec<Destination<'a>>,
    /// The last borrowers, which end only for the gang's quota.
    for_quota: Vec<Pick<'a>>,
}

impl<'a> Moves<'a> {
    pub(super) fn borrowers(&self) -> &[Pick<'a>] {
        &self.set.victims[..self.set.victims.len() - self.destinations.len()]
    }

    pub(super) fn moved(&self) -> &[Pick<'a>] {
        &self.set.victims[self.borrowers().len()..]
    }

    /// Returns true if some victims don't move.
    pub(super) fn reclaims(&self) -> bool {
        !self.borrowers().is_empty()
    }

    /// Returns a key that orders the moves of different clusters, the least disruptive first.
    fn loss(&self) -> impl Ord + use<> {
        let leaves_cluster = self.destinations.iter().any(|destination| destination.cluster != self.set.cluster);
        (self.reclaims(), leaves_cluster, self.set.lost_work())
    }
}

/// A search for destinations. It changes the surveys and the ledger, which are restored afterwards.
struct MoveSearch<'s, 'a> {
    request: &'s PlacementRequest<'a>,
    access: ReservationAccess,
    reclaims: bool,
    borrowers: Vec<Pick<'a>>,
    /// The changed surveys as they were before.
    surveys: BTreeMap<usize, Survey<'a>>,
}

impl<'a> Consolidation<'_, 'a> {
    /// Returns the moves for a gang that lose least, in any cluster.
    pub(super) fn cheapest_moves(&mut self, request: &PlacementRequest<'a>) -> Option<Moves<'a>> {
        let in_fleet = self.cycle.placer.targets.values().map(free_gpus).sum();
        let found =
            (0..self.cycle.placer.targets.len()).filter_map(|cluster| self.moves_in(cluster, request, in_fleet));
        found.min_by_key(Moves::loss)
    }

    fn moves_in(&mut self, cluster: usize, request: &PlacementRequest<'a>, free_in_fleet: u64) -> Option<Moves<'a>> {
        let uses_gpus = request.class.total.gpu_milli > 0;
        let size = size_of_gang(&request.gang);
        let target = Some(self.cycle.placer.targets.at(cluster)).filter(|target| request.permits(target))?;
        let free = if uses_gpus { free_in_fleet } else { target.initially_free().of(&Resource::Cpu) };
        let free_elsewhere = free_in_fleet - free_gpus(target);
        // Moved workloads take as much as they free: there must be enough capacity for the gang, only not on whole nodes.
        if free >= size
            && let Some(moves) = self.search_moves(cluster, request, false)
        {
            return Some(moves);
        }
        // A gang with an earmark has victims already.
        let may_reclaim = self.cycle.context.state.level >= Level(7)
            && uses_gpus
            && !self.cycle.earmarks.all.contains_key(&request.workload.uid)
            && self.cycle.ledger.has_borrowers();
        may_reclaim.then(|| self.search().survey(cluster))?;
        let gpus = self.surveys.all.get(&cluster)?.reclaimable_gpus;
        (gpus + free_elsewhere >= size).then(|| self.search_moves(cluster, request, true))?
    }

    fn search_moves(&mut self, cluster: usize, request: &PlacementRequest<'a>, reclaims: bool) -> Option<Moves<'a>> {
        self.search().survey_fleet();
        // The quota depends on the borrowers, which are not known yet.
        let scope = Some(Scope { other_pools: true, ignores_quota: reclaims, ..Scope::default() });
        let mut immovable = vec![];
        let mut moves = None;
        while moves.is_none() && immovable.len() < TRIES && (immovable.is_empty() || self.has_budget()) {
            let found = self.avoiding(request, |step| {
                step.search().cheapest_victims(request, &[cluster], scope, &request.access, true)
            });
            let Some(set) = found.filter(|set| !set.victims.is_empty()) else { break };
            match self.try_moves(request, set.clone(), reclaims, &[]) {
                Ok(found) if found.for_quota.is_empty() => moves = Some(found),
                // Try again with the victims for quota preempted first: moved workloads may fit on their nodes.
                Ok(found) => {
                    let again = self.try_moves(request, set, reclaims, &found.for_quota);
                    moves = std::iter::once(found).chain(again).min_by_key(|moves| moves.borrowers().len());
                }
                Err(Some(pick)) => {
                    self.surveys.all.get_mut(&cluster)?.candidates.skip(&pick);
                    immovable.push(pick);
                }
                Err(None) => break,
            }
        }
        let survey = self.surveys.all.get_mut(&cluster)?;
        immovable.iter().for_each(|pick| survey.candidates.offer_again(pick));
        moves
    }

    /// Finds destinations for the victims on a gang's nodes, once the borrowers `ending` are gone too. The error has the
    /// victim for which there is none, if any.
    fn try_moves(
        &mut self,
        request: &PlacementRequest<'a>,
        mut set: VictimSet<'a>,
        reclaims: bool,
        ending: &[Pick<'a>],
    ) -> Result<Moves<'a>, Option<Box<Pick<'a>>>> {
        let cluster = set.cluster;
        let target = self.cycle.placer.targets.at(cluster);
        let survey = self.surveys.all.get_mut(&cluster).ok_or(None)?;
        let mut search = MoveSearch {
            request,
            // The gang gives up its reservation.
            access: self.cycle.reservations.access(Some(&request.class.pool), None),
            reclaims,
            borrowers: vec![],
            surveys: [(cluster, survey.clone())].into(),
        };
        self.surveys.work += target.nodes().len();
        set.victims.iter().for_each(|pick| survey.preempt(target, pick, None));
        survey.occupy(target, request.workload, &placements(target, &request.gang, &set.assignments));
        let mut moved = vec![];
        for pick in std::mem::take(&mut set.victims) {
            if reclaims && self.is_borrowed_from(request, &pick) {
                self.cycle.ledger.preempt(&pick.workload.pool, &pick.held);
                search.borrowers.push(pick);
            } else {
                moved.push(pick);
            }
        }
        self.add_borrowers(&mut search, ending.to_vec());
        moved.sort_by_key(|pick| {
            Reverse(pick.members.iter().map(|group| (group.each.gpu_milli, group.each.cpu_milli)).max())
        });
        let destinations: Vec<_> = moved.iter().map_while(|pick| self.destination(&mut search, pick)).collect();
        let for_room = search.borrowers.len();
        let is_complete = destinations.len() == moved.len() && (!reclaims || self.reclaim_quota(&mut search, &set));
        search.borrowers.iter().for_each(|pick| self.cycle.ledger.spare(&pick.workload.pool, &pick.held));
        self.surveys.all.extend(search.surveys);
        if !is_complete {
            return Err(moved.into_iter().nth(destinations.len()).map(Box::new));
        }
        let for_quota = search.borrowers[for_room..].to_vec();
        set.victims = search.borrowers.into_iter().chain(moved).collect();
        Ok(Moves { set, destinations, for_quota })
    }

    /// Adds borrowers until a gang has quota on its nodes. Free GPUs don't give it any under a limit or beside a STATIC
    /// reservation. Returns false if there are too few.
    fn reclaim_quota(&mut self, search: &mut MoveSearch<'_, 'a>, set: &VictimSet<'a>) -> bool {
        let PlanContext { state, now } = self.cycle.context;
        let PlacementRequest { workload: owner, gang, .. } = search.request;
        let cluster = set.cluster;
        let target = self.cycle.placer.targets.at(cluster);
        let rights = &Rights::new(state, &self.cycle.ledger, owner, false, now);
        let scope = Some(Scope { other_pools: true, only_attempts: true, ..Scope::default() });
        let query = Query { rights, scope, owner, gang, access: &search.access, target, cluster };
        let held = would_hold(target, gang, &set.assignments);
        let victims = query.for_quota(&held, &mut self.surveys.all, &mut self.surveys.work);
        victims.is_some_and(|victims| self.add_borrowers(search, victims))
    }

    /// Counts on the end of borrowers. Returns false if one has not reached its minimum run time.
    fn add_borrowers(&mut self, search: &mut MoveSearch<'_, 'a>, victims: Vec<Pick<'a>>) -> bool {
        if victims.iter().any(|victim| victim.protected_until().is_some()) {
            return false;
        }
        for victim in victims {
            if let Some(survey) = self.surveys.all.get_mut(&victim.cluster) {
                search.surveys.entry(victim.cluster).or_insert_with(|| survey.clone());
                survey.preempt(self.cycle.placer.targets.at(victim.cluster), &victim, None);
            }
            self.cycle.ledger.preempt(&victim.workload.pool, &victim.held);
            search.borrowers.push(victim);
        }
        true
    }

    fn is_borrowed_from(&self, request: &PlacementRequest<'a>, pick: &Pick<'a>) -> bool {
        let PlanContext { state, now } = self.cycle.context;
        let rights = Rights::new(state, &self.cycle.ledger, request.workload, false, now);
        pick.workload.pool != request.class.pool
            && rights.reason(pick.workload, Released::nothing()).is_some_and(|reason| rights.frees_gpus(&reason))
    }

    /// Places a moved workload beside the gang and those that were placed before.
    fn destination(&mut self, search: &mut MoveSearch<'_, 'a>, pick: &Pick<'a>) -> Option<Destination<'a>> {
        let Pick { workload, cluster: own, .. } = *pick;
        let gang = as_placed(self.cycle.placer.targets.at_mut(own), pick);
        let mut avoids = workload.avoids(self.cycle.context.now);
        self.cycle.inputs.quarantines.add_to(&mut avoids, workload);
        let others = (0..self.cycle.placer.targets.len()).filter(|cluster| *cluster != own);
        let places = std::iter::once(own).chain(others).map(|cluster| (cluster, false));
        let (cluster, assignments) =
            places.chain(search.reclaims.then_some((own, true))).find_map(|(cluster, reclaims)| {
                self.cycle.placer.targets.at_mut(cluster).avoid(&avoids);
                let assignments = match reclaims {
                    true => self.reclaim_for(search, pick, &gang),
                    false if cluster != own && !self.may_change_cluster(pick, &gang, cluster) => None,
                    false => self.fit_on_outlook(cluster, workload, &gang, &search.access),
                };
                self.cycle.placer.targets.at_mut(cluster).avoid_nothing(None);
                let assignments = assignments?;
                let is_certain = self.surveys.all.get(&cluster)?.finishing_on(&assignments).next().is_none();
                is_certain.then_some((cluster, assignments))
            })?;
        let target = self.cycle.placer.targets.at(cluster);
        let placement = placements(target, &gang, &assignments);
        let survey = self.surveys.all.get_mut(&cluster)?;
        search.surveys.entry(cluster).or_insert_with(|| survey.clone());
        survey.occupy(target, workload, &placement);
        Some(Destination { workload, cluster, placement })
    }

    /// Returns true if another cluster has enough free GPUs for a workload, and is no worse for it than its own.
    fn may_change_cluster(&self, pick: &Pick<'a>, gang: &[GroupNeed], to: usize) -> bool {
        let state = self.cycle.context.state;
        let workload = pick.workload;
        let placement = &workload.spec.placement;
        let [from, to] = [pick.cluster, to].map(|cluster| self.cycle.placer.targets.at(cluster));
        let info = &to.cluster.info;
        let is_preferred = || {
            (placement.clusters.prefer.is_empty() || placement.clusters.prefer.contains(&info.name))
                && (placement.regions.prefer.is_empty() || placement.regions.prefer.contains(&info.region))
                && placement.zones.prefer.is_empty()
        };
        let is_as_cheap = |group: &GroupPlacement| {
            let prices = [from, to].map(|target| target.price(target.models().index_of(group.sku.as_ref())));
            // An unknown price may be any.
            prices[1].unwrap_or(u64::MAX) <= prices[0].unwrap_or(u64::MAX)
        };
        let is_followed = || {
            let followers = state.workloads().filter(|other| !other.phase.is_terminal());
            let followed =
                followers.filter_map(|other| Some(other.key.sibling(other.spec.placement.same_cluster_as.as_ref()?)));
            self.followed.get_or_init(|| followed.collect()).contains(&workload.key)
        };
        let is_permitted = |(requirements, framework): (Requirements<'_>, _)| {
            requirements.remote_data(info).0 <= requirements.remote_data(&from.cluster.info).0
                && obstacle_to_cluster(to, &requirements, framework, gang).is_none()
        };
        (1..=free_gpus(to)).contains(&pick.held.of(&Resource::Gpu))
            && from.profiles().has_arm() == to.profiles().has_arm()
            && is_preferred()
            && pick.members.iter().all(is_as_cheap)
            && placement.same_cluster_as.is_none()
            && !is_followed()
            && Requirements::of_workload(state, workload)
                .ok()
                .zip(workload.spec.framework().ok())
                .is_some_and(is_permitted)
    }

    fn fit_on_outlook(
        &mut self,
        cluster: usize,
        workload: &Workload,
        gang: &[GroupNeed],
        access: &ReservationAccess,
    ) -> Option<Vec<GroupAssignment>> {
        let target = self.cycle.placer.targets.at_mut(cluster);
        let shapes = target.shapes(gang, ModelOrder::InOrder, Some(workload));
        let fit_on = |capacity: &mut FreeCapacity| match fit(capacity, access, &shapes, &BestFit) {
            Fit::Fits(assignments, _) => Some(assignments),
            Fit::No | Fit::NotFound => None,
        };
        self.surveys.work += 3 + target.nodes().len() / 256;
        let outlook = &mut self.surveys.all.get_mut(&cluster)?.outlook;
        outlook.set_marks(self.cycle.placer.targets.at(cluster).free_capacity.marks());
        fit_on(outlook)
    }

    /// Adds borrowers that make room for a moved workload in its cluster.
    fn reclaim_for(
        &mut self,
        search: &mut MoveSearch<'_, 'a>,
        pick: &Pick<'a>,
        gang: &[GroupNeed],
    ) -> Option<Vec<GroupAssignment>> {
        let PlanContext { state, now } = self.cycle.context;
        let Pick { workload: owner, cluster, .. } = *pick;
        let target = self.cycle.placer.targets.at(cluster);
        let rights = &Rights::new(state, &self.cycle.ledger, search.request.workload, false, now);
        let scope = Some(Scope { other_pools: true, only_attempts: true, ignores_quota: true, ..Scope::default() });
        let query = Query { rights, scope, owner, gang, access: &search.access, target, cluster };
        let set = query.run(&mut self.surveys.all, &mut self.surveys.work)?;
        self.add_borrowers(search, set.victims).then_some(set.assignments)
    }
}

fn free_gpus(target: &TargetCluster<'_>) -> u64 {
    target.initially_free().of(&Resource::Gpu)
}

/// Returns the gang of a running workload with its present architecture and GPU models, so that its image
/// and its quota still hold.
fn as_placed(target: &mut TargetCluster<'_>, pick: &Pick<'_>) -> Vec<GroupNeed> {
    let mut gang = pick.workload.gang();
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
