//! How close to each other the members of a gang have to be in the network.

use std::sync::Arc;

use record::Record;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{GroupNeed, WorkloadSpec, is_default, is_fixed};
use crate::ids::NodeName;
use crate::resources::Span;
use crate::topology::is_level;

/// Keeps the members with GPUs close to each other. A level is a name, such as `nvlink`, `leaf` or `spine`, or the key
/// of a label of nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, Record, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TopologySpec {
    /// The level at which all members share one domain. With `segment` and no `segmentLevel`, each segment does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require: Option<String>,
    /// The level at which they use as few domains as possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefer: Option<String>,
    /// The number of consecutive members that are never split between domains.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment: Option<u32>,
    /// The level of those domains. By default it is `require`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segment_level: Option<String>,
    /// How long the workload waits for a single domain of the preferred level.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_for: Option<Span>,
}

/// A [`TopologySpec`] as the planner reads it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopologyNeed {
    /// The levels at which all members share a domain.
    pub whole: Vec<String>,
    /// The size of a segment, and its level.
    pub segment: Option<(u32, String)>,
    /// The preferred level.
    pub prefer: Option<String>,
    /// How long that counts as required.
    pub wait_for: Option<Span>,
    /// The nodes of the running members that new ones join.
    pub beside: Vec<NodeName>,
}

impl TopologyNeed {
    /// Returns true if it rules out any placement.
    pub fn is_required(&self) -> bool {
        !self.whole.is_empty() || self.segment.is_some()
    }
}

impl TopologySpec {
    /// Returns true if it rules out any placement, apart from `waitFor`.
    pub fn is_required(&self) -> bool {
        self.require.is_some() || self.segment.is_some()
    }

    /// Returns the levels that it names, each with its field.
    pub fn levels(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let all = [("require", &self.require), ("prefer", &self.prefer), ("segmentLevel", &self.segment_level)];
        all.into_iter().filter_map(|(field, level)| Some((field, level.as_ref()?)))
    }

    /// Returns what it demands, if anything.
    pub fn need(&self) -> Option<TopologyNeed> {
        let mut whole = self.require.clone();
        let segment = self.segment.and_then(|size| Some((size, self.segment_level.clone().or_else(|| whole.take())?)));
        let need = TopologyNeed {
            whole: whole.into_iter().collect(),
            segment,
            prefer: self.prefer.clone(),
            wait_for: self.wait_for,
            beside: vec![],
        };
        Some(need).filter(|need| !is_default(need))
    }
}

/// Returns a test for the groups of a gang that a topology concerns: those with GPUs, or else all but a head or driver.
pub fn confined_groups(gang: &[GroupNeed]) -> impl Fn(&GroupNeed) -> bool + use<> {
    let has_gpus = gang.iter().any(|group| group.each.gpu_milli > 0);
    move |group| if has_gpus { group.each.gpu_milli > 0 } else { !is_fixed(&group.name) }
}

impl WorkloadSpec {
    pub(super) fn add_topology(&self, gang: &mut [GroupNeed]) {
        let Some(need) = self.placement.topology.need().map(Arc::new) else { return };
        let is_confined = confined_groups(gang);
        gang.iter_mut().filter(|group| is_confined(group)).for_each(|group| group.topology = Some(Arc::clone(&need)));
    }

    pub(super) fn check_topology(&self, bad: &mut impl FnMut(String, String)) {
        let topology = &self.placement.topology;
        let mut bad = |field: &str, problem: String| bad(format!("spec.placement.topology.{field}"), problem);
        for (field, _) in topology.levels().filter(|(_, level)| !is_level(level)) {
            bad(field, "write a level, such as nvlink, leaf or spine, or the key of a label of nodes".into());
        }
        if topology.wait_for.is_some() && topology.prefer.is_none() {
            bad("waitFor", "it limits the wait for a preferred level: set prefer, or leave it out".into());
        }
        match topology.segment {
            Some(size) => self.segment_problem(size).into_iter().for_each(|problem| bad("segment", problem)),
            None if topology.segment_level.is_some() => {
                bad("segmentLevel", "set segment to the number of members in each segment, or leave it out".into());
            }
            None => {}
        }
    }

    pub(super) fn segment_problem(&self, size: u32) -> Option<String> {
        let topology = &self.placement.topology;
        let gang = self.gang();
        let is_confined = confined_groups(&gang);
        let members: u64 = gang.iter().filter(|group| is_confined(group)).map(|group| u64::from(group.count)).sum();
        if topology.require.is_none() && topology.segment_level.is_none() {
            Some("set require to the level at which each segment shares a domain, such as nvlink".into())
        } else if self.is_serving() || self.elastic().next().is_some() {
            Some("a workload that changes its size has no segments: give it a fixed size, or leave this out".into())
        } else if size == 0 || !members.is_multiple_of(size.into()) {
            Some(format!("the {members} members can't be divided into segments of {size}: write a divisor"))
        } else {
            None
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn ray(topology: Value) -> WorkloadSpec {
        let workers = json!([{"count": 6, "cpu": 1, "memory": "1Gi", "gpus": 4}]);
        let ray = json!({"entrypoint": "x", "head": {"cpu": 1, "memory": "2Gi"}, "workers": workers});
        serde_json::from_value(json!({"ray": ray, "placement": {"topology": topology}})).unwrap()
    }

    #[test]
    fn segment_takes_the_required_level_unless_it_has_its_own() {
        let need = |topology| ray(topology).gang().pop().unwrap().topology.unwrap();
        let short = need(json!({"require": "nvlink", "segment": 3}));
        assert_eq!((short.whole.len(), &short.segment), (0, &Some((3, "nvlink".into()))));
        let long = need(json!({"require": "spine", "segment": 3, "segmentLevel": "nvlink"}));
        assert_eq!((&long.whole[..], &long.segment), (&["spine".into()][..], &short.segment));
        assert_eq!(ray(json!({"require": "leaf"})).gang()[0].topology, None, "the head is exempt");
    }

    #[test]
    fn errors_name_field_and_remedy() {
        for (topology, field, remedy) in [
            (json!({"require": "one rack"}), "require", "such as nvlink"),
            (json!({"prefer": ""}), "prefer", "such as nvlink"),
            (json!({"waitFor": "5m"}), "waitFor", "set prefer"),
            (json!({"segment": 2}), "segment", "set require"),
            (json!({"segment": 4, "require": "leaf"}), "segment", "the 6 members"),
            (json!({"segment": 0, "require": "leaf"}), "segment", "write a divisor"),
            (json!({"segmentLevel": "leaf"}), "segmentLevel", "set segment"),
        ] {
            let [error] = &ray(topology).problems()[..] else { panic!("{field}: not one error") };
            assert!(error.field.ends_with(field) && error.problem.contains(remedy), "{error}");
        }
    }
}
