//! The reason why a gang does not fit into the domains that it requires.

use std::fmt;

use record::Record;
use serde::{Deserialize, Serialize};

use crate::topology::noun;

/// A lack of room within the domains of a level.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Record)]
#[serde(rename_all = "camelCase")]
pub struct DomainShortage {
    /// The level.
    pub level: String,
    /// The size of the segments that each need a domain. `None` if the whole gang needs one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment: Option<u32>,
    /// True if no two members could share a node.
    pub are_nodes: bool,
    /// The cluster's own levels, if this is none of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known: Vec<String>,
}

impl DomainShortage {
    /// Describes it, for a gang of `needs` members of which `fits` fit.
    pub fn text(&self, needs: u32, fits: u32) -> impl fmt::Display {
        fmt::from_fn(move |f| {
            let domain = noun(&self.level);
            let unit = |count: u32| match (self.are_nodes, count) {
                (true, 1) => "node",
                (true, _) => "nodes",
                (false, count) => super::members(count),
            };
            match self.segment {
                _ if !self.known.is_empty() => {
                    write!(f, "has no topology level {:?}, only {}", self.level, self.known.join(", "))
                }
                None => write!(f, "needs {needs} {} in one {domain}; the best has {fits}", unit(needs)),
                Some(size) => {
                    let (needed, found) = (needs.div_ceil(size.max(1)), fits / size.max(1));
                    write!(f, "needs {needed} x {size} {}, each in one {domain}; {found} fit", unit(size))
                }
            }
        })
    }
}
