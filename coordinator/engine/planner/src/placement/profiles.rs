//! The profiles of one cluster's nodes, and how a group accepts and prefers them. A profile is what decides for every
//! group whether it may use a node: its zone, taints and architecture. Other labels are left to `filters`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use protocol::ids::Zone;
use protocol::kubernetes::{ARCH, Mismatch, NodeTraits, PodConstraints, Taint};
use protocol::workload::ZoneSpec;

use crate::capacity::NodeCapacity;

/// A profile of a cluster, as its index. There are no more profiles than nodes.
pub(crate) type ProfileId = u32;

/// The zone and the traits of one of the profile's nodes.
type Profile = (Option<Zone>, Option<Arc<NodeTraits>>);

/// The properties in which the nodes of a profile agree.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ProfileKey<'n> {
    zone: Option<&'n Zone>,
    traits: Option<TraitsKey<'n>>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct TraitsKey<'n> {
    taints: &'n [Taint],
    gpu_taints: &'n [Taint],
    architecture: Option<&'n String>,
}

fn key<'n>(zone: &'n Option<Zone>, traits: &'n Option<Arc<NodeTraits>>) -> ProfileKey<'n> {
    let traits = traits.as_ref().map(|traits| TraitsKey {
        taints: &traits.taints,
        gpu_taints: &traits.gpu_taints,
        architecture: traits.labels.get(ARCH),
    });
    ProfileKey { zone: zone.as_ref(), traits }
}

/// The profiles of one cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeProfiles {
    /// Sorted.
    all: Vec<Profile>,
    has_taints: bool,
    has_gpu_taints: bool,
    has_arm: bool,
}

impl NodeProfiles {
    pub(crate) fn of(nodes: &[NodeCapacity]) -> Self {
        let all: BTreeMap<_, _> = nodes.iter().map(|node| (key(&node.zone, &node.traits), node)).collect();
        let all: Vec<Profile> = all.into_values().map(|node| (node.zone.clone(), node.traits.clone())).collect();
        let traits = || all.iter().filter_map(|(_, traits)| traits.as_deref());
        let has_taints = traits().any(|traits| !traits.taints.is_empty());
        let has_gpu_taints = traits().any(|traits| !traits.gpu_taints.is_empty());
        let has_arm = traits().any(NodeTraits::is_arm);
        Self { all, has_taints, has_gpu_taints, has_arm }
    }

    /// Returns true if any node is tainted for GPUs.
    pub(crate) fn has_gpu_taints(&self) -> bool {
        self.has_gpu_taints
    }

    /// Returns true if any node is an Arm machine.
    pub(crate) fn has_arm(&self) -> bool {
        self.has_arm
    }

    /// Returns the profiles of each zone, or nothing if there is only one. Nodes without a zone form one.
    pub(crate) fn by_zone(&self) -> Vec<Range<ProfileId>> {
        if self.all.first().map(|(zone, _)| zone) == self.all.last().map(|(zone, _)| zone) {
            return vec![];
        }
        let mut end = 0;
        let range = |profiles: &[Profile]| {
            let start = end;
            end += profiles.len() as ProfileId;
            start..end
        };
        self.all.chunk_by(|one, other| one.0 == other.0).map(range).collect()
    }

    /// Returns the zones, sorted. A zone occurs once for each of its profiles.
    pub(crate) fn zones(&self) -> impl Iterator<Item = &Zone> {
        self.all.iter().filter_map(|(zone, _)| zone.as_ref())
    }

    /// Returns the profile of one of the cluster's nodes.
    pub(crate) fn id(&self, node: &NodeCapacity) -> ProfileId {
        let own = key(&node.zone, &node.traits);
        self.all.partition_point(|(zone, traits)| key(zone, traits) < own) as ProfileId
    }

    /// Returns how a group accepts and prefers the profiles.
    pub(crate) fn ranks(&self, zones: &ZoneSpec, pod: Option<&PodConstraints>) -> ProfileRanks {
        if pod.is_none() && zones.require.is_empty() && zones.prefer.is_empty() && !self.has_taints {
            return ProfileRanks::default();
        }
        let rank = |(zone, traits): &Profile| {
            let is_accepted = zones.allow(zone.as_ref()) && mismatch(pod, traits.as_deref()).is_none();
            is_accepted.then(|| u8::try_from(zones.rank(zone.as_ref())).unwrap_or(u8::MAX))
        };
        ProfileRanks(self.all.iter().map(rank).collect())
    }
}

