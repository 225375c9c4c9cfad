//! Requests of a `RayJob`: a head and groups of workers.

use crate::workload::native::field::{Findings, ManifestField};
use crate::workload::native::labels::{self, Labels};
use crate::workload::native::reading::Reading;
use crate::workload::native::rules::{PodParts, ports};
use crate::workload::native::{NativeGang, pod};
use crate::workload::{Framework, MAX_MEMBERS};

/// The submission mode in which a pod of its own submits the job, and prints its log.
pub(super) const JOB_MODE: &str = "K8sJobMode";
/// The submission mode in which a user submits the job.
pub const INTERACTIVE_MODE: &str = "InteractiveMode";
/// The submission modes that are replaced by [`JOB_MODE`].
pub(super) const REPLACED_MODES: [&str; 2] = ["HTTPMode", "SidecarMode"];
/// The port that KubeRay declares for Ray's metrics.
pub(super) const RAY_METRICS: u16 = 8080;
/// KubeRay's default of `maxReplicas`.
const UNLIMITED: u32 = i32::MAX as u32;

pub(super) fn gang(spec: &ManifestField<'_>, reading: Reading<'_>, findings: &mut Findings) -> NativeGang {
    let mut gang = NativeGang::new(Framework::Ray);
    let selector = spec.get("clusterSelector");
    let cluster = spec.get("rayClusterSpec");
    if !selector.entries().is_empty() {
        selector.report("jobs on an existing Ray cluster are not supported: set rayClusterSpec instead", findings);
        return gang;
    }
    check_submission(spec, findings);
    if !cluster.is_set() {
        cluster.report("it is missing: describe the Ray cluster that the job runs on", findings);
        return gang;
    }
    let autoscales = cluster.get("enableInTreeAutoscaling").is_true();
    findings.needs_level_3 |= autoscales;
    let head = cluster.get("headGroupSpec");
    let parts = pod_parts(&head, findings);
    if let Some(group) = pod::group(&parts, "head", 1, reading, findings) {
        gang.add(group, &[parts.spec], written_labels(&head), reading, findings);
    }
    let mut names = std::collections::BTreeSet::from(["head".to_owned(), "driver".to_owned()]);
    for worker in cluster.get("workerGroupSpecs").list(findings) {
        if worker.get("suspend").is_true() {
            worker.get("suspend").report("only KubeRay itself may suspend a group: leave it out", findings);
        }
        let field = worker.get("groupName");
        let Some(name) =
            field.parse_required(|text| Ok::<_, String>(group_name(text)), "set the group's name", findings)
        else {
            continue;
        };
        if !names.insert(name.clone()) {
            field.report(format!("the name {name} is already used: each group needs its own"), findings);
            continue;
        }
        let (least, most) = members(&worker, autoscales, findings);
        let parts = pod_parts(&worker, findings);
        if let Some(group) = (least > 0).then(|| pod::group(&parts, &name, least, reading, findings)).flatten() {
            if most > least {
                gang.max_members.insert(group.name.clone(), most);
            }
            gang.add(group, &[parts.spec], written_labels(&worker), reading, findings);
        }
    }
    gang
}

fn pod_parts<'a>(group: &ManifestField<'a>, findings: &mut Findings) -> PodParts<'a> {
    let mut parts = PodParts::of(&group.get("template").get("spec"), findings);
    if !parts.containers.first().is_some_and(ports::has_metrics_port) {
        parts.added_ports.push(RAY_METRICS);
    }
    parts
}

fn written_labels<'a>(group: &ManifestField<'a>) -> Labels<'a> {
    [group.get("template").get("metadata"), group.clone()]
        .iter()
        .flat_map(|owner| labels::written(&owner.get("labels")))
        .collect()
}

/// Returns a group's name in Tidewater. KubeRay also accepts names such as `gpuWorkers`.
pub(super) fn group_name(written: &str) -> String {
    written.to_ascii_lowercase().replace(['_', '.'], "-")
}

/// Checks that something will submit a job to the Ray cluster.
fn check_submission(spec: &ManifestField<'_>, findings: &mut Findings) {
    let mode = spec.get("submissionMode");
    let entrypoint = spec.get("entrypoint");
    match mode.text(findings).unwrap_or(JOB_MODE) {
        INTERACTIVE_MODE => {
            let id = spec.get("jobId").as_str().filter(|id| !id.is_empty()).unwrap_or("NAME");
            let warning = format!(
                "the Ray cluster holds its resources until you have submitted a job to it and that has ended: run \
                 `tidewater dashboard NAME`, then `ray job submit --address URL --submission-id {id} -- COMMAND`"
            );
            findings.needs_level_3 = true;
            return mode.warn(warning, findings);
        }
        JOB_MODE | "" => {}
        other if REPLACED_MODES.contains(&other) => {
            mode.warn(
                format!("{other} is replaced by {JOB_MODE}, which runs the same entrypoint and keeps its log"),
                findings,
            );
        }
        other => mode.report(format!("{other} is unknown: leave it out ({JOB_MODE})"), findings),
    }
    if entrypoint.text(findings).is_none_or(|text| text.trim().is_empty()) {
        let submitter = spec.get("submitterPodTemplate").get("spec").get("containers").list(findings);
        if submitter.first().is_some_and(|container| container.get("command").is_set()) {
            findings.needs_level_3 = true
        } else {
            entrypoint.report("it is empty: write the command that the job runs", findings)
        }
    }
}

/// Returns the smallest and the largest number of a group's pods.
fn members(worker: &ManifestField<'_>, autoscales: bool, findings: &mut Findings) -> (u32, u32) {
    let mut count = |name: &str, otherwise: u32| worker.get(name).count(findings).unwrap_or(otherwise);
    let least = count("minReplicas", 0);
    let most = count("maxReplicas", UNLIMITED);
    let replicas = count("replicas", 0).max(least).min(most);
    let hosts = count("numOfHosts", 1);
    let fixed = |replicas: u32| (replicas.saturating_mul(hosts), replicas.saturating_mul(hosts));
    if !autoscales || least >= most {
        return fixed(replicas);
    }
    if hosts != 1 || most == UNLIMITED {
        let (field, why) = match hosts {
            1 => ("maxReplicas", "it is missing, and the group would grow until the cluster is full"),
            _ => ("numOfHosts", "replicas of several hosts don't autoscale"),
        };
        worker.get(field).warn(format!("{why}: the group keeps {} replicas", replicas.max(1)), findings);
        return fixed(replicas.max(1));
    }
    if least == 0 {
        let warning = "one worker starts with the job and stays, because it determines the group's GPU model";
        worker.get("minReplicas").warn(warning, findings);
    }
    (least.max(1), most.min(MAX_MEMBERS))
}
