//! Compares the budgets of pools with what was spent.
//!
//! Spending grows with time alone, so the planner proposes a review whenever a budget passes its warning or its limit,
//! or renews. The review stores the alerts, and marks the workloads that have to wait. Like held ones, these request
//! nothing. One that has started is not marked after a preemption or a drain, because that would end it for the whole period.

use std::collections::BTreeMap;
use std::sync::Arc;

use protocol::api::history::{BudgetState, describe_budget};
use protocol::budget::{Budget, EACH_USER, Period, Unit};
use protocol::ids::{PoolName, UnixMs, WorkloadKey};
use record::Record;
use smol_str::SmolStr;

use super::meter::milli;
use super::{Accounts, Spender, user_of};
use crate::state::pools::Pools;
use crate::state::{Attempt, State, Workload};

/// A budget as it applies to a whole pool, or to one user.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Record)]
pub(super) struct BudgetKey {
    pool: PoolName,
    user: Option<SmolStr>,
    period: Period,
    unit: Unit,
}

/// A budget that has reached its warning.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct Alert {
    state: BudgetState,
    limit_milli: u64,
    warn_percent: u8,
    renews_at: UnixMs,
}

/// A budget with its use in the current period. Amounts are in thousandths of its unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BudgetUse<'a> {
    /// Its pool.
    pub pool: PoolName,
    /// Its user.
    pub user: Option<SmolStr>,
    /// Its definition.
    pub budget: &'a Budget,
    /// The amount that is used.
    pub used_milli: u64,
    /// The consequence.
    pub state: BudgetState,
    /// The start of the next period.
    pub renews_at: UnixMs,
}

/// An alert, for people.
#[derive(Debug, Clone, Copy)]
pub struct Notice<'a>(&'a BudgetKey, &'a Alert);

impl Notice<'_> {
    /// Returns the pool that has the budget.
    pub fn pool(&self) -> &PoolName {
        &self.0.pool
    }

    /// Returns the user, unless the budget is for the whole pool.
    pub fn user(&self) -> Option<&str> {
        self.0.user.as_deref()
    }

    /// Returns true if new work waits.
    pub fn is_exhausted(&self) -> bool {
        self.1.state == BudgetState::Exhausted
    }

    /// Returns the start of the next period.
    pub fn renews_at(&self) -> UnixMs {
        self.1.renews_at
    }
}

impl std::fmt::Display for Notice<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self(key, alert) = self;
        let budget = describe_budget(&key.pool, key.user.as_deref(), key.period, key.unit, alert.limit_milli);
        match alert.state {
            BudgetState::Exhausted => write!(f, "{budget} is used up until {}", alert.renews_at.date()),
            _ => write!(f, "{}% or more of {budget} is used: once all is, new GPU work waits", alert.warn_percent),
        }
    }
}

impl BudgetKey {
    fn new(pool: &PoolName, user: Option<&str>, budget: &Budget) -> Self {
        Self { pool: pool.clone(), user: user.map(SmolStr::new), period: budget.period, unit: budget.unit() }
    }
}

fn state_of(budget: &Budget, used_milli: u64) -> BudgetState {
    let limit = budget.limit_milli();
    if used_milli >= limit {
        BudgetState::Exhausted
    } else if u128::from(used_milli) * 100 >= u128::from(limit) * u128::from(budget.warns_at()) {
        BudgetState::Warning
    } else {
        BudgetState::Ok
    }
}

/// Returns the budgets of a pool that count what a user spends. Those that name the user replace those for each user.
fn applying<'a>(budgets: &'a [Budget], user: &str) -> impl Iterator<Item = &'a Budget> {
    let is_own = move |budget: &Budget| budget.user.as_deref() == Some(user);
    budgets.iter().filter(move |budget| match budget.user.as_deref() {
        Some(EACH_USER) => {
            !budgets.iter().any(|own| is_own(own) && (own.period, own.unit()) == (budget.period, budget.unit()))
        }
        Some(_) => is_own(budget),
        None => true,
    })
}

