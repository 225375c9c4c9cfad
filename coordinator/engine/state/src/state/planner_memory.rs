//! The planner's memory from one plan to the next: since when a condition has lasted,
//! reservations, claims, and balances.
//!
//! The leader writes it to the log from time to time (`commands::remember`). So the next leader
//! continues from there, and every replica can explain why a workload waits.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use protocol::control::GroupPlacement;
use protocol::ids::{AttemptNumber, ClusterName, CommandNumber, NodeName, PoolName, Uid, UnixMs};
use protocol::pool::Resource;
use protocol::resources::Span;
use record::Record;

use super::Tenant;
use super::balances::Balances;
use super::reasons::ReservationHolder;
use crate::level::Level;

/// How long a gang must have been blocked before workloads are preempted for it, in ms.
pub const RECLAIM_AFTER_MS: u64 = 30_000;

/// The memory is written again after this time even if nothing changed, in ms. A new leader does
/// not count the time since it was written.
const REWRITE_AFTER_MS: u64 = 5 * 60_000;

/// The planner's memory from one plan to the next.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct PlannerMemory {
    /// When the plan was made that left it.
    pub at: UnixMs,
    /// The reclaim delay of the pools that set none, in ms.
    pub reclaim_after_ms: u64,
    /// Unused. Releases before 0.3.0 require it.
    over_entitlement: BTreeMap<(PoolName, Resource), UnixMs>,
    /// Since when the first gang of each pool has been blocked by running workloads.
    pub blocked: BTreeMap<Uid, UnixMs>,
    /// When the planner last looked for consolidations.
    pub consolidated_at: Option<UnixMs>,
    /// From when on a consolidation for a gang costs less than its wait, as of that look.
    pub consolidation_from: BTreeMap<Uid, UnixMs>,
    /// Nodes that are reserved for waiting gangs.
    pub reservations: Reservations,
    /// Since when attempts with an idle timeout have been idle.
    pub idle_since: IdleSince,
    /// The balances of pools and users.
    pub balances: Balances,
    /// Since when pools have had blocked gangs without interruption.
    #[n(9, default, level = 7)]
    pub blocked_pools: BTreeMap<PoolName, UnixMs>,
    /// The oldest first.
    #[n(10, default, level = 7)]
    pub claims: Vec<Arc<Claim>>,
    /// The part that only this leader knows.
    #[n(skip)]
    pub local: LocalMemory,
}

/// The part of the memory that is not written to the log. A new leader rebuilds it within a few plans.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalMemory {
    /// The feature level at the last plan.
    pub(crate) level: Level,
    pub(crate) next_plan: Option<UnixMs>,
    /// No plan searches for growth before this time.
    pub next_scale_search: Option<UnixMs>,
    /// Since when those searches have lacked the capacity of some cluster.
    pub lacks_frames_since: Option<UnixMs>,
    /// The findings of the last full pass.
    pub reviewed: Reviewed,
    /// The earmarked nodes of each waiting gang.
    pub earmarks: OrdMap<Uid, Arc<Earmark>>,
    /// Since when gangs with victims have fitted elsewhere.
    pub fits_since: OrdMap<Uid, UnixMs>,
    /// When the users of fair-share pools last got capacity.
    pub served_at: OrdMap<(PoolName, Tenant), UnixMs>,
    /// When the planner last looked for gangs that are due a turn.
    pub turns_decided_at: Option<UnixMs>,
    /// The pools of the workloads that have got turns, and the ends of those turns.
    pub turns: OrdMap<Uid, (PoolName, UnixMs)>,
    /// The failed attempts whose nodes were earmarked. An earmark that was taken over is not made again.
    pub recovering: OrdSet<(Uid, AttemptNumber)>,
}

