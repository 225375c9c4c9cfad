//! Possible victims in a cluster, and the cost of their loss: members of elastic attempts beyond
//! their minimum, and whole attempts. `victim_search` finds the cheapest set of them that lets a
//! gang start.
//!
//! Within a cluster, the cheapest are those whose GPUs are measured to be idle; then those with a low
//! priority, the most attained service (if their pool serves the least served first), little unsaved
//! work and time to save it, and a late submission. Between clusters, the lost work decides ([`Loss`]).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use protocol::control::{GroupPlacement, NodeShare};
use protocol::ids::{NodeName, UnixMs};
use protocol::placement::add;
use protocol::pool::QueueOrder;
use protocol::workload::GroupNeed;

use super::PlanContext;
use super::preemption::{BlockedGang, Freed, is_preemptible};
use super::reservations::ReservationAccess;
pub(super) use super::victim_search::VictimQuery;
use crate::activity::is_idle_on;
use crate::capacity::IDLE_AFTER_MS;
use crate::commands::{Shrink, Victim};
use crate::lifecycle::Phase;
use crate::placement::clusters::{ModelOrder, TargetCluster};
use crate::placement::fit::{BestFit, Fit, GroupAssignment, Scorer, fit};
use crate::quota::reclaim::{Preemptor, ReclaimRights};
use crate::state::attained_service::{size, step};
use crate::state::{Attempt, ElasticGroup, PreemptionReason, State, Workload};

/// Something that may be preempted.
pub(super) struct VictimCandidate<'a> {
    workload: &'a Workload,
    attempt: &'a Attempt,
    pub(super) cost: PreemptionCost,
    /// One member beyond the minimum, or `None` for the whole attempt.
    pub(super) member: Option<GroupPlacement>,
}

/// The cost of a preemption. The least is preempted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PreemptionCost {
    is_busy: bool,
    priority: i32,
    /// The workload's attained service, in pools that serve the least served first: those that had
    /// most go first.
    attained: Reverse<u64>,
    /// Work that may not be saved, and the time that saving takes: thousandths of a GPU times ms, or of
    /// a core for workloads without GPUs.
    pub(super) work: u128,
    order: Reverse<u64>,
}

impl<'a> VictimCandidate<'a> {
    fn whole(
        target: &TargetCluster<'_>,
        workload: &'a Workload,
        attempt: &'a Attempt,
        context: PlanContext<'_>,
    ) -> Self {
        let since = attempt.running_at.unwrap_or(context.now);
        let cost = cost(target, (workload, attempt), &attempt.placement, since, context);
        Self { workload, attempt, cost, member: None }
    }

    pub(super) fn workload(&self) -> &'a Workload {
        self.workload
    }

    pub(super) fn attempt(&self) -> &'a Attempt {
        self.attempt
    }

    /// Returns whether this is a whole attempt.
    pub(super) fn is_whole(&self) -> bool {
        self.member.is_none()
    }

    /// Returns the members whose capacity a preemption frees.
    pub(super) fn frees(&self) -> &[GroupPlacement] {
        self.member.as_ref().map_or(&self.attempt.placement, std::slice::from_ref)
    }

    /// Returns why this may be preempted for a waiting workload, or `None` if it may not.
    pub(super) fn preemption_reason(
        &self,
        rights: &ReclaimRights,
        state: &State,
        preemptor: &Preemptor<'_>,
    ) -> Option<PreemptionReason> {
        match &self.member {
            Some(member) => rights.reason_for_members(preemptor, self.workload, std::slice::from_ref(member)),
            None => rights.reason(state, preemptor, self.workload),
        }
    }
}

/// Returns every member that an attempt could give up, one by one. Together they may be more than its
/// extra members: the search keeps the minimum.
fn extra_members<'a>(
    target: &TargetCluster<'_>,
    workload: &'a Workload,
    attempt: &'a Attempt,
    context: PlanContext<'_>,
) -> Vec<VictimCandidate<'a>> {
    let since = attempt.sized_at().unwrap_or(context.now);
    let mut all = vec![];
    for ElasticGroup { placement: group, extra, .. } in workload.elastic_groups(attempt).filter(|group| group.extra > 0)
    {
        for share in &group.nodes {
            let one = GroupPlacement { nodes: vec![NodeShare { members: 1, ..share.clone() }], ..group.clone() };
            let cost = cost(target, (workload, attempt), std::slice::from_ref(&one), since, context);
            for _ in 0..share.members.min(extra) {
                all.push(VictimCandidate { workload, attempt, cost, member: Some(one.clone()) });
            }
        }
    }
    all
}

/// Members that are being ended, with their workload.
pub(super) type Ending<'a> = (&'a Workload, &'a [GroupPlacement]);

/// Possible victims in one cluster, and attempts that are already ending there.
#[derive(Default)]
pub(super) struct Victims<'a> {
    /// Attempts that are ending, and members that leave attempts which go on.
    pub(super) ending: Vec<Ending<'a>>,
    /// Extra members first, then whole attempts; the cheapest first.
    pub(super) candidates: Vec<VictimCandidate<'a>>,
}

