//! Reads [`PodRules`]: the inputs of kube-scheduler's filters beyond requests, tolerations and node selectors.

mod affinity;
mod claims;
mod device_selector;
pub(super) mod ports;
pub(super) mod volumes;

use std::collections::BTreeMap;
use std::sync::Arc;

use super::field::{Findings, ManifestField};
use super::reading::Reading;
use crate::kubernetes::{ObjectKind, ObjectUse, PodConstraints, PodRules, Takes};
use crate::workload::GroupNeed;

pub(super) use claims::{GPU_CLASSES, check_claim_templates};

/// The field of an affinity that has its hard rules.
pub(super) const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
/// The prefix of the resources for huge pages.
pub(super) const HUGE_PAGES: &str = "hugepages-";
/// The most host ports of a pod, and the most of its volumes that affect scheduling.
const MAX_USES: usize = 1024;

/// The parts from which a controller assembles a pod.
pub(super) struct PodParts<'a> {
    pub(super) spec: ManifestField<'a>,
    pub(super) affinity: ManifestField<'a>,
    /// The containers that keep running, including sidecars.
    pub(super) containers: Vec<ManifestField<'a>>,
    pub(super) volumes: Vec<ManifestField<'a>>,
    /// The entries of `resourceClaims`.
    pub(super) claims: Vec<ManifestField<'a>>,
    pub(super) uses_host_network: bool,
    /// The container ports that its controller declares.
    pub(super) added_ports: Vec<u16>,
    /// The objects that its controller makes it use.
    pub(super) added_objects: Vec<ObjectUse>,
    /// The classes of the volumes that its controller creates, with their sizes in MiB.
    pub(super) added_volumes: Vec<(String, u64)>,
}

impl<'a> PodParts<'a> {
    /// Returns the parts of a pod's specification.
    pub(super) fn of(spec: &ManifestField<'a>, findings: &mut Findings) -> Self {
        findings.on_submission(|findings| Self {
            spec: spec.clone(),
            affinity: spec.get("affinity"),
            containers: running(spec, "containers", findings),
            volumes: spec.get("volumes").list(findings),
            claims: spec.get("resourceClaims").list_of_at_most(claims::MAX_CLAIMS, findings),
            uses_host_network: spec.get("hostNetwork").is_true(),
            added_ports: vec![],
            added_objects: vec![],
            added_volumes: vec![],
        })
    }

    /// Adds the rules of these pods, which have these requests, to their group. The selectors still have to be
    /// [resolved](super::labels::GroupLabels::resolve).
    pub(super) fn add_rules(&self, need: &mut GroupNeed, takes: &Takes, reading: Reading<'_>, findings: &mut Findings) {
        affinity::warn_of_preferences(&self.affinity, &self.spec, findings);
        if reading.is_for_level_6 {
            let why = "resource claims need feature level 7: run `tidewater upgrade finish` first";
            return self.spec.get("resourceClaims").reject(why, findings);
        }
        findings.has_claims |= !self.claims.is_empty();
        findings.on_submission(|findings| {
            let mut rules = self.rules(takes, findings);
            claims::read(self, reading.objects, need, &mut rules, findings);
            change(&mut need.constraints, |stored| *stored = rules);
        });
    }

    fn rules(&self, takes: &Takes, findings: &mut Findings) -> PodRules {
        let in_bytes = takes.gpus.iter().filter(|(resource, _)| is_in_bytes(resource));
        let mut rules = PodRules {
            resources: in_bytes.map(|(resource, bytes)| (resource.to_string(), *bytes)).collect(),
            host_ports: ports::read(self, findings),
            objects: self.added_objects.clone(),
            disks: vec![],
            affinity: affinity::terms(&self.affinity.get("podAffinity"), findings),
            anti_affinity: affinity::terms(&self.affinity.get("podAntiAffinity"), findings),
            spread: affinity::spread(&self.spec, findings),
            volume_mib: BTreeMap::new(),
        };
        let mut sizes = self.added_volumes.clone();
        for volume in &self.volumes {
            if let Some(object) = volumes::object(volume, findings) {
                sizes.extend(volumes::ephemeral_mib(volume, findings).map(|mib| (object.name.clone(), mib)));
                rules.objects.push(object);
            }
            rules.disks.extend(volumes::disk(volume, findings));
        }
        // The last size of a class stays.
        sizes.sort();
        rules.volume_mib.extend(sizes);
        let volumes = rules.objects.len() + rules.disks.len();
        for (count, what) in [(rules.host_ports.len(), "host ports"), (volumes, "volume claims and disks")] {
            if count > MAX_USES {
                self.spec.report(format!("it has {count} {what}; at most {MAX_USES} are allowed"), findings);
            }
        }
        let runtime_class = self.spec.get("runtimeClassName").non_empty_text(findings);
        rules.objects.extend(runtime_class.map(|name| object(ObjectKind::RuntimeClass, name)));
        rules
    }
}

/// Returns the containers in a field, and the init containers that keep running beside them.
pub(super) fn running<'a>(spec: &ManifestField<'a>, field: &str, findings: &mut Findings) -> Vec<ManifestField<'a>> {
    let mut containers = spec.get(field).list(findings);
    let starting = spec.get("initContainers").list(findings);
    containers.extend(starting.into_iter().filter(super::pod::is_sidecar));
    containers
}

/// Returns true for huge pages and ephemeral storage.
pub(super) fn is_in_bytes(resource: &str) -> bool {
    resource == "ephemeral-storage" || (resource.starts_with(HUGE_PAGES) && !resource.contains('/'))
}

pub(super) fn object(kind: ObjectKind, name: &str) -> ObjectUse {
    ObjectUse { kind, name: name.to_owned() }
}

/// Changes the rules of a group, and normalises them, so that equivalent gangs are equal.
pub(in crate::workload) fn change<T>(
    constraints: &mut Option<Arc<PodConstraints>>,
    edit: impl FnOnce(&mut PodRules) -> T,
) -> T {
    let mut changed = constraints.take().map(Arc::unwrap_or_clone).unwrap_or_default();
    let mut rules = changed.rules.take().unwrap_or_default();
    let result = edit(&mut rules);
    rules.host_ports.sort();
    rules.host_ports.dedup();
    rules.disks.sort();
    rules.disks.dedup_by(|later, first| later.id == first.id);
    rules.objects.sort();
    // Each use of a storage class or a claim template creates an object.
    rules.objects.dedup_by(|later, first| {
        later == first && !matches!(first.kind, ObjectKind::StorageClass | ObjectKind::ResourceClaimTemplate)
    });
    changed.rules = (*rules != PodRules::default()).then_some(rules);
    *constraints = (changed != PodConstraints::default()).then(|| Arc::new(changed));
    result
}
