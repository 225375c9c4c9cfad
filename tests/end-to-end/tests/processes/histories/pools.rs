//! How a pool behaves if one client after the other uses it.

use crate::linearizability::Model;

/// A pool as a response shows it. Each written pool has another value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SeenPool {
    /// The limit in its specification.
    pub value: u64,
    /// Its resourceVersion.
    pub version: u64,
}

/// A request. `expected` is the version in its precondition.
#[derive(Debug, Clone, Copy)]
pub enum PoolRequest {
    Get,
    Create { value: u64 },
    Replace { value: u64, expected: Option<u64> },
    Delete { expected: Option<u64> },
}

/// A response.
#[derive(Debug, Clone, Copy)]
pub enum PoolResponse {
    Found(SeenPool),
    Deleted,
    NotFound,
    Conflict,
    /// No response, or one that leaves the result open.
    Unknown,
}

/// The state of a pool.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct PoolState {
    /// Its value and version. The version is `None` after a write whose response is unknown.
    current: Option<(u64, Option<u64>)>,
    /// The newest version that any response showed.
    newest: u64,
}

/// The model of a pool.
pub struct Pool;

impl Model for Pool {
    type State = PoolState;
    type Operation = (PoolRequest, PoolResponse);

    fn apply(state: &PoolState, (request, response): &Self::Operation) -> Option<PoolState> {
        match *request {
            PoolRequest::Get => match *response {
                PoolResponse::Found(seen) => state.read(seen),
                PoolResponse::NotFound => state.current.is_none().then_some(*state),
                _ => None,
            },
            PoolRequest::Create { value } => state.write(value, state.current.is_none(), *response),
            PoolRequest::Replace { value, expected } => state.write(value, state.meets(expected), *response),
            PoolRequest::Delete { expected } => {
                let (exists, allowed) = (state.current.is_some(), state.meets(expected));
                let deleted = PoolState { current: None, ..*state };
                match *response {
                    PoolResponse::Deleted => (exists && allowed).then_some(deleted),
                    PoolResponse::NotFound => (!exists).then_some(*state),
                    PoolResponse::Conflict => (exists && !allowed).then_some(*state),
                    PoolResponse::Unknown => Some(if allowed { deleted } else { *state }),
                    PoolResponse::Found(_) => None,
                }
            }
        }
    }
}

impl PoolState {
    /// Returns true if a precondition is met. A client only knows versions that a response showed.
    fn meets(&self, expected: Option<u64>) -> bool {
        expected.is_none() || self.current.is_some_and(|(_, version)| version == expected)
    }

    fn read(&self, seen: SeenPool) -> Option<PoolState> {
        let (value, version) = self.current?;
        let is_it = version.map_or(seen.version > self.newest, |version| version == seen.version);
        (value == seen.value && is_it).then(|| PoolState::of(seen))
    }

    /// Writes a value. Writing the current value again succeeds and changes nothing, whatever the
    /// precondition.
    fn write(&self, value: u64, allowed: bool, response: PoolResponse) -> Option<PoolState> {
        let is_same = self.current.is_some_and(|(current, _)| current == value);
        match response {
            PoolResponse::Found(seen) if is_same => self.read(seen),
            PoolResponse::Found(seen) => {
                (allowed && seen.value == value && seen.version > self.newest).then(|| PoolState::of(seen))
            }
            PoolResponse::Conflict => (!allowed && !is_same).then_some(*self),
            PoolResponse::Unknown if allowed && !is_same => {
                Some(PoolState { current: Some((value, None)), newest: self.newest })
            }
            PoolResponse::Unknown => Some(*self),
            PoolResponse::Deleted | PoolResponse::NotFound => None,
        }
    }

    fn of(seen: SeenPool) -> PoolState {
        PoolState { current: Some((seen.value, Some(seen.version))), newest: seen.version }
    }
}
