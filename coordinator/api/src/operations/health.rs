//! `/healthz` reports that the process is alive, `/readyz` whether it knows a leader and has
//! applied the log.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};

use crate::Api;
use coordinator::handle::{Consistency, ReplicaStatus};
use engine::Level;

/// The time that the core has to respond.
const CORE_TIMEOUT: Duration = Duration::from_secs(1);
/// The difference between a machine's date and the log's time that is shown, in ms.
const MAX_CLOCK_MS: i64 = 10_000;
/// The number of committed entries that a ready replica may not have applied yet.
const MAX_UNAPPLIED: u64 = 1000;

/// `GET /healthz`
pub async fn healthz() -> &'static str {
    "ok\n"
}

/// `GET /readyz`: one line for each condition, with `[+]` or `[-]`. The status code is 503 if one
/// fails. Lines with `[!]` are warnings.
pub async fn readyz(api: Api) -> Response {
    let look = api.handle().read(Consistency::Stale, |view| (view.status.clone(), view.state.level));
    let known = match tokio::time::timeout(CORE_TIMEOUT, look).await {
        Ok(Ok(known)) => Some(known),
        _ => None,
    };
    let mut warnings = vec![];
    let mut conditions = conditions(known.as_ref().map(|(status, _)| status));
    if let Some((status, level)) = known.filter(|(status, _)| status.awaits.is_empty()) {
        conditions.push((true, releases(&status, level)));
        warnings.extend(wrong_date(&status));
        warnings.extend(status.newer_cluster.as_ref().map(|cluster| {
            format!("data: it is older than that of cluster {cluster}: the leader's log explains how to restore it")
        }));
    }
    let ready = conditions.iter().all(|(holds, _)| *holds);
    let lines = conditions.iter().map(|(holds, text)| format!("[{}] {text}\n", if *holds { '+' } else { '-' }));
    let lines = lines.chain(warnings.into_iter().map(|text| format!("[!] {text}\n")));
    let code = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let last = if ready { "ready\n" } else { "not ready\n" };
    (code, lines.collect::<String>() + last).into_response()
}

fn conditions(status: Option<&ReplicaStatus>) -> Vec<(bool, String)> {
    let Some(status) = status else {
        return vec![(false, "core: no response within 1 s".into())];
    };
    let behind = status.committed.0.saturating_sub(status.applied.0);
    if !status.awaits.is_empty() {
        let awaits: Vec<String> = status.awaits.iter().map(ToString::to_string).collect();
        let awaits = awaits.join(" and ");
        let id = status.id;
        let text = if status.is_inviting {
            format!(
                "peers: this data is from when replica {id} was the only one, and it waits for {awaits} to join as new \
                 replicas. If they have joined before, keep their data: this disk is outdated (docs/tasks/upkeep.md)"
            )
        } else {
            format!("disk: it is new or older than it was, and replica {id} joins once it has heard from {awaits}")
        };
        return vec![(false, text)];
    }
    // Its commit index only covers what it has copied so far, so it would seem up to date.
    if status.is_copying {
        let text =
            format!("disk: replica {} is still copying the others' data, at entry {}", status.id, status.applied);
        return vec![(false, text)];
    }
    vec![
        (true, format!("core: replica {} responds", status.id)),
        match status.leader {
            Some(leader) => (true, format!("leader: replica {leader} in term {}", status.term)),
            None => (false, format!("leader: none known in term {}; a quorum of voters must be up", status.term)),
        },
        (
            status.applied.0 > 0 && behind <= MAX_UNAPPLIED,
            format!("log: applied up to {} of {} committed", status.applied, status.committed),
        ),
    ]
}

/// Describes which releases run. This is not a condition, but helps during upgrades.
fn releases(status: &ReplicaStatus, level: Level) -> String {
    let own = status.releases.get(&status.id).map_or("unknown", |release| release.version.as_str());
    let others = status.releases.iter().filter(|(id, release)| **id != status.id && release.version != own);
    let others: String = others.map(|(id, release)| format!("; replica {id} runs {}", release.version)).collect();
    format!("release: {own} at feature level {level}{others}")
}

/// Describes a wrong date of this machine. The replicas correct it, so this is not a condition.
fn wrong_date(status: &ReplicaStatus) -> Option<String> {
    let ahead_ms = status.clock_ahead_ms;
    let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
    (ahead_ms.abs() > MAX_CLOCK_MS).then(|| {
        let seconds = ahead_ms.unsigned_abs() / 1000;
        format!("clock: this machine's date is {seconds} s {side} the coordinators' time: check its synchronisation")
    })
}

#[cfg(test)]
mod tests {
    use protocol::ids::{LogIndex, ReplicaId, Term};

    use super::*;

    fn status(leader: Option<u64>, applied: u64, committed: u64) -> ReplicaStatus {
        ReplicaStatus {
            id: ReplicaId(1),
            leader: leader.map(ReplicaId),
            term: Term(3),
            applied: LogIndex(applied),
            committed: LogIndex(committed),
            voters: vec![ReplicaId(1)],
            awaits: vec![],
            is_inviting: false,
            is_copying: false,
            snapshot: LogIndex(0),
            snapshot_pending: false,
            clock_ahead_ms: 0,
            newer_cluster: None,
            agent_setups: Default::default(),
            planning: Default::default(),
            releases: Default::default(),
            certificates: Default::default(),
        }
    }

    fn failing(leader: Option<u64>, applied: u64, committed: u64) -> Vec<String> {
        conditions(Some(&status(leader, applied, committed)))
            .into_iter()
            .filter(|(holds, _)| !holds)
            .map(|(_, text)| text)
            .collect()
    }

    #[test]
    fn readiness_reports_failed_condition() {
        assert!(failing(Some(1), 7, 7).is_empty());
        assert!(failing(None, 7, 7)[0].starts_with("leader: none"));
        assert!(failing(Some(2), 0, 0)[0].starts_with("log: applied up to 0"));
        assert!(failing(Some(2), 7, 5000)[0].starts_with("log:"));
        assert!(conditions(None)[0].1.starts_with("core: no response"));
        let ahead = |clock_ahead_ms| wrong_date(&ReplicaStatus { clock_ahead_ms, ..status(None, 1, 1) });
        assert!(ahead(-60_000).unwrap().contains("60 s behind") && ahead(60_000).unwrap().contains("60 s ahead of"));
        assert_eq!(ahead(5_000), None);
    }

    #[test]
    fn copying_replica_is_not_ready() {
        let status = ReplicaStatus { is_copying: true, leader: Some(ReplicaId(2)), ..status(None, 122, 122) };
        assert!(conditions(Some(&status)).iter().any(|(holds, _)| !holds));
    }

    #[test]
    fn new_disk_readiness_lists_awaited_replicas() {
        let status = ReplicaStatus { awaits: vec![ReplicaId(2), ReplicaId(3)], ..status(None, 0, 0) };
        let text = "disk: it is new or older than it was, and replica 1 joins once it has heard from 2 and 3";
        assert_eq!(conditions(Some(&status)), [(false, text.to_owned())]);
    }
}
