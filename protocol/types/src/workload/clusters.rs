//! The clusters that a workload requires, prefers or avoids.

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::WorkloadSpec;
use crate::ids::ClusterName;

/// Clusters by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ClusterSpec {
    /// The only clusters that are allowed. If empty, all are.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub require: Vec<ClusterName>,
    /// Clusters that are preferred if they have enough free capacity, the best first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub prefer: Vec<ClusterName>,
    /// Clusters that are never used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub avoid: Vec<ClusterName>,
}

impl ClusterSpec {
    /// Returns true if the workload may run in this cluster.
    pub fn allow(&self, cluster: &ClusterName) -> bool {
        (self.require.is_empty() || self.require.contains(cluster)) && !self.avoid.contains(cluster)
    }

    /// Returns the cluster's index in the preferences, or their number if it isn't preferred.
    pub fn rank(&self, cluster: &ClusterName) -> usize {
        self.prefer.iter().position(|preferred| preferred == cluster).unwrap_or(self.prefer.len())
    }
}

/// The most clusters in each list.
const MAX_CLUSTERS: usize = 256;

impl WorkloadSpec {
    pub(super) fn check_clusters(&self, bad: &mut impl FnMut(String, String)) {
        let ClusterSpec { require, prefer, avoid } = &self.placement.clusters;
        if [require, prefer, avoid].iter().any(|list| list.len() > MAX_CLUSTERS) {
            return bad(
                "spec.placement.clusters".into(),
                format!("each list may have at most {MAX_CLUSTERS} clusters"),
            );
        }
        for (index, cluster) in avoid.iter().enumerate() {
            if require.contains(cluster) || prefer.contains(cluster) {
                let problem = format!("{cluster} is also required or preferred: remove it from one list");
                bad(format!("spec.placement.clusters.avoid[{index}]"), problem);
            }
        }
    }
}
