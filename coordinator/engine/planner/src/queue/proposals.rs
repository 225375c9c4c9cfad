//! The results of a review: a full pass that runs beside the plans, so that its view is outdated when it ends. It decides
//! nothing. The next plan checks each proposal against the present (`acceptance`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::{ClusterName, CommandNumber, LogIndex, Term, Uid, UnixMs};

use crate::commands::{Preemption, Scale};
use crate::lifecycle::Phase;
use crate::plan::{Plan, Work};
use crate::state::State;
use crate::state::planner_memory::{Claim, PlannerMemory};

/// Room for one gang.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProposedClaim {
    /// The gang's claim, and then those of the workloads that move for it.
    pub(super) claims: Vec<Claim>,
    /// The gangs whose claims it takes over.
    pub(super) overtaken: Vec<Uid>,
    pub(super) preemption: Option<Preemption>,
}

/// The results of [`review`](crate::plan::review), for [`place`](crate::plan::place).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposals {
    /// The work of the review.
    pub work: Work,
    pub(crate) term: Term,
    pub(super) pools_version: LogIndex,
    /// The last command for each cluster that the review has seen.
    pub(super) last_commands: BTreeMap<ClusterName, CommandNumber>,
    /// The placements that the review has left room for: the claims that it found, and its own bindings.
    pub(super) expected: BTreeMap<Uid, (ClusterName, Vec<GroupPlacement>)>,
    pub(super) claims: Vec<ProposedClaim>,
    /// The gangs that it would have bound.
    pub(super) starts: Vec<Uid>,
    pub(crate) scalings: Vec<Scale>,
    /// The claims that it has dropped, by gang and time.
    abandoned: BTreeSet<(Uid, UnixMs)>,
    /// The workloads whose turns it has passed on, or found to be over.
    ended_turns: Vec<Uid>,
    /// The memory that it would have left.
    memory: PlannerMemory,
}

impl Proposals {
    /// Takes them from a full pass over this state and memory, with the claims that its searches have made.
    pub(crate) fn new(state: &State, before: &PlannerMemory, plan: Plan, mut claims: Vec<ProposedClaim>) -> Self {
        let mut preemptions: BTreeMap<Uid, _> = plan.preemptions.into_iter().map(|one| (one.by_uid, one)).collect();
        for proposal in &mut claims {
            proposal.preemption = proposal.claims.first().and_then(|claim| preemptions.remove(&claim.uid));
        }
        let starts = Vec::from_iter(plan.bindings.iter().map(|binding| binding.uid));
        let overtaken = claims.iter().flat_map(|proposal| &proposal.overtaken);
        let ended: BTreeSet<&Uid> = starts.iter().chain(overtaken).collect();
        let kept: BTreeSet<_> = plan.memory.claims.iter().map(|claim| (claim.uid, claim.made_at)).collect();
        let whole = before.claims.iter().filter(|claim| claim.kept_until.is_none() && !ended.contains(&claim.uid));
        let abandoned = whole.map(|claim| (claim.uid, claim.made_at)).filter(|claim| !kept.contains(claim)).collect();
        let claimed = before.claims.iter().map(|claim| (claim.uid, (claim.cluster.clone(), claim.placement.clone())));
        let bound = plan.bindings.into_iter().map(|binding| (binding.uid, (binding.cluster, binding.placement)));
        let ended_turns = before.local.turns.keys().filter(|uid| !plan.memory.local.turns.contains_key(*uid));
        Self {
            ended_turns: ended_turns.copied().collect(),
            work: plan.work,
            term: state.term,
            pools_version: state.pools.version,
            last_commands: state.clusters.iter().map(|(name, cluster)| (name.clone(), cluster.last_command)).collect(),
            expected: claimed.chain(bound).collect(),
            claims,
            starts,
            scalings: plan.scalings,
            abandoned,
            memory: plan.memory,
        }
    }

