//! What the layout takes from a kind's definition by default.

use std::collections::BTreeSet;

use protocol::control::{GroupPlacement, LaunchOrder};
use protocol::ids::GroupName;
use protocol::kinds::{FoundGroup, KindSpec};
use protocol::workload::{NativeManifest, WorkloadSpec};
use serde_json::Value;

use super::draft::Draft;
use super::error::ManifestError;
use super::gang::{Gang, GroupRole, MemberRole};
use super::input::Layout;
use super::pod::slot::{DefaultCommand, PodSlot};
use super::revision;
use crate::runtime::objects::kind::Kind;

/// The parts of its definition that an attempt keeps.
#[derive(Debug, Clone, PartialEq)]
pub struct Defined {
    pub kind: KindSpec,
    /// The groups whose pods are created only after others.
    pub later_groups: BTreeSet<GroupName>,
}

impl Defined {
    pub(crate) fn for_workload(spec: &WorkloadSpec) -> Option<Self> {
        let kind = spec.defined_kind()?;
        let mut groups = kind.of_pods().groups_of(&spec.pod_source()?).unwrap_or_default();
        groups.retain(|group| group.starts_later);
        Some(Self { kind: kind.clone(), later_groups: groups.into_iter().map(|group| group.name).collect() })
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.kind.serving.is_some()
    }

    /// Returns the kind of an owner that may stand between the object and its pods.
    pub(crate) fn child(&self, api_version: &str, kind: &str) -> Option<Kind> {
        self.kind.children.iter().find(|child| child.api_version == api_version && child.kind == kind).map(Kind::named)
    }
}

/// Returns the roles of the members. An operator creates, replaces and restarts pods within the attempt. The gate gives
/// each pod a member, so there are never more pods than the attempt holds.
pub(crate) fn gang(order: &LaunchOrder) -> Gang {
    let is_pod = order.spec.defined_kind().is_some_and(KindSpec::is_pod);
    let role = |placement: &GroupPlacement| {
        if order.spec.is_serving() {
            GroupRole { role: MemberRole::Dispensable, needed: 1 }
        } else if is_pod {
            GroupRole::whole(MemberRole::Essential, placement)
        } else {
            GroupRole::whole(MemberRole::Replaceable, placement)
        }
    };
    Gang { keeps_its_members: is_pod, ..Gang::new(order, role) }
}

/// Returns the pod templates that the definition names. A serving object also notes their revision.
pub(super) fn find_pods(layout: &Layout<'_>, draft: &mut Draft) -> Result<Vec<PodSlot>, ManifestError> {
    let spec = &layout.order.spec;
    let manifest = spec.manifest.as_ref().ok_or(ManifestError::NoManifest)?;
    // The groups are those that the coordinators have seen, before the definition's edits.
    let submitted = spec.pod_source().unwrap_or_default();
    let groups =
        layout.kind.of_pods().groups_of(&submitted).map_err(|errors| ManifestError::Definition(errors[0].clone()))?;
    let mut slots = vec![];
    for (index, group) in groups.iter().enumerate() {
        let mut slot = PodSlot::new(&group.template, &placement_of(layout, manifest, group)?);
        if !group.rule.default_command.is_empty() {
            slot.default_command = DefaultCommand::Known(group.rule.default_command.clone());
        }
        // A bare pod is its own trial.
        if !layout.kind.is_pod() {
            slot.sample_name = Some(format!("{}-{index}", draft.name));
        }
        slots.push(slot);
    }
    if layout.kind.serving.is_some() {
        revision::note_revision(&mut draft.object, manifest, &slots);
    }
    Ok(slots)
}

/// Returns a group's placement. That of a group without members has no nodes: its pods wait at the gate.
fn placement_of(
    layout: &Layout<'_>,
    manifest: &NativeManifest,
    group: &FoundGroup<'_>,
) -> Result<GroupPlacement, ManifestError> {
    let name = manifest.group_name(&group.name);
    let need = manifest.all_groups().find(|need| need.name == *name);
    let unplaced = need.map(|need| GroupPlacement { group: name.clone(), each: need.each, sku: None, nodes: vec![] });
    let mut placement = layout.placement(name.as_str()).cloned().or_else(|missing| unplaced.ok_or(missing))?;
    if layout.order.spec.is_serving() {
        // Its members change, and a template that named their nodes would roll out each time.
        placement.nodes.clear();
    }
    Ok(placement)
}

/// Removes a pod's mounts of the volumes that only its operator adds.
pub(super) fn remove_mounts_without_volume(pod: &mut Value) {
    let spec = &mut pod["spec"];
    let volumes: Vec<Value> =
        spec["volumes"].as_array().into_iter().flatten().map(|volume| volume["name"].clone()).collect();
    for list in ["initContainers", "containers"] {
        for container in spec[list].as_array_mut().into_iter().flatten() {
            for uses in ["volumeMounts", "volumeDevices"] {
                if let Some(Value::Array(all)) = container.get_mut(uses) {
                    all.retain(|entry| volumes.contains(&entry["name"]));
                }
            }
        }
    }
}
