//! Where a workload may run, and where it prefers to.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterSpec, TopologySpec, is_default};
use crate::ids::{Region, WorkloadName, Zone};
use crate::resources::Money;

/// The constraints and preferences for a workload's placement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PlacementSpec {
    /// Regions that are required or preferred.
    #[serde(default)]
    pub regions: RegionSpec,
    /// Zones that are required or preferred.
    #[serde(default, skip_serializing_if = "is_default")]
    pub zones: ZoneSpec,
    /// Whether members run on separate nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub spread: Spread,
    /// Another workload of its namespace. This one is placed only in the cluster where the other
    /// one is, or was last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub same_cluster_as: Option<WorkloadName>,
    /// The highest price of all its GPUs together for an hour, in the fleet's currency.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_cost_per_hour: Option<Money>,
    /// True if its pods may run only on the chosen nodes, even if the cluster's own scheduler would
    /// prefer others.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pin: bool,
    /// Clusters that are required, preferred or avoided.
    #[serde(default, skip_serializing_if = "is_default")]
    #[n(6, default, level = 3)]
    pub clusters: ClusterSpec,
    /// How close to each other its members are in the network. By default they are as close as free nodes allow.
    #[serde(default, skip_serializing_if = "is_default")]
    #[n(7, default, level = 7)]
    pub topology: TopologySpec,
    /// Whether it may use nodes that the cloud can take back.
    #[serde(default, skip_serializing_if = "is_default")]
    #[n(8, default, level = 7)]
    pub spot: Spot,
}

/// Whether a workload may use spot nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Spot {
    /// It uses them like any others.
    #[default]
    Allow,
    /// It neither runs on them, nor are any requested for it.
    Never,
}

/// Whether the members of a group run on separate nodes. Different groups of a workload may still
/// share nodes.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Spread {
    /// Members are packed onto few nodes, so as to leave the most useful free capacity to others.
    #[default]
    None,
    /// Each member of a group needs its own node.
    Nodes,
}

impl Spread {
    /// Returns how many members of one group may use a node with enough free capacity for
    /// `members`.
    pub fn most(self, members: u64) -> u64 {
        match self {
            Spread::None => members,
            Spread::Nodes => members.min(1),
        }
    }
}

/// Preferred and required regions.
pub type RegionSpec = Wanted<Region>;

/// Preferred and required zones of nodes.
pub type ZoneSpec = Wanted<Zone>;

/// Preferred and required locations of one kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Wanted<T> {
    /// Locations that are preferred if they have enough free capacity, the best first.
    #[serde(default = "Vec::<T>::new")]
    pub prefer: Vec<T>,
    /// The only locations that are allowed. If empty, all are.
    #[serde(default = "Vec::<T>::new")]
    pub require: Vec<T>,
}

impl<T> Default for Wanted<T> {
    fn default() -> Self {
        Self { prefer: vec![], require: vec![] }
    }
}

impl<T: PartialEq> Wanted<T> {
    /// Returns true if this location is allowed. `None` stands for an unknown location.
    pub fn allow(&self, place: Option<&T>) -> bool {
        self.require.is_empty() || place.is_some_and(|place| self.require.contains(place))
    }

    /// Returns the location's index in the preferences, or their number if it isn't preferred.
    pub fn rank(&self, place: Option<&T>) -> usize {
        let found = place.and_then(|place| self.prefer.iter().position(|wanted| wanted == place));
        found.unwrap_or(self.prefer.len())
    }
}
