//! Where volumes can be used, by the rules of the scheduler's plugins VolumeBinding, VolumeZone, VolumeRestrictions
//! and NodeVolumeLimits.

mod objects;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use protocol::kubernetes::{
    ATTACHABLE_VOLUMES, CountedResource, LOCAL_VOLUMES, LabelRequirement, NODE_NAME, ObjectFacts,
};

use super::pods::PodUsage;
use super::selectors::{NodeSet, unusable};
use super::table::{Reads, Table};
pub(super) use objects::{CsiDriver, CsiNode, StorageCapacity, StorageClass, Volume, VolumeClaim};
use objects::{host_group, migrated_driver};

const NO_VOLUME: &str = "has no available volume, and none can be provisioned";

#[derive(Default)]
pub(super) struct Storage {
    pub claims: Table<VolumeClaim>,
    pub volumes: Table<Volume>,
    pub classes: Table<StorageClass>,
    pub drivers: Table<CsiDriver>,
    pub nodes: Table<CsiNode>,
    pub capacities: Table<StorageCapacity>,
}

impl Storage {
    pub fn is_pending(&self) -> bool {
        self.claims.is_pending()
            || self.volumes.is_pending()
            || self.classes.is_pending()
            || self.drivers.is_pending()
            || self.nodes.is_pending()
            || self.capacities.is_pending()
    }

    /// With one of these kinds missing, a usable claim could look unusable.
    pub fn is_known(&self, reads: &Reads) -> bool {
        self.claims.is_known(reads)
            && self.volumes.is_known(reads)
            && self.classes.is_known(reads)
            && self.drivers.is_known(reads)
            && self.capacities.is_known(reads)
    }

    /// Returns the limit of each driver that has one on this node. A volume counts once, however many pods use it.
    pub fn attachable_volumes(&self, node: &str, pods: &[&PodUsage], reads: &Reads) -> Vec<(String, CountedResource)> {
        let Some(node) = self.nodes.get(node, reads) else { return vec![] };
        let claims = pods.iter().flat_map(|pod| &pod.volume_claims);
        let claims = claims.filter_map(|key| Some((self.driver_of(self.claims.get(key, reads)?, reads)?, key)));
        let disks = pods.iter().flat_map(|pod| &pod.facts).flat_map(|pod| &pod.disks);
        let disks = disks.filter_map(|disk| Some((migrated_driver(disk.id.split_once(' ')?.0)?, &disk.id)));
        let attached: BTreeSet<(&str, &String)> = claims.chain(disks).collect();
        let limits = node.0.iter().filter_map(|(name, driver)| {
            let foreign = attached.iter().filter(|(used, _)| used == name).count() as u64;
            Some((format!("{ATTACHABLE_VOLUMES}{name}"), CountedResource { allocatable: driver.max_volumes?, foreign }))
        });
        limits.collect()
    }

    /// Returns a host's volumes by class. Those that members got as ephemeral volumes are included, because the planner
    /// subtracts them. `is_own_pod` takes a UID.
    pub fn local_volumes(
        &self,
        host: &str,
        is_own_pod: impl Fn(&str) -> bool,
        reads: &Reads,
    ) -> BTreeMap<String, CountedResource> {
        let mut counts: BTreeMap<String, CountedResource> = BTreeMap::new();
        for volume in self.volumes.group(&host_group(host), reads) {
            let Some(taker) = &volume.offered_to else { continue };
            let owner = || self.claims.get(taker, reads)?.owner.as_deref();
            if *taker == volume.spec.class || owner().is_some_and(&is_own_pod) {
                counts.entry(format!("{LOCAL_VOLUMES}{}", volume.spec.class)).or_default().allocatable += 1;
            }
        }
        counts
    }

