//! The nodes that operators have cordoned in Tidewater. Every replica sends them, and the leader's list counts. It
//! remains in force while no leader is reachable.

use std::collections::BTreeMap;

use protocol::control::CoordinatorMessage;
use protocol::ids::{NodeName, ReplicaId};

use crate::cluster::Input;

#[derive(Default)]
pub(super) struct Cordons {
    by_replica: BTreeMap<ReplicaId, Vec<NodeName>>,
    leader: Option<ReplicaId>,
    in_force: Vec<NodeName>,
}

impl Cordons {
    /// Returns the cordoned nodes if an input has changed them.
    pub(super) fn observe(&mut self, input: &Input) -> Option<Vec<NodeName>> {
        match input {
            Input::Connected { replica } => {
                self.by_replica.insert(*replica, vec![]);
                self.leader.take_if(|leader| leader == replica);
            }
            Input::FromCoordinator { replica, message: CoordinatorMessage::CordonedNodes { nodes } } => {
                self.by_replica.insert(*replica, nodes.clone());
            }
            Input::FromCoordinator {
                replica,
                message: CoordinatorMessage::Lease { .. } | CoordinatorMessage::Command { .. },
            } if self.leader != Some(*replica) => self.leader = Some(*replica),
            _ => return None,
        }
        let nodes = self.by_replica.get(&self.leader?).filter(|nodes| **nodes != self.in_force)?;
        self.in_force.clone_from(nodes);
        Some(nodes.clone())
    }
}

#[cfg(test)]
mod tests {
    use protocol::ids::Term;

    use super::*;

    #[test]
    fn cordons_follow_the_leader() {
        let nodes = vec![NodeName::new("gpu-1").unwrap()];
        let from = |replica, message| Input::FromCoordinator { replica: ReplicaId(replica), message };
        let connected = |replica| Input::Connected { replica: ReplicaId(replica) };
        let list = || CoordinatorMessage::CordonedNodes { nodes: nodes.clone() };
        let lease = || CoordinatorMessage::Lease { nonce: 1, term: Term(1), ttl_ms: 1, attempts: vec![] };
        let mut cordons = Cordons::default();
        for (input, expected) in [
            (connected(1), None),
            (connected(2), None),
            (from(1, lease()), None),
            (from(2, list()), None),
            (from(1, list()), Some(nodes.clone())),
            (from(2, lease()), None),
            // The node was uncordoned between two sessions.
            (connected(2), None),
            (from(2, lease()), Some(vec![])),
        ] {
            assert_eq!(cordons.observe(&input), expected, "{input:?}");
        }
    }
}
