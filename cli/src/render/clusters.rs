//! Tables of clusters and nodes.

use protocol::api::{ClusterObject, GpuCounts, NodeStatus, QuarantineStatus};
use protocol::capacity::{DeviceState, NodeState};
use protocol::resources::{Cpu, Memory};
use protocol::sku::Sku;

use super::table::{Table, Tone, cell, known, phase, problem_count};
use super::{Out, age, capacity};

/// Formats a table of clusters.
pub fn list(clusters: &[ClusterObject], out: &Out) -> String {
    let mut columns = vec!["NAME", "PHASE", "REGION", "#NODES", "MODELS", "#GPUS", "#FREE", "#RUNNING", "#AGE"];
    if out.wide() {
        columns.extend([
            "#GHOSTS",
            "#SICK",
            "#OTHERS",
            "#FREE CPU",
            "#FREE MEMORY",
            "FRAMEWORKS",
            "AGENT",
            "TENANTS",
            "TRANSPORT",
        ]);
    }
    let mut table = Table::new(&columns);
    clusters.iter().for_each(|cluster| table.row(row(cluster, out.wide())));
    if table.is_empty() {
        return "No cluster has joined yet.\n".into();
    }
    let cordons = clusters.iter().filter_map(|cluster| cluster.status.cordon.as_ref());
    let lost: Vec<String> = clusters.iter().filter_map(lost).collect();
    let websockets: Vec<String> = clusters.iter().filter_map(websocket).collect();
    let certificates = clusters.iter().filter_map(|cluster| cluster.status.certificate_warning.as_deref());
    let policies = clusters.iter().filter_map(|cluster| cluster.status.policy_warning.as_deref());
    let remarks =
        cordons.map(|cordon| cordon.message.as_str()).chain(lost.iter().chain(&websockets).map(String::as_str));
    let gpus = clusters.iter().flat_map(|cluster| &cluster.status.gpu_warnings).map(String::as_str);
    let disks = clusters.iter().filter_map(|cluster| cluster.status.disk_warning.as_deref());
    table.text(out) + &lines(remarks.chain(disks).chain(certificates).chain(policies).chain(gpus))
}

fn websocket(cluster: &ClusterObject) -> Option<String> {
    let name = &cluster.metadata.name;
    (!cluster.status.transport?.is_udp())
        .then(|| format!("cluster {name} is connected over a WebSocket instead of UDP"))
}

/// Explains what to do if a lost cluster with live attempts never comes back.
fn lost(cluster: &ClusterObject) -> Option<String> {
    let (name, running) = (&cluster.metadata.name, cluster.status.running);
    let attempts = if running == 1 { "1 attempt".to_owned() } else { format!("{running} attempts") };
    (cluster.status.phase == "Lost" && running > 0).then(|| {
        format!(
            "cluster {name} is lost with {attempts}, which may still run; if it never comes back, or was renamed, and nothing runs \
             there, `tidewater cluster remove {name} --lost-for-good` starts its workloads elsewhere"
        )
    })
}

/// Formats notes below a table.
pub fn lines<'a>(remarks: impl Iterator<Item = &'a str>) -> String {
    let all: String = remarks.map(|remark| format!("{remark}\n")).collect();
    if all.is_empty() { all } else { format!("\n{all}") }
}

fn row(cluster: &ClusterObject, wide: bool) -> Vec<(String, Tone)> {
    let status = &cluster.status;
    let all = status.gpus.values().fold(GpuCounts::default(), |sum, n| GpuCounts {
        total: sum.total + n.total,
        free: sum.free + n.free,
        held: sum.held + n.held,
        ghosts: sum.ghosts + n.ghosts,
        sick: sum.sick + n.sick,
        foreign: sum.foreign + n.foreign,
    });
    let models: Vec<String> = status.gpus.keys().map(ToString::to_string).collect();
    let mut cells = vec![
        cell(&cluster.metadata.name),
        phase(&status.phase),
        cell(&status.region),
        cell(status.nodes),
        known(Some(models.join(",")).filter(|m| !m.is_empty())),
        cell(all.total),
        cell(all.free),
        cell(status.running),
        known(status.age_ms.map(age::span_ms)),
    ];
    if wide {
        let frameworks: Vec<String> = status.frameworks.iter().map(ToString::to_string).collect();
        cells.extend([
            problem_count(all.ghosts),
            problem_count(all.sick),
            cell(all.foreign),
            cell(Cpu(status.free.cpu_milli)),
            cell(Memory(status.free.memory_mib)),
            cell(frameworks.join(",")),
            known(status.agent_version.as_ref()),
            cell(if status.single_tenant { "one" } else { "many" }),
            known(status.transport.map(|transport| if transport.is_udp() { "udp" } else { "websocket" })),
        ]);
    }
    cells
}