/// The findings of a full pass on which the plans that only place rely.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reviewed {
    /// The time of the state that the pass has seen.
    pub at: Option<UnixMs>,
    /// The clusters in which a gang was left waiting for capacity.
    pub contended: OrdSet<ClusterName>,
    /// The first waiting gang of each pool.
    pub firsts: OrdMap<PoolName, Uid>,
    /// When the gangs with reserved nodes were expected to start, if that differs from their reservations.
    pub starts: OrdMap<Uid, Option<UnixMs>>,
}

/// A placement that is kept for a gang while its capacity is being freed.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Claim {
    /// The workload for which the placement is kept.
    pub uid: Uid,
    /// The attempt that will run there.
    pub attempt: AttemptNumber,
    /// The cluster of the placement.
    pub cluster: ClusterName,
    /// The nodes of each group.
    pub placement: Vec<GroupPlacement>,
    /// The gangs whose reserved nodes or quota it uses as a backfill.
    pub bypassed: Vec<ReservationHolder>,
    /// The end of the last grace period for which it waits.
    pub until: UnixMs,
    /// The workload with that grace period.
    pub last: Option<Uid>,
    /// The workloads that were preempted for it.
    pub victims: Vec<Uid>,
    /// Until a plan has seen the preemption applied: each victim, with the last command that had sized it.
    pub unconfirmed: Vec<(Uid, CommandNumber)>,
    /// Since when the ending attempts have not seemed to free enough.
    pub doubted_since: Option<UnixMs>,
    /// When it was made, or the oldest claim that it has taken over.
    #[n(10, default)]
    pub made_at: UnixMs,
    /// The length of the gang's turn, if it gets one.
    #[n(11, default, level = 8)]
    pub turn: Option<Span>,
    /// Set if the placement is only the part that is left of a failed attempt. A new leader derives such claims anew.
    #[n(skip)]
    pub kept_until: Option<UnixMs>,
}

/// The nodes on which a gang waits for its victims to reach their minimum run time, or the end of their turns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Earmark {
    /// The cluster of the nodes.
    pub cluster: ClusterName,
    /// The nodes on which the victims run.
    pub nodes: Vec<NodeName>,
    /// When the earmark ends.
    pub until: UnixMs,
    /// True if the gang waits for a turn.
    pub is_turn: bool,
}

/// Nodes that are reserved for a waiting gang.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Reservation {
    /// When the gang was first expected to start; `None` if that was unknown.
    pub start: Option<UnixMs>,
    /// The cluster of the nodes.
    pub cluster: ClusterName,
    /// The nodes that are kept for the gang.
    pub nodes: Vec<NodeName>,
}

/// Reservations by workload.
pub type Reservations = BTreeMap<Uid, Reservation>;

/// Since when attempts have been idle.
pub type IdleSince = BTreeMap<(Uid, AttemptNumber), UnixMs>;

impl Default for PlannerMemory {
    fn default() -> Self {
        Self::new(RECLAIM_AFTER_MS)
    }
}

impl PlannerMemory {
    /// Starts without any memory. Workloads are preempted once a condition has lasted for this
    /// time.
    pub fn new(reclaim_after_ms: u64) -> Self {
        Self {
            at: UnixMs(0),
            reclaim_after_ms,
            over_entitlement: BTreeMap::new(),
            blocked: BTreeMap::new(),
            consolidated_at: None,
            consolidation_from: BTreeMap::new(),
            reservations: Reservations::new(),
            idle_since: IdleSince::new(),
            balances: Balances::default(),
            blocked_pools: BTreeMap::new(),
            claims: vec![],
            local: LocalMemory::default(),
        }
    }

    /// Returns the beginning of the next plan's memory: the parts that most plans don't work out anew.
    pub fn successor(&self, level: Level, now: UnixMs) -> Self {
        Self {
            at: now,
            consolidated_at: self.consolidated_at,
            consolidation_from: self.consolidation_from.clone(),
            local: LocalMemory {
                level,
                next_scale_search: self.local.next_scale_search,
                lacks_frames_since: self.local.lacks_frames_since,
                turns_decided_at: self.local.turns_decided_at,
                ..LocalMemory::default()
            },
            ..Self::new(self.reclaim_after_ms)
        }
    }

