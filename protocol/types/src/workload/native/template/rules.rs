//! What a pod template can't set: whatever the workload's own fields or the cluster decide, whatever
//! Tidewater relies on, and whatever would take resources that quota doesn't see.

use super::super::field::{Findings, ManifestField};
use super::super::{QUEUE_LABEL, VALIDATE_ANNOTATION, pod};
use super::{Containers, MAIN_CONTAINER};
use crate::workload::WorkloadSpec;
use crate::workload::volumes::mount_path_problem;

/// The largest number of containers beside the main one.
const MAX_CONTAINERS: usize = 16;

pub(super) const ACCELERATORS: &str = "the group has the member's accelerators: set its gpus and gpu instead";
const RETRIES: &str = "each retry is a new attempt: set spec.retries instead";
const PRIORITY: &str = "the agent's settings choose the priority class: set spec.priority instead";
const HOST_NAME: &str = "members find each other by the host names that Tidewater gives them: leave it out";
/// Fields of a pod, each with the reason and the remedy.
const POD_FIELDS: [(&str, &str); 15] = [
    ("restartPolicy", RETRIES),
    ("terminationGracePeriodSeconds", "set spec.gracePeriod instead"),
    ("priority", PRIORITY),
    ("priorityClassName", PRIORITY),
    ("preemptionPolicy", PRIORITY),
    ("schedulerName", "the agent's settings choose the scheduler: leave it out"),
    ("schedulingGates", "the gang's pods must start together: leave it out, or set spec.dependsOn"),
    ("hostname", HOST_NAME),
    ("hostnameOverride", HOST_NAME),
    ("setHostnameAsFQDN", HOST_NAME),
    ("subdomain", HOST_NAME),
    ("resources", "a pod has the resources of its group and its sidecars: set them there"),
    ("overhead", "Kubernetes sets it from the runtime class: leave it out"),
    ("ephemeralContainers", "a new pod can't have them: leave it out"),
    ("serviceAccount", "it is deprecated: write serviceAccountName"),
];
const COMMAND: &str = "the workload has the command: set it in spec.batch, spec.ray or spec.spark";
/// Fields of the main container.
const MAIN_FIELDS: [(&str, &str); 3] = [
    ("image", "the workload has the image: set it in spec.batch, spec.ray or spec.spark"),
    ("command", COMMAND),
    ("args", COMMAND),
];
/// The beginnings of the labels and annotations by which Tidewater and the controllers follow pods.
const OWN_METADATA: [&str; 11] = [
    "tidewater.dev/",
    "app.kubernetes.io/managed-by",
    "batch.kubernetes.io/",
    "controller-uid",
    "job-name",
    "ray.io/",
    "sparkoperator.k8s.io/",
    "spark-app-",
    "spark-exec-",
    "spark-role",
    QUEUE_LABEL,
];
/// The names of Tidewater's volumes. Those that end in a dash are followed by a number.
const OWN_VOLUMES: [&str; 5] = ["entrypoint", "spark-conf", "spark-local-dir-1", "secret-", "token-"];
/// The names that the main container has in the pods of each framework.
const OWN_CONTAINERS: [&str; 5] =
    [MAIN_CONTAINER, "ray-head", "ray-worker", "spark-kubernetes-driver", "spark-kubernetes-executor"];
/// The beginning of further names of Tidewater's containers and volumes.
const OWN_PREFIX: &str = "tidewater-";

/// Reports what no template may have.
pub(super) fn check(root: &ManifestField<'_>, containers: &Containers<'_>, findings: &mut Findings) {
    let spec = root.get("spec");
    only(root, &["metadata", "spec"], "a pod template has metadata and spec: move it into one of them", findings);
    check_metadata(&root.get("metadata"), findings);
    is_map(&spec, findings);
    pod::check_node_name(&spec, findings);
    POD_FIELDS.iter().for_each(|(name, why)| spec.get(name).reject(why, findings));
    for name in spec.get("volumes").list(findings).iter().map(|volume| volume.get("name")) {
        if name.as_str().is_some_and(is_own_volume) {
            name.report("Tidewater has a volume of this name: choose another", findings);
        }
    }
    let others = containers.others().count();
    if others > MAX_CONTAINERS {
        let problem = format!("{others} sidecars and init containers; at most {MAX_CONTAINERS} are allowed");
        return spec.report(problem, findings);
    }
    containers.main.iter().for_each(|main| check_main(main, findings));
    containers.others().for_each(|container| check_other(container, findings));
    for container in containers.main.iter().chain(&containers.beside) {
        container.get("restartPolicy").reject(RETRIES, findings);
    }
    containers.all().for_each(|container| check_any(container, findings));
}

fn is_map(field: &ManifestField<'_>, findings: &mut Findings) {
    if field.value().is_some_and(|value| !value.is_object()) {
        field.report("it is not a mapping: write it as in a Kubernetes pod", findings);
    }
}

fn only(field: &ManifestField<'_>, allowed: &[&str], why: &str, findings: &mut Findings) {
    is_map(field, findings);
    let others = field.entries().into_iter().filter(|(name, _)| !allowed.contains(name));
    others.for_each(|(_, other)| other.reject(why, findings));
}

