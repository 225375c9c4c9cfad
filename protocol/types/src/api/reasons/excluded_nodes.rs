//! Nodes on which a member would fit if it might use them.

use record::Record;
use serde::{Deserialize, Serialize};

/// Nodes that a group may not use because of a taint, or of another filter of Kubernetes' scheduler.
#[derive(Debug, Clone, Eq, Serialize, Deserialize, Record)]
pub struct ExcludedNodes {
    /// Their number.
    pub nodes: u32,
    /// The reason, as the end of a sentence about the nodes.
    pub cause: String,
    /// The reason, for the choice of a remedy. The planner chooses remedies at once, so this is neither stored nor sent.
    #[serde(skip)]
    #[n(skip)]
    pub exclusion: Exclusion,
}

/// The reasons for an exclusion that have remedies of their own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Exclusion {
    /// The nodes are outside the one zone that the gang needs.
    OtherZone,
    /// The nodes are cordoned in Tidewater.
    Cordoned,
    /// Any other reason.
    #[default]
    Other,
}

impl ExcludedNodes {
    /// Returns nodes whose exclusion has no remedy of its own.
    pub fn new(nodes: u32, cause: String) -> Self {
        Self { nodes, cause, exclusion: Exclusion::Other }
    }
}

/// A decision equals its stored copy.
impl PartialEq for ExcludedNodes {
    fn eq(&self, other: &Self) -> bool {
        self.nodes == other.nodes && self.cause == other.cause
    }
}
