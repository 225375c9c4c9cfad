//! The standing of users in pools with `order: fairShare`.

use std::collections::BTreeMap;

use imbl::OrdMap;
use protocol::ids::{PoolName, UnixMs};
use protocol::pool::QueueOrder;
use protocol::resources::Resources;

use super::PlanContext;
use crate::state::planner_memory::PlannerMemory;
use crate::state::{Tenant, Workload};

/// How long it is remembered that a user got capacity, in ms.
const REMEMBERED_MS: u64 = 30 * 24 * 3_600_000;

/// How much of a pool a user has. The lowest goes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Standing {
    gpu_milli: u64,
    /// Only for users without GPUs.
    cpu_milli: u64,
    /// Makes users take turns in a pool that holds fewer jobs than it has users.
    served_at: Option<UnixMs>,
}

pub(super) struct Users<'a> {
    context: PlanContext<'a>,
    /// Claims, and the bindings of this plan.
    added: BTreeMap<(PoolName, Tenant), Resources>,
    pub(super) served_at: OrdMap<(PoolName, Tenant), UnixMs>,
}

impl<'a> Users<'a> {
    pub(super) fn new(context: PlanContext<'a>, memory: &PlannerMemory) -> Self {
        let mut served_at = memory.local.served_at.clone();
        for (user, _) in
            memory.local.served_at.iter().filter(|(_, at)| context.now.0.saturating_sub(at.0) > REMEMBERED_MS)
        {
            served_at.remove(user);
        }
        Self { context, added: BTreeMap::new(), served_at }
    }

    /// Returns true if a pool's users share it.
    pub(super) fn share(&self, pool: &PoolName) -> bool {
        self.context.state.pools.spec(pool).is_some_and(|spec| spec.order == QueueOrder::FairShare)
    }

    pub(super) fn standing(&self, pool: &PoolName, user: &Tenant) -> Standing {
        let key = (pool.clone(), user.clone());
        let held = self.context.state.usage(pool).and_then(|usage| usage.by_user.get(user));
        let all = held.into_iter().chain(self.added.get(&key)).fold(Resources::ZERO, |sum, more| sum + *more);
        Standing {
            gpu_milli: all.gpu_milli,
            cpu_milli: if all.gpu_milli == 0 { all.cpu_milli } else { 0 },
            served_at: self.served_at.get(&key).copied(),
        }
    }

    /// Counts a binding or a claim.
    pub(super) fn serve(&mut self, workload: &Workload, total: Resources) {
        if self.share(&workload.pool) {
            let key = (workload.pool.clone(), Tenant::of(workload));
            *self.added.entry(key.clone()).or_default() += total;
            self.served_at.insert(key, self.context.now);
        }
    }
}