    /// Returns the counted resource that a new claim of this class takes.
    fn taken_by_new_claim(&self, class: &StorageClass, reads: &Reads) -> BTreeMap<String, u64> {
        if class.driver.is_none() && self.volumes.group(&class.name, reads).all(|volume| volume.host().is_some()) {
            return [(format!("{LOCAL_VOLUMES}{}", class.name), 1)].into();
        }
        one_attachment(class.driver.as_deref())
    }

    pub fn claim_facts(&self, key: &str, reads: &Reads) -> Option<ObjectFacts> {
        let claim = self.claims.get(key, reads)?;
        let mut facts = match &claim.volume {
            _ if claim.is_being_deleted => unusable("is being deleted"),
            _ if claim.is_lost => unusable("has lost its volume"),
            Some(volume) if claim.is_bound => self.bound(volume, reads),
            Some(volume) => unusable(format!("is not bound to its volume {volume} yet")),
            None => match self.classes.get(&claim.spec.class, reads) {
                Some(class) if class.waits_for_consumer => self.awaiting_consumer(key, claim, class, reads),
                None if !claim.spec.class.is_empty() => {
                    unusable(format!("is not bound, and its StorageClass {} does not exist", claim.spec.class))
                }
                _ => unusable("is not bound to a volume yet"),
            },
        };
        let max_users = claim.spec.has_mode("ReadWriteOncePod").then_some(1);
        facts.resources.extend(one_attachment(self.driver_of(claim, reads)));
        Some(ObjectFacts { max_users, ..facts })
    }

    /// Returns where a new claim of this class can get a volume.
    pub fn class_facts(&self, name: &str, reads: &Reads) -> Option<ObjectFacts> {
        let class = if name.is_empty() { self.default_class(reads)? } else { self.classes.get(name, reads)? };
        let existing =
            self.volumes.group(&class.name, reads).map(|volume| (volume.spec.bytes, volume.affinity.clone()));
        let mut node_terms_by_mib: BTreeMap<u64, Vec<_>> = BTreeMap::new();
        for (bytes, nodes) in self.provisionable(class, reads).into_iter().chain(existing) {
            node_terms_by_mib.entry(bytes >> 20).or_default().extend(nodes.0);
        }
        let nodes = NodeSet(node_terms_by_mib.values().flatten().cloned().collect());
        let resources = self.taken_by_new_claim(class, reads);
        Some(ObjectFacts { resources, node_terms_by_mib, ..nodes.into_facts(NO_VOLUME) })
    }

    /// Admission picks the newest of several defaults, and the first by name among equally old ones.
    fn default_class(&self, reads: &Reads) -> Option<&StorageClass> {
        let defaults = self.classes.all(reads).values().filter(|class| class.default_since.is_some());
        defaults.min_by_key(|class| Reverse(&class.default_since))
    }

    fn bound(&self, name: &str, reads: &Reads) -> ObjectFacts {
        let Some(volume) = self.volumes.get(name, reads) else {
            return unusable(format!("is bound to the volume {name}, which does not exist"));
        };
        let nodes = volume.affinity.intersection(&volume.zones());
        let together_by = self.is_exclusive(volume, reads).then(|| NODE_NAME.to_owned()).into_iter().collect();
        ObjectFacts { together_by, ..nodes.into_facts("has a volume whose node affinity selects no node") }
    }

