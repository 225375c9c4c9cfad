//! Deletes a pool. It must have no pools below it and no live workloads, and no ownership rule may
//! lead to it.

use protocol::ids::PoolName;
use protocol::pool::objects::POOL_KIND;

use super::context::CommandContext;
use super::{Outcome, Refusal};

impl CommandContext<'_> {
    pub(super) fn delete_pool(&mut self, name: &PoolName) -> Result<Outcome, Refusal> {
        let live = self.state.usage(name).map_or(0, |usage| usage.live);
        self.state.pools.check_delete(name, live)?;
        self.state.accounts.delete_pool(name, &self.state.pools, self.now);
        self.state.pools.remove(name, self.index);
        self.review_budgets(false);
        self.remove_metadata(POOL_KIND, name.as_str());
        self.pool_changed(name);
        Ok(Outcome::Done)
    }
}