/// Returns the architecture or the taint that keeps a pod from a node.
pub(crate) fn mismatch<'a>(pod: Option<&'a PodConstraints>, node: Option<&'a NodeTraits>) -> Option<Mismatch<'a>> {
    let node = node?;
    let mut selector = pod.into_iter().flat_map(|pod| &pod.selector);
    let architecture = selector.find(|wanted| wanted.key == ARCH && !wanted.allows(node.labels.get(ARCH)));
    architecture.map(Mismatch::Label).or_else(|| node.untolerated(pod).map(Mismatch::Taint))
}

/// The ranks that a group gives to the profiles of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProfileRanks(
    /// The rank of each profile's zone; `None` if it is not accepted. Empty if all are equal to the group.
    Vec<Option<u8>>,
);

impl ProfileRanks {
    /// Returns the ranks of a group that accepts no other profiles than these.
    pub(crate) fn within(&self, profiles: &Range<ProfileId>) -> Self {
        Self((0..profiles.end).map(|profile| self.of(profile).filter(|_| profiles.contains(&profile))).collect())
    }

    /// Returns the rank of a profile, the lowest first, or `None` if it is not accepted.
    #[inline]
    pub(crate) fn of(&self, profile: ProfileId) -> Option<u8> {
        if self.0.is_empty() { Some(0) } else { self.0.get(profile as usize).copied().flatten() }
    }

    pub(crate) fn accept(&self, profile: ProfileId) -> bool {
        self.of(profile).is_some()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use protocol::capacity::Source;
    use protocol::ids::NodeName;
    use protocol::resources::Resources;

    use super::*;

    fn zone(name: &str) -> Zone {
        Zone::new(name).unwrap()
    }

    fn node(in_zone: Option<&str>) -> NodeCapacity {
        let empty = NodeCapacity::untouched(NodeName::new("n").unwrap(), None, Source::Declared, Resources::ZERO);
        NodeCapacity { zone: in_zone.map(zone), ..empty }
    }

    #[test]
    fn zone_ranks_honor_required_and_preferred_zones() {
        let nodes = [Some("b"), None, Some("a"), Some("b")].map(node);
        let profiles = NodeProfiles::of(&nodes);
        assert!(profiles.zones().eq(&[zone("a"), zone("b")]));
        assert_eq!(nodes.each_ref().map(|node| profiles.id(node)), [2, 0, 1, 2]);
        let looks = |prefer: &[&str], require: &[&str]| {
            let all = |names: &[&str]| names.iter().map(|name| zone(name)).collect();
            let ranks = profiles.ranks(&ZoneSpec { prefer: all(prefer), require: all(require) }, None);
            [0, 1, 2].map(|id| ranks.of(id))
        };
        assert_eq!(looks(&[], &[]), [Some(0); 3]);
        assert_eq!(looks(&["b"], &[]), [Some(1), Some(1), Some(0)]);
        assert_eq!(looks(&["b"], &["a"]), [None, Some(1), None], "who does not say where it is may be elsewhere");
        assert_eq!(looks(&[], &["a", "b"]), [None, Some(0), Some(0)]);
    }

    #[test]
    fn labels_and_resources_split_no_profiles() {
        let labeled = |number: u64| {
            let labels = [("karpenter.sh/nodepool".to_owned(), number.to_string())].into();
            let traits =
                NodeTraits { labels, resources: [("rdma/ib".to_owned(), number)].into(), ..NodeTraits::default() };
            NodeCapacity { traits: Some(Arc::new(traits)), ..node(None) }
        };
        assert_eq!(NodeProfiles::of(&[1, 2, 3].map(labeled)).all.len(), 1);
    }

    #[test]
    fn hundreds_of_zones_stay_distinct() {
        let nodes: Vec<NodeCapacity> = (0..300).map(|n| node(Some(&format!("z-{n:03}")))).collect();
        let profiles = NodeProfiles::of(&nodes);
        assert_eq!([0, 255, 299].map(|n| profiles.id(&nodes[n])), [0, 255, 299]);
    }
}
