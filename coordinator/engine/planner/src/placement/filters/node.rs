//! The filters that depend on one node and its pods.

use std::collections::BTreeMap;

use protocol::kubernetes::{
    ATTACHABLE_VOLUMES, CountedResource, HOSTNAME, LabelRequirement, NODE_NAME, NodeFacts, ObjectKind, ObjectUse,
    PodConstraints, REPORTED_LABELS, ZONE, first_unmet,
};
use protocol::resources::Resources;

use super::GroupFilters;
use super::cause::Cause;
use super::occupancy::{Occupancy, Present};
use crate::capacity::{NodeCapacity, Nodes};
use crate::placement::free_resources::FreeResources;
use crate::pods::{Members, Placed, Pod};

/// A node with its facts, if its agent reports any.
#[derive(Clone, Copy)]
pub(super) struct NodeView<'n> {
    pub(super) node: &'n NodeCapacity,
    pub(super) facts: Option<&'n NodeFacts>,
}

impl<'n> NodeView<'n> {
    pub(super) fn of(nodes: &'n Nodes, node: &'n NodeCapacity) -> Self {
        Self { node, facts: nodes.facts.as_ref().and_then(|facts| facts.nodes().get(&node.name)).map(|facts| &**facts) }
    }

    pub(super) fn label(self, key: &str) -> Option<&'n str> {
        match self.facts {
            _ if key == NODE_NAME => Some(self.node.name.as_str()),
            Some(facts) => facts.labels.get(key).map(String::as_str),
            // The nodes that a what-if adds have no labels.
            None if key == HOSTNAME => Some(self.node.name.as_str()),
            None if key == ZONE && self.node.zone.is_some() => self.node.zone.as_ref().map(|zone| zone.as_str()),
            None => self.node.traits.as_ref()?.labels.get(key).map(String::as_str),
        }
    }

    /// Returns a condition that keeps pods with this selector and these terms from the node.
    pub(super) fn unmet<'r>(
        self,
        selector: &'r [LabelRequirement],
        terms: &'r [Vec<LabelRequirement>],
    ) -> Option<&'r LabelRequirement> {
        // Agents that report only some labels don't pin pods, so their scheduler can check the others.
        let is_known = |key: &str| {
            self.facts.is_some() || (self.node.traits.is_some() && (key == NODE_NAME || REPORTED_LABELS.contains(&key)))
        };
        first_unmet(selector, terms, |wanted| wanted.allows_value(self.label(&wanted.key)) || !is_known(&wanted.key))
    }

    /// Returns the amount of a resource, or `None` if there is no limit.
    fn resource(self, name: &str) -> Option<CountedResource> {
        match self.facts {
            Some(facts) if name.starts_with(ATTACHABLE_VOLUMES) => facts.resources.get(name).copied(),
            Some(facts) => Some(facts.resources.get(name).copied().unwrap_or_default()),
            None => {
                let allocatable = self.node.traits.as_ref()?.resources.get(name).copied().unwrap_or(0);
                Some(CountedResource { allocatable, foreign: 0 })
            }
        }
    }
}

/// Returns the value of any label of a node.
pub(crate) fn label_of<'n>(nodes: &'n Nodes, node: &'n NodeCapacity, key: &str) -> Option<&'n str> {
    NodeView::of(nodes, node).label(key)
}

/// Returns how many pods an empty node admits by their selectors and counted resources.
pub(crate) fn members_on_empty(pod: &PodConstraints, nodes: &Nodes, node: &NodeCapacity) -> u64 {
    let node = NodeView::of(nodes, node);
    if node.unmet(&pod.selector, &pod.terms).is_some() {
        return 0;
    }
    let by_resource = pod.counted().filter_map(|(name, units)| node.resource(name)?.allocatable.checked_div(*units));
    by_resource.min().unwrap_or(u64::MAX)
}

