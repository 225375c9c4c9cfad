//! Deletes the ownership rule of a namespace.

use protocol::ids::Namespace;
use protocol::pool::objects::OWNERSHIP_KIND;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::state::pools::PoolError;

impl CommandContext<'_> {
    pub(super) fn delete_ownership_rule(&mut self, owner: &Namespace) -> Result<Outcome, Refusal> {
        if !self.state.pools.owners().contains_key(owner) {
            return Err(PoolError::NoRule { owner: owner.clone() }.into());
        }
        self.state.pools.remove_owner(owner, self.index);
        self.remove_metadata(OWNERSHIP_KIND, owner.as_str());
        self.owner_changed(owner);
        Ok(Outcome::Done)
    }
}
