//! Checks storage classes, the coordinators' claims, and the disks of nodes.

use super::cluster::{Cluster, Installation};
use super::objects::{Claim, Named, Node, condition};
use crate::commands::doctor::report::{Check, Report};

const DEFAULT_ANNOTATIONS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

pub async fn check(cluster: &Cluster, installed: &Installation, nodes: &[Node]) -> Report {
    let mut report = Report::default();
    for node in nodes.iter().filter(|node| condition(&node.status.conditions, "DiskPressure", "True").is_some()) {
        let finding = Check::Storage
            .warning("the node's disk is nearly full, so its pods are evicted", "Free space on it, or enlarge it");
        report.add(&cluster.subject_of("node", &node.metadata), finding);
    }
    // Only coordinators have volumes.
    if !installed.controllers.is_empty() && !installed.has("coordinator") {
        return report;
    }
    let read = tokio::try_join!(
        cluster.list::<Named>("/apis/storage.k8s.io/v1/storageclasses"),
        cluster.list_ours::<Claim>("/api/v1/persistentvolumeclaims"),
    );
    let Some((classes, claims)) = report.input(&cluster.subject, "storage", read) else { return report };
    let mut annotations = classes.iter().flat_map(|class| &class.metadata.annotations);
    let has_default = annotations.any(|(key, value)| DEFAULT_ANNOTATIONS.contains(&key.as_str()) && value == "true");
    let set_default = format!("Annotate a storage class with {}=true", DEFAULT_ANNOTATIONS[0]);
    if installed.controllers.is_empty() && !has_default {
        let finding = Check::Storage.note(
            "there is no default storage class, so coordinators would get no disks; a member cluster needs none",
            format!("{set_default}, or name one when you install"),
        );
        report.add(&cluster.subject, finding);
    }
    for claim in claims.iter().filter(|claim| claim.status.phase != "Bound") {
        let finding = match claim.spec.storage_class_name.as_deref() {
            _ if claim.status.phase == "Lost" => {
                Check::Storage.error("the claim has lost its volume", "Replace the disk (docs/tasks/upkeep.md)")
            }
            None if !has_default => {
                Check::Storage.error("the claim is pending, because there is no default storage class", &set_default)
            }
            Some(name) if !name.is_empty() && classes.iter().all(|class| class.metadata.name != name) => {
                let problem = format!("the claim is pending, because the storage class {name} does not exist");
                Check::Storage.error(problem, "Create that class")
            }
            _ => Check::Storage.error(
                installed.explain(cluster, &claim.metadata, "the claim is pending").await,
                "Check that the CSI driver of its class runs (on EKS, an add-on), and that its pod can be scheduled",
            ),
        };
        report.add(&cluster.subject_of("claim", &claim.metadata), finding);
    }
    report
}