/// Formats a table of nodes.
pub fn nodes(nodes: &[NodeStatus], out: &Out) -> String {
    let mut columns =
        vec!["NODE", "STATE", "GPU", "#GPUS", "#FREE", "#HELD", "#GHOSTS", "#SICK", "#OTHERS", "ACTIVITY", "SOURCE"];
    if out.wide() {
        columns.extend(["#CPU", "#FREE CPU", "#MEMORY", "#FREE MEMORY"]);
    }
    let mut table = Table::new(&columns);
    nodes.iter().for_each(|node| table.row(node_row(node, out.wide())));
    if table.is_empty() {
        return "The cluster has no nodes.\n".into();
    }
    let remarks: Vec<String> = nodes.iter().filter_map(|node| node.quarantine.as_ref()).map(quarantine).collect();
    let has_unknown = nodes.iter().any(|node| node.sku.as_ref().is_some_and(Sku::is_unknown));
    let unknown = has_unknown.then_some("`tidewater clusters` says how to name GPUs whose model is unknown");
    let cordons = nodes.iter().filter_map(|node| Some(node.cordon.as_ref()?.message.as_str()));
    table.text(out) + &lines(cordons.chain(remarks.iter().map(String::as_str)).chain(unknown))
}

/// Explains a quarantine, with a line for each failure.
fn quarantine(status: &QuarantineStatus) -> String {
    let failures = status.failures.iter().map(|failure| {
        // Parts of the message are from the workload, and must not control the terminal.
        let message = failure.message.replace(char::is_control, " ");
        format!("\n  {} {} ({}): {message}", failure.at, failure.workload, failure.tenant)
    });
    status.message.clone() + &failures.collect::<String>()
}

fn node_row(node: &NodeStatus, wide: bool) -> Vec<(String, Tone)> {
    let count = |state: DeviceState| node.devices.iter().filter(|d| d.state == state).count() as u64;
    let activity: Vec<String> = node
        .devices
        .iter()
        .map(|device| device.activity_percent.map_or("?".to_owned(), |percent| format!("{percent}%")))
        .collect();
    let mut cells = vec![
        cell(&node.name),
        state(node),
        known(node.sku.as_ref()),
        cell(node.devices.len()),
        cell(count(DeviceState::Free)),
        cell(count(DeviceState::Held)),
        problem_count(count(DeviceState::Ghost)),
        problem_count(count(DeviceState::Sick)),
        cell(count(DeviceState::Foreign)),
        known(Some(activity.join(" ")).filter(|a| !a.is_empty())),
        cell(capacity::source(node.source)),
    ];
    if wide {
        cells.extend([
            cell(Cpu(node.total.cpu_milli)),
            cell(Cpu(node.free.cpu_milli)),
            cell(Memory(node.total.memory_mib)),
            cell(Memory(node.free.memory_mib)),
        ]);
    }
    cells
}

fn state(node: &NodeStatus) -> (String, Tone) {
    if let (NodeState::Ready, Some(condition)) = (node.state, &node.gpu_condition) {
        return (format!("Sick({condition})"), Tone::Bad);
    }
    match node.state {
        NodeState::Ready if node.quarantine.is_some() => ("Quarantined".into(), Tone::Bad),
        NodeState::Ready if !node.taints.is_empty() => (format!("Tainted({})", node.taints.join(",")), Tone::Pending),
        NodeState::Ready => ("Ready".into(), Tone::Good),
        NodeState::Cordoned => ("Cordoned".into(), Tone::Pending),
        NodeState::Stale => ("Stale".into(), Tone::Bad),
    }
}
