//! The volumes that decide where a pod can run.

use super::super::field::{Findings, ManifestField};
use crate::kubernetes::{Disk, ObjectKind, ObjectUse, Round};

/// The types of in-line volumes whose users conflict on a node, each with the field that names its disk.
const DISKS: [(&str, &str); 4] =
    [("awsElasticBlockStore", "volumeID"), ("gcePersistentDisk", "pdName"), ("iscsi", "iqn"), ("rbd", "image")];
/// The older way to name a storage class, which takes precedence.
const CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

/// Returns the claim of a volume, or the storage class of a generic ephemeral one.
pub(super) fn object(volume: &ManifestField<'_>, findings: &mut Findings) -> Option<ObjectUse> {
    let claim = volume.get("persistentVolumeClaim");
    if claim.is_set() {
        let name = claim.get("claimName").required_text("name a PersistentVolumeClaim", findings)?;
        return Some(super::object(ObjectKind::PersistentVolumeClaim, name));
    }
    let ephemeral = volume.get("ephemeral");
    ephemeral.value()?;
    let template = ephemeral.get("volumeClaimTemplate");
    template.require("describe the claim that each pod gets", findings);
    let spec = template.get("spec");
    let annotation = template.get("metadata").get("annotations").get(CLASS_ANNOTATION);
    let class = annotation.or(spec.get("storageClassName")).text(findings);
    // Such a claim binds to an existing volume, which may be anywhere.
    if class == Some("") || spec.get("selector").is_set() || spec.get("volumeName").non_empty_text(findings).is_some() {
        findings.has_unplanned_rules = true;
        return None;
    }
    Some(super::object(ObjectKind::StorageClass, class.unwrap_or_default()))
}

/// Returns the size of a generic ephemeral volume.
pub(super) fn ephemeral_mib(volume: &ManifestField<'_>, findings: &mut Findings) -> Option<u64> {
    let claim = volume.get("ephemeral").get("volumeClaimTemplate").get("spec");
    mib(&claim.get("resources").get("requests").get("storage"), findings)
}

/// Reads a size. Capacities are rounded down too, so that a volume of exactly this size suffices.
pub(in super::super) fn mib(size: &ManifestField<'_>, findings: &mut Findings) -> Option<u64> {
    size.amount(|quantity| quantity.mib(Round::Down), findings)
}

/// Returns the disk of an in-line volume.
pub(super) fn disk(volume: &ManifestField<'_>, findings: &mut Findings) -> Option<Disk> {
    let fields = volume.value()?;
    let (kind, field) = DISKS.into_iter().find(|(kind, _)| !fields[*kind].is_null())?;
    let source = volume.get(kind);
    let name = source.get(field).required_text("name the disk", findings)?;
    let id = match kind {
        "rbd" => format!("{kind} {}/{name}", source.get("pool").non_empty_text(findings).unwrap_or("rbd")),
        _ => format!("{kind} {name}"),
    };
    Some(Disk { id, is_shareable: kind != "awsElasticBlockStore" && source.get("readOnly").is_true() })
}
