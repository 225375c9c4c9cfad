//! Ends a pool's raised entitlement. The logs of releases before 0.4.0 also have commands that raise it.

use super::context::CommandContext;
use super::{GrantCredit, Outcome, Refusal};

impl CommandContext<'_> {
    pub(super) fn grant_credit(&mut self, command: &GrantCredit) -> Result<Outcome, Refusal> {
        let GrantCredit { term, pool, grant } = command;
        let stale = |why: String| Err(Refusal::StaleGrant { pool: pool.clone(), why });
        if let Err(why) = self.state.check_planned_in(*term) {
            return stale(why.to_string());
        }
        if self.state.pools.spec(pool).is_none() {
            return stale("the pool no longer exists".into());
        }
        if grant.is_some() && !self.state.pools.is_leaf(pool) {
            return stale("it has pools below it".into());
        }
        self.state.pools.set_credit_grant(pool, grant.clone());
        self.pool_changed(pool);
        Ok(Outcome::Done)
    }
}