impl<'a> Victims<'a> {
    pub(super) fn of(target: &TargetCluster<'a>, context: PlanContext<'a>) -> Self {
        let mut victims = Self::default();
        for (workload, attempt) in target.live() {
            if !attempt.leaving().is_empty() {
                victims.ending.push((workload, attempt.leaving()));
            }
            if attempt.stop.is_some() {
                victims.ending.push((workload, &attempt.placement));
                continue;
            }
            if workload.phase == Phase::Running {
                victims.candidates.extend(extra_members(target, workload, attempt, context));
            }
            if is_preemptible(workload) {
                victims.candidates.push(VictimCandidate::whole(target, workload, attempt, context));
            }
        }
        victims.candidates.sort_by_key(|candidate| (candidate.is_whole(), candidate.cost));
        victims
    }
}

/// A set of victims that lets a gang start, and the nodes on which it does.
pub(super) struct VictimSet<'c, 'a> {
    pub(super) victims: Vec<&'c VictimCandidate<'a>>,
    pub(super) rows: BTreeSet<u32>,
}

/// The loss from a set of victims. The least is best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Loss {
    /// Whether whole attempts end.
    ends_attempts: bool,
    /// As in [`PreemptionCost`].
    pub(super) work: u128,
}

impl VictimSet<'_, '_> {
    pub(super) fn loss(&self) -> Loss {
        Loss {
            ends_attempts: self.victims.iter().any(|victim| victim.is_whole()),
            work: self.victims.iter().map(|victim| victim.cost.work).fold(0, u128::saturating_add),
        }
    }

    /// Returns the attempts that end, and those that give up members.
    pub(super) fn freed(&self) -> Freed {
        let mut freed = Freed { victims: vec![], shrinks: vec![] };
        for candidate in &self.victims {
            let VictimCandidate { workload, attempt, member, .. } = candidate;
            let (key, uid, attempt) = (workload.key.clone(), workload.uid, attempt.number);
            match member {
                None => freed.victims.push(Victim { key, uid, attempt }),
                Some(member) => match freed.shrinks.iter_mut().find(|shrink| shrink.uid == uid) {
                    Some(shrink) => add(&mut shrink.members, std::slice::from_ref(member)),
                    None => freed.shrinks.push(Shrink { key, uid, attempt, members: vec![member.clone()] }),
                },
            }
        }
        freed
    }
}

/// Returns whether a gang fits once what is ending already has ended.
pub(super) fn fits_after_pending_ends(
    target: &mut TargetCluster<'_>,
    gang: &BlockedGang<'_>,
    access: &ReservationAccess,
    ending: &[Ending<'_>],
) -> bool {
    let checkpoint = target.free_capacity.checkpoint();
    let rows = target.node_rows();
    ending.iter().for_each(|(workload, members)| target.release(&rows, workload, members));
    let fits = assignments(target, gang.workload, &gang.gang, access, &BestFit).is_some();
    target.free_capacity.roll_back_to(checkpoint);
    fits
}

/// Returns where a gang fits now.
pub(super) fn assignments(
    target: &mut TargetCluster<'_>,
    workload: &Workload,
    gang: &[GroupNeed],
    access: &ReservationAccess,
    scorer: &dyn Scorer,
) -> Option<Vec<GroupAssignment>> {
    let shapes = target.shapes(gang, ModelOrder::InOrder, Some(workload));
    match fit(&mut target.free_capacity, access, &shapes, scorer) {
        Fit::Fits(assignments, _) => Some(assignments),
        Fit::No | Fit::NotFound => None,
    }
}

/// Returns what it costs to preempt these members, which have run unchanged since a time.
fn cost(
    target: &TargetCluster<'_>,
    (workload, attempt): (&Workload, &Attempt),
    members: &[GroupPlacement],
    since: UnixMs,
    context: PlanContext<'_>,
) -> PreemptionCost {
    let PlanContext { state, now } = context;
    let ran = now.0.saturating_sub(since.0);
    let is_idle = ran >= IDLE_AFTER_MS && is_idle(target, workload, attempt, members);
    let unsaved = workload.spec.checkpoint_interval.map_or(ran, |interval| interval.0.min(ran));
    let lost_ms = workload.time_to_save(attempt, members).0.saturating_add(if is_idle { 0 } else { unsaved });
    let work = u128::from(size(members)) * u128::from(lost_ms);
    let by_service = state.pools.spec(&workload.pool).is_some_and(|spec| spec.order == QueueOrder::LeastServed);
    PreemptionCost {
        is_busy: !is_idle,
        priority: workload.spec.priority,
        attained: Reverse(if by_service { step(workload.length(now)) } else { 0 }),
        work,
        order: Reverse(workload.order),
    }
}

/// Returns whether an attempt is idle on every node where these members hold GPUs.
fn is_idle(target: &TargetCluster<'_>, workload: &Workload, attempt: &Attempt, members: &[GroupPlacement]) -> bool {
    let Some(frame) = target.frame else { return false };
    let is_quiet = |name: &NodeName| {
        let mut nodes = target.nodes().iter();
        nodes.any(|node| node.name == *name && is_idle_on(frame, node, workload, attempt))
    };
    let on_gpus = || members.iter().filter(|group| group.each.gpu_milli > 0).flat_map(|group| &group.nodes);
    on_gpus().next().is_some() && on_gpus().all(|share| is_quiet(&share.node))
}
