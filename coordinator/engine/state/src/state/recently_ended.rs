//! Attempts that ended so recently that capacity frames may still show their resources as used: an end is recorded
//! before the next frame arrives. Nothing is bound there until then, but entitlements and claims count on it.

use std::collections::BTreeSet;

use protocol::ids::{ClusterName, UnixMs};
use protocol::pool::Amounts;

use super::usage::{count_placed, holds};
use super::{Attempt, State, Workload};

/// How long after an end its capacity may be missing from capacity frames, in ms. A frame arrives
/// about every second.
pub const SETTLING_MS: u64 = 2_000;
fn is_recent(at: UnixMs, now: UnixMs) -> bool {
    at.0.saturating_add(SETTLING_MS) > now.0
}

impl Attempt {
    /// Returns when it, or some of its members, were last found to be gone.
    fn gone_at(&self) -> Option<UnixMs> {
        self.ended_at.max(self.resize.as_ref().and_then(|resize| resize.gone_at))
    }
}

impl Workload {
    /// Returns when it last released capacity.
    pub(super) fn last_release(&self) -> Option<UnixMs> {
        self.attempts.iter().filter_map(Attempt::gone_at).max()
    }
}

impl State {
    /// Returns the attempts that ended or lost members so recently that capacity frames may not show it yet.
    pub fn recently_ended(&self, now: UnixMs) -> impl Iterator<Item = (&Workload, &Attempt)> {
        let is_recent = move |at: UnixMs| is_recent(at, now);
        let latest = self.indices.released.iter().rev().take_while(move |(at, _)| is_recent(*at));
        let workloads = latest.filter_map(|(_, key)| self.workload(key));
        let attempts = workloads.flat_map(|workload| workload.attempts.iter().map(move |attempt| (workload, attempt)));
        attempts.filter(move |(_, attempt)| attempt.gone_at().is_some_and(is_recent))
    }

    /// Returns the attempts in memory that ended at or after a time.
    pub fn ended_since(&self, since: UnixMs) -> impl Iterator<Item = (&Workload, &Attempt)> {
        let latest = self.indices.released.iter().rev().take_while(move |(at, _)| *at >= since);
        let workloads = latest.filter_map(|(_, key)| self.workload(key));
        let attempts = workloads.flat_map(|workload| workload.attempts.iter().map(move |attempt| (workload, attempt)));
        attempts.filter(move |(_, attempt)| attempt.ended_at >= Some(since))
    }

    /// Returns the most that each recently ended attempt in these clusters has released, the latest first. It is not recorded how
    /// many members an elastic attempt lost, so all count that it lacks of its maximum.
    pub fn recently_released(&self, clusters: &BTreeSet<ClusterName>, now: UnixMs) -> impl Iterator<Item = Amounts> {
        let ended = self.recently_ended(now).filter(|(_, attempt)| clusters.contains(&attempt.cluster));
        ended.map(|(workload, attempt)| {
            if attempt.ended_at.is_some() {
                return holds(attempt.held());
            }
            let mut absent = Amounts::default();
            for group in workload.elastic_groups(attempt) {
                count_placed(group.placement, group.growth, |resource, amount| absent.add(resource, amount));
            }
            absent
        })
    }
}
