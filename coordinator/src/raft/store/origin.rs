//! Records a replica's part in the growth from one replica to three (`driver::growth`).

use ::record::Record;

use super::{LogPosition, PersistError, Store, name, put};
use crate::raft::wire::ConfState;

/// How a replica became one of three. The position is the end of the single replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub enum ReplicaOrigin {
    /// It was the single replica.
    Founder(LogPosition),
    /// It was added.
    Added(LogPosition),
}

protocol::stored! {
    ReplicaOrigin: 64,
}

impl Store {
    /// Returns the replica's origin; `None` if this disk took no part in a growth.
    pub(in crate::raft) fn origin(&self) -> Option<ReplicaOrigin> {
        self.origin
    }

    /// Writes the origin and the voters in one transaction.
    pub(in crate::raft) fn set_origin(&mut self, origin: ReplicaOrigin, voters: ConfState) -> Result<(), PersistError> {
        self.transact(|_, _, state| {
            put(state, name::ORIGIN, &origin)?;
            put(state, name::CONF_STATE, &voters)
        })?;
        self.origin = Some(origin);
        self.conf_state = voters;
        Ok(())
    }
}