impl GroupFilters {
    pub(super) fn node(&self, row: u32) -> NodeView<'_> {
        NodeView::of(&self.nodes, &self.nodes[row as usize])
    }

    /// Returns how many members a node would admit if no other pod were there.
    pub(crate) fn room_on_empty(&self, row: u32, each: &Resources) -> u64 {
        let free = FreeResources::of_empty(&self.nodes[row as usize]);
        self.room(row, &free, each, &Occupancy::new(Present::Nobody)).unwrap_or(0)
    }

    /// Returns how many more members a node admits, which is at least one.
    pub(super) fn room(
        &self,
        row: u32,
        free: &FreeResources,
        each: &Resources,
        occupancy: &Occupancy,
    ) -> Result<u64, Cause<'_>> {
        let node = self.node(row);
        if node.facts.is_none() && node.node.traits.is_some() && self.nodes.facts.is_some() {
            return Err(Cause::Unreported);
        }
        if let Some(requirement) = node.unmet(&self.constraints.selector, &self.constraints.terms) {
            return Err(Cause::Label(requirement));
        }
        for (object, facts) in &self.objects {
            if let Some(requirement) = node.unmet(&[], &facts.node_terms) {
                return Err(Cause::Unreachable(object, requirement));
            }
            if let Some(mib) = self.constraints.rules.as_ref().and_then(|rules| rules.volume_mib.get(&object.name))
                && !facts.node_terms_by_mib.is_empty()
                && !facts
                    .node_terms_by_mib
                    .range(mib..)
                    .flat_map(|(_, terms)| terms)
                    .any(|term| node.unmet(term, &[]).is_none())
            {
                return Err(Cause::NoVolume { class: object, mib: *mib });
            }
        }
        let neighbors = Neighbors { filters: self, node, row, occupancy };
        let mut room = neighbors.room_by_overhead(free, each)?;
        for name in &self.resources {
            room = room.min(neighbors.room_by_resource(name)?);
        }
        Ok(room.min(neighbors.room_by_conflicts()?))
    }

    /// Returns the units of a resource that one use of an object takes.
    fn taken_by_object(&self, namespace: &str, object: &ObjectUse, resource: &str) -> i128 {
        let facts = self.nodes.facts.as_ref().and_then(|facts| facts.object(namespace, object));
        facts.and_then(|facts| facts.resources.get(resource)).map_or(0, |units| i128::from(*units))
    }

    /// Returns the units of a resource that each of these members takes for itself.
    fn taken_by_member(&self, members: &Members, resource: &str) -> i128 {
        let own = members.objects().iter().filter(|object| !object.kind.is_shared());
        let by_objects: i128 = own.map(|object| self.taken_by_object(members.namespace(), object, resource)).sum();
        by_objects + members.constraints.as_deref().map_or(0, |pod| requested(pod, resource))
    }
}

/// Returns the cpu and memory that a RuntimeClass adds to each member, if any.
pub(super) fn overhead(members: &Members, nodes: &Nodes) -> Option<Resources> {
    let class = members.objects().iter().find(|object| object.kind == ObjectKind::RuntimeClass)?;
    let facts = nodes.facts.as_ref()?.object("", class)?;
    let added = Resources { cpu_milli: facts.overhead_cpu_milli, memory_mib: facts.overhead_memory_mib, gpu_milli: 0 };
    (added != Resources::ZERO).then_some(added)
}

fn requested(pod: &PodConstraints, resource: &str) -> i128 {
    pod.counted().filter(|(name, _)| *name == resource).map(|(_, units)| i128::from(*units)).sum()
}

/// The other pods on one node.
struct Neighbors<'f, 'o> {
    filters: &'f GroupFilters,
    node: NodeView<'f>,
    row: u32,
    occupancy: &'o Occupancy,
}

