//! Checks a federation through Tidewater's API: each replica that has an address, then the fleet.

use std::time::Duration;

use futures_util::future::join_all;
use protocol::api::{ClusterObject, UpgradeStatus};
use tidewater_client::{Client, ClientError};

use super::fleet::Fleet;
use super::report::Check;
use super::survey::Survey;
use super::{replica, within};

/// The subject of findings about all coordinators.
pub const SUBJECT: &str = "the federation";

/// Examines the coordinators. Returns the fleet too, which is checked once it is known what other sources cover.
pub async fn examine(client: Client, limit: Duration) -> (Survey, Option<Fleet>) {
    let replicas = client.of_each_server().map(|client| async move {
        let mut survey = Survey::default();
        let clusters = examine_replica(&client, limit, &mut survey).await;
        (survey, clusters.map(|clusters| (client, clusters)))
    });
    let mut survey = Survey::default();
    let mut working = None;
    for (of_replica, answer) in join_all(replicas).await {
        survey.merge(of_replica);
        working = working.or(answer);
    }
    let Some((client, clusters)) = working else { return (survey, None) };
    let (releases, fleet) =
        tokio::join!(within(limit, client.releases()), Fleet::read(&client, clusters, limit, &mut survey.report));
    if let Some(releases) = survey.report.input(SUBJECT, "the replicas and their versions", releases) {
        check_releases(releases, &mut survey);
    }
    (survey, Some(fleet))
}

/// Returns the clusters, if the replica can list them.
async fn examine_replica(client: &Client, limit: Duration, survey: &mut Survey) -> Option<Vec<ClusterObject>> {
    const EVERYTHING: &str = "the coordinator and its view of the fleet";
    let place = client.server();
    let readiness = within(limit, client.probe("readyz")).await;
    if let Some(ClientError::Untrusted { cause, .. }) = readiness.as_ref().err().and_then(anyhow::Error::downcast_ref) {
        let remedy = "Use the federation's kubeconfig or --ca-file, or renew the certificates (docs/tasks/access.md)";
        survey.report.add(&place, Check::Certificates.error(format!("HTTPS with the API fails: {cause}"), remedy));
    }
    let readiness = survey.report.input(&place, EVERYTHING, readiness)?;
    let subject = replica::check(&place, &readiness, survey);
    let report = &mut survey.report;
    let subject = report.input(&place, EVERYTHING, subject)?;
    report.examined.insert(subject.clone());
    let clusters = async {
        anyhow::ensure!(readiness.code == 200, "the replica is not ready");
        within(limit, client.clusters()).await
    };
    let (warnings, clusters) = tokio::join!(within(limit, client.warnings()), clusters);
    replica::check_warnings(&subject, warnings, report);
    let clusters = report.input(&subject, "its view of the fleet", clusters)?.items;
    for cluster in clusters.iter().filter(|it| it.status.agent_version.is_none() && it.status.phase != "Lost") {
        let finding = Check::Udp.warning(
            format!("the agent is not connected to {subject}"),
            "Let it reach every replica on UDP, or through its coordinatorUrl. Its log names the cause, as does `tidewater doctor --context NAME`",
        );
        report.add(&format!("cluster {}", cluster.metadata.name), finding);
    }
    Some(clusters)
}

fn check_releases(status: UpgradeStatus, survey: &mut Survey) {
    for release in status.replicas {
        let subject = replica::subject(release.id);
        survey.replicas.insert(release.id);
        match release.version {
            Some(version) => drop(survey.versions.insert(subject, version)),
            None => {
                let problem = "the replica is down or cut off, and the loss of another would stop the federation";
                survey.report.add(&subject, Check::Quorum.warning(problem, replica::RECONNECT));
            }
        }
    }
    if let Some(next) = status.next_feature_level {
        let finding = Check::Versions.warning(
            format!("the upgrade from feature level {} to {next} is not finished", status.feature_level),
            "Run `tidewater upgrade`, which shows the next step",
        );
        survey.report.add(SUBJECT, finding);
    }
}
