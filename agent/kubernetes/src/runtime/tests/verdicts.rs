//! Tests of failures that are judged by all members and their nodes.

use std::time::Duration;

use protocol::incident::{IncidentKind, NodeIncident};

use super::*;
use crate::kube::NodeHealth;
use crate::runtime::judge::verdict::{Evidence, Verdict};
use crate::runtime::kinds;
use crate::runtime::observe::store::ObservedObjects;
use crate::runtime::observe::watched::trimmed;

const AT: &str = "2026-01-01T00:00:00Z";

fn on(node: &str, mut pod: Pod) -> Pod {
    pod.spec.as_mut().unwrap().node_name = Some(node.to_owned());
    pod
}

fn deleted(mut pod: Pod) -> Pod {
    pod.metadata.deletion_timestamp = serde_json::from_value(json!(AT)).unwrap();
    pod
}

fn evicted(name: &str, group: &str) -> Pod {
    let mut status = running();
    status["conditions"] = json!([{"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}]);
    on("m", deleted(pod(name, group, status)))
}

/// Returns what is known after these states of pods, once all of them are gone.
fn after(order: &LaunchOrder, states: Vec<Pod>) -> AttemptObjects {
    let seen = ObservedObjects::default();
    let _changes = seen.changes(order.attempt);
    states.into_iter().for_each(|pod| seen.put(order.attempt, ObservedObject::Pod(Box::new(pod))));
    seen.replace(Kind::Pod, vec![]);
    seen.objects(order.attempt)
}

fn exit() -> AttemptState {
    failure::user("the program exited with 1".into(), 1)
}

fn judge(order: &LaunchOrder, objects: &AttemptObjects, nodes: &NodeTroubles, max_age: Duration) -> Verdict {
    Evidence { gang: &kinds::gang_for(order), objects, nodes, max_age }.judge(&exit())
}

fn of_batch(states: Vec<Pod>) -> Verdict {
    judge(&batch_order(2), &after(&batch_order(2), states), &NodeTroubles::new(), Duration::MAX)
}

fn incident(state: &AttemptState) -> Option<(String, IncidentKind)> {
    NodeIncident::of(state).map(|(incident, _)| (incident.node.to_string(), incident.kind))
}

#[test]
fn eviction_seen_after_exit_is_root_cause() {
    let verdict = of_batch(vec![pod("p0", "workers", exited(1, "Error", AT)), evicted("p1", "workers")]);
    assert_eq!(incident(&verdict.state), Some(("m".into(), IncidentKind::Disruption)));
    assert!(!verdict.is_provisional && failure::message_of(&verdict.state).ends_with("the program exited with 1"));
}

#[test]
fn deletions_after_failure_are_not_evictions() {
    for end in [exited(143, "Error", AT), exited(137, "ContainerStatusUnknown", AT), json!({"phase": "Failed"})] {
        let pods = vec![pod("p0", "workers", exited(1, "Error", AT)), deleted(pod("p1", "workers", end))];
        let cause = failure::root_cause(pods.iter()).unwrap();
        assert!(matches!(cause, AttemptState::Failed { exit_code: Some(1), .. }), "{cause:?}");
        assert_eq!(of_batch(pods), Verdict { state: exit(), is_provisional: true, was_stuck: false });
    }
}

#[test]
fn deletion_before_failure_is_root_cause() {
    let verdict =
        of_batch(vec![deleted(pod("p1", "workers", running())), pod("p0", "workers", exited(1, "Error", AT))]);
    assert!(failure::message_of(&verdict.state).starts_with("pod p1 on n was deleted by somebody else"), "{verdict:?}");
}

#[test]
fn deletions_found_by_list_are_not_blamed() {
    let order = batch_order(2);
    let seen = ObservedObjects::default();
    let pods = [deleted(pod("p0", "workers", running())), pod("p1", "workers", exited(1, "Error", AT))];
    seen.replace(Kind::Pod, pods.map(|pod| (order.attempt, ObservedObject::Pod(Box::new(pod)))).into());
    assert_eq!(judge(&order, &seen.objects(order.attempt), &NodeTroubles::new(), Duration::MAX).state, exit());
}

#[test]
fn verdict_names_oom_killed_member() {
    let killed = on("m", pod("p1", "workers", exited(137, "OOMKilled", AT)));
    let verdict = of_batch(vec![pod("p0", "workers", exited(1, "Error", AT)), killed]);
    let AttemptState::Failed { class: FailureClass::User, message, .. } = verdict.state else { panic!() };
    assert!(message.contains("pod p1 on m exceeded its memory limit"), "{message}");
}

#[test]
fn reboot_counts_as_node_loss() {
    let rebooted = on("m", deleted(pod("p1", "workers", exited(255, "Unknown", AT))));
    let verdict = of_batch(vec![pod("p0", "workers", exited(1, "Error", AT)), rebooted]);
    assert_eq!(incident(&verdict.state), Some(("m".into(), IncidentKind::Loss)));
}

#[test]
fn lost_node_is_blamed_in_every_framework() {
    let nodes = NodeTroubles::from([("m".to_owned(), NodeHealth::Lost("Ready is Unknown".into()))]);
    for order in [batch_order(2), ray_order(), spark()] {
        let verdict = judge(&order, &AttemptObjects::default(), &nodes, Duration::MAX);
        assert_eq!(incident(&verdict.state), Some(("m".into(), IncidentKind::Loss)));
    }
}

#[test]
fn only_recent_evictions_of_workers_explain_a_failure() {
    for (order, group) in [(ray_order(), "workers"), (spark(), "executors")] {
        // More deletions than are kept, as when a driver shuts down.
        let deletions = (0..100).map(|n| deleted(pod(&format!("d{n}"), group, running())));
        let objects = after(&order, [evicted("w", group)].into_iter().chain(deletions).collect());
        let nodes = NodeTroubles::new();
        assert!(incident(&judge(&order, &objects, &nodes, Duration::MAX).state).is_some());
        std::thread::sleep(Duration::from_millis(2));
        assert_eq!(judge(&order, &objects, &nodes, Duration::from_millis(1)).state, exit());
    }
}

#[test]
fn only_needed_members_interrupt_a_gang() {
    let notice = NodeTroubles::from([("n".to_owned(), NodeHealth::Notice("it has a taint".into()))]);
    for (order, group, by_notice, by_eviction) in [
        (batch_order(2), "workers", true, true),
        (ray_order(), "head", true, true),
        (ray_order(), "workers", true, false),
        (spark(), "driver", true, true),
        (spark(), "executors", false, false),
    ] {
        let is_interrupted = |objects: &AttemptObjects, nodes: &NodeTroubles| {
            Evidence { gang: &kinds::gang_for(&order), objects, nodes, max_age: Duration::MAX }.interruption().is_some()
        };
        let with = |status| objects(&made(order.clone()), vec![pod("p", group, status)], json!({}));
        assert_eq!(is_interrupted(&with(running()), &notice), by_notice, "{group}");
        assert!(!is_interrupted(&with(exited(0, "Completed", AT)), &notice), "it has done its work");
        let eviction = after(&order, vec![evicted("p", group)]);
        assert_eq!(is_interrupted(&eviction, &NodeTroubles::new()), by_eviction, "{group}");
    }
}

#[test]
fn deleted_rank_that_exits_with_zero_ends_the_attempt() {
    let interruption = |members, states| {
        let order = batch_order(members);
        let objects = &after(&order, states);
        Evidence { gang: &kinds::gang_for(&order), objects, nodes: &NodeTroubles::new(), max_age: Duration::MAX }
            .interruption()
    };
    let done = || pod("p", "workers", exited(0, "Completed", AT));
    let signalled = || vec![deleted(pod("p", "workers", running())), deleted(done())];
    assert!(failure::message_of(&interruption(2, signalled()).unwrap()).contains("deleted by somebody else"));
    assert_eq!(interruption(2, vec![done(), deleted(done())]), None, "it had finished its work");
    assert_eq!(interruption(1, signalled()), None, "a single pod succeeds, as in Kubernetes");
}

#[test]
fn earlier_sidecar_crash_is_not_blamed() {
    let mut status = exited(3, "Error", "2026-01-01T00:00:09Z");
    status["initContainerStatuses"] = exited(1, "Error", AT)["containerStatuses"].clone();
    status["initContainerStatuses"][0]["name"] = json!("logs");
    let mut pod = pod("p", "workers", status);
    let spec =
        json!({"containers": [{"name": "main"}], "initContainers": [{"name": "logs", "restartPolicy": "Always"}]});
    pod.spec = serde_json::from_value(spec).unwrap();
    assert_eq!(
        failure::pod_failure(&trimmed(pod)),
        Some(failure::user("container main of pod p exited with 3".into(), 3))
    );
}
