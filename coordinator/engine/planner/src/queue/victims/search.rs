//! The greedy search for victims. It makes room for one member after the other, each on the node where that costs
//! least. Then it adds victims for the gang's quota, and spares those that are not needed, the most expensive first.
//!
//! Pools give up only what they have borrowed. If that runs out, other orders of the nodes are tried.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use protocol::ids::{PoolName, UnixMs};
use protocol::pool::{Amounts, Resource};
use protocol::resources::Resources;
use protocol::workload::GroupNeed;
use smallvec::SmallVec;

use super::candidates::{Cost, Kind, ModelSet};
use super::domains;
use super::places::places_among;
use super::scope::{Offer, Offers, Scope, Tier, was_preempted, yielded_in_vain};
use super::selection::{Pick, Selection};
use super::trial::{Trial, freed_by};
use crate::commands::PreemptionBasis;
use crate::level::Level;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::fit::{GroupAssignment, GroupShape, packing_order};
use crate::queue::candidates::would_hold;
use crate::queue::reservations::ReservationAccess;
use crate::queue::survey::Survey;
use crate::quota::reclaim::Rights;
use crate::state::Workload;
use crate::state::usage::holds_any;

/// How many nodes beyond the size of a group are compared at a time: those of the cheapest candidates.
const SAMPLED_NODES: usize = 64;
/// How many network domains with enough victims are compared.
const COMPARED_DOMAINS: usize = 3;

/// A search for one form of a gang in one cluster.
pub(in crate::queue) struct Query<'q, 'a> {
    pub(in crate::queue) rights: &'q Rights<'q>,
    /// `None` if nothing may be preempted.
    pub(in crate::queue) scope: Option<Scope<'q>>,
    /// The workload of `gang`: that with the rights, or one that moves for it.
    pub(in crate::queue) owner: &'q Workload,
    pub(in crate::queue) gang: &'q [GroupNeed],
    pub(in crate::queue) access: &'q ReservationAccess,
    /// The cluster, and its index.
    pub(in crate::queue) target: &'q TargetCluster<'a>,
    pub(in crate::queue) cluster: usize,
}

/// Victims that let a gang start, and the nodes on which it does.
#[derive(Clone)]
pub(in crate::queue) struct VictimSet<'a> {
    pub(in crate::queue) cluster: usize,
    pub(in crate::queue) victims: Vec<Pick<'a>>,
    pub(in crate::queue) assignments: Vec<GroupAssignment>,
    pub(in crate::queue) basis: PreemptionBasis,
}

impl VictimSet<'_> {
    /// Returns the set that loses least. `tie` orders those that lose as much.
    ///
    /// Lost work decides which pool pays, and that pool's priorities then decide where.
    pub(in crate::queue) fn cheapest<T: Ord>(sets: Vec<Self>, tie: impl Fn(&Self) -> T) -> Option<Self> {
        let class = |set: &Self| {
            let Offer { tier, cost, .. } = set.worst()?.offer;
            Some((tier, cost.has_turn, cost.is_busy, cost.ahead))
        };
        let pool = |set: &Self| set.worst().map(|worst| worst.workload.pool.clone());
        let least = sets.iter().min_by_key(|set| (class(set), set.lost_work(), tie(set)))?;
        let wanted = (class(least), pool(least));
        let priority = |set: &Self| set.worst().map(|worst| worst.workload.spec.priority);
        let of_pool = sets.into_iter().filter(|set| (class(set), pool(set)) == wanted);
        of_pool.min_by_key(|set| (priority(set), set.lost_work(), tie(set)))
    }

    fn worst(&self) -> Option<&Pick<'_>> {
        self.victims.iter().max_by_key(|pick| pick.offer)
    }

    /// Returns the work that the victims lose, in thousandths of a GPU times ms.
    pub(in crate::queue) fn lost_work(&self) -> u128 {
        self.victims.iter().map(|pick| u128::from(pick.lost_work())).sum()
    }

    /// Returns when the last victim reaches its minimum run time, if that is still to come.
    pub(in crate::queue) fn protected_until(&self) -> Option<UnixMs> {
        self.victims.iter().filter_map(Pick::protected_until).max()
    }
}

/// The reason why a search found nothing.
enum Failure {
    Capacity,
    /// Another order of the nodes would not help.
    Quota,
}

