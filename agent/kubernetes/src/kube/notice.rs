//! Recognises the notices with which clouds announce that a node is about to be shut down. Pure.
//!
//! Only what nobody can postpone counts. Rebalance recommendations, maintenance that is scheduled for later, drift
//! and consolidation don't: a gang may well finish before anything comes of them.

use super::objects::{Condition, Taint};

/// Taints that announce a shutdown, with any effect.
const TAINTS: [&str; 3] = [
    // aws-node-termination-handler, with `taintNode`.
    "aws-node-termination-handler/spot-itn",
    "aws-node-termination-handler/asg-lifecycle-termination",
    // GKE.
    "cloud.google.com/impending-node-termination",
];
/// The key and value of the taint with which Azure's cloud controller marks an evicted spot machine.
const AZURE_TAINT: (&str, &str) = ("cloudprovider.azure.microsoft.com/draining", "spot-eviction");
/// A kubelet's words in the condition `Ready` during a graceful node shutdown.
const SHUTTING_DOWN: &str = "node is shutting down";

/// Returns the notice of a node, as the end of a sentence about it.
pub(super) fn of_node(taints: &[Taint], conditions: &[Condition]) -> Option<String> {
    if let Some(taint) = taints.iter().find(|taint| is_notice_taint(taint)) {
        return Some(format!("it has the taint {}", taint.key));
    }
    let condition = conditions.iter().find(|condition| is_notice_condition(condition))?;
    let details = condition.message.as_deref().or(condition.reason.as_deref()).unwrap_or("no reason given");
    Some(format!("{} is {} ({details})", condition.kind, condition.status))
}

fn is_notice_taint(taint: &Taint) -> bool {
    TAINTS.contains(&&*taint.key) || (&*taint.key, taint.value.as_deref().unwrap_or_default()) == AZURE_TAINT
}

fn is_notice_condition(condition: &Condition) -> bool {
    let says = |text: &str| [&condition.reason, &condition.message].into_iter().flatten().any(|s| s.contains(text));
    match (&*condition.kind, &*condition.status) {
        ("Ready", "False") => says(SHUTTING_DOWN),
        // AKS's node problem detector also reports rebalance recommendations this way.
        ("PreemptionScheduled", "True") => !says("RebalanceRecommendation"),
        ("PreemptScheduled" | "TerminateScheduled", "True") => true,
        // This one covers all scheduled events of Azure, even pauses of a few seconds.
        ("VMEventScheduled", "True") => says("Preempt") || says("Terminate"),
        _ => false,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_definite_shutdown_taints_are_notices() {
        for (key, value, is_notice) in [
            ("aws-node-termination-handler/spot-itn", "spot-itn-1a2b", true),
            ("aws-node-termination-handler/asg-lifecycle-termination", "asg-1", true),
            ("cloud.google.com/impending-node-termination", "", true),
            ("cloudprovider.azure.microsoft.com/draining", "spot-eviction", true),
            ("aws-node-termination-handler/rebalance-recommendation", "r-1", false),
            ("aws-node-termination-handler/scheduled-maintenance", "m-1", false),
            ("karpenter.sh/disrupted", "", false),
            ("ToBeDeletedByClusterAutoscaler", "1767225600", false),
            ("kubernetes.azure.com/scalesetpriority", "spot", false),
        ] {
            let taint = serde_json::from_value(json!({"key": key, "value": value, "effect": "NoSchedule"})).unwrap();
            assert_eq!(of_node(&[taint], &[]).is_some(), is_notice, "{key}");
        }
    }

    #[test]
    fn shutdown_notice_makes_node_unschedulable() {
        let taint = json!({"key": "aws-node-termination-handler/spot-itn", "effect": "PreferNoSchedule"});
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let node = json!({"metadata": {"name": "n"}, "spec": {"taints": [taint]}, "status": status});
        let closed = crate::kube::summary::node(&serde_json::from_value(node).unwrap(), &[]).unwrap().closed;
        assert!(closed.unwrap().starts_with("it is about to be shut down"));
    }

    #[test]
    fn only_definite_shutdown_conditions_are_notices() {
        for (kind, status, message, is_notice) in [
            ("Ready", "False", "node is shutting down", true),
            ("PreemptionScheduled", "True", "Preempt Scheduled: Thu, 01 Jan 2026 00:00:30 GMT", true),
            ("PreemptScheduled", "True", "", true),
            ("VMEventScheduled", "True", "Preempt Scheduled: Thu, 01 Jan 2026 00:00:30 GMT", true),
            ("Ready", "False", "container runtime is down", false),
            ("PreemptionScheduled", "True", "SpotRebalanceRecommendation Advisory:", false),
            ("PreemptionScheduled", "False", "Preempt Scheduled", false),
            ("VMEventScheduled", "True", "Freeze Scheduled: Thu, 01 Jan 2026 00:15:00 GMT", false),
        ] {
            let condition = serde_json::from_value(json!({"type": kind, "status": status, "message": message}));
            assert_eq!(of_node(&[], &[condition.unwrap()]).is_some(), is_notice, "{kind}: {message}");
        }
    }
}
