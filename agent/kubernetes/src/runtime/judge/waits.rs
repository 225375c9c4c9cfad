//! Everything that an attempt waits for, at its start or later. Pure.

use protocol::errors::FailureClass;

use crate::runtime::layout::gang::{Gang, MemberRole};
use crate::runtime::objects::pod_wait::{Blame, Limit, Patience};
use crate::runtime::objects::pods::node_of;
use crate::runtime::observe::store::AttemptObjects;

/// Identifies a wait for as long as it lasts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// This pod.
    Pod(String),
    /// The missing pods of this group.
    MissingPods(String),
    /// Pods of this group that fail and are replaced, each under a new name.
    FailingPods(String),
    /// The attempt's operator.
    Operator,
}

/// One thing that an attempt waits for.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Wait {
    pub subject: Subject,
    /// The group that it concerns. Empty for the operator.
    pub group: String,
    /// The wait's object, for people.
    pub waiting_for: String,
    /// `None` if the attempt may wait for ever.
    pub limit: Option<Limit>,
    /// True if it is normal once all members were up, like executors that are gone before their driver.
    pub is_start_only: bool,
}

impl Wait {
    /// Returns the patience of its limit.
    pub(crate) fn patience(&self) -> Option<Patience> {
        self.limit.as_ref().map(|limit| limit.patience)
    }
}

/// Describes the most urgent wait of each group.
pub(crate) fn summary(waits: &[Wait]) -> String {
    let urgency = |wait: &&Wait| (wait.limit.is_none(), wait.patience());
    let most_urgent = waits.chunk_by(|a, b| a.group == b.group).filter_map(|group| group.iter().min_by_key(urgency));
    most_urgent.map(|wait| wait.waiting_for.as_str()).collect::<Vec<_>>().join("; ")
}

/// Removes what does not hold up an attempt whose members were all up once.
pub(crate) fn retain_later_waits(waits: &mut Vec<Wait>) {
    waits.retain(|wait| !wait.is_start_only);
}

/// Shortens the wait for pods that a quota rejects, if the gang needs them and others already hold their nodes.
pub(crate) fn limit_partial_start(waits: &mut [Wait], gang: &Gang, objects: &AttemptObjects) {
    for wait in waits.iter_mut().filter(|wait| matches!(wait.subject, Subject::MissingPods(_))) {
        if let Some(Limit { patience, blame: Blame::Class(FailureClass::Capacity), .. }) = &mut wait.limit
            && gang.role(&wait.group) != MemberRole::Dispensable
            && objects.pods.values().any(|pod| node_of(pod).is_some())
        {
            *patience = Patience::PartialStart;
        }
    }
}

/// Describes the wait for an operator that has neither written a status nor created a pod.
pub(super) fn silent_operator_text(operator: &str, object: &str, namespace: &str) -> String {
    format!("{operator} to act on {object} (if this lasts, check that it runs and watches namespace {namespace})")
}
