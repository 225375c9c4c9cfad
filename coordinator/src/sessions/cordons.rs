//! Tells agents which of their nodes are cordoned. Followers do so too, so that a change of the leader leaves no gap.

use std::sync::Arc;

use engine::state::State;
use protocol::control::CoordinatorMessage;

use super::{Session, SessionAction, SessionId, Sessions};

impl Sessions {
    /// Returns the messages for the agents whose cordoned nodes have changed.
    pub fn announce_cordons(&mut self, state: &State) -> Vec<SessionAction> {
        self.sessions.iter_mut().filter_map(|(id, session)| session.announce_cordons(*id, state)).collect()
    }
}

impl Session {
    pub(super) fn announce_cordons(&mut self, id: SessionId, state: &State) -> Option<SessionAction> {
        let cordons = &state.clusters.get(&self.cluster)?.node_cordons;
        if self.hello.is_none() || Arc::ptr_eq(cordons, &self.cordons) {
            return None;
        }
        let announced = std::mem::replace(&mut self.cordons, Arc::clone(cordons));
        let message = || CoordinatorMessage::CordonedNodes { nodes: cordons.keys().cloned().collect() };
        announced.keys().ne(cordons.keys()).then(|| SessionAction::Send(id, message()))
    }
}
