//! Turns the result of a search into a preemption with a claim, or into an earmark if its victims are too young.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::ids::{Uid, UnixMs};
use protocol::placement::add;
use protocol::pool::Resource;

use super::candidates::would_hold;
use super::claims::Terms;
use super::proposals::ProposedClaim;
use super::request::PlacementRequest;
use super::search::Search;
use super::turns::length_of_turn;
use super::victims::{Kind, Pick, VictimSet};
use crate::commands::{Preemption, PreemptionBasis, Shrink, Victim};
use crate::placement::evaluation::placements;
use crate::state::Workload;
use crate::state::planner_memory::{Claim, Earmark};

impl<'a> Search<'_, 'a> {
    /// Returns the gangs of other pools that have reserved the nodes of a gang's victims, and had to wait for these. They
    /// have to wait for the gang too. As their backfill it would lose its place at once, and could win it back for ever.
    fn outranked_holders(&self, request: &PlacementRequest<'a>, set: &VictimSet<'a>) -> Vec<Uid> {
        let gang = request.workload;
        let ends_for = |pick: &Pick<'_>, other: Uid| match self.cycle.claims.of(pick.workload.uid) {
            Some(claim) => claim.stored.bypassed.iter().any(|holder| holder.uid == other),
            None => pick.workload.live_attempt().is_some_and(|attempt| attempt.ends_for(other)),
        };
        // A pool that only replaces its work with more of the same must not keep a reserved node from draining.
        let is_replaced = |pick: &Pick<'_>| {
            pick.workload.pool == gang.pool
                && pick.kind() != Kind::Claim
                && !ends_for(pick, gang.uid)
                && (request.class.total.gpu_milli > 0 || pick.held.of(&Resource::Gpu) == 0)
        };
        let won = set.victims.iter().filter(|pick| pick.cluster == set.cluster && !is_replaced(pick));
        let nodes: BTreeSet<_> =
            won.flat_map(|pick| &*pick.members).flat_map(|group| &group.nodes).map(|share| &share.node).collect();
        let target = self.cycle.placer.targets.at(set.cluster);
        set.assignments
            .iter()
            .flat_map(|assignment| assignment.nodes.keys())
            .filter(|row| target.node(**row).is_some_and(|node| nodes.contains(&node.name)))
            .filter_map(|row| {
                self.cycle.reservations.holder_against(target.free_capacity.reserved_for(*row), &request.access)
            })
            .filter(|holder| holder.pool != gang.pool && !set.victims.iter().any(|pick| ends_for(pick, holder.uid)))
            .map(|holder| holder.uid)
            .collect()
    }

    /// Preempts victims, and gives their gang its claim. In a consolidation, the last `moved` victims move. A gang
    /// that continues an earlier attempt or turn has `inherited` its terms.
    pub(super) fn claim(
        &mut self,
        request: &PlacementRequest<'a>,
        set: &VictimSet<'a>,
        moved: usize,
        inherited: Option<Terms>,
    ) {
        let now = self.cycle.context.now;
        let gang = request.workload;
        let outranked = self.outranked_holders(request, set);
        let overtaken = set.victims.iter().filter_map(|pick| self.cycle.claims.of(pick.workload.uid));
        let made_at = overtaken.map(|claim| claim.stored.made_at).min().unwrap_or(now);
        let mut last = self.last_end(set);
        let mut unconfirmed = vec![];
        let mut victims = BTreeSet::new();
        for pick in &set.victims {
            let victim = pick.workload;
            let end = victim
                .live_attempt()
                .map(|attempt| UnixMs(now.0.saturating_add(victim.grace_period_of(attempt, &pick.members).0)));
            if let Some(survey) = self.surveys.all.get_mut(&pick.cluster) {
                survey.preempt(self.cycle.placer.targets.at(pick.cluster), pick, end);
            }
            last = last.max(end.map(|end| (end, victim.uid)));
            match self.cycle.claims.of(victim.uid) {
                Some(overtaken) => victims.extend(&overtaken.stored.victims),
                None => victims.extend([victim.uid]),
            }
            match victim.live_attempt() {
                Some(attempt) => {
                    self.cycle.ledger.preempt(&victim.pool, &pick.held);
                    unconfirmed.push((victim.uid, attempt.sized_by()));
                }
                None => self.cycle.drop_claim(victim.uid),
            }
        }
        unconfirmed.dedup();
        if unconfirmed.is_empty() {
            // No command causes another plan, and the capacity may be free already.
            self.cycle.plan_again_at(now);
        } else {
            self.cycle.decisions.preemptions.push(self.preemption(gang, set, moved));
        }
        let target = self.cycle.placer.targets.at(set.cluster);
        let held = would_hold(target, &request.gang, &set.assignments);
        let mut bypassed = self.cycle.bypassed(request, target, &set.assignments, &held);
        let turn = (set.basis == PreemptionBasis::Turn).then(|| length_of_turn(self.cycle, request));
        // A turn takes only the nodes of gangs that it outranks.
        bypassed.retain(|holder| turn.is_none() && !outranked.contains(&holder.uid));
        let Terms { turn, bypassed } = inherited.unwrap_or(Terms { turn, bypassed });
        let claim = Claim {
            uid: gang.uid,
            attempt: gang.next_attempt(),
            cluster: target.cluster.info.name.clone(),
            placement: placements(target, &request.gang, &set.assignments),
            bypassed,
            until: last.map_or(now, |(end, _)| end),
            last: last.map(|(_, uid)| uid),
            victims: victims.into_iter().collect(),
            unconfirmed,
            doubted_since: None,
            made_at,
            turn,
            kept_until: None,
        };
        self.cycle.stop_waiting(request);
        let overtaken = set.victims.iter().filter(|pick| pick.kind() == Kind::Claim).map(|pick| pick.workload.uid);
        self.surveys.proposed.push(ProposedClaim { overtaken: overtaken.collect(), ..ProposedClaim::default() });
        self.propose_claim(gang, set.cluster, claim);
    }

    /// Adds the claim of a gang, or of a workload that moves for the gang before it.
    pub(super) fn propose_claim(&mut self, workload: &'a Workload, cluster: usize, claim: Claim) {
        if let Some(proposal) = self.surveys.proposed.last_mut() {
            proposal.claims.push(claim.clone());
        }
        self.cycle.add_claim(workload, cluster, claim);
        self.surveys.catch_up(self.cycle);
    }

    /// Replaces a gang's earmark by the result of a search.
    pub(super) fn earmark(&mut self, gang: &'a Workload, found: Option<VictimSet<'a>>) {
        let until = found.as_ref().and_then(VictimSet::protected_until);
        let Some((set, until)) = found.zip(until) else {
            // Workloads before it may now use its nodes.
            if self.cycle.earmarks.all.contains_key(&gang.uid) {
                self.cycle.plan_again_at(self.cycle.context.now);
            }
            return self.cycle.drop_earmark(gang.uid);
        };
        for pick in set.victims.iter().filter(|pick| pick.protected_until().is_some()) {
            if let Some(survey) = self.surveys.all.get_mut(&pick.cluster) {
                survey.candidates.skip_if_young(pick);
            }
        }
        let target = self.cycle.placer.targets.at(set.cluster);
        let rows = set.assignments.iter().flat_map(|assignment| assignment.nodes.keys());
        let nodes = rows.filter_map(|row| Some(target.node(*row)?.name.clone())).collect();
        let is_turn = set.basis == PreemptionBasis::Turn;
        self.cycle
            .earmarks
            .insert(gang, Arc::new(Earmark { cluster: target.cluster.info.name.clone(), nodes, until, is_turn }));
    }

    /// Makes the command that preempts workloads for a gang. The picks of one workload are adjacent.
    fn preemption(&self, by: &Workload, set: &VictimSet<'_>, moved: usize) -> Preemption {
        let picks = &set.victims;
        let state = self.cycle.context.state;
        let mut victims = vec![];
        let mut shrinks = vec![];
        for picks in picks.chunk_by(|one, other| one.workload.uid == other.workload.uid) {
            let workload = picks[0].workload;
            let Some(attempt) = workload.live_attempt().map(|attempt| attempt.number) else { continue };
            if picks.iter().any(|pick| pick.kind() == Kind::Attempt) {
                victims.push(Victim { key: workload.key.clone(), uid: workload.uid, attempt });
            } else {
                let mut members = vec![];
                picks.iter().for_each(|pick| add(&mut members, &pick.members));
                shrinks.push(Shrink { key: workload.key.clone(), uid: workload.uid, attempt, members });
            }
        }
        let entitlements = self.cycle.planned_entitlements(by, picks.iter().map(|pick| &pick.workload.pool));
        Preemption {
            term: state.term,
            by: by.key.clone(),
            by_uid: by.uid,
            reclaimed: if moved > 0 { (victims.len() - moved) as u32 } else { 0 },
            victims,
            shrinks,
            moves: moved > 0,
            fleet: self.cycle.ledger.fleet.clone(),
            clusters: self.cycle.usage.usable.clone(),
            entitlements,
            basis: set.basis,
        }
    }
}
