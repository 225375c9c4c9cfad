//! When the second lane runs. There is one review at a time, and the next begins only after a plan has taken its
//! proposals. A review is due once something has changed or the last one has asked for it. An unchanging fleet gets one
//! from time to time as well, which binds whatever the plans have missed.

use engine::capacity::Capacity;
use engine::plan::{PlanCache, Proposals};
use engine::state::State;
use protocol::ids::{LogIndex, MonotonicMs};

/// After a review the lane rests for as long as that review took, within these bounds, in ms. So the lane leaves the
/// plans and the API half of its core.
const MIN_REST_MS: u64 = 10;
const MAX_REST_MS: u64 = 500;
/// The time between two reviews while the plans are busy with workloads that fit, in ms. A review would place them again.
const BUSY_INTERVAL_MS: u64 = 2_000;
/// The time between two reviews of an unchanging fleet, in ms, and at least this many times as long as one takes.
const IDLE_INTERVAL_MS: u64 = 10_000;
const IDLE_FACTOR: u64 = 50;

#[derive(Debug, Default)]
pub(super) struct Reviewer {
    /// The number of the plan after which the running review began.
    running: Option<u64>,
    /// `None` before the first review.
    last: Option<LastReview>,
    has_new_frame: bool,
    /// The proposals that no plan has taken yet.
    proposals: Option<Box<Proposals>>,
    cache: PlanCache,
}

#[derive(Debug)]
struct LastReview {
    began_at: MonotonicMs,
    /// The state and the capacity that it has seen.
    applied: LogIndex,
    capacity: Capacity,
    has_old_claims: bool,
    rests_until: MonotonicMs,
    /// When the next review is due although nothing has changed.
    due_at: MonotonicMs,
}

impl Reviewer {
    pub(super) fn capacity_changed(&mut self) {
        self.has_new_frame = true;
    }

    /// Asks for a review, because a claim that is dropped leaves no trace in the state.
    pub(super) fn claims_changed(&mut self) {
        if let Some(last) = &mut self.last {
            last.has_old_claims = true;
        }
    }

    pub(super) fn has_proposals(&self) -> bool {
        self.proposals.is_some()
    }

    pub(super) fn take_proposals(&mut self) -> Option<Box<Proposals>> {
        self.proposals.take()
    }

    /// Returns false if no review is due, whatever the new frames say.
    pub(super) fn may_be_due(&self, state: &State, now: MonotonicMs, is_busy: bool) -> bool {
        let is_rested =
            |last: &LastReview| now >= last.rests_until && (!is_busy || now.since(last.began_at) >= BUSY_INTERVAL_MS);
        self.running.is_none()
            && self.proposals.is_none()
            && self.last.as_ref().is_none_or(|last| is_rested(last) && (self.has_new_frame || last.is_due(state, now)))
    }

    /// Begins a review and returns its cache, unless only the activity of GPUs has changed.
    pub(super) fn begin(
        &mut self,
        plan: u64,
        state: &State,
        capacity: &Capacity,
        now: MonotonicMs,
    ) -> Option<PlanCache> {
        self.has_new_frame = false;
        if self.last.as_ref().is_some_and(|last| !last.is_due(state, now) && last.capacity.has_same_room_as(capacity)) {
            return None;
        }
        self.running = Some(plan);
        let capacity = capacity.clone();
        self.last = Some(LastReview {
            began_at: now,
            applied: state.applied,
            capacity,
            has_old_claims: false,
            rests_until: now,
            due_at: now,
        });
        Some(std::mem::take(&mut self.cache))
    }

    /// Keeps the result of a review for the next plan. Returns how long the review took, in ms, unless it is outdated.
    pub(super) fn finish(
        &mut self,
        plan: u64,
        proposals: Box<Proposals>,
        cache: PlanCache,
        continues_in_ms: Option<u64>,
        now: MonotonicMs,
    ) -> Option<u64> {
        self.running.take_if(|running| *running == plan)?;
        let last = self.last.as_mut()?;
        let took = now.since(last.began_at);
        let idle_ms = IDLE_INTERVAL_MS.max(took.saturating_mul(IDLE_FACTOR));
        // A rejected claim, or one without victims, leaves no trace in the state.
        let next_ms = if proposals.has_claims() { 0 } else { continues_in_ms.map_or(idle_ms, |ms| ms.min(idle_ms)) };
        last.due_at = last.began_at.plus(next_ms);
        last.rests_until = now.plus(took.clamp(MIN_REST_MS, MAX_REST_MS));
        self.proposals = Some(proposals);
        self.cache = cache;
        Some(took)
    }
}

impl LastReview {
    fn is_due(&self, state: &State, now: MonotonicMs) -> bool {
        state.applied != self.applied || self.has_old_claims || now >= self.due_at
    }
}

#[cfg(test)]
mod tests {
    use engine::plan::{MAX_BINDINGS, PlannerMemory, review};
    use protocol::ids::UnixMs;

    use super::*;

    #[test]
    fn lane_rests_as_long_as_its_review_within_bounds() {
        let state = State::default();
        let capacity = Capacity::default();
        for (took, rest) in [(1, MIN_REST_MS), (200, 200), (60_000, MAX_REST_MS)] {
            let mut reviewer = Reviewer::default();
            let mut cache = reviewer.begin(1, &state, &capacity, MonotonicMs(0)).unwrap();
            let proposals = review(&state, &capacity, (&PlannerMemory::default(), &mut cache), UnixMs(0), MAX_BINDINGS);
            assert_eq!(reviewer.finish(1, Box::new(proposals), cache, None, MonotonicMs(took)), Some(took));
            reviewer.take_proposals().unwrap();
            reviewer.capacity_changed();
            assert!(!reviewer.may_be_due(&state, MonotonicMs(took + rest - 1), false));
            assert!(reviewer.may_be_due(&state, MonotonicMs(took + rest), false));
        }
    }
}
