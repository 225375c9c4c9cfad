//! Resets the balances of a pool, of the pools below it and of their users. Balances are in the planner's memory, so
//! the next plan does that.

use protocol::ids::PoolName;

use super::context::CommandContext;
use super::{Outcome, Refusal};

impl CommandContext<'_> {
    pub(super) fn reset_balances(&mut self, pool: &PoolName) -> Result<Outcome, Refusal> {
        self.state.pools.spec(pool).ok_or_else(|| self.state.pools.unknown_pool(pool))?;
        self.state.pools.reset_balances(pool, self.index);
        self.pool_changed(pool);
        Ok(Outcome::Done)
    }
}
