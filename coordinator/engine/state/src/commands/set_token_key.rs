//! Sets the key with which a replica signs workload tokens, or stops it from issuing any.

use protocol::ids::ReplicaId;

use super::context::CommandContext;
use super::{Outcome, Refusal};
use crate::token_keys::PublicKey;

impl CommandContext<'_> {
    pub(super) fn set_token_key(&mut self, replica: ReplicaId, key: Option<PublicKey>) -> Result<Outcome, Refusal> {
        match self.state.token_keys.set(replica, key, self.now) {
            Ok(()) => Ok(Outcome::Done),
            Err(why) => Err(Refusal::TokenKeyRefused { replica, why: why.to_string() }),
        }
    }
}
