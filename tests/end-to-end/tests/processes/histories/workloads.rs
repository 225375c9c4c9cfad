//! How the workload of one name behaves if one client after the other uses it. Its phase and version
//! also change without any client.

use std::collections::BTreeSet;

use engine::lifecycle::Phase;

use crate::linearizability::Model;

/// A workload as a response shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SeenWorkload {
    /// The number of its submission, which is part of its UID.
    pub uid: u64,
    /// Its resourceVersion.
    pub version: u64,
    /// Its phase.
    pub phase: Phase,
}

/// A request.
#[derive(Debug, Clone, Copy)]
pub enum WorkloadRequest {
    Get,
    Submit {
        uid: u64,
    },
    Cancel,
    /// A deletion, with the preconditions that it has.
    Delete {
        uid: Option<u64>,
        version: Option<u64>,
    },
}

/// A response. The object in the response to a change is a read that follows the change, so that it
/// is an operation of its own.
#[derive(Debug, Clone, Copy)]
pub enum WorkloadResponse {
    Found(SeenWorkload),
    /// The submission created the workload (201).
    Created,
    /// The change was made, possibly by an earlier request.
    Done,
    NotFound,
    Conflict,
    /// No response, or one that leaves the result open.
    Unknown,
}

/// The state of a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct NameState {
    current: Option<Current>,
    /// The newest version that is known.
    newest: u64,
    /// All submissions that created a workload.
    created: BTreeSet<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Current {
    uid: u64,
    /// Its version is at least this one.
    version: u64,
    /// The phase in exactly this version, if that is known.
    phase: Option<Phase>,
    cancelled: bool,
    /// If this is set, it may vanish at any time.
    deleted: bool,
}

/// The model of the workloads with one name.
pub struct Workloads;

impl Model for Workloads {
    type State = NameState;
    type Operation = (WorkloadRequest, WorkloadResponse);

    fn apply(state: &NameState, (request, response): &Self::Operation) -> Option<NameState> {
        use WorkloadResponse::{Conflict, Created, Done, Found, NotFound, Unknown};
        match (*request, *response) {
            (WorkloadRequest::Get, Found(seen)) => state.read(seen),
            (_, NotFound) => state.is_free().then(|| NameState { current: None, ..state.clone() }),
            (WorkloadRequest::Submit { uid }, response) => {
                let is_new = state.is_free() && !state.created.contains(&uid);
                match response {
                    Created | Done | Unknown if is_new => Some(state.submit(uid)),
                    Done => state.created.contains(&uid).then(|| state.clone()),
                    Conflict => state.current.is_some_and(|current| current.uid != uid).then(|| state.clone()),
                    Unknown => Some(state.clone()),
                    _ => None,
                }
            }
            (WorkloadRequest::Cancel, Done | Unknown) => state.end(false),
            (WorkloadRequest::Delete { uid, version }, response) => {
                let current = state.current?;
                let is_it = uid.is_none_or(|uid| uid == current.uid);
                // The version may have grown since without any client.
                let may_match = version.is_none_or(|version| version >= current.version || current.deleted);
                match response {
                    Done | Unknown if is_it && may_match => state.end(true),
                    Conflict => (!is_it || version.is_some()).then(|| state.clone()),
                    _ => None,
                }
            }
            _ => None,
        }
    }
}

impl NameState {
    fn is_free(&self) -> bool {
        self.current.is_none_or(|current| current.deleted)
    }

    fn read(&self, seen: SeenWorkload) -> Option<NameState> {
        let current = self.current.filter(|current| current.uid == seen.uid)?;
        let is_possible = if current.phase.is_some_and(Phase::is_terminal) {
            current.phase == Some(seen.phase)
        } else if seen.version == current.version {
            current.phase.is_none_or(|phase| phase == seen.phase)
        } else {
            true
        };
        // Once a cancellation is acknowledged, the workload never runs again.
        let ends = !current.cancelled || seen.phase.is_terminal() || seen.phase == Phase::Draining;
        (seen.version >= current.version && is_possible && ends).then(|| NameState {
            current: Some(Current { version: seen.version, phase: Some(seen.phase), ..current }),
            newest: self.newest.max(seen.version),
            created: self.created.clone(),
        })
    }

    fn submit(&self, uid: u64) -> NameState {
        let version = self.newest + 1;
        let current = Current { uid, version, phase: None, cancelled: false, deleted: false };
        let created = self.created.iter().copied().chain([uid]).collect();
        NameState { current: Some(current), newest: version, created }
    }

    /// Cancels the workload, or also deletes it.
    fn end(&self, delete: bool) -> Option<NameState> {
        let mut current = self.current?;
        let has_ended = current.phase.is_some_and(Phase::is_terminal);
        if (!has_ended && !current.cancelled) || (delete && !current.deleted) {
            // Each change has a new version.
            (current.version, current.phase) = (current.version + 1, current.phase.filter(|phase| phase.is_terminal()));
        }
        (current.cancelled, current.deleted) = (current.cancelled || !has_ended, current.deleted || delete);
        let newest = self.newest.max(current.version);
        let current = Some(current).filter(|_| !(delete && has_ended));
        Some(NameState { current, newest, created: self.created.clone() })
    }
}