/// The order in which victims are taken.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Strategy {
    CheapestNodes,
    /// The nodes that take least of what pools have borrowed.
    SmallestVictims,
    /// A pool's last victim may be of any size.
    LargestVictims,
    /// Without regard to nodes: a pod rule may wait for a victim anywhere.
    OneByOne,
}

/// The price of room for one more member on a node: the worst tier, the strategy's own measure, the most expensive
/// victim, all lost work, and the number of victims.
type Price = (Tier, u64, Option<Cost>, u64, usize);

/// Candidates on a node, each with what one of its members frees and their number.
type OnNode = SmallVec<[(Offer, Resources, u64); 8]>;

struct Search<'s, 'a> {
    query: &'s Query<'s, 'a>,
    offers: &'s Offers,
    strategy: Strategy,
    trial: Trial<'s, 'a>,
    selection: Selection<'s, 'a>,
}

impl<'a> Query<'_, 'a> {
    /// Returns a cheap set of victims that lets the gang start, and adds the effort to `work`.
    pub(in crate::queue) fn run(
        &self,
        surveys: &mut BTreeMap<usize, Survey<'a>>,
        work: &mut usize,
    ) -> Option<VictimSet<'a>> {
        let mut survey = surveys.remove(&self.cluster)?;
        let shapes = self.target.shapes(self.gang, ModelOrder::InOrder, Some(self.owner));
        // A pod rule may wait for a victim on any node.
        let may_use_any = shapes.iter().any(|shape| shape.each.gpu_milli == 0 || shape.filters.is_some());
        let models = if may_use_any { ModelSet::ALL } else { ModelSet::of(shapes.iter().flat_map(GroupShape::models)) };
        let offers = self.offers(&survey, models, work);
        if self.scope.is_some() && self.gang.iter().any(GroupNeed::requires_domains) {
            *work += self.target.nodes().len() / 8;
        }
        let forms = domains::forms(shapes, &survey, &offers, self.access, self.target);
        let sets = forms.iter().filter_map(|shapes| self.search((&mut survey, surveys), &offers, shapes, work).ok());
        let best = VictimSet::cheapest(sets.take(COMPARED_DOMAINS).collect(), |_| ());
        surveys.insert(self.cluster, survey);
        best
    }

    /// Returns victims in any surveyed cluster that give the gang quota for `held`, if there are enough.
    pub(in crate::queue) fn for_quota(
        &self,
        held: &Amounts,
        surveys: &mut BTreeMap<usize, Survey<'a>>,
        work: &mut usize,
    ) -> Option<Vec<Pick<'a>>> {
        let mut survey = surveys.remove(&self.cluster)?;
        let victims = {
            let mut search = Search {
                query: self,
                offers: &Offers::default(),
                strategy: Strategy::OneByOne,
                trial: Trial::new(&mut survey, self.target, &[], self.access),
                selection: Selection::new(self.rights),
            };
            let has_quota = search.free_quota(held, surveys);
            for index in (0..search.selection.picks.len()).rev().filter(|_| has_quota) {
                search.spare(index, true);
                if search.lacking(held).is_some() {
                    search.spare(index, false);
                }
            }
            *work += search.trial.work;
            search.selection.into_victims().filter(|_| has_quota)
        };
        surveys.insert(self.cluster, survey);
        victims
    }

    /// Tries one strategy after the other. `others` are the surveys of the other clusters.
    fn search(
        &self,
        (survey, others): (&mut Survey<'a>, &BTreeMap<usize, Survey<'a>>),
        offers: &Offers,
        shapes: &[GroupShape],
        work: &mut usize,
    ) -> Result<VictimSet<'a>, Failure> {
        let mut found = Err(Failure::Capacity);
        let mut was_hindered = false;
        for strategy in
            [Strategy::CheapestNodes, Strategy::SmallestVictims, Strategy::LargestVictims, Strategy::OneByOne]
        {
            let is_useful = match strategy {
                Strategy::CheapestNodes => true,
                Strategy::OneByOne => !offers.in_order.is_empty() && shapes.iter().any(|shape| shape.filters.is_some()),
                _ => was_hindered,
            };
            if !is_useful || !matches!(found, Err(Failure::Capacity)) {
                continue;
            }
            let trial = Trial::new(survey, self.target, shapes, self.access);
            let mut search = Search { query: self, offers, strategy, trial, selection: Selection::new(self.rights) };
            search.selection.merges_members = strategy == Strategy::LargestVictims;
            let assignments = search.run(others);
            *work += search.trial.work;
            was_hindered |= search.selection.was_hindered || assignments.is_ok();
            found = assignments.and_then(|assignments| {
                let victims = search.selection.into_victims().ok_or(Failure::Capacity)?;
                Ok(VictimSet { cluster: self.cluster, victims, assignments, basis: self.rights.basis })
            });
        }
        found
    }

    fn offers(&self, survey: &Survey<'_>, models: ModelSet, work: &mut usize) -> Offers {
        let Some(scope) = self.scope else { return Offers::default() };
        let candidates = &survey.candidates;
        *work += if scope.other_pools {
            candidates.all.len() / 64 + candidates.pools.len() / 4
        } else {
            candidates.all.len() / 256
        };
        *work += if scope.overtakes { candidates.slow_claims.len() / 4 } else { 0 };
        Offers::new(candidates, self.rights, scope, models)
    }
}

