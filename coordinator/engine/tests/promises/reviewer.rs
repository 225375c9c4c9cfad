//! The second lane of a world. Its proposals arrive after a delay, during which the world goes on.

use engine::State;
use engine::capacity::Capacity;
use engine::plan::{MAX_BINDINGS, PlanCache, PlannerMemory, Proposals, review};
use protocol::ids::{LogIndex, UnixMs};

struct Inputs {
    applied: LogIndex,
    capacity: Capacity,
    claims: usize,
}

#[derive(Default)]
pub struct Reviewer {
    /// The result of the running review, and when it arrives.
    running: Option<(u64, Proposals)>,
    /// The inputs of the last review. Unlike a coordinator, a world makes no periodic reviews, which would hide a
    /// missing timer.
    seen: Option<Inputs>,
    due_at: Option<UnixMs>,
    cache: PlanCache,
}

impl Reviewer {
    pub fn begin_if_due(
        &mut self,
        state: &State,
        capacity: &Capacity,
        memory: &PlannerMemory,
        now_ms: u64,
        took_ms: u64,
    ) {
        let now = UnixMs(now_ms);
        let claims = memory.claims.len();
        let is_current = |seen: &Inputs| {
            (seen.applied, seen.claims) == (state.applied, claims) && seen.capacity.has_same_room_as(capacity)
        };
        if self.running.is_some()
            || (self.seen.as_ref().is_some_and(is_current) && self.due_at.is_none_or(|at| at > now))
        {
            return;
        }
        let proposals = review(state, capacity, (memory, &mut self.cache), now, MAX_BINDINGS);
        self.seen = Some(Inputs { applied: state.applied, capacity: capacity.clone(), claims });
        self.due_at = if proposals.has_claims() { Some(now) } else { proposals.next_review() };
        self.running = Some((now_ms + took_ms, proposals));
    }

    pub fn expects_claims(&self) -> bool {
        self.running.as_ref().is_some_and(|(_, proposals)| proposals.has_claims())
    }

    pub fn has_finished(&self, now_ms: u64) -> bool {
        self.running.as_ref().is_some_and(|(at_ms, _)| *at_ms <= now_ms)
    }

    pub fn take(&mut self, now_ms: u64) -> Option<Proposals> {
        self.running.take_if(|(at_ms, _)| *at_ms <= now_ms).map(|(_, proposals)| proposals)
    }

    pub fn next_event(&self, now_ms: u64) -> Option<UnixMs> {
        self.running.as_ref().map(|(at_ms, _)| UnixMs(*at_ms)).or(self.due_at).map(|at| at.max(UnixMs(now_ms + 1)))
    }
}
