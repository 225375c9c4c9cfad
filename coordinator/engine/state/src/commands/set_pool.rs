//! Creates or changes a pool. The change must respect every rule of the pool tree, whatever was
//! committed before it.

use protocol::ids::{LogIndex, PoolName};
use protocol::pool::PoolSpec;
use protocol::pool::objects::POOL_KIND;

use super::context::CommandContext;
use super::{Expect, Outcome, Refusal};
use crate::state::pools::PoolError;

impl CommandContext<'_> {
    pub(super) fn set_pool(&mut self, name: &PoolName, spec: &PoolSpec, expect: Expect) -> Result<Outcome, Refusal> {
        let before = self.state.pools.get(name).map(|pool| (&pool.spec == spec, pool.version));
        let current =
            before.map(|(is_same, version)| (is_same && self.keeps_metadata(POOL_KIND, name.as_str()), version));
        if let Some(version) = check_expected(current, expect, || format!("pool {name}"))? {
            return Ok(Outcome::Set { version });
        }
        let live = |pool: &PoolName| self.state.usage(pool).map_or(0, |usage| usage.live);
        self.state.pools.check_set(name, spec, live)?;
        let is_moved = self.state.pools.spec(name).is_some_and(|current| current.parent != spec.parent);
        let old_tree = is_moved.then(|| self.state.pools.clone());
        self.state.pools.set(name, spec.clone(), self.now, self.index);
        if let Some(old_tree) = &old_tree {
            self.state.accounts.move_pool(old_tree, &self.state.pools, self.now);
        }
        for key in self.state.with_stale_position(name) {
            // Any change inserts the workload again, at its new position in the queue.
            self.change(&key, |_, _| {});
        }
        self.review_budgets(old_tree.is_some());
        self.store_metadata(POOL_KIND, name.as_str(), before.map(|(is_same, _)| is_same));
        self.pool_changed(name);
        Ok(Outcome::Set { version: self.index })
    }
}

/// Checks the condition for a change. `current` tells whether the object is identical to the
/// requested one, and its version. Returns that version if it is identical, because the request was
/// repeated then, and `None` if the change can be made.
pub(super) fn check_expected(
    current: Option<(bool, LogIndex)>,
    expect: Expect,
    object: impl Fn() -> String,
) -> Result<Option<LogIndex>, Refusal> {
    if let Some((true, version)) = current {
        return Ok(Some(version));
    }
    match (expect, current) {
        (Expect::Absent, Some(_)) => Err(Refusal::Exists { what: object() }),
        (Expect::Version(expected), _) if current.map(|(_, version)| version) != Some(expected) => {
            let now = current.map_or(0, |(_, version)| version.0);
            Err(PoolError::Changed { expected: expected.0, now }.into())
        }
        _ => Ok(None),
    }
}
