//! The gang that a specification describes, independent of its framework.

use std::sync::Arc;

use super::native::change_rules;
use super::{GroupNeed, GroupSpec, HeadSpec, NativeManifest, Spot, WorkloadSpec};
use crate::autoscaling::not_spot;
use crate::ids::GroupName;
use crate::kubernetes::{ObjectKind, ObjectUse, PodConstraints};
use crate::resources::Resources;
use crate::sku::Sku;

impl WorkloadSpec {
    /// Returns the demands of a group's pods on their nodes.
    pub fn constraints_of(&self, group: &GroupName) -> Option<Arc<PodConstraints>> {
        let mut constraints = self.written_constraints(group);
        self.refuse_spot(&mut constraints);
        constraints
    }

    fn refuse_spot(&self, constraints: &mut Option<Arc<PodConstraints>>) {
        if self.placement.spot == Spot::Never {
            Arc::make_mut(constraints.get_or_insert_default()).selector.extend(not_spot());
        }
    }

    fn written_constraints(&self, group: &GroupName) -> Option<Arc<PodConstraints>> {
        if let Some(manifest) = &self.manifest {
            return manifest.all_groups().find(|need| need.name == *group)?.constraints.clone();
        }
        let mut constraints = self.pod_template.as_ref().and_then(|template| template.constraints_of(self, group));
        if !self.volumes.is_empty() {
            let kind = ObjectKind::PersistentVolumeClaim;
            let claims = self.volumes.iter().map(|volume| ObjectUse { kind, name: volume.claim.clone() });
            change_rules(&mut constraints, |rules| rules.objects.extend(claims));
        }
        constraints
    }

    /// Returns the gang: all groups with the members that start together. They all start in one
    /// cluster, or not at all.
    pub fn gang(&self) -> Vec<GroupNeed> {
        let mut gang = self.gang_without_template();
        for need in gang.iter_mut().filter(|_| self.manifest.is_none()) {
            need.constraints = self.written_constraints(&need.name);
            if let Some(template) = &self.pod_template {
                need.each = template.whole_pod(need.each);
            }
        }
        gang.iter_mut().for_each(|need| self.refuse_spot(&mut need.constraints));
        self.add_topology(&mut gang);
        gang
    }

    /// Returns the resources of the main container of a group's members, without the other containers
    /// of the pod template.
    pub fn main_resources(&self, group: &GroupName) -> Option<Resources> {
        self.gang_without_template().into_iter().find(|need| need.name == *group).map(|need| need.each)
    }

    fn gang_without_template(&self) -> Vec<GroupNeed> {
        let need = |name: GroupName, count: u32, each: Resources, skus: Vec<Sku>| GroupNeed {
            name,
            count,
            each,
            skus,
            spread: self.placement.spread,
            zones: self.placement.zones.clone(),
            constraints: None,
            topology: None,
        };
        let fixed = |name: &str, head: &HeadSpec| {
            let each = Resources { cpu_milli: head.cpu.0, memory_mib: head.memory.0, gpu_milli: 0 };
            need(GroupName::new(name).expect("a constant name is valid"), 1, each, vec![])
        };
        let group = |group: &GroupSpec| {
            let each = Resources { cpu_milli: group.cpu.0, memory_mib: group.memory.0, gpu_milli: group.gpus.0 };
            need(group.name.clone(), group.least(), each, group.gpu.clone())
        };
        if let Some(section) = self.section() {
            let head = section.head.map(|(name, head)| fixed(name, head));
            return head.into_iter().chain(section.groups.iter().map(group)).collect();
        }
        let placed = |need: &GroupNeed| GroupNeed {
            spread: self.placement.spread,
            zones: self.placement.zones.clone(),
            ..need.clone()
        };
        let native = self.manifest.as_ref().and_then(NativeManifest::gang);
        native.iter().flat_map(|gang| &gang.groups).map(placed).collect()
    }
}
