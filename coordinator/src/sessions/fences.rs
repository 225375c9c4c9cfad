//! The leader's view of fences: attempts with `onClusterLoss: failover` end themselves if they are
//! not renewed for a while. Each lease names the attempts of the cluster that are renewed.
//!
//! An attempt counts its time from the agent's *request*, the leader from its *response*, so the
//! attempt has ended before the leader reports it. A new leader does not know earlier responses,
//! and counts from when it first sees the attempt. That is safe: whatever an earlier leader
//! answered was requested before the new one was elected (ReadIndex).

use std::collections::{BTreeMap, BTreeSet};

use engine::commands::{Command, Fence, fence_passes_after};
use engine::state::{Attempt, State, Workload};
use protocol::ids::{AttemptId, ClusterName, Incarnation, MonotonicMs, Term};

/// The time between two checks for fenced attempts, in ms.
const CHECK_INTERVAL_MS: u64 = 1_000;

/// The renewals of attempts in this term.
#[derive(Debug)]
pub struct Fences {
    /// How many times faster fences pass than specifications say.
    speed: u64,
    /// When each attempt was last renewed, or first seen.
    since: BTreeMap<AttemptId, MonotonicMs>,
    /// Attempts whose end is being committed. They are no longer renewed.
    ending: BTreeSet<AttemptId>,
    checked_at: Option<MonotonicMs>,
}

/// Returns the live attempts in a cluster that have a fence, each with the time in ms after which
/// it has certainly ended.
fn fenced<'a>(
    state: &'a State,
    cluster: &'a ClusterName,
) -> impl Iterator<Item = (AttemptId, &'a Workload, &'a Attempt, u64)> {
    state.with_fence_in(cluster).filter_map(|(workload, attempt)| {
        let after = fence_passes_after(&workload.spec)?;
        Some((workload.attempt_id(attempt.number), workload, attempt, after))
    })
}

impl Default for Fences {
    fn default() -> Self {
        Self::new(1)
    }
}

impl Fences {
    /// Creates the state without renewals. Fences pass `speed` times faster than specifications
    /// say.
    pub fn new(speed: u64) -> Self {
        Self { speed: speed.max(1), since: BTreeMap::new(), ending: BTreeSet::new(), checked_at: None }
    }

    /// Forgets all renewals at the beginning and end of a term.
    pub fn forget(&mut self) {
        *self = Self::new(self.speed);
    }

    /// Renews the attempts that this incarnation of the agent has, and returns them for the lease.
    pub fn renew(
        &mut self,
        state: &State,
        cluster: &ClusterName,
        incarnation: Incarnation,
        now: MonotonicMs,
    ) -> Vec<AttemptId> {
        let held = fenced(state, cluster).filter(|(_, _, attempt, _)| attempt.incarnation == incarnation);
        let mut renewed: Vec<AttemptId> = held.map(|(id, ..)| id).filter(|id| !self.ending.contains(id)).collect();
        self.since.extend(renewed.iter().map(|id| (*id, now)));
        // A restored state may not know whether these attempts have a fence, but their agent does.
        renewed.extend(state.strays_in(cluster));
        renewed
    }

    /// Returns the commands that report the end of fenced attempts whose time is over.
    pub fn expired(&mut self, state: &State, term: Term, now: MonotonicMs) -> Vec<Command> {
        if self.checked_at.is_some_and(|at| now.since(at) < CHECK_INTERVAL_MS) {
            return vec![];
        }
        self.checked_at = Some(now);
        let mut live = BTreeSet::new();
        let mut gone = Vec::new();
        for (cluster, member) in &state.clusters {
            for (id, workload, attempt, after) in fenced(state, cluster) {
                live.insert(id);
                let since = *self.since.entry(id).or_insert(now);
                let is_connected = member.lost_since.is_none() && member.incarnation == attempt.incarnation;
                if !is_connected && now.since(since) >= after / self.speed && self.ending.insert(id) {
                    let (key, uid, attempt) = (workload.key.clone(), workload.uid, attempt.number);
                    gone.push(Command::Fence(Box::new(Fence { term, key, uid, attempt })));
                }
            }
        }
        self.since.retain(|id, _| live.contains(id));
        gone
    }

    /// Handles the result or loss of a command from [`expired`](Self::expired).
    pub fn settled(&mut self, fence: &Fence) {
        self.ending.remove(&AttemptId { workload: fence.uid, number: fence.attempt });
    }
}