    /// The first pod decides where the volume is, so all others must be within its reach.
    fn awaiting_consumer(&self, key: &str, claim: &VolumeClaim, class: &StorageClass, reads: &Reads) -> ObjectFacts {
        if let Some(node) = &claim.selected_node {
            return ObjectFacts {
                node_terms: vec![vec![LabelRequirement::equals(NODE_NAME, node)]],
                ..ObjectFacts::default()
            };
        }
        let sufficient = self.provisionable(class, reads).into_iter().filter(|(bytes, _)| *bytes >= claim.spec.bytes);
        let mut nodes = NodeSet(sufficient.flat_map(|(_, nodes)| nodes.0).collect());
        let mut together_by = BTreeSet::new();
        let mut is_exclusive = false;
        if let Some(driver) = &class.driver {
            let registered = self.nodes.group(driver, reads).find_map(|node| node.0.get(driver));
            together_by.extend(registered.into_iter().flat_map(|driver| driver.topology_keys.clone()));
            is_exclusive = claim.spec.is_for_one_node() && self.attaches(driver, reads);
        }
        for volume in self.matching_volumes(key, claim, reads) {
            nodes.0.extend_from_slice(&volume.affinity.0);
            together_by.extend(volume.affinity.keys());
            is_exclusive |= self.is_exclusive(volume, reads);
        }
        let together_by = if is_exclusive { vec![NODE_NAME.to_owned()] } else { together_by.into_iter().collect() };
        let has_reserved_volume = self.volumes.group(key, reads).next().is_some();
        let resources = if has_reserved_volume { BTreeMap::new() } else { self.taken_by_new_claim(class, reads) };
        ObjectFacts { together_by, resources, ..nodes.into_facts(NO_VOLUME) }
    }

    /// Returns the existing volumes that a claim can be bound to. One that is reserved for it excludes the others.
    fn matching_volumes(&self, key: &str, claim: &VolumeClaim, reads: &Reads) -> Vec<&Volume> {
        let offered_to = |group| self.volumes.group(group, reads).filter(|volume| volume.spec.can_hold(&claim.spec));
        let is_reserved = |volume: &&Volume| volume.claim_uid.as_ref().is_none_or(|uid| *uid == claim.uid);
        if let Some(reserved) = offered_to(key).find(is_reserved) {
            return vec![reserved];
        }
        let has_modes = |volume: &&Volume| claim.spec.access_modes.iter().all(|mode| volume.spec.has_mode(mode));
        offered_to(&claim.spec.class)
            .filter(has_modes)
            .filter(|volume| volume.labels.matches(&claim.selector))
            .collect()
    }

    /// Returns the places where a class can provision volumes, each with the size of the largest in bytes.
    fn provisionable(&self, class: &StorageClass, reads: &Reads) -> Vec<(u64, NodeSet)> {
        let Some(driver) = &class.driver else { return vec![] };
        if !class.waits_for_consumer || !self.drivers.get(driver, reads).is_some_and(|driver| driver.reports_capacity) {
            return vec![(u64::MAX, class.topologies.clone())];
        }
        let place = |capacity: &StorageCapacity| {
            Some((capacity.bytes, class.topologies.intersection(&NodeSet(vec![capacity.topology.clone()?]))))
        };
        self.capacities.group(&class.name, reads).filter(|capacity| capacity.bytes > 0).filter_map(place).collect()
    }

    /// True if pods on a second node would hang with a Multi-Attach error. The scheduler does not check this.
    fn is_exclusive(&self, volume: &Volume, reads: &Reads) -> bool {
        let is_attached = volume.driver.as_ref().map_or(volume.is_attached_in_tree, |name| self.attaches(name, reads));
        is_attached && volume.spec.is_for_one_node()
    }

    /// Kubernetes attaches the volumes of a driver that has no CSIDriver object.
    fn attaches(&self, driver: &str, reads: &Reads) -> bool {
        self.drivers.get(driver, reads).is_none_or(|driver| driver.attaches)
    }

    fn driver_of(&self, claim: &VolumeClaim, reads: &Reads) -> Option<&str> {
        match claim.volume.as_ref().and_then(|name| self.volumes.get(name, reads)) {
            Some(volume) => volume.driver.as_deref(),
            None => self.classes.get(&claim.spec.class, reads)?.driver.as_deref(),
        }
    }
}

fn one_attachment(driver: Option<&str>) -> BTreeMap<String, u64> {
    driver.map(|driver| (format!("{ATTACHABLE_VOLUMES}{driver}"), 1)).into_iter().collect()
}
