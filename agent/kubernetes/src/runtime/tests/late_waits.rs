//! Tests of what an attempt waits for once all its members were up.

use protocol::incident::IncidentKind;

use super::*;
use crate::runtime::judge::member_waits;
use crate::runtime::kinds;
use crate::runtime::observe::watched::trimmed;

fn container(name: &str, state: Value) -> Value {
    json!({"name": name, "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state})
}

fn unschedulable() -> Value {
    json!({"phase": "Pending", "conditions": [{"type": "PodScheduled", "status": "False", "message": "no GPUs"}]})
}

/// Returns what an attempt that was running waits for, and the shortest patience.
fn later(order: &LaunchOrder, pods: Vec<Pod>) -> (String, Option<Patience>) {
    let manifests = made(order.clone());
    let gang = kinds::gang_for(order);
    let objects = objects(&manifests, pods, json!({"jobDeploymentStatus": "Running"}));
    let mut waits = kinds::hook_named(manifests.hook_name).waits(&observe(&manifests, &objects, &NodeTroubles::new()));
    waits::retain_later_waits(&mut waits);
    member_waits::lift_needless_limits(&mut waits, &gang, &objects);
    (waits::summary(&waits), waits.iter().filter_map(waits::Wait::patience).min())
}

#[test]
fn wait_for_replacement_ray_worker_is_limited() {
    let with = |workers: Vec<Pod>| later(&ray_order(), [vec![pod("h", "head", running())], workers].concat());
    let stuck = ("0 of 1 workers up, waiting for a node for pod w: no GPUs".to_owned(), Some(Patience::Error));
    assert_eq!(with(vec![pod("w", "workers", unschedulable())]), stuck);
    assert_eq!(with(vec![]).1, Some(Patience::Controller));
    let failed = || pod("old", "workers", exited(1, "Error", "2026-01-01T00:00:00Z"));
    assert!(with(vec![failed()]).0.contains("pod old on n exited with 1"));
    assert_eq!(with(vec![failed(), pod("w", "workers", running())]), (String::new(), None));
}

#[test]
fn spark_continues_with_one_running_executor() {
    let mut order = spark();
    order.placement[1].nodes[0].members = 2;
    let with = |executors: Vec<Pod>| later(&order, [vec![pod("d", "driver", running())], executors].concat());
    let stuck = || pod("e2", "executors", unschedulable());
    let (text, patience) = with(vec![pod("e1", "executors", running()), stuck()]);
    assert!(text.contains("no GPUs") && patience.is_none(), "{text}");
    assert_eq!(with(vec![stuck()]).1, Some(Patience::Error));
    assert_eq!(with(vec![]), (String::new(), None), "the driver has stopped its session");
}

#[test]
fn missing_finished_pods_cause_no_wait() {
    assert_eq!(later(&batch_order(2), vec![pod("p0", "workers", running())]), (String::new(), None));
}

#[test]
fn only_the_main_container_ends_its_pod() {
    let with = |main: Value, proxy: Value| {
        let status = json!({"phase": "Running", "containerStatuses": [container("a", proxy), container("main", main)]});
        let mut pod = pod("p", "workers", status);
        let containers = json!([{"name": "a"}, {"name": "main", "resources": {"limits": {"nvidia.com/gpu": "8"}}}]);
        pod.spec.as_mut().unwrap().containers = serde_json::from_value(containers).unwrap();
        later(&batch_order(1), vec![trimmed(pod)])
    };
    let runs = || json!({"running": {}});
    let exit = |code: i32| json!({"terminated": {"exitCode": code}});
    assert_eq!(with(runs(), runs()), (String::new(), None));
    assert_eq!(with(exit(1), runs()).1, Some(Patience::Brief));
    for (text, patience) in [with(runs(), exit(1)), with(exit(0), runs())] {
        assert!(text.contains("container a ") && patience.is_none(), "{text}");
    }
}

#[test]
fn init_containers_time_out_only_when_crashing() {
    let with = |state: Value| {
        let main = container("main", json!({"waiting": {"reason": "PodInitializing"}}));
        let init = container("fetch", state);
        let status = json!({"phase": "Pending", "initContainerStatuses": [init], "containerStatuses": [main]});
        later(&batch_order(1), vec![pod("p", "workers", status)])
    };
    let slow = "0 of 1 workers up, waiting for init container fetch of pod p to finish".to_owned();
    assert_eq!(with(json!({"running": {}})), (slow, None));
    assert_eq!(with(json!({"waiting": {"reason": "CrashLoopBackOff"}})).1, Some(Patience::Error));
}

#[test]
fn crashing_sidecar_does_not_end_running_program() {
    let crashing = || json!({"waiting": {"reason": "CrashLoopBackOff"}});
    let with = |main: Value| {
        let (sidecar, main) = (container("logs", crashing()), container("main", main));
        let status = json!({"phase": "Running", "initContainerStatuses": [sidecar], "containerStatuses": [main]});
        later(&batch_order(1), vec![pod("p", "workers", status)])
    };
    let (text, patience) = with(json!({"running": {}}));
    assert!(text.contains("container logs of pod p (CrashLoopBackOff)") && patience.is_none(), "{text}");
    assert_eq!(with(crashing()).1, Some(Patience::Error));
}

#[test]
fn wait_is_unlimited_after_some_pods_finish() {
    let ended = |name: &str, code: i32| pod(name, "workers", exited(code, "", "2026-01-01T00:00:00Z"));
    let with = |pods: Vec<Pod>| later(&batch_order(2), pods);
    let (works, stuck) = (|| pod("p1", "workers", running()), || pod("p2", "workers", unschedulable()));
    let (text, patience) = with(vec![ended("p0", 0), works(), stuck()]);
    assert!(text.contains("no GPUs") && patience.is_none(), "{text}");
    let (text, patience) = with(vec![ended("p0", 0), ended("p1", 0)]);
    assert!(text.contains("to complete the Job") && patience.is_none(), "{text}");
    assert_eq!(with(vec![works(), stuck()]).1, Some(Patience::Error), "the gang was never complete");
    assert_eq!(with(vec![ended("p0", 0), works(), ended("p2", 1)]).1, Some(Patience::Brief));
}

#[test]
fn full_disk_is_blamed_on_node() {
    let state = json!({"waiting": {"reason": "ErrImagePull", "message": "write /var/lib/x: no space left on device"}});
    let pod = pod("p", "workers", json!({"phase": "Pending", "containerStatuses": [container("main", state)]}));
    let (_, limit) = waiting(&batch_order(1), &batch(1), &objects(&batch(1), vec![pod], json!({})));
    assert_eq!(limit.unwrap().blame, Blame::Node("n".into(), IncidentKind::Disruption));
}

#[test]
fn sidecar_failing_at_startup_is_crash_loop() {
    let mut sidecar = container("proxy", json!({"terminated": {"exitCode": 1, "reason": "Error"}}));
    sidecar["restartCount"] = json!(3);
    let main = container("main", json!({"waiting": {"reason": "PodInitializing"}}));
    let status = json!({"phase": "Pending", "initContainerStatuses": [sidecar], "containerStatuses": [main]});
    let text = "0 of 1 workers up, waiting for sidecar proxy of pod p, which keeps exiting with 1".to_owned();
    assert_eq!(later(&batch_order(1), vec![pod("p", "workers", status)]), (text, Some(Patience::Error)));
}

#[test]
fn earlier_completions_do_not_count_as_up() {
    let mut manifests = batch(2);
    manifests.gang.has_later_completions = true;
    let finished = |name| pod(name, "workers", exited(0, "Completed", "2026-01-01T00:00:00Z"));
    let pods =
        vec![finished("p0"), finished("p1"), pod("p2", "workers", running()), pod("p3", "workers", unschedulable())];
    let waits = kinds::hook_named(manifests.hook_name).waits(&observe(
        &manifests,
        &objects(&manifests, pods, json!({})),
        &NodeTroubles::new(),
    ));
    assert_eq!(waits::summary(&waits), "1 of 2 workers up, waiting for a node for pod p3: no GPUs");
}
