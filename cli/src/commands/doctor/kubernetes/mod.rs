//! Checks Kubernetes clusters through `kubectl`, whether or not Tidewater is installed there.

mod cluster;
mod gpus;
mod objects;
mod operators;
mod pods;
mod probes;
mod rights;
mod storage;

use std::time::Duration;

use futures_util::{StreamExt, stream};
use tokio::sync::Semaphore;

use self::cluster::{Cluster, Installation};
use self::objects::{ApiGroups, Node, Service, Version};
use super::report::{Check, Report};
use super::survey::{NodeRole, Survey, version_numbers};
use crate::kubectl::KubeArgs;

/// The number of clusters that are contacted at a time, and that are examined at a time once they have answered. The
/// first takes one kubectl process each, and the second about ten.
const CONTACTED_AT_ONCE: usize = 32;
const EXAMINED_AT_ONCE: usize = 4;

/// Examines clusters.
pub async fn examine_all(clusters: &[KubeArgs], limit: Duration) -> Vec<Survey> {
    let turns = &Semaphore::new(EXAMINED_AT_ONCE);
    let surveys = stream::iter(clusters).map(|args| async move {
        let cluster = Cluster::new(args, limit);
        let mut survey = Survey::default();
        let version = cluster.get::<Version>("/version").await;
        if let Some(version) = survey.report.input(&cluster.subject, "the whole cluster", version) {
            let _turn = turns.acquire().await;
            Box::pin(examine(&cluster, &version.git_version, &mut survey)).await;
        }
        survey
    });
    surveys.buffer_unordered(CONTACTED_AT_ONCE).collect().await
}

async fn examine(cluster: &Cluster, version: &str, survey: &mut Survey) {
    let subject = &cluster.subject;
    let report = &mut survey.report;
    let (installed, nodes, groups) = tokio::join!(
        Installation::read(cluster),
        cluster.list::<Node>("/api/v1/nodes?resourceVersion=0"),
        cluster.get::<ApiGroups>("/apis"),
    );
    let Some(installed) = &report.input(subject, "the whole cluster", installed) else { return };
    let nodes = report.input(subject, "nodes and their GPUs", nodes).unwrap_or_default();
    let groups = report.input(subject, "operators and GPUs", groups);
    report.examined.insert(subject.clone());
    check_version(cluster, version, installed, report);
    if installed.controllers.is_empty() {
        let remedy = "Run `tidewater install` for the coordinators, or `tidewater join` for a member cluster";
        report.add(subject, Check::Pods.note("Tidewater is not installed", remedy));
        report.skip(subject, "UDP, certificates and clocks", "only running agents and coordinators can tell");
    }
    let (agents, pods, rights, storage, balancers) = tokio::join!(
        probes::check(cluster, installed, survey),
        pods::check(cluster, installed),
        rights::check(cluster, installed),
        storage::check(cluster, installed, &nodes),
        check_load_balancers(cluster, installed),
    );
    [pods, rights, storage, balancers].into_iter().for_each(|report| survey.report.merge(report));
    let role = if installed.has("node") { NodeRole::Installed } else { NodeRole::Absent };
    survey.seen_inside.extend(agents.iter().map(|agent| (agent.cluster.clone(), role)));

    let runs_jobs = installed.has("agent") || !installed.has("coordinator");
    let Some(groups) = groups.filter(|_| runs_jobs) else { return };
    let apis: Vec<_> = groups.groups.into_iter().flat_map(|group| group.versions).map(|it| it.group_version).collect();
    let (operators, gpus) = tokio::join!(
        operators::check(cluster, version, &apis, &agents),
        gpus::check(cluster, installed, &nodes, &apis, &agents),
    );
    survey.report.merge(operators);
    survey.report.merge(gpus);
}

fn check_version(cluster: &Cluster, version: &str, installed: &Installation, report: &mut Report) {
    // Admission policies are stable since 1.30, and the tokens of pods name their node since 1.32.
    let (part, minor) = if installed.has("node") { ("the node role", 32) } else { ("Tidewater", 30) };
    if version_numbers(version) < vec![1, minor] {
        let problem = format!("{part} needs Kubernetes 1.{minor} or later, and this is {version}");
        report.add(&cluster.subject, Check::Versions.error(problem, "Upgrade Kubernetes"));
    }
    let image = |component| {
        let container = installed.controllers_of(component).next()?.spec.template.spec.containers.first()?;
        container.image.rsplit('/').next()
    };
    if let Some((agent, node)) = image("agent").zip(image("node")).filter(|(agent, node)| agent != node) {
        let problem = format!("the node role has the image {node}, and the agent {agent}");
        report.add(&cluster.subject, Check::Versions.warning(problem, "Give both the same (docs/tasks/upgrade.md)"));
    }
}

async fn check_load_balancers(cluster: &Cluster, installed: &Installation) -> Report {
    let mut report = Report::default();
    let services = cluster.list_ours::<Service>("/api/v1/services").await;
    for service in report.input(&cluster.subject, "load balancers", services).unwrap_or_default() {
        if service.spec.r#type == "LoadBalancer" && service.status.load_balancer.ingress.is_empty() {
            let finding = Check::LoadBalancers.error(
                installed.explain(cluster, &service.metadata, "the load balancer has no address").await,
                "A new one takes some minutes. Otherwise install a controller that supports UDP, such as the AWS Load \
                 Balancer Controller or MetalLB, or use node ports (docs/tasks/configure.md)",
            );
            report.add(&cluster.subject_of("service", &service.metadata), finding);
        }
    }
    report
}
