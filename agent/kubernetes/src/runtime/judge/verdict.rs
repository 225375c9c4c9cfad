//! Judges an attempt by all its members and their nodes.
//!
//! The first member to exit is often not the cause: ranks fail within seconds of losing a peer, while the peer's
//! eviction or the loss of its node may show a minute later.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use protocol::control::AttemptState;
use protocol::errors::FailureClass;
use protocol::incident::{IncidentKind, NodeIncident};

use crate::kube::NodeHealth;
use crate::runtime::layout::gang::{Gang, MemberRole};
use crate::runtime::objects::failure::on_node;
use crate::runtime::objects::pods::{node_of, phase, pinned_node};
use crate::runtime::observe::incidents::{Cause, MemberIncident};
use crate::runtime::observe::node_health::NodeTroubles;
use crate::runtime::observe::store::AttemptObjects;

/// The final state of an attempt, as far as it is known.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Verdict {
    pub state: AttemptState,
    /// True if members or nodes that have not reported yet may show another cause.
    pub is_provisional: bool,
    /// True if it was given up at the limit of a wait, so that its other members may still be at work.
    pub was_stuck: bool,
}

impl From<AttemptState> for Verdict {
    fn from(state: AttemptState) -> Self {
        Self { state, is_provisional: false, was_stuck: false }
    }
}

/// Everything that may explain a failure.
pub(crate) struct Evidence<'a> {
    pub gang: &'a Gang,
    pub objects: &'a AttemptObjects,
    /// The troubles of the members' nodes.
    pub nodes: &'a NodeTroubles,
    /// How long the loss of a member that is replaced may explain a failure.
    pub max_age: Duration,
}

impl Evidence<'_> {
    /// Returns the final state of an attempt that has to end although nothing of it has failed yet: a member that it
    /// needs is being evicted, has exited with 0 because it was deleted, or its node is about to be shut down.
    pub(crate) fn interruption(&self) -> Option<AttemptState> {
        let is_needed =
            |pod: &&Pod| matches!(self.gang.role_of(pod), Some(MemberRole::Essential | MemberRole::Replaceable));
        let at_work = self.objects.pods.values().filter(is_needed).filter(|pod| phase(pod) != "Succeeded");
        let notice = at_work.filter_map(node_of).find_map(|node| notice(node, self.nodes.get(node)?));
        // The controller of an independent Job replaces evicted pods.
        if notice.is_some() || self.gang.independent_job().is_some() {
            return notice;
        }
        let incident = self.objects.incidents.iter().find(|incident| self.is_fatal(incident))?;
        // A trouble of its node is the deeper cause.
        if let Some(node) = node_of(&incident.pod)
            && let Some(health) = self.nodes.get(node)
            && let Some(cause) = self::notice(node, health).or_else(|| loss(node, health))
        {
            return Some(cause);
        }
        Some(incident.failure.clone())
    }

    fn is_fatal(&self, incident: &MemberIncident) -> bool {
        // The Job controller counts a deleted pod that exits with 0 as a success, so other ranks would wait for ever.
        let has_left = incident.cause == Cause::Deletion && phase(&incident.pod) == "Succeeded";
        (incident.cause == Cause::Disruption || (has_left && self.gang.needs_all_ranks()))
            && self.gang.role_of(&incident.pod) == Some(MemberRole::Essential)
    }

    /// Returns the verdict on an attempt that has shown this failure.
    pub(crate) fn judge(&self, failure: &AttemptState) -> Verdict {
        let AttemptState::Failed { class, message, .. } = failure else { return failure.clone().into() };
        if NodeIncident::of(failure).is_some() {
            return failure.clone().into();
        }
        // The deepest cause wins: a notice, then the loss of a node, then an incident of a member.
        let of_nodes = |cause: fn(&str, &NodeHealth) -> _| self.nodes.iter().find_map(|(n, health)| cause(n, health));
        let cause = of_nodes(notice).or_else(|| of_nodes(loss)).or_else(|| self.first_incident().cloned());
        match cause {
            Some(AttemptState::Failed { class: class @ FailureClass::Infrastructure, message: cause, exit_code }) => {
                let message = if cause == *message { cause } else { format!("{cause}; as a result, {message}") };
                AttemptState::Failed { class, message, exit_code }.into()
            }
            // A member that ran out of memory is the cause only until a worse one shows.
            Some(state) if *class == FailureClass::User => Verdict { is_provisional: true, ..state.into() },
            _ => Verdict { is_provisional: true, ..failure.clone().into() },
        }
    }

    /// Returns the failure of the first member that was ended in the gravest way.
    fn first_incident(&self) -> Option<&AttemptState> {
        // Ray and Spark delete workers that they don't need, and usually outlive those that they lose.
        let counts = |incident: &&MemberIncident| {
            self.gang.keeps_its_members
                || (incident.cause == Cause::Disruption && incident.seen_at.elapsed() <= self.max_age)
        };
        // The gate deletes later completions that the scheduler refuses.
        let was_recreated =
            |pod: &Pod| self.gang.has_later_completions && node_of(pod).is_none() && pinned_node(pod).is_some();
        let incidents = self.objects.incidents.iter().rev().filter(|incident| !was_recreated(&incident.pod));
        let gravest = incidents.filter(counts).max_by_key(|incident| incident.cause);
        gravest.map(|incident| &incident.failure)
    }
}

fn notice(node: &str, health: &NodeHealth) -> Option<AttemptState> {
    let NodeHealth::Notice(why) = health else { return None };
    Some(on_node(Some(node), IncidentKind::Notice, why))
}

fn loss(node: &str, health: &NodeHealth) -> Option<AttemptState> {
    let NodeHealth::Lost(why) = health else { return None };
    Some(on_node(Some(node), IncidentKind::Loss, why))
}
