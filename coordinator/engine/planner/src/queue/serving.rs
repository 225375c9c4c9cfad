//! Growth of serving workloads that were scaled up, or whose rollout has surge pods.
//!
//! Within its pool's entitlement such a workload gets free capacity before the queue does. Beyond that it borrows like
//! an elastic one, only where nobody waits. Nothing is preempted for it.

use protocol::ids::UnixMs;
use protocol::workload::{GroupNeed, Spread};

use super::elastic::{Grower, GrowingAttempt, MAX_ADDED};
use crate::quota::admission::AdmissionRequest;
use crate::state::QueueKey;

/// The most workloads for which one round searches. More take turns.
const MAX_SEARCHES: usize = 32;

impl Grower<'_, '_> {
    /// Gives serving workloads the members that they lack, as far as there is room.
    pub(super) fn grow_serving(&mut self, borrows: bool) {
        let state = self.cycle.context.state;
        let mut short: Vec<_> = state.short_of_members().collect();
        short.retain(|(workload, attempt)| {
            attempt.revision > 0
                && self.can_resize(workload, attempt)
                && !(borrows && self.is_contended(attempt))
                && self.cycle.decisions.growths.iter().all(|growth| growth.uid != workload.uid)
        });
        short.sort_by_key(|(workload, _)| QueueKey::of(workload));
        if short.len() > MAX_SEARCHES {
            let first = (self.cycle.context.now.0 / 1000) as usize * MAX_SEARCHES % short.len();
            short.rotate_left(first);
            self.cycle.plan_again_at(UnixMs(self.cycle.context.now.0.saturating_add(1000)));
        }
        let mut left = MAX_ADDED;
        for (workload, attempt) in short.into_iter().take(MAX_SEARCHES) {
            let admission =
                AdmissionRequest { preemptible: workload.spec.preemptible, position: None, end: None, borrows };
            let mut growing = GrowingAttempt::of(workload, attempt);
            for lacking in workload.lacking_members() {
                let mut need = GroupNeed { count: 1, spread: Spread::None, ..lacking };
                for _ in 0..lacking.count.min(left) {
                    let Some(member) = self.place_member(&growing, need.clone(), admission) else { break };
                    // The first member of a new group decides its GPU model.
                    need.skus = member.sku.iter().cloned().collect();
                    left -= 1;
                    growing.add(&member);
                }
            }
            self.cycle.decisions.growths.extend(growing.into_growth(state.term));
        }
    }
}
