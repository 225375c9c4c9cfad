//! Remembers the members of an attempt that were evicted, deleted, or killed at their own limit.
//!
//! Their objects may be gone within milliseconds,
//! and long before anybody asks why the attempt failed.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use tokio::time::Instant;

use crate::runtime::objects::failure;
use crate::runtime::objects::pods::{group_of, has_failed, is_terminating, name_of, phase};

/// The number of incidents that are kept for an attempt. A long Spark application may lose thousands of executors.
const MAX_INCIDENTS: usize = 32;

/// The cause of a member's end. Later variants are more likely to have caused the failures of others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    /// It exceeded its own limit of memory or storage.
    OwnLimit,
    /// It was deleted before any member had failed, so not by its Job's controller in response to a failure.
    Deletion,
    /// Kubernetes evicted or preempted it, or its node was restarted.
    Disruption,
}

/// A member that was evicted, deleted, or killed at its own limit.
#[derive(Debug)]
pub(crate) struct MemberIncident {
    /// Its pod at that time.
    pub pod: Pod,
    pub cause: Cause,
    /// The attempt's final state if this is the reason for its end.
    pub failure: AttemptState,
    pub seen_at: Instant,
}

/// The latest incidents of one attempt.
#[derive(Debug, Clone, Default)]
pub(crate) struct Incidents {
    all: Vec<Arc<MemberIncident>>,
    /// True once a member has failed that was not being deleted.
    has_failure: bool,
}

impl Incidents {
    /// Takes in a new state of a pod. `before` is its previous one. The states of all pods must come in the API
    /// server's order.
    pub(crate) fn observe(&mut self, pod: &Pod, before: Option<&Pod>) {
        // A drain also evicts pods that have done their work.
        if group_of(pod).is_none() || phase(before.unwrap_or(pod)) == "Succeeded" {
            return;
        }
        if phase(pod) == "Succeeded" {
            self.note_clean_exit(pod);
        }
        let is_deleted_first = is_terminating(pod) && !before.is_some_and(is_terminating) && !self.has_failure;
        self.has_failure |= !is_terminating(pod) && has_failed(pod);
        let found = (failure::own_limit_failure(pod).map(|failure| (Cause::OwnLimit, failure)))
            .or_else(|| failure::disruption_failure(pod).map(|failure| (Cause::Disruption, failure)))
            .or_else(|| is_deleted_first.then(|| (Cause::Deletion, failure::deletion_failure(pod))));
        let Some((cause, failure)) = found else { return };
        if self.all.iter().any(|known| known.cause == cause && is_same(&known.pod, pod)) {
            return;
        }
        if self.all.len() == MAX_INCIDENTS {
            // Spark deletes its executors as it fails, which must not displace the reason.
            let least = self.all.iter().enumerate().min_by_key(|(_, known)| known.cause);
            self.all.remove(least.map_or(0, |(index, _)| index));
        }
        self.all.push(Arc::new(MemberIncident { pod: pod.clone(), cause, failure, seen_at: Instant::now() }));
    }

    /// Updates the incidents of a deleted or evicted pod that has exited with 0.
    fn note_clean_exit(&mut self, pod: &Pod) {
        let is_its = |known: &&mut Arc<MemberIncident>| is_same(&known.pod, pod);
        for known in self.all.iter_mut().filter(is_its) {
            *known = Arc::new(MemberIncident { pod: pod.clone(), failure: known.failure.clone(), ..**known });
        }
    }

    /// Returns the incidents, oldest first.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &MemberIncident> {
        self.all.iter().map(Arc::as_ref)
    }

    /// Drops the plain deletions.
    pub(crate) fn forget_deletions(&mut self) {
        self.all.retain(|incident| incident.cause != Cause::Deletion);
    }

    /// Keeps only the incidents of these pods.
    pub(crate) fn retain(&mut self, is_kept: impl Fn(&Pod) -> bool) {
        self.all.retain(|incident| is_kept(&incident.pod));
    }
}

/// Some operators give a replacement the name of its predecessor.
fn is_same(one: &Pod, other: &Pod) -> bool {
    name_of(one) == name_of(other) && one.metadata.uid == other.metadata.uid
}
