//! Checks the member clusters as the coordinators see them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use protocol::api::{CapacityRow, ClusterObject, ClusterStatus};
use protocol::capacity::{NodeState, Source};
use protocol::sku::Sku;
use protocol::workload::Framework;
use tidewater_client::{CapacityQuery, Client};

use super::api::SUBJECT;
use super::findings::split_remedy;
use super::report::{Check, Finding, Report};
use super::survey::{NodeRole, Survey};
use super::{findings, within};

/// The number of clusters whose nodes are listed at a time.
const AT_ONCE: usize = 4;

/// The clusters and their capacity.
pub struct Fleet {
    clusters: Vec<ClusterObject>,
    capacity: Vec<CapacityRow>,
}

impl Fleet {
    /// Reads the capacity. Nodes are checked at once, because there may be too many to keep.
    pub async fn read(client: &Client, clusters: Vec<ClusterObject>, limit: Duration, report: &mut Report) -> Self {
        let capacity = within(limit, client.capacity(&CapacityQuery::default())).await;
        let capacity = report.input(SUBJECT, "GPUs", capacity).map(|answer| answer.rows).unwrap_or_default();
        let checked = within(limit, check_readings(client, &capacity, report)).await;
        report.input(SUBJECT, "the readings of some nodes", checked);
        Self { clusters, capacity }
    }

    /// Checks each cluster, except for what Kubernetes has shown in more detail.
    pub fn check(&self, survey: &mut Survey) {
        if self.clusters.is_empty() {
            let remedy = "Run `tidewater join`. If you have, ask the agent with `tidewater doctor --context NAME`";
            survey.report.add(SUBJECT, Check::Agents.warning("no cluster has joined", remedy));
        }
        for ClusterObject { metadata, status, .. } in &self.clusters {
            let name = metadata.name.as_str();
            let subject = format!("cluster {name}");
            let inside = survey.seen_inside.iter().find(|(seen, _)| seen.as_str() == name).map(|(_, role)| *role);
            let rows: Vec<_> = self.capacity.iter().filter(|row| row.cluster.as_str() == name).collect();
            let mut found: Vec<_> = contact(status).into_iter().chain(measurement(&rows, inside)).collect();
            // Unknown models have a finding of their own. Taints and repairs are part of normal operation.
            for warning in status.gpu_warnings.iter().filter(|warning| !warning.contains("[[gpu-model]]")) {
                let (problem, remedy) = split_remedy(warning);
                found.push(Check::Gpus.note(problem, remedy));
            }
            if inside.is_none() {
                found.extend(setup(status));
            }
            if inside.is_none() && !survey.asked.iter().any(|asked| asked.as_str() == name) {
                survey.versions.extend(status.agent_version.clone().map(|version| (subject.clone(), version)));
                let what = "the cluster from inside (UDP, clocks, pods, rights, operators, storage)";
                survey.report.skip(&subject, what, "its agent was not reached through --context or --agent");
            }
            found.into_iter().for_each(|finding| survey.report.add(&subject, finding));
        }
    }
}

async fn check_readings(client: &Client, capacity: &[CapacityRow], report: &mut Report) -> anyhow::Result<()> {
    let measured: BTreeSet<_> =
        capacity.iter().filter(|row| row.source == Source::Measured).map(|row| &row.cluster).collect();
    let lists = stream::iter(measured).map(|cluster| async move { (cluster, client.nodes(cluster).await) });
    let mut lists = lists.buffer_unordered(AT_ONCE);
    while let Some((cluster, nodes)) = lists.next().await {
        for node in nodes?.items.iter().filter(|node| node.state == NodeState::Stale) {
            let finding = Check::NodeRole.warning(
                "the node's GPU readings have stopped, so it gets no jobs",
                "Check that its node role runs, and read its log",
            );
            report.add(&format!("node {} of cluster {cluster}", node.name), finding);
        }
    }
    Ok(())
}

fn contact(status: &ClusterStatus) -> Option<Finding> {
    match status.phase.as_str() {
        "Lost" => Some(Check::Udp.error(
            "the cluster is lost: its agent is down, or can't reach the leader",
            "The agent's log names the cause, as does `tidewater doctor --context NAME`. If the cluster is gone for \
             good, run `tidewater cluster remove NAME`",
        )),
        "Stale" if status.agent_version.is_some() => Some(Check::Agents.warning(
            "the agent is connected but reports no current capacity, so the cluster gets no jobs",
            "Check that it reaches its API server, and may list nodes and pods",
        )),
        _ => None,
    }
}

fn measurement(rows: &[&CapacityRow], role: Option<NodeRole>) -> Option<Finding> {
    // The node role reads only NVIDIA's devices.
    let has = |source| rows.iter().any(|row| row.source == source && row.sku.as_ref().is_some_and(Sku::is_whole_gpu));
    if !has(Source::Label) {
        None
    } else if role == Some(NodeRole::Installed) || has(Source::Measured) {
        Some(Check::NodeRole.warning(
            "the node role is installed, but some GPUs are not measured",
            "`tidewater clusters NAME` shows their nodes with the source `label`. Check that the role runs there, and \
             that its pod gets the driver's library (docs/reference/clouds.md)",
        ))
    } else {
        role.is_none().then(findings::no_node_role)
    }
}

fn setup(status: &ClusterStatus) -> impl Iterator<Item = Finding> {
    let certificate = status.certificate_warning.as_deref().map(split_remedy);
    let no_ray = || {
        let remedy = "If it should, install KubeRay, allow `ray` in the fleet file, and restart the agent";
        Check::Operators.note("the cluster doesn't run Ray jobs", remedy)
    };
    [
        certificate.map(|(problem, remedy)| Check::Certificates.warning(problem, remedy)),
        status
            .disk_warning
            .as_deref()
            .map(split_remedy)
            .map(|(problem, remedy)| Check::Storage.warning(problem, remedy)),
        status.transport.filter(|transport| !transport.is_udp()).map(|_| {
            let remedy = "Everything works, but long logs are slower. The agent returns to UDP once that gets through";
            Check::Udp.note("the cluster is connected over a WebSocket instead of UDP", remedy)
        }),
        status.policy_warning.is_some().then(findings::no_policies),
        status.gpus.keys().any(Sku::is_unknown).then(findings::unknown_model),
        (!status.frameworks.contains(&Framework::Ray)).then(no_ray),
    ]
    .into_iter()
    .flatten()
}
