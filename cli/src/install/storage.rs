//! Checks that the coordinators can get their disks. A pending claim would only time out.

use serde_json::Value;

use super::target::Target;
use super::{Json, find};

const DEFAULT_CLASS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// Returns the class and the size of a StatefulSet's disks.
pub fn of(set: &Value) -> (&str, &str) {
    let claim = set.at("spec.volumeClaimTemplates.0.spec");
    (claim.text("storageClassName"), claim.text("resources.requests.storage"))
}

/// Checks the values below `coordinator.storage`, and what they were before this command.
pub async fn check(target: &Target, storage: &Value, before: &Value, replicas: usize) -> anyhow::Result<()> {
    let site = &target.site;
    if let Some(set) = target.object("StatefulSet", "coordinator")
        && ["className", "size"].iter().any(|key| storage[key] != before[key])
    {
        let (class, size) = of(set);
        refuse!(
            "the disks in {site} have the class {class:?} and the size {size}, which Kubernetes can't change in a \
             StatefulSet: see docs/tasks/configure.md#storage. If they never held data, start over with \
             `tidewater uninstall --delete-data`"
        );
    }
    let missing = replicas.saturating_sub(target.disks().len());
    if missing == 0 {
        return Ok(());
    }
    let objects: Vec<Value> = target.cluster.list("storageclasses,csidrivers", &[]).await?;
    let classes = || objects.iter().filter(|object| object["kind"] == "StorageClass");
    let is_default = |class: &Value| DEFAULT_CLASS.iter().any(|key| class.at("metadata.annotations")[key] == "true");
    let class = storage.text("className");
    let problem = match (class, storage.text("provisioner")) {
        ("", _) if !classes().any(is_default) => "has no default storage class: create one".to_owned(),
        ("", _) => return Ok(()),
        (_, "") if find(&objects, "StorageClass", class).is_none() => {
            format!("has no storage class {class:?}: create it")
        }
        // Other provisioners need not register a CSIDriver.
        (_, driver @ "ebs.csi.aws.com") if find(&objects, "CSIDriver", driver).is_none() => {
            "has no driver for EBS disks: install the add-on aws-ebs-csi-driver".to_owned()
        }
        _ => return Ok(()),
    };
    let volumes: Vec<Value> = target.cluster.list("persistentvolumes", &[]).await?;
    let is_free =
        |volume: &&Value| volume.text("spec.storageClassName") == class && volume.text("spec.claimRef.uid").is_empty();
    if volumes.iter().filter(is_free).count() < missing {
        let names: Vec<&str> = classes().map(Json::name).collect();
        let names = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        refuse!("{site} {problem}, or choose a class with --storage-class (it has {names})");
    }
    Ok(())
}
