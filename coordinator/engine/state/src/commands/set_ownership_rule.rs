//! Creates or changes the ownership rule of a namespace. Existing workloads keep their pool.

use protocol::ids::Namespace;
use protocol::pool::OwnershipSpec;
use protocol::pool::objects::OWNERSHIP_KIND;

use super::context::CommandContext;
use super::set_pool::check_expected;
use super::{Expect, Outcome, Refusal};

impl CommandContext<'_> {
    pub(super) fn set_ownership_rule(
        &mut self,
        owner: &Namespace,
        spec: &OwnershipSpec,
        expect: Expect,
    ) -> Result<Outcome, Refusal> {
        let before = self.state.pools.owners().get(owner).map(|rule| (&rule.spec == spec, rule.version));
        let current =
            before.map(|(is_same, version)| (is_same && self.keeps_metadata(OWNERSHIP_KIND, owner.as_str()), version));
        if let Some(version) = check_expected(current, expect, || format!("the ownership rule of {owner}"))? {
            return Ok(Outcome::Set { version });
        }
        self.state.pools.check_owner(owner, spec)?;
        self.state.pools.set_owner(owner, spec.clone(), self.now, self.index);
        self.store_metadata(OWNERSHIP_KIND, owner.as_str(), before.map(|(is_same, _)| is_same));
        self.owner_changed(owner);
        Ok(Outcome::Set { version: self.index })
    }
}
