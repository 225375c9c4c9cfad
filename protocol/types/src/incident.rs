//! Failures of attempts that are due to particular nodes.
//!
//! An incident is the beginning of a failure's message, and no field of its own. So it passes through the records and
//! coordinators of releases that don't know it, and they show it as an ordinary failure of the infrastructure.

use record::Record;

use crate::control::AttemptState;
use crate::errors::FailureClass;
use crate::ids::NodeName;

/// What happened to an attempt on a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Record)]
pub enum IncidentKind {
    /// A member was evicted or could not go on, which says nothing about the node's health.
    Disruption,
    /// The node could not start a member.
    StartFailure,
    /// The node stopped responding, was restarted or was deleted.
    Loss,
    /// The node announced its shutdown, as spot machines do.
    Notice,
}

impl IncidentKind {
    const ALL: [Self; 4] = [Self::Disruption, Self::StartFailure, Self::Loss, Self::Notice];

    /// Returns the words after the node's name. They must not change, because several releases read them.
    fn words(self) -> &'static str {
        match self {
            Self::Disruption => "",
            Self::StartFailure => " can't start pods",
            Self::Loss => " was lost",
            Self::Notice => " is being shut down",
        }
    }
}

/// The node that made an attempt fail, and how.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct NodeIncident {
    /// The node.
    pub node: NodeName,
    /// What happened there.
    pub kind: IncidentKind,
}

impl NodeIncident {
    /// Returns the final state of an attempt that failed because of this incident.
    pub fn failure(&self, details: &str) -> AttemptState {
        let message = format!("node {}{}: {details}", self.node, self.kind.words());
        AttemptState::Failed { class: FailureClass::Infrastructure, message, exit_code: None }
    }

    /// Returns the incident and the details of a [`Self::failure`], or `None` for any other state.
    pub fn of(state: &AttemptState) -> Option<(Self, &str)> {
        let AttemptState::Failed { class: FailureClass::Infrastructure, message, .. } = state else { return None };
        let (head, details) = message.strip_prefix("node ")?.split_once(": ")?;
        let (node, words) = head.split_at(head.find(' ').unwrap_or(head.len()));
        let kind = IncidentKind::ALL.into_iter().find(|kind| kind.words() == words)?;
        Some((Self { node: NodeName::new(node).ok()?, kind }, details))
    }
}

/// Begins the message of a [`Refusal`]. Must not change, because several releases read it.
const REFUSED: &str = "the scheduler refused ";
/// The most nodes that the message of a [`Refusal`] names. Avoiding any one of them changes the placement.
const MAX_NAMED_NODES: usize = 32;

/// The planned nodes on which the cluster's scheduler did not accept members.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct Refusal {
    /// The nodes.
    pub nodes: Vec<NodeName>,
}

impl Refusal {
    /// Returns the final state of an attempt that was withdrawn for this. `details` quotes the scheduler.
    pub fn failure(&self, details: &str) -> AttemptState {
        let nodes: Vec<&str> = self.nodes.iter().take(MAX_NAMED_NODES).map(NodeName::as_str).collect();
        let message = format!("{REFUSED}{}: {details}", nodes.join(", "));
        AttemptState::Failed { class: FailureClass::Capacity, message, exit_code: None }
    }

    /// Returns the refusal and the details of a [`Self::failure`] that names a node, or `None` for any other state.
    pub fn of(state: &AttemptState) -> Option<(Self, &str)> {
        let AttemptState::Failed { class: FailureClass::Capacity, message, .. } = state else { return None };
        let (names, details) = message.strip_prefix(REFUSED)?.split_once(": ")?;
        let nodes = names.split(", ").take(MAX_NAMED_NODES).map(|name| NodeName::new(name).ok());
        Some((Self { nodes: nodes.collect::<Option<_>>()? }, details))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_keeps_its_incident() {
        for kind in IncidentKind::ALL {
            let incident = NodeIncident { node: NodeName::new("ip-10-0-0-1.ec2.internal").unwrap(), kind };
            let state = incident.failure("pod a: gone");
            assert_eq!(NodeIncident::of(&state), Some((incident, "pod a: gone")));
        }
    }

    #[test]
    fn other_failures_have_no_incident() {
        let failed = |class, message: &str| AttemptState::Failed { class, message: message.into(), exit_code: None };
        assert_eq!(NodeIncident::of(&failed(FailureClass::User, "node a was lost: says the program")), None);
        assert_eq!(NodeIncident::of(&failed(FailureClass::Infrastructure, "node a has no room: for it")), None);
        assert_eq!(NodeIncident::of(&failed(FailureClass::Infrastructure, "pod p: node a was lost: x")), None);
    }
}