impl<'s, 'a> Search<'s, 'a> {
    fn run(&mut self, others: &BTreeMap<usize, Survey<'a>>) -> Result<Vec<GroupAssignment>, Failure> {
        if self.strategy == Strategy::OneByOne {
            self.take_one_by_one();
        } else {
            let order = packing_order(self.query.gang.iter().map(|group| group.each));
            for (placed, group) in order.iter().enumerate() {
                self.make_room(*group, &order[..=placed]);
                if !self.trial.has_room(*group) {
                    return Err(Failure::Capacity);
                }
            }
        }
        let mut assignments = self.trial.fit_all().ok_or(Failure::Capacity)?;
        if !self.free_quota(&would_hold(self.query.target, self.query.gang, &assignments), others) {
            return Err(Failure::Quota);
        }
        for kind in [Kind::Attempt, Kind::Member, Kind::Claim] {
            let picks = &self.selection.picks;
            let ending = self.selection.ending();
            let is_optional =
                |pick: &Pick<'_>| pick.kind() == kind && !(kind == Kind::Member && ending.contains(&pick.workload.uid));
            let mut optional: Vec<usize> = (0..picks.len()).filter(|index| is_optional(&picks[*index])).collect();
            optional.sort_by_key(|index| Reverse(picks[*index].offer));
            for index in optional {
                assignments = self.fit_without(index).unwrap_or(assignments);
            }
        }
        Ok(assignments)
    }

    /// Adds victims for members of `group` until `groups` fit, or no node can take another.
    fn make_room(&mut self, group: usize, groups: &[usize]) {
        let batch = match self.strategy {
            Strategy::CheapestNodes => SAMPLED_NODES + self.query.gang[group].count as usize,
            _ => usize::MAX,
        };
        let mut unseen = &self.offers.in_order[..];
        let mut seen = BTreeSet::new();
        let mut nodes: BinaryHeap<Reverse<(Price, u32)>> = BinaryHeap::new();
        let mut fits = self.trial.fit(groups).is_some();
        while !fits {
            while let [next, rest @ ..] = unseen {
                let candidate = &self.trial.survey.candidates.all[*next as usize];
                let Some(offer) = self.offers.of(candidate) else { return };
                if nodes.len() >= batch && nodes.peek().is_some_and(|Reverse(((tier, ..), _))| *tier <= offer.tier) {
                    break;
                }
                unseen = rest;
                let each = &self.query.gang[group].each;
                let may_help = |row: &u32| {
                    offer.frees_gpus || each.gpu_milli <= self.trial.survey.outlook.on_node(*row).all.gpu_milli
                };
                let rows =
                    candidate.shares.iter().map(|share| share.row).filter(may_help).filter(|row| seen.insert(*row));
                nodes.extend(rows.filter_map(|row| Some(Reverse((self.price(group, row)?.0, row)))));
            }
            let Some(Reverse((_, row))) = nodes.pop() else { break };
            if self.take_node(group, row) {
                nodes.extend(self.price(group, row).map(|(price, _)| Reverse((price, row))));
                fits = self.trial.fit(groups).is_some();
            }
        }
        self.trial.work += seen.len();
    }