impl<'f> Neighbors<'f, '_> {
    fn members(&self) -> impl Iterator<Item = &Placed<Members>> {
        let residents = self.filters.residents.iter().filter(|_| self.occupancy.present == Present::AllPods);
        residents.flat_map(|residents| residents.on_node(self.row)).chain(self.occupancy.on_node(self.row))
    }

    fn has_foreign(&self, is_wanted: impl Fn(&dyn Pod) -> bool) -> bool {
        self.occupancy.present != Present::Nobody
            && self.node.facts.is_some_and(|facts| facts.pods.iter().any(|pod| is_wanted(&**pod)))
    }

    fn has(&self, is_wanted: impl Fn(&dyn Pod) -> bool) -> bool {
        let members: i64 = self.members().filter(|placed| is_wanted(&*placed.pod)).map(|placed| placed.count).sum();
        members > 0 || self.has_foreign(is_wanted)
    }

    fn room_by_overhead(&self, free: &FreeResources, each: &Resources) -> Result<u64, Cause<'f>> {
        let overhead = |members: &Members| overhead(members, &self.filters.nodes);
        let Some(own) = self.filters.members.as_deref().and_then(overhead) else { return Ok(u64::MAX) };
        // Capacity frames have the overhead of a member only once its pod is bound.
        let starting = self.members().filter(|placed| !placed.pod.is_settled());
        let changes = starting
            .filter_map(|placed| Some((overhead(&placed.pod)?.times(placed.count.unsigned_abs()), placed.count)));
        let pending = changes
            .fold(Resources::ZERO, |sum, (more, count)| if count < 0 { sum.saturating_sub(&more) } else { sum + more });
        let left = FreeResources { all: free.all.saturating_sub(&pending), ..free.clone() };
        Some(left.members(&(*each + own))).filter(|room| *room > 0).ok_or(Cause::Overhead)
    }

    fn room_by_conflicts(&self) -> Result<u64, Cause<'f>> {
        let Some(own) = &self.filters.members else { return Ok(u64::MAX) };
        for port in own.host_ports() {
            if self.has(|pod| pod.host_ports().iter().any(|other| other.conflicts_with(port))) {
                return Err(Cause::Port(port));
            }
        }
        for disk in own.disks() {
            let conflicts = |pod: &dyn Pod| {
                pod.disks().iter().any(|other| other.id == disk.id && !(other.is_shareable && disk.is_shareable))
            };
            if self.has(conflicts) {
                return Err(Cause::Disk(disk));
            }
        }
        let can_share_node = own.host_ports().is_empty() && own.disks().iter().all(|disk| disk.is_shareable);
        Ok(if can_share_node { u64::MAX } else { 1 })
    }

    fn room_by_resource(&self, name: &'f str) -> Result<u64, Cause<'f>> {
        let filters = self.filters;
        let Some(amount) = self.node.resource(name) else { return Ok(u64::MAX) };
        let foreign = if self.occupancy.present == Present::Nobody { 0 } else { amount.foreign };
        let free = (i128::from(amount.allocatable) - i128::from(foreign) - self.used_by_members(name)).max(0);
        let own = filters.members.as_deref();
        let each = own.map_or_else(|| requested(&filters.constraints, name), |own| filters.taken_by_member(own, name));
        let once = own.map_or(0, |own| {
            let is_new = |object: &&ObjectUse| object.kind.is_shared() && !self.has(uses(own.namespace(), object));
            own.objects()
                .iter()
                .filter(is_new)
                .map(|object| filters.taken_by_object(own.namespace(), object, name))
                .sum()
        });
        let narrow = |units: i128| u64::try_from(units).unwrap_or(u64::MAX);
        if free < each + once {
            return Err(Cause::Resource { name, needs: narrow(each + once), free: narrow(free) });
        }
        Ok((free - once).checked_div(each).map_or(u64::MAX, narrow))
    }

    fn used_by_members(&self, resource: &str) -> i128 {
        let mut used = 0;
        let mut users: BTreeMap<(&str, &ObjectUse), i64> = BTreeMap::new();
        for Placed { pod, count, .. } in self.members() {
            used += self.filters.taken_by_member(pod, resource) * i128::from(*count);
            for object in pod.objects().iter().filter(|object| object.kind.is_shared()) {
                *users.entry((pod.namespace(), object)).or_default() += count;
            }
        }
        // The agent has already counted the objects that foreign pods use.
        users.retain(|(namespace, object), users| *users > 0 && !self.has_foreign(uses(namespace, object)));
        let shared =
            users.into_keys().map(|(namespace, object)| self.filters.taken_by_object(namespace, object, resource));
        used + shared.sum::<i128>()
    }
}

/// Returns a test for the pods that use an object of this namespace.
pub(super) fn uses(namespace: &str, object: &ObjectUse) -> impl Fn(&dyn Pod) -> bool {
    move |pod| pod.namespace() == namespace && pod.objects().contains(object)
}
