//! A failed gang keeps its nodes. If all of them are healthy, it is bound again within 5 s of its attempt's end, unless
//! its backoff is longer or a job with a better right is waiting.

use std::collections::BTreeSet;

use engine::state::{Attempt, Workload};
use engine::{Phase, State};
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::ids::Uid;
use protocol::resources::Resources;

use super::snapshot::{Job, Snapshot};
use super::{Promise, SLACK_MS, Trial, Violation};

/// For how long the manual lets a gang keep its nodes.
const KEPT_MS: u64 = 300_000;

pub fn was_interrupted(attempt: &Attempt) -> bool {
    attempt.stop.is_none()
        && matches!(attempt.reported, Some(AttemptState::Failed { class: FailureClass::Infrastructure, .. }))
}

/// Returns true if nodes may be earmarked for a workload because it has failed.
pub fn may_keep_nodes(workload: &Workload, now_ms: u64) -> bool {
    let failed_at =
        workload.attempts.last().filter(|attempt| was_interrupted(attempt)).and_then(|attempt| attempt.ended_at);
    workload.phase == Phase::Queued && failed_at.is_some_and(|at| now_ms < at.0 + KEPT_MS)
}

#[derive(Default)]
pub struct Recoveries(BTreeSet<Uid>);

impl Recoveries {
    /// Only a first failure has a deadline. After further ones the gang avoids its nodes, or loses its earmark.
    pub fn ended(&mut self, uid: Uid, state: &State) {
        let attempts = state
            .workload_by_uid(uid)
            .map_or(0, |workload| workload.attempts.iter().filter(|attempt| was_interrupted(attempt)).count());
        if attempts == 1 {
            self.0.insert(uid);
        }
    }

    pub fn bound(&mut self, uid: Uid) -> Option<Trial> {
        self.0.remove(&uid).then_some(Trial::Recovered)
    }

    pub fn observe(&mut self, snapshot: &Snapshot) -> Result<(), Violation> {
        self.0
            .retain(|uid| snapshot.recovering.iter().any(|job| job.workload.uid == *uid && !is_excused(snapshot, job)));
        for job in snapshot.recovering.iter().filter(|job| self.0.contains(&job.workload.uid)) {
            let ended_ms = job.workload.attempts.last().and_then(|attempt| attempt.ended_at).map_or(0, |at| at.0);
            if snapshot.now_ms > ended_ms + SLACK_MS {
                return Promise::FailedGangsKeepTheirNodes
                    .broken(format!("{} failed at {ended_ms} ms", job.workload.key));
            }
        }
        Ok(())
    }
}

fn is_excused(snapshot: &Snapshot, job: &Job) -> bool {
    let attempt = job.workload.attempts.last().expect("it has failed");
    let nodes = snapshot.fleet.locate(&attempt.cluster, &attempt.placement);
    let outranks = |other: &Job| match other.pool() == job.pool() {
        true => other.workload.spec.priority > job.workload.spec.priority,
        false => !snapshot.is_entitled(job.pool(), &snapshot.held, &job.needs_at_most()),
    };
    nodes.iter().any(|(node, _)| snapshot.fleet.nodes[*node].total == Resources::ZERO)
        || snapshot.waiting.iter().any(outranks)
}
