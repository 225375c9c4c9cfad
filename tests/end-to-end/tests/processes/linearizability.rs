//! A check whether a history of concurrent operations is linearizable: each operation seems to have
//! happened at one moment between its call and its return.
//!
//! The algorithm is that of Wing and Gong with Lowe's memoisation, as in Porcupine. It is written
//! here because `stateright`'s tester has no memoisation, so that it only handles a dozen
//! operations, and `todc-utils` rejects operations without a response.

use std::collections::HashSet;
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Instant;

use anyhow::bail;

/// The sequential behavior of an object.
pub trait Model {
    /// The object's state.
    type State: Clone + Debug + Default + Eq + Hash;
    /// An operation with its response.
    type Operation: Debug;

    /// Returns the state after an operation, or `None` if it can't have this response in this state.
    fn apply(state: &Self::State, operation: &Self::Operation) -> Option<Self::State>;
}

/// An operation with its time.
#[derive(Debug, Clone)]
pub struct Timed<O> {
    /// The operation with its response.
    pub operation: O,
    /// The time just before the request was sent.
    pub called: Instant,
    /// The time just after the response was received. `None` if there was none: the operation may
    /// take effect at any later time, or never.
    pub returned: Option<Instant>,
}

/// The maximum number of steps of a search. It is reached if very many orders have to be tried.
const MAX_STEPS: usize = 3_000_000;

/// Checks a history of one object.
///
/// # Errors
/// Fails if no order of the operations explains all responses, or if none was found in time. The
/// error describes the operations that don't fit into the longest order that was found.
pub fn check<M: Model>(history: &[Timed<M::Operation>]) -> anyhow::Result<()> {
    let mut search = Search::<M> {
        history,
        by_call: (0..history.len()).collect(),
        done: vec![0; history.len().div_ceil(64)],
        seen: HashSet::new(),
        steps: 0,
        order: vec![],
        longest: (vec![], M::State::default()),
    };
    search.by_call.sort_by_key(|place| history[*place].called);
    if search.complete(&M::State::default()) {
        return Ok(());
    }
    let (order, state) = std::mem::take(&mut search.longest);
    let first = history.iter().map(|o| o.called).min().unwrap_or_else(Instant::now);
    let line = |place: &usize| {
        let Timed { operation, called, returned } = &history[*place];
        let at = |time: Instant| time.duration_since(first).as_millis();
        let end = returned.map_or("…".to_owned(), |returned| at(returned).to_string());
        format!("\n  {}–{end} ms: {operation:?}", at(*called))
    };
    search.done.fill(0);
    order.iter().for_each(|place| search.set_done(*place, true));
    let next: String = search.candidates().iter().map(line).collect();
    let before: String = order[order.len().saturating_sub(12)..].iter().map(line).collect();
    let verdict = if search.steps < MAX_STEPS { "not linearizable" } else { "no order found in time" };
    bail!(
        "{verdict}: after {} of {} operations{before}\nthe state is {state:?}, and none of these is possible:{next}",
        order.len(),
        history.len()
    )
}

struct Search<'a, M: Model> {
    history: &'a [Timed<M::Operation>],
    by_call: Vec<usize>,
    /// The operations that the current order contains, as bits.
    done: Vec<u64>,
    /// The sets of operations, with the state after them, that were tried before.
    seen: HashSet<(Vec<u64>, M::State)>,
    steps: usize,
    order: Vec<usize>,
    longest: (Vec<usize>, M::State),
}

impl<M: Model> Search<'_, M> {
    /// Completes the current order. Returns false if that is impossible.
    fn complete(&mut self, state: &M::State) -> bool {
        if self.history.iter().enumerate().all(|(place, o)| o.returned.is_none() || self.is_done(place)) {
            return true;
        }
        for place in self.candidates() {
            self.steps += 1;
            if self.steps >= MAX_STEPS {
                return false;
            }
            let Some(after) = M::apply(state, &self.history[place].operation) else { continue };
            self.set_done(place, true);
            self.order.push(place);
            if self.seen.insert((self.done.clone(), after.clone())) {
                if self.order.len() > self.longest.0.len() {
                    self.longest = (self.order.clone(), after.clone());
                }
                if self.complete(&after) {
                    return true;
                }
            }
            self.order.pop();
            self.set_done(place, false);
        }
        false
    }

    /// Returns the operations that can be next: those that were called before any other remaining
    /// one returned. Operations without a response come last, because most of them are not needed.
    fn candidates(&self) -> Vec<usize> {
        let left = || self.by_call.iter().copied().filter(|place| !self.is_done(*place));
        let mut first_return = None;
        for place in left() {
            if first_return.is_some_and(|first| self.history[place].called > first) {
                break;
            }
            first_return = self.history[place].returned.into_iter().chain(first_return).min();
        }
        let in_time = |place: &usize| first_return.is_none_or(|first| self.history[*place].called <= first);
        let mut found: Vec<usize> = left().take_while(in_time).collect();
        found.sort_by_key(|place| (self.history[*place].returned.is_none(), self.history[*place].returned));
        found
    }

    fn is_done(&self, place: usize) -> bool {
        self.done[place / 64] & (1 << (place % 64)) != 0
    }

    fn set_done(&mut self, place: usize, done: bool) {
        let bit = 1 << (place % 64);
        if done { self.done[place / 64] |= bit } else { self.done[place / 64] &= !bit }
    }
}