impl Accounts {
    /// Returns all budgets, each with the thousandths that are used.
    fn spending<'a>(&self, pools: &'a Pools, now: UnixMs) -> BTreeMap<BudgetKey, (&'a Budget, u64)> {
        let mut all: BTreeMap<BudgetKey, (&Budget, u128)> = BTreeMap::new();
        for (pool, budgets) in pools.budgets() {
            all.extend(
                budgets.iter().map(|budget| (BudgetKey::new(pool, budget.user.as_deref(), budget), (budget, 0))),
            );
            let first = Spender { pool: pool.clone(), user: SmolStr::default() };
            for (spender, meter) in self.meters.range(first..).take_while(|(spender, _)| spender.pool == *pool) {
                for budget in applying(budgets, &spender.user) {
                    let user = budget.user.as_ref().map(|_| spender.user.as_str());
                    let (_, used) = all.entry(BudgetKey::new(pool, user, budget)).or_insert((budget, 0));
                    *used = used.saturating_add(meter.spent(budget.period, budget.unit(), now));
                }
            }
        }
        all.into_iter().map(|(key, (budget, used))| (key, (budget, milli(used)))).collect()
    }

    fn current_alerts(&self, pools: &Pools, now: UnixMs) -> BTreeMap<BudgetKey, Alert> {
        let alerts = self.spending(pools, now).into_iter().filter_map(|(key, (budget, used))| {
            let state = Some(state_of(budget, used)).filter(|state| *state != BudgetState::Ok)?;
            let renews_at = budget.period.next(now);
            Some((key, Alert { state, limit_milli: budget.limit_milli(), warn_percent: budget.warns_at(), renews_at }))
        });
        alerts.collect()
    }

    /// Returns all alerts as of the last review.
    pub fn notices(&self) -> impl Iterator<Item = Notice<'_>> {
        self.alerts.iter().map(|(key, alert)| Notice(key, alert))
    }

    /// Returns the alerts that concern a workload. Work without GPUs spends nothing.
    pub fn notices_for<'a>(&'a self, pools: &'a Pools, workload: &'a Workload) -> impl Iterator<Item = Notice<'a>> {
        let is_concerned = !self.alerts.is_empty() && workload.spec.gang().iter().any(|group| group.each.gpu_milli > 0);
        let pools = pools.with_ancestors(&workload.pool).take_while(move |_| is_concerned);
        let owners = pools.flat_map(|pool| [(pool, None), (pool, Some(user_of(workload)))]);
        owners.flat_map(|(pool, user)| {
            let key = |period, unit| BudgetKey { pool: pool.clone(), user: user.map(SmolStr::new), period, unit };
            let alerts = self.alerts.range(key(Period::Day, Unit::GpuHours)..=key(Period::Year, Unit::Cost));
            alerts.map(|(key, alert)| Notice(key, alert))
        })
    }

    /// Returns the budget for which a workload has to wait longest.
    pub(crate) fn obstacle<'a>(&'a self, pools: &'a Pools, workload: &'a Workload) -> Option<Notice<'a>> {
        // After a hold it is new work again. Otherwise users could start jobs early, and keep them for later.
        let goes_on = |last: &Attempt| last.ended_at.is_none() || workload.hold_changed_at() <= Some(last.bound_at);
        let has_started = workload.attempts.last().is_some_and(goes_on)
            || workload.task.as_ref().is_some_and(|task| task.is_job_index);
        if has_started || workload.phase.is_terminal() || workload.runs.is_some() {
            return None;
        }
        self.notices_for(pools, workload).filter(Notice::is_exhausted).max_by_key(Notice::renews_at)
    }
}

impl State {
    /// Returns all budgets with their use in the current period.
    pub fn budgets(&self, at: UnixMs) -> Vec<BudgetUse<'_>> {
        let now = self.now.max(at);
        let status = |(key, (budget, used)): (BudgetKey, _)| BudgetUse {
            pool: key.pool,
            user: key.user,
            budget,
            used_milli: used,
            state: state_of(budget, used),
            renews_at: key.period.next(now),
        };
        self.accounts.spending(&self.pools, now).into_iter().map(status).collect()
    }

    /// Returns the budget that keeps a workload waiting.
    pub fn exhausted_budget<'a>(&'a self, workload: &'a Workload) -> Option<Notice<'a>> {
        self.accounts.obstacle(&self.pools, workload)
    }

    /// Returns true if a review would change the alerts.
    pub fn needs_budget_review(&self, now: UnixMs) -> bool {
        self.accounts.current_alerts(&self.pools, now) != *self.accounts.alerts
    }

    /// Updates the alerts. Returns the workloads whose marks are outdated. `has_moved` is true if a pool has a new parent,
    /// and so other budgets.
    pub(crate) fn review_budgets(&mut self, has_moved: bool) -> Vec<WorkloadKey> {
        let alerts = self.accounts.current_alerts(&self.pools, self.now);
        if alerts == *self.accounts.alerts && (!has_moved || alerts.is_empty()) {
            return vec![];
        }
        self.accounts.alerts = Arc::new(alerts);
        let queued = self.indices.usage.values().flat_map(|usage| usage.queue.values());
        let waiting = queued.filter_map(|entry| self.workload(&entry.key)).chain(self.parents());
        let outdated = waiting.filter(|workload| workload.is_over_budget != self.exhausted_budget(workload).is_some());
        outdated.map(|workload| workload.key.clone()).collect()
    }
}
