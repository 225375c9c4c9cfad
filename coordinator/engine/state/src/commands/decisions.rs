//! The decisions of the planner, as commands carry them.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::control::GroupPlacement;
use protocol::ids::{AttemptNumber, ClusterName, CommandNumber, PoolName, Term, Uid, UnixMs, WorkloadKey};
use protocol::pool::Amounts;

use super::PlannedEntitlements;
use crate::state::pools::CreditGrant;
use crate::state::reasons::Decision;

/// A placement that the planner proposes for a workload.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct Binding {
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID. Another workload that is created under the same name later has a different one.
    pub uid: Uid,
    /// The number of the new attempt, which must be the next one.
    pub attempt: AttemptNumber,
    /// The term in which this was planned, which must be the current one.
    pub term: Term,
    /// The cluster.
    pub cluster: ClusterName,
    /// The nodes of each group. All groups must be complete.
    pub placement: Vec<GroupPlacement>,
    /// Why the planner chose this placement.
    pub decision: Arc<Decision>,
}

/// Attempts that end or give up members for a waiting gang. Either all of them do, or none.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct Preemption {
    /// The term in which this was planned, which must be the current one.
    pub term: Term,
    /// The workload that gets the capacity.
    pub by: WorkloadKey,
    /// Its UID.
    pub by_uid: Uid,
    /// The attempts that end.
    pub victims: Vec<Victim>,
    /// The attempts that give up members beyond their minimum and continue.
    pub shrinks: Vec<Shrink>,
    /// Whether the victims move: they start again on other nodes.
    pub moves: bool,
    /// All resources that are divided among pools. The planner provides them, because capacity is
    /// not in the log.
    pub fleet: Amounts,
    /// The clusters whose capacity and attempts `fleet` includes.
    pub clusters: BTreeSet<ClusterName>,
    /// `None` below feature level 7, where entitlements follow from `fleet` and the state.
    #[n(8, default, level = 7)]
    pub entitlements: Option<PlannedEntitlements>,
    /// With `moves`, this many victims at the start of the list don't move: their capacity is reclaimed.
    #[n(9, default, level = 7)]
    pub reclaimed: u32,
    /// The gang's right to the capacity of other pools.
    #[n(10, default, level = 8)]
    pub basis: PreemptionBasis,
}

/// A gang's right to the capacity of other pools.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, record::Record)]
pub enum PreemptionBasis {
    /// The gang is within its pool's entitlement, and takes what other pools have borrowed.
    #[default]
    Entitlement,
    /// The gang is within its pool's reservation, and takes what other pools hold beyond theirs.
    Reservation,
    /// The gang's pool is behind, so the gang takes what other pools hold beyond their reservations. Only the planner
    /// knows the balances.
    Turn,
}

impl Preemption {
    /// Returns the victims that start again on other nodes.
    pub fn moved(&self) -> &[Victim] {
        self.victims.get(self.reclaimed as usize..).filter(|_| self.moves).unwrap_or_default()
    }
}

/// An attempt that ends because its GPUs are idle.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct IdleEnd {
    /// The term in which this was planned, which must be the current one.
    pub term: Term,
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its live attempt.
    pub attempt: AttemptNumber,
    /// Since when all its GPUs have been measured to be idle. The planner provides this, because
    /// capacity is not in the log.
    pub since: UnixMs,
}

/// An attempt that ends for another workload.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct Victim {
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its live attempt.
    pub attempt: AttemptNumber,
}

/// An elastic attempt that gives up members.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct Shrink {
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its live attempt.
    pub attempt: AttemptNumber,
    /// The members that it gives up. It must keep the minimum of each group.
    pub members: Vec<GroupPlacement>,
}

/// Members that are added to an elastic attempt.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct Growth {
    /// The term in which this was planned, which must be the current one.
    pub term: Term,
    /// The workload.
    pub key: WorkloadKey,
    /// Its UID.
    pub uid: Uid,
    /// Its live attempt.
    pub attempt: AttemptNumber,
    /// The latest command that had changed its size when this was planned. It must still be the
    /// latest.
    pub sized_by: CommandNumber,
    /// The new members. The planner ensures that there is capacity for them, because capacity is
    /// not in the log.
    pub members: Vec<GroupPlacement>,
}

/// The end of a raised entitlement, or its start in a release before 0.4.0.
#[derive(Debug, Clone, PartialEq, Eq, record::Record)]
pub struct GrantCredit {
    /// The term in which this was planned, which must be the current one.
    pub term: Term,
    /// The pool, which must be a leaf.
    pub pool: PoolName,
    /// The grant, or `None` to end it.
    pub grant: Option<CreditGrant>,
}
