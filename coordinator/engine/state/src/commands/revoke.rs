//! Revokes the certificates that a replica, an agent or a node has. Coordinators and agents close its
//! connections. It can connect again with a certificate that the CA issued later.

use std::sync::Arc;

use protocol::identity::{Identity, Revocations};

use super::context::CommandContext;
use super::{Outcome, Refusal};

impl CommandContext<'_> {
    pub(super) fn revoke(&mut self, whose: &Identity) -> Result<Outcome, Refusal> {
        let now = self.now;
        match Arc::make_mut(&mut self.state.revocations).revoke(whose.clone(), now) {
            true => Ok(Outcome::Done),
            false => Err(Refusal::TooManyRevocations { limit: Revocations::MOST }),
        }
    }
}