    /// Returns when another review may find more although nothing has changed.
    pub fn next_review(&self) -> Option<UnixMs> {
        self.memory.next_plan()
    }

    /// Returns true if they would make room for any gang.
    pub fn has_claims(&self) -> bool {
        !self.claims.is_empty()
    }

    /// Returns a plan's memory with the parts that only reviews work out. A plan drops those that no longer apply.
    pub(crate) fn merged_into(&self, state: &State, own: &PlannerMemory) -> PlannerMemory {
        let reviewed = &self.memory;
        let mut memory = own.clone();
        memory.blocked.clone_from(&reviewed.blocked);
        memory.blocked_pools.clone_from(&reviewed.blocked_pools);
        memory.reservations.clone_from(&reviewed.reservations);
        memory.consolidated_at = reviewed.consolidated_at;
        memory.consolidation_from.clone_from(&reviewed.consolidation_from);
        memory.local.earmarks.clone_from(&reviewed.local.earmarks);
        memory.local.reviewed.clone_from(&reviewed.local.reviewed);
        self.keep_nodes_of_served(state, own, &mut memory);
        self.ended_turns.iter().for_each(|uid| _ = memory.local.turns.remove(uid));
        memory.local.turns_decided_at = reviewed.local.turns_decided_at;
        memory.local.next_scale_search = reviewed.local.next_scale_search;
        memory.local.lacks_frames_since = reviewed.local.lacks_frames_since;
        memory.claims.retain(|claim| !self.abandoned.contains(&(claim.uid, claim.made_at)));
        let doubts = reviewed.claims.iter().map(|claim| ((claim.uid, claim.made_at), claim.doubted_since));
        let doubts: BTreeMap<_, _> = doubts.collect();
        for claim in &mut memory.claims {
            if let Some(since) = doubts.get(&(claim.uid, claim.made_at)).filter(|since| **since != claim.doubted_since)
            {
                Arc::make_mut(claim).doubted_since = *since;
            }
        }
        memory
    }

    /// Returns the gangs for which the review has found room.
    pub(crate) fn served(&self) -> impl Iterator<Item = &Uid> {
        self.claims.iter().filter_map(|proposal| Some(&proposal.claims.first()?.uid)).chain(&self.starts)
    }

    /// The review has released the reservations and earmarks of the gangs that it has served. They stay until a plan agrees.
    fn keep_nodes_of_served(&self, state: &State, own: &PlannerMemory, memory: &mut PlannerMemory) {
        let earmarks = self.served().filter_map(|uid| Some((*uid, Arc::clone(own.local.earmarks.get(uid)?))));
        memory.local.earmarks.extend(earmarks);
        let pool_of =
            |uid: &Uid| state.workload_by_uid(*uid).filter(|gang| gang.phase == Phase::Queued).map(|gang| &gang.pool);
        let kept = self.served().filter_map(|uid| Some((pool_of(uid)?, own.reservations.get_key_value(uid)?)));
        let kept: BTreeMap<_, _> = kept.collect();
        let nodes: BTreeSet<_> =
            kept.values().flat_map(|(_, kept)| kept.nodes.iter().map(|node| (&kept.cluster, node))).collect();
        memory.reservations.retain(|uid, _| pool_of(uid).is_none_or(|pool| !kept.contains_key(pool)));
        let displaced = memory
            .reservations
            .extract_if(.., |_, new| new.nodes.iter().any(|node| nodes.contains(&(&new.cluster, node))));
        for (uid, _) in Vec::from_iter(displaced) {
            memory.reservations.extend(own.reservations.get(&uid).map(|earlier| (uid, earlier.clone())));
        }
        for (pool, (uid, reservation)) in kept {
            memory.reservations.insert(*uid, reservation.clone());
            memory.blocked.extend(own.blocked.get_key_value(uid));
            memory.local.reviewed.firsts.insert(pool.clone(), *uid);
        }
    }
}
