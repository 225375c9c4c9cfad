//! The standing of users in pools with `order: fairShare`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::rc::Rc;

use imbl::OrdMap;
use protocol::ids::{PoolName, UnixMs};
use protocol::pool::QueueOrder;
use protocol::resources::Resources;

use super::PlanContext;
use super::balances::HORIZON_MS;
use crate::state::balances::Balances;
use crate::state::planner_memory::PlannerMemory;
use crate::state::{QueueKey, Tenant, Workload};

/// How long it is remembered that a user got capacity, in ms.
const REMEMBERED_MS: u64 = 30 * 24 * 3_600_000;

/// How much of a pool a user has had. The lowest goes first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Standing {
    /// How far ahead the user will be after [`HORIZON_MS`], in thousandths of a GPU times ms.
    ahead: i128,
    /// Only for users without GPUs.
    cpu_milli: u64,
    /// Makes users take turns in a pool that holds fewer jobs than it has users.
    served_at: Option<UnixMs>,
}

pub(super) struct Users<'a> {
    context: PlanContext<'a>,
    balances: Rc<Balances>,
    /// Claims, and the bindings of this plan.
    added: BTreeMap<(PoolName, Tenant), Resources>,
    pub(super) served_at: OrdMap<(PoolName, Tenant), UnixMs>,
}

impl<'a> Users<'a> {
    pub(super) fn new(context: PlanContext<'a>, memory: &PlannerMemory, balances: Rc<Balances>) -> Self {
        let mut served_at = memory.local.served_at.clone();
        for (user, _) in
            memory.local.served_at.iter().filter(|(_, at)| context.now.0.saturating_sub(at.0) > REMEMBERED_MS)
        {
            served_at.remove(user);
        }
        Self { context, balances, added: BTreeMap::new(), served_at }
    }

    /// Returns true if a pool's users share it.
    pub(super) fn share(&self, pool: &PoolName) -> bool {
        self.context.state.pools.spec(pool).is_some_and(|spec| spec.order == QueueOrder::FairShare)
    }

    /// Returns what a user has claimed, or has got in this plan.
    pub(super) fn added(&self, pool: &PoolName, user: &Tenant) -> Resources {
        self.added.get(&(pool.clone(), user.clone())).copied().unwrap_or_default()
    }

    /// Returns that together with what the user's attempts hold.
    pub(super) fn holds(&self, pool: &PoolName, user: &Tenant) -> Resources {
        let held = self.context.state.usage(pool).and_then(|usage| usage.by_user.get(user));
        held.copied().unwrap_or_default() + self.added(pool, user)
    }

    pub(super) fn standing(&self, pool: &PoolName, user: &Tenant) -> Standing {
        self.standing_with(pool, user, Resources::ZERO)
    }

    fn standing_with(&self, pool: &PoolName, user: &Tenant, more: Resources) -> Standing {
        let all = self.holds(pool, user) + more;
        Standing {
            ahead: i128::from(all.gpu_milli) * HORIZON_MS - self.balances.of_user(pool, user),
            cpu_milli: if all.gpu_milli == 0 { all.cpu_milli } else { 0 },
            served_at: self.served_at.get(&(pool.clone(), user.clone())).copied(),
        }
    }

    /// Returns the place of a workload in a fair-share pool, from 1, if each one before it starts and none ends.
    pub(super) fn place_of(&self, pool: &PoolName, position: QueueKey) -> Option<u64> {
        let mut earlier: BTreeMap<&Tenant, Resources> = BTreeMap::new();
        let ranks = self.context.state.usage(pool)?.queue.iter().map(|(key, entry)| {
            let class = &entry.class;
            let sum = earlier.entry(&class.tenant).or_default();
            let standing = self.standing_with(pool, &class.tenant, *sum);
            *sum += class.total;
            (Reverse(class.priority), standing, *key)
        });
        let ranks = Vec::from_iter(ranks);
        let own = ranks.iter().find(|(.., key)| *key == position)?;
        Some(ranks.iter().filter(|rank| *rank <= own).count() as u64)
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
