//! Checks one replica of an agent by its `/status`. Only the agent can tell whether UDP works from where it runs.

use std::time::Duration;

use anyhow::Context;
use tidewater_client::{Client, ProbeResponse};

use super::report::{Check, Finding};
use super::survey::Survey;
use super::within;
use crate::agent_status::{AgentStatus, LinkFault, LinkStatus};

/// Certificates are renewed 60 days before they expire, so one with less than this left is not being renewed.
const EXPIRY_NOTICE_MS: u64 = 14 * 86_400_000;
/// The checks that need a status.
pub const CHECKED: &str = "the agent's connections, certificate and clock";

/// A status, and the response that had it.
pub type Reading = (AgentStatus, ProbeResponse);

/// Reads the status from an agent's probes port.
pub async fn read(client: &Client) -> anyhow::Result<Reading> {
    let response = client.probe("status").await?;
    let status = serde_json::from_str(&response.body).ok();
    let code = response.code;
    Ok((status.with_context(|| format!("the response ({code}) is not from the --probes port of an agent"))?, response))
}

/// Examines an agent that is reachable without Kubernetes.
pub async fn examine(client: Client, limit: Duration) -> Survey {
    let mut survey = Survey::default();
    let client = client.with_retry_for(Duration::ZERO);
    let subject = format!("agent {}", client.server());
    if let Some(reading) = survey.report.input(&subject, CHECKED, within(limit, read(&client)).await) {
        check(&subject, &reading, &mut survey);
        survey.asked.insert(reading.0.cluster);
        survey.report.examined.insert(subject);
    }
    survey
}

/// Checks a status.
pub fn check(subject: &str, (status, response): &Reading, survey: &mut Survey) {
    survey.record_clock(subject, status.now, response);
    survey.versions.insert(subject.to_owned(), status.version.clone());
    survey.known_replicas.insert(subject.to_owned(), status.coordinators.iter().map(|link| link.replica).collect());
    let report = &mut survey.report;
    if status.stuck {
        let remedy = "Check its disk, save its log, and restart it: jobs keep running";
        report.add(subject, Check::Agents.error("the agent's main loop is stuck", remedy));
    }
    if let Some(expires) = status.certificate_expires.filter(|at| *at < status.now.plus(EXPIRY_NOTICE_MS)) {
        let finding = Check::Certificates.warning(
            format!("the agent's certificate is valid only until {}, and has not been renewed", expires.date()),
            "Replace it, and check that the coordinators have issuers (docs/tasks/upkeep.md)",
        );
        report.add(subject, finding);
    }
    for link in status.coordinators.iter().filter(|link| !link.connected) {
        let fault = link.fault.as_ref().ok_or("it has just started: try again in 10 s");
        if let Some(fault) = report.input(subject, "the agent's connections", fault) {
            report.add(subject, link_finding(link, fault));
        }
    }
}

fn link_finding(LinkStatus { replica, address, .. }: &LinkStatus, fault: &LinkFault) -> Finding {
    let check = match fault.cause.as_str() {
        "unresolved" | "no-route" | "no-answer" | "no-websocket" | "wrong-peer" => Check::Udp,
        "other-ca" | "expired" | "revoked" => Check::Certificates,
        "not-yet-valid" => Check::Clocks,
        "incompatible" => Check::Versions,
        _ => Check::Agents,
    };
    let problem = format!("the agent can't connect to coordinator {replica} at {address}: {}", fault.problem);
    check.error(problem, &fault.remedy)
}