    /// Returns what the next leader should know, or `None` if the log has it already.
    ///
    /// It leaves out since when attempts are idle: they are ended for it, and whether they worked
    /// while no leader looked is unknown.
    pub fn news(&self, written: &PlannerMemory) -> Option<PlannerMemory> {
        let mut news = PlannerMemory { idle_since: IdleSince::new(), local: LocalMemory::default(), ..self.clone() };
        news.claims.retain(|claim| claim.kept_until.is_none());
        if self.local.level < Level(8) {
            news.balances.forget_users();
        }
        if self.local.level < Level(7) {
            news.blocked_pools.clear();
            news.claims.clear();
        }
        let known = news.blocked_pools == written.blocked_pools
            && news.blocked == written.blocked
            && news.reservations == written.reservations
            && news.claims == written.claims
            && news.balances == written.balances.at(news.balances.noted_at());
        let nothing = news.blocked_pools.is_empty() && news.blocked.is_empty() && news.balances.is_empty();
        let is_recent = news.at.0.saturating_sub(written.at.0) < REWRITE_AFTER_MS;
        (!known || !(nothing || is_recent)).then_some(news)
    }

    /// Returns the memory as a new leader continues with it. Conditions have lasted as long as when
    /// it was written, and no longer: nobody observed what happened since.
    pub fn taken_up(&self, now: UnixMs, reclaim_after_ms: u64) -> PlannerMemory {
        let unobserved = now.0.saturating_sub(self.at.0);
        let later = |since: &UnixMs| UnixMs(since.0.saturating_add(unobserved));
        PlannerMemory {
            at: now.max(self.at),
            reclaim_after_ms,
            over_entitlement: BTreeMap::new(),
            blocked: self.blocked.iter().map(|(uid, since)| (*uid, later(since))).collect(),
            consolidated_at: None,
            consolidation_from: self.consolidation_from.iter().map(|(uid, from)| (*uid, later(from))).collect(),
            reservations: self.reservations.clone(),
            idle_since: IdleSince::new(),
            balances: self.balances.after_a_gap(unobserved),
            blocked_pools: self.blocked_pools.iter().map(|(pool, since)| (pool.clone(), later(since))).collect(),
            claims: self.claims.clone(),
            local: LocalMemory::default(),
        }
    }

    /// Returns when a plan may decide more although nothing has changed: for example, a delay ends.
    pub fn next_plan(&self) -> Option<UnixMs> {
        self.local.next_plan
    }

    /// Asks for a plan at this time, even if nothing changes until then.
    pub fn plan_again_at(&mut self, at: UnixMs) {
        let at = at.max(self.at.plus(1));
        self.local.next_plan = Some(self.local.next_plan.map_or(at, |earlier| earlier.min(at)));
    }

    /// Returns the gangs for which capacity is being freed, with their future placements.
    pub fn claimed(&self) -> impl Iterator<Item = (Uid, (&ClusterName, &[GroupPlacement]))> {
        self.claims.iter().map(|claim| (claim.uid, (&claim.cluster, &claim.placement[..])))
    }

    /// Returns the gangs that have reserved nodes, with those.
    pub fn reserved(&self) -> impl Iterator<Item = (Uid, (&ClusterName, &[NodeName]))> {
        self.reservations.iter().map(|(uid, reservation)| (*uid, (&reservation.cluster, &reservation.nodes[..])))
    }

    /// Returns since when a gang has been blocked by running workloads, if it is the first of its pool.
    pub fn blocked_since(&self, uid: Uid) -> Option<UnixMs> {
        self.blocked.get(&uid).copied()
    }

    /// Returns from when on a consolidation for this gang pays off, if one is known that would help
    /// it.
    pub fn consolidation_from(&self, uid: Uid) -> Option<UnixMs> {
        self.consolidation_from.get(&uid).copied()
    }
}