    /// Returns the unselected candidates on a node, in the order of the strategy.
    fn on_node(&self, row: u32) -> OnNode {
        let candidates = &self.trial.survey.candidates;
        let left = candidates
            .on_node(row)
            .filter(|(candidate, _)| !self.selection.contains(self.query.cluster, candidate.index));
        let offers = left.filter_map(|(candidate, share)| {
            self.offers.of(candidate).map(|offer| (offer, freed_by(share.each, offer.frees_gpus), share.members))
        });
        let mut offers: OnNode = offers.collect();
        offers.sort_unstable_by_key(|(offer, ..)| (offer.tier, self.measure([offer].into_iter()), *offer));
        offers
    }

    /// Returns the strategy's measure of some victims. The lowest is best.
    fn measure<'o>(&self, victims: impl Iterator<Item = &'o Offer>) -> u64 {
        let sizes = victims.map(|offer| {
            let total = self.trial.survey.candidates.all[offer.candidate].total;
            if self.query.rights.needs.of(&Resource::Gpu) > 0 { total.gpu_milli } else { total.cpu_milli }
        });
        match self.strategy {
            Strategy::SmallestVictims => sizes.sum(),
            Strategy::LargestVictims => u64::MAX - sizes.max().unwrap_or(0),
            Strategy::CheapestNodes | Strategy::OneByOne => 0,
        }
    }

    /// Returns the victims that make room for one more member on a node, if any do, with their price.
    fn price(&self, group: usize, row: u32) -> Option<(Price, OnNode)> {
        let before = self.trial.members_on(group, row, []);
        if before >= self.trial.admitted(group, row) {
            return None;
        }
        let suffice = |victims: &[(Offer, Resources, u64)], spared: Option<usize>| {
            let gone = victims.iter().filter(|(offer, ..)| Some(offer.candidate) != spared);
            self.trial.members_on(group, row, gone.map(|(_, each, members)| (*each, *members))) > before
        };
        let mut victims = Some(self.on_node(row)).filter(|all| suffice(all, None))?;
        victims.truncate((1..victims.len()).find(|count| suffice(&victims[..*count], None)).unwrap_or(victims.len()));
        for (offer, ..) in victims.clone().iter().rev().skip(1) {
            if suffice(&victims, Some(offer.candidate)) {
                victims.retain(|(other, ..)| other.candidate != offer.candidate);
            }
        }
        let offers = || victims.iter().map(|(offer, ..)| offer);
        let worst = offers().max()?;
        // A workload that is moved loses nothing but work.
        let cost = Some(worst.cost).filter(|_| !self.query.rights.moves);
        let work = offers().map(|offer| offer.cost.work).fold(0, u64::saturating_add);
        Some(((worst.tier, self.measure(offers()), cost, work, victims.len()), victims))
    }

    /// Selects victims that make room for one more member on a node. Returns false if the rights allow none.
    fn take_node(&mut self, group: usize, row: u32) -> bool {
        let Some((_, cheapest)) = self.price(group, row) else { return false };
        let before = self.trial.members_on(group, row, []);
        let selected = self.selection.picks.len();
        for (offer, ..) in cheapest.into_iter().chain(self.on_node(row)) {
            if self.push(offer) && self.trial.members_on(group, row, []) > before {
                return true;
            }
        }
        for index in (selected..self.selection.picks.len()).rev() {
            self.trial.set(index, &self.selection.picks[index], false);
            self.selection.pop();
        }
        false
    }

    fn take_one_by_one(&mut self) {
        for index in &self.offers.in_order {
            let offer = self.offers.of(&self.trial.survey.candidates.all[*index as usize]);
            if offer.is_some_and(|offer| self.push(offer))
                && self.selection.picks.len().is_power_of_two()
                && self.trial.fit_all().is_some()
            {
                return;
            }
        }
    }

    /// Selects a victim in the gang's cluster. Returns false if that is not allowed.
    fn push(&mut self, offer: Offer) -> bool {
        self.trial.work += 1;
        let Some(index) = self.selection.push(self.query.cluster, &self.trial.survey.candidates, offer) else {
            return false;
        };
        self.trial.set(index, &self.selection.picks[index], true);
        true
    }

    /// Returns a pool and a resource of which the gang lacks quota despite the victims so far. Without a pool, any
    /// victim helps: STATIC reservations leave too little.
    fn lacking<'m>(&self, held: &'m Amounts) -> Option<(Option<&'s PoolName>, &'m Resource)> {
        let Query { rights, scope, .. } = *self.query;
        if scope.is_some_and(|scope| scope.ignores_quota) {
            return None;
        }
        let released = &self.selection.released;
        let may_replace = rights.state.level >= Level(7) && scope.is_some_and(|scope| !scope.other_pools);
        let entitlement = rights.exceeded_entitlement(held, released, may_replace);
        let of_pool =
            entitlement.map(|resource| (&rights.by.pool, resource)).or_else(|| rights.exceeded_limit(held, released));
        let of_fleet = || Some((None, rights.ledger.static_shortage(&rights.by.pool, held, released)?));
        of_pool.map(|(pool, resource)| (Some(pool), resource)).or_else(of_fleet)
    }

    /// Adds victims in any surveyed cluster until the gang has quota. Returns false if there are too few.
    fn free_quota(&mut self, held: &Amounts, others: &BTreeMap<usize, Survey<'a>>) -> bool {
        if self.lacking(held).is_none() {
            return true;
        }
        // Moved workloads keep their quota.
        if self.query.rights.moves {
            return false;
        }
        let mut offers = vec![];
        for (cluster, survey) in others.iter().chain([(&self.query.cluster, &*self.trial.survey)]) {
            let there = self.query.offers(survey, ModelSet::ALL, &mut self.trial.work);
            let candidates = there.in_order.iter().map(|index| &survey.candidates.all[*index as usize]);
            offers.extend(
                candidates
                    .filter_map(|candidate| there.of(candidate))
                    .filter(|offer| offer.frees_gpus)
                    .map(|offer| (offer, *cluster)),
            );
        }
        self.trial.work += offers.len() / 4;
        // Quota is the same in all clusters, so a pool's priorities apply across them.
        let survey_of = |cluster| others.get(cluster).unwrap_or(self.trial.survey);
        let candidates = offers.iter().map(|(offer, cluster)| &survey_of(cluster).candidates.all[offer.candidate]);
        let places = places_among(&Vec::from_iter(candidates));
        offers.iter_mut().zip(places).for_each(|((offer, _), place)| offer.cost.place = place);
        offers.sort_unstable();
        let pools = &self.query.rights.state.pools;
        while let Some((pool, resource)) = self.lacking(held) {
            // A job that ends only for the entitlement may borrow again at once, and the gang may then be preempted for
            // that. Two pools would repeat this for ever.
            let Query { rights, scope, .. } = *self.query;
            let may_repeat = scope.is_some_and(|scope| scope.other_pools)
                && pool.is_some()
                && was_preempted(rights.by)
                && rights.exceeded_limit(held, &self.selection.released).is_none();
            let is_freed = offers.iter().any(|(offer, cluster)| {
                let other = others.get(cluster);
                let candidate = &other.unwrap_or(self.trial.survey).candidates.all[offer.candidate];
                let helps =
                    pools.with_ancestors(&candidate.workload.pool).any(|above| pool.is_none_or(|pool| above == pool))
                        && holds_any(&candidate.members, resource)
                        && !(may_repeat && yielded_in_vain(candidate.workload));
                let is_added = helps
                    && match other {
                        Some(survey) => self.selection.push(*cluster, &survey.candidates, *offer).is_some(),
                        None => self.push(*offer),
                    };
                is_added && self.lacking(held) != Some((pool, resource))
            });
            if !is_freed {
                return false;
            }
        }
        true
    }

    /// Spares a victim and returns where the gang then starts, unless the gang needs it.
    fn fit_without(&mut self, index: usize) -> Option<Vec<GroupAssignment>> {
        self.spare(index, true);
        let Query { rights, target, gang, .. } = *self.query;
        let found = self.lacking(&rights.needs).is_none().then(|| self.trial.fit_all()).flatten();
        let found = found.filter(|assignments| self.lacking(&would_hold(target, gang, assignments)).is_none());
        if found.is_none() {
            self.spare(index, false);
        }
        found
    }

    fn spare(&mut self, index: usize, is_spared: bool) {
        self.selection.spare(index, is_spared);
        let pick = &self.selection.picks[index];
        if pick.cluster == self.query.cluster {
            self.trial.set(index, pick, !is_spared);
        }
    }
}
