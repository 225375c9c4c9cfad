//! Tells ranks that communicate from independent pods.
//!
//! A rank that is restarted alone waits for its peers for ever, and keeps its GPUs meanwhile. An independent pod that
//! is restarted with the others only repeats work. So one sign of communication is enough, and its author is told.

use serde_json::Value;

use super::super::field::{Findings, ManifestField};
use super::super::rules::REQUIRED;
use super::{RESTART_ANNOTATION, Restart};
use crate::workload::{Companion, CompanionKind};

/// Variables and options with the address of a peer, in the form of [`words`].
const ADDRESSES: [&str; 11] = [
    "coordinator_address",
    "dist_init_addr",
    "dist_url",
    "dmlc_ps_root_uri",
    "init_method",
    "jax_coordinator_address",
    "main_process_ip",
    "master_addr",
    "megascale_coordinator_address",
    "rdzv_endpoint",
    "tpu_worker_hostnames",
];
/// Variables and options with the number of nodes.
const NODE_COUNTS: [&str; 3] = ["nnodes", "num_machines", "num_nodes"];
/// Words that also occur when each pod trains alone on its own GPUs.
const LAUNCHERS: [&str; 14] = [
    "accelerate",
    "deepspeed",
    "horovodrun",
    "jax.distributed.initialize",
    "machine_rank",
    "mpiexec",
    "mpirun",
    "nccl_socket_ifname",
    "node_rank",
    "tf_config",
    "torch.distributed.launch",
    "torch.distributed.run",
    "torchrun",
    "world_size",
];
/// Parts of the names of resources that connect nodes.
const INTERCONNECTS: [&str; 6] = ["rdma", "infiniband", "mlnx", "/efa", "/tpu", "networking.gke.io"];
/// Annotations by which a pod asks for a fast network, or for a place near its peers.
const ANNOTATIONS: [&str; 4] = [
    "k8s.v1.cni.cncf.io/networks",
    "kueue.x-k8s.io/podset-preferred-topology",
    "kueue.x-k8s.io/podset-required-topology",
    "networking.gke.io/interfaces",
];

/// Decides what starts again when a pod of a Job fails.
pub(super) fn restart(job: &ManifestField<'_>, objects: &[Companion], findings: &mut Findings) -> Restart {
    let annotation = annotation(job);
    let retries_indexes = retries_indexes(job);
    match annotation.one_of(&["together", "independent"], findings) {
        Some("together") => {
            if retries_indexes {
                let problem = "backoffLimitPerIndex retries each index alone: write independent, or use backoffLimit";
                annotation.report(problem, findings);
            }
            Restart::Together
        }
        None if !retries_indexes && sign(job, objects).is_some() => Restart::Together,
        _ => Restart::Independent,
    }
}

/// Tells the author of a Job that looks like ranks how it restarts, unless they have chosen that.
pub(super) fn explain(job: &ManifestField<'_>, objects: &[Companion], findings: &mut Findings) {
    let Some(sign) = sign(job, objects).filter(|_| !annotation(job).is_set()) else { return };
    let consequence = match retries_indexes(job) {
        true => "but backoffLimitPerIndex restarts each alone: use backoffLimit, or confirm it with",
        false => "so all restart if one fails or is lost: choose together or independent with",
    };
    let warning = format!("its pods seem to communicate ({sign}), {consequence} the annotation {RESTART_ANNOTATION}");
    job.get("spec").warn(warning, findings);
}

fn annotation<'a>(job: &ManifestField<'a>) -> ManifestField<'a> {
    job.get("metadata").get("annotations").get(RESTART_ANNOTATION)
}

fn retries_indexes(job: &ManifestField<'_>) -> bool {
    job.get("spec").get("backoffLimitPerIndex").is_set()
}

/// Returns the first sign that a Job's pods communicate. Only pods that all run at once can depend on each other.
fn sign(job: &ManifestField<'_>, objects: &[Companion]) -> Option<String> {
    let spec = &job.value()?["spec"];
    let parallelism = spec["parallelism"].as_u64()?;
    if !(2..=parallelism).contains(&spec["completions"].as_u64().unwrap_or(parallelism)) {
        return None;
    }
    let pod = &spec["template"]["spec"];
    let annotations = &spec["template"]["metadata"]["annotations"];
    let of_pod = [
        ("subdomain", pod["subdomain"].as_str().is_some_and(|name| !name.is_empty())),
        ("a Service", objects.iter().any(|object| object.kind == CompanionKind::Service)),
        ("hostNetwork", pod["hostNetwork"] == true),
        ("podAffinity", !pod["affinity"]["podAffinity"][REQUIRED][0].is_null()),
    ];
    let mut signs = of_pod.into_iter().chain(ANNOTATIONS.map(|key| (key, !annotations[key].is_null())));
    let found = signs.find_map(|(sign, is_present)| is_present.then(|| sign.to_owned()));
    found.or_else(|| entries(&pod["containers"]).find_map(sign_in_container))
}

fn sign_in_container(container: &Value) -> Option<String> {
    let words = words(container);
    let mut is_alone = false;
    let mut launcher = None;
    for (index, (written, word)) in words.iter().enumerate() {
        let value = words.get(index + 1).map_or("", |(value, _)| *value);
        let is_local = match word.as_str() {
            word if ADDRESSES.contains(&word) => value.contains("localhost") || value.contains("127.0.0.1"),
            word if NODE_COUNTS.contains(&word) => matches!(value, "1" | "1:1"),
            "standalone" => true,
            // Without its subcommand it is a package that is being installed.
            "accelerate" if value != "launch" => continue,
            word => {
                launcher = launcher.or(LAUNCHERS.contains(&word).then_some(*written));
                continue;
            }
        };
        if !is_local {
            return Some((*written).to_owned());
        }
        is_alone = true;
    }
    let mut resources = container["resources"]["limits"].as_object().into_iter().flat_map(|limits| limits.keys());
    let interconnect = resources.find(|name| INTERCONNECTS.iter().any(|part| name.contains(part)));
    let is_for_metrics = |port: &&Value| port["name"].as_str().is_some_and(|name| name.contains("metrics"));
    let port = entries(&container["ports"]).find(|port| !is_for_metrics(port));
    let sign = launcher.or(interconnect.map(String::as_str)).map(str::to_owned);
    sign.or(port.map(|port| format!("port {}", port["containerPort"]))).filter(|_| !is_alone)
}

/// Returns the words of a container's variables and command, each also in a form that is the same for
/// `--master-addr`, `MASTER_ADDR` and torchrun's `PET_MASTER_ADDR`.
fn words(container: &Value) -> Vec<(&str, String)> {
    let variables = entries(&container["env"]).flat_map(|variable| [&variable["name"], &variable["value"]]);
    let texts = variables.chain(entries(&container["command"])).chain(entries(&container["args"]));
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !"-_.:/".contains(c);
    let words = texts.filter_map(Value::as_str).flat_map(|text| text.split(is_separator));
    let normalise = |word: &str| {
        let name = word.rsplit('/').next().unwrap_or(word);
        name.trim_start_matches('-').trim_start_matches("PET_").to_ascii_lowercase().replace('-', "_")
    };
    words.filter(|word| !word.is_empty()).map(|word| (word, normalise(word))).collect()
}

fn entries(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