fn check_metadata(metadata: &ManifestField<'_>, findings: &mut Findings) {
    only(metadata, &["labels", "annotations"], "only labels and annotations can be set: leave it out", findings);
    for (key, entry) in [metadata.get("labels"), metadata.get("annotations")].iter().flat_map(ManifestField::entries) {
        if key != VALIDATE_ANNOTATION && OWN_METADATA.iter().any(|own| key.starts_with(own)) {
            entry.report("Tidewater and the cluster's controllers rely on it: leave it out", findings);
        }
    }
}

fn is_own_volume(name: &str) -> bool {
    let is_own = |own: &&str| match name.strip_prefix(own) {
        Some(number) if own.ends_with('-') => number.parse::<u32>().is_ok(),
        rest => rest == Some(""),
    };
    name.starts_with(OWN_PREFIX) || OWN_VOLUMES.iter().any(is_own)
}

fn check_main(main: &ManifestField<'_>, findings: &mut Findings) {
    MAIN_FIELDS.iter().for_each(|(name, why)| main.get(name).reject(why, findings));
    for amounts in ["requests", "limits"].map(|part| main.get("resources").get(part)) {
        for name in ["cpu", "memory"] {
            amounts.get(name).reject(&format!("the group has the member's {name}: set it there"), findings);
        }
    }
}

fn check_other(container: &ManifestField<'_>, findings: &mut Findings) {
    let name = container.get("name");
    let before = findings.errors.len();
    if name.as_str().is_some_and(|name| OWN_CONTAINERS.contains(&name) || name.starts_with(OWN_PREFIX)) {
        let problem = format!(
            "this name is taken: choose another. The member's own container is the entry of containers named {MAIN_CONTAINER}"
        );
        return name.report(problem, findings);
    }
    if !container.get("image").is_set() {
        let problem =
            format!("it has no image: set one, or name it {MAIN_CONTAINER} to add to the member's own container");
        return container.report(problem, findings);
    }
    let takes = pod::takes(container, findings);
    if findings.errors.len() == before && (takes.cpu_milli == 0 || takes.memory_mib == 0) {
        let problem =
            "quota counts every container: request cpu and memory, such as requests: {cpu: 100m, memory: 64Mi}";
        container.get("resources").report(problem, findings);
    }
}

fn check_any(container: &ManifestField<'_>, findings: &mut Findings) {
    let resources = container.get("resources");
    container.get("restartPolicyRules").reject(RETRIES, findings);
    let amounts = [resources.get("limits"), resources.get("requests")];
    let mut named = amounts.iter().flat_map(ManifestField::entries);
    if let Some((_, device)) =
        named.find(|(name, _)| name.starts_with("nvidia.com/gpu") || super::super::accelerators::is_device(name))
    {
        device.report(ACCELERATORS, findings);
    }
    for name in container.get("env").list(findings).iter().map(|variable| variable.get("name")) {
        if name.as_str().is_some_and(|name| name.starts_with("TIDEWATER_") || name == "NVIDIA_VISIBLE_DEVICES") {
            name.report("Tidewater and the node set this variable: leave it out", findings);
        }
    }
    for mount in container.get("volumeMounts").list(findings) {
        let path = mount.get("mountPath");
        if let Some(problem) = path.as_str().and_then(mount_path_problem) {
            path.report(format!("it {problem}"), findings);
        }
        if mount.get("name").as_str().is_some_and(is_own_volume) {
            mount.get("name").report("it is Tidewater's own volume: mount one of the template's", findings);
        }
    }
}

/// Reports what contradicts the workload's other fields.
pub(super) fn check_conflicts(
    workload: &WorkloadSpec,
    spec: &ManifestField<'_>,
    containers: &Containers<'_>,
    findings: &mut Findings,
) {
    for main in containers.main.iter() {
        for path in main.get("volumeMounts").list(findings).iter().map(|mount| mount.get("mountPath")) {
            if let Some(problem) = path.as_str().and_then(|path| workload.mount_conflict(path, &workload.volumes)) {
                path.report(problem, findings);
            }
        }
        let is_secret = |name: &str| workload.secrets.iter().any(|secret| secret.env.as_deref() == Some(name));
        for name in main.get("env").list(findings).iter().map(|variable| variable.get("name")) {
            if name.as_str().is_some_and(|name| workload.env.contains_key(name) || is_secret(name)) {
                name.report("spec.env or spec.secrets sets it too: remove one of them", findings);
            } else if name.as_str().is_some_and(|name| workload.is_rendezvous_variable(name)) {
                name.report("Tidewater decides how members meet: leave it out", findings);
            }
        }
    }
    for source in spec.get("volumes").list(findings).iter().map(|volume| volume.get("persistentVolumeClaim")) {
        let claim = source.get("claimName").as_str();
        let is_written = workload.volumes.iter().any(|volume| !volume.read_only && Some(&*volume.claim) == claim);
        if is_written && source.get("readOnly").is_true() {
            source.get("readOnly").report("spec.volumes writes to this claim: set readOnly on the mounts", findings);
        }
    }
    for command in containers.others().map(|container| container.get("command")) {
        if workload.fence().is_some() && command.list(findings).is_empty() {
            let problem =
                "it is missing: with failover Tidewater starts every container, and can't know the image's command";
            command.report(problem, findings);
        }
    }
}
