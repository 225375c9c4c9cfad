//! Checks one coordinator replica by its `/readyz`, which needs neither a quorum nor a sign-in, and its warnings.

use protocol::api::UpkeepWarning;
use protocol::ids::{ReplicaId, UnixMs};
use tidewater_client::{ClientError, ProbeResponse};

use super::findings::split_remedy;
use super::report::{Check, Report};
use super::survey::{SYNCHRONIZE, Survey};

const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// The remedy for replicas that are down or cut off.
pub const RECONNECT: &str = "Start the missing replicas, and let them reach each other on UDP. Their logs name rejected \
                             certificates. For a lost disk, see docs/tasks/upkeep.md";

/// A response that no coordinator sent.
#[derive(Debug, thiserror::Error)]
#[error("the response to /readyz (status {0}) is not a coordinator's: check the address, and any proxy before it")]
pub struct NoCoordinator(u16);

/// Returns the subject for a replica. All sources use it, so that their findings merge.
pub fn subject(id: ReplicaId) -> String {
    format!("coordinator {id}")
}

/// Checks a replica's readiness. Returns its subject, which is `place` unless it tells its number.
pub fn check(place: &str, readiness: &ProbeResponse, survey: &mut Survey) -> Result<String, NoCoordinator> {
    if !readiness.body.ends_with("ready\n") {
        return Err(NoCoordinator(readiness.code));
    }
    let after = |prefix: &str| readiness.body.lines().find_map(|line| line.strip_prefix(prefix));
    let word_after = |prefix: &str| after(prefix)?.split(' ').next();
    let id = word_after("[+] core: replica ").and_then(|id| id.parse().ok()).map(ReplicaId);
    let subject = id.map_or_else(|| place.to_owned(), subject);
    survey.replicas.extend(id);
    if let Some(version) = word_after("[+] release: ").filter(|version| *version != "unknown") {
        survey.versions.insert(subject.clone(), version.to_owned());
    }
    // The replica's own comparison is better, because a proxy may replace the date of a response.
    if let Some(skew) = after("[!] clock: this machine's date is ").and_then(|rest| rest.split(':').next()) {
        survey.report.add(&subject, Check::Clocks.warning(format!("the clock is {skew}"), SYNCHRONIZE));
    } else if let Some(date) = readiness.date.as_deref().and_then(parse_http_date) {
        survey.record_clock(&subject, date, readiness);
    }
    if let Some(condition) = after("[-] ") {
        let not_ready = format!("the replica is not ready ({condition})");
        let finding = match condition.split(':').next() {
            Some("leader") => Check::Quorum.error("the replica knows no leader, so it accepts no changes", RECONNECT),
            Some("disk") => Check::Quorum.error(not_ready, RECONNECT),
            _ => Check::Quorum.error(not_ready, "If it doesn't catch up, give it more CPU or a faster disk"),
        };
        survey.report.add(&subject, finding);
    }
    if let Some(age) = after("[!] data: it is ").and_then(|rest| rest.split(':').next()) {
        let remedy = "Restore it as the leader's log explains (docs/tasks/restore.md)";
        survey.report.add(&subject, Check::Storage.error(format!("the coordinators' data is {age}"), remedy));
    }
    Ok(subject)
}

/// Reports what will expire or fill up on a replica.
pub fn check_warnings(subject: &str, warnings: anyhow::Result<Vec<UpkeepWarning>>, report: &mut Report) {
    const CHECKED: &str = "the coordinator's disk and certificates";
    let code = warnings.as_ref().err().and_then(anyhow::Error::downcast_ref).and_then(ClientError::code);
    if matches!(code, Some(404 | 501)) {
        return report.skip(subject, CHECKED, "its release does not report them");
    }
    for UpkeepWarning { topic, message } in report.input(subject, CHECKED, warnings).unwrap_or_default() {
        let check = match topic.as_str() {
            "issuer" | "api-certificate" | "client-certificate" => Check::Certificates,
            "disk" | "storage" => Check::Storage,
            _ => Check::Upkeep,
        };
        let (problem, remedy) = split_remedy(&message);
        report.add(subject, check.warning(problem, remedy));
    }
}

/// Parses a date such as `Sun, 06 Nov 1994 08:49:37 GMT`.
fn parse_http_date(text: &str) -> Option<UnixMs> {
    let [_, day, month, year, time, "GMT"] = text.split(' ').collect::<Vec<_>>()[..] else { return None };
    let month = MONTHS.iter().position(|name| *name == month)? + 1;
    humantime::parse_rfc3339(&format!("{year}-{month:02}-{day}T{time}Z")).ok().map(UnixMs::from)
}
